//! Requests that are retried after their response was lost.
use super::fake::{app, gateway, gateway_with_sessions, request, send};
use actix_web::test::TestRequest;
use serde_json::json;
use troupe_config::Config;

const ADD: &str = r#"{"then":[{"add":{"key":"n","by":5}}]}"#;

fn keyed(method: &str, uri: &str) -> TestRequest {
    request(method, uri).insert_header(("idempotency-key", "pay-1"))
}

/// Regression test: a payment retried with a `timeout` got `IDEMPOTENCY_MISMATCH`, and was then
/// made a second time under a new key.
#[actix_web::test]
async fn the_fingerprint_ignores_timeout_and_url_encoding() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let first = send!(app, keyed("POST", "/v1/txn").set_payload(ADD)).json();
    for query in ["?", "?timeout=30s", "?timeout=5s&", "?&trace=1", "?enc=b64&consistency=leader"] {
        let again = keyed("POST", &format!("/v1/txn{query}")).set_payload(ADD);
        let again = send!(app, again).json();
        assert_eq!((&again["repeated"], &again["version"]), (&json!(true), &first["version"]));
    }

    let put = |uri: &str| {
        request("PUT", uri).insert_header(("idempotency-key", "put-1")).set_payload("1")
    };
    let first = send!(app, put("/v1/kv/keys/a%2Fb?created&ttl=60s")).json();
    let same = [
        "/v1/kv/keys/a/b?ttl=60s&created",
        "/v1/kv/keys/a%2fb?created=&ttl=%360s",
        "/v1/kv/keys/a/b?timeout=1s&created&ttl=60s",
    ];
    for uri in same {
        assert_eq!(send!(app, put(uri)).json()["version"], first["version"], "{uri}");
    }
    for uri in ["/v1/kv/keys/a/b?ttl=61s&created", "/v1/kv/keys/a/c?ttl=60s&created"] {
        assert_eq!(send!(app, put(uri)).code(), "IDEMPOTENCY_MISMATCH", "{uri}");
    }
}

/// Regression test: the error advised using a new key, even if the payment had gone through.
#[actix_web::test]
async fn a_mismatch_warns_that_the_work_may_be_done() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let mut commits = Vec::new();
    for _ in 0..2 {
        let begun = send!(app, request("POST", "/v1/txns").set_payload("{}"));
        let path = begun.header("location").to_owned();
        let steps = r#"{"ops":[{"add":{"key":"n","by":5}}]}"#;
        send!(app, request("POST", &format!("{path}/ops")).set_payload(steps));
        commits.push(send!(app, keyed("POST", &format!("{path}/commit"))));
    }
    assert_eq!(commits[0].status, 200);
    let once = send!(app, keyed("POST", "/v1/txn").set_payload(ADD));
    let cases = [
        (&commits[1], "if it did the same work, do not repeat it"),
        (&once, "the first request may have taken effect"),
    ];
    for (seen, advice) in cases {
        assert_eq!(seen.code(), "IDEMPOTENCY_MISMATCH");
        let problem = seen.json();
        assert!(problem["detail"].as_str().unwrap().contains(advice), "{problem}");
        assert_eq!(problem["outcome"], "unknown", "{problem}");
    }
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/n")).json()["value"], "5");
}

/// Regression test: a commit retried with a mistyped parameter was reported as not applied.
#[actix_web::test]
async fn an_invalid_retry_has_an_unknown_outcome() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let begun = send!(app, request("POST", "/v1/txns").set_payload("{}"));
    let commit = format!("{}/commit", begun.header("location"));
    assert_eq!(send!(app, request("POST", &commit)).status, 200);
    let newer = r#"{"then":[{"a_step_of_a_newer_node":{"key":"n"}}]}"#;
    let cases = [
        (request("POST", &format!("{commit}?timeuot=60s")), "UNKNOWN_FIELD", "unknown"),
        (request("POST", &format!("{commit}?timeout=5%")), "BAD_ENCODING", "unknown"),
        (keyed("POST", "/v1/txn").set_payload(newer), "UNKNOWN_FIELD", "unknown"),
        (keyed("PUT", "/v1/kv/keys/a?tll=5s").set_payload("1"), "UNKNOWN_FIELD", "unknown"),
        // Without deduplication, every attempt is a new request.
        (request("POST", "/v1/txn").set_payload(newer), "UNKNOWN_FIELD", "not_applied"),
        (keyed("PUT", "/v1/raw/keys/a"), "IDEMPOTENCY_UNSUPPORTED", "not_applied"),
    ];
    for (asked, code, outcome) in cases {
        let seen = send!(app, asked);
        assert_eq!((seen.code().as_str(), &seen.json()["outcome"]), (code, &json!(outcome)));
    }
}

/// A recorded outcome applies to every attempt.
#[actix_web::test]
async fn a_recorded_rejection_is_reported_as_not_applied() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    send!(app, request("PUT", "/v1/kv/keys/a").set_payload("text"));
    let insert = r#"{"then":[{"insert":{"key":"a","value":"1"}}]}"#;
    let put = request("PUT", "/v1/kv/keys/a").insert_header(("if-none-match", "*"));
    let cases = [
        (request("POST", "/v1/txn").set_payload(insert), "ALREADY_EXISTS"),
        (put.set_payload("1"), "CAS_MISMATCH"),
        (request("PATCH", "/v1/kv/keys/b?ttl=5s"), "KEY_NOT_FOUND"),
    ];
    for (asked, code) in cases {
        let seen = send!(app, asked.insert_header(("idempotency-key", code)));
        assert_eq!((seen.code().as_str(), &seen.json()["outcome"]), (code, &json!("not_applied")));
    }
}
