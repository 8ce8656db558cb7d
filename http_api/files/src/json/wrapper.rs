//! Follows `--array` through the objects around the records, as in `{"result":{"items":[…]}}`.
use super::syntax::check;
use crate::error::{Cause, Error, MAX_LISTED, listed, quoted};

/// What the member that is being read has to do with the path.
#[derive(Clone, Copy)]
enum Member {
    Array,
    /// It leads to the rest of the path, which starts at this position.
    Parent(usize),
    Other,
}

pub(super) struct Wrapper {
    path: String,
    /// For each open object within the outermost, where the path to look for in it starts.
    parents: Vec<usize>,
    member: Member,
    is_found: bool,
    /// The first paths that were passed over, shortened.
    others: Vec<String>,
}

impl Wrapper {
    pub(super) fn new(path: &str) -> Self {
        let (parents, others) = (Vec::new(), Vec::new());
        Self { path: path.to_owned(), parents, member: Member::Other, is_found: false, others }
    }

    pub(super) fn name(&mut self, json: &[u8], line: u64) -> Result<(), Error> {
        const MAX_CHARS: usize = 100;
        let invalid = |_| Error::new(line, Cause::Json, "the name of a field must be a string");
        let name: String = serde_json::from_str(check(json, line)?).map_err(invalid)?;
        let (passed, rest) = self.path.split_at(self.parents.last().copied().unwrap_or(0));
        self.member = match rest.strip_prefix(&name) {
            Some("") => Member::Array,
            Some(below) if below.starts_with('.') => Member::Parent(passed.len() + name.len() + 1),
            Some(_) | None => Member::Other,
        };
        if matches!(self.member, Member::Other) && self.others.len() <= MAX_LISTED {
            self.others.push(passed.chars().chain(name.chars()).take(MAX_CHARS).collect());
        }
        Ok(())
    }

    /// Checks a value that was not entered.
    pub(super) fn value(&self, json: &[u8], line: u64) -> Result<(), Error> {
        let json = check(json, line)?.trim_end();
        let (path, kind) = match self.member {
            Member::Array => (&self.path[..], "an array"),
            Member::Parent(rest) => (&self.path[..rest - 1], "an object"),
            Member::Other => return Ok(()),
        };
        let message = format!("for --array, {} must be {kind}, not {}", quoted(path), quoted(json));
        Err(Error::new(line, Cause::Option("array"), message))
    }

    /// Returns whether the array that starts here holds the records.
    pub(super) fn enter_list(&mut self) -> bool {
        let is_wanted = matches!(self.member, Member::Array);
        self.is_found |= is_wanted;
        is_wanted
    }

    /// Returns whether the object that starts here is on the path.
    pub(super) fn enter_object(&mut self) -> bool {
        let Member::Parent(rest) = self.member else { return false };
        self.parents.push(rest);
        true
    }

    /// Ends an object. Returns whether it was the outermost.
    pub(super) fn close(&mut self, line: u64) -> Result<bool, Error> {
        if self.parents.pop().is_some() {
            return Ok(false);
        }
        let others = std::mem::take(&mut self.others);
        if std::mem::take(&mut self.is_found) {
            return Ok(true);
        }
        let fields = if others.is_empty() { "none".to_owned() } else { listed(&others) };
        let message =
            format!("the object has no field {} for --array; it has {fields}", quoted(&self.path));
        Err(Error::new(line, Cause::Option("array"), message))
    }
}
