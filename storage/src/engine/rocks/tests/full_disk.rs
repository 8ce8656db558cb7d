//! Tests RocksDB on a full file system, using a small private tmpfs for each test.
use super::*;
use crate::engine::rocks::stalls::{
    Levels, concurrent_compactions, largest_compaction, next_compaction,
};
use crate::failure::tests::{CHILD, child_dir};
use crate::mvcc::WriteRecord;
use crate::space::space_of;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use troupe_types::key::{encode_ordered, txn_key};
use troupe_types::txn::WriteKind;
use troupe_types::{KeyRange, Timestamp};

#[cfg(not(foreign_rocksdb))]
mod blobs;
mod dropped;

const MODULE: &str = "engine::rocks::tests::full_disk";
/// Mounts a small private file system at `$0`, then runs the remaining arguments as a command.
const IN_SMALL_DISK: &str = "mount -t tmpfs -o size=48m none \"$0\" && exec \"$@\"";

/// Reruns the test `name` in a child process with a 48 MiB disk.
fn run_in_small_disk(name: &str) {
    let folder = tempfile::tempdir().unwrap();
    let may_mount = Command::new("unshare").args(["-m", "true"]).output();
    let flag = if may_mount.is_ok_and(|it| it.status.success()) { "-m" } else { "-rm" };
    let output = Command::new("unshare")
        .args([flag, "sh", "-c", IN_SMALL_DISK])
        .arg(folder.path())
        .arg(std::env::current_exe().unwrap())
        .args([&format!("{MODULE}::{name}"), "--exact", "--nocapture", "--test-threads=1"])
        .env(CHILD, folder.path())
        .output()
        .expect("unshare (from util-linux) is installed");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

/// Returns rows with incompressible 1 KiB values.
fn rows(from: u32, count: u32) -> WriteBatch {
    let mut random = u64::from(from) + 1;
    let mut byte = || {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        random.to_le_bytes()[3]
    };
    let mut row = |n: u32| {
        let value: Vec<u8> = (0..1024).map(|_| byte()).collect();
        Modify::Put(Cf::Default, format!("z{n:08}").into(), value.into())
    };
    WriteBatch { changes: (from..from + count).map(&mut row).collect() }
}

const MIB: u64 = 1 << 20;

fn levels(levels: &[(&str, i32, u64)]) -> Levels {
    levels.iter().map(|(cf, level, mib)| (((*cf).to_owned(), *level), mib * MIB)).collect()
}

/// Regression test: one small level 0 file above a large bottommost level was counted as compacting
/// that entire level, so compactions stopped whenever less space than that was free.
#[test]
fn level_0_is_merged_into_an_empty_level_above_a_large_one() {
    let next = |of: &[(&str, i32, u64)]| next_compaction(&levels(of)) / MIB;
    assert_eq!(next(&[("write", 0, 3), ("write", 6, 10_000)]), 3);
    assert_eq!(next(&[("write", 0, 3), ("write", 6, 200)]), 203);
    assert_eq!(next(&[("write", 0, 3), ("write", 1, 300), ("write", 6, 10_000)]), 303);
    assert_eq!(next(&[("default", 0, 5), ("write", 0, 3), ("write", 6, 200)]), 203);
    assert_eq!(next(&[("write", 6, 200)]), 0);
}

/// When level 0 is nearly empty, the next compaction is small but later ones are not.
#[test]
fn space_for_a_full_level_is_requested_before_level_0_grows() {
    let largest = |of: &[(&str, i32, u64)]| largest_compaction(&levels(of)) / MIB;
    assert_eq!(largest(&[("write", 0, 3), ("write", 5, 100), ("write", 6, 10_000)]), 259);
    assert_eq!(largest(&[("default", 0, 40), ("write", 6, 30)]), 40);
    assert_eq!(largest(&[("write", 0, 3), ("write", 1, 300), ("write", 6, 10_000)]), 303);
    assert_eq!(largest(&[]), 0);
}

/// Regression test: a flush on a full disk aborted the process, and so did every restart.
#[test]
fn a_full_disk_stalls_the_engine_until_space_is_freed() {
    let Some(folder) = child_dir() else {
        return run_in_small_disk("a_full_disk_stalls_the_engine_until_space_is_freed");
    };
    let engine = RocksEngine::open(&folder.join("kv"), &RocksOptions::default()).unwrap();
    engine.write(rows(0, 1000), Durability::Synced).unwrap();
    fill(&folder.join("ballast"));
    engine.write(rows(1000, 4000), Durability::Buffered).unwrap();
    for _ in 0..3 {
        let refused = engine.make_durable();
        assert!(matches!(refused, Err(StorageError::DiskFull)), "{refused:?}");
        engine.health().unwrap();
    }
    assert!(engine.get(Cf::Default, b"z00004999").unwrap().is_some(), "reads still work");
    std::thread::scope(|scope| {
        let write = scope.spawn(|| engine.write(rows(5000, 10), Durability::Buffered));
        std::thread::sleep(Duration::from_secs(1));
        assert!(!write.is_finished(), "a write waits for free space");
        std::fs::remove_file(folder.join("ballast")).unwrap();
        write.join().unwrap().unwrap();
    });
    engine.make_durable().unwrap();
    engine.health().unwrap();
    drop(engine);
    let engine = RocksEngine::open(&folder.join("kv"), &RocksOptions::default()).unwrap();
    for n in [0, 999, 1000, 4999, 5009] {
        let key = format!("z{n:08}");
        assert!(engine.get(Cf::Default, key.as_bytes()).unwrap().is_some(), "{key}");
    }
}

/// Regression test: files that could not be compacted piled up until RocksDB stopped writes at 36.
#[test]
fn deletes_succeed_without_space_to_compact() {
    let Some(folder) = child_dir() else {
        return run_in_small_disk("deletes_succeed_without_space_to_compact");
    };
    // After a flush runs out of space, RocksDB resumes only once a whole memtable fits.
    let options = RocksOptions {
        write_buffer_bytes: 1 << 20,
        total_write_buffer_bytes: 4 << 20,
        ..RocksOptions::default()
    };
    let engine = RocksEngine::open(&folder.join("kv"), &options).unwrap();
    engine.write(rows(0, 8_000), Durability::Synced).unwrap();
    let ballast = folder.join("ballast");
    fill(&ballast);
    let size = ballast.metadata().unwrap().len();
    std::fs::OpenOptions::new()
        .write(true)
        .open(&ballast)
        .unwrap()
        .set_len(size - (4 << 20))
        .unwrap();
    let delete = |engine: &RocksEngine, n: u32| {
        let key = format!("z{n:08}");
        let delete = WriteBatch { changes: vec![Modify::Delete(Cf::Default, key.into())] };
        engine.write(delete, Durability::Synced).unwrap();
    };
    (0..40).for_each(|n| delete(&engine, n));
    // With 40 files in level 0, the default limits would block all writes after a restart.
    drop(engine);
    let engine = RocksEngine::open(&folder.join("kv"), &options).unwrap();
    (40..45).for_each(|n| delete(&engine, n));
    assert!(*engine.stalls_lifted.lock());
    assert!(engine.adapt_to_disk().unwrap() > 8 << 20, "the engine requests space to compact");
    // Level 0 is compacted once space is available.
    std::fs::remove_file(ballast).unwrap();
    let level0_files = || {
        engine.adapt_to_disk().unwrap();
        let figures = engine.health().unwrap();
        figures.into_iter().find(|(name, _)| *name == "level0_files").unwrap().1
    };
    for _ in 0..300 {
        if level0_files() < 20 {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("{} files in level 0", level0_files());
}

/// Regression test: a race between threads that disagreed on whether the disk was full disabled
/// compactions permanently for some column families.
#[test]
fn concurrent_disk_checks_keep_the_limits_consistent() {
    let Some(folder) = child_dir() else {
        return run_in_small_disk("concurrent_disk_checks_keep_the_limits_consistent");
    };
    let path = folder.join("kv");
    let engine = RocksEngine::open(&path, &RocksOptions::default()).unwrap();
    engine.write(rows(0, 8_000), Durability::Synced).unwrap();
    let ballast = std::fs::File::create(folder.join("ballast")).unwrap();
    let leave = |bytes| {
        ballast.set_len(0).unwrap();
        let (_, free) = space_of(&folder).unwrap();
        let flags = rustix::fs::FallocateFlags::empty();
        rustix::fs::fallocate(&ballast, flags, 0, free - bytes).unwrap();
    };
    for round in 0..200 {
        std::thread::scope(|scope| {
            for n in 0..12 {
                let engine = &engine;
                scope.spawn(move || {
                    std::thread::sleep(Duration::from_micros(n * 200));
                    engine.adapt_to_disk().unwrap();
                    engine.adapt_to_disk().unwrap();
                });
            }
            let (before, after) = if round % 2 == 0 { (4, 20) } else { (20, 4) };
            leave(before << 20);
            std::thread::sleep(Duration::from_millis(1));
            leave(after << 20);
        });
        let stopped = if *engine.stalls_lifted.lock() { Cf::ALL.len() } else { 0 };
        assert_eq!(without_compactions(&path), stopped);
    }
}

/// Returns records that put 1 KiB values at 10 ms and delete the first `deleted` of them at 20 ms.
fn versions(count: u32, deleted: usize) -> WriteBatch {
    let record = |row: &Bytes, kind, ms, short_value| {
        let key = [&encode_ordered(&txn_key(0, row))[..], &(!at(ms).get()).to_be_bytes()].concat();
        let (start_ts, expires_at, last_change) = (at(ms - 1), None, None);
        let protects_rollback = false;
        let record =
            WriteRecord { kind, start_ts, short_value, expires_at, protects_rollback, last_change };
        Modify::Put(Cf::Write, key.into(), record.encode())
    };
    let changes = rows(0, count).changes.into_iter().enumerate().flat_map(|(n, change)| {
        let Modify::Put(_, row, value) = change else { panic!("{change:?}") };
        let delete = (n < deleted).then(|| record(&row, WriteKind::Delete, 20, None));
        std::iter::once(record(&row, WriteKind::Put, 10, Some(value))).chain(delete)
    });
    WriteBatch { changes: changes.collect() }
}

fn at(ms: u64) -> Timestamp {
    Timestamp::compose(ms, 0)
}

/// Regression test: garbage collection repeatedly filled a nearly full disk, which blocked the Raft
/// log and made leaders step down.
#[test]
fn collecting_old_versions_does_not_fill_the_disk() {
    let Some(folder) = child_dir() else {
        return run_in_small_disk("collecting_old_versions_does_not_fill_the_disk");
    };
    let engine = RocksEngine::open(&folder.join("kv"), &RocksOptions::default()).unwrap();
    engine.write(versions(8_000, 10), Durability::Synced).unwrap();
    engine.make_durable().unwrap();
    let ballast = std::fs::File::create(folder.join("ballast")).unwrap();
    let free = || space_of(&folder).unwrap().1;
    let flags = rustix::fs::FallocateFlags::empty();
    rustix::fs::fallocate(&ballast, flags, 0, free() - (8 << 20)).unwrap();
    engine.set_gc_safe_point(at(30));
    let is_over = AtomicBool::new(false);
    let lowest = std::thread::scope(|scope| {
        let watch = scope.spawn(|| {
            let mut lowest = free();
            while !is_over.load(Ordering::Relaxed) {
                lowest = lowest.min(free());
            }
            lowest
        });
        engine.collect_garbage().unwrap();
        is_over.store(true, Ordering::Relaxed);
        watch.join().unwrap()
    });
    assert!(lowest > 4 << 20, "{lowest} bytes were free");
    ballast.set_len(0).unwrap();
    while engine.collect_garbage().unwrap().has_more {}
    let mut left = 0;
    let counted = engine.snapshot().scan(Cf::Write, &KeyRange::default(), false, &mut |_, _| {
        left += 1;
        ControlFlow::Continue(())
    });
    counted.unwrap();
    assert_eq!(left, 7_990, "old versions are collected once space is available");
}

/// Regression test: garbage collection stopped when free space fell below twice the size of the
/// files, although new values were still accepted.
#[test]
fn old_versions_are_collected_while_values_are_accepted() {
    let Some(folder) = child_dir() else {
        return run_in_small_disk("old_versions_are_collected_while_values_are_accepted");
    };
    let options = RocksOptions {
        write_buffer_bytes: 1 << 20,
        total_write_buffer_bytes: 4 << 20,
        ..RocksOptions::default()
    };
    let engine = RocksEngine::open(&folder.join("kv"), &options).unwrap();
    engine.write(versions(16_000, 16_000), Durability::Synced).unwrap();
    engine.make_durable().unwrap();
    let ballast = std::fs::File::create(folder.join("ballast")).unwrap();
    let free = space_of(&folder).unwrap().1;
    let leave = engine.adapt_to_disk().unwrap() + (1 << 20);
    rustix::fs::fallocate(&ballast, rustix::fs::FallocateFlags::empty(), 0, free - leave).unwrap();
    assert!(engine.adapt_to_disk().unwrap() <= space_of(&folder).unwrap().1, "values are accepted");
    engine.set_gc_safe_point(at(30));
    while engine.collect_garbage().unwrap().has_more {}
    assert!(engine.garbage.dropped() >= 16_000, "{} were collected", engine.garbage.dropped());
}

/// Opens an engine with 16 MiB of rows in the last level, and returns it with those rows' keys.
fn settled(folder: &Path) -> (RocksEngine, Vec<Bytes>) {
    let options = RocksOptions { write_buffer_bytes: MIB, ..RocksOptions::default() };
    let engine = RocksEngine::open(&folder.join("kv"), &options).unwrap();
    engine.write(rows(0, 16_000), Durability::Synced).unwrap();
    engine.db.compact_range_cf(engine.cf(Cf::Default), None::<&[u8]>, None::<&[u8]>);
    (engine, (0..16_000).map(|n| format!("z{n:08}").into()).collect())
}

fn delete_all<'a>(engine: &RocksEngine, keys: impl IntoIterator<Item = &'a Bytes>) {
    let changes = keys.into_iter().map(|key| Modify::Delete(Cf::Default, key.clone())).collect();
    engine.write(WriteBatch { changes }, Durability::Synced).unwrap();
}

fn leave_free(folder: &Path, bytes: u64) {
    let ballast = std::fs::File::create(folder.join("ballast")).unwrap();
    // A compaction may hold some of the space for a moment.
    let excess = (0..2000).find_map(|_| {
        let excess = space_of(folder).unwrap().1.checked_sub(bytes);
        if excess.is_none() {
            std::thread::sleep(Duration::from_millis(10));
        }
        excess
    });
    let excess = excess.expect("the disk has that much free space");
    rustix::fs::fallocate(&ballast, rustix::fs::FallocateFlags::empty(), 0, excess).unwrap();
}

/// Does what a Store does on a full disk. Returns the remaining size of the rows in MiB.
fn reclaim(engine: &RocksEngine) -> u64 {
    engine.adapt_to_disk().unwrap();
    // Each round adds to RocksDB's log, so spinning beside a compaction would fill the disk.
    let rounds = std::iter::repeat_with(|| engine.reclaim_space().unwrap()).take_while(|it| *it);
    assert!(rounds.count() < 100, "a round must wait for a running compaction");
    assert_eq!(engine.property(properties::BACKGROUND_ERRORS).unwrap(), 0, "the disk filled up");
    engine.property_sum(properties::LIVE_SST_FILES_SIZE).unwrap() / MIB
}

/// Regression test: the tombstones stayed in one small file, which triggers no compaction.
#[test]
fn deleted_rows_are_reclaimed_without_further_writes() {
    let Some(folder) = child_dir() else {
        return run_in_small_disk("deleted_rows_are_reclaimed_without_further_writes");
    };
    let (engine, keys) = settled(&folder);
    delete_all(&engine, keys.iter().step_by(2));
    let options = engine.options.clone();
    drop(engine);
    let engine = RocksEngine::open(&folder.join("kv"), &options).unwrap();
    leave_free(&folder, 22 * MIB);
    assert_eq!(reclaim(&engine), 7, "deletes are found after a restart");
    let range = KeyRange::new(keys[8_000].clone(), Bytes::new());
    let changes = vec![Modify::DeleteRange(Cf::Default, range)];
    engine.write(WriteBatch { changes }, Durability::Synced).unwrap();
    assert_eq!(reclaim(&engine), 3);
    assert!(engine.get(Cf::Default, &keys[7_999]).unwrap().is_some());
}

/// Regression test: a compaction required space for all of its input, even if that was all deleted.
#[test]
fn reclaiming_needs_space_only_for_the_surviving_rows() {
    let Some(folder) = child_dir() else {
        return run_in_small_disk("reclaiming_needs_space_only_for_the_surviving_rows");
    };
    let (engine, keys) = settled(&folder);
    leave_free(&folder, 6 * MIB);
    delete_all(&engine, &keys[..4_000]);
    assert_eq!(reclaim(&engine), 15, "the surviving rows do not fit");
    let snapshot = engine.snapshot();
    delete_all(&engine, &keys[4_000..14_500]);
    assert_eq!(reclaim(&engine), 15, "the rows that the snapshot sees do not fit");
    drop(snapshot);
    assert_eq!(reclaim(&engine), 1);
    assert!(engine.get(Cf::Default, &keys[14_500]).unwrap().is_some());
}

/// Regression test: with RocksDB's default limit, merging tombstones filled the disk repeatedly.
#[test]
fn a_compaction_is_limited_to_the_space_kept_free_for_it() {
    let folder = tempfile::tempdir().unwrap();
    let _engine = RocksEngine::open(folder.path(), &RocksOptions::default()).unwrap();
    let kept_free = largest_compaction(&levels(&[("default", 5, 1), ("default", 6, 10_000)]));
    let limit = format!("max_compaction_bytes={kept_free}\n");
    assert_eq!(latest_options(folder.path()).matches(&limit).count(), Cf::ALL.len());
}

#[test]
fn space_is_kept_free_for_all_compactions_that_can_run_at_once() {
    let needed = |max_background_jobs, of: &[(&str, i32, u64)]| {
        let options = RocksOptions { max_background_jobs, ..RocksOptions::default() };
        concurrent_compactions(&levels(of), options.compactions()) / MIB
    };
    let large = [("default", 0, 100), ("default", 6, 10_000)];
    assert_eq!([1, 2, 8].map(|jobs| needed(jobs, &large)), [356, 356, 356 + 5 * 256]);
    assert_eq!(needed(8, &[("default", 0, 10), ("write", 0, 20)]), 30);
    assert_eq!(needed(8, &[]), 0);
}

/// Counts the column families with compactions disabled in the latest options file.
fn without_compactions(path: &Path) -> usize {
    latest_options(path).matches("disable_auto_compactions=true").count()
}

fn latest_options(path: &Path) -> String {
    let files = std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let is_options = |path: &PathBuf| path.to_string_lossy().contains("OPTIONS-");
    let newest = files.filter(is_options).max().unwrap();
    std::fs::read_to_string(newest).unwrap()
}

/// Fills the file system to its last block.
fn fill(ballast: &PathBuf) {
    use std::io::Write;
    let mut file = std::fs::File::create(ballast).unwrap();
    for size in [1 << 20, 4096, 1] {
        while file.write(&vec![1; size]).is_ok_and(|written| written > 0) {}
    }
}
