//! Interactive transactions, end to end.
use super::fake::{app, gateway_with_sessions, request, send};
use super::txn_codes::put_of;
use crate::gate::answer;
use crate::gate::call::Call;
use actix_web::http::Method;
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use std::time::Duration;
use troupe_actors::client::access::Credential;
use troupe_config::Config;
use troupe_types::key::txn_key;
use troupe_types::request::RegionReply;
use troupe_types::txn::{Prewrite, TxnCommand, TxnError};
use troupe_types::{Key, Timestamp};

fn config(open: usize) -> Config {
    let mut config = Config::default();
    config.limits.txn_open = open;
    config
}

macro_rules! begin {
    ($app:expr, $settings:expr) => {{
        let begun = send!($app, request("POST", "/v1/txns").set_payload($settings.to_string()));
        assert_eq!(begun.status, 201, "{:?}", begun.body);
        let path = begun.header("location").to_owned();
        assert_eq!(path, format!("/v1/txns/{}", begun.json()["txn"].as_str().unwrap()));
        path
    }};
}

macro_rules! ops {
    ($app:expr, $path:expr, $ops:expr) => {{
        let path = format!("{}/ops", $path);
        send!($app, request("POST", &path).set_payload(json!({"ops": $ops}).to_string()))
    }};
}

macro_rules! commit {
    ($app:expr, $path:expr) => {
        send!($app, request("POST", &format!("{}/commit", $path)))
    };
}

#[actix_web::test]
async fn an_interactive_transaction_commits_exactly_once() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    for mode in ["optimistic", "pessimistic"] {
        let path = begin!(app, json!({"mode": mode, "ttl": "20s"}));
        let steps = json!([
            {"put": {"key": "a", "value": "1"}},
            {"put": {"key": "z", "value": {"b64": "/wA="}}},
            {"get": {"key": "a"}},
            {"add": {"key": format!("n-{mode}"), "by": 2}},
            {"scan": {"prefix": "", "limit": 10, "keys_only": true}},
        ]);
        let seen = ops!(app, path, steps);
        assert_eq!(seen.status, 200, "{:?}", seen.body);
        let results = seen.json()["results"].clone();
        assert_eq!((&results[0]["done"], &results[2]["value"]), (&json!(true), &json!("1")));
        assert_eq!(results[3]["value"], "2");
        let state = send!(app, request("GET", &path)).json();
        assert_eq!((&state["state"], &state["mode"]), (&json!("open"), &json!(mode)), "{state}");
        assert!(state["ttl_ms"].as_u64().is_some_and(|left| left <= 20_000), "{state}");
        let list = send!(app, request("GET", "/v1/txns")).json();
        assert_eq!(list["items"][0]["txn"], state["txn"], "{list}");
        let kept = send!(app, request("POST", &format!("{path}/keepalive"))).json();
        assert_eq!(kept["state"], "open");
        let committed = commit!(app, path);
        assert_eq!(committed.status, 200, "{:?}", committed.body);
        let body = committed.json();
        assert_eq!(body["state"], "committed");
        assert_eq!(committed.header("kv-version"), body["version"].as_str().unwrap());
        assert_eq!(commit!(app, path).json(), body, "a commit is idempotent");
        assert_eq!(send!(app, request("GET", &path)).json()["version"], body["version"]);
        let late = send!(app, request("DELETE", &path));
        assert_eq!((late.status.as_u16(), late.code()), (409, "TXN_COMMITTED".into()));
        let told = late.json();
        assert_eq!(told["context"]["version"], body["version"], "{told}");
        assert_eq!((&told["outcome"], &told["retryable"]), (&json!("applied"), &json!(false)));
        let late = ops!(app, path, json!([{"put": {"key": "a", "value": "late"}}]));
        assert_eq!(
            (late.code(), &late.json()["outcome"]),
            ("TXN_COMMITTED".into(), &json!("not_applied"))
        );
        let stored = send!(app, request("GET", "/v1/kv/keys/a")).json();
        assert_eq!((&stored["value"], &stored["version"]), (&json!("1"), &body["version"]));
        assert_eq!(send!(app, request("GET", "/v1/txns")).json()["items"], json!([]));
    }
}

#[actix_web::test]
async fn a_rolled_back_transaction_rejects_further_work() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let path = begin!(app, json!({"mode": "pessimistic"}));
    ops!(app, path, json!([{"put": {"key": "a", "value": "1"}}]));
    for _ in 0..2 {
        let rolled_back = send!(app, request("DELETE", &path));
        assert_eq!(rolled_back.status, 200, "{:?}", rolled_back.body);
        assert_eq!(rolled_back.json()["state"], "rolled_back");
    }
    let refused = ops!(app, path, json!([{"get": {"key": "a"}}]));
    assert_eq!((refused.status.as_u16(), refused.code()), (409, "TXN_ROLLED_BACK".into()));
    assert_eq!(commit!(app, path).code(), "TXN_ROLLED_BACK");
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/a")).code(), "KEY_NOT_FOUND");
    assert_eq!(send!(app, request("PUT", "/v1/kv/keys/a").set_payload("free")).status, 200);
}

/// Regression test: the OpenAPI document did not list these codes.
#[actix_web::test]
async fn a_missing_lease_or_snapshot_fails_the_request() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let path = begin!(app, json!({}));
    ops!(app, path, json!([{"put": {"key": "a", "value": "1", "lease": "77"}}]));
    assert_eq!(commit!(app, path).code(), "LEASE_NOT_FOUND");
    let path = begin!(app, json!({}));
    let now = send!(app, request("GET", "/v1/ts")).json()["ts"].clone();
    let body = json!({ "safe_point": now }).to_string();
    assert_eq!(send!(app, request("POST", "/v1/gc").set_payload(body)).status, 200);
    assert_eq!(ops!(app, path, json!([{"get": {"key": "a"}}])).code(), "SNAPSHOT_GONE");
}

/// Regression test: the client resent its steps, took a second job and committed, so the first job
/// was deleted without being seen.
#[actix_web::test]
async fn a_lost_step_reply_rolls_back_the_transaction() {
    for (lost, code) in [(1, "TXN_ROLLED_BACK"), (u64::MAX, "TXN_OUTCOME_UNKNOWN")] {
        let (state, fake) = gateway_with_sessions(Config::default());
        let app = app!(state);
        send!(app, request("PUT", "/v1/kv/keys/jobs/1").set_payload("x"));
        let path = begin!(app, json!({}));
        fake.lost_replies.store(lost, Ordering::Relaxed);
        let take = json!({"ops": [{"take": {"prefix": "jobs/"}}]}).to_string();
        let steps = request("POST", &format!("{path}/ops?timeout=300ms")).set_payload(take);
        let told = send!(app, steps);
        assert_eq!(told.code(), code);
        assert!(told.json()["detail"].as_str().unwrap().contains("begin again"));
        fake.lost_replies.store(0, Ordering::Relaxed);
        assert_eq!(send!(app, request("GET", &path)).json()["state"], "rolled_back");
        assert_eq!(commit!(app, path).code(), "TXN_ROLLED_BACK");
        assert_eq!(send!(app, request("GET", "/v1/kv/keys/jobs/1")).json()["value"], "x");
    }
}

#[actix_web::test]
async fn an_abandoned_transaction_expires() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let path = begin!(app, json!({"ttl": "1ms"}));
    let state = loop {
        let state = send!(app, request("GET", &path)).json();
        if state["state"] != "open" {
            break state;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(state["state"], "rolled_back", "{state}");
    let gone = ops!(app, path, json!([{"get": {"key": "a"}}]));
    assert_eq!((gone.status.as_u16(), gone.code()), (410, "TXN_EXPIRED".into()));
    assert_eq!(commit!(app, path).code(), "TXN_EXPIRED");
}

#[actix_web::test]
async fn unknown_transaction_ids_cannot_commit() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let path = begin!(app, json!({}));
    let (front, _) = path.rsplit_once('-').unwrap();
    let never = format!("{front}-zzz");
    let unknown = send!(app, request("GET", &never));
    assert_eq!((unknown.status.as_u16(), unknown.code()), (404, "TXN_NOT_FOUND".into()));
    assert_eq!(commit!(app, never).code(), "TXN_NOT_FOUND");
    // The owning Store may have left the cluster while the commit is still in flight.
    let elsewhere = path.replace("tx_1-", "tx_77-");
    assert_eq!(send!(app, request("GET", &elsewhere)).json()["state"], "unknown");
    assert_eq!(commit!(app, elsewhere).code(), "TXN_EXPIRED");
    assert_eq!(send!(app, request("GET", &elsewhere)).json()["state"], "rolled_back");
    for no_id in ["/v1/txns/tx_1-2", "/v1/txns/x", "/v1/txns/tx_1-2-3%20"] {
        assert_eq!(send!(app, request("GET", no_id)).code(), "BAD_PARAMETER", "{no_id}");
    }
}

#[actix_web::test]
async fn session_limits_are_enforced() {
    let (state, _fake) = gateway_with_sessions(config(2));
    let app = app!(state);
    let first = begin!(app, json!({}));
    begin!(app, json!({}));
    let full = send!(app, request("POST", "/v1/txns").set_payload("{}"));
    assert_eq!((full.status.as_u16(), full.code()), (503, "SERVER_BUSY".into()));
    send!(app, request("DELETE", &first));
    begin!(app, json!({}));
    let long = send!(app, request("POST", "/v1/txns").set_payload("{\"ttl\":\"11m\"}"));
    assert_eq!(long.code(), "BAD_PARAMETER");
    let wrong = send!(app, request("POST", "/v1/txns").set_payload("{\"mod\":\"optimistic\"}"));
    assert_eq!(wrong.code(), "UNKNOWN_FIELD");
}

/// Regression test: idle transactions with a ten-minute `ttl` took every slot and blocked new ones.
#[actix_web::test]
async fn an_idle_transaction_gives_way_to_a_new_one() {
    let mut config = config(1);
    config.limits.txn_idle = Duration::from_millis(20);
    let (state, _fake) = gateway_with_sessions(config);
    let app = app!(state);
    let first = begin!(app, json!({"ttl": "10m"}));
    ops!(app, first, json!([{"put": {"key": "a", "value": "1"}}]));
    let began = state.parts.env.now();
    while state.parts.env.now().since(began) <= Duration::from_millis(20) {
        tokio::task::yield_now().await;
    }
    let second = begin!(app, json!({"ttl": "10m"}));
    assert_eq!(commit!(app, first).code(), "TXN_EXPIRED");
    assert_eq!(ops!(app, second, json!([{"put": {"key": "a", "value": "2"}}])).status, 200);
    assert_eq!(commit!(app, second).json()["state"], "committed");
}

#[actix_web::test]
async fn a_transaction_survives_an_oversized_step() {
    let mut config = Config::default();
    config.limits.txn_session_bytes = troupe_config::units::ByteSize::kib(4);
    let (state, _fake) = gateway_with_sessions(config);
    let app = app!(state);
    let path = begin!(app, json!({}));
    let put = |key: &str, bytes: usize| json!([{"put": {"key": key, "value": "v".repeat(bytes)}}]);
    assert_eq!(ops!(app, path, put("a", 3000)).status, 200);
    let large = ops!(app, path, put("b", 3000));
    assert_eq!((large.status.as_u16(), large.code()), (413, "TOO_LARGE".into()));
    assert_eq!(ops!(app, path, put("b", 300)).status, 200, "the rejected step left nothing");
    assert_eq!(commit!(app, path).json()["state"], "committed");
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/b")).json()["value"], "v".repeat(300));
}

#[actix_web::test]
async fn open_transactions_share_a_limit_in_bytes() {
    let mut config = Config::default();
    config.limits.txn_open_bytes = troupe_config::units::ByteSize::kib(8);
    let (state, _fake) = gateway_with_sessions(config);
    let app = app!(state);
    let (first, second) = (begin!(app, json!({})), begin!(app, json!({})));
    let put = |key: &str, bytes: usize| json!([{"put": {"key": key, "value": "v".repeat(bytes)}}]);
    assert_eq!(ops!(app, first, put("a", 5000)).status, 200);
    assert_eq!(ops!(app, second, put("b", 1000)).status, 200);
    let full = ops!(app, second, put("c", 5000));
    assert_eq!((full.status.as_u16(), full.code()), (503, "SERVER_BUSY".into()));
    assert!(full.json()["detail"].as_str().unwrap().contains("limits.txn-open-bytes"));
    assert_eq!(ops!(app, second, put("c", 1000)).status, 200, "a rejected step is not charged");
    send!(app, request("DELETE", &first));
    assert_eq!(ops!(app, second, put("c", 5000)).status, 200, "the first transaction has ended");
    assert_eq!(commit!(app, second).json()["state"], "committed");
}

/// Regression test: steps ran but their results were dropped, so retrying a `take` lost a job.
#[actix_web::test]
async fn step_results_are_returned_even_when_memory_is_short() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let others = state.admission.memory.share();
    others.hold(state.parts.config.limits.in_flight_bytes.bytes());
    let operation = crate::routes::find("/v1/txns/{id}/ops", &Method::POST).unwrap();
    let (state, timeout) = (state.into(), Duration::from_secs(1));
    let mut call =
        Call::internal(&state, Credential::NotRequired, (operation, ""), timeout).unwrap();
    call.writes = operation.writes;
    let results = bytes::Bytes::from(vec![0; 100 << 10]);
    answer::make(&call, results, Ok).await.unwrap();
}

#[actix_web::test]
async fn steps_are_undone_if_there_is_no_memory_for_their_results() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let path = begin!(app, json!({}));
    let value = "v".repeat(100 << 10);
    ops!(app, path, json!([{"put": {"key": "a", "value": value}}]));
    let others = state.admission.memory.share();
    others.hold(state.parts.config.limits.in_flight_bytes.bytes());
    let refused = ops!(app, path, json!([{"get": {"key": "a"}}, {"delete": {"key": "a"}}]));
    assert_eq!(refused.code(), "SERVER_BUSY");
    drop(others);
    let done = ops!(app, path, json!([{"get": {"key": "a"}}]));
    assert_eq!(done.json()["results"][0]["value"], value);
}

#[actix_web::test]
async fn a_pessimistic_transaction_survives_failed_steps() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let holder = begin!(app, json!({"mode": "pessimistic"}));
    ops!(app, holder, json!([{"put": {"key": "a", "value": "mine"}}]));
    let waiter = begin!(app, json!({"mode": "pessimistic", "lock_wait": "20ms"}));
    let late = ops!(app, waiter, json!([{"put": {"key": "a", "value": "other"}}]));
    assert_eq!((late.status.as_u16(), late.code()), (409, "LOCK_WAIT_TIMEOUT".into()));
    let context: Value = late.json()["context"].clone();
    assert_eq!(context["key"], "a", "{context}");
    commit!(app, holder);
    let then = json!([{"get": {"key": "a", "for_update": true}}]);
    assert_eq!(ops!(app, waiter, then).json()["results"][0]["value"], "mine");
    let taken = ops!(app, waiter, json!([{"insert": {"key": "a", "value": "x"}}]));
    assert_eq!(taken.code(), "ALREADY_EXISTS");
    ops!(app, waiter, json!([{"put": {"key": "a", "value": "theirs"}}]));
    assert_eq!(commit!(app, waiter).json()["state"], "committed");
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/a")).json()["value"], "theirs");
}

/// Regression test: the transaction had ended, but the error kept advising a retry of the commit.
#[actix_web::test]
async fn a_rejected_commit_advises_a_new_transaction() {
    let lock_of_another = |key: &Key| {
        let prewrite = put_of(key, Timestamp(1));
        TxnCommand::Prewrite(Prewrite { lock_ttl_ms: 1 << 44, try_one_pc: false, ..prewrite })
    };
    let record = txn_key(0x00FF_FFFE, b"idempotency/pay-1");
    for what in [Some(txn_key(0, b"a")), Some(record), None] {
        let (state, fake) = gateway_with_sessions(Config::default());
        let app = app!(state);
        let path = begin!(app, json!({"lock_wait": "20ms", "commit": "two_phase"}));
        ops!(app, path, json!([{"put": {"key": "a", "value": "1"}}]));
        match &what {
            Some(key) => drop(fake.store.execute(&lock_of_another(key)).unwrap()),
            // Readers keep pushing up the commit timestamp.
            None => {
                *fake.instead_of_txn.lock().unwrap() = Some(Box::new(|_, command| match command {
                    TxnCommand::Commit { keys, start_ts, commit_ts } => {
                        let (start_ts, attempted, key) = (*start_ts, *commit_ts, keys[0].clone());
                        let min_commit_ts = commit_ts.next();
                        let error =
                            TxnError::CommitTsExpired { start_ts, attempted, key, min_commit_ts };
                        Some(Ok(RegionReply::Txn(Box::new(Err(error)))))
                    }
                    _ => None,
                }))
            }
        }
        let commit = || {
            request("POST", &format!("{path}/commit")).insert_header(("idempotency-key", "pay-1"))
        };
        for _ in 0..2 {
            let refused = send!(app, commit());
            assert_eq!(refused.code(), "TXN_ROLLED_BACK", "{what:?}");
            let problem = refused.json();
            assert_eq!(problem["retry"]["how"], "new_transaction", "{problem}");
            assert_eq!(problem["outcome"], "not_applied", "{problem}");
        }
    }
}

/// Issue 11, 1.8: the error advised a new transaction, which could not commit under that key either.
#[actix_web::test]
async fn a_commit_that_races_for_an_idempotency_key_is_a_mismatch() {
    let (state, fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let path = begin!(app, json!({}));
    ops!(app, path, json!([{"put": {"key": "a", "value": "1"}}]));
    let record = txn_key(0x00FF_FFFE, b"idempotency/pay-1");
    let mut other = Some(put_of(&record, Timestamp(1)));
    *fake.instead_of_txn.lock().unwrap() = Some(Box::new(move |world, command| {
        let is_prewrite = matches!(command, TxnCommand::Prewrite(_));
        if let Some(other) = other.take_if(|_| is_prewrite) {
            world.execute(&TxnCommand::Prewrite(other)).unwrap();
        }
        None
    }));
    let commit = request("POST", &format!("{path}/commit"));
    let refused = send!(app, commit.insert_header(("idempotency-key", "pay-1")));
    assert_eq!(refused.code(), "IDEMPOTENCY_MISMATCH");
    assert_eq!(refused.json()["retryable"], false);
}

/// Regression test: steps in the body of a commit were dropped, and the rest committed.
#[actix_web::test]
async fn a_write_rejects_a_body_that_it_would_ignore() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let path = begin!(app, json!({}));
    ops!(app, path, json!([{"put": {"key": "a", "value": "1"}}]));
    let with_body = |method, uri: &str, body: &'static str| {
        request(method, uri).insert_header(("content-length", body.len())).set_payload(body)
    };
    let commit = format!("{path}/commit");
    let steps = r#"{"ops":[{"put":{"key":"b","value":"2"}}]}"#;
    assert_eq!(send!(app, with_body("POST", &commit, steps)).code(), "BAD_PARAMETER");
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/a")).status, 404);
    assert_eq!(send!(app, with_body("POST", &commit, "{}")).status, 200);
    let touch = with_body("PATCH", "/v1/kv/keys/a?ttl=1h", "new");
    assert_eq!(send!(app, touch).code(), "BAD_PARAMETER");
}

/// Regression test: a batch with `If-None-Match: *` overwrote existing keys.
#[actix_web::test]
async fn a_write_rejects_a_condition_that_it_would_ignore() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let items = r#"{"items":[{"key":"a","value":"1"}]}"#;
    let steps = r#"{"then":[{"put":{"key":"a","value":"1"}}]}"#;
    for (uri, body) in [("/v1/kv/put", items), ("/v1/raw/put", items), ("/v1/txn", steps)] {
        for name in ["if-match", "if-none-match"] {
            let put = request("POST", uri).insert_header((name, "*")).set_payload(body);
            assert_eq!(send!(app, put).code(), "BAD_PARAMETER", "{uri} {name}");
        }
    }
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/a")).status, 404);
}
