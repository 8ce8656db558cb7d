//! Patches: alone, as steps and as conditions.
use super::access::{Gateway, text};
use super::fake::{app, gateway, gateway_with_sessions, request, send};
use serde_json::{Value, json};
use troupe_config::Config;

const SELL: &str =
    r#"[{"op":"test","path":"/stock","ge":1},{"op":"increment","path":"/stock","value":-1}]"#;

async fn stored(gateway: &Gateway, key: &str) -> String {
    text(&gateway.ok("", &format!("GET /v1/kv/keys/{key}"), "").await["value"])
}

#[actix_web::test]
async fn a_patch_changes_only_its_fields_until_its_test_fails() {
    let gateway = Gateway::new().await;
    let item = |rest| format!(r#"{{"id": 12345678901234567890, "price": 1.10, {rest}}}"#);
    gateway.ok("", "PUT /v1/kv/keys/a", item(r#""stock": 1, "old": 0"#)).await;
    let sold = gateway.send("", "PATCH /v1/kv/keys/a", SELL).await;
    assert_eq!(sold.json()["value"], item(r#""stock": 0, "old": 0"#));
    assert_eq!(sold.json()["version"], sold.header("kv-version"));
    let refused = gateway.send("", "PATCH /v1/kv/keys/a", SELL).await.json();
    assert_eq!(
        json!([refused["status"], refused["outcome"], refused["detail"]]),
        json!([412, "not_applied", "key a: /stock must be at least 1, but is 0"])
    );
    let merge = r#"{"old":null,"tax":0.10}"#;
    let merged = gateway.ok("", "PATCH /v1/kv/keys/a?keys_only", merge).await;
    assert!(merged.get("value").is_none(), "{merged}");
    let ops = r#"[{"op":"add","path":"/a","value":null},{"op":"test","path":"/a","value":null},
        {"op":"move","from":"/tax","path":"/vat"},{"op":"increment","path":"/n","value":1,"default":0.0}]"#;
    gateway.ok("", "PATCH /v1/kv/keys/a", ops).await;
    assert_eq!(stored(&gateway, "a").await, item(r#""stock": 0,"a":null,"vat":0.10,"n":1.0"#));
}

#[actix_web::test]
async fn a_patch_that_fails_says_why_and_changes_nothing() {
    let gateway = Gateway::new().await;
    let document = r#"{"stock":"5"}"#;
    gateway.ok("", "PUT /v1/kv/keys/a", document).await;
    gateway.ok("", "PUT /v1/kv/keys/plain", "hello").await;
    let (unfit, bad) = ("ASSERTION_FAILED", "BAD_PARAMETER");
    let second_fails = r#"[{"op":"add","path":"/b","value":1},{"op":"remove","path":"/c"}]"#;
    for (key, body, code, detail) in [
        ("none", SELL, "KEY_NOT_FOUND", "key none does not exist"),
        ("plain", "{}", unfit, "key plain: the value is not JSON"),
        ("a", SELL, unfit, "/stock is a string, not a number"),
        ("a", second_fails, unfit, "/c is missing"),
        ("a", "", bad, "in the body"),
        ("a?create&ttl=1h", "", bad, "in the body"),
        ("a", "5", bad, "PUT replaces"),
        ("a", r#"{"a":"#, "BAD_JSON", "not valid JSON"),
        ("a", r#"{"op":"remove","path":"/stock"}"#, bad, "put it in [ ]"),
        ("a", r#"[{"op":"incr","path":"/a"}]"#, bad, "did you mean `increment`"),
        ("a", r#"[{"op":"add","path":"/a"}]"#, bad, "operation 0: `add` needs `value`"),
        ("a", r#"[{"op":"remove","path":"stock"}]"#, bad, "must start with a slash"),
        ("a", r#"[{"op":"remove","path":"/stock","eq":1}]"#, bad, "takes no comparison"),
        ("a", r#"[{"op":"test","path":"/stock"}]"#, bad, "`test` needs"),
        ("a", r#"[{"op":"test","path":"/stock","gte":1}]"#, "UNKNOWN_FIELD", "gte"),
        ("a", r#"[{"op":"increment","path":"/a","value":"1"}]"#, bad, "not a number"),
    ] {
        let response = gateway.send("", &format!("PATCH /v1/kv/keys/{key}"), body).await;
        let problem = response.json();
        assert_eq!(response.code(), code, "{body}: {problem}");
        assert!(text(&problem["detail"]).contains(detail), "{body}: {problem}");
    }
    assert_eq!(stored(&gateway, "a").await, document);
}

#[actix_web::test]
async fn the_media_type_and_preconditions_are_honoured() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let patch = |header: (&'static str, &'static str), body: &'static str| {
        request("PATCH", "/v1/kv/keys/a?create").insert_header(header).set_payload(body)
    };
    let merge = ("content-type", "application/merge-patch+json; charset=utf-8");
    let ops = ("content-type", "application/json-patch+json");
    let like_an_op = r#"{"op":"add","path":"/a"}"#;
    assert_eq!(send!(app, patch(merge, like_an_op)).json()["value"], like_an_op);
    assert_eq!(send!(app, patch(ops, "[]")).status, 200);
    assert_eq!(send!(app, patch(merge, "[]")).code(), "BAD_PARAMETER");
    assert_eq!(send!(app, patch(ops, "{}")).code(), "BAD_PARAMETER");
    assert_eq!(send!(app, patch(("if-match", "\"1\""), "{}")).code(), "CAS_MISMATCH");
}

#[actix_web::test]
async fn a_patch_keeps_the_expiry_and_may_keep_the_lease() {
    let gateway = Gateway::new().await;
    let lease = text(&gateway.ok("", "POST /v1/leases", r#"{"ttl":"30s"}"#).await["lease"]);
    gateway.ok("", &format!("PUT /v1/kv/keys/a?ttl=1h&lease={lease}"), r#"{"stock":5}"#).await;
    for (query, hours) in [("", Some(1)), ("&ttl=3h", Some(3)), ("&ttl=none", None)] {
        gateway.ok("", &format!("PATCH /v1/kv/keys/a?lease={lease}{query}"), SELL).await;
        let ttl_ms = gateway.ok("", "GET /v1/kv/keys/a", "").await["ttl_ms"].as_u64();
        assert_eq!(ttl_ms.map(|ms| (ms + 1_800_000) / 3_600_000), hours, "{query}");
        let keys = gateway.ok("", &format!("GET /v1/leases/{lease}/keys"), "").await;
        assert_eq!(keys["items"], json!([{"key": "a"}]), "{query}");
    }
    assert_eq!(stored(&gateway, "a").await, r#"{"stock":2}"#);
}

#[actix_web::test]
async fn a_keyed_patch_has_one_outcome_even_for_a_large_document() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let item = |stock| json!({"stock": stock, "text": "x".repeat(400_000)}).to_string();
    let sell = |key: &'static str| {
        request("PATCH", "/v1/kv/keys/a").insert_header(("idempotency-key", key)).set_payload(SELL)
    };
    assert_eq!(send!(app, sell("early")).code(), "KEY_NOT_FOUND");
    send!(app, request("PUT", "/v1/kv/keys/a").set_payload(item(1)));
    let first = send!(app, sell("first")).json();
    assert!(first["value"] == item(0), "{}", first["detail"]);
    assert_eq!(send!(app, sell("late")).code(), "CAS_MISMATCH");
    send!(app, request("PUT", "/v1/kv/keys/a").set_payload(item(7)));
    assert!(send!(app, sell("first")).json() == first);
    for (key, code) in [("early", "KEY_NOT_FOUND"), ("late", "CAS_MISMATCH")] {
        let again = send!(app, sell(key)).json();
        assert_eq!(json!([again["code"], again["outcome"]]), json!([code, "not_applied"]));
    }
    assert!(send!(app, request("GET", "/v1/kv/keys/a")).json()["value"] == item(7));
}

#[actix_web::test]
async fn a_patch_stays_within_the_limits() {
    let config = Config::default();
    let (value_bytes, steps) = (config.limits.value.as_usize(), config.limits.txn_ops);
    let gateway = Gateway::of(gateway(config).0).await;
    gateway.ok("", "PUT /v1/kv/keys/a", json!(["x".repeat(value_bytes / 2)])).await;
    let doubled = r#"[{"op":"copy","from":"/0","path":"/-"}]"#;
    let problem = gateway.send("", "PATCH /v1/kv/keys/a", doubled).await.json();
    assert!(text(&problem["detail"]).contains("limits.value"), "{problem}");
    let many = vec![json!({"op": "test", "path": "/0", "exists": true}); steps + 1];
    let problem = gateway.send("", "PATCH /v1/kv/keys/a", Value::from(many)).await.json();
    assert_eq!(problem["context"]["what"], "txn_ops", "{problem}");
}

#[actix_web::test]
async fn conditions_on_fields_choose_the_branch() {
    let gateway = Gateway::new().await;
    let sale = json!({
        "if": [{"key": "a", "fields": [{"path": "/stock", "ge": 1}, {"path": "/held", "ne": true}]}],
        "then": [
            {"patch": {"key": "a", "ops": [{"op": "increment", "path": "/stock", "value": -1}]}},
            {"patch": {"key": "z", "merge": {"item": "a"}, "create": true, "keys_only": true}},
        ],
    });
    assert_eq!(gateway.ok("", "POST /v1/txn", &sale).await["succeeded"], false, "no key");
    gateway.ok("", "PUT /v1/kv/keys/a", r#"{"stock":1}"#).await;
    let results = json!([{"key": "a", "value": r#"{"stock":0}"#}, {"key": "z"}]);
    assert_eq!(gateway.ok("", "POST /v1/txn", &sale).await["results"], results);
    assert_eq!(gateway.ok("", "POST /v1/txn", &sale).await["succeeded"], false, "sold out");
    assert_eq!(stored(&gateway, "z").await, r#"{"item":"a"}"#);
    gateway.ok("", "PUT /v1/kv/keys/a", r#"{"stock":"1"}"#).await;
    assert_eq!(gateway.send("", "POST /v1/txn", &sale).await.code(), "ASSERTION_FAILED");
    for body in [
        json!({"if": [{"key": "a", "exists": true, "fields": []}]}),
        json!({"if": [{"key": "a", "fields": [{"path": "/stock"}]}]}),
        json!({"if": [{"key": "a", "fields": [{"path": "/stock", "lt": []}]}]}),
        json!({"then": [{"patch": {"key": "a"}}]}),
        json!({"then": [{"patch": {"key": "a", "merge": null}}]}),
    ] {
        assert_eq!(gateway.send("", "POST /v1/txn", &body).await.code(), "BAD_PARAMETER", "{body}");
    }
}

#[actix_web::test]
async fn an_interactive_transaction_patches_once_all_nodes_can() {
    let (state, fake) = gateway_with_sessions(Config::default());
    let gateway = Gateway::of(state).await;
    gateway.ok("", "PUT /v1/kv/keys/a", r#"{"stock":1}"#).await;
    let txn = text(&gateway.ok("", "POST /v1/txns", "{}").await["txn"]);
    let ops = format!("POST /v1/txns/{txn}/ops");
    let sell = format!(r#"{{"ops":[{{"patch":{{"key":"a","ops":{SELL}}}}}]}}"#);
    assert_eq!(gateway.send("", &ops, &sell).await.code(), "NOT_SUPPORTED");
    fake.upgrade();
    gateway.ok("", &ops, &sell).await;
    assert_eq!(gateway.send("", &ops, &sell).await.code(), "CAS_MISMATCH");
    assert_eq!(stored(&gateway, "a").await, r#"{"stock":1}"#);
    gateway.ok("", &format!("POST /v1/txns/{txn}/commit"), "").await;
    assert_eq!(stored(&gateway, "a").await, r#"{"stock":0}"#);
}

/// Generated clients fail to omit a body that has a type, and to fill an object without free fields.
#[test]
fn generated_clients_can_send_any_patch_or_none() {
    let document = serde_json::to_value(crate::openapi::document("1.2.3", false)).unwrap();
    let body = &document["paths"]["/v1/kv/keys/{key}"]["patch"]["requestBody"];
    assert_eq!(body["required"], false);
    let schemas = &document["components"]["schemas"];
    let fields = schemas["PatchBody"].as_object().unwrap();
    assert!(fields.keys().all(|name| name == "description"), "{fields:?}");
    assert!(schemas["MergePatch"]["additionalProperties"].is_object(), "{}", schemas["MergePatch"]);
    assert_eq!(schemas["PatchStep"]["required"], json!(["key"]));
}
