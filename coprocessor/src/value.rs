//! The values that expressions work on.
use crate::number::Number;
use serde::{Deserialize, Serialize};
use troupe_types::Footprint;

/// A value. Values of different types sort in the order of the variants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Value {
    /// JSON's `null`, a missing field, or the result of an operation on the wrong type.
    Null,
    Bool(bool),
    Number(Number),
    /// A string. Keys and values need not be valid UTF-8.
    Text(Vec<u8>),
    /// An array or object, as JSON without whitespace. Parsed, it could take twenty times the memory.
    Json(String),
}

/// A row of a result, with one value for each column.
pub type Row = Vec<Value>;

impl Value {
    pub(crate) fn int(int: i64) -> Self {
        Self::Number(Number::Int(int))
    }

    pub(crate) fn count(count: impl TryInto<i64>) -> Self {
        Self::int(count.try_into().unwrap_or(i64::MAX))
    }

    pub(crate) fn as_int(&self) -> Option<i64> {
        if let Self::Number(Number::Int(int)) = self { Some(*int) } else { None }
    }

    pub(crate) fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(truth) = self { Some(*truth) } else { None }
    }

    pub(crate) fn as_text(&self) -> Option<&[u8]> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }
}

impl Footprint for Value {
    fn footprint(&self) -> u64 {
        let heap = match self {
            Self::Null | Self::Bool(_) => 0,
            Self::Number(number) => number.heap_bytes(),
            Self::Text(text) => text.len() as u64,
            Self::Json(json) => json.len() as u64,
        };
        size_of::<Self>() as u64 + heap
    }
}

/// Returns the memory that `row` takes, including its place in a list.
#[must_use]
pub fn row_bytes(row: &Row) -> u64 {
    size_of::<Row>() as u64 + row.footprint()
}
