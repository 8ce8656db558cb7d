//! Tests that the checksum ignores garbage and nothing else.
use super::*;
use crate::engine::contract::buffered;
use crate::engine::counting::CountingSnapshot;
use crate::engine::memory::MemoryEngine;
use crate::engine::rocks::{RocksEngine, RocksOptions};
use crate::engine::{KvEngine, Modify};
use crate::mvcc::keys::Ordered;
use proptest::prelude::*;
use troupe_types::UnixMillis;
use troupe_types::key::{raw_key, txn_key};
use troupe_types::txn::WriteKind;

/// Number of shapes that [`version`] knows.
const SHAPES: u8 = 6;

fn ts(ms: u64) -> Timestamp {
    Timestamp::compose(ms, 0)
}

/// Returns the rows of a version of `key` that was committed at `ms`.
fn version(key: u8, ms: u64, shape: u8) -> Vec<Modify> {
    let (key, start_ts) = (Ordered::of(&txn_key(0, &[key])), Timestamp(ts(ms).get() - 1));
    let (kind, is_long, expires_at) = match shape {
        0 => (WriteKind::Put, false, None),
        1 => (WriteKind::Put, true, None),
        2 => (WriteKind::Put, true, Some(UnixMillis(ms + 3))),
        3 => (WriteKind::Delete, false, None),
        4 => (WriteKind::Lock, false, None),
        _ => (WriteKind::Rollback, false, None),
    };
    let short_value = (kind == WriteKind::Put && !is_long).then(|| Bytes::from("short"));
    let (protects_rollback, last_change) = (false, None);
    let record =
        WriteRecord { kind, start_ts, short_value, expires_at, protects_rollback, last_change };
    let mut rows = vec![Modify::Put(Cf::Write, key.at(ts(ms)), record.encode())];
    rows.extend(is_long.then(|| Modify::Put(Cf::Default, key.at(start_ts), "long".into())));
    rows
}

/// Returns a lock on `key` and its long value.
fn prewritten(key: u8) -> Vec<Modify> {
    let (primary, start_ts) = (txn_key(0, &[key]), ts(99));
    let key = Ordered::of(&primary);
    let lock = Lock {
        kind: LockKind::Put,
        primary,
        start_ts,
        ttl_ms: 1,
        short_value: None,
        expires_at: None,
        for_update_ts: Timestamp::ZERO,
        txn_size: 1,
        min_commit_ts: Timestamp::ZERO,
        use_async_commit: false,
        secondaries: Vec::new(),
        rollbacks: Vec::new(),
        generation: 0,
        locked_with_conflict: false,
        is_shared: false,
        readers_wait_until: Timestamp::ZERO,
    };
    vec![
        Modify::Put(Cf::Lock, key.bytes().clone(), lock.encode(&[])),
        Modify::Put(Cf::Default, key.at(start_ts), "pending".into()),
    ]
}

fn sum(snapshot: &dyn KvSnapshot, range: &KeyRange, safe_point: u64) -> Checksum {
    checksum(snapshot, range, ts(safe_point), &|| false).unwrap().unwrap()
}

fn txn_sum(engine: &dyn KvEngine, safe_point: u64) -> Checksum {
    sum(&*engine.snapshot(), &KeyRange::txn_space(), safe_point)
}

fn collect(engine: &dyn KvEngine, safe_point: u64) -> u64 {
    engine.set_gc_safe_point(ts(safe_point));
    engine.collect_garbage().unwrap().records
}

/// Generates the versions of three keys, one per millisecond.
fn histories() -> impl Strategy<Value = Vec<Vec<Modify>>> {
    let versions = prop::collection::vec((0..3u8, 0..SHAPES), 0..20);
    versions
        .prop_map(|all| (1..).zip(all).map(|(ms, (key, shape))| version(key, ms, shape)).collect())
}

proptest! {
    #[test]
    fn a_replica_that_collected_garbage_while_lagging_agrees(
        history in histories(), applied in 0..20usize, collected in 0..24u64, ahead in 0..3u64,
    ) {
        let (whole, lagging) = (MemoryEngine::new(), MemoryEngine::new());
        buffered(&whole, history.concat());
        let (early, late) = history.split_at(applied.min(history.len()));
        buffered(&lagging, early.concat());
        collect(&lagging, collected);
        buffered(&lagging, late.concat());
        prop_assert_eq!(txn_sum(&whole, collected + ahead), txn_sum(&lagging, collected + ahead));
    }

    #[test]
    fn losing_or_changing_any_row_but_garbage_changes_the_checksum(
        history in histories(), safe_point in 0..24u64,
    ) {
        let engine = MemoryEngine::new();
        buffered(&engine, [history.concat(), prewritten(1)].concat());
        let before = txn_sum(&engine, safe_point);
        let range = KeyRange::txn_space().data_range();
        let rows = gc::visible_rows(&*engine.snapshot(), &range, ts(safe_point)).unwrap();
        prop_assert_eq!(before.rows, rows.len() as u64);
        for (cf, key, value) in rows {
            let mut changed = value.to_vec();
            *changed.last_mut().unwrap() ^= 1;
            let changed = Modify::Put(cf, key.clone(), changed.into());
            for damage in [changed, Modify::Delete(cf, key.clone())] {
                buffered(&engine, vec![damage]);
                prop_assert_ne!(txn_sum(&engine, safe_point), before);
            }
            buffered(&engine, vec![Modify::Put(cf, key, value)]);
        }
    }
}

#[test]
fn a_rocksdb_snapshot_keeps_its_checksum_through_compaction_and_removal() {
    let folder = tempfile::tempdir().unwrap();
    let rocks = RocksEngine::open(folder.path(), &RocksOptions::default()).unwrap();
    let memory = MemoryEngine::new();
    let history = (1..=60u8).flat_map(|ms| version(ms % 7, ms.into(), ms % SHAPES));
    let history: Vec<Modify> = history.chain(prewritten(1)).collect();
    buffered(&rocks, history.clone());
    buffered(&memory, history);
    let (expected, range) = (txn_sum(&memory, 50), KeyRange::txn_space());
    let pinned = rocks.snapshot();
    assert!(collect(&rocks, 50) > 0);
    assert_eq!(txn_sum(&rocks, 50), expected);
    assert_eq!(sum(&*pinned, &range, 50), expected);
    rocks.remove_range(&range.data_range(), Vec::new()).unwrap();
    assert_eq!(sum(&*pinned, &range, 50), expected);
}

#[test]
fn a_raw_checksum_covers_exactly_the_range() {
    let key = |name: &str| raw_key(0, name.as_bytes());
    let of = |rows: &[(&str, &'static str)]| {
        let engine = MemoryEngine::new();
        let put = |&(name, value)| Modify::Put(Cf::Default, key(name), Bytes::from(value));
        buffered(&engine, rows.iter().map(put).collect());
        sum(&*engine.snapshot(), &KeyRange::new(key("b"), key("d")), 0)
    };
    let plain = of(&[("b", "xy"), ("c", "z")]);
    assert_eq!(of(&[("a", "1"), ("b", "xy"), ("c", "z"), ("d", "2")]), plain);
    assert_ne!(of(&[("b", "z"), ("c", "xy")]).hash, plain.hash);
    assert_ne!(of(&[("bx", "y"), ("c", "z")]).hash, plain.hash);
}

#[test]
fn a_cancelled_scan_yields_no_partial_checksum() {
    let engine = MemoryEngine::new();
    buffered(&engine, [version(0, 1, 0), version(1, 2, 0)].concat());
    let found = checksum(&*engine.snapshot(), &KeyRange::txn_space(), ts(0), &|| true);
    assert_eq!(found.unwrap(), None);
}

#[test]
fn long_values_are_read_in_a_few_scans_whatever_garbage_lies_between_them() {
    let engine = MemoryEngine::new();
    let live = (0..=255).flat_map(|key| (200..210).flat_map(move |ms| version(key, ms, 1)));
    let garbage = (1..200).flat_map(|ms| version(7, ms, 1));
    buffered(&engine, live.chain(garbage).collect());
    let snapshot = CountingSnapshot::new(engine.snapshot());
    let found = sum(&snapshot, &KeyRange::txn_space(), 200);
    assert_eq!(found.rows, 2 * 2560);
    let reads = snapshot.gets.into_inner() + snapshot.scans.into_inner();
    assert_eq!(reads, 6, "locks, records, three batches, and one seek");
    assert_eq!(collect(&engine, 200), 199);
    assert_eq!(txn_sum(&engine, 200), found);
}
