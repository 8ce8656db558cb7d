//! Takes a second look at a row that could not be decoded. Valid rows never come here, so they are
//! parsed only once.
use super::syntax::{check, member, members};
use crate::error::Error;

const FIELDS: [&str; 5] = ["key", "value", "exact", "ttl", "expires_at_ms"];

/// What can be done about a row that is valid JSON.
#[derive(Debug, PartialEq, Eq)]
pub enum Mended {
    /// The same row, with its number, boolean or array marked as a JSON value.
    Row(String),
    /// A sentence to add to the decoder's error.
    Advice(&'static str),
    Nothing,
}

/// Looks for what the author of `row`, which starts on `line`, meant.
///
/// # Errors
/// Explains why the row is not JSON.
pub fn mend_row(row: &[u8], line: u64) -> Result<Mended, Error> {
    let json = check(row, line)?;
    let (mut is_document, mut value) = (false, "");
    members(json, |name, text| {
        is_document |= !FIELDS.contains(&name.as_str());
        value = if name == "value" { text } else { value };
    });
    let is_tagged = || ["b64", "hex", "json"].iter().any(|tag| member(value, tag).is_some());
    Ok(match value.bytes().next() {
        _ if is_document => Mended::Advice("To import documents, name their key field with --key"),
        // Storing these would misread the next document that happens to be `{"hex":"ff0000"}`.
        Some(b'{') if !is_tagged() => {
            Mended::Advice("To store an object, wrap it: \"value\":{\"json\":{…}}")
        }
        Some(b'[' | b't' | b'f' | b'-' | b'0'..=b'9') => {
            let start = value.as_ptr().addr() - json.as_ptr().addr();
            let (before, after) = (&json[..start], &json[start + value.len()..]);
            Mended::Row(format!(r#"{before}{{"json":{value}}}{after}"#))
        }
        Some(_) | None => Mended::Nothing,
    })
}
