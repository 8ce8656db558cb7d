//! Finds values in JSON text. Only [`validated`] and [`operand`] accept text that is not valid JSON.
use super::{Budget, PatchError, check_depth};
use crate::document::without_byte_order_mark;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

const WHITE_SPACE: [char; 4] = [' ', '\t', '\n', '\r'];
/// The most characters of a value or path that an error repeats.
const MAX_QUOTED_CHARS: usize = 100;

/// Returns `document` as text without a byte order mark, if it is JSON.
pub(super) fn validated<'a>(
    document: &'a [u8],
    budget: &mut Budget,
) -> Result<&'a str, PatchError> {
    budget.spend(document.len())?;
    let not_json =
        |why: &dyn fmt::Display| PatchError::Unfit(format!("the value is not JSON: {why}"));
    let text = str::from_utf8(without_byte_order_mark(document)).map_err(|why| not_json(&why))?;
    serde_json::from_str::<&RawValue>(text).map_err(|why| not_json(&why))?;
    Ok(text)
}

/// Returns `text` without the white space around it, if it is JSON.
pub(super) fn operand<'a>(text: &'a str, budget: &mut Budget) -> Result<&'a str, PatchError> {
    budget.spend(text.len())?;
    let value = serde_json::from_str::<&RawValue>(text).map(RawValue::get);
    value.map_err(|why| PatchError::Invalid(format!("an operand is not JSON: {why}")))
}

pub(super) fn shortened(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

/// Decodes a JSON string. One with half a surrogate pair keeps its escapes.
pub(super) fn unquoted(string: &str) -> Cow<'_, str> {
    let inner = &string[1..string.len() - 1];
    if !inner.contains('\\') {
        return inner.into();
    }
    serde_json::from_str::<String>(string).map_or(inner.into(), Cow::Owned)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Object,
    Array,
    String,
    Number,
    Boolean,
    Null,
}

impl Kind {
    pub(super) fn of(value: &str) -> Self {
        match value.trim_start_matches(WHITE_SPACE).as_bytes().first() {
            Some(b'{') => Self::Object,
            Some(b'[') => Self::Array,
            Some(b'"') => Self::String,
            Some(b't' | b'f') => Self::Boolean,
            Some(b'n') => Self::Null,
            _ => Self::Number,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Object => "an object",
            Self::Array => "an array",
            Self::String => "a string",
            Self::Number => "a number",
            Self::Boolean => "a boolean",
            Self::Null => "null",
        }
    }

    /// Returns the error for a value of this kind at `path`.
    pub(super) fn instead_of(self, wanted: &str, path: &Pointer) -> PatchError {
        PatchError::Unfit(format!("{path} is {}, not {wanted}", self.name()))
    }
}

/// The position of a field of an object, or of an element of an array.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The end of the previous value, unless this is the first entry.
    pub(super) previous_end: Option<usize>,
    pub(super) start: usize,
    /// Equals `start` for an element.
    name_end: usize,
    pub(super) value: Range<usize>,
}

impl Entry {
    pub(super) fn is_field(&self) -> bool {
        self.name_end > self.start
    }

    /// Returns the name of a field, with its quotes and escapes.
    pub(super) fn quoted_name<'a>(&self, text: &'a str) -> &'a str {
        &text[self.start..self.name_end]
    }

    pub(super) fn name<'a>(&self, text: &'a str) -> Cow<'a, str> {
        unquoted(self.quoted_name(text))
    }

    /// Returns the text to cut in order to remove the entry.
    pub(super) fn with_comma(&self, text: &str) -> Range<usize> {
        match self.previous_end {
            Some(start) => start..self.value.end,
            None => self.start..next_token(text, self.value.end),
        }
    }
}

/// Iterates over the object or array that opens at `text[open]`.
pub(super) fn entries(text: &str, open: usize) -> impl Iterator<Item = Entry> {
    let is_object = text[open..].starts_with('{');
    let mut previous_end = None;
    std::iter::from_fn(move || {
        let start = next_token(text, previous_end.unwrap_or(open + 1));
        let first_end = value_end(text, start)?;
        let (name_end, value) = if is_object {
            let value_start = next_token(text, first_end);
            (first_end, value_start..value_end(text, value_start)?)
        } else {
            (start, start..first_end)
        };
        Some(Entry { previous_end: previous_end.replace(value.end), start, name_end, value })
    })
}

/// Returns the last field called `name`, if `json` is an object. Its other names need not be valid Unicode.
pub(crate) fn last_field<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    let fields = json.starts_with('{').then(|| entries(json, 0))?;
    fields.filter(|entry| entry.name(json) == name).last().map(|entry| &json[entry.value])
}

/// Skips white space and separators.
fn next_token(text: &str, at: usize) -> usize {
    let is_gap = |c: char| WHITE_SPACE.contains(&c) || c == ',' || c == ':';
    text.len() - text[at..].trim_start_matches(is_gap).len()
}

/// Returns `None` at a closing bracket.
fn value_end(text: &str, start: usize) -> Option<usize> {
    let rest = Some(&text[start..]).filter(|rest| !rest.starts_with(['}', ']']))?;
    let value = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(rest)).ok()?;
    Some(start + value.get().len())
}

/// Readers disagree on which of two such fields counts, so a patch touches neither.
pub(super) fn repeated_field(name: &str) -> PatchError {
    PatchError::Unfit(format!("an object has two fields named `{}`", shortened(name)))
}

/// What a path leads to.
pub(super) enum Slot {
    Root(Range<usize>),
    Taken(Entry),
    /// A new value would be inserted at `at`, after a `prefix` of comma and name.
    Free {
        at: usize,
        prefix: String,
    },
    /// There is no value, and none can be added.
    Unreachable(PatchError),
}

impl Slot {
    pub(super) fn value(&self) -> Option<Range<usize>> {
        match self {
            Self::Root(value) | Self::Taken(Entry { value, .. }) => Some(value.clone()),
            Self::Free { .. } | Self::Unreachable(_) => None,
        }
    }

    /// Explains why there is no value.
    pub(super) fn absence(self, path: &Pointer) -> PatchError {
        match self {
            Self::Unreachable(why) => why,
            Self::Root(_) | Self::Taken(_) | Self::Free { .. } => {
                PatchError::Unfit(format!("{path} is missing"))
            }
        }
    }
}

/// A valid JSON Pointer (RFC 6901).
pub(super) struct Pointer<'a>(&'a str);

impl<'a> Pointer<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, PatchError> {
        let why = if !text.is_empty() && !text.starts_with('/') {
            "must start with a slash, as in /sizes/0"
        } else if text.split('~').skip(1).any(|rest| !rest.starts_with(['0', '1'])) {
            "must write ~ as ~0, and a slash in a name as ~1"
        } else {
            return check_depth(text.matches('/').count()).map(|()| Self(text));
        };
        Err(PatchError::Invalid(format!("the path `{}` {why}", shortened(text))))
    }

    pub(super) fn is_inside(&self, outer: &Pointer) -> bool {
        self.0.strip_prefix(outer.0).is_some_and(|rest| rest.starts_with('/'))
    }

    pub(super) fn find(&self, text: &str, budget: &mut Budget) -> Result<Slot, PatchError> {
        let start = text.len() - text.trim_start_matches(WHITE_SPACE).len();
        let mut slot = Slot::Root(start..text.trim_end_matches(WHITE_SPACE).len());
        budget.spend(text.len())?;
        let mut parent_len = 0;
        for token in self.0.split('/').skip(1) {
            let parent = &Pointer(&self.0[..parent_len]);
            let Some(value) = slot.value() else {
                return Ok(Slot::Unreachable(slot.absence(parent)));
            };
            if parent_len > 0 {
                budget.spend(value.len())?;
            }
            slot = match Kind::of(&text[value.clone()]) {
                Kind::Object => {
                    field(text, value.start, &token.replace("~1", "/").replace("~0", "~"))?
                }
                Kind::Array => element(text, value.start, token, parent),
                other => Slot::Unreachable(other.instead_of("an object or array", parent)),
            };
            parent_len += 1 + token.len();
        }
        Ok(slot)
    }
}

impl fmt::Display for Pointer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { f.write_str("the value") } else { f.write_str(&shortened(self.0)) }
    }
}

fn field(text: &str, open: usize, name: &str) -> Result<Slot, PatchError> {
    let (mut found, mut last_end) = (None, None);
    for entry in entries(text, open) {
        last_end = Some(entry.value.end);
        if entry.name(text) == name && found.replace(entry).is_some() {
            return Err(repeated_field(name));
        }
    }
    let label = || format!("{}:", serde_json::Value::from(name));
    Ok(found.map_or_else(|| after_last(open, last_end, &label()), Slot::Taken))
}

/// The token `-` stands for the place after the last element.
fn element(text: &str, open: usize, token: &str, array: &Pointer) -> Slot {
    let index = token.parse::<usize>().ok().filter(|index| index.to_string() == token);
    let (mut count, mut last_end) = (0, None);
    for entry in entries(text, open) {
        if index == Some(count) {
            return Slot::Taken(entry);
        }
        (count, last_end) = (count + 1, Some(entry.value.end));
    }
    if token == "-" || index == Some(count) {
        return after_last(open, last_end, "");
    }
    let why = format!("{array} is an array of length {count}, and has no `{}`", shortened(token));
    Slot::Unreachable(PatchError::Unfit(why))
}

fn after_last(open: usize, last_end: Option<usize>, label: &str) -> Slot {
    match last_end {
        Some(at) => Slot::Free { at, prefix: format!(",{label}") },
        None => Slot::Free { at: open + 1, prefix: label.to_owned() },
    }
}
