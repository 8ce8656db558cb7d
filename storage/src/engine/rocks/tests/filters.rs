//! Tests that filters keep the cost of a read flat, and never hide a row.
use super::*;
use crate::mvcc::Reader;
use crate::mvcc::keys::Ordered;
use rocksdb::{PerfContext, PerfMetric, PerfStatsLevel};
use std::ops::ControlFlow;
use troupe_types::key::txn_key;

const KEYS: u64 = 9000;

/// Opens an engine whose cache is too small for the filters of its files.
fn open_at(path: &Path) -> RocksEngine {
    let options = RocksOptions { block_cache_bytes: 64 << 10, ..RocksOptions::default() };
    RocksEngine::open(path, &options).unwrap()
}

fn key(number: u64) -> Ordered {
    Ordered::of(&txn_key(0, format!("{number:08}").as_bytes()))
}

/// Writes a file with a version of each of `keys` at each of `timestamps`.
fn write_file(engine: &RocksEngine, keys: impl Iterator<Item = u64>, timestamps: &[u64]) {
    let rows = keys.flat_map(|n| timestamps.iter().map(move |ts| key(n).at(Timestamp(*ts))));
    buffered(engine, rows.map(|row| Modify::Put(Cf::Write, row, Bytes::new())).collect());
    engine.make_durable().unwrap();
}

fn versions(snapshot: &dyn KvSnapshot, number: u64, newest: u64) -> Result<Vec<u64>, StorageError> {
    let mut found = Vec::new();
    Reader::new(snapshot).versions(&key(number), Timestamp(newest), &mut |ts, _| {
        found.push(ts.get());
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

pub(in crate::engine::rocks) fn count(metric: PerfMetric, work: impl FnOnce()) -> u64 {
    rocksdb::perf::set_perf_stats(PerfStatsLevel::EnableCount);
    let mut perf = PerfContext::default();
    perf.reset();
    work();
    perf.metric(metric)
}

fn compact(engine: &RocksEngine, cf: Cf) {
    engine.db.compact_range_cf(engine.cf(cf), None::<&[u8]>, None::<&[u8]>);
}

/// Writes numbered rows into two overlapping files, and merges those into a new one below level 0.
fn write_and_compact(engine: &RocksEngine, rows: u32, key_bytes: usize) {
    for first in 0..2 {
        let row = |n| put(Cf::Default, &format!("{n:0key_bytes$}"), "v");
        buffered(engine, (first..rows).step_by(2).map(row).collect());
        engine.make_durable().unwrap();
    }
    compact(engine, Cf::Default);
}

/// Regression test: once the filters outgrew the cache, each get read a whole one.
#[test]
fn an_uncached_get_reads_only_part_of_a_filter() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    write_and_compact(&engine, 100_000, 8);
    let cached = engine.snapshot().in_memory().unwrap().get(Cf::Default, b"00050000");
    assert!(matches!(cached, Err(StorageError::NotInMemory)), "{cached:?}");
    let get = || assert!(engine.get(Cf::Default, b"00050000").unwrap().is_some());
    let bytes = count(PerfMetric::BlockReadByte, get);
    assert!((1..32 << 10).contains(&bytes), "read {bytes} bytes");
}

#[test]
fn compacted_files_pin_no_memory() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    write_and_compact(&engine, 2000, 4096);
    // The compaction's inputs are released in the background.
    drop(engine);
    let engine = open_at(dir.path());
    let pinned = engine.property(properties::BLOCK_CACHE_PINNED_USAGE).unwrap();
    assert!(pinned < 64 << 10, "{pinned} bytes are pinned");
}

/// Regression test: reading a key's versions read a block from every file whose range covered it.
#[test]
fn reading_versions_skips_the_files_that_lack_the_key() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (source, target) = (open_at(dirs[0].path()), open_at(dirs[1].path()));
    write_file(&source, (0..KEYS).step_by(2), &[5]);
    let all = KeyRange::prefix(b"x");
    let files = source.export(&*source.snapshot(), &all, dirs[2].path()).unwrap();
    target.replace_range(&all, &files).unwrap();
    for snapshot in [source.snapshot(), target.snapshot()] {
        let read = |n| assert_eq!(versions(&*snapshot, n, 9).unwrap().len() as u64, 1 - n % 2);
        let skipped = count(PerfMetric::BloomSstMissCount, || (0..200).for_each(read));
        assert!(skipped > 90, "the filter ruled out {skipped} of 100 absent keys");
    }
}

#[test]
fn filters_hide_no_version_before_or_after_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    write_file(&engine, (0..KEYS).step_by(3), &[2]);
    write_file(&engine, (0..KEYS).step_by(2), &[4, 6]);
    let deleted = KeyRange::new(key(100).bytes().clone(), key(200).bytes().clone());
    buffered(&engine, vec![Modify::DeleteRange(Cf::Write, deleted)]);
    write_file(&engine, (0..KEYS).step_by(5), &[8]);
    let expected = |n: u64, newest| -> Vec<u64> {
        let all = [(5, 8), (2, 6), (2, 4), (3, 2)].into_iter().filter(|it| n.is_multiple_of(it.0));
        let is_live = |ts| ts == 8 || !(100..200).contains(&n);
        all.map(|it| it.1).filter(|ts| *ts <= newest && is_live(*ts)).collect()
    };
    let check = || {
        let snapshot = engine.snapshot();
        for (n, newest) in (0..KEYS).flat_map(|n| [(n, 9), (n, 5)]) {
            match versions(&*snapshot.in_memory().unwrap(), n, newest) {
                Err(StorageError::NotInMemory) => {}
                found => assert_eq!(found.unwrap(), expected(n, newest), "key {n}"),
            }
            assert_eq!(versions(&*snapshot, n, newest).unwrap(), expected(n, newest), "key {n}");
        }
        for (n, ts) in (0..KEYS).flat_map(|n| [(n, 2), (n, 4)]) {
            let found = snapshot.get(Cf::Write, &key(n).at(Timestamp(ts))).unwrap();
            assert_eq!(found.is_some(), expected(n, 9).contains(&ts), "key {n} at {ts}");
        }
        // No file has the first or last key of this range.
        let rest = KeyRange::new(key(1).at(Timestamp(9)), key(KEYS).at(Timestamp(9)));
        let rows: usize = (1..KEYS).map(|n| expected(n, 9).len()).sum();
        for reverse in [false, true] {
            assert_eq!(scan(&*snapshot, Cf::Write, &rest, reverse).len(), rows);
        }
    };
    check();
    compact(&engine, Cf::Write);
    check();
}
