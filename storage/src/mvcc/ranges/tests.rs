//! Compares the reader with point reads, on RocksDB, which has a cursor for long values.
use super::*;
use crate::engine::contract::buffered;
use crate::engine::counting::CountingSnapshot;
use crate::engine::rocks::{RocksEngine, RocksOptions};
use crate::engine::{KvEngine, Modify};
use crate::mvcc::WriteRecord;
use crate::mvcc::keys::versioned;
use crate::mvcc::view::get;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use troupe_types::key::{successor, txn_key};
use troupe_types::txn::{LockKind, TxnValue, WriteKind};

fn key(n: u8) -> Key {
    txn_key(0, &[n])
}

/// Key `n` has `n % 23` versions, at 10, 20 and so on. They are a mix of deletes, short and long values.
fn with_history(test: impl FnOnce(Arc<dyn KvSnapshot>)) {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let mut changes = Vec::new();
    for (n, version) in (0..100).flat_map(|n| (1..=n % 23).map(move |version| (n, version))) {
        let [start_ts, commit_ts] = [1, 0].map(|less| Timestamp(u64::from(version) * 10 - less));
        let (kind, short_value) = match (n + version) % 5 {
            0 => (WriteKind::Delete, None),
            1 => (WriteKind::Put, Some(Bytes::from(vec![n, version]))),
            _ => {
                let value = [n, version].repeat(200).into();
                changes.push(Modify::Put(Cf::Default, versioned(&key(n), start_ts), value));
                (WriteKind::Put, None)
            }
        };
        let (expires_at, protects_rollback, last_change) = Default::default();
        let record =
            WriteRecord { kind, start_ts, short_value, expires_at, protects_rollback, last_change };
        changes.push(Modify::Put(Cf::Write, versioned(&key(n), commit_ts), record.encode()));
    }
    buffered(&engine, changes);
    test(engine.snapshot());
}

fn source<'a>(snapshot: &'a dyn KvSnapshot, view: &'a ReadView) -> Source<'a> {
    Source { snapshot, view, unwritten_locks: &[], rejects_newer: false }
}

type Rows = Vec<(Vec<u8>, Vec<u8>, Timestamp)>;

/// Reads the keys 0 to 39, 46, 50 and 60 to 99, up to the first obstacle.
fn read(source: Source<'_>, reverse: bool, max_rows: usize) -> (Rows, Option<Obstacle>) {
    let single = |n| KeyRange::new(key(n), successor(&key(n)));
    let [low, high] = [0, 60].map(|n| KeyRange::new(key(n), key(n + 40)));
    let mut reader = RangeReader::new(vec![low, single(46), single(50), high], reverse, false);
    let mut rows = Vec::new();
    while !reader.is_at_end() && reader.obstacle.is_none() {
        reader.advance(source, max_rows).unwrap();
        assert!(reader.rows(0).len() <= max_rows);
        rows.extend(reader.rows(0).map(|it| (it.key.to_vec(), it.value.to_vec(), it.commit_ts)));
    }
    (rows, reader.take_obstacle())
}

/// Returns what [`read`] should return before it reaches the key `end`.
fn expected(source: Source<'_>, reverse: bool, end: Option<u8>) -> Rows {
    let mut keys = Vec::from_iter((0..40).chain([46, 50]).chain(60..100));
    if reverse {
        keys.reverse();
    }
    let row = |n| match get(source.snapshot, &key(n), source.view, false).unwrap() {
        TxnValue::Row(row) => row.map(|it| (it.key.to_vec(), it.value.to_vec(), it.commit_ts)),
        TxnValue::Locked(lock) => panic!("{lock:?}"),
    };
    keys.into_iter().take_while(|n| Some(*n) != end).filter_map(row).collect()
}

#[test]
fn batches_of_any_size_equal_point_reads() {
    with_history(|snapshot| {
        for view in [5, 10, 35, 190, 999].map(|ts| ReadView::at(Timestamp(ts))) {
            let source = source(&*snapshot, &view);
            for (reverse, rows) in [1, 7, 999].into_iter().flat_map(|it| [(false, it), (true, it)])
            {
                assert_eq!(read(source, reverse, rows), (expected(source, reverse, None), None));
            }
        }
    });
}

#[test]
fn long_values_need_no_get_each() {
    with_history(|snapshot| {
        let (counted, view) = (CountingSnapshot::new(snapshot), ReadView::at(Timestamp(999)));
        let (rows, _) = read(source(&counted, &view), false, 999);
        assert!(rows.iter().filter(|it| it.1.len() == 400).count() > 40);
        assert!(counted.gets.load(Relaxed) < 10);
    });
}

#[test]
fn a_lock_that_is_being_written_ends_the_batch_if_it_is_in_a_range() {
    let lock = |n| LockInfo {
        key: key(n),
        primary: key(n),
        start_ts: Timestamp(500),
        kind: LockKind::Put,
        ttl_ms: 0,
        txn_size: 0,
        for_update_ts: Timestamp::ZERO,
        min_commit_ts: Timestamp::ZERO,
        use_async_commit: true,
        secondaries: Vec::new(),
    };
    with_history(|snapshot| {
        let (view, locks) = (ReadView::at(Timestamp(999)), [40, 46, 70, 72, 100].map(lock));
        let source = Source { unwritten_locks: &locks, ..source(&*snapshot, &view) };
        for (reverse, end) in [(false, 46), (true, 72)] {
            let obstacle = Some(Obstacle::Lock(lock(end).into()));
            assert_eq!(read(source, reverse, 99), (expected(source, reverse, Some(end)), obstacle));
        }
    });
}

#[test]
fn a_newer_put_or_delete_can_be_an_obstacle() {
    with_history(|snapshot| {
        let view = ReadView::at(Timestamp(190));
        let source = Source { rejects_newer: true, ..source(&*snapshot, &view) };
        for (reverse, end, ts) in [(false, 20, 200), (true, 91, 220)] {
            let (start_ts, commit_ts) = (Timestamp(ts - 1), Timestamp(ts));
            let obstacle = Some(Obstacle::Newer { key: key(end), start_ts, commit_ts });
            assert_eq!(read(source, reverse, 7), (expected(source, reverse, Some(end)), obstacle));
        }
    });
}

#[test]
fn a_scan_is_dated_unless_it_knows_that_no_version_is_newer() {
    with_history(|snapshot| {
        let is_dated = |end: Key, ts, reverse| {
            let mut reader = RangeReader::new(vec![KeyRange::new(key(18), end)], reverse, false);
            reader.advance(source(&*snapshot, &ReadView::at(Timestamp(ts))), 99).unwrap();
            reader.is_dated()
        };
        assert!(!is_dated(key(21), 200, false));
        assert!(is_dated(key(21), 199, false));
        assert!(is_dated(key(21), 999, true));
        assert!(is_dated(successor(&key(18)), 999, false));
    });
}
