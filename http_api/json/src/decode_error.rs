//! Rewrites serde's errors in terms of JSON instead of Rust types. Serde exposes the details only
//! as text, so this module parses its messages.
use super::bytes::{A_KEY, A_VALUE};
use super::objects::ONE_FIELD;
use super::strict::{shortened, unknown};
use crate::error::Problem;
use serde_json::error::Category;
use troupe_types::Code;

/// Descriptions of arrays, by field name.
const ARRAYS: [(&[&str], &str); 4] = [
    (&["then", "else", "ops"], "an array of steps"),
    (&["if"], "an array of conditions"),
    (&["keys"], "an array of keys"),
    (&["items"], "an array of rows"),
];
/// Fields that hold keys.
const KEYS: [&str; 5] = ["key", "keys", "prefix", "start", "end"];
/// Maximum length of a client's string that is echoed in an error.
const MAX_QUOTED_LEN: usize = 40;

/// Converts `error`, which occurred at the JSON path `place`.
pub(super) fn problem(error: &serde_json::Error, place: &str) -> Problem {
    let (message, place) = (error.to_string(), &*shortened(place));
    if error.classify() != Category::Data {
        return Problem::new(Code::BadJson, format!("the body is not valid JSON: {message}"));
    }
    let position = format!(" at line {} column {}", error.line(), error.column());
    let message = message.strip_suffix(&position).unwrap_or(&message);
    for (what, prefix) in [("field", "unknown field `"), ("step", "unknown variant `")] {
        if let Some(rest) = message.strip_prefix(prefix) {
            return unknown_name(what, rest, place);
        }
    }
    let problem = Problem::new(Code::BadJson, sentence(message, place));
    if place.is_empty() { problem } else { problem.with("field", place) }
}

/// Reports an unknown name. `rest` has the form ``a`, expected `b` or `c``.
fn unknown_name(what: &'static str, rest: &str, place: &str) -> Problem {
    // Split from the right, because the client's name may contain anything.
    let (name, rest) = match rest.strip_suffix("`, there are no fields") {
        Some(name) => (name, ""),
        None => rest.rsplit_once("`, expected ").unwrap_or((rest, "")),
    };
    let known: Vec<&str> = rest.split('`').skip(1).step_by(2).collect();
    let problem = unknown(what, name, &known);
    if place.is_empty() {
        return problem;
    }
    let detail = format!("`{place}`: {}", problem.detail).into();
    Problem { detail, ..problem }.with("in", place)
}

fn sentence(message: &str, place: &str) -> String {
    let subject = if place.is_empty() { "the body".to_owned() } else { format!("`{place}`") };
    if let Some(field) = quoted(message, "missing field `") {
        let inside = if place.is_empty() { String::new() } else { format!("{place}.") };
        return format!("`{inside}{field}` is missing");
    }
    if quoted(message, "duplicate field `").is_some() {
        return format!("{subject} is given twice");
    }
    let wrong = ["invalid type: ", "invalid value: "];
    let wrong = wrong.into_iter().find_map(|prefix| message.strip_prefix(prefix));
    match wrong.and_then(|rest| rest.rsplit_once(", expected ")) {
        Some((_, "enum")) => format!("{subject} {ONE_FIELD}"),
        Some((found, expected)) => {
            format!("{subject} must be {}, not {}", wanted(expected, place), given(found))
        }
        None => format!("{subject} {message}"),
    }
}

fn quoted<'a>(message: &'a str, prefix: &str) -> Option<&'a str> {
    message.strip_prefix(prefix)?.strip_suffix('`')
}

/// Describes what was expected at `place`.
fn wanted<'a>(expected: &'a str, place: &str) -> &'a str {
    let field = place.rsplit('.').next().unwrap_or_default();
    match expected {
        "a sequence" => {
            let known = ARRAYS.into_iter().find(|(fields, _)| fields.contains(&field));
            known.map_or("an array", |(_, name)| name)
        }
        A_VALUE if KEYS.contains(&field.split('[').next().unwrap_or_default()) => A_KEY,
        "enum StepIn" => "a step such as {\"get\":{\"key\":\"a\"}}",
        "a boolean" => "true or false",
        "u32" | "u64" | "usize" => "a non-negative whole number",
        _ if expected.starts_with("struct ") => "an object",
        _ => expected,
    }
}

/// Describes what was found: the literal value if it is short, otherwise its type.
fn given(found: &str) -> String {
    let bare = ["boolean `", "integer `", "floating point `"];
    if let Some(number) = bare.into_iter().find_map(|prefix| quoted(found, prefix)) {
        return number.to_owned();
    }
    match found {
        "map" => "an object".to_owned(),
        "sequence" => "an array".to_owned(),
        "unit value" | "null" => "null".to_owned(),
        _ => match found.strip_prefix("string ") {
            Some(text) if text.len() <= MAX_QUOTED_LEN => text.to_owned(),
            Some(_) => "a string".to_owned(),
            None => found.to_owned(),
        },
    }
}
