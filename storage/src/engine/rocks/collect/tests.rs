//! Tests garbage collection by compactions that see only some of a key's records.
use super::super::RocksOptions;
use super::super::files::Replacing;
use super::*;
use crate::engine::{Durability, contract};
use crate::mvcc::WriteRecord;
use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions};
use std::ops::ControlFlow;
use troupe_types::UnixMillis;
use troupe_types::key::TXN_PREFIX;
use troupe_types::key::{encode_ordered, txn_key};
use troupe_types::txn::WriteKind;

mod costs;
mod model;

fn at(ms: u64) -> Timestamp {
    Timestamp::compose(ms, 0)
}

/// Returns a record for key `number`, committed at `ms`.
fn record(number: u32, kind: WriteKind, ms: u64) -> Modify {
    expiring(number, kind, ms, None)
}

fn expiring(number: u32, kind: WriteKind, ms: u64, expires_at: Option<UnixMillis>) -> Modify {
    let mut row = encode_ordered(&txn_key(0, &number.to_be_bytes())).to_vec();
    row.extend_from_slice(&(!at(ms).get()).to_be_bytes());
    let record = WriteRecord {
        kind,
        start_ts: at(ms - 1),
        short_value: (kind == WriteKind::Put).then(|| "value".into()),
        expires_at,
        protects_rollback: false,
        last_change: None,
    };
    Modify::Put(Cf::Write, row.into(), record.encode())
}

/// Sets `keys` at 10 ms and deletes them at 20 ms.
fn set_and_delete(engine: &RocksEngine, keys: std::ops::Range<u32>) {
    for (kind, ms) in [(WriteKind::Put, 10), (WriteKind::Delete, 20)] {
        let changes = keys.clone().map(|key| record(key, kind, ms)).collect();
        engine.write(WriteBatch { changes }, Durability::Buffered).unwrap();
    }
}

fn records_left(engine: &RocksEngine) -> usize {
    let mut count = 0;
    let counted = engine.snapshot().scan(Cf::Write, &KeyRange::default(), false, &mut |_, _| {
        count += 1;
        ControlFlow::Continue(())
    });
    counted.unwrap();
    count
}

fn open() -> (RocksEngine, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(&dir.path().join("kv"), &RocksOptions::default()).unwrap();
    (engine, dir)
}

/// Regression test: only 100,000 keys were queued for cleanup, and the rest stayed on disk.
#[test]
fn any_number_of_deleted_keys_is_collected() {
    let (engine, _dir) = open();
    set_and_delete(&engine, 0..150_000);
    engine.set_gc_safe_point(at(30));
    while engine.collect_garbage().unwrap().has_more {}
    assert_eq!(records_left(&engine), 0);
}

/// Regression test: values with a TTL counted as new, so an idle Store compacted them at every safe point.
#[test]
fn values_are_not_compacted_again_until_they_are_about_to_expire() {
    const DAY: u64 = 86_400_000;
    let (engine, _dir) = open();
    let put = |key| expiring(key, WriteKind::Put, 10, Some(UnixMillis(30 * DAY)));
    engine
        .write(WriteBatch { changes: (0..100).map(put).collect() }, Durability::Buffered)
        .unwrap();
    engine.make_durable().unwrap();
    let mut compactions = 0;
    for hour in 1..=30 * 24 {
        engine.set_gc_safe_point(at(hour * DAY / 24));
        while engine.collect_garbage().unwrap().has_more {}
        compactions += u32::from(engine.garbage.costs.read.swap(0, Ordering::Relaxed) > 0);
    }
    assert!(compactions < 12, "{compactions} compactions");
    assert_eq!(records_left(&engine), 0);
}

/// Regression test: each step listed all files twice, which blocks all reads meanwhile.
#[test]
fn a_pass_lists_the_files_once() {
    let (engine, _dir) = open();
    for first in [0, 1000, 2000, 3000] {
        set_and_delete(&engine, first..first + 1000);
        engine.make_durable().unwrap();
    }
    engine.set_gc_safe_point(at(30));
    while engine.collect_garbage().unwrap().has_more {}
    assert!(engine.listings.load(Ordering::Relaxed) == 1 || !engine.has_plenty_of_space());
    assert_eq!(records_left(&engine), 0);
}

/// Regression test: a delete was dropped as redundant before snapshot installation had ingested
/// the value it shadowed.
#[test]
fn nothing_is_removed_from_a_range_that_is_being_replaced() {
    let (engine, _dir) = open();
    set_and_delete(&engine, 0..10);
    engine.garbage.keys().add(KeyRange::prefix(&[TXN_PREFIX]));
    let range = KeyRange::txn_space().data_range();
    let replacing = Replacing::begin(&engine, &range);
    assert!(engine.clean(at(30)).unwrap());
    assert_eq!(records_left(&engine), 20);
    drop(replacing);
    assert!(!engine.clean(at(30)).unwrap());
    assert_eq!(records_left(&engine), 0);
}

/// B21 with partial compactions. Random flushes spread a key's records over several files, and
/// random ranges are compacted to random levels. A compaction thus sees some records, mixed with
/// dead rows and marks, while the records they shadow or are shadowed by are in other files.
#[test]
fn partial_compactions_never_drop_a_live_value() {
    let (engine, _dir) = open();
    let cf = || engine.cf(Cf::Write);
    let flush = || {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        engine.db.flush_cfs_opt(&Cf::ALL.map(|cf| engine.cf(cf)), &options).unwrap();
    };
    contract::assert_gc_preserves_reads(&engine, 12, &|random, row| {
        let level = i32::try_from(random / 8 % 5).unwrap();
        let (a, b) = (row(random / 40), row(random / 4000));
        let (from, to) = if a < b { (a, b) } else { (b, a) };
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        match random % 8 {
            0..=2 => {}
            3 | 4 => flush(),
            5 => {
                flush();
                options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
                engine.db.compact_range_cf_opt(cf(), Some(&from), Some(&to), &options);
            }
            6 => {
                flush();
                options.set_change_level(true);
                options.set_target_level(level);
                engine.db.compact_range_cf_opt(cf(), Some(&from), Some(&to), &options);
            }
            _ => {
                // Clean up the keys queued by earlier compactions.
                let _ = engine.clean(engine.garbage.safe_point()).unwrap();
            }
        }
    });
    assert!(engine.garbage.dropped() > 0, "something was collected");
}
