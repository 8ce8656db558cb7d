//! The key of the claim on a document's value in a unique index.
//!
//! ```text
//! index/<id>. | SHA-256 of (tag | length | content) for each field
//! ```
//!
//! An entry holds only the start of a long value. A hash tells all values apart, and keeps the key short.
use crate::document;
use crate::patch::last_field;
use crate::value::Value;
use ring::digest::{Context, SHA256};
use serde_json::value::RawValue;
use troupe_types::Key;
use troupe_types::pd::indexes::Index;

/// Longer values are shortened in messages.
const MAX_SHOWN_CHARS: usize = 256;

/// Returns the same key for documents whose indexed fields are equal, or `None` if one is null or missing.
#[must_use]
pub fn claim_key(index: &Index, document: &[u8]) -> Option<Key> {
    let (document, mut hash) = (json_of(document)?, Context::new(&SHA256));
    for path in &index.definition.fields {
        let json = field(document, path).filter(|json| *json != "null")?;
        let (tag, content) = match document::value_of_text(json) {
            // Queries cannot represent this number or string, but it is a value all the same.
            Value::Null => (0, json.as_bytes().to_vec()),
            Value::Bool(truth) => (1, vec![u8::from(truth)]),
            Value::Number(number) => {
                let (digits, places) = number.decimal().normalized().into_bigint_and_exponent();
                (2, format!("{digits} {places}").into_bytes())
            }
            Value::Text(text) => (3, text),
            Value::Json(json) => (4, json.into_bytes()),
        };
        hash.update(&[tag]);
        hash.update(&(content.len() as u64).to_be_bytes());
        hash.update(&content);
    }
    Some([&index.claims().start[..], hash.finish().as_ref()].concat().into())
}

/// Returns the indexed fields of `document` as they are written there, for a message.
#[must_use]
pub fn claimed_value(index: &Index, document: &[u8]) -> String {
    let shown = |path: &Vec<String>| {
        let json = json_of(document).and_then(|json| field(json, path)).unwrap_or("null");
        match json.char_indices().nth(MAX_SHOWN_CHARS) {
            Some((end, _)) => format!("{}…", &json[..end]),
            None => json.to_owned(),
        }
    };
    Vec::from_iter(index.definition.fields.iter().map(shown)).join(", ")
}

fn json_of(document: &[u8]) -> Option<&str> {
    serde_json::from_slice(document::without_byte_order_mark(document)).ok().map(RawValue::get)
}

/// Queries see no fields in an object with half a surrogate pair in a name. Other readers do, so such a
/// name must not lift the constraint.
fn field<'a>(document: &'a str, path: &[String]) -> Option<&'a str> {
    path.iter().try_fold(document, |json, name| last_field(json, name))
}

#[cfg(test)]
mod tests;
