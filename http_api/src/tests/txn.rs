//! End-to-end tests for single-request transactions.
use super::fake::{app, gateway, gateway_with_sessions, request, send};
use serde_json::json;
use std::sync::atomic::Ordering;
use troupe_config::Config;
use troupe_types::{RegionError, txn::TxnCommand};

const PAY: &str = "{\"if\":[{\"key\":\"acct/a\",\"value\":{\"ge_int\":100}},\
    {\"key\":\"z/b\",\"exists\":true}],\"then\":[{\"add\":{\"key\":\"acct/a\",\"by\":-100}},\
    {\"add\":{\"key\":\"z/b\",\"by\":100}}],\"else\":[{\"get\":{\"key\":\"acct/a\"}}]}";

#[actix_web::test]
async fn a_transfer_runs_only_if_its_conditions_hold() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let pay = || request("POST", "/v1/txn").set_payload(PAY);
    let none = send!(app, pay()).json();
    assert_eq!(none["succeeded"], false, "{none}");
    assert_eq!(none["results"], json!([{"key": "acct/a", "missing": true}]));
    send!(app, request("PUT", "/v1/kv/keys/acct/a").set_payload("150"));
    send!(app, request("PUT", "/v1/kv/keys/z/b").set_payload("1"));
    let paid = send!(app, pay());
    assert_eq!(paid.status, 200, "{:?}", paid.body);
    let body = paid.json();
    assert_eq!(body["succeeded"], true);
    assert_eq!(
        (&body["results"][0]["value"], &body["results"][1]["value"]),
        (&json!("50"), &json!("101"))
    );
    assert_eq!(paid.header("kv-version"), body["version"].as_str().unwrap());
    assert_eq!(send!(app, pay()).json()["results"][0]["value"], "50");
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/z/b")).json()["value"], "101");
}

#[actix_web::test]
async fn only_a_writing_transaction_has_a_version() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let run = |body: &'static str| request("POST", "/v1/txn").set_payload(body);
    let put = send!(app, run("{\"then\":[{\"put\":{\"key\":\"a\",\"value\":\"1\"}}]}")).json();
    assert!(put["committed_at"].as_str().is_some_and(|time| time.ends_with('Z')), "{put}");
    assert_eq!(put.get("read_ts"), None);
    let row = send!(app, request("GET", "/v1/kv/keys/a")).json();
    assert_eq!((&row["version"], &row["committed_at"]), (&put["version"], &put["committed_at"]));
    let read = send!(app, run("{\"then\":[{\"get\":{\"key\":\"a\"}}]}"));
    let body = read.json();
    assert_eq!((body.get("version"), body.get("committed_at")), (None, None));
    assert_eq!(read.header("kv-read-ts"), body["read_ts"].as_str().unwrap());
}

#[actix_web::test]
async fn a_scan_step_resumes_from_its_cursor() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let rows = json!({"items": [{"key": "a", "value": "1"}, {"key": "n", "value": "2"}]});
    send!(app, request("POST", "/v1/kv/put").set_payload(rows.to_string()));
    let scan = |step: serde_json::Value| {
        request("POST", "/v1/txn").set_payload(json!({"then": [{"scan": step}]}).to_string())
    };
    let first = send!(app, scan(json!({"limit": 1}))).json()["results"][0].clone();
    assert_eq!((&first["items"][0]["key"], &first["more"]), (&json!("a"), &json!(true)));
    let cursor = &first["next_cursor"];
    let next = send!(app, scan(json!({"limit": 1, "cursor": cursor}))).json()["results"][0].clone();
    assert_eq!(next["items"][0]["key"], "n", "{next}");
    let last = send!(app, scan(json!({"limit": 5, "cursor": cursor}))).json()["results"][0].clone();
    assert_eq!((last["items"].as_array().unwrap().len(), last.get("next_cursor")), (1, None));
    let other = send!(app, scan(json!({"reverse": true, "cursor": cursor})));
    assert_eq!(other.code(), "BAD_CURSOR");
}

#[actix_web::test]
async fn a_keyed_request_takes_effect_once() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let add = |by: i32| {
        let body = json!({"then": [{"add": {"key": "n", "by": by}}]}).to_string();
        request("POST", "/v1/txn").insert_header(("idempotency-key", "\"pay-1\"")).set_payload(body)
    };
    let first = send!(app, add(5)).json();
    assert_eq!(first["results"][0]["value"], "5");
    let second = send!(app, add(5)).json();
    assert_eq!((&second["repeated"], &second["version"]), (&json!(true), &first["version"]));
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/n")).json()["value"], "5");
    assert_eq!(send!(app, add(6)).code(), "IDEMPOTENCY_MISMATCH");
}

/// Regression test: the response needs only the version, but the old value was recorded too, and
/// could overflow the record.
#[actix_web::test]
async fn a_keyed_write_does_not_record_the_previous_value() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let keyed = |uri: &str, key: &str| {
        let put = request("PUT", uri).insert_header(("idempotency-key", key.to_owned()));
        put.set_payload("v".repeat(5 << 20))
    };
    assert_eq!(send!(app, keyed("/v1/kv/keys/a?created", "1")).status, 201);
    let absent = keyed("/v1/kv/keys/a", "2").insert_header(("if-none-match", "*"));
    assert_eq!(send!(app, absent).code(), "CAS_MISMATCH");
    assert_eq!(send!(app, keyed("/v1/kv/keys/a?created", "3")).status, 200);
}

/// Regression test: a committed transaction was reported as not applied because a value it had read
/// was not JSON, so the client paid twice.
#[actix_web::test]
async fn a_write_response_falls_back_to_auto_encoding() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    send!(app, request("PUT", "/v1/kv/keys/a").set_payload("world"));
    let body = r#"{"then":[{"add":{"key":"n","by":1}},{"get":{"key":"a"}}]}"#;
    let done = send!(app, request("POST", "/v1/txn?enc=json").set_payload(body)).json();
    let shown = (&done["results"][0]["value"], &done["results"][1]["value"]);
    assert_eq!(shown, (&json!({"json": 1}), &json!("world")), "{done}");

    let id = send!(app, request("POST", "/v1/txns").set_payload("{}")).json();
    let ops = format!("/v1/txns/{}/ops?enc=utf8", id["txn"].as_str().unwrap());
    let body = r#"{"ops":[{"put":{"key":"b","value":{"hex":"ff"}}},{"get":{"key":"b"}}]}"#;
    let done = send!(app, request("POST", &ops).set_payload(body)).json();
    assert_eq!(done["results"][1]["value"], json!({"b64": "/w=="}), "{done}");

    send!(app, request("PUT", "/v1/raw/keys/a").set_payload("world"));
    let body = r#"{"key":"a","expect":{"present":true},"put":"x"}"#;
    let done = send!(app, request("POST", "/v1/raw/cas?enc=json").set_payload(body)).json();
    assert_eq!(done, json!({"succeeded": true, "previous": "world"}));
}

/// Regression test: a payment committed but its response was lost. A busy node reported the retry
/// as not applied, so the client paid twice.
#[actix_web::test]
async fn a_busy_node_reports_an_unknown_outcome_for_a_retry() {
    let mut config = Config::default();
    config.limits.in_flight_requests = 2;
    let (state, _fake) = gateway(config);
    let app = app!(state);
    let body = json!({"then": [{"add": {"key": "n", "by": 5}}]}).to_string();
    let body = body + &" ".repeat(64 << 10);
    let plain = || request("POST", "/v1/txn").set_payload(body.clone());
    let keyed = || plain().insert_header(("idempotency-key", "\"pay-1\""));
    assert_eq!(send!(app, keyed()).status, 200);
    let first = state.admission.admit().unwrap();
    first.resize(state.parts.config.limits.in_flight_bytes.bytes()).unwrap();
    let busy = send!(app, keyed());
    assert_eq!((busy.code(), &busy.json()["outcome"]), ("SERVER_BUSY".into(), &json!("unknown")));
    let _second = state.admission.admit().unwrap();
    let rows = [
        (keyed(), "unknown"),
        (request("POST", "/v1/txns/tx_1-2-3/commit"), "unknown"),
        (plain(), "not_applied"),
        (request("POST", "/v1/kv/get"), "none"),
    ];
    for (request, outcome) in rows {
        let busy = send!(app, request);
        assert_eq!((busy.code(), &busy.json()["outcome"]), ("SERVER_BUSY".into(), &json!(outcome)));
    }
}

#[actix_web::test]
async fn transaction_errors_name_their_cause() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let run = |body: serde_json::Value| request("POST", "/v1/txn").set_payload(body.to_string());
    send!(app, request("PUT", "/v1/kv/keys/k").set_payload("text"));
    let insert = send!(app, run(json!({"then": [{"insert": {"key": "k", "value": "x"}}]})));
    assert_eq!(insert.code(), "ALREADY_EXISTS");
    let problem = insert.json();
    assert_eq!(
        (&problem["context"]["key"], &problem["tikv_code"]),
        (&json!("k"), &json!("KV:Storage:AlreadyExist"))
    );
    assert_eq!(
        (&problem["retryable"], &problem["outcome"]),
        (&json!(false), &json!("not_applied"))
    );
    // The context used to include the rejected transaction's own start timestamp.
    let step = json!({"insert": {"key": "k", "value": "x"}});
    let insert = send!(app, run(json!({"mode": "pessimistic", "then": [step]})));
    assert_eq!(insert.json()["context"], json!({"key": "k"}));
    let add = send!(app, run(json!({"then": [{"add": {"key": "k", "by": 1}}]})));
    assert_eq!(add.code(), "NOT_AN_INTEGER");
    *fake.refuse_txn.lock().unwrap() = Some(RegionError::OutcomeUnknown {
        why: troupe_types::error::UnknownReason::ConnectionLost,
    });
    let timeout = "/v1/txn?timeout=200ms";
    let lost = json!({"then": [{"put": {"key": "k", "value": "x"}}]}).to_string();
    let lost = send!(app, request("POST", timeout).set_payload(lost));
    assert_eq!(
        (lost.code(), lost.json()["outcome"].clone()),
        ("TXN_OUTCOME_UNKNOWN".into(), json!("unknown"))
    );
}

#[actix_web::test]
async fn a_conflicting_lock_is_reported_with_its_holder() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let key = troupe_types::key::txn_key(0, b"held");
    let lock = troupe_types::txn::PessimisticLock {
        keys: vec![(key.clone(), false)],
        primary: key,
        // The fake oracle only issues timestamps above this.
        start_ts: troupe_types::Timestamp(1 << 60),
        for_update_ts: troupe_types::Timestamp(1 << 60),
        lock_ttl_ms: 100_000,
        wait_ms: None,
        return_values: false,
        check_existence: false,
        lock_only_if_exists: false,
        allow_conflict: false,
        unchanged_since: None,
        min_commit_ts: troupe_types::Timestamp(0),
    };
    fake.store.execute(&TxnCommand::PessimisticLock(lock)).unwrap();
    let locks = send!(app, request("GET", "/v1/locks?prefix=he")).json();
    assert_eq!(
        (&locks["items"][0]["key"], &locks["items"][0]["kind"]),
        (&json!("held"), &json!("pessimistic"))
    );
    let body = json!({"then": [{"put": {"key": "held", "value": "x"}}], "lock_wait": "0s", "mode": "pessimistic"});
    let seen = send!(app, request("POST", "/v1/txn?timeout=500ms").set_payload(body.to_string()));
    assert_eq!(seen.code(), "LOCK_WAIT_TIMEOUT");
    let problem = seen.json();
    assert_eq!(problem["context"]["key"], "held", "{problem}");
    assert_eq!(problem["retry"]["how"], "same_request");
}

#[actix_web::test]
async fn malformed_transactions_are_client_errors() {
    let mut config = Config::default();
    config.limits.txn_ops = 2;
    let (state, fake) = gateway(config);
    let app = app!(state);
    let rows = [
        ("/v1/txn", "", "BAD_JSON"),
        ("/v1/txn", "{}", "BAD_PARAMETER"),
        ("/v1/txn", "{\"then\":[{}]}", "BAD_JSON"),
        ("/v1/txn", "{\"then\":[{\"gett\":{\"key\":\"a\"}}]}", "UNKNOWN_FIELD"),
        ("/v1/txn", "{\"then\":[{\"get\":{\"kee\":\"a\"}}]}", "UNKNOWN_FIELD"),
        ("/v1/txn", "{\"then\":[{\"get\":{\"key\":\"\"}}]}", "BAD_PARAMETER"),
        ("/v1/txn", "{\"then\":[{\"get\":{\"key\":{\"hex\":\"0\"}}}]}", "BAD_ENCODING"),
        ("/v1/txn", "{\"then\":[{\"lock\":{\"keys\":[]}}]}", "BAD_PARAMETER"),
        ("/v1/txn", "{\"then\":[{\"lock\":{\"keys\":[\"a\",\"b\",\"c\"]}}]}", "TOO_LARGE"),
        ("/v1/txn", "{\"then\":[{\"add\":{\"key\":\"a\",\"by\":1.5}}]}", "BAD_JSON"),
        ("/v1/txn", "{\"then\":[{\"scan\":{\"start\":\"b\",\"end\":\"a\"}}]}", "BAD_RANGE"),
        ("/v1/txn", "[[],[{\"delete\":{\"key\":\"a\"}}],[],null,null,null,null]", "BAD_JSON"),
        ("/v1/txn", "{\"then\":[{\"delete\":[\"a\"]}]}", "BAD_JSON"),
        ("/v1/txn", "{\"if\":[{\"key\":\"a\"}]}", "BAD_PARAMETER"),
        ("/v1/txn", "{\"if\":[{\"key\":\"a\",\"value\":{}}]}", "BAD_PARAMETER"),
        ("/v1/txn", "{\"if\":[{\"key\":\"a\",\"value\":7}]}", "BAD_PARAMETER"),
        ("/v1/txn", "{\"if\":[{\"key\":\"a\",\"value\":{\"ge_in\":7}}]}", "UNKNOWN_FIELD"),
        ("/v1/txn", "{\"if\":[{\"key\":\"a\",\"version\":\"x\"}]}", "BAD_PARAMETER"),
        (
            "/v1/txn",
            "{\"then\":[{\"delete\":{\"key\":\"a\"}}],\"mode\":\"optimist\"}",
            "BAD_PARAMETER",
        ),
        ("/v1/txns", "{\"ttl\":\"11m\"}", "BAD_PARAMETER"),
        ("/v1/txns", "{\"mod\":\"x\"}", "UNKNOWN_FIELD"),
        ("/v1/txns/tx_1-2/ops", "{\"ops\":[]}", "BAD_PARAMETER"),
        ("/v1/txns/tx_1-2-3/ops", "{\"ops\":[]}", "BAD_PARAMETER"),
        ("/v1/kv/get", "{\"keys\":[\"a\"],\"at\":\"soon\"}", "BAD_PARAMETER"),
        ("/v1/kv/scan", "{\"at\":\"0\"}", "BAD_PARAMETER"),
        ("/v1/kv/scan", "{\"cursor\":\"AAAA\"}", "BAD_CURSOR"),
        ("/v1/kv/delete-range", "{\"all\":true}", "CONFIRMATION_NEEDED"),
        ("/v1/kv/import", "x", "BAD_JSON"),
        ("/v1/gc", "{\"safe_point\":\"later\"}", "BAD_PARAMETER"),
        ("/v1/locks/resolve", "{\"prefx\":\"a\"}", "UNKNOWN_FIELD"),
    ];
    for (path, body, code) in rows {
        let seen = send!(app, request("POST", path).set_payload(body));
        assert_eq!(seen.code(), code, "{path} {body}\n{:?}", seen.body);
    }
    for key in ["", "\"\"", "a\"b"] {
        let keyed = request("POST", "/v1/txn").insert_header(("idempotency-key", key));
        assert_eq!(send!(app, keyed.set_payload("{}")).code(), "BAD_PARAMETER", "{key}");
    }
    let at = send!(app, request("GET", "/v1/kv/keys/a?at=9000000000000000000"));
    assert_eq!(at.code(), "BAD_PARAMETER");
    assert_eq!(fake.writes.load(Ordering::Relaxed), 0, "something was written");
}
