//! Makes a row of a JSON document, whose key is among its fields.
use super::syntax::{compact, member, members, string};
use crate::error::{Cause, Error, MAX_LISTED, listed, quoted};
use crate::keys::{ROW_NUMBER, join};
use crate::reader::Context;

/// An error looks this deep for the array that the user may mean. Each level costs a pass.
const MAX_DEPTH: usize = 3;

pub(super) fn row(json: &str, line: u64, context: &mut Context) -> Result<String, Error> {
    let Context { settings, keys, notes, .. } = context;
    let part = |field: &String| match field.as_str() {
        ROW_NUMBER => Ok(keys.row_number()),
        field => key_part(json, field).map_err(|it| Error::new(line, Cause::Option("key"), it)),
    };
    let key = join(settings.key.iter().map(part), line, settings.max_record_bytes)?;
    let key = string(&keys.add(key, line, notes)?);
    Ok(format!(r#"{{"key":{key},"value":{{"json":{}}}}}"#, compact(json)))
}

/// Returns the value of `field`, which may be a path such as `user.id`.
fn key_part(json: &str, field: &str) -> Result<String, String> {
    let value = member(json, field).or_else(|| field.split('.').try_fold(json, member));
    let value = value.ok_or_else(|| missing(json, field))?;
    match serde_json::from_str::<String>(value) {
        Ok(text) if !text.is_empty() => Ok(text),
        _ if value.starts_with(|c: char| c.is_ascii_digit() || c == '-') => Ok(value.to_owned()),
        _ => Err(format!(
            "the key {} is {}; --key needs a field with a number or some text",
            quoted(field),
            quoted(value)
        )),
    }
}

fn missing(json: &str, field: &str) -> String {
    let mut names = Vec::new();
    if !members(json, |name, _| names.extend((names.len() <= MAX_LISTED).then_some(name))) {
        return format!("{} is not an object, so only --key {ROW_NUMBER} fits", quoted(json));
    }
    let fields = if names.is_empty() { "none".to_owned() } else { listed(&names) };
    let message = format!("the document has no field {} for --key; it has {fields}", quoted(field));
    match array_of_objects(json, MAX_DEPTH) {
        Some(path) => format!(
            "{message}. If the file is one object, and the documents are the elements of {}, name \
             that field with --array",
            quoted(&path)
        ),
        None => message,
    }
}

/// Returns the path of the first array of objects within `depth` levels of `json`.
fn array_of_objects(json: &str, depth: usize) -> Option<String> {
    let mut found = None;
    members(json, |name, value| {
        if found.is_some() {
            return;
        }
        if value.strip_prefix('[').is_some_and(|it| it.trim_start().starts_with('{')) {
            found = Some(name);
        } else if depth > 1 && value.starts_with('{') {
            found = array_of_objects(value, depth - 1).map(|below| format!("{name}.{below}"));
        }
    });
    found
}
