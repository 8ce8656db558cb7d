//! Strict decoding: unknown names are rejected, and the closest known name is suggested.
use crate::bytes::percent_decode;
use crate::decode_error;
use crate::error::Problem;
use crate::objects::{AsJson, DecodeState, FIELDS_PER_ELEMENT};
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use troupe_types::Code;
use troupe_types::plain_json::without_byte_order_mark;

/// Minimum similarity (0 to 1) for a name to be suggested.
const MIN_SIMILARITY: f64 = 0.7;

/// The most characters of a client's input that an error repeats.
const MAX_QUOTED_LEN: usize = 100;

/// Maximum number of array elements in a line.
const MAX_LINE_ELEMENTS: usize = 1024;

/// Decodes a line of JSON. For bodies see the gateway's `Call::json`.
///
/// # Errors
/// `BAD_JSON`, `UNKNOWN_FIELD` or `TOO_LARGE`.
pub fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    from_json_within(body, MAX_LINE_ELEMENTS).map(|(read, _)| read)
}

/// Decodes a JSON body with at most `max` array elements in total. Also returns the result's
/// approximate size in memory, in bytes.
///
/// # Errors
/// `BAD_JSON`, `UNKNOWN_FIELD` or `TOO_LARGE`.
pub fn from_json_within<T: DeserializeOwned>(body: &[u8], max: usize) -> Result<(T, u64), Problem> {
    let body = without_byte_order_mark(body);
    if body.iter().all(u8::is_ascii_whitespace) {
        return Err(Problem::new(
            Code::BadJson,
            "the body is empty; this operation needs a JSON object",
        ));
    }
    let mut json = serde_json::Deserializer::from_slice(body);
    let place = DecodeState::new(max);
    let read = T::deserialize(AsJson(&mut json, &place));
    let too_many = |what: &str, limit: usize| {
        let detail = format!("the body has more than {limit} {}", what.replace('_', " "));
        Err(Problem::new(Code::TooLarge, detail).with("what", what).with("limit", limit))
    };
    if place.is_full() {
        return too_many("array_elements", max);
    } else if place.has_too_many_fields() {
        return too_many("fields", max * FIELDS_PER_ELEMENT);
    }
    let read = read.and_then(|read| json.end().map(|()| (read, place.bytes())));
    read.map_err(|error| decode_error::problem(&error, &place.into_text()))
}

/// Returns the error for an unknown name, suggesting a similar one if possible.
#[must_use]
pub fn unknown(what: &'static str, name: &str, known: &[&str]) -> Problem {
    let name = &*shortened(name);
    let mut detail = format!("unknown {what} `{name}`");
    let suggestion = similar(name, known);
    match suggestion {
        Some(best) => detail.push_str(&format!("; did you mean `{best}`?")),
        None if known.is_empty() => {}
        None => detail.push_str(&format!("; expected one of: {}", known.join(", "))),
    }
    let problem = Problem::new(Code::UnknownField, detail).with(what, name);
    match suggestion {
        Some(best) => problem.with("suggestion", best),
        None => problem,
    }
}

/// Truncates client input for quoting in an error message.
#[must_use]
pub fn shortened(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(MAX_QUOTED_LEN) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

fn similar<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    // Comparing takes time in proportion to the length, on the thread that serves other clients.
    if name.len() > MAX_QUOTED_LEN {
        return None;
    }
    let scored = known.iter().map(|other| (strsim::jaro_winkler(name, other), *other));
    let best = scored.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (best.0 >= MIN_SIMILARITY).then_some(best.1)
}

/// A URL's query parameters, without duplicates.
#[derive(Debug, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses the part of a URL after the `?`. As in HTML forms, `+` stands for a space.
    ///
    /// # Errors
    /// `BAD_ENCODING`, `UNKNOWN_FIELD` for a name that is not in `known`, `BAD_PARAMETER` for a name
    /// given twice.
    pub fn parse(text: &str, known: &[&str]) -> Result<Self, Problem> {
        let mut all: Vec<(String, String)> = Vec::new();
        for part in text.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let (name, value) = (form_decode(name)?, form_decode(value)?);
            if !known.contains(&name.as_str()) {
                return Err(unknown("parameter", &name, known));
            }
            if all.iter().any(|(other, _)| *other == name) {
                return Err(Problem::bad_parameter(&name, format!("`{name}` is given twice")));
            }
            all.push((name, value));
        }
        Ok(Self(all))
    }

    /// Returns the value of `name`, if it was given.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Parses `name` as an integer in `low..=high`.
    ///
    /// # Errors
    /// `BAD_PARAMETER`.
    pub fn number(&self, name: &str, low: u64, high: u64) -> Result<Option<u64>, Problem> {
        let Some(text) = self.get(name) else { return Ok(None) };
        in_range(name, text.parse().ok(), low, high).map(Some)
    }

    /// Parses `name` as a flag: true for no value, `true` or `1`; false if absent, `false` or `0`.
    ///
    /// # Errors
    /// `BAD_PARAMETER`.
    pub fn switch(&self, name: &str) -> Result<bool, Problem> {
        match self.get(name) {
            None | Some("false" | "0") => Ok(false),
            Some("" | "true" | "1") => Ok(true),
            Some(other) => {
                let detail = format!("`{name}` must be true or false, not `{}`", shortened(other));
                Err(Problem::bad_parameter(name, detail))
            }
        }
    }

    /// Parses `name` as one of `known`, converting it with `from_name`.
    ///
    /// # Errors
    /// `BAD_PARAMETER` with a suggestion.
    pub fn choice<T>(
        &self,
        name: &str,
        known: &[&str],
        from_name: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Problem> {
        let Some(text) = self.get(name) else { return Ok(None) };
        from_name(text).map(Some).ok_or_else(|| not_one_of(name, text, known))
    }
}

/// Returns the error for a value that is not in `known`.
#[must_use]
pub fn not_one_of(name: &str, text: &str, known: &[&str]) -> Problem {
    let mut detail =
        format!("`{name}` must be one of {}, not `{}`", known.join(", "), shortened(text));
    if let Some(best) = similar(text, known) {
        detail.push_str(&format!("; did you mean `{best}`?"));
    }
    Problem::bad_parameter(name, detail)
}

/// Checks that `number` is present and in `low..=high`.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn in_range(name: &str, number: Option<u64>, low: u64, high: u64) -> Result<u64, Problem> {
    number.filter(|n| (low..=high).contains(n)).ok_or_else(|| {
        let detail = match high {
            u64::MAX if low == 0 => format!("`{name}` must be a whole number"),
            u64::MAX => format!("`{name}` must be a whole number of at least {low}"),
            _ => format!("`{name}` must be a whole number from {low} to {high}"),
        };
        Problem::bad_parameter(name, detail).with("min", low).with("max", high)
    })
}

fn form_decode(text: &str) -> Result<String, Problem> {
    let spaced: Cow<'_, str> =
        if text.contains('+') { text.replace('+', " ").into() } else { text.into() };
    percent_decode(spaced.as_bytes()).map(Cow::into_owned)
}

/// Parses exactly 16 hexadecimal digits.
#[must_use]
pub fn hex64(text: &str) -> Option<u64> {
    let is_hex = text.len() == 16 && text.bytes().all(|c| c.is_ascii_hexdigit());
    is_hex.then(|| u64::from_str_radix(text, 16).ok())?
}

#[cfg(test)]
mod tests;
