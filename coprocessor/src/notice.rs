//! Notices: signs that a result is not what the user meant, although the query is valid.
//!
//! The compiler lists the [`Watch`]es of a plan. A task sets bits for each, and appends them to its
//! output, where a gateway that knows no notices ignores them. Watches are identified by position,
//! so their order is part of the format between nodes.
use crate::error::shortened;
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
pub use troupe_types::report::query::{Notice, NoticeKind};

/// Maximum number of notices for one query.
const MAX_NOTICES: usize = 20;
/// The bits for a field.
const SOUGHT: u16 = 1;
const FOUND: u16 = 2;
/// A comparison has one bit for each pair of these.
const TYPES: [&str; 4] = ["a boolean", "a number", "a string", "an array or object"];

/// A place in a plan that may deserve a notice.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Watch {
    /// A top-level field has an `input`.
    Field { name: String, input: Option<usize> },
    /// An operand has a name if it is a field or a variable.
    Comparison { expression: String, operands: [Option<String>; 2] },
}

/// The bits of one [`Watch`] while a batch is evaluated.
#[derive(Clone, Default)]
pub(crate) struct Marks(Cell<u16>);

impl Marks {
    pub(crate) fn note_field(&self, is_found: bool) {
        self.0.set(self.0.get() | SOUGHT | if is_found { FOUND } else { 0 });
    }

    /// Notes the types of `a` and `b`, if they differ and neither is null.
    pub(crate) fn note_comparison(&self, a: &Value, b: &Value) {
        if let (Some(a), Some(b)) = (type_of(a), type_of(b))
            && a != b
        {
            self.0.set(self.0.get() | pair_bit(a, b));
        }
    }
}

/// Returns a position in [`TYPES`].
fn type_of(value: &Value) -> Option<usize> {
    match value {
        Value::Null => None,
        Value::Bool(_) => Some(0),
        Value::Number(_) => Some(1),
        Value::Text(_) => Some(2),
        Value::Json(_) => Some(3),
    }
}

fn pair_bit(a: usize, b: usize) -> u16 {
    1 << (a * TYPES.len() + b)
}

/// The values that a plan needed as documents, but that are not JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NotJson {
    count: u64,
    first_key: Option<String>,
}

impl NotJson {
    pub(crate) fn add(&mut self, user_key: &[u8]) {
        self.count += 1;
        self.first_key.get_or_insert_with(|| shortened(&String::from_utf8_lossy(user_key)));
    }

    fn notice(&self) -> Option<Notice> {
        let (count, key) = (self.count, self.first_key.clone()?);
        let message = if count == 1 {
            format!("1 value is not JSON, so its fields are null; its key is {key:?}")
        } else {
            format!(
                "{count} values are not JSON, so their fields are null; the first is at {key:?}"
            )
        };
        Some(Notice { kind: NoticeKind::NotJson, subject: key, count: Some(count), message })
    }
}

/// What was seen in a batch, a task or a whole query.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Observations {
    not_json: NotJson,
    /// The bits of each watch. Empty until there is a batch.
    marks: Vec<u16>,
}

impl Observations {
    pub(crate) fn new(not_json: NotJson, marks: &[Marks]) -> Self {
        Self { not_json, marks: marks.iter().map(|it| it.0.get()).collect() }
    }

    /// Stands in for a Store that reports nothing. Its documents may have any field.
    pub(crate) fn unknown(watches: &[Watch]) -> Self {
        let bits = |watch: &Watch| if matches!(watch, Watch::Field { .. }) { FOUND } else { 0 };
        Self { not_json: NotJson::default(), marks: watches.iter().map(bits).collect() }
    }

    pub(crate) fn merge(&mut self, Self { not_json, marks }: Self) {
        self.not_json.count += not_json.count;
        self.not_json.first_key =
            self.not_json.first_key.take().into_iter().chain(not_json.first_key).min();
        self.marks.resize(self.marks.len().max(marks.len()), 0);
        self.marks.iter_mut().zip(marks).for_each(|(known, bits)| *known |= bits);
    }

    pub(crate) fn notices(&self, watches: &[Watch]) -> Vec<Notice> {
        let others = watches.iter().zip(&self.marks).flat_map(|(watch, bits)| watch.notices(*bits));
        self.not_json.notice().into_iter().chain(others).take(MAX_NOTICES).collect()
    }
}

impl Watch {
    fn notices(&self, bits: u16) -> Vec<Notice> {
        let notice = |kind, subject: &str, message| Notice {
            kind,
            subject: subject.into(),
            count: None,
            message,
        };
        match self {
            Self::Field { name, .. } if bits == SOUGHT => {
                let message = format!("no document that the query examined has the field `{name}`");
                vec![notice(NoticeKind::MissingField, name, message)]
            }
            Self::Field { .. } => Vec::new(),
            Self::Comparison { expression, operands } => {
                let operand = |side: usize, kind: usize| match &operands[side] {
                    Some(name) => format!("{} (`{name}`)", TYPES[kind]),
                    None => TYPES[kind].to_owned(),
                };
                let mismatch = |(a, b)| {
                    let (a, b) = (operand(0, a), operand(1, b));
                    let message =
                        format!("in `{expression}`: {a} was compared with {b}, which gives null");
                    notice(NoticeKind::TypeMismatch, expression, message)
                };
                let pairs = (0..TYPES.len()).flat_map(|a| (0..TYPES.len()).map(move |b| (a, b)));
                pairs.filter(|(a, b)| bits & pair_bit(*a, *b) != 0).map(mismatch).collect()
            }
        }
    }
}
