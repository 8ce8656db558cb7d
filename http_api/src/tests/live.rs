//! Tests for live figures, the slow log, the event stream, the heat map and the dashboard's files.
use super::fake::{app, gateway, request, send};
use crate::gate::record::Finished;
use crate::json::bytes::Enc;
use crate::json::heat::HeatOut;
use crate::limits::MAX_STREAMS;
use actix_web::body::MessageBody;
use actix_web::http::StatusCode;
use actix_web::test::call_service;
use serde_json::{Value, json};
use std::pin::Pin;
use std::time::Duration;
use troupe_actors::runtime::observe::calls::{LockMet, TxnCall};
use troupe_actors::runtime::observe::log::Level;
use troupe_actors::runtime::observe::requests::RequestRecord;
use troupe_actors::runtime::trace::traceparent::TraceParent;
use troupe_config::Config;
use troupe_types::key::txn_key;
use troupe_types::pd::schedule::HeatColumn;
use troupe_types::range_change::RegionLoad;
use troupe_types::{KeyRange, RegionId, Timestamp, UnixMillis};

#[actix_web::test]
async fn slow_requests_are_listed_and_the_next_one_is_traced() {
    let mut config = Config::default();
    (config.http.slow_request, config.actors.trace_sample) = (Duration::ZERO, u32::MAX);
    let (state, _fake) = gateway(config);
    let app = app!(state);
    let first = send!(app, request("PUT", "/v1/raw/keys/secret").set_payload("1"));
    let second = send!(app, request("GET", "/v1/raw/keys/secret"));
    assert_eq!((first.header("traceparent").len(), second.header("traceparent").len()), (0, 55));
    let listed = send!(app, request("GET", "/v1/requests")).json();
    let operations: Vec<_> =
        listed["items"].as_array().unwrap().iter().map(|it| &it["operation"]).collect();
    assert_eq!(operations, ["raw_key_get", "raw_key_put"]);
    assert!(!listed.to_string().contains("secret"));
    let nodes = send!(app, request("GET", "/v1/nodes?actors=1")).json();
    assert!(nodes["traffic"]["writes"]["usual_p50_us"].is_u64(), "{nodes}");
    assert!(nodes["items"][0]["figures"]["window_ms"].as_u64().unwrap() >= 1000, "{nodes}");
    assert_eq!(send!(app, request("GET", "/v1/log?node=99")).code(), "NOT_FOUND");
}

/// Returns the data of the next event that is not a heartbeat, or `None` at the end.
async fn next_event(body: &mut Pin<Box<impl MessageBody>>) -> Option<Value> {
    loop {
        let event = std::future::poll_fn(|cx| body.as_mut().poll_next(cx)).await?.ok()?;
        if let Some(data) = event.strip_prefix(b"data: ") {
            assert_eq!(data.iter().position(|byte| *byte == b'\n'), Some(data.len() - 2));
            return Some(serde_json::from_slice(data).unwrap());
        }
    }
}

#[actix_web::test]
async fn a_stream_sends_changes_until_the_server_stops() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let open = request("GET", "/v1/stream?topics=log%3Flevel=warn,actors/999").to_request();
    let mut body = Box::pin(call_service(&app, open).await.into_body());
    let mut first = [next_event(&mut body).await.unwrap(), next_event(&mut body).await.unwrap()];
    first.sort_by_key(|event| event["status"].as_u64());
    let log = send!(app, request("GET", "/v1/log?level=warn")).json();
    assert_eq!(first[0], json!({"topic": "log?level=warn", "status": 200, "body": log}));
    assert_eq!(first[1]["body"]["code"], "NOT_FOUND");
    state.parts.env.observer.log.push(UnixMillis(1), Level::Warn, "two\nlines");
    assert_eq!(next_event(&mut body).await.unwrap()["body"]["items"][0]["text"], "two\nlines");
    state.stopping.send_replace(true);
    assert_eq!(next_event(&mut body).await, None);
}

#[actix_web::test]
async fn streams_are_checked_and_limited() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let many = ["log"; 25].join(",");
    for topics in ["", "kv/scan", "regions/%7Bid%7D", "log%3Flimit=0", "log%3Flevle=warn", &many] {
        assert_eq!(
            send!(app, request("GET", &format!("/v1/stream?topics={topics}"))).status,
            400,
            "{topics}"
        );
    }
    let (open, mut streams) = (|| request("GET", "/v1/stream?topics=log"), Vec::new());
    for _ in 0..MAX_STREAMS {
        streams.push(call_service(&app, open().to_request()).await);
    }
    assert_eq!(send!(app, open()).code(), "SERVER_BUSY");
    streams.pop();
    assert_eq!(call_service(&app, open().to_request()).await.status(), 200);
}

#[test]
fn a_region_covers_the_rows_of_the_parts_that_it_later_splits_into() {
    let cell = |start: &str, end: &str, writes| {
        let range = KeyRange::new(txn_key(0, start.as_bytes()), txn_key(0, end.as_bytes()));
        (range, RegionLoad { writes, ..RegionLoad::default() })
    };
    let columns = [vec![cell("a", "t", 9)], vec![cell("m", "t", 4), cell("t", "t", 2)]]
        .map(|cells| HeatColumn { at: UnixMillis(0), cells });
    let heat = HeatOut::new(&columns, |load| load.writes, Enc::Auto);
    assert_eq!(
        heat.rows.iter().map(|row| &row.load[..]).collect::<Vec<_>>(),
        [[9, 0], [9, 4], [0, 2]]
    );
}

#[actix_web::test]
async fn a_browser_is_sent_to_the_dashboard() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let trace = ("/v1/traces/00000000000000ab", "/ui/#/trace/00000000000000ab");
    for (path, page) in [("/", "/ui/"), ("/ui", "/ui/"), trace] {
        let seen =
            send!(app, request("GET", path).insert_header(("accept", "text/html,*/*;q=0.8")));
        assert_eq!((seen.status.as_u16(), seen.header("location")), (303, page));
    }
    let script = send!(app, request("GET", "/ui/pages/actors.js"));
    assert!(!script.header("content-security-policy").contains("unsafe"));
    let again = request("GET", "/ui/pages/actors.js")
        .insert_header(("if-none-match", script.header("etag")));
    assert_eq!((script.status.as_u16(), send!(app, again).status.as_u16()), (200, 304));
    assert_eq!(send!(app, request("GET", "/ui/../Cargo.toml")).code(), "NOT_FOUND");
}

#[actix_web::test]
async fn a_request_that_is_not_admitted_counts_as_failed() {
    let mut config = Config::default();
    config.limits.in_flight_requests = 1;
    let (state, _fake) = gateway(config);
    let (app, other) = (app!(state), state.admission.admit().unwrap());
    assert_eq!(send!(app, request("GET", "/v1/raw/keys/a")).code(), "SERVER_BUSY");
    drop(other);
    assert_eq!(send!(app, request("GET", "/v1/requests")).json()["items"][0]["status"], 503);
    assert_eq!(state.parts.env.observer.reads.counts().total(), 0, "it was not served");
}

#[actix_web::test]
async fn a_profile_is_a_summary_or_folded_stacks_and_runs_alone() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let folded = send!(app, request("POST", "/v1/profile/cpu?format=folded"));
    assert_eq!(folded.body, "main 10\nmain;step 30\n");
    let top = send!(app, request("POST", "/v1/profile/cpu"));
    assert!(top.body.ends_with(b"  75.0     75.0  step\n  25.0    100.0  main\n"));
    let _running = state.profiles.try_acquire().unwrap();
    assert_eq!(send!(app, request("POST", "/v1/profile/heap")).code(), "SERVER_BUSY");
}

/// Regression: traces for export filled the queue, and slow requests lost theirs.
#[actix_web::test]
async fn sampled_requests_leave_room_for_the_traces_of_slow_ones() {
    let (mut parts, _fake) = super::fake::parts(Config::default());
    parts.exporter = Some(std::sync::Arc::new(|_| true));
    let state = crate::state::HttpState::new(parts).unwrap();
    let operation = crate::routes::all().into_iter().find(|it| it.data).unwrap();
    let finish = |took| {
        let (status, trace) = (StatusCode::OK, Some((TraceParent::root(1), 1)));
        Finished { id: 1, operation, status, took, at: state.parts.env.now(), trace }
            .record(&state);
        state.parts.env.observer.to_gather.skipped.load(std::sync::atomic::Ordering::Relaxed)
    };
    let skipped = (0..100).map(|_| finish(Duration::ZERO)).max().unwrap();
    assert!(skipped > 0);
    assert_eq!(finish(Duration::from_secs(60)), skipped);
}

/// Regression: many downloads of a large trace took the threads and memory of data requests.
#[actix_web::test]
async fn traces_are_rendered_one_at_a_time() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let get = || request("GET", "/v1/traces/00000000000000ab?timeout=50ms");
    let other = state.trace_views.try_acquire().unwrap();
    assert_eq!(send!(app, get()).code(), "SERVER_BUSY");
    drop(other);
    assert_eq!(send!(app, get()).code(), "NOT_FOUND");
}

/// Regression: unread events used up the memory for requests.
#[actix_web::test]
async fn events_have_their_own_memory_limit() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let all = u32::try_from(state.stream_bytes.available_permits()).unwrap();
    let unread = state.stream_bytes.try_acquire_many(all).unwrap();
    let open = request("GET", "/v1/stream?topics=log").to_request();
    let mut body = Box::pin(call_service(&app, open).await.into_body());
    assert_eq!(next_event(&mut body).await.unwrap()["body"]["code"], "SERVER_BUSY");
    drop(unread);
    assert_eq!(next_event(&mut body).await.unwrap()["status"], 200);
}

#[actix_web::test]
async fn the_calls_of_a_transaction_show_keys_only_to_administrators() {
    const WAITER: u64 = (1 << 60) + 1;
    let (state, _fake) = super::fake::gateway_with_sessions(Config::default());
    let (at, operation, key) = (UnixMillis(0), "KvGet".to_owned(), txn_key(0, b"secret"));
    let (holder, primary) = (Timestamp(7), Some(key.clone()));
    let call = TxnCall {
        request: RequestRecord {
            id: 1,
            at,
            operation,
            status: 409,
            took_us: 9,
            trace: None,
            delay: None,
        },
        start_ts: Timestamp(WAITER),
        region: RegionId(2),
        outcome: "locked".to_owned(),
        lock: Some(LockMet { holder, key, primary, after_us: 1, waited_us: 8 }),
    };
    state.parts.env.observer.calls.add(call, true);
    let gateway = super::access::Gateway::of(state).await;
    let own = gateway.ok("", &format!("GET /v1/requests/txn/{WAITER}"), "").await;
    assert_eq!(own["items"][0]["start_ts"], WAITER.to_string());
    assert_eq!(own["items"][0]["lock"]["primary"], "secret");
    let of_holder = gateway.ok("", "GET /v1/requests/txn/7", "").await;
    assert_eq!((&of_holder["items"], &of_holder["blocked"]), (&json!([]), &own["items"]));
    let monitor = gateway.user("ann", json!({ "cluster": "monitor" })).await;
    let all = gateway.ok(&monitor, "GET /v1/requests/txn", "").await;
    assert_eq!(all["items"][0]["lock"], json!({ "holder": "7", "after_us": 1, "waited_us": 8 }));
    assert_eq!(gateway.send("", "GET /v1/requests/txn/7x", "").await.status, 400);
}

#[actix_web::test]
async fn a_contended_key_is_named_only_to_those_who_may_read_it() {
    let (state, _fake) = super::fake::gateway_with_sessions(Config::default());
    let env = state.parts.env.clone();
    let gateway = super::access::Gateway::of(state).await;
    let mut role = super::access::on("shop/", "read");
    role["cluster"] = json!("monitor");
    let monitor = gateway.user("ann", role).await;
    let (log, at) = (&env.observer.contention, (troupe_types::StoreId(1), env.now()));
    log.add(at, &txn_key(0, b"shop/visits"), Timestamp(5), None);
    log.add(at, &txn_key(0, b"salary"), Timestamp(6), Some(Duration::from_secs(20)));
    for (token, busiest) in [("", json!("salary")), (&monitor[..], Value::Null)] {
        let items = gateway.ok(token, "GET /v1/contention", "").await["items"].clone();
        assert_eq!([&items[0]["key"], &items[1]["key"]], [&busiest, &json!("shop/visits")]);
        assert_eq!(
            (items[0]["keyspace"].is_null(), &items[0]["holder"]),
            (busiest.is_null(), &json!("6"))
        );
        assert!(items[0]["waiting"].as_f64() >= Some(2.0), "{items}");
        assert!(items[1]["conflicts_per_second"].as_f64() >= Some(0.1), "{items}");
    }
}
