//! Tests that RocksDB meets the engine contract and always persists a prefix of the batches.
use super::super::contract::{self, buffered, put, range, scan};
use super::*;
use crate::region_state::{ApplyState, apply_key, read_apply_state, read_durable_apply_state};
use std::time::Duration;
use troupe_types::{LogIndex, RegionId, Term, codec};

mod encrypted;
pub(super) mod filters;
mod full_disk;
#[cfg(not(foreign_rocksdb))]
mod gaps;
mod sweep;
#[cfg(not(foreign_rocksdb))]
mod times;

const REGION: RegionId = RegionId(7);

fn small() -> RocksOptions {
    const KIB: u64 = 1024;
    RocksOptions {
        block_cache_bytes: 1024 * KIB,
        write_buffer_bytes: 64 * KIB,
        total_write_buffer_bytes: 1024 * KIB,
        export_file_bytes: 64 * KIB,
        ..RocksOptions::default()
    }
}

fn open() -> (RocksEngine, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (RocksEngine::open(&dir.path().join("kv"), &small()).unwrap(), dir)
}

contract::contract_tests!(open);

/// With small memtables, the contract's rows never stay in memory for long.
#[test]
fn a_survey_sees_large_memtables() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    contract::a_survey_follows_writes_and_deletes(&engine);
}

#[test]
fn a_survey_reads_a_fraction_of_a_large_range() {
    const ROWS: u64 = 50_000;
    let (engine, _dir) = open();
    let row = |n| put(Cf::Default, &format!("r/documents/{n:08}"), &"v".repeat(1000));
    buffered(&engine, (0..ROWS).map(row).collect());
    engine.make_durable().unwrap();
    rocksdb::perf::set_perf_stats(rocksdb::PerfStatsLevel::EnableCount);
    let mut perf = rocksdb::PerfContext::default();
    perf.reset();
    let size = engine.survey(&KeyRange::prefix(b"r")).unwrap().size();
    let read = perf.metric(rocksdb::PerfMetric::IterReadBytes);
    assert!(size.keys.abs_diff(ROWS) < ROWS / 10, "{size:?}");
    assert!((1..size.bytes / 4).contains(&read), "read {read} bytes");
}

#[test]
fn a_rough_survey_reads_little_and_notices_deleted_rows() {
    const ROWS: u64 = 60_000;
    let (engine, _dir) = open();
    let key = |n: u64| format!("r/documents/{n:08}");
    // The second half compresses far better than the first.
    let row = |n: u64| {
        let word = |i: u64| (n * 125 + i).wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
        let mut value: Vec<u8> = (0..if n < ROWS / 2 { 60 } else { 20 }).flat_map(word).collect();
        value.resize(1000, 0);
        Modify::Put(Cf::Default, key(n).into(), value.into())
    };
    buffered(&engine, (0..ROWS).map(row).collect());
    engine.make_durable().unwrap();
    rocksdb::perf::set_perf_stats(rocksdb::PerfStatsLevel::EnableCount);
    let mut perf = rocksdb::PerfContext::default();
    perf.reset();
    let size = || engine.survey_roughly(&KeyRange::prefix(b"r")).unwrap().size();
    let (all, read) = (size(), perf.metric(rocksdb::PerfMetric::IterReadBytes));
    assert!(all.keys.abs_diff(ROWS) < ROWS / 7, "{all:?}");
    assert!((1..all.bytes / 100).contains(&read), "read {read} bytes");

    buffered(&engine, vec![Modify::DeleteRange(Cf::Default, range(&key(500), "s"))]);
    assert_eq!(size().keys, 500);
}

/// Simulates applying entry `index`: writes a row to two column families, and the applied index.
fn apply(engine: &RocksEngine, index: u64) {
    let key = format!("{index:06}");
    let state = ApplyState { applied: LogIndex(index), applied_term: Term(1), halted: None };
    let value = "v".repeat(100);
    let changes = vec![
        put(Cf::Default, &key, &value),
        put(Cf::Write, &key, &value),
        Modify::Put(Cf::Raft, apply_key(REGION), codec::encode(&state).into()),
    ];
    buffered(engine, changes);
}

/// Waits for all flushes and compactions to finish.
fn settle(engine: &RocksEngine) {
    let busy = [
        properties::NUM_RUNNING_FLUSHES,
        properties::MEM_TABLE_FLUSH_PENDING,
        properties::NUM_RUNNING_COMPACTIONS,
        properties::COMPACTION_PENDING,
    ];
    for _ in 0..1000 {
        if busy.iter().all(|name| engine.property_sum(name).unwrap() == 0) {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("RocksDB is still busy after ten seconds");
}

fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for file in std::fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// Simulates a killed process by opening a copy of the live database's files.
fn crash_image(engine: &RocksEngine, dir: &Path) -> RocksEngine {
    settle(engine);
    copy_files(&dir.join("kv"), &dir.join("image"));
    RocksEngine::open(&dir.join("image"), &small()).unwrap()
}

fn assert_holds_exactly(engine: &RocksEngine, applied: u64) {
    let state = read_apply_state(engine, REGION).unwrap().unwrap();
    assert_eq!(state.applied, LogIndex(applied));
    for cf in [Cf::Default, Cf::Write] {
        let rows = scan(&*engine.snapshot(), cf, &range("", ""), false);
        let keys: Vec<_> = rows.into_iter().map(|(key, _)| key).collect();
        let expected: Vec<_> = (1..=applied).map(|i| Bytes::from(format!("{i:06}"))).collect();
        assert_eq!(keys, expected, "{cf:?}");
    }
}

#[test]
fn a_killed_process_leaves_what_was_flushed_and_nothing_else() {
    let (engine, dir) = open();
    (1..=50).for_each(|index| apply(&engine, index));
    engine.make_durable().unwrap();
    (51..=80).for_each(|index| apply(&engine, index));
    let durable = read_durable_apply_state(&engine, REGION).unwrap().unwrap();
    assert_eq!(durable.applied, LogIndex(50));
    assert_holds_exactly(&engine, 80);
    assert_holds_exactly(&crash_image(&engine, dir.path()), 50);
}

#[test]
fn background_flushes_keep_all_column_families_in_step() {
    const APPLIED: u64 = 1500;
    let (engine, dir) = open();
    (1..=APPLIED).for_each(|index| apply(&engine, index));
    settle(&engine);
    let durable = read_durable_apply_state(&engine, REGION).unwrap().unwrap().applied;
    assert!(durable > LogIndex(0) && durable < LogIndex(APPLIED), "flushed up to {durable}");
    assert_holds_exactly(&crash_image(&engine, dir.path()), durable.get());
}

#[test]
fn a_closed_database_has_lost_nothing() {
    let (engine, dir) = open();
    (1..=20).for_each(|index| apply(&engine, index));
    drop(engine);
    let again = RocksEngine::open(&dir.path().join("kv"), &small()).unwrap();
    assert_holds_exactly(&again, 20);
}

#[test]
fn a_snapshot_keeps_its_database_alive() {
    let (engine, _dir) = open();
    apply(&engine, 1);
    let snapshot = engine.snapshot();
    drop(engine);
    assert!(snapshot.get(Cf::Default, b"000001").unwrap().is_some());
}

#[test]
fn a_database_cannot_be_opened_twice() {
    let (_engine, dir) = open();
    let again = RocksEngine::open(&dir.path().join("kv"), &small());
    assert!(matches!(again, Err(StorageError::Engine(_))));
}

#[test]
fn a_large_range_becomes_several_files_and_leaves_its_neighbours() {
    const ROWS: u32 = 4000;
    let (from, dir) = open();
    let (to, _other) = open();
    let row = |i: u32, value: &str| put(Cf::Default, &format!("k{i:06}"), value);
    // Use incompressible values to reach the file size limit.
    let noise = |i: u32| {
        (0..16)
            .map(|n| format!("{:08x}", crc32c::crc32c(&[n, i as u8, (i >> 8) as u8])))
            .collect::<String>()
    };
    buffered(&from, (0..ROWS).map(|i| row(i, &noise(i))).collect());
    let part = range("k000100", "k003900");
    let files = from.export(&*from.snapshot(), &part, dir.path()).unwrap();
    assert!(files.len() > 1, "{} files", files.len());
    assert_eq!(files.iter().map(|file| file.meta.keys).sum::<u64>(), 3800);
    // Move the target's rows to deeper levels, where whole files are dropped.
    buffered(&to, (0..=ROWS).map(|i| row(i, "old")).collect());
    to.make_durable().unwrap();
    to.db.compact_range_cf(to.cf(Cf::Default), None::<&[u8]>, None::<&[u8]>);
    to.replace_range(&part, &files).unwrap();
    let rows = scan(&*to.snapshot(), Cf::Default, &range("", ""), false);
    assert_eq!(rows.len(), ROWS as usize + 1);
    for (i, (key, value)) in (0..).zip(&rows) {
        assert_eq!(key, format!("k{i:06}").as_bytes());
        let expected = if (100..3900).contains(&i) { noise(i) } else { "old".to_owned() };
        assert_eq!(value, expected.as_bytes(), "row {i}");
    }
    assert!(to.approximate_bytes(&part) > 0);
}

#[test]
fn a_file_that_ends_at_the_bound_is_not_dropped() {
    let (engine, _dir) = open();
    // One file whose last key is the first one of the next Region.
    buffered(&engine, vec![put(Cf::Default, "b", "mine"), put(Cf::Default, "d", "neighbour")]);
    engine.make_durable().unwrap();
    engine.db.compact_range_cf(engine.cf(Cf::Default), None::<&[u8]>, None::<&[u8]>);
    engine.replace_range(&range("a", "d"), &[]).unwrap();
    assert_eq!(engine.get(Cf::Default, b"b").unwrap(), None);
    assert_eq!(engine.get(Cf::Default, b"d").unwrap(), Some("neighbour".into()));
}

/// Returns an engine with automatic compactions disabled and `rows` rows, starting at `k000000`,
/// in the bottommost level.
fn filled(rows: u32) -> (RocksEngine, tempfile::TempDir) {
    let (engine, dir) = open();
    let row = |i| put(Cf::Default, &format!("k{i:06}"), "old");
    buffered(&engine, (0..rows).map(row).collect());
    engine.make_durable().unwrap();
    let default = engine.cf(Cf::Default);
    engine.db.compact_range_cf(default, None::<&[u8]>, None::<&[u8]>);
    engine.db.set_options_cf(default, &[("disable_auto_compactions", "true")]).unwrap();
    (engine, dir)
}

/// Regression test: after a Region's rows were deleted individually, dropping the files with the
/// tombstones resurrected the rows from a deeper file that overlapped the neighbouring Regions.
#[test]
fn rows_that_were_deleted_one_by_one_stay_deleted() {
    let (engine, dir) = filled(20_000);
    let (default, key) = (engine.cf(Cf::Default), |i: u32| format!("k{i:06}"));
    // Shrink the levels so that one above the bottommost is used.
    let levels = [("max_bytes_for_level_base", "1024"), ("max_bytes_for_level_multiplier", "1000")];
    engine.db.set_options_cf(default, &levels).unwrap();
    buffered(&engine, vec![put(Cf::Default, "a", "1")]);
    engine.make_durable().unwrap();
    let (deletes, options) = (
        dir.path().join("deletes"),
        options::sst_file(Cf::Default, &Encryption::default()).unwrap(),
    );
    let mut writer = rocksdb::SstFileWriter::create(&options);
    writer.open(&deletes).unwrap();
    (5_000..15_000).for_each(|i| writer.delete(key(i)).unwrap());
    writer.finish().unwrap();
    engine.db.ingest_external_file_cf(default, vec![&deletes]).unwrap();
    assert_eq!(level0(&engine), 1, "the deletes are below level 0");

    engine.replace_range(&range("k005000", "k015000"), &[]).unwrap();
    let rows = scan(&*engine.snapshot(), Cf::Default, &range("k", "l"), false);
    assert_eq!(rows.len(), 10_000);
}

/// Regression test: after replicas moved away, the disk stayed full until their files were
/// compacted.
#[test]
fn removing_a_range_frees_its_space_immediately() {
    let (engine, _dir) = filled(20_000);
    let bytes = || engine.property_sum(properties::LIVE_SST_FILES_SIZE).unwrap();
    let before = bytes();
    engine.remove_range(&range("k", "l"), Vec::new()).unwrap();
    assert!(bytes() < before / 4, "{before} bytes before, {} after", bytes());
}

/// Regression test: every removal listed all files, which blocks all reads meanwhile.
#[test]
fn a_small_range_is_freed_without_listing_all_files() {
    let (engine, _dir) = open();
    for key in ["a", "b"] {
        buffered(&engine, vec![put(Cf::Default, key, "value")]);
        engine.db.compact_range_cf(engine.cf(Cf::Default), Some(key), Some(key));
    }
    engine.remove_range(&range("a", "b"), Vec::new()).unwrap();
    assert!(engine.listings.load(Ordering::Relaxed) == 0 || !engine.has_plenty_of_space());
    // The tombstone among the locks leaves level 0 in the background, at any moment.
    let is_old = |file: &LiveFile| file.column_family_name == Cf::Default.name() && file.level > 0;
    let files = engine.list_files().unwrap().into_iter().filter(is_old);
    assert_eq!(files.filter_map(|file| file.start_key).collect::<Vec<_>>(), [b"b"]);
    assert!(engine.get(Cf::Default, b"b").unwrap().is_some(), "the end of a range is excluded");
}

/// Regression test: moving a replica flushed three times just to check for a full disk.
#[test]
fn checking_for_space_flushes_only_if_space_is_short() {
    let (engine, _dir) = open();
    buffered(&engine, vec![put(Cf::Default, "a", "value")]);
    engine.check_free_space().unwrap();
    let is_flushed = engine.get_persisted(Cf::Default, b"a").unwrap().is_some();
    assert_eq!(is_flushed, !engine.has_plenty_of_space());
}

/// Regression test: every new replica flushed once more, although it had no old rows to delete.
#[test]
fn a_snapshot_of_an_unused_range_does_not_flush() {
    let (engine, dir) = open();
    let (source, _source_dir) = open();
    buffered(&source, vec![put(Cf::Default, "k1", "new")]);
    let files = source.export(&*source.snapshot(), &range("k", "l"), dir.path()).unwrap();
    buffered(&engine, vec![put(Cf::Default, "a", "before"), put(Cf::Default, "z", "after")]);
    engine.replace_range(&range("k", "l"), &files).unwrap();
    assert!(engine.get_persisted(Cf::Default, b"k1").unwrap().is_some());
    assert!(engine.get_persisted(Cf::Default, b"a").unwrap().is_none());
}

/// Exports `rows` rows, starting at `k000000`, as a snapshot with many files.
fn many_files(rows: u32, dir: &Path) -> Vec<ExportedFile> {
    let (from, _dir) = open();
    let noise = |i: u32| (0..32).map(move |n| crc32c::crc32c(&[n, i as u8, (i >> 8) as u8]));
    let value = |i| noise(i).map(|word| format!("{word:08x}")).collect::<String>();
    let row = |i| put(Cf::Default, &format!("k{i:06}"), &value(i));
    buffered(&from, (0..rows).map(row).collect());
    let files = from.export(&*from.snapshot(), &range("k", "l"), dir).unwrap();
    assert!(files.len() > 36, "{} files are too few to stop writes", files.len());
    files
}

/// Regression test: every table file stayed open, so a large Store ran out of file descriptors.
#[test]
fn the_number_of_open_files_is_limited() {
    let dir = tempfile::tempdir().unwrap();
    let (path, options) = (dir.path().join("kv"), RocksOptions { max_open_files: 40, ..small() });
    let engine = RocksEngine::open(&path, &options).unwrap();
    engine.replace_range(&range("k", "l"), &many_files(60_000, dir.path())).unwrap();
    assert_eq!(scan(&*engine.snapshot(), Cf::Default, &range("", ""), false).len(), 60_000);
    let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let open = open.filter_map(|it| std::fs::read_link(it.path()).ok());
    let (open, all) =
        (open.filter(|it| it.starts_with(&path)).count(), engine.db.live_files().unwrap().len());
    assert!(open <= 40 && all > 100, "{open} of {all} files are open");
}

fn level0(engine: &RocksEngine) -> u64 {
    let name = properties::num_files_at_level(0);
    engine.db.property_int_value_cf(engine.cf(Cf::Default), name).unwrap().unwrap()
}

/// Regression test: all snapshot files landed in level 0, above the tombstone for the old rows.
/// RocksDB throttles all writes to the Store at 20 level 0 files and stops them at 36.
#[test]
fn a_snapshot_over_old_rows_does_not_crowd_level_0() {
    const ROWS: u32 = 20_000;
    let (engine, dir) = filled(ROWS);
    let files = many_files(ROWS, dir.path());
    engine.replace_range(&range("k", "l"), &files).unwrap();
    assert_eq!(level0(&engine), 0);
    let rows = scan(&*engine.snapshot(), Cf::Default, &range("", ""), false);
    assert_eq!(rows.len(), ROWS as usize);
    assert!(rows.iter().all(|(_, value)| value != "old"));
}

/// Regression test: an installation dropped files that an earlier read still needed.
#[test]
fn a_view_from_before_a_snapshot_keeps_its_rows_and_does_not_crowd_level_0() {
    const ROWS: u32 = 20_000;
    let (engine, dir) = filled(ROWS);
    let files = many_files(ROWS, dir.path());
    let before = engine.snapshot();
    engine.replace_range(&range("k", "l"), &files).unwrap();
    assert!(level0(&engine) < 20, "{} files in level 0", level0(&engine));
    let rows = scan(&*before, Cf::Default, &range("", ""), false);
    assert_eq!(rows.len(), ROWS as usize);
    assert!(rows.iter().all(|(_, value)| value == "old"));
}

#[test]
fn health_reports_named_statistics() {
    let (engine, _dir) = open();
    apply(&engine, 1);
    let figures = engine.health().unwrap();
    let of = |name| figures.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
    assert_eq!(of("background_errors"), Some(0));
    assert_eq!(of("write_stopped"), Some(0));
    assert!(of("memtable_bytes") > Some(0));
}

/// The in-memory view is for threads that must not block on I/O.
#[test]
fn an_in_memory_view_reports_cache_misses() {
    let (engine, dir) = open();
    buffered(&engine, vec![put(Cf::Default, "a", "1"), put(Cf::Default, "b", "2")]);
    let row = |engine: &RocksEngine| {
        let snapshot = engine.snapshot();
        let memory = snapshot.in_memory().unwrap();
        memory.get(Cf::Default, b"a")
    };
    assert_eq!(row(&engine).unwrap().as_deref(), Some(&b"1"[..]), "the row is in the memtable");
    engine.make_durable().unwrap();
    drop(engine);
    let engine = RocksEngine::open(&dir.path().join("kv"), &small()).unwrap();
    assert!(matches!(row(&engine), Err(StorageError::NotInMemory)));
    let snapshot = engine.snapshot();
    let scanned = snapshot.in_memory().unwrap().scan(
        Cf::Default,
        &KeyRange::default(),
        false,
        &mut |_, _| std::ops::ControlFlow::Continue(()),
    );
    assert!(matches!(scanned, Err(StorageError::NotInMemory)), "{scanned:?}");
    assert!(engine.get(Cf::Default, b"a").unwrap().is_some());
    assert_eq!(row(&engine).unwrap().as_deref(), Some(&b"1"[..]), "the block is now cached");
}

/// Regression test: scanning for expired values evicted cached blocks that clients were reading.
#[test]
fn an_uncached_view_does_not_fill_the_cache() {
    let (engine, dir) = open();
    buffered(&engine, vec![put(Cf::Default, "a", "1"), put(Cf::Default, "b", "2")]);
    engine.make_durable().unwrap();
    drop(engine);
    let engine = RocksEngine::open(&dir.path().join("kv"), &small()).unwrap();
    let snapshot = engine.snapshot();
    let rows = |view: &dyn KvSnapshot| scan(view, Cf::Default, &KeyRange::default(), false).len();
    let is_cached = || snapshot.in_memory().unwrap().get(Cf::Default, b"a").is_ok();
    assert_eq!(rows(&*snapshot.uncached().unwrap()), 2);
    assert!(!is_cached());
    assert_eq!(rows(&*snapshot), 2);
    assert!(is_cached());
}

/// Regression test: a point read stepped over any number of rollback records on the caller's thread.
#[test]
fn an_in_memory_view_gives_up_on_a_long_scan() {
    let (engine, _dir) = open();
    buffered(&engine, (0..300).map(|i| put(Cf::Write, &format!("k{i:03}"), "")).collect());
    let snapshot = engine.snapshot();
    assert_eq!(scan(&*snapshot, Cf::Write, &range("k", "l"), false).len(), 300);
    let memory = snapshot.in_memory().unwrap();
    assert_eq!(scan(&*memory, Cf::Write, &range("k", "k1"), false).len(), 100);
    let all = memory
        .scan(Cf::Write, &range("k", "l"), false, &mut |_, _| std::ops::ControlFlow::Continue(()));
    assert!(matches!(all, Err(StorageError::NotInMemory)), "{all:?}");
}

/// Regression test: trimming a queue with a few thousand range deletions stalled every read.
#[test]
fn range_deletions_do_not_pile_up_in_the_memtable() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    for i in 0..2000 {
        buffered(&engine, vec![Modify::DeleteRange(Cf::Default, range("q", &format!("q{i:06}")))]);
    }
    let in_memtable = engine.property_sum(properties::NUM_ENTRIES_ACTIVE_MEM_TABLE).unwrap();
    assert!(in_memtable <= options::MAX_RANGE_DELETIONS.into(), "{in_memtable}");
}

/// Regression test: every scan stepped over the tombstones of a drained queue, until its level had grown.
#[test]
fn dense_tombstones_are_compacted_away() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let keys = || (0..20_000).map(|i| format!("k{i:06}"));
    buffered(&engine, keys().map(|key| put(Cf::Default, &key, "")).collect());
    engine.make_durable().unwrap();
    buffered(&engine, keys().map(|key| Modify::Delete(Cf::Default, key.into())).collect());
    engine.make_durable().unwrap();
    let has_tombstones = || engine.list_files().unwrap().iter().any(|it| it.num_deletions > 0);
    let waits = (0..6000).take_while(|_| has_tombstones());
    waits.for_each(|_| std::thread::sleep(Duration::from_millis(10)));
    assert!(!has_tombstones(), "the tombstones are still there after a minute");
}

#[test]
fn a_batch_writes_only_the_last_change_of_each_row() {
    let (engine, _dir) = open();
    let (before, gone) = (engine.db.latest_sequence_number(), Modify::Delete(Cf::Lock, "a".into()));
    let changes = [(Cf::Lock, "a", "1"), (Cf::Default, "a", "2"), (Cf::Default, "a", "3")];
    buffered(&engine, changes.map(|(cf, k, v)| put(cf, k, v)).into_iter().chain([gone]).collect());
    assert_eq!(engine.db.latest_sequence_number() - before, 2);
    let values = [Cf::Lock, Cf::Default].map(|cf| engine.get(cf, b"a").unwrap());
    assert_eq!(values, [None, Some("3".into())]);
}

#[test]
fn the_cache_shrinks_and_grows_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let value = "v".repeat(10_000);
    buffered(&engine, (0..800).map(|n| put(Cf::Default, &n.to_string(), &value)).collect());
    engine.make_durable().unwrap();
    let read_all =
        || (0..800).for_each(|n| drop(engine.get(Cf::Default, n.to_string().as_bytes())));
    read_all();
    assert!(engine.cache_bytes() > 7 << 20);
    engine.resize_cache(2 << 20);
    assert!(engine.cache_bytes() <= 2 << 20);
    engine.resize_cache(64 << 20);
    read_all();
    assert!(engine.cache_bytes() > 7 << 20);
}
