//! Writes newline-delimited JSON, in which a value must stay on its line.
use crate::bytes::{BytesOut, Enc, document};
use crate::error::Problem;
use crate::reply::to_json;
use bytes::Bytes;
use troupe_types::Key;
use troupe_types::plain_json::without_byte_order_mark;

/// The media type of newline-delimited JSON.
pub const NDJSON: &str = "application/x-ndjson";

/// Renders the value of the user key `key` for a line of a stream.
#[must_use]
pub fn line_value(key: &Key, value: &Bytes, enc: Enc) -> BytesOut {
    let needs_joining = enc == Enc::Json && !round_trips_inline(value);
    match needs_joining.then(|| on_one_line(value)).flatten() {
        Some(json) => BytesOut::value(key, json.into(), Enc::Json),
        None => BytesOut::value(key, value.clone(), line_encoding(enc, value)),
    }
}

/// Returns the [`document`] in `value` without line breaks. That changes no meaning,
/// because strings have only escaped line breaks.
#[must_use]
pub fn on_one_line(value: &[u8]) -> Option<String> {
    Some(document(value)?.get().replace(['\r', '\n'], ""))
}

/// Chooses an encoding in which `bytes` survive an export and import unchanged.
#[must_use]
pub fn line_encoding(enc: Enc, bytes: &[u8]) -> Enc {
    match enc {
        Enc::Json if round_trips_inline(bytes) => Enc::JsonOrAuto,
        Enc::Json => Enc::Auto,
        Enc::Utf8 if has_long_escapes(bytes) => Enc::Auto,
        enc => enc,
    }
}

/// Returns whether `value` round-trips as inline JSON. A byte order mark and surrounding whitespace
/// would be lost, and a line break would end the line.
fn round_trips_inline(value: &[u8]) -> bool {
    without_byte_order_mark(value).trim_ascii().len() == value.len()
        && !value.iter().any(|byte| b"\r\n".contains(byte))
}

/// Returns whether `bytes` is text with many control characters. Each takes six bytes in a JSON
/// string (`\u0001`), so too many could push the line over `limits.import-line`.
fn has_long_escapes(bytes: &[u8]) -> bool {
    const MAX_LONG_ESCAPES: usize = 256;
    let is_long = |byte: &&u8| **byte < b' ' && !b"\x08\t\n\x0c\r".contains(byte);
    std::str::from_utf8(bytes).is_ok() && bytes.iter().filter(is_long).count() > MAX_LONG_ESCAPES
}

/// Appends `content` as one line.
pub fn line<T: serde::Serialize>(lines: &mut Vec<u8>, content: &T) -> Result<(), Problem> {
    // Serialise into a separate buffer, so that a failure does not leave half a line behind.
    lines.extend_from_slice(&to_json(content)?);
    lines.push(b'\n');
    Ok(())
}
