//! Reads parts of JSON text without building a tree.
mod plain;

pub(crate) use plain::visit_plain_members;

use crate::number::Number;
use crate::value::Value;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;
pub use troupe_types::plain_json::without_byte_order_mark;

/// Returns the value of a document, or null if it is not valid JSON.
pub(crate) fn parse(document: &[u8]) -> Value {
    try_parse(document).unwrap_or(Value::Null)
}

pub(crate) fn try_parse(document: &[u8]) -> Option<Value> {
    serde_json::from_slice(document).ok().map(value_of)
}

pub(crate) fn is_valid(document: &[u8]) -> bool {
    serde_json::from_slice::<&RawValue>(document).is_ok()
}

/// Converts valid JSON. A number with too many digits and a string with half a surrogate pair are null.
pub(crate) fn value_of(json: &RawValue) -> Value {
    value_of_text(json.get())
}

/// Like [`value_of`]. `text` must be valid JSON without whitespace around it.
pub(crate) fn value_of_text(text: &str) -> Value {
    match text.as_bytes() {
        [b'n', ..] => Value::Null,
        [b't', ..] => Value::Bool(true),
        [b'f', ..] => Value::Bool(false),
        [b'[' | b'{', ..] => Value::Json(without_whitespace(text)),
        [b'"', plain @ .., b'"'] if !plain.contains(&b'\\') => Value::Text(plain.to_vec()),
        [b'"', ..] => {
            serde_json::from_str::<String>(text).map_or(Value::Null, |it| Value::Text(it.into()))
        }
        _ => Number::parse(text).map_or(Value::Null, Value::Number),
    }
}

/// Returns the elements of an array, or `None` if `json` is something else.
pub(crate) fn elements(json: &str) -> Option<Vec<&RawValue>> {
    json.starts_with('[').then(|| serde_json::from_str(json).ok())?
}

/// Visits the members of an object in order. Returns whether all of `json` is a valid object.
pub(crate) fn visit_members<'a>(json: &'a str, visit: impl FnMut(&str, &'a RawValue)) -> bool {
    let mut parser = serde_json::Deserializer::from_str(json);
    parser.deserialize_map(Members(visit)).and_then(|()| parser.end()).is_ok()
}

/// Returns the last member called `name`.
pub(crate) fn member<'a>(json: &'a str, name: &[u8]) -> Option<&'a RawValue> {
    let mut found = None;
    let is_object = visit_members(json, |other, value| {
        if other.as_bytes() == name {
            found = Some(value);
        }
    });
    found.filter(|_| is_object)
}

fn without_whitespace(json: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let mut compact = json.to_owned();
    if !json.bytes().any(|byte| byte.is_ascii_whitespace()) {
        return compact;
    }
    compact.retain(|c| {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    });
    compact.shrink_to_fit();
    compact
}

struct Members<F>(F);

/// The name of a member. It is borrowed unless it has escapes.
#[derive(serde::Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de, F: FnMut(&str, &'de RawValue)> Visitor<'de> for Members<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some(Name(name)) = members.next_key()? {
            (self.0)(&name, members.next_value()?);
        }
        Ok(())
    }
}
