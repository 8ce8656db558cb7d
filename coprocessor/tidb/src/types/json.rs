//! MySQL's `JSON`, which also has types for times and binary strings.
use super::{Duration, Time, TimeType};
use base64::prelude::{BASE64_STANDARD, Engine};
use std::fmt;
use troupe_types::plain_json::PlainJson;

#[derive(Clone, Debug)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    /// Always finite.
    Real(f64),
    String(Box<[u8]>),
    Array(Box<[Json]>),
    /// Sorted by key.
    Object(Box<[(Box<[u8]>, Json)]>),
    /// A binary string, and the code of its SQL type.
    Opaque(u8, Box<[u8]>),
    Time(Time),
    Duration(Duration),
}

/// Appends bytes that sort as `text` does, even if others follow them.
fn append_text_key(text: &[u8], key: &mut Vec<u8>) {
    key.extend(troupe_types::key::encode_ordered(text));
}

fn append_int_key(number: i64, key: &mut Vec<u8>) {
    key.extend((number ^ i64::MIN).to_be_bytes());
}

/// Most large integers are not floats, so the key has the nearest float and the `difference` to it.
fn append_number_key(nearest: f64, difference: i64, key: &mut Vec<u8>) {
    // Adding zero turns -0 into 0. The bits of negative floats sort in reverse.
    let bits = (nearest + 0.0).to_bits().cast_signed();
    append_int_key(if bits < 0 { bits ^ i64::MAX } else { bits }, key);
    append_int_key(difference, key);
}

impl Json {
    /// Maximum number of arrays and objects within each other, as in MySQL. It bounds all recursion.
    pub(crate) const MAX_DEPTH: usize = 100;

    pub(crate) fn depth(&self) -> usize {
        match self {
            Self::Array(items) => 1 + items.iter().map(Self::depth).max().unwrap_or(0),
            Self::Object(members) => {
                1 + members.iter().map(|(_, it)| it.depth()).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        Self::from_parsed(PlainJson::parse(text)?)
    }

    fn from_parsed(value: serde_json::Value) -> Option<Self> {
        use serde_json::Value;
        Some(match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(value),
            Value::Number(number) => (number.as_i64().map(Self::Int))
                .or(number.as_u64().map(Self::Uint))
                .or(number.as_f64().map(Self::Real))?,
            Value::String(text) => Self::String(text.as_bytes().into()),
            Value::Array(items) => {
                Self::Array(items.into_iter().map(Self::from_parsed).collect::<Option<_>>()?)
            }
            Value::Object(mut members) => {
                members.sort_keys();
                let member = |(key, value): (String, _)| {
                    u16::try_from(key.len()).ok()?;
                    Some((key.as_bytes().into(), Self::from_parsed(value)?))
                };
                Self::Object(members.into_iter().map(member).collect::<Option<_>>()?)
            }
        })
    }

    /// Estimates the memory of the value.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::String(text) | Self::Opaque(_, text) => text.len(),
                Self::Array(items) => items.iter().map(Self::bytes).sum(),
                Self::Object(members) => {
                    members.iter().map(|(key, it)| 32 + key.len() + it.bytes()).sum()
                }
                _ => 0,
            }
    }

    /// Returns the result of `JSON_TYPE`.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "NULL",
            Self::Bool(_) => "BOOLEAN",
            Self::Int(_) => "INTEGER",
            Self::Uint(_) => "UNSIGNED INTEGER",
            Self::Real(_) => "DOUBLE",
            Self::String(_) => "STRING",
            Self::Array(_) => "ARRAY",
            Self::Object(_) => "OBJECT",
            Self::Opaque(15 | 249..=254, _) => "BLOB",
            Self::Opaque(16, _) => "BIT",
            Self::Opaque(..) => "OPAQUE",
            Self::Time(Time { ty: TimeType::Date, .. }) => "DATE",
            Self::Time(_) => "DATETIME",
            Self::Duration(_) => "TIME",
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::Int(_) | Self::Uint(_) | Self::Real(_) => 1,
            Self::String(_) => 2,
            Self::Object(_) => 3,
            Self::Array(_) => 4,
            Self::Bool(_) => 5,
            Self::Time(Time { ty: TimeType::Date, .. }) => 6,
            Self::Duration(_) => 7,
            Self::Time(_) => 8,
            Self::Opaque(..) => 9,
        }
    }

    pub(crate) fn as_int(&self) -> Option<i128> {
        match *self {
            Self::Int(number) => Some(number.into()),
            Self::Uint(number) => Some(number.into()),
            _ => None,
        }
    }

    pub(crate) fn is_zero(&self) -> bool {
        matches!(self, Self::Int(0) | Self::Uint(0) | Self::Real(0.0))
    }

    /// Appends bytes that sort as the value does.
    pub(crate) fn append_key(&self, key: &mut Vec<u8>) {
        key.push(self.rank());
        match self {
            Self::Null => {}
            Self::Bool(value) => key.push((*value).into()),
            Self::Int(_) | Self::Uint(_) => {
                let number = self.as_int().unwrap_or_default();
                append_number_key(number as f64, (number - number as f64 as i128) as i64, key);
            }
            Self::Real(number) => append_number_key(*number, 0, key),
            Self::String(text) | Self::Opaque(_, text) => append_text_key(text, key),
            Self::Array(items) => {
                for item in items {
                    key.push(1);
                    item.append_key(key);
                }
                key.push(0);
            }
            // MySQL defines only equality for objects. TiKV orders them by their encoding, which starts with its size.
            Self::Object(_) => self.encode(key),
            Self::Time(time) => key.extend(time.packed.to_be_bytes()),
            Self::Duration(duration) => append_int_key(duration.nanos, key),
        }
    }
}

fn quoted(text: &[u8]) -> serde_json::Value {
    String::from_utf8_lossy(text).into()
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |position| if position == 0 { "" } else { ", " };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Uint(number) => write!(f, "{number}"),
            Self::Real(number) => {
                f.write_str(&serde_json::Value::from(*number).to_string().replace("e+", "e"))
            }
            Self::String(text) => write!(f, "{}", quoted(text)),
            Self::Array(items) => {
                f.write_str("[")?;
                items
                    .iter()
                    .enumerate()
                    .try_for_each(|(i, item)| write!(f, "{}{item}", comma(i)))?;
                f.write_str("]")
            }
            Self::Object(members) => {
                f.write_str("{")?;
                for (i, (key, value)) in members.iter().enumerate() {
                    write!(f, "{}{}: {value}", comma(i), quoted(key))?;
                }
                f.write_str("}")
            }
            Self::Opaque(code, bytes) => {
                write!(f, "\"base64:type{code}:{}\"", BASE64_STANDARD.encode(bytes))
            }
            Self::Time(time) if time.ty == TimeType::Date => write!(f, "\"{time}\""),
            Self::Time(time) => {
                let mut time = *time;
                time.precision = 6;
                write!(f, "\"{time}\"")
            }
            Self::Duration(duration) => write!(f, "\"{}\"", Duration { precision: 6, ..*duration }),
        }
    }
}
