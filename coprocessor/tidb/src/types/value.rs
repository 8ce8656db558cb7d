//! A value of any type.
use super::{Collation, Decimal, Duration, Json, Kind, Time, Vector};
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
    Vector(Vector),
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

    /// Returns `None` for NULL.
    pub(crate) fn kind(&self) -> Option<Kind> {
        Some(match self {
            Self::Null => return None,
            Self::Int(_) => Kind::Int,
            Self::Real(_) => Kind::Real,
            Self::Decimal(_) => Kind::Decimal,
            Self::String(_) => Kind::String,
            Self::Time(_) => Kind::Time,
            Self::Duration(_) => Kind::Duration,
            Self::Json(_) => Kind::Json,
            Self::Vector(_) => Kind::Vector,
        })
    }

    /// Estimates the memory of the value.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::String(text) => text.len(),
                Self::Json(json) => json.bytes(),
                Self::Vector(vector) => size_of_val(vector.elements()),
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
            (Self::Vector(a), Self::Vector(b)) => a.compare(b),
            (Self::Json(a), Self::Json(b)) => a.compare(b),
            _ => other.is_null().cmp(&self.is_null()),
        }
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
            Self::Vector(vector) => vector.fmt(f),
        }
    }
}
