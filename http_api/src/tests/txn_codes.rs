//! Transaction errors that need outside interference: other transactions, readers, lost replies or
//! safe points. `tests/tidy/src/codes.rs` lists which test triggers each code.
use super::fake::{CommandHook, Fake, TestResponse, app, gateway, request, send};
use futures::join;
use serde_json::{Value, json};
use std::sync::Arc;
use troupe_actors::replica::deadlock::core::Detector;
use troupe_actors::testing::MemoryStore;
use troupe_config::Config;
use troupe_types::error::BusyReason;
use troupe_types::key::txn_key;
use troupe_types::request::{RegionReply, RegionResult};
use troupe_types::txn::deadlock::{DetectReply, DetectRequest, WaitChange, WaitEdge, WaitReport};
use troupe_types::txn::{
    Assertion, CheckTxnStatus, Mutation, MutationOp, PessimisticAction, Prewrite, TxnCommand,
    TxnError,
};
use troupe_types::{Key, Moment, RegionError, StoreId, Timestamp, UnixMillis};

const BOTH: &str = "{\"then\":[{\"put\":{\"key\":\"a\",\"value\":\"1\"}},\
    {\"put\":{\"key\":\"z\",\"value\":\"1\"}}],\"commit\":\"two_phase\"}";
/// Later than any timestamp from the fake oracle.
const FUTURE: Timestamp = Timestamp(1 << 61);

fn key(text: &str) -> Key {
    txn_key(0, text.as_bytes())
}

fn instead(
    fake: &Arc<Fake>,
    what: impl FnMut(&MemoryStore, &TxnCommand) -> Option<RegionResult> + Send + 'static,
) {
    let what: CommandHook = Box::new(what);
    *fake.instead_of_txn.lock().unwrap() = Some(what);
}

fn answer(error: TxnError) -> Option<RegionResult> {
    Some(Ok(RegionReply::Txn(Box::new(Err(error)))))
}

pub(super) fn put_of(key: &Key, start_ts: Timestamp) -> Prewrite {
    Prewrite {
        mutations: vec![Mutation {
            key: key.clone(),
            op: MutationOp::Put { value: "other".into(), expires_at: None },
            assertion: Assertion::None,
            pessimistic: PessimisticAction::Skip,
        }],
        primary: key.clone(),
        start_ts,
        lock_ttl_ms: 100_000,
        txn_size: 1,
        for_update_ts: Timestamp::ZERO,
        for_update_ts_checks: Vec::new(),
        min_commit_ts: start_ts.next(),
        max_commit_ts: Timestamp::ZERO,
        async_commit: None,
        try_one_pc: true,
    }
}

/// Runs a transaction that must fail, and returns the error's code and body.
async fn problem_of(state: &Arc<crate::state::HttpState>, body: &str) -> (String, Value) {
    let app = app!(state);
    let path = "/v1/txn?timeout=400ms";
    let seen: TestResponse = send!(app, request("POST", path).set_payload(body.to_owned()));
    (seen.code(), seen.json())
}

#[actix_web::test]
async fn write_conflict_names_the_commit_that_came_first() {
    let (state, fake) = gateway(Config::default());
    fake.store.execute(&TxnCommand::Prewrite(put_of(&key("z"), FUTURE))).unwrap();
    let (code, problem) = problem_of(&state, BOTH).await;
    assert_eq!(code, "WRITE_CONFLICT");
    let context = &problem["context"];
    assert_eq!((&context["key"], &context["reason"]), (&json!("z"), &json!("optimistic")));
    assert_eq!(context["conflict_start_ts"], FUTURE.to_string());
    assert_eq!(
        (&problem["retry"]["how"], &problem["status"]),
        (&json!("new_transaction"), &json!(409))
    );
    assert_eq!(problem["outcome"], "not_applied");
}

/// Another transaction is already waiting for this one, and the real detector finds the cycle.
#[actix_web::test]
async fn deadlock_lists_the_cycle() {
    let (state, fake) = gateway(Config::default());
    instead(&fake, |_, command| {
        let TxnCommand::PessimisticLock(lock) = command else { return None };
        let other = Timestamp(77);
        let mut detector = Detector::default();
        let mut wait = |waiter, holder, on: &str| {
            let edge = WaitEdge { waiter, holder, key: key(on) };
            let changes = vec![WaitChange::Waiting(edge)];
            let report = WaitReport { changes, store: StoreId(1), number: 1 };
            match detector.step(Moment(1), UnixMillis(1), DetectRequest::Report(report)) {
                DetectReply::Deadlocks(mut cycles) => cycles.pop(),
                DetectReply::Waits { .. } => panic!("unexpected reply"),
            }
        };
        assert_eq!(wait(other, lock.start_ts, "held by this one"), None);
        let cycle = wait(lock.start_ts, other, "a").expect("a cycle");
        let start_ts = lock.start_ts;
        answer(TxnError::Deadlock { start_ts, lock_ts: other, key: key("a"), cycle })
    });
    let body = "{\"then\":[{\"put\":{\"key\":\"a\",\"value\":\"1\"}}],\"mode\":\"pessimistic\"}";
    let (code, problem) = problem_of(&state, body).await;
    assert_eq!(code, "DEADLOCK");
    let (context, mine) = (&problem["context"], &problem["context"]["start_ts"]);
    assert_eq!(
        context["cycle"],
        json!([
            {"waiter": mine, "holder": "77", "key": "a"},
            {"waiter": "77", "holder": mine, "key": "held by this one"},
        ])
    );
    assert_eq!(problem["retry"]["how"], "new_transaction");
}

/// A reader far in the future pushes up `min_commit_ts` before every commit attempt.
#[actix_web::test]
async fn commit_ts_expired_says_when_it_may_commit() {
    let (state, fake) = gateway(Config::default());
    instead(&fake, |world, command| {
        let TxnCommand::Commit { keys, start_ts, .. } = command else { return None };
        let check = CheckTxnStatus {
            primary: keys[0].clone(),
            start_ts: *start_ts,
            caller_start_ts: FUTURE,
            current_ts: *start_ts,
            rollback_if_not_exist: true,
            force_sync_commit: false,
            resolving_pessimistic_lock: false,
            verify_is_primary: true,
        };
        world.execute(&TxnCommand::CheckTxnStatus(check)).unwrap();
        None
    });
    let (code, problem) = problem_of(&state, BOTH).await;
    assert_eq!(code, "COMMIT_TS_EXPIRED");
    assert_eq!(problem["context"]["min_commit_ts"], FUTURE.next().to_string());
    assert_eq!(problem["retry"]["how"], "same_request");
}

#[actix_web::test]
async fn txn_rolled_back_reports_lost_locks() {
    let (state, fake) = gateway(Config::default());
    instead(&fake, |world, command| {
        let TxnCommand::Commit { keys, start_ts, .. } = command else { return None };
        let rollback = TxnCommand::Rollback { keys: keys.clone(), start_ts: *start_ts };
        world.execute(&rollback).unwrap();
        None
    });
    let (code, problem) = problem_of(&state, BOTH).await;
    assert_eq!(code, "TXN_ROLLED_BACK");
    assert_eq!(problem["retry"]["how"], "new_transaction");
    assert_eq!(problem["outcome"], "not_applied");
}

#[actix_web::test]
async fn idempotent_in_progress_reports_a_running_first_attempt() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let keyed = |timeout: &str| {
        request("POST", &format!("/v1/txn?timeout={timeout}"))
            .insert_header(("idempotency-key", "\"pay-1\""))
            .set_payload(BOTH)
    };
    // Keep the first request retrying its commit.
    instead(&fake, |_, command| match command {
        TxnCommand::Commit { .. } => Some(Err(RegionError::StaleCommand)),
        _ => None,
    });
    let first = async { send!(app, keyed("2s")) };
    let second = async {
        while app_has_no_lock(&fake) {
            tokio::task::yield_now().await;
        }
        let second = send!(app, keyed("400ms"));
        // Let the first request commit.
        *fake.instead_of_txn.lock().unwrap() = None;
        second
    };
    let (first, second): (TestResponse, TestResponse) = join!(first, second);
    assert_eq!(second.code(), "IDEMPOTENT_IN_PROGRESS");
    assert_eq!(second.json()["retry"]["how"], "same_request");
    assert_eq!(second.json()["outcome"], "unknown", "the first may still commit, and does");
    assert_eq!(first.status, 200, "{:?}", first.body);
    let third: TestResponse = send!(app, keyed("5s"));
    assert_eq!(third.json()["repeated"], true);
    assert!(third.json().get("committed_by").is_none(), "a replay has no `committed_by`");
}

/// Issue 11, 1.6: a retry was told that the first request was still running, even if that request
/// had been acknowledged.
#[actix_web::test]
async fn a_retry_waits_for_the_outcome_of_the_first_attempt() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let keyed = || {
        let post =
            request("POST", "/v1/txn?timeout=5s").insert_header(("idempotency-key", "pay-1"));
        post.set_payload(BOTH)
    };
    // The first request commits once the second has checked its lock twice.
    let mut looks = 0;
    instead(&fake, move |_, command| match command {
        TxnCommand::CheckTxnStatus(_) => {
            looks += 1;
            None
        }
        TxnCommand::Commit { .. } if looks < 2 => Some(Err(RegionError::StaleCommand)),
        _ => None,
    });
    let first = async { send!(app, keyed()) };
    let second = async {
        while app_has_no_lock(&fake) {
            tokio::task::yield_now().await;
        }
        send!(app, keyed())
    };
    let (first, second): (TestResponse, TestResponse) = join!(first, second);
    assert_eq!((first.status.as_u16(), second.status.as_u16()), (200, 200), "{:?}", second.body);
    assert_eq!(second.json()["repeated"], true);
    assert_eq!(second.json()["version"], first.json()["version"]);
}

fn app_has_no_lock(fake: &Fake) -> bool {
    fake.store.locks().is_empty()
}

#[actix_web::test]
async fn snapshot_gone_rejects_reads_below_the_safe_point() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let put: TestResponse = send!(app, request("PUT", "/v1/kv/keys/a").set_payload("1"));
    let version = put.json()["version"].as_str().unwrap().to_owned();
    send!(app, request("PUT", "/v1/kv/keys/a").set_payload("2"));
    let page: TestResponse = send!(app, request("GET", "/v1/kv/scan?limit=1"));
    assert_eq!(page.status, 200);
    let at = format!("/v1/kv/keys/a?at={version}");
    assert_eq!(send!(app, request("GET", &at)).json()["value"], "1");
    let now = send!(app, request("GET", "/v1/ts")).json()["ts"].as_str().unwrap().to_owned();
    let moved = json!({ "safe_point": now }).to_string();
    let moved: TestResponse = send!(app, request("POST", "/v1/gc").set_payload(moved));
    assert_eq!(moved.status, 200, "{:?}", moved.body);
    let gone: TestResponse = send!(app, request("GET", &at));
    assert_eq!((gone.code(), gone.status.as_u16()), ("SNAPSHOT_GONE".to_owned(), 410));
    assert_eq!(gone.json()["context"]["safe_point"], now);
    assert_eq!(gone.json()["retryable"], false, "the snapshot is gone permanently");
    let scan: TestResponse = send!(app, request("GET", &format!("/v1/kv/scan?at={version}")));
    assert_eq!(scan.code(), "SNAPSHOT_GONE");
    let keys = json!({"keys": ["a"], "at": version}).to_string();
    let batch: TestResponse = send!(app, request("POST", "/v1/kv/get").set_payload(keys));
    assert_eq!(batch.code(), "SNAPSHOT_GONE");
    let barrier =
        request("PUT", "/v1/gc/barriers/late").set_payload(json!({"at": version}).to_string());
    let barrier: TestResponse = send!(app, barrier);
    assert_eq!(
        (barrier.code(), barrier.json()["retryable"].clone()),
        ("SNAPSHOT_GONE".into(), json!(false))
    );
    // The latest version is always readable.
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/a")).json()["value"], "2");
}

#[actix_web::test]
async fn bad_consistency_rejects_an_unknown_level() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let paths = [
        "/v1/kv/keys/a?consistency=snapshot",
        "/v1/kv/scan?consistency=snapshot",
        "/v1/kv/keys/a?consistency=stale",
        "/v1/kv/keys/a?max_staleness=5s",
        "/v1/kv/history/a?consistency=stale",
    ];
    for path in paths {
        let seen: TestResponse = send!(app, request("GET", path));
        assert_eq!(seen.code(), "BAD_CONSISTENCY", "{path}");
    }
}

#[actix_web::test]
async fn data_not_ready_says_that_no_replica_meets_the_bound() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    for path in ["/v1/kv/scan", "/v1/raw/scan"] {
        let stale = |bound| {
            request("GET", &format!("{path}?consistency=stale&max_staleness={bound}&timeout=300ms"))
        };
        assert_eq!(send!(app, stale("2s")).code(), "DATA_NOT_READY");
        let age: u64 = send!(app, stale("1h")).header("kv-staleness-ms").parse().unwrap();
        assert!((3000..60_000).contains(&age), "the newest data, not the oldest allowed: {age}");
    }
}

#[actix_web::test]
async fn deadline_exceeded_promises_that_nothing_was_done() {
    let (state, fake) = gateway(Config::default());
    // Simulate a leader change on every attempt, so that nothing is ever applied.
    *fake.refuse_txn.lock().unwrap() = Some(RegionError::StaleCommand);
    let (code, problem) = problem_of(&state, BOTH).await;
    assert_eq!(code, "DEADLINE_EXCEEDED");
    assert_eq!(problem["outcome"], "not_applied");
    *fake.refuse_txn.lock().unwrap() = None;
    let app = app!(state);
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/a")).code(), "KEY_NOT_FOUND");
}

#[actix_web::test]
async fn server_busy_advises_a_retry() {
    let (state, fake) = gateway(Config::default());
    let busy = RegionError::ServerIsBusy { what: BusyReason::TxnScheduler, backoff_ms: 20 };
    *fake.refuse_txn.lock().unwrap() = Some(busy);
    let (code, problem) = problem_of(&state, BOTH).await;
    assert_eq!(code, "SERVER_BUSY");
    assert_eq!((&problem["outcome"], &problem["status"]), (&json!("not_applied"), &json!(503)));
    assert_eq!(problem["retry"]["how"], "same_request");
}

#[actix_web::test]
async fn pd_unavailable_fails_requests_that_need_a_timestamp() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    send!(app, request("PUT", "/v1/kv/keys/a").set_payload("1"));
    fake.pd_down.store(true, std::sync::atomic::Ordering::Relaxed);
    let (code, _) = problem_of(&state, BOTH).await;
    assert_eq!(code, "PD_UNAVAILABLE");
    // Reading a key's latest value needs no timestamp.
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/a")).json()["value"], "1");
}
