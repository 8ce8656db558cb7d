//! A value of any type.
use super::{Collation, Decimal, Duration, Json, Time};
use bytes::Bytes;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    /// Wide enough for both signed and unsigned integers.
    Int(i128),
    /// Never NaN.
    Real(f64),
    Decimal(Decimal),
    String(Bytes),
    Time(Time),
    Duration(Duration),
    Json(Arc<Json>),
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Int(value.into())
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        if value.is_nan() { Self::Null } else { Self::Real(value) }
    }
}

impl From<Json> for Value {
    fn from(value: Json) -> Self {
        Self::Json(value.into())
    }
}

impl Value {
    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Estimates the memory of the value.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::String(text) => text.len(),
                Self::Json(json) => json.bytes(),
                Self::Decimal(_) => 40,
                Self::Null | Self::Int(_) | Self::Real(_) | Self::Time(_) | Self::Duration(_) => 0,
            }
    }

    /// Compares two values of one kind. NULL comes first.
    pub(crate) fn compare(&self, other: &Self, collation: Collation) -> Ordering {
        match (self, other) {
            (Self::Int(a), Self::Int(b)) => a.cmp(b),
            // Adding zero turns -0 into 0.
            (Self::Real(a), Self::Real(b)) => (a + 0.0).total_cmp(&(b + 0.0)),
            (Self::Decimal(a), Self::Decimal(b)) => a.compare(b),
            (Self::String(a), Self::String(b)) => collation.compare(a, b),
            (Self::Time(a), Self::Time(b)) => a.packed.cmp(&b.packed),
            (Self::Duration(a), Self::Duration(b)) => a.nanos.cmp(&b.nanos),
            (Self::Json(_), Self::Json(_)) => {
                let key = |it: &Self| it.clone().into_sort_key(collation);
                key(self).compare(&key(other), Collation::Binary)
            }
            _ => other.is_null().cmp(&self.is_null()),
        }
    }

    /// Estimates the work of making a key for sorting or grouping. It also bounds the key's size.
    pub(crate) fn key_work(&self, collation: Collation) -> usize {
        self.bytes() * collation.work_per_byte()
    }

    /// Returns a value that sorts with the binary collation as this one does with `collation`.
    pub(crate) fn into_sort_key(self, collation: Collation) -> Self {
        let mut key = Vec::new();
        match &self {
            Self::String(text) => collation.append_key(text, &mut key),
            Self::Json(json) => json.append_key(&mut key),
            _ => return self,
        }
        Self::String(key.into_boxed_slice().into())
    }

    /// Appends bytes that are the same for exactly the values that belong in one group.
    pub(crate) fn append_group_key(&self, collation: Collation, key: &mut Vec<u8>) {
        key.push(self.is_null().into());
        let start = key.len();
        match self {
            Self::Null => {}
            Self::Int(number) => key.extend(number.to_le_bytes()),
            Self::Real(number) => key.extend((number + 0.0).to_le_bytes()),
            Self::Decimal(number) => key.extend(number.trimmed().to_string().bytes()),
            Self::String(text) => collation.append_key(text, key),
            Self::Time(time) => key.extend(time.packed.to_le_bytes()),
            Self::Duration(duration) => key.extend(duration.nanos.to_le_bytes()),
            Self::Json(json) => json.encode(key),
        }
        let length = (key.len() - start) as u32;
        key.extend(length.to_le_bytes());
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("NULL"),
            Self::Int(number) => number.fmt(f),
            Self::Real(number) => number.fmt(f),
            Self::Decimal(number) => number.fmt(f),
            Self::String(text) => String::from_utf8_lossy(text).fmt(f),
            Self::Time(time) => time.fmt(f),
            Self::Duration(duration) => duration.fmt(f),
            Self::Json(json) => json.fmt(f),
        }
    }
}
