//! MySQL's `JSON`, which also has types for times and binary strings.
use super::{Duration, Time, TimeType};
use crate::error::{Error, Result};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::value::RawValue;
use std::cmp::Ordering;
use std::fmt;
use troupe_types::plain_json::PlainJson;

#[derive(Clone, Debug, Default)]
pub(crate) enum Json {
    #[default]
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

fn invalid_text(reason: &str) -> Error {
    Error::Sql(3140, format!("Invalid JSON text: {reason}"))
}

fn too_deep() -> Error {
    Error::Sql(3157, "The JSON document exceeds the maximum depth.".to_owned())
}

impl Json {
    /// Maximum number of arrays and objects around a value, as in TiDB. It bounds all recursion.
    pub(crate) const MAX_DEPTH: usize = 100;

    fn depth(&self) -> usize {
        self.children().map(|it| 1 + it.depth()).max().unwrap_or(0)
    }

    pub(crate) fn check_depth(self) -> Result<Self> {
        if self.depth() > Self::MAX_DEPTH { Err(too_deep()) } else { Ok(self) }
    }

    /// Checks that the binary form can hold `name` as the key of a member.
    pub(crate) fn key(name: &[u8]) -> Result<Box<[u8]>> {
        if u16::try_from(name.len()).is_err() {
            let text = "TiDB does not yet support JSON objects with the key length >= 65536";
            return Err(Error::Sql(8129, text.to_owned()));
        }
        Ok(name.into())
    }

    /// Returns the items of an array, or the values of an object.
    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        let items = if let Self::Array(items) = self { &items[..] } else { &[] };
        let members = if let Self::Object(members) = self { &members[..] } else { &[] };
        items.iter().chain(members.iter().map(|(_, it)| it))
    }

    /// Returns the items of an array. Any other value counts as an array of one item.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { std::slice::from_ref(self) }
    }

    pub(crate) fn member(&self, name: &[u8]) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        members.binary_search_by(|(key, _)| key[..].cmp(name)).ok().map(|it| &members[it].1)
    }

    /// Checks only the syntax, at any depth.
    pub(crate) fn is_valid(text: &[u8]) -> bool {
        serde_json::from_str::<&RawValue>(&String::from_utf8_lossy(text)).is_ok()
    }

    pub(crate) fn parse(text: &[u8]) -> Result<Self> {
        match serde_json::from_str(&String::from_utf8_lossy(text)) {
            Ok(PlainJson(value)) => Self::from_parsed(value)?.check_depth(),
            Err(_) if text.is_empty() => Err(invalid_text("The document is empty")),
            // TiDB gives this reason for every error of syntax.
            Err(_) if !Self::is_valid(text) => {
                Err(invalid_text("The document root must not be followed by other values."))
            }
            Err(error) if error.to_string().starts_with("recursion") => Err(too_deep()),
            Err(error) => Err(invalid_text(&error.to_string())),
        }
    }

    fn from_parsed(value: serde_json::Value) -> Result<Self> {
        use serde_json::Value;
        Ok(match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(value),
            Value::Number(number) => (number.as_i64().map(Self::Int))
                .or(number.as_u64().map(Self::Uint))
                .or(number.as_f64().map(Self::Real))
                .ok_or_else(|| invalid_text("number out of range"))?,
            Value::String(text) => Self::String(text.into_bytes().into()),
            Value::Array(items) => {
                Self::Array(items.into_iter().map(Self::from_parsed).collect::<Result<_>>()?)
            }
            Value::Object(mut members) => {
                members.sort_keys();
                let member = |(key, value): (String, _)| {
                    Ok((Self::key(key.as_bytes())?, Self::from_parsed(value)?))
                };
                Self::Object(members.into_iter().map(member).collect::<Result<_>>()?)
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

    /// Returns two integers that sort as a scalar of fixed size does within its rank.
    fn position(&self) -> [i64; 2] {
        // Adding zero turns -0 into 0. The bits of negative floats sort in reverse.
        let of_real = |number: f64| match (number + 0.0).to_bits().cast_signed() {
            bits @ ..0 => bits ^ i64::MAX,
            bits => bits,
        };
        match (self, self.as_int()) {
            // Most large integers are not floats, so take the nearest float and the difference to it.
            (_, Some(number)) => [of_real(number as f64), (number - number as f64 as i128) as i64],
            (Self::Real(number), _) => [of_real(*number), 0],
            (Self::Bool(value), _) => [(*value).into(), 0],
            (Self::Time(time), _) => [time.packed.cast_signed(), 0],
            (Self::Duration(duration), _) => [duration.nanos, 0],
            _ => [0, 0],
        }
    }

    /// Orders values by their type first. The number 1 equals 1.0, at any depth.
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::String(a), Self::String(b)) | (Self::Opaque(_, a), Self::Opaque(_, b)) => {
                a.cmp(b)
            }
            (Self::Array(a), Self::Array(b)) => {
                let mut orders = a.iter().zip(b).map(|(a, b)| a.compare(b));
                orders.find(|it| it.is_ne()).unwrap_or(a.len().cmp(&b.len()))
            }
            (Self::Object(a), Self::Object(b)) => a.len().cmp(&b.len()).then_with(|| {
                let mut orders =
                    a.iter().zip(b).map(|(a, b)| a.0.cmp(&b.0).then_with(|| a.1.compare(&b.1)));
                orders.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
            }),
            _ => (self.rank(), self.position()).cmp(&(other.rank(), other.position())),
        }
    }

    /// Appends bytes that sort as [`Self::compare`] does.
    pub(crate) fn append_key(&self, key: &mut Vec<u8>) {
        key.push(self.rank());
        match self {
            Self::String(text) | Self::Opaque(_, text) => append_text_key(text, key),
            Self::Array(items) => {
                for item in items {
                    key.push(1);
                    item.append_key(key);
                }
                key.push(0);
            }
            Self::Object(members) => {
                append_int_key(members.len() as i64, key);
                for (name, value) in members {
                    append_text_key(name, key);
                    value.append_key(key);
                }
            }
            _ => self.position().into_iter().for_each(|it| append_int_key(it, key)),
        }
    }
}

fn quoted(text: &[u8]) -> String {
    let quoted = serde_json::Value::from(String::from_utf8_lossy(text)).to_string();
    if quoted.is_ascii() {
        return quoted;
    }
    // TiDB also escapes the separators of lines and paragraphs.
    quoted.replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029")
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |position| if position == 0 { "" } else { ", " };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Uint(number) => write!(f, "{number}"),
            Self::Real(number) if *number != 0.0 && !(1e-15..1e15).contains(&number.abs()) => {
                write!(f, "{number:e}")
            }
            Self::Real(number) if number.fract() == 0.0 => write!(f, "{number}.0"),
            Self::Real(number) => write!(f, "{number}"),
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
