//! Parses JSON of any shape from a client, and names its fields.
//!
//! `serde_json::Value` must not be used for that. If an object has a certain private key, it parses
//! the member's string as JSON too, with a fresh limit on depth, and so can overflow the stack.
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

/// A value in which no key has a special meaning.
#[derive(Debug)]
pub struct PlainJson(pub Value);

impl PlainJson {
    /// Estimates the most memory that parsing `text` takes. Even an object with one member has a whole B-tree node.
    #[must_use]
    pub fn parsed_bytes(text: &[u8]) -> usize {
        text.len() * 32 + text.iter().filter(|byte| **byte == b'{').count() * 640
    }

    /// Returns `None` if `text` is not JSON, or has more than 127 levels.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Value> {
        serde_json::from_slice(text).ok().map(|Self(value)| value)
    }
}

impl<'de> Deserialize<'de> for PlainJson {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Builder).map(Self)
    }
}

struct Builder;

macro_rules! scalars {
    ($($method:ident($of:ty))*) => {$(
        fn $method<E: Error>(self, value: $of) -> Result<Value, E> {
            Ok(value.into())
        }
    )*};
}

impl<'de> Visitor<'de> for Builder {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    scalars! { visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str) }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(PlainJson(item)) = from.next_element()? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((key, PlainJson(value))) = from.next_entry()? {
            members.insert(key, value);
        }
        Ok(members.into())
    }
}

/// Skips the mark that some editors put before UTF-8, as RFC 8259 allows.
#[must_use]
pub fn without_byte_order_mark(json: &[u8]) -> &[u8] {
    json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json)
}

/// Returns an expression for the field at `path`.
#[must_use]
pub fn field_name(path: &[String]) -> String {
    format!("json{}", path.iter().map(|name| member_access(name)).collect::<String>())
}

/// Returns `.name`, or `["name"]` if the name needs quotes.
#[must_use]
pub fn member_access(name: &str) -> String {
    if is_identifier(name) {
        format!(".{name}")
    } else {
        format!("[{}]", serde_json::Value::from(name))
    }
}

/// Returns whether a field of this name can follow a dot.
#[must_use]
pub fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !["in", "null", "true", "false"].contains(&name)
}
