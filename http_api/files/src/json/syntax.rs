//! Checks and takes apart JSON text. Values stay text, so numbers keep their digits.
use crate::error::{Cause, Error, quoted};
use crate::text::{line_ends, utf8};
use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;

/// Checks that the record that starts on `line` is one JSON value.
pub(crate) fn check(record: &[u8], line: u64) -> Result<&str, Error> {
    let text = utf8(record, line)?;
    match serde_json::from_str(text) {
        Ok(IgnoredAny) => Ok(text),
        Err(error) if error.is_eof() => {
            let message = "the line ends in the middle of a row; the file may be truncated";
            Err(Error::new(line, Cause::Json, message))
        }
        Err(error) => Err(explain(record, line, &error)),
    }
}

/// Returns the first error in the start of a record, if it has one.
pub(crate) fn early_error(start: &[u8], line: u64) -> Option<Error> {
    let error = serde_json::from_slice::<IgnoredAny>(start).err().filter(|it| !it.is_eof())?;
    Some(explain(start, line, &error))
}

fn explain(record: &[u8], line: u64, error: &serde_json::Error) -> Error {
    const CONTEXT_BYTES: usize = 20;
    let lines = record.split_inclusive(|byte| *byte == b'\n');
    let line_start: usize = lines.take(error.line().saturating_sub(1)).map(<[u8]>::len).sum();
    let at = (line_start + error.column()).saturating_sub(1).min(record.len());
    let (before, rest) = record.split_at(at);
    let starts_with = |words: &[&str]| words.iter().any(|word| rest.starts_with(word.as_bytes()));
    let (message, position) = (error.to_string(), " at line ");
    let cause = if starts_with(&["NaN", "Infinity"]) {
        "JSON has no NaN or Infinity; write null or a string"
    } else if starts_with(&["}", "]"]) && before.trim_ascii_end().ends_with(b",") {
        "trailing comma"
    } else if starts_with(&["'", "“", "”", "„"]) {
        "JSON needs straight double quotes"
    } else if starts_with(&["True", "False", "None"]) {
        "JSON spells these true, false and null"
    } else if starts_with(&["//", "/*", "#"]) {
        "JSON has no comments"
    } else {
        message.split(position).next().unwrap_or_default()
    };
    let near = &record[at.saturating_sub(CONTEXT_BYTES)..record.len().min(at + CONTEXT_BYTES)];
    let near = quoted(String::from_utf8_lossy(near).trim_matches('\u{fffd}'));
    let message = format!("{cause}; the JSON is invalid near {near}");
    Error::new(line + line_ends(before, false), Cause::Json, message)
}

/// Removes the whitespace between the tokens of valid JSON.
pub(crate) fn compact(json: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let (mut compact, mut kept) = (String::with_capacity(json.len()), 0);
    for (at, byte) in json.bytes().enumerate() {
        if !is_in_string && byte.is_ascii_whitespace() {
            compact.push_str(&json[kept..at]);
            kept = at + 1;
        }
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
    }
    compact + &json[kept..]
}

/// Calls `visit` with the name and the JSON text of each member. Returns whether `json` is an object.
pub(crate) fn members<'a>(json: &'a str, visit: impl FnMut(String, &'a str)) -> bool {
    struct Members<F>(F);

    impl<'a, F: FnMut(String, &'a str)> Visitor<'a> for Members<F> {
        type Value = ();

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
            while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
                self.0(name, value.get());
            }
            Ok(())
        }
    }

    let mut parser = serde_json::Deserializer::from_str(json);
    parser.deserialize_map(Members(visit)).and_then(|()| parser.end()).is_ok()
}

/// Returns the JSON text of the last member called `name`.
pub(crate) fn member<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    let mut found = None;
    members(json, |other, value| found = if other == name { Some(value) } else { found });
    found
}

/// Returns `text` as a JSON string.
pub(crate) fn string(text: &str) -> String {
    serde_json::to_string(text).expect("invariant: any text is a JSON string")
}

/// Returns the length of [`string`]'s result without building it.
pub(crate) fn string_bytes(text: &str) -> usize {
    let escaped = |byte: u8| match byte {
        b'"' | b'\\' | b'\x08' | b'\t' | b'\n' | b'\x0c' | b'\r' => 2,
        0..0x20 => 6,
        _ => 1,
    };
    text.bytes().map(escaped).sum::<usize>() + 2
}
