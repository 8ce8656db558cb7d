//! B10: Raft state and applied state in two databases (tikv#12618, tikv#12470, etcd#20426).
//!
//! The log and the engine are not written atomically. One gets ahead of the other after a crash
//! between the two writes, the loss of unflushed data, or a crash during snapshot installation. A
//! replica that trusts the wrong one skips entries, applies some twice, or fails to start.
//!
//! The tests append and apply one entry at a time, crashing at every point. Recovery must find a
//! state from which replaying the log yields exactly the expected data. A compare-and-swap chain
//! detects skipped or repeated entries. The tests run on the in-memory implementations and on
//! RocksDB and raft-engine, where copying the open directories simulates a crash.
use super::one_replica::{REGION, entry, region, voter};
use super::recording::{Recording, Rows, content, executor, task};
use raft::eraftpb::{Entry, HardState};
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use troupe_actors::replica::apply::executor::SharedExecutor;
use troupe_actors::replica::apply::install::{Installation, install};
use troupe_actors::replica::store::find_replicas;
use troupe_actors::replica::store::recovery::{Recovered, recover};
use troupe_actors::testing::create_replicas;
use troupe_storage::engine::KvEngine;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::rocks::{RocksEngine, RocksOptions};
use troupe_storage::raft_log::engine::{EngineRaftLog, RaftLogOptions};
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::raft_log::{LogBatch, RaftLog, RegionLogWrite};
use troupe_types::command::{RawChange, RawExpectation};
use troupe_types::key::raw_key;
use troupe_types::raft_message::SnapshotManifest;
use troupe_types::{LogIndex, StoreId, Term, UnixMillis, WriteCommand};

/// Index of the last entry written. The first is 6.
const LAST: u64 = 26;
/// After this entry, the engine is flushed and the log truncated up to it.
const FLUSHED: u64 = 15;
const STORE: StoreId = StoreId(1);

fn put(value: u64) -> RawChange {
    RawChange::Put { value: value.to_string().into(), expires_at: None }
}

/// Even entries advance a counter by compare-and-swap; odd entries write other keys.
fn entry_at(index: u64) -> Entry {
    let key = |text: String| raw_key(0, text.as_bytes());
    let command = if index.is_multiple_of(2) {
        let expect = match index {
            6 => RawExpectation::Absent,
            _ => RawExpectation::Equals((index - 2).to_string().into()),
        };
        let (key, change) = (key("counter".to_owned()), put(index));
        let now = UnixMillis(1);
        WriteCommand::RawCompareAndSwap { key, expect, change, now, max_copied: 0 }
    } else {
        WriteCommand::RawWrite { changes: vec![(key(format!("key-{}", index % 5)), put(index))] }
    };
    entry(index, 6, command)
}

/// Returns the result of applying the entries up to `last` to an empty engine.
fn model(last: u64) -> (Rows, u64) {
    let engine = Arc::new(MemoryEngine::new());
    let mut executor = executor(engine.clone(), &[region(3)]);
    executor.run(vec![task(REGION, (6..=last).map(entry_at).collect())]);
    content(&*engine)
}

/// The point at which a run crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The entry is durable in the log but not applied.
    Logged(u64),
    /// The entry has just been applied.
    Applied(u64),
}

/// Writes and applies entries until `end`.
fn run_until(engine: &Arc<dyn KvEngine>, log: &Arc<dyn RaftLog>, end: End) {
    create_replicas(&**engine, STORE, &[region(3)]);
    let new_log = recover(REGION, (STORE, None), &**engine, &**log).unwrap().new_log.unwrap();
    log.append(LogBatch { regions: vec![(REGION, new_log)] }).unwrap();
    let mut executor = executor(engine.clone(), &[region(3)]);
    for index in 6..=LAST {
        let hard_state =
            HardState { term: 6, vote: 101, commit: index - 1, ..HardState::default() };
        let write = RegionLogWrite {
            entries: vec![entry_at(index)],
            hard_state: Some(hard_state),
            reset_to: None,
            pledge: None,
        };
        log.append(LogBatch { regions: vec![(REGION, write)] }).unwrap();
        if end == End::Logged(index) {
            return;
        }
        executor.run(vec![task(REGION, vec![entry_at(index)])]);
        if index == FLUSHED {
            engine.make_durable().unwrap();
            log.compact(&[(REGION, (LogIndex(FLUSHED), Term(6)))]).unwrap();
        }
        if end == End::Applied(index) {
            return;
        }
    }
}

/// Recovers from a crash, applies the rest of the log, and compares the result with the model.
fn check(engine: &Arc<dyn KvEngine>, log: &Arc<dyn RaftLog>, logged: u64) -> Recovered {
    assert_eq!(find_replicas(&**engine).unwrap().replicas, [REGION]);
    let found = recover(REGION, (STORE, None), &**engine, &**log).unwrap();
    let state = &found.state;
    assert_eq!(state.last_index, LogIndex(logged), "no durable entry is lost");
    let (_, applied) = content(&**engine);
    assert_eq!(state.applied, LogIndex(applied));
    assert_eq!(content(&**engine), model(applied), "the data matches the applied index");
    assert!(state.hard_state.commit >= applied && state.hard_state.commit <= logged);
    assert_eq!((state.hard_state.term, state.hard_state.vote), (6, 101), "term and vote");
    let next = state.applied.next();
    let rest = log.entries(REGION, next, LogIndex(logged + 1), u64::MAX).unwrap();
    executor(engine.clone(), &[region(3)]).run(vec![task(REGION, rest)]);
    assert_eq!(content(&**engine), model(logged), "replayed from {next}");
    found
}

#[test]
fn in_memory_engines_recover_from_a_crash_between_any_two_writes() {
    for index in 6..=LAST {
        for end in [End::Logged(index), End::Applied(index)] {
            for kept in [0, 1, 3, 100] {
                let (memory, memory_log) =
                    (Arc::new(MemoryEngine::new()), Arc::new(MemoryRaftLog::new()));
                let engine: Arc<dyn KvEngine> = memory.clone();
                let log: Arc<dyn RaftLog> = memory_log.clone();
                run_until(&engine, &log, end);
                // Some unflushed writes may still have reached the disk.
                memory.crash_keeping(kept);
                memory_log.crash();
                check(&engine, &log, index);
            }
        }
    }
}

/// A power failure while writing the last entry loses that entry, which was never acknowledged.
#[test]
fn a_crash_during_a_log_write_loses_only_that_write() {
    for index in 7..=LAST {
        let (memory, memory_log) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryRaftLog::new()));
        let engine: Arc<dyn KvEngine> = memory.clone();
        let log: Arc<dyn RaftLog> = memory_log.clone();
        run_until(&engine, &log, End::Logged(index));
        memory.crash();
        memory_log.crash_losing_last_append();
        check(&engine, &log, index - 1);
    }
}

/// Copies the engines' files. The engines delete obsolete files in the background, so this retries
/// if one vanishes: such a copy matches no state that the disk was ever in.
fn copy(from: &Path, to: &Path) {
    while let Err(error) = try_copy(from, to) {
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
        std::fs::remove_dir_all(to).unwrap();
    }
}

fn try_copy(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for found in std::fs::read_dir(from)? {
        let found = found?;
        let target = to.join(found.file_name());
        if found.file_type()?.is_dir() {
            try_copy(&found.path(), &target)?;
        } else if found.file_name() != "LOCK" {
            std::fs::copy(found.path(), target)?;
        }
    }
    Ok(())
}

fn open(folder: &Path) -> (Arc<dyn KvEngine>, Arc<dyn RaftLog>) {
    let options = RaftLogOptions::default();
    let log = EngineRaftLog::open(&folder.join("raft"), &options).unwrap();
    let engine = RocksEngine::open(&folder.join("kv"), &RocksOptions::default()).unwrap();
    (Arc::new(engine), Arc::new(log))
}

#[test]
fn real_engines_recover_from_a_crash_between_any_two_writes() {
    for index in [6, 7, FLUSHED, FLUSHED + 1, LAST] {
        for end in [End::Logged(index), End::Applied(index)] {
            let folder = tempfile::tempdir().unwrap();
            let (disk, image) = (folder.path().join("disk"), folder.path().join("image"));
            let (engine, log) = open(&disk);
            run_until(&engine, &log, end);
            copy(&disk, &image);
            drop((engine, log));
            let (engine, log) = open(&image);
            let (_, applied) = content(&*engine);
            let flushed =
                if end == End::Applied(index) { index >= FLUSHED } else { index > FLUSHED };
            assert_eq!(applied, if flushed { FLUSHED } else { 5 }, "the tail really was lost");
            check(&engine, &log, index);
        }
    }
}

/// Last entry in the snapshot.
const SNAPSHOT: u64 = 100;
/// Index of the engine operation that makes an installation's intent durable.
const INTENT: usize = 2;

/// Exports a snapshot of the model to `folder`.
fn snapshot(engine: &dyn KvEngine, source: &Arc<dyn KvEngine>, folder: &Path) -> SnapshotManifest {
    std::fs::create_dir_all(folder).unwrap();
    let mut executor = executor(source.clone(), &[region(3)]);
    executor.run(vec![task(REGION, (6..=SNAPSHOT).map(entry_at).collect())]);
    let region = region(3);
    let files = engine.export(&*source.snapshot(), &region.range, folder).unwrap();
    for (number, file) in files.iter().enumerate() {
        std::fs::rename(&file.path, folder.join(number.to_string())).unwrap();
    }
    let files = files.into_iter().map(|file| file.meta).collect();
    SnapshotManifest { region, index: LogIndex(SNAPSHOT), term: Term(9), files }
}

/// Applies all entries, then installs a snapshot and crashes before engine operation `dies_at`.
/// Returns the number of operations attempted.
fn install_and_die(
    (engine, log): (&Arc<dyn KvEngine>, &Arc<dyn RaftLog>),
    (manifest, folder): (&SnapshotManifest, &Path),
    dies_at: usize,
) -> usize {
    run_until(engine, log, End::Applied(LAST));
    let dies = move |number| assert!(number != dies_at, "the process dies here");
    let recording = Arc::new(Recording::new(engine.clone(), dies));
    let executor = SharedExecutor::new(executor(recording.clone(), &[]));
    let (manifest, folder) = (manifest.clone(), folder.to_owned());
    let task = Installation { peer: voter(1).id, manifest, folder };
    let installed =
        catch_unwind(AssertUnwindSafe(|| install(&*recording, &executor, &task).unwrap()));
    assert_eq!(installed.is_err(), recording.count() > dies_at);
    recording.count()
}

/// Checks the recovered state, and that a second recovery finds the same.
fn check_snapshot(
    (engine, log): (&Arc<dyn KvEngine>, &Arc<dyn RaftLog>),
    snapshots: &Path,
    is_begun: bool,
) {
    if !is_begun {
        check(engine, log, LAST);
        return;
    }
    for _ in 0..2 {
        assert_eq!(find_replicas(&**engine).unwrap().replicas, [REGION]);
        // The Store does this before each start of a replica.
        if let Some(task) = Installation::unfinished(&**engine, REGION, snapshots).unwrap() {
            install(&**engine, &SharedExecutor::new(executor(engine.clone(), &[])), &task).unwrap();
        }
        let state = recover(REGION, (STORE, None), &**engine, &**log).unwrap().state;
        let index = LogIndex(SNAPSHOT);
        assert_eq!((state.applied, state.applied_term), (index, Term(9)));
        assert_eq!((state.truncated, state.last_index), ((index, Term(9)), index));
        assert_eq!((state.hard_state.term, state.hard_state.commit), (9, SNAPSHOT));
        assert_eq!(state.hard_state.vote, 0, "a vote from an older term is cleared");
        assert_eq!(content(&**engine).0, model(SNAPSHOT).0);
    }
}

#[test]
fn in_memory_engines_recover_from_a_crash_during_snapshot_installation() {
    let folder = tempfile::tempdir().unwrap();
    let files = folder.path().join("received");
    for dies_at in 0.. {
        let source: Arc<dyn KvEngine> = Arc::new(MemoryEngine::new());
        let manifest = snapshot(&MemoryEngine::new(), &source, &files);
        let (memory, memory_log) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryRaftLog::new()));
        let (engine, log): (Arc<dyn KvEngine>, Arc<dyn RaftLog>) =
            (memory.clone(), memory_log.clone());
        let count = install_and_die((&engine, &log), (&manifest, &files), dies_at);
        memory.crash();
        memory_log.crash();
        check_snapshot((&engine, &log), folder.path(), dies_at > INTENT);
        if count <= dies_at {
            assert_eq!(count, 7, "flush, intent, flush, data, flush, end, flush");
            return;
        }
    }
}

#[test]
fn real_engines_recover_from_a_crash_during_snapshot_installation() {
    let folder = tempfile::tempdir().unwrap();
    let files = folder.path().join("received");
    for dies_at in 0..=6 {
        let (source, _) = open(&folder.path().join(format!("source-{dies_at}")));
        let manifest = snapshot(&*source, &source, &files);
        let disk = folder.path().join(format!("disk-{dies_at}"));
        let image = folder.path().join(format!("image-{dies_at}"));
        let (engine, log) = open(&disk);
        install_and_die((&engine, &log), (&manifest, &files), dies_at);
        copy(&disk, &image);
        drop((engine, log));
        let (engine, log) = open(&image);
        check_snapshot((&engine, &log), folder.path(), dies_at > INTENT);
    }
}
