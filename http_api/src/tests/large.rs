//! Small requests with large responses must not block others, and must be charged for their reads.
use super::fake::{Fake, app, gateway, gateway_with_sessions, request, send};
use super::txn_codes::put_of;
use crate::state::HttpState;
use actix_web::body::MessageBody;
use actix_web::test::{TestRequest, call_service};
use serde_json::{Value, json};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use troupe_config::Config;
use troupe_types::Timestamp;
use troupe_types::key::txn_key;
use troupe_types::txn::{Prewrite, TxnCommand};

const NDJSON: (&str, &str) = ("accept", "application/x-ndjson");

/// Creates 1,000 empty rows in each space, 1,000 locks and one 300 KB value.
async fn small_and_large_rows() -> (Arc<HttpState>, Arc<Fake>) {
    let (state, fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let items: Vec<Value> =
        (0..1000).map(|i| json!({"key": format!("row-{i:03}"), "value": ""})).collect();
    for space in ["raw", "kv"] {
        let put = json!({ "items": items }).to_string();
        let put = send!(app, request("POST", &format!("/v1/{space}/put")).set_payload(put));
        assert_eq!(put.status, 200, "{:?}", put.body);
    }
    let put = request("PUT", "/v1/kv/keys/large").set_payload("x".repeat(300_000));
    assert_eq!(send!(app, put).status, 200);
    for i in 0..1000 {
        let key = txn_key(0, format!("locked-{i}").as_bytes());
        let prewrite = put_of(&key, Timestamp(1));
        let lock = Prewrite { lock_ttl_ms: 1 << 44, try_one_pc: false, ..prewrite };
        fake.store.execute(&TxnCommand::Prewrite(lock)).unwrap();
    }
    (state, fake)
}

/// Regression test: empty rows, histories and exports were not accounted for. One response could
/// occupy an HTTP worker for up to a second, blocking even `/livez`.
#[actix_web::test]
async fn encoding_large_responses_is_offloaded() {
    let (state, _fake) = small_and_large_rows().await;
    let app = app!(state);
    let begun = send!(app, request("POST", "/v1/txns").set_payload("{}")).json();
    let ops = format!("/v1/txns/{}/ops", begun["txn"].as_str().unwrap());
    let scan = json!({"scan": {"prefix": "row-", "limit": 1000}});
    let (once, steps) = (json!({"then": [scan]}).to_string(), json!({"ops": [scan]}).to_string());
    let export = "/v1/kv/scan?prefix=row-";
    let requests = [
        ("POST", "/v1/txn", &*once, None),
        ("POST", &*ops, &*steps, None),
        ("GET", "/v1/kv/scan?prefix=row-&limit=1000", "", None),
        ("GET", "/v1/raw/scan?prefix=row-&limit=1000", "", None),
        ("GET", "/v1/locks?prefix=locked-&limit=1000", "", None),
        ("GET", "/v1/kv/history/large", "", None),
        ("GET", export, "", Some(NDJSON)),
    ];
    for (method, path, body, accept) in requests {
        waits_for_others(&state, || {
            let asked = request(method, path).set_payload(body.to_owned());
            accept.into_iter().fold(asked, |asked, accept| asked.insert_header(accept))
        })
        .await;
    }
}

/// Asserts that the request is offloaded to another thread and waits for a permit.
async fn waits_for_others(state: &Arc<HttpState>, asked: impl Fn() -> TestRequest) {
    let app = app!(state);
    let name = asked().to_request().uri().to_string();
    let offload_permits = &state.admission.offload_permits;
    let permits = u32::try_from(offload_permits.available_permits()).unwrap();
    let others = offload_permits.clone().acquire_many_owned(permits).await.unwrap();
    let made = timeout(Duration::from_millis(300), async { send!(app, asked()) }).await;
    assert!(made.is_err(), "{name} did not wait for a permit");
    drop(others);
    let made = send!(app, asked());
    assert_eq!(made.status, 200, "{name}: {:?}", made.body);
}

/// Regression test: a few clients sending multi-megabyte bodies tied up the HTTP workers.
#[actix_web::test]
async fn decoding_large_bodies_is_offloaded() {
    let (state, _fake) = gateway(Config::default());
    let body = json!({"items": [{"key": "a", "value": "x".repeat(100_000)}]}).to_string();
    let put = || request("POST", "/v1/raw/put").set_payload(body.clone());
    waits_for_others(&state, put).await;
}

/// Regression test: to return one row, an HTTP worker copied and sorted the node's entire list.
#[actix_web::test]
async fn listing_traces_and_actors_is_offloaded() {
    let (state, _fake) = gateway(Config::default());
    for path in ["/v1/traces?limit=1", "/v1/actors?limit=1"] {
        waits_for_others(&state, || request("GET", path)).await;
    }
}

/// Regression test: responses held up to twice the memory they needed, but were charged by length.
#[actix_web::test]
async fn a_response_has_no_spare_capacity() {
    let (state, _fake) = small_and_large_rows().await;
    let app = app!(state);
    for accept in [("accept", "application/json"), NDJSON] {
        for rows in [1, 10, 100, 600, 1000] {
            let path = format!("/v1/raw/scan?prefix=row-&limit={rows}");
            let asked = request("GET", &path).insert_header(accept).to_request();
            let mut body = call_service(&app, asked).await.into_body();
            let piece = poll_fn(|cx| Pin::new(&mut body).poll_next(cx)).await;
            let Some(Ok(piece)) = piece else { panic!("{path} has no body") };
            let bytes = piece.len();
            let capacity = piece.try_into_mut().expect("the buffer is not shared").capacity();
            assert!(capacity <= bytes + bytes / 10, "{capacity} bytes for {bytes}");
        }
    }
}

/// Regression test: 1,000 clients reading one row each made the leader hold every row in memory.
#[actix_web::test]
async fn reading_a_large_value_requires_free_memory() {
    let (state, _fake) = small_and_large_rows().await;
    let app = app!(state);
    let paths = [
        ("/v1/kv/keys/large?timeout=200ms", None),
        ("/v1/kv/scan?prefix=large&limit=1&timeout=200ms", None),
        ("/v1/kv/history/large?timeout=200ms", None),
        ("/v1/kv/scan?prefix=large&timeout=200ms", Some(NDJSON)),
    ];
    for (path, accept) in paths {
        let asked = || {
            let asked = request("GET", path);
            accept.into_iter().fold(asked, |asked, accept| asked.insert_header(accept))
        };
        let others = state.admission.memory.share();
        others.hold(state.parts.config.limits.in_flight_bytes.bytes());
        assert_eq!(send!(app, asked()).code(), "SERVER_BUSY", "{path}");
        drop(others);
        assert_eq!(send!(app, asked()).status, 200, "{path}");
    }
}

/// Regression test: an export's pages were charged only after they had been built.
#[actix_web::test]
async fn an_export_waits_for_memory_between_its_pages() {
    let (state, _fake) = small_and_large_rows().await;
    let app = app!(state);
    let body = json!({"items": [{"key": "row-a", "value": "x".repeat(500_000)}]}).to_string();
    assert_eq!(send!(app, request("POST", "/v1/kv/put").set_payload(body)).status, 200);
    let others = state.admission.memory.share();
    // Leave enough memory for the empty rows, but not for the last row.
    others.hold(state.parts.config.limits.in_flight_bytes.bytes() - 400_000);
    let export = request("GET", "/v1/kv/scan?prefix=row-&timeout=1s").insert_header(NDJSON);
    let export = async { send!(app, export) };
    let wait = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        drop(others);
    };
    let (export, ()) = futures::join!(export, wait);
    let text = String::from_utf8(export.body.to_vec()).unwrap();
    let last: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert_eq!((&last["done"], &last["rows"]), (&json!(true), &json!(1001)), "{last}");
}

#[actix_web::test]
async fn decoding_long_import_lines_is_offloaded() {
    let (state, _fake) = gateway(Config::default());
    let line = json!({"key": "a", "value": "x".repeat(100_000)}).to_string();
    waits_for_others(&state, || request("POST", "/v1/raw/import").set_payload(line.clone())).await;
}

#[actix_web::test]
async fn only_the_start_of_a_failed_exports_reason_is_kept() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let line = json!({"error": {"detail": "why".repeat(100_000)}}).to_string();
    let problem = send!(app, request("POST", "/v1/raw/import").set_payload(line)).json();
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains("failed: why") && detail.len() < 200, "{} bytes", detail.len());
}

#[actix_web::test]
async fn head_does_not_run_an_export() {
    let (state, _fake) = small_and_large_rows().await;
    let app = app!(state);
    let head = send!(app, request("HEAD", "/v1/kv/scan?prefix=row-").insert_header(NDJSON));
    assert_eq!(head.status, 200);
    assert!(head.body.is_empty());
}

/// Regression: a flood of requests for metrics kept the HTTP workers from serving anything else.
#[actix_web::test]
async fn metrics_are_rendered_one_at_a_time() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let scrape = async || send!(app, request("GET", "/metrics")).status;
    let other = state.scrapes.rendering.acquire().await.unwrap();
    assert!(timeout(Duration::from_millis(300), scrape()).await.is_err());
    drop(other);
    assert_eq!(scrape().await, 200);
}

/// Regression: queued requests for metrics held every connection, and locked out health checks.
#[actix_web::test]
async fn only_a_few_requests_wait_for_metrics() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let scrape = async || send!(app, request("GET", "/metrics")).body;
    let latest = scrape().await;
    let _other = state.scrapes.rendering.acquire().await.unwrap();
    let flood = (0..100).map(|_| timeout(Duration::from_millis(300), scrape()));
    let served: Vec<_> = futures::future::join_all(flood).await.into_iter().flatten().collect();
    assert_eq!(served.len(), 92);
    assert!(served.iter().all(|text| *text == latest));
}

/// Regression: a flood of requests for Regions held up the timestamps of every node.
#[actix_web::test]
async fn only_a_few_lists_are_requested_from_pd_at_a_time() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let status = async |path| send!(app, request("GET", path)).status;
    let others = state.pd_lists.acquire_many(crate::limits::MAX_LISTS.try_into().unwrap()).await;
    for list in ["regions", "regions/history", "boundaries", "keep-together", "operators"] {
        let path = format!("/v1/{list}?timeout=50ms");
        assert_eq!(send!(app, request("GET", &path)).code(), "SERVER_BUSY", "{path}");
    }
    assert_eq!(status("/v1/cluster").await, 200);
    drop(others);
    assert_eq!(status("/v1/regions").await, 200);
}
