//! A cached result must be the one that a scan would give.
use super::*;
use crate::Executor;
use crate::partial::TaskOutput;
use crate::task::RESULT_CACHE_BYTES;
use troupe_storage::mvcc::Lock;
use troupe_types::key::encode_ordered;
use troupe_types::txn::LockKind;
use troupe_types::{LogIndex, RegionId};

fn table() -> Table {
    Table::of(["1"; 100])
}

fn sum_at(ms: u64) -> QueryTask {
    QueryTask {
        view: ReadView::at(Timestamp::compose(ms, 0)),
        ..task(&aggregate(Function::Sum, "json"))
    }
}

fn hits(table: &Table, applied: u64, task: &QueryTask) -> bool {
    let version = Some((RegionId(2), LogIndex(applied)));
    let reply = table.store.run(&*table.engine.snapshot(), version, task, &|| Moment(0));
    matches!(reply.unwrap(), ReadReply::Query(page) if page.is_cached)
}

#[test]
fn a_result_serves_later_timestamps_until_the_region_changes() {
    let table = table();
    assert_eq!([5, 5, 9, 4].map(|ms| hits(&table, 1, &sum_at(ms))), [false, true, true, false]);
    assert!(!hits(&table, 2, &sum_at(9)));
}

#[test]
fn a_result_serves_only_the_same_task() {
    let table = table();
    let skipping = task(&Plan { skips_cache: true, ..aggregate(Function::Sum, "json") });
    for other in [
        sum_at(5),
        QueryTask { range: KeyRange::new(key(0), key(90)), ..sum_at(5) },
        QueryTask { keys: Some(vec![key(1)]), ..sum_at(5) },
        QueryTask { max_bytes: 1, ..sum_at(5) },
        QueryTask { view: sum_at(5).view, ..task(&aggregate(Function::Avg, "json")) },
        skipping.clone(),
        skipping,
    ] {
        assert!(!hits(&table, 1, &other), "{other:?}");
    }
}

#[test]
fn a_newer_version_or_an_expiry_ends_a_result() {
    let (newer, expiring) = (table(), table());
    newer.put(200, "1".into(), Timestamp::compose(7, 0), None);
    assert_eq!([5, 5, 7, 8].map(|ms| hits(&newer, 1, &sum_at(ms))), [false, true, false, true]);
    expiring.put(200, "1".into(), Timestamp(2), Some(UnixMillis(7)));
    assert_eq!([5, 6, 7, 8].map(|ms| hits(&expiring, 1, &sum_at(ms))), [false, true, false, true]);
}

/// The transaction may commit through its primary in another Region, which does not change this one.
#[test]
fn a_result_is_not_kept_if_the_scan_passed_a_lock() {
    let (table, none) = (table(), Timestamp::ZERO);
    let lock = Lock {
        kind: LockKind::Delete,
        primary: key(999),
        start_ts: Timestamp::compose(7, 0),
        ttl_ms: 1,
        short_value: None,
        expires_at: None,
        for_update_ts: none,
        txn_size: 2,
        min_commit_ts: none,
        use_async_commit: false,
        secondaries: Vec::new(),
        rollbacks: Vec::new(),
        generation: 0,
        locked_with_conflict: false,
        is_shared: false,
        readers_wait_until: none,
    };
    table.write(Modify::Put(Cf::Lock, encode_ordered(&key(90)), lock.encode(&[])));
    assert_eq!([5, 9, 9].map(|ms| hits(&table, 1, &sum_at(ms))), [false; 3]);
    assert_eq!([5, 9].map(|ms| parsed_rows(&table, 1, ms, &select("json.a"))), [100, 90]);
}

#[test]
fn the_least_recently_used_results_make_room() {
    let range = KeyRange::new(key(0), txn_key(0, &vec![b'z'; RESULT_CACHE_BYTES / 20]));
    let (table, large) = (table(), QueryTask { range, ..sum_at(5) });
    assert!((1..=20).all(|applied| !hits(&table, applied, &large)));
    assert_eq!([2, 1].map(|applied| hits(&table, applied, &large)), [true, false]);
}

/// Returns how many documents a task parses, and checks that it would return the same without caches.
fn parsed_rows(table: &Table, applied: u64, ms: u64, plan: &Plan) -> u64 {
    let task = QueryTask { view: sum_at(ms).view, ..task(plan) };
    let [(actual, parsed), (expected, _)] =
        [Some((RegionId(2), LogIndex(applied))), None].map(|version| {
            let reply = table.store.run(&*table.engine.snapshot(), version, &task, &|| Moment(0));
            let Ok(ReadReply::Query(mut page)) = reply else {
                panic!("unexpected reply: {reply:?}")
            };
            let mut output: TaskOutput = codec::decode(&page.output).unwrap();
            let parsed = output.profile.0.remove(&Executor::Decode).unwrap_or_default().rows;
            page.output = codec::encode(&output).into();
            (page, parsed)
        });
    assert_eq!(actual, expected);
    parsed
}

fn documents() -> Table {
    Table::of((0..1500).map(|n| format!(r#"{{"a":{n},"b":"x{n}"}}"#)))
}

#[test]
fn other_plans_reuse_decoded_fields() {
    let table = documents();
    let filter = Some("json.a > 7".to_owned());
    let checksum = vec![Aggregate { function: Function::Checksum, argument: None }];
    for (plan, parsed) in [
        (aggregate(Function::Sum, "json.a"), 1500),
        (aggregate(Function::First, "json.a"), 0),
        (aggregate(Function::Max, "json.b"), 1500),
        (Plan { filter: filter.clone(), ..select("key + json.b") }, 0),
        (Plan { filter: filter.clone(), ..select("value") }, 1500),
        (Plan { filter, aggregates: checksum, ..Plan::default() }, 1500),
        (Plan { skips_cache: true, ..select("json.a") }, 1500),
        (Plan { sample: Some(1.0), ..select("json.a") }, 1500),
        // The second batch is read again to find the row that overflows.
        (select(&format!("json.a + {}", i64::MAX - 1033)), 10),
    ] {
        assert_eq!(parsed_rows(&table, 1, 5, &plan), parsed, "{plan:?}");
    }
    assert_eq!(parsed_rows(&table, 2, 5, &select("json.a")), 1500);
}

#[test]
fn an_expiry_ends_its_batch_and_the_results_computed_from_it() {
    let table = documents();
    table.put(2000, r#"{"a":1}"#.into(), Timestamp(2), Some(UnixMillis(7)));
    let runs = [(5, Function::Max), (6, Function::Sum), (7, Function::Sum), (4, Function::Avg)];
    let parsed =
        runs.map(|(ms, function)| parsed_rows(&table, 1, ms, &aggregate(function, "json.a")));
    assert_eq!(parsed, [1501, 0, 476, 1501]);
}
