//! Changes and tests the fields of JSON documents.
//!
//! A patch splices the document's text and builds no tree. Whatever it does not touch therefore keeps
//! its digits, escapes, order and white space, and it needs little more memory than the document.
//! The price is that each operation scans the document again, which a [`Budget`] bounds.
//!
//! | file | subject |
//! |---|---|
//! | this one | the operations |
//! | `text` | finds values in JSON text |
//! | `merge` | JSON Merge Patch |
//! | `compare` | tests and exact arithmetic |
mod compare;
mod merge;
mod text;

pub(crate) use self::text::last_field;

use self::text::{Kind, Pointer, Slot, shortened};
use std::ops::Range;
use troupe_types::Code;
use troupe_types::txn::patch::{FieldTest, PatchAction, PatchOp};

/// Maximum nesting of a path, a merge patch or two compared values.
const MAX_DEPTH: usize = 128;

/// Why a patch or a test has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The operation is wrong for any document.
    #[error("{0}")]
    Invalid(String),
    /// The value is not JSON, or a field is missing or has the wrong type.
    #[error("{0}")]
    Unfit(String),
    #[error("{0}")]
    TestFailed(String),
    #[error("{0}")]
    TooLarge(String),
    /// The [`Budget`] is used up.
    #[error(
        "the request has too many operations for documents of this size; merge several fields at once"
    )]
    TooCostly,
}

impl PatchError {
    /// Returns the stable API error code.
    #[must_use]
    pub const fn code(&self) -> Code {
        match self {
            Self::Invalid(_) => Code::BadParameter,
            Self::Unfit(_) => Code::AssertionFailed,
            Self::TestFailed(_) => Code::CasMismatch,
            Self::TooLarge(_) | Self::TooCostly => Code::TooLarge,
        }
    }
}

/// The number of bytes that may still be scanned or copied.
#[derive(Clone, Copy, Debug)]
pub struct Budget(pub usize);

impl Budget {
    fn spend(&mut self, bytes: usize) -> Result<(), PatchError> {
        self.0 = self.0.checked_sub(bytes).ok_or(PatchError::TooCostly)?;
        Ok(())
    }
}

/// Checks `op` without a document. Its operands must be valid JSON.
///
/// # Errors
/// [`PatchError::Invalid`].
pub fn check(op: &PatchOp) -> Result<(), PatchError> {
    let path = Pointer::parse(&op.path)?;
    let invalid = |why: &str| Err(PatchError::Invalid(why.to_owned()));
    match &op.action {
        PatchAction::Add(_) | PatchAction::Replace(_) => Ok(()),
        PatchAction::Remove if op.path.is_empty() => {
            invalid("the whole document cannot be removed; delete the key instead")
        }
        PatchAction::Remove => Ok(()),
        PatchAction::Move { from } if path.is_inside(&Pointer::parse(from)?) => {
            invalid("a value cannot be moved into itself")
        }
        PatchAction::Move { from } | PatchAction::Copy { from } => Pointer::parse(from).map(drop),
        PatchAction::Merge(patch) if Kind::of(patch) == Kind::Object => Ok(()),
        PatchAction::Merge(_) => invalid("a merge patch must be an object"),
        PatchAction::Increment { by, default } => {
            std::iter::once(by).chain(default).try_for_each(|it| compare::check_number(it))
        }
        PatchAction::Test(test) => compare::check(test),
    }
}

/// Returns `document` after `ops`. It may not grow beyond `max_bytes` at any point.
///
/// # Errors
/// Any [`PatchError`], for the first operation that fails.
pub fn apply(
    document: &[u8],
    ops: &[PatchOp],
    max_bytes: usize,
    budget: &mut Budget,
) -> Result<Vec<u8>, PatchError> {
    let text = text::validated(document, budget)?.to_owned();
    let mark = &document[..document.len() - text.len()];
    let mut editor = Editor { text, max_bytes: max_bytes.saturating_sub(mark.len()), budget };
    for op in ops {
        check(op)?;
        editor.run(op)?;
    }
    Ok([mark, editor.text.as_bytes()].concat())
}

/// Returns whether the field at `path` passes `test`. A missing document has no fields.
///
/// # Errors
/// Fails if the document is not JSON, or the test orders values of different types.
pub fn holds(
    document: Option<&[u8]>,
    path: &str,
    test: &FieldTest,
    budget: &mut Budget,
) -> Result<bool, PatchError> {
    let path = Pointer::parse(path)?;
    let Some(document) = document else { return compare::holds(None, &path, test, budget) };
    let text = text::validated(document, budget)?;
    let found = path.find(text, budget)?.value().map(|value| &text[value]);
    compare::holds(found, &path, test, budget)
}

/// Holds valid JSON between operations.
struct Editor<'a> {
    text: String,
    max_bytes: usize,
    budget: &'a mut Budget,
}

impl Editor<'_> {
    fn run(&mut self, op: &PatchOp) -> Result<(), PatchError> {
        let path = &Pointer::parse(&op.path)?;
        match &op.action {
            PatchAction::Add(value) => {
                let value = text::operand(value, self.budget)?;
                self.add(path, value)
            }
            PatchAction::Remove => self.remove(path),
            PatchAction::Replace(value) => {
                let (value, old) = (text::operand(value, self.budget)?, self.existing(path)?);
                self.splice(old, value)
            }
            PatchAction::Move { from } | PatchAction::Copy { from } => {
                let source = &Pointer::parse(from)?;
                let value = self.existing(source)?;
                if *from == op.path && matches!(op.action, PatchAction::Move { .. }) {
                    return Ok(());
                }
                let value = self.text[value].to_owned();
                if matches!(op.action, PatchAction::Move { .. }) {
                    self.remove(source)?;
                }
                self.add(path, &value)
            }
            PatchAction::Merge(patch) => {
                let (patch, old) = (text::operand(patch, self.budget)?, self.existing(path)?);
                let target = &self.text[old.clone()];
                if Kind::of(target) != Kind::Object {
                    return Err(Kind::of(target).instead_of("an object", path));
                }
                let mut merged = String::new();
                merge::merge(target, patch, &mut merged, 0, self.budget)?;
                self.splice(old, &merged)
            }
            PatchAction::Increment { by, default } => self.increment(path, by, default.as_deref()),
            PatchAction::Test(test) => {
                let found = path.find(&self.text, self.budget)?.value().map(|it| &self.text[it]);
                if compare::holds(found, path, test, self.budget)? {
                    return Ok(());
                }
                let (found, wanted) = (shortened(found.unwrap_or("missing")), compare::wish(test));
                Err(PatchError::TestFailed(format!("{path} must {wanted}, but is {found}")))
            }
        }
    }

    fn existing(&mut self, path: &Pointer) -> Result<Range<usize>, PatchError> {
        let slot = path.find(&self.text, self.budget)?;
        slot.value().ok_or_else(|| slot.absence(path))
    }

    fn add(&mut self, path: &Pointer, value: &str) -> Result<(), PatchError> {
        match path.find(&self.text, self.budget)? {
            Slot::Root(old) => self.splice(old, value),
            Slot::Taken(entry) if entry.is_field() => self.splice(entry.value, value),
            Slot::Taken(next) => self.splice(next.start..next.start, &format!("{value},")),
            Slot::Free { at, prefix } => self.splice(at..at, &(prefix + value)),
            Slot::Unreachable(why) => Err(why),
        }
    }

    fn remove(&mut self, path: &Pointer) -> Result<(), PatchError> {
        match path.find(&self.text, self.budget)? {
            Slot::Taken(entry) => self.splice(entry.with_comma(&self.text), ""),
            other => Err(other.absence(path)),
        }
    }

    fn increment(
        &mut self,
        path: &Pointer,
        by: &str,
        default: Option<&str>,
    ) -> Result<(), PatchError> {
        let slot = path.find(&self.text, self.budget)?;
        match (slot.value(), default) {
            (Some(old), _) => {
                let sum = compare::sum(&self.text[old.clone()], by, path)?;
                self.splice(old, &sum)
            }
            (None, Some(default)) => self.add(path, &compare::sum(default, by, path)?),
            (None, None) => Err(slot.absence(path)),
        }
    }

    fn splice(&mut self, old: Range<usize>, new: &str) -> Result<(), PatchError> {
        let (bytes, limit) = (self.text.len() - old.len() + new.len(), self.max_bytes);
        if bytes > limit {
            return Err(PatchError::TooLarge(format!(
                "the document would have {bytes} bytes, and the limit is {limit} (limits.value)"
            )));
        }
        self.budget.spend(new.len())?;
        self.text.replace_range(old, new);
        Ok(())
    }
}

fn check_depth(depth: usize) -> Result<(), PatchError> {
    if depth <= MAX_DEPTH {
        return Ok(());
    }
    Err(PatchError::TooLarge(format!("a patch cannot reach more than {MAX_DEPTH} levels deep")))
}

#[cfg(test)]
mod tests;
