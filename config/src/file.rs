//! Parses a configuration file, recording the line of each value and reporting unknown keys.
use crate::error::{ConfigError, UnknownKey};
use crate::sections::Config;
use std::collections::BTreeMap;
use toml::de::DeTable;
use toml::{Table, Value};

/// Minimum similarity (0 to 1) for a name to be suggested. Short names reach 0.79 by chance, as
/// `bar` does with `background-jobs`.
const MIN_SIMILARITY: f64 = 0.8;
/// An unknown key is cut to this length.
const MAX_KEY_CHARS: usize = 64;

/// A file whose keys all exist and whose values have the right types.
#[derive(Debug)]
pub(crate) struct ParsedFile {
    pub(crate) values: Table,
    /// Line number of each `section.key`, starting at 1.
    pub(crate) lines: BTreeMap<String, usize>,
}

pub(crate) fn parse(path: &str, text: &str) -> Result<ParsedFile, ConfigError> {
    let syntax = |error: toml::de::Error| {
        let line = error.span().map_or(1, |span| line_of(text, span.start));
        let mut message = error.message().to_owned();
        if text.lines().nth(line - 1).is_some_and(|it| it.contains(['\u{a0}', '“', '”'])) {
            message.push_str("; retype the line's non-breaking spaces or curly quotes");
        }
        ConfigError::Syntax { path: path.to_owned(), line, message }
    };
    let document = DeTable::parse(text).map_err(syntax)?;
    let lines = known_keys(path, text, document.get_ref())?;
    toml::from_str::<Config>(text).map_err(|error| wrong_value(path, text, &lines, &error))?;
    let values = toml::from_str(text).map_err(syntax)?;
    Ok(ParsedFile { values, lines })
}

/// Returns the line of each key, or an error listing every unknown key.
fn known_keys(
    path: &str,
    text: &str,
    document: &DeTable<'_>,
) -> Result<BTreeMap<String, usize>, ConfigError> {
    let mut lines = BTreeMap::new();
    let mut unknown = Vec::new();
    for (section, value) in document {
        let name: &str = section.get_ref();
        if Config::section(name).is_none() {
            let at = line_of(text, section.span().start);
            unknown.push(unknown_key(format!("{path}:{at}"), name));
            continue;
        }
        // serde would also accept an array, whose values no layer would see.
        let Some(keys) = value.get_ref().as_table() else {
            return Err(ConfigError::BadValue {
                origin: format!("{path}:{}", line_of(text, section.span().start)),
                key: name.to_owned(),
                message: format!("must be a section: write `[{name}]`, and its keys below"),
            });
        };
        for (key, _) in keys {
            let full = format!("{name}.{}", key.get_ref());
            let at = line_of(text, key.span().start);
            if is_known(&full) {
                lines.insert(full, at);
            } else {
                unknown.push(unknown_key(format!("{path}:{at}"), &full));
            }
        }
    }
    if unknown.is_empty() { Ok(lines) } else { Err(ConfigError::UnknownKeys(unknown)) }
}

/// Attributes `error` to the nearest key on or before its line.
fn wrong_value(
    path: &str,
    text: &str,
    lines: &BTreeMap<String, usize>,
    error: &toml::de::Error,
) -> ConfigError {
    let at = error.span().map_or(1, |span| line_of(text, span.start));
    let before = lines.iter().filter(|(_, line)| **line <= at);
    let key = before.max_by_key(|(_, line)| **line).map(|(key, _)| key.clone());
    ConfigError::BadValue {
        origin: format!("{path}:{at}"),
        key: key.unwrap_or_default(),
        message: error.message().to_owned(),
    }
}

fn line_of(text: &str, offset: usize) -> usize {
    1 + text.as_bytes()[..offset.min(text.len())].iter().filter(|byte| **byte == b'\n').count()
}

/// Returns whether `section.key` is declared.
pub(crate) fn is_known(full: &str) -> bool {
    let Some((section, key)) = full.split_once('.') else { return false };
    Config::section(section).is_some_and(|section| section.key(key).is_some())
}

/// Reports an unknown key and suggests the most similar known one. All sections are searched,
/// preferring the key's own; a bare word may also match a section name.
pub(crate) fn unknown_key(origin: String, key: &str) -> UnknownKey {
    // Comparing takes time, and the key may come from a request.
    let key = key.char_indices().nth(MAX_KEY_CHARS).map_or(key, |(at, _)| &key[..at]);
    let name = key.rsplit('.').next().unwrap_or(key);
    let mut best = (MIN_SIMILARITY, None);
    let mut consider = |known: String, bare: &str| {
        let similarity =
            strsim::jaro_winkler(name, bare) + strsim::jaro_winkler(key, &known) / 100.0;
        if similarity > best.0 {
            best = (similarity, Some(known));
        }
    };
    for section in Config::SECTIONS {
        if name == key {
            consider(section.name.to_owned(), section.name);
        }
        for known in section.keys {
            consider(format!("{}.{}", section.name, known.name()), &known.name());
        }
    }
    UnknownKey { origin, key: key.to_owned(), suggestion: best.1 }
}

/// Returns the value at `section.key`.
pub(crate) fn value_at<'a>(table: &'a Table, full: &str) -> Option<&'a Value> {
    let (section, key) = full.split_once('.')?;
    table.get(section)?.as_table()?.get(key)
}
