//! Tests that dropped ranges give their space back, and that debt is reported before a stall.
use super::*;
use crate::region_state::dropped_row;

fn drop_rows(engine: &RocksEngine, from: &Bytes, to: &Bytes) {
    let rows = KeyRange::new(from.clone(), to.clone());
    buffered(engine, vec![dropped_row(&rows), Modify::DeleteRange(Cf::Default, rows)]);
}

/// Collects until no range waits. Returns the remaining size of the rows in MiB.
fn freed(engine: &RocksEngine) -> u64 {
    while engine.dropped_ranges().unwrap() > 0 {
        engine.collect_garbage().unwrap();
    }
    assert_eq!(engine.property(properties::BACKGROUND_ERRORS).unwrap(), 0, "the disk filled up");
    engine.property_sum(properties::LIVE_SST_FILES_SIZE).unwrap() / MIB
}

#[test]
fn a_dropped_range_waits_for_older_snapshots_and_is_freed_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let (engine, keys) = settled(folder.path());
    let older = engine.snapshot();
    drop_rows(&engine, &keys[1_000], &keys[15_000]);
    engine.write(rows(5_000, 500), Durability::Synced).unwrap();
    engine.collect_garbage().unwrap();
    assert!(older.get(Cf::Default, &keys[9_000]).unwrap().is_some());
    assert_eq!(engine.dropped_ranges().unwrap(), 1);
    let options = engine.options.clone();
    drop((older, engine));
    let engine = RocksEngine::open(&folder.path().join("kv"), &options).unwrap();
    assert_eq!(freed(&engine), 2);
    let has = |at: usize| engine.get(Cf::Default, &keys[at]).unwrap().is_some();
    assert_eq!([999, 1_000, 5_000, 14_999, 15_000].map(has), [true, false, true, false, true]);
}

#[test]
fn small_dropped_ranges_are_compacted_only_together() {
    let folder = tempfile::tempdir().unwrap();
    let (engine, keys) = settled(folder.path());
    drop_rows(&engine, &keys[0], &keys[100]);
    assert_eq!(freed(&engine), 15);
    assert!(engine.get_persisted(Cf::Default, &keys[0]).unwrap().is_some(), "not even a flush");
    (1..120).for_each(|at| drop_rows(&engine, &keys[at * 100], &keys[at * 100 + 95]));
    assert_eq!(freed(&engine), 4);
}

#[test]
fn a_dropped_range_is_freed_on_a_full_disk() {
    let Some(folder) = child_dir() else {
        return run_in_small_disk("dropped::a_dropped_range_is_freed_on_a_full_disk");
    };
    let (engine, keys) = settled(&folder);
    leave_free(&folder, 6 * MIB);
    engine.adapt_to_disk().unwrap();
    drop_rows(&engine, &keys[0], &keys[14_500]);
    assert_eq!(freed(&engine), 1);
}

#[test]
fn debt_grows_with_level_0() {
    let folder = tempfile::tempdir().unwrap();
    let engine =
        RocksEngine::open_with(folder.path(), &small(), &Encryption::default(), false).unwrap();
    (0..16).for_each(|_| engine.write(rows(0, 1), Durability::Synced).unwrap());
    assert_eq!(engine.debt_percent().unwrap(), 80);
    engine.db.compact_range_cf(engine.cf(Cf::Default), None::<&[u8]>, None::<&[u8]>);
    assert_eq!(engine.debt_percent().unwrap(), 0);
}
