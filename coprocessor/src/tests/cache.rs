//! A cached result must be the one that a scan would give.
use super::*;
use crate::cache::MAX_BYTES;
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
        readers_wait_until: none,
    };
    table.write(Modify::Put(Cf::Lock, encode_ordered(&key(90)), lock.encode()));
    assert_eq!([5, 9, 9].map(|ms| hits(&table, 1, &sum_at(ms))), [false; 3]);
}

#[test]
fn the_least_recently_used_results_make_room() {
    let range = KeyRange::new(key(0), txn_key(0, &vec![b'z'; MAX_BYTES / 20]));
    let (table, large) = (table(), QueryTask { range, ..sum_at(5) });
    assert!((1..=20).all(|applied| !hits(&table, applied, &large)));
    assert_eq!([2, 1].map(|applied| hits(&table, applied, &large)), [true, false]);
}
