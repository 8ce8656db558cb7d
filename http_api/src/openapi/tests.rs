//! Checks the properties of the OpenAPI document that generating it does not already guarantee.
use super::{described, document};
use crate::operation::shown_path;
use crate::routes;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

fn json() -> Value {
    serde_json::from_str(&document("1.2.3", true).to_json().unwrap()).unwrap()
}

#[test]
fn every_operation_is_described() {
    let document = json();
    assert!(document["openapi"].as_str().unwrap().starts_with("3.1"));
    assert_eq!(document["info"]["version"], "1.2.3");
    let mut names = BTreeSet::new();
    for operation in routes::all() {
        let path = shown_path(operation.path);
        let shown = &document["paths"][&path][operation.verb.as_str().to_ascii_lowercase()];
        assert_eq!(shown["operationId"], operation.name, "{path}");
        assert!(names.insert(operation.name), "duplicate operation {}", operation.name);
        for field in ["summary", "description", "x-curl"] {
            assert!(shown[field].as_str().is_some_and(|text| text.len() > 5), "{path}: {field}");
        }
        let example = shown["x-curl"].as_str().unwrap();
        assert_eq!(example.contains("$REGION"), example.starts_with("REGION="), "{path}");
        assert_eq!(example.contains("$REGION"), path.starts_with("/v1/regions/{id}"), "{path}");
        assert!(operation.curl.starts_with("curl "));
        let replies = shown["responses"].as_object().unwrap();
        assert!(replies.keys().any(|status| status.starts_with('2') || status.starts_with('3')));
        let problem = "#/components/schemas/Problem";
        let shown_problem =
            &replies["400"]["content"]["application/problem+json"]["schema"]["$ref"];
        assert_eq!(shown_problem, problem, "{path}");
        let path_params = path.matches('{').count();
        let parameters = shown["parameters"].as_array().unwrap();
        let in_path = parameters.iter().filter(|parameter| parameter["in"] == "path").count();
        assert_eq!(path_params, in_path, "{path}: path parameters");
    }
    let shown: usize =
        document["paths"].as_object().unwrap().values().map(|i| i.as_object().unwrap().len()).sum();
    assert_eq!(shown, names.len());
}

fn references(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            if let Some(Value::String(reference)) = fields.get("$ref") {
                found.insert(reference.clone());
            }
            fields.values().for_each(|field| references(field, found));
        }
        Value::Array(items) => items.iter().for_each(|item| references(item, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn every_reference_resolves() {
    let document = json();
    let mut found = BTreeSet::new();
    references(&document, &mut found);
    assert!(found.len() > 20, "only {} references", found.len());
    for reference in found {
        let pointer = reference.strip_prefix('#').unwrap();
        assert!(document.pointer(pointer).is_some(), "{reference}");
    }
}

/// Each concept has one name in every response, so the retired synonyms must not reappear.
#[test]
fn field_names_are_consistent() {
    let document = json();
    let schemas = document["components"]["schemas"].as_object().unwrap();
    let mut names = BTreeSet::new();
    schemas.values().for_each(|schema| properties(schema, &mut names));
    assert!(names.contains("version") && names.contains("next_cursor") && names.contains("ttl_ms"));
    for old in ["commit_ts", "more", "has_more", "expires_in_ms"] {
        assert!(!names.contains(old), "{old}");
    }
}

/// Collects the names of all fields that are not deprecated.
fn properties(schema: &Value, names: &mut BTreeSet<String>) {
    match schema {
        Value::Object(fields) => {
            let own = fields.get("properties").and_then(Value::as_object);
            let current = own.into_iter().flatten().filter(|(_, it)| it["deprecated"] != true);
            names.extend(current.map(|(name, _)| name.clone()));
            fields.values().for_each(|field| properties(field, names));
        }
        Value::Array(items) => items.iter().for_each(|item| properties(item, names)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Regression test: transaction steps got the schema of operator steps, which had the same name.
#[test]
fn schema_names_are_unique() {
    let mut schemas = Vec::new();
    for operation in routes::all() {
        described(operation, &mut schemas);
    }
    let mut known = BTreeMap::new();
    for (name, schema) in schemas {
        let first = known.entry(name.clone()).or_insert_with(|| schema.clone());
        assert!(*first == schema, "two types are called {name}");
    }
}

/// Generators then emit one class per enum, with optional fields.
#[test]
fn a_one_of_is_merged_into_one_object() {
    let schemas = &json()["components"]["schemas"];
    let fields = |name: &str| -> Vec<String> {
        schemas[name]["properties"].as_object().unwrap().keys().cloned().collect()
    };
    assert_eq!(
        fields("KvItem"),
        ["committed_at", "key", "missing", "read_ts", "ttl_ms", "value", "version"]
    );
    assert_eq!(schemas["KvItem"]["required"], serde_json::json!(["key"]));
    let step = [
        "committed_at",
        "done",
        "items",
        "key",
        "missing",
        "more",
        "next_cursor",
        "next_start",
        "read_ts",
        "stopped_by",
        "ttl_ms",
        "value",
        "version",
    ];
    assert_eq!(fields("StepOut"), step);
    assert!(schemas["StepOut"]["required"].is_null());
    assert_eq!(schemas["StepIn"]["maxProperties"], 1);
}

#[test]
fn fields_that_may_be_null_are_described() {
    let schemas = &json()["components"]["schemas"];
    let ttl = &schemas["RowIn"]["properties"]["ttl"];
    assert_eq!(ttl["description"], "Time to live, e.g. `30s`.");
    assert_eq!(ttl["oneOf"][0], serde_json::json!({"$ref": "#/components/schemas/Duration"}));
}

#[test]
fn every_body_has_its_schema() {
    for operation in routes::all() {
        let writes = !matches!(operation.verb, crate::operation::Verb::Get);
        assert!(!operation.data || !operation.tag.is_empty());
        if operation.body != crate::operation::BodyKind::None {
            let takes = !matches!(operation.takes, routes::operation::Content::Nothing);
            assert!(writes && takes, "{}", operation.name);
        }
    }
}

/// Regression: a client from openapi-python-client failed on every PUT of a key.
#[test]
fn a_value_is_described_as_binary() {
    let document = json();
    let body = &document["paths"]["/v1/kv/keys/{key}"]["put"]["requestBody"];
    let expected = serde_json::json!({"type": "string", "format": "binary"});
    assert_eq!(body["content"]["application/octet-stream"]["schema"], expected);
}

#[test]
fn an_operation_with_a_body_lists_the_errors_of_reading_it() {
    let document = json();
    for path in ["/v1/raw/get", "/v1/leases", "/v1/txns"] {
        let responses = &document["paths"][path]["post"]["responses"];
        assert!(responses["408"].is_object() && responses["413"].is_object(), "{path}");
    }
}

/// Regression: a rule's priority was documented as `int32`, but twice that range was accepted.
#[test]
fn a_small_integer_in_a_request_has_a_maximum() {
    let document = json();
    let schemas = document["components"]["schemas"].as_object().unwrap();
    // Only requests reject unknown fields.
    for (name, schema) in schemas.iter().filter(|(_, it)| it["additionalProperties"] == false) {
        for (field, schema) in schema["properties"].as_object().into_iter().flatten() {
            let fits = schema["maximum"].as_f64().is_some_and(|it| it <= f64::from(i32::MAX));
            assert!(schema["format"] != "int32" || fits, "{name}.{field}");
        }
    }
}

#[test]
fn an_import_takes_rows_or_any_file() {
    let document = json();
    let content = &document["paths"]["/v1/kv/import"]["post"]["requestBody"]["content"];
    let [row, other] = [0, 1].map(|at| &content["application/x-ndjson"]["schema"]["anyOf"][at]);
    assert_eq!(row["$ref"], "#/components/schemas/ImportRow");
    assert!(other.is_object() && other["type"].is_null(), "{other}");
    assert!(content["application/octet-stream"].is_object(), "{content}");
}
