//! Checks every response in these tests against the OpenAPI document: status, media type, error
//! code and each field of the body.
use super::client::TestResponse;
use super::fake::{app, gateway, request, send};
use crate::openapi::{document, problems};
use crate::operation::{Operation, shown_path};
use serde_json::{Map, Value};
use std::sync::OnceLock;
use troupe_config::Config;
use troupe_types::Code;

fn openapi() -> &'static Value {
    static DOCUMENT: OnceLock<Value> = OnceLock::new();
    DOCUMENT.get_or_init(|| serde_json::to_value(document("1.2.3", true)).unwrap())
}

/// Panics unless `seen` is a documented response of `operation`.
pub fn check(operation: &Operation, seen: &TestResponse) {
    let name = operation.name;
    let paths = &openapi()["paths"][shown_path(operation.path)];
    let replies = &paths[operation.verb.as_str().to_lowercase()]["responses"];
    let reply = &replies[seen.status.as_str()];
    let shown = String::from_utf8_lossy(&seen.body[..seen.body.len().min(500)]).into_owned();
    assert!(reply.is_object(), "{name}: {} is not documented: {shown}", seen.status);
    let media = seen.header("content-type").split(';').next().unwrap();
    let Some(contents) = reply["content"].as_object() else {
        assert!(seen.body.is_empty(), "{name}: undocumented body: {shown}");
        return;
    };
    let content = contents.get(media);
    let schema = &content.unwrap_or_else(|| panic!("{name}: {media} is not documented"))["schema"];
    let bodies: Vec<Value> = match media {
        "application/json" | "application/problem+json" => {
            // A stored value may contain a number too large to parse.
            let Ok(body) = serde_json::from_slice(&seen.body) else { return };
            vec![body]
        }
        "application/x-ndjson" => {
            let lines = seen.body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
            lines.map(|line| serde_json::from_slice(line).unwrap()).collect()
        }
        _ => return,
    };
    for body in &bodies {
        assert_eq!(violation(schema, body), None, "{name}: {body}");
    }
    if media == "application/problem+json" {
        let known = |code: &Code| code.as_str() == bodies[0]["code"];
        let codes = problems(operation).remove(&seen.status.as_u16()).unwrap();
        assert!(codes.iter().any(known), "{name} may return {codes:?}, not {shown}");
    }
}

/// Describes how `value` violates `schema`, if it does. Unlike JSON Schema, rejects unknown fields.
fn violation(schema: &Value, value: &Value) -> Option<String> {
    if let Some(reference) = schema["$ref"].as_str() {
        return violation(openapi().pointer(&reference[1..]).unwrap(), value);
    }
    if let Some(parts) = schema["allOf"].as_array() {
        return violation(&all_of(parts), value);
    }
    if let Some(items) = schema["oneOf"].as_array() {
        let violations: Vec<_> = items.iter().filter_map(|item| violation(item, value)).collect();
        let fits = items.len() - violations.len();
        return (fits != 1).then(|| format!("{fits} oneOf variants match {value}: {violations:?}"));
    }
    if let Some(names) = schema["enum"].as_array().filter(|names| !names.contains(value)) {
        return Some(format!("{value} is not one of {names:?}"));
    }
    let kinds =
        schema["type"].as_array().map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
    if !kinds.iter().any(|kind| is_a(kind, value)) {
        return Some(format!("{value} is not of type {kinds:?}"));
    }
    match value {
        Value::Array(items) => items.iter().find_map(|item| violation(&schema["items"], item)),
        Value::Object(fields) => object_violation(schema, fields),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}

fn is_a(kind: &Value, value: &Value) -> bool {
    match kind.as_str() {
        None => true,
        Some("object") => value.is_object(),
        Some("array") => value.is_array(),
        Some("string") => value.is_string(),
        Some("boolean") => value.is_boolean(),
        Some("integer") => value.is_i64() || value.is_u64(),
        Some("number") => value.is_number(),
        Some("null") => value.is_null(),
        Some(other) => panic!("unsupported schema type {other}"),
    }
}

fn object_violation(schema: &Value, fields: &Map<String, Value>) -> Option<String> {
    let required = schema["required"].as_array().into_iter().flatten();
    let missing = required.filter_map(Value::as_str).find(|name| !fields.contains_key(*name));
    if let Some(name) = missing {
        return Some(format!("`{name}` is missing"));
    }
    let most = schema["maxProperties"].as_u64().unwrap_or(u64::MAX);
    if fields.len() as u64 > most {
        return Some(format!("more than {most} fields"));
    }
    let Some(known) = schema["properties"].as_object() else {
        let values = &schema["additionalProperties"];
        return fields.values().filter(|_| values.is_object()).find_map(|v| violation(values, v));
    };
    fields.iter().find_map(|(name, field)| match known.get(name) {
        Some(schema) => violation(schema, field).map(|why| format!("{name}: {why}")),
        None => Some(format!("`{name}` is not documented")),
    })
}

/// Merges the parts of an `allOf` into one object schema.
fn all_of(parts: &[Value]) -> Value {
    let mut whole = serde_json::json!({"type": "object", "properties": {}, "required": []});
    for part in parts {
        let part = part["$ref"].as_str().map_or(part, |at| openapi().pointer(&at[1..]).unwrap());
        let fields = part["properties"].as_object().unwrap().clone();
        whole["properties"].as_object_mut().unwrap().extend(fields);
        let required = part["required"].as_array().cloned().unwrap_or_default();
        whole["required"].as_array_mut().unwrap().extend(required);
    }
    whole
}

#[test]
fn schema_violations_are_detected() {
    let at = |name: &str| &openapi()["components"]["schemas"][name];
    let row = serde_json::json!({"key": {"b64": "AA=="}, "value": "v", "version": "7"});
    assert_eq!(violation(at("StepOut"), &row), None);
    for (field, wrong) in [("version", 7.into()), ("key", Value::Null), ("valeu", "v".into())] {
        let mut wrong_row = row.clone();
        wrong_row[field] = wrong;
        assert!(violation(at("StepOut"), &wrong_row).is_some(), "{wrong_row}");
    }
    let both = serde_json::json!({"key": {"b64": "AA==", "hex": "00"}});
    assert!(violation(at("StepOut"), &both).is_some());
}

/// Regression test: a header was not validated if a parameter overrode it.
#[actix_web::test]
async fn an_invalid_header_is_rejected_even_if_overridden() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    for (parameter, header) in [
        ("timeout=1s", "kv-timeout"),
        ("trace=1", "kv-trace"),
        ("consistency=leader", "kv-consistency"),
    ] {
        let get = request("GET", &format!("/v1/raw/keys/a?{parameter}"));
        assert_eq!(send!(app, get.insert_header((header, "so-so"))).status, 400, "{header}");
    }
}

/// Regression test: parameters that did not affect the response were not validated.
#[actix_web::test]
async fn an_invalid_parameter_is_rejected_even_if_unused() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    for wrong in ["limit=many", "store=-1", "kenc=hax", "space=kvv"] {
        let key = if wrong.starts_with("kenc") { "" } else { "key=a&" };
        let uri = format!("/v1/regions?{key}{wrong}");
        assert_eq!(send!(app, request("GET", &uri)).code(), "BAD_PARAMETER", "{uri}");
    }
}
