//! Small requests that read a lot of data.
use super::session_client::{SessionClient, meanwhile, scan};
use super::world::{all_settings, get, run_until_idle};
use super::*;
use crate::txn_session::{self, SessionOptions, Sessions, SessionsParts};
use crate::{ScanOptions, StoppedBy};
use troupe_runtime::registry::ActorId;
use troupe_transport::node::SessionService;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{
    SessionReply, SessionRequest, TxnId, TxnIsolation, TxnMode, TxnOpResult, TxnSettings,
};
use troupe_types::{Footprint, UnixMillis, codec};

pub(super) const MIB: usize = 1 << 20;

/// Writes ten 1 MiB rows: more than fit in one reply, but less than one request may read.
pub(super) async fn large_rows(world: &World) -> Vec<String> {
    let names: Vec<String> = (0..10).map(|i| format!("row-{i}")).collect();
    for name in &names {
        let value = Bytes::from(vec![b'x'; MIB]);
        meanwhile(world, vec![TxnOp::Put { key: k(name), value, ttl_ms: None }]).await;
    }
    names
}

pub(super) fn keys_of(names: &[String], keys_only: bool) -> TxnOp {
    let range = KeyRange::new(k(&names[0]), k("row-a"));
    TxnOp::Scan { range, limit: 100, reverse: false, keys_only }
}

#[actix::test]
async fn bytes_read_per_request_are_limited() {
    let world = World::new();
    let names = large_rows(&world).await;
    let service = world.service();
    let keys: Vec<Key> = names.iter().map(|name| k(name)).collect();
    let (rows, _) = service.txn_batch_get(keys, None, &options(&service, 5000)).await.unwrap();
    assert!(rows.iter().flatten().all(|row| row.value.len() == MIB));
    assert_eq!(rows.iter().flatten().count(), 10, "regardless of the reply size limit");

    for (name, settings) in all_settings() {
        let run = async |then: Vec<TxnOp>| {
            let request = OneShot { then, settings, ..OneShot::default() };
            let ran = service.txn_once(request, &options(&service, 20_000)).await;
            ran.map(|outcome| outcome.results.len()).map_err(|error| error.code)
        };
        let scans = |keys_only| vec![keys_of(&names, keys_only); 100];
        assert_eq!(run(scans(false)).await, Err(Code::TooLarge), "{name}: scans");
        assert_eq!(run(scans(true)).await, Ok(100), "{name}: scans without values");
        let gets = |count| vec![get("row-3", false); count];
        assert_eq!(run(gets(100)).await, Err(Code::TooLarge), "{name}: the same key");
        assert_eq!(run(gets(10)).await, Ok(10), "{name}");
    }
}

/// Regression: a version condition read the key's value, and read the key again if it failed.
#[actix::test]
async fn a_version_is_read_without_the_value_and_only_once() {
    let world = World::new();
    let value = Bytes::from(vec![b'x'; 17 * MIB]);
    meanwhile(&world, vec![TxnOp::Put { key: k("a"), value, ttl_ms: None }]).await;
    world.engine.lock().unwrap().log.clear();
    let condition = Condition::Version(Comparison::Eq, Timestamp(1));
    let request = OneShot {
        conditions: vec![TxnCompare { key: k("a"), condition }],
        then: vec![store("a", "new")],
        otherwise: vec![TxnOp::Get { key: k("a"), for_update: false, keys_only: true }],
        ..OneShot::default()
    };
    let service = world.service();
    let done = service.txn_once(request, &options(&service, 5000)).await.unwrap();
    let [TxnOpResult::Value(Some(row))] = &done.results[..] else { panic!("{done:?}") };
    assert!(row.value.is_empty() && row.commit_ts > Timestamp(1));
    assert_eq!(world.engine.lock().unwrap().log, ["read"]);
}

/// Keys that the transaction has locked are read one by one, at a later timestamp than its snapshot.
#[actix::test]
async fn a_keys_only_scan_skips_the_values_of_locked_keys() {
    let world = World::new();
    let names = large_rows(&world).await;
    for (name, settings) in all_settings() {
        let mut talk = SessionClient::begin(&world, settings).await;
        let keys = names.iter().map(|name| k(name)).collect();
        talk.ops(vec![TxnOp::Lock { keys, wait_ms: None }]).await.unwrap();
        let results = talk.ops(vec![keys_of(&names, true); 3]).await.unwrap();
        let TxnOpResult::Rows { rows, .. } = &results[2] else { panic!("{results:?}") };
        assert_eq!(rows.len(), 10, "{name}");
        assert!(rows.iter().all(|row| row.value.is_empty()), "{name}");
        talk.commit().await.unwrap();
        world::run_until_idle().await;
    }
}

/// A client can page through a table indefinitely, so the read set must be bounded.
#[actix::test]
async fn the_serializable_read_set_is_bounded() {
    for (name, settings) in all_settings() {
        let settings = TxnSettings { isolation: TxnIsolation::Serializable, ..settings };
        let world = World::new();
        let rows = (0..40).map(|i| store(&format!("row-{i:02}"), "1")).collect();
        meanwhile(&world, rows).await;
        let mut talk = SessionClient::begin(&world, settings).await;
        talk.limit(8_000);
        for _ in 0..100 {
            talk.ops(vec![scan("row-00", "row-10", 100, false), get("row-20", false)])
                .await
                .unwrap_or_else(|error| panic!("{name}: repeated read: {error}"));
        }
        let mut refused = None;
        for i in 1..40 {
            let more = talk.ops(vec![scan("row-00", &format!("row-{i:02}"), 100, false)]).await;
            refused = refused.or(more.err());
        }
        assert_eq!(refused.map(|error| error.code), Some(Code::TooLarge), "{name}");
        // The transaction remains usable.
        talk.ops(vec![store("a", "1")]).await.unwrap();
        talk.commit().await.unwrap();
    }
}

/// Rejected steps count too, because their reads stay in the read set.
#[actix::test]
async fn rejected_steps_do_not_read_past_the_limit() {
    for (name, settings) in all_settings() {
        let settings = TxnSettings { isolation: TxnIsolation::Serializable, ..settings };
        let world = World::new();
        let names: Vec<String> = (0..40).map(|i| format!("row-{i:02}")).collect();
        meanwhile(&world, names.iter().map(|name| store(name, "text")).collect()).await;
        let mut talk = SessionClient::begin(&world, settings).await;
        talk.limit(1_000);
        let mut refused = Vec::new();
        for name in &names {
            let add = TxnOp::Add { key: k(name), by: 1 };
            refused.push(talk.ops(vec![add]).await.unwrap_err().code);
        }
        assert_eq!(refused[0], Code::NotAnInteger, "{name}");
        assert_eq!(refused[39], Code::TooLarge, "{name}");
        talk.ops(vec![store("a", "1")]).await.unwrap();
        talk.commit().await.unwrap();
    }
}

/// Regression: the limit counted only keys and values, so many short keys produced a reply too large
/// for any connection.
#[test]
fn rows_take_no_more_bytes_on_the_wire_than_are_counted() {
    let row = |value_bytes| TxnRow {
        key: k("a"),
        value: vec![b'x'; value_bytes].into(),
        commit_ts: Timestamp::MAX,
        expires_at: Some(UnixMillis(u64::MAX)),
    };
    for value_bytes in [0, 1, 1000, MIB] {
        let rest = Some(KeyRange::new(k("b"), k("c")));
        let rows = TxnOpResult::Rows { rows: vec![row(value_bytes); 8], rest };
        for result in [rows, TxnOpResult::Value(Some(row(value_bytes)))] {
            let encoded = codec::encode(&result).len() as u64;
            assert!(encoded <= result.footprint(), "{encoded} bytes with {value_bytes}");
        }
    }
}

/// Regression: two hundred 8 MiB reads were in memory before the first was accounted for.
#[actix::test]
async fn large_reads_take_turns() {
    let world = World::new();
    let names = large_rows(&world).await;
    let service = world.service();
    let keys: Vec<Key> = names.iter().map(|name| k(name)).collect();
    let busy = async |busy: bool| {
        let soon = || options(&service, 500);
        let all = service.txn_batch_get(keys.clone(), None, &soon()).await;
        let one = service.txn_get(keys[0].clone(), None, &soon()).await;
        let expected = busy.then_some(Code::ServerBusy);
        assert_eq!(all.err().map(|error| error.code), expected);
        assert_eq!(one.err().map(|error| error.code), expected);
        let page = service.txn_scan(all_rows(), page(), None, &soon()).await;
        let page = page.map(|page| (page.rows.len(), page.stopped_by));
        let expected = if busy { Err(Code::ServerBusy) } else { Ok((8, StoppedBy::Bytes)) };
        assert_eq!(page.map_err(|error| error.code), expected);
    };
    let others = service.memory().share();
    others.hold(256 << 20);
    busy(true).await;
    meanwhile(&world, vec![store("small", "1")]).await;
    let small = service.txn_get(k("small"), None, &options(&service, 500)).await.unwrap();
    assert_eq!(small.0.unwrap().value, "1", "small reads need no reservation");
    // A request may read 16 MiB, and base64 adds a third.
    others.hold((256 - 22) << 20);
    busy(false).await;
}

/// Regression: every read over 256 KiB reserved memory for the largest possible value, so 31 reads
/// exhausted the limit.
#[actix::test]
async fn large_reads_take_only_what_they_need() {
    let world = World::new();
    let value = Bytes::from(vec![b'x'; 300 << 10]);
    let put = |key: &str| TxnOp::Put { key: k(key), value: value.clone(), ttl_ms: None };
    meanwhile(&world, vec![put("a"), put("b")]).await;
    let service = world.service();
    let others = service.memory().share();
    others.hold(255 << 20);
    let o = options(&service, 500);
    service.txn_get(k("a"), None, &o).await.unwrap();
    assert_eq!(o.memory.bytes(), 400 << 10, "base64 adds a third");
    drop(o);
    let o = options(&service, 500);
    service.txn_batch_get(vec![k("a"), k("b")], None, &o).await.unwrap();
    assert_eq!(o.memory.bytes(), 800 << 10);
}

/// The lock comes after the first large value, so the small read does not see it.
#[actix::test]
async fn a_batch_releases_unused_memory_while_it_waits_for_a_lock() {
    let world = World::new();
    large_rows(&world).await;
    // The primary's Region is down, so the lock cannot be resolved.
    world.prewrite_only(&["a", "row-5"]);
    world.first_region_is_dead();
    let service = world.service();
    let keys = || ["row-0", "row-5", "row-6", "row-7", "row-8"].map(k).to_vec();
    let read = || {
        let (service, o) = (service.clone(), options(&service, 3000));
        actix::spawn(async move { service.txn_batch_get(keys(), None, &o).await.map(|_| ()) })
    };
    let batches: Vec<_> = (0..3).map(|_| read()).collect();
    tokio::time::sleep(Duration::from_millis(500)).await;
    // Four values per batch, plus a third for base64.
    assert!(service.memory().bytes() <= 16 << 20, "{} bytes", service.memory().bytes());
    for ended in futures::future::join_all(batches).await {
        assert_eq!(ended.unwrap().unwrap_err().code, Code::NoQuorum);
    }
}

/// Regression: a large round did not know that the small round had been allowed to bypass the lock,
/// so the two alternated forever.
#[actix::test]
async fn a_batch_reads_a_large_value_past_the_lock_of_a_live_transaction() {
    let world = World::new();
    large_rows(&world).await;
    world.prewrite_only(&["row-5"]);
    let service = world.service();
    let o = options(&service, 5000);
    let (rows, _) = service.txn_batch_get(vec![k("row-5")], None, &o).await.unwrap();
    assert!(rows[0].is_some());
}

/// Regression: 215 batches blocked each other until all of them failed.
#[actix::test]
async fn batches_with_many_keys_do_not_wait_for_each_other() {
    let world = World::new();
    large_rows(&world).await;
    let service = world.service();
    let reads =
        (0..240).map(|_| {
            let (service, o) = (service.clone(), options(&service, 3000));
            o.memory.hold(1 << 20);
            async move {
                service.txn_batch_get(vec![k("row-0"), k("row-1")], None, &o).await.map(|_| ())
            }
        });
    for ended in futures::future::join_all(reads).await {
        ended.unwrap();
    }
}

fn all_rows() -> KeyRange {
    KeyRange::new(k("row-0"), k("row-a"))
}

fn page() -> ScanOptions {
    ScanOptions { limit: 100, max_bytes: 8 << 20, reverse: false, keys_only: false }
}

/// Regression: pages waiting for a lock whose Region was unresponsive blocked all large reads.
#[actix::test]
async fn a_large_page_ends_before_a_lock() {
    let world = World::new();
    large_rows(&world).await;
    world.prewrite_only(&["row-5"]);
    let service = world.service();
    let first = service.txn_scan(all_rows(), page(), None, &options(&service, 5000)).await.unwrap();
    assert_eq!((first.rows.len(), first.stopped_by), (5, StoppedBy::Bytes));
    let rest = first.rest.unwrap();
    assert_eq!(rest.start, k("row-5"));
    let at = Some(first.read_ts);
    let second = service.txn_scan(rest, page(), at, &options(&service, 5000)).await.unwrap();
    assert_eq!((second.rows.len(), second.stopped_by), (5, StoppedBy::End));
}

/// Regression: only values were counted, so a 4 KB request produced an untracked 45 MB response.
#[actix::test]
async fn rows_without_values_count_towards_memory() {
    const ROWS: usize = 3000;
    let world = World::new();
    let put = |i| TxnOp::Put { key: k(&format!("row-{i:04}")), value: Bytes::new(), ttl_ms: None };
    meanwhile(&world, (0..ROWS).map(put).collect()).await;
    let service = world.service();
    let run = async |scans: usize| {
        let scan = scan("row-", "row-a", 10_000, false);
        let request = OneShot { then: vec![scan; scans], ..OneShot::default() };
        let o = options(&service, 60_000);
        let ran = service.txn_once(request, &o).await;
        ran.map(|_| o.memory.bytes()).map_err(|error| error.code)
    };
    let structures = (ROWS * size_of::<TxnRow>()) as u64;
    assert!(run(3).await.unwrap() >= 3 * structures);
    assert_eq!(run(60).await, Err(Code::TooLarge), "beyond `read_bytes`");

    let others = service.memory().share();
    others.hold(256 << 20);
    let all = ScanOptions { limit: 10_000, ..page() };
    let page = service.txn_scan(all_rows(), all, None, &options(&service, 5000)).await;
    let rows = page.unwrap().rows.len();
    assert!((1000..ROWS).contains(&rows), "{rows} rows with no memory available");
}

/// Regression: a request that counts rows discards each page it reads, but was charged for all of
/// them until it finished.
#[actix::test]
async fn dropped_pages_release_their_memory() {
    const ROWS: usize = 3000;
    let world = World::new();
    let put = |i| TxnOp::Put { key: k(&format!("row-{i:04}")), value: Bytes::new(), ttl_ms: None };
    meanwhile(&world, (0..ROWS).map(put).collect()).await;
    let service = world.service();
    let o = options(&service, 60_000);
    o.memory.hold(1000);
    let all = ScanOptions { limit: 10_000, keys_only: true, ..page() };
    for _ in 0..3 {
        let page = service.txn_scan(all_rows(), all, None, &o).await.unwrap();
        assert_eq!(page.rows.len(), ROWS);
        assert!(o.memory.bytes() > page.rows.footprint());
        drop(page);
        assert_eq!(o.memory.bytes(), 1000);
    }
}

/// Regression: transactions with slow or disconnected clients each held tens of MiB.
#[actix::test]
async fn transaction_results_hold_memory_until_the_response() {
    let world = World::new();
    let names = large_rows(&world).await;
    let service = world.service();
    let request = OneShot { then: vec![keys_of(&names, false)], ..OneShot::default() };
    let run = async || {
        let o = options(&service, 5000);
        service.txn_once(request.clone(), &o).await.map(|_| o.memory)
    };
    let mut held = Vec::new();
    let refused = loop {
        match run().await {
            Ok(memory) => held.push(memory),
            Err(error) => break error,
        }
    };
    assert_eq!(refused.code, Code::ServerBusy);
    assert!(refused.detail.contains("limits.in-flight-bytes"), "{refused}");
    assert_eq!(held.len(), 31, "each holds eight 1 MiB rows plus keys, out of 256 MiB");
    held.pop();
    run().await.unwrap();
}

#[actix::test]
async fn taken_rows_count_towards_memory() {
    let world = World::new();
    large_rows(&world).await;
    let service = world.service();
    let o = options(&service, 5000);
    let take = TxnOp::Take { range: all_rows(), limit: 5 };
    service.txn_once(OneShot { then: vec![take], ..OneShot::default() }, &o).await.unwrap();
    assert!(o.memory.bytes() > 5 * MIB as u64, "{:?}", o.memory);
}

/// Begins an interactive transaction and returns its owner and id.
pub(super) async fn open_transaction(
    service: &KvService,
    store: StoreId,
    settings: TxnSettings,
) -> (Arc<Sessions>, TxnId) {
    let limits =
        SessionOptions { open: 9, idle: Duration::MAX, bytes: 64 << 20, open_bytes: 64 << 20 };
    let parts = SessionsParts { service: service.clone(), store, options: limits };
    let sessions = txn_session::start(parts, ActorId(0));
    let begin = SessionRequest::Begin { settings, idle_ms: 600_000 };
    let begun = sessions.serve(begin, options(service, 2000).deadline).await.unwrap().unwrap();
    let SessionReply::State(state) = begun else { panic!("{begun:?}") };
    (sessions, state.id)
}

/// Regression: ten transactions held over 1 GiB of steps from clients that had disconnected.
#[actix::test]
async fn steps_hold_memory_while_their_transaction_keeps_them() {
    let world = World::new();
    world.prewrite_only(&["a"]);
    let service = world.service();
    let settings = TxnSettings {
        mode: TxnMode::Pessimistic,
        lock_wait_ms: Some(60_000),
        ..TxnSettings::default()
    };
    let (sessions, id) = open_transaction(&service, StoreId(1), settings).await;
    let deadline = options(&service, 60_000).deadline;
    let value = Bytes::from(vec![b'x'; 10 * MIB]);
    for key in ["a", "b", "c"] {
        let put = TxnOp::Put { key: k(key), value: value.clone(), ttl_ms: None };
        let steps = SessionRequest::Ops { id, ops: vec![put] };
        let client = actix::spawn(sessions.serve(steps, deadline));
        run_until_idle().await;
        client.abort();
    }
    run_until_idle().await;
    assert!(service.memory().bytes() >= 30 * MIB as u64, "{} bytes", service.memory().bytes());
    sessions.serve(SessionRequest::Rollback { id }, deadline).await.unwrap().unwrap();
    run_until_idle().await;
    assert_eq!(service.memory().bytes(), 0);
}

/// Regression: steps were charged as the node's internal work, which is never rejected.
#[actix::test]
async fn interactive_steps_reserve_memory_for_their_rows() {
    let world = World::new();
    let names = large_rows(&world).await;
    let service = world.service();
    let (sessions, id) = open_transaction(&service, StoreId(1), TxnSettings::default()).await;
    let deadline = options(&service, 2000).deadline;
    let read = SessionRequest::Ops { id, ops: vec![keys_of(&names, false)] };

    let others = service.memory().share();
    others.resize(255 * MIB as u64).unwrap();
    let read_when_full = sessions.serve(read.clone(), deadline).await.unwrap();
    let refused = read_when_full.map(|_| "rows").unwrap_err();
    assert_eq!(refused.code, Code::ServerBusy, "{refused}");
    drop(others);
    let deadline = options(&service, 5000).deadline;
    sessions.serve(read, deadline).await.unwrap().unwrap();
}

#[actix::test]
async fn conditions_count_towards_memory() {
    let service = World::new().service();
    let o = options(&service, 5000);
    let condition = Condition::Value(Comparison::Eq, vec![0; MIB].into());
    let conditions = vec![TxnCompare { key: k("a"), condition }];
    service.txn_once(OneShot { conditions, ..OneShot::default() }, &o).await.unwrap();
    assert!(o.memory.bytes() > MIB as u64, "{:?}", o.memory);
}
