//! Takes users' data and secrets out of API responses.
//!
//! A string is removed unless its field is listed here, so a field that is added to the API later cannot
//! leak. Numbers and booleans stay. Errors and log lines end where they begin to quote.
use serde_json::Value;

const REMOVED: &str = "(removed)";
/// Fields that hold names, states, ids and times.
const PLAIN: &[&str] = &[
    "activity",
    "at",
    "checked_at",
    "gc_safe_point",
    "grpc",
    "http",
    "id",
    "kind",
    "last_message",
    "level",
    "message",
    "name",
    "next_step",
    "operation",
    "page",
    "phase",
    "place",
    "safe_point",
    "scope",
    "service",
    "severity",
    "shared_with",
    "state",
    "store",
    "time",
    "title",
    "trace",
    "troubles",
    "ts",
    "txn_safe_point",
    "verdict",
    "version",
    "what",
    "origin",
    "started_at",
    "ended_at",
    "api",
    "priority",
    "cause",
    "paused_until",
    "outcome",
];
/// Fields that hold sentences or addresses.
const PROSE: &[&str] =
    &["error", "last_error", "location", "note", "panic", "purpose", "reason", "text", "why"];
/// The fields of a setting. Elsewhere, these names hold users' keys and values.
const OF_SETTING: &[&str] = &["key", "value", "cluster_value", "source", "ignored", "from", "to"];
/// Fields of a log line that quote a name, and so need not end the line.
const LOG_NAMES: &[&str] = &["actor", "address", "job", "kind", "name", "part"];
/// A word of this length may be a token or an encryption key.
const SECRET_CHARS: usize = 32;

/// What a response describes, where that changes the meaning of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Settings,
    History,
    Other,
}

/// Redacts the response to a request for `path`.
pub(super) fn document(path: &str, value: &mut Value) {
    let source = match path {
        _ if path.starts_with("/v1/config/") => Source::Settings,
        _ if path.starts_with("/v1/nodes/history") => Source::History,
        _ => Source::Other,
    };
    field("", value, source);
}

fn field(name: &str, value: &mut Value, source: Source) {
    match value {
        // The labels of a Store have names of the operator's choice.
        Value::Object(_) if name == "labels" => {}
        Value::Object(fields) => fields.iter_mut().for_each(|(name, it)| field(name, it, source)),
        Value::Array(items) => items.iter_mut().for_each(|it| field(name, it, source)),
        Value::String(_) if PLAIN.contains(&name) => {}
        // The start of a series is a time, but that of a range is a key.
        Value::String(_) if name == "start" && source == Source::History => {}
        Value::String(text) if source == Source::Settings && OF_SETTING.contains(&name) => {
            *text = words(text)
        }
        Value::String(text) if PROSE.contains(&name) => *text = prose(text),
        Value::String(text) => REMOVED.clone_into(text),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Redacts an error or a log line.
pub(super) fn prose(text: &str) -> String {
    let text = without_response(text).split(' ').map(|word| match word.split_once("=\"") {
        Some((name, _)) if LOG_NAMES.contains(&name) && word.ends_with('"') => {
            word.replace('"', "")
        }
        _ => word.to_owned(),
    });
    words(&unquoted(&text.collect::<Vec<_>>().join(" ")))
}

/// Cuts `cannot send to SERVER: STATUS: BODY` before the body, in which a webhook may repeat its request.
fn without_response(text: &str) -> &str {
    let Some(start) = text.find("cannot send to ") else { return text };
    text[start..].match_indices(": ").nth(1).map_or(text, |(at, _)| &text[..start + at])
}

/// Cuts `text` at its first quotation or list of bytes. The end of a quotation cannot be trusted,
/// because what is quoted may contain the same mark.
fn unquoted(text: &str) -> String {
    let opens = |(at, mark): &(usize, char)| match mark {
        '"' | '`' => true,
        '[' => text[at + 1..].starts_with(|next: char| next.is_ascii_digit()),
        _ => false,
    };
    match text.char_indices().find(opens) {
        Some((at, _)) => format!("{}{REMOVED}", &text[..at]),
        None => text.to_owned(),
    }
}

/// Reduces URLs to their scheme and host, and removes words that look like secrets.
fn words(text: &str) -> String {
    let word = |word: &str| {
        let is_part = |it: char| it.is_ascii_alphanumeric() || matches!(it, '_' | '-' | '+');
        let is_secret = |part: &str| {
            part.len() >= SECRET_CHARS && part.contains(|it: char| it.is_ascii_digit())
        };
        let word =
            word.split_once("://").map_or(word.to_owned(), |(scheme, rest)| origin(scheme, rest));
        if word.split(|it| !is_part(it)).any(is_secret) { REMOVED.to_owned() } else { word }
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

fn origin(scheme: &str, rest: &str) -> String {
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    match host.rsplit_once('@') {
        Some((_, host)) => format!("{scheme}://{host}"),
        // A password may contain a slash, and what precedes that is then no host.
        None if rest.contains('@') => format!("{scheme}://{REMOVED}"),
        None => format!("{scheme}://{host}"),
    }
}
