//! Small requests that would read a lot of data.
use super::fake::{app, gateway, gateway_with_sessions, request, send};
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use troupe_config::{ByteSize, Config};

/// Regression test: a 2 KB request for 100 copies of a large value returned hundreds of megabytes.
#[actix_web::test]
async fn bytes_read_per_request_are_limited() {
    let mut config = Config::default();
    config.limits.read_bytes = ByteSize::kib(10);
    let (state, _fake) = gateway_with_sessions(config);
    let app = app!(state);
    for path in ["/v1/raw/keys/a", "/v1/kv/keys/a"] {
        assert_eq!(send!(app, request("PUT", path).set_payload("x".repeat(1000))).status, 200);
    }
    let begun = send!(app, request("POST", "/v1/txns").set_payload("{}"));
    let session = format!("{}/ops", begun.header("location"));
    let gets = |count| vec![json!({"get": {"key": "a"}}); count];
    let bodies: [(&str, &dyn Fn(usize) -> Value); 4] = [
        ("/v1/raw/get", &|count| json!({"keys": vec!["a"; count]})),
        ("/v1/kv/get", &|count| json!({"keys": vec!["a"; count]})),
        ("/v1/txn", &|count| json!({"then": gets(count)})),
        (&session, &|count| json!({"ops": gets(count)})),
    ];
    for (path, body) in bodies {
        let ask = |count| request("POST", path).set_payload(body(count).to_string());
        assert_eq!(send!(app, ask(9)).status, 200, "{path}");
        let refused = send!(app, ask(100));
        assert_eq!(
            (refused.code().as_str(), refused.status.as_u16()),
            ("TOO_LARGE", 413),
            "{path}"
        );
        let problem = refused.json();
        assert!(problem["detail"].as_str().unwrap().contains("limits.read-bytes"), "{problem}");
    }
}

/// Regression test: a write's response was sent whether or not there was memory for it.
#[actix_web::test]
async fn a_swap_reserves_memory_for_a_large_previous_value() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let value = "x".repeat(2 << 20);
    send!(app, request("PUT", "/v1/raw/keys/a").set_payload(value.clone()));
    let swap = json!({"key": "a", "expect": {"present": true}, "put": "small"}).to_string();
    let swap = || request("POST", "/v1/raw/cas?timeout=200ms").set_payload(swap.clone());
    let others = state.admission.admit().unwrap();
    others.resize(state.parts.config.limits.in_flight_bytes.bytes() - (1 << 20)).unwrap();
    let busy = send!(app, swap());
    assert_eq!(
        (busy.code(), &busy.json()["outcome"]),
        ("SERVER_BUSY".into(), &json!("not_applied"))
    );
    drop(others);
    assert_eq!(send!(app, swap()).json(), json!({"succeeded": true, "previous": value}));
    assert_eq!(state.admission.memory.bytes(), 0);
}

/// Regression test: the value was rewritten once for every occurrence of the key.
#[actix_web::test]
async fn a_repeated_key_is_touched_once() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    for space in ["raw", "kv"] {
        send!(app, request("PUT", &format!("/v1/{space}/keys/a")).set_payload("v"));
        let before = fake.writes.load(Ordering::Relaxed);
        let body = json!({"keys": vec!["a"; 1000], "ttl": "1h"}).to_string();
        let path = format!("/v1/{space}/touch");
        let touched = send!(app, request("POST", &path).set_payload(body)).json();
        assert_eq!(touched["touched"], 1, "{touched}");
        let writes = fake.writes.load(Ordering::Relaxed) - before;
        assert!(space == "kv" || writes == 1, "{writes}");
    }
}

/// Regression test: listing across many empty Regions timed out, with no cursor to resume from.
#[actix_web::test]
async fn a_page_may_be_empty_and_have_a_cursor() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    for space in ["raw", "kv"] {
        send!(app, request("PUT", &format!("/v1/{space}/keys/z")).set_payload("1"));
    }
    // The row is in the second Region of each space.
    fake.takes.store(300, Ordering::Relaxed);
    for path in ["/v1/raw/scan?", "/v1/kv/scan?", "/v1/locks?"] {
        let first = send!(app, request("GET", &format!("{path}timeout=200ms"))).json();
        assert_eq!(first["items"], json!([]), "{path}: {first}");
        assert_eq!(first.get("stopped_by"), (path != "/v1/locks?").then_some(&json!("time")));
        let cursor = first["next_cursor"].as_str().unwrap();
        let last = format!("{path}timeout=200ms&cursor={cursor}");
        let last = send!(app, request("GET", &last)).json();
        let rows = usize::from(path != "/v1/locks?");
        assert_eq!(last["items"].as_array().map(Vec::len), Some(rows), "{path}: {last}");
        assert_eq!(last.get("next_cursor"), None, "{path}: {last}");
    }
    for path in ["/v1/raw/scan", "/v1/kv/scan"] {
        let export = request("GET", &format!("{path}?timeout=200ms"));
        let export = send!(app, export.insert_header(("accept", "application/x-ndjson")));
        let lines = String::from_utf8(export.body.to_vec()).unwrap();
        assert!(lines.contains("\"done\":true,\"rows\":1,"), "{path}: {lines}");
    }
}
