//! Entries with sorted files.
use super::*;
use crate::region_peer::core::storage::FILES;
use crate::testing::{FaultyEngine, InjectedFailure};
use troupe_storage::region_state::may_expire;
use troupe_types::command::TxnCf;
use troupe_types::ingest::{SortedFile, SortedFiles};

/// Returns an entry that ingests `key`, after `edit` has changed its version or its files.
fn files(index: u64, key: &'static str, edit: fn(&mut u64, &mut SortedFiles)) -> Entry {
    let content =
        MemoryEngine::new().build_file(Cf::Default, &|add| add(key.as_bytes(), Some(b"file\0")));
    let mut sorted = SortedFiles {
        span: KeyRange::single(&key.into()),
        files: vec![SortedFile::new(TxnCf::Default, content.unwrap())],
        rows: 1,
        row_bytes: 5,
        earliest_expiry: None,
        leaves_garbage: false,
    };
    let mut epoch = RegionEpoch::INITIAL;
    edit(&mut epoch.version, &mut sorted);
    let payload =
        EntryPayload::Writes { epoch, commands: vec![WriteCommand::Ingest(sorted.into())] };
    Entry {
        data: codec::encode(&payload).into(),
        context: vec![FILES].into(),
        ..entry(index, Vec::new())
    }
}

#[test]
fn a_replay_puts_files_above_the_earlier_writes_again() {
    let log = || {
        // The swap fails at first. In the replay it finds the file's row.
        let earlier = entry(6, vec![put("c", "1"), swap("b", RawExpectation::Present, "swapped")]);
        vec![task(7, vec![alone(earlier), alone(files(7, "b", |_, _| ()))])]
    };
    let mut bench = Bench::new();
    bench.executor.run(log());
    bench.engine.crash();
    assert_eq!((bench.has("b"), bench.has("c"), bench.applied(7)), (true, false, LogIndex(5)));
    bench.restarted().executor.run(log());
    assert_eq!(bench.engine.get(Cf::Default, b"b").unwrap().unwrap(), "file\0");
    assert_eq!((bench.has("c"), bench.applied(7)), (true, LogIndex(7)));
}

#[test]
fn the_engine_learns_where_to_leave_room_for_more_files() {
    let Bench { engine, log, ranges, poison, shared, .. } = Bench::new();
    let engine = Arc::new(FaultyEngine::new(engine, u32::MAX, InjectedFailure::PowerCut));
    let mut executor = Executor::new((engine.clone(), log), ranges, poison, StoreId(1), shared);
    let (region, generation, committed) = (RegionId(7), Generation(1), LogIndex(0));
    executor.run(vec![Task::AdoptRegion { region, generation, committed }]);
    executor.run(vec![task(7, vec![alone(files(6, "b", |_, _| ()))])]);
    let rows = KeyRange::single(&"b".into()).data_range();
    assert_eq!(*engine.expected.lock().unwrap(), [(Cf::Default, rows)]);

    // Transactional keys are encoded in the engine.
    executor.run(vec![Task::AdoptRegion { region: RegionId(8), generation, committed }]);
    executor.run(vec![task(8, vec![alone(files(6, "xkey", |_, _| ()))])]);
    let span = KeyRange::single(&"xkey".into());
    assert_ne!(span.data_range(), span);
    assert_eq!(engine.expected.lock().unwrap()[1..], [(Cf::Default, span.data_range())]);
}

#[test]
fn a_check_is_not_replayed_over_later_files() {
    let (mut bench, data) = (Bench::new(), codec::encode(&EntryPayload::Check).into());
    let check = Entry { data, context: vec![3].into(), ..entry(6, Vec::new()) };
    bench.executor.run(vec![task(7, vec![alone(check), alone(files(7, "b", |_, _| ()))])]);
    bench.engine.crash();
    assert_eq!(bench.applied(7), LogIndex(6));
}

#[test]
fn files_for_another_version_or_range_change_nothing() {
    let mut bench = Bench::new();
    for entry in [files(6, "b", |version, _| *version += 1), files(7, "z", |_, _| ())] {
        let (committed, mut answers) = waited(entry, 1);
        bench.executor.run(vec![task(7, vec![committed])]);
        assert!(answers[0].try_recv().unwrap().is_err());
    }
    assert_eq!((bench.rows(Cf::Default), bench.applied(7)), (0, LogIndex(7)));
}

#[test]
fn a_damaged_file_halts_its_replica() {
    let mut bench = Bench::new();
    let damaged = files(6, "b", |_, sorted| sorted.files[0].content.truncate(4));
    assert!(bench.executor.run(vec![task(7, vec![alone(damaged)])])[0].outcome.halted);
    assert_eq!((bench.rows(Cf::Default), bench.applied(7)), (0, LogIndex(5)));
}

#[test]
fn raw_values_that_expire_are_scheduled_for_removal() {
    let mut bench = Bench::new();
    let expiring = files(6, "raw", |_, sorted| sorted.earliest_expiry = Some(UnixMillis(9)));
    bench.executor.run(vec![task(8, vec![alone(expiring)])]);
    assert!(may_expire(&*bench.engine, RegionId(8)).unwrap());
    assert_eq!(bench.shared.expiry.take_due(UnixMillis(1_000_000)), Some(RegionId(8)));
}
