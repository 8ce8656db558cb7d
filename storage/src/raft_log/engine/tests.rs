//! Tests that raft-engine meets the contract, including across restarts, torn tails and full disks.
use super::super::contract::{
    self, REGION, append, assert_same, batch, entries, read, state, step_strategy, take_step,
};
use super::super::memory::MemoryRaftLog;
use super::super::synced::SYNCED;
use super::*;
use contract::Step;
use proptest::prelude::*;
use std::path::PathBuf;
use tempfile::TempDir;

mod encrypted;
mod lost_files;

fn small() -> RaftLogOptions {
    RaftLogOptions {
        target_file_bytes: 4096,
        purge_threshold_bytes: 4 * 4096,
        compression_threshold_bytes: 0,
        recovery_threads: 1,
    }
}

fn open() -> (EngineRaftLog, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (EngineRaftLog::open(dir.path(), &small()).unwrap(), dir)
}

fn reopen(log: EngineRaftLog, dir: &TempDir) -> EngineRaftLog {
    drop(log);
    open_again(dir)
}

/// Retries, because a child forked by another test holds the directory lock until it calls `exec`.
fn open_again(dir: &TempDir) -> EngineRaftLog {
    for _ in 0..500 {
        match EngineRaftLog::open(dir.path(), &small()) {
            Ok(log) => return log,
            Err(StorageError::Log(raft_engine::Error::Other(error)))
                if error.to_string().contains("lock") =>
            {
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
            Err(error) => panic!("{error:?}"),
        }
    }
    panic!("the directory is still locked after five seconds");
}

/// Fills enough files with another Region's obsolete entries that a purge frees all older files.
fn churn(log: &EngineRaftLog) {
    let other = RegionId(3);
    let first = log.state(other).unwrap().map_or(1, |state| state.last_index.get() + 1);
    for index in (first..first + 400).step_by(40) {
        let write =
            RegionLogWrite { entries: entries(index..=index + 39, 5), ..Default::default() };
        log.append(batch(other, write)).unwrap();
    }
    log.compact(&[(other, (LogIndex(first + 398), Term(5)))]).unwrap();
}

/// Moves everything that is live to raft-engine's rewrite queue, and frees the files it was in.
fn rewrite(log: &EngineRaftLog) {
    churn(log);
    log.purge().unwrap();
}

/// Returns the files of the append queue, oldest first.
fn files(dir: &TempDir) -> Vec<PathBuf> {
    let all = std::fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> =
        all.filter(|path| path.extension().is_some_and(|it| it == "raftlog")).collect();
    files.sort();
    files
}

contract::contract_tests!(open);

#[test]
fn a_reopened_log_keeps_its_state_and_entries() {
    let (log, dir) = open();
    append(&log, 6..=60, 5);
    append(&log, 50..=70, 6);
    contract::cut(&log, 20).unwrap();
    append(&log, 71..=71, 6);
    let before = state(&log);
    let log = reopen(log, &dir);
    assert_eq!(state(&log), before);
    assert_eq!(read(&log, 21, 72).unwrap(), [entries(21..=49, 5), entries(50..=71, 6)].concat());
    assert_eq!(log.regions(), [REGION]);
}

/// Regression test: a restarted process acknowledged records that its killed predecessor had
/// written but not synced, so a power failure could still lose them.
#[test]
fn opening_a_log_syncs_the_writes_of_a_killed_process() {
    let (log, dir) = open();
    append(&log, 6..=8, 5);
    drop(log);
    let watch = Arc::new(DiskWatch::default());
    let log = EngineRaftLog::open_watched(dir.path(), &small(), Arc::clone(&watch)).unwrap();
    assert_eq!(state(&log).last_index, LogIndex(8));
    assert!(watch.syncs() > 0);
}

#[test]
fn a_log_cannot_be_opened_twice() {
    let (_log, dir) = open();
    assert!(EngineRaftLog::open(dir.path(), &small()).is_err());
}

/// Both logs have blocks with the same file number and offset.
#[test]
fn one_thread_reads_two_logs() {
    let (a, _dir) = open();
    let (b, _other) = open();
    append(&a, 6..=8, 5);
    append(&b, 6..=8, 7);
    for _ in 0..2 {
        assert_eq!(read(&a, 6, 9).unwrap(), entries(6..=8, 5));
        assert_eq!(read(&b, 6, 9).unwrap(), entries(6..=8, 7));
        assert_eq!(b.term(REGION, LogIndex(7)).unwrap(), Term(7));
    }
}

/// Regression test: all Regions of a batch shared one block, which was read in full for each entry.
#[test]
fn reading_an_entry_does_not_read_the_whole_batch() {
    let dir = tempfile::tempdir().unwrap();
    let watch = Arc::new(DiskWatch::default());
    let (target_file_bytes, purge_threshold_bytes) = (MIB, 4 * MIB);
    let options = RaftLogOptions { target_file_bytes, purge_threshold_bytes, ..small() };
    let log = EngineRaftLog::open_watched(dir.path(), &options, Arc::clone(&watch)).unwrap();
    let start = (LogIndex(5), Term(5));
    let write = RegionLogWrite {
        entries: entries(6..=25, 5),
        hard_state: None,
        reset_to: Some(start),
        pledge: None,
    };
    let round = |from: u64| LogBatch {
        regions: (from..from + 100).map(|id| (RegionId(id), write.clone())).collect(),
    };
    let (syncs, written) = (watch.syncs(), watch.bytes_written());
    log.append(round(1)).unwrap();
    assert_eq!(watch.syncs(), syncs + 1, "one sync per batch");
    assert!(watch.bytes_written() > written + 200_000);
    let read = watch.bytes_read();
    assert_eq!(log.term(RegionId(50), LogIndex(6)).unwrap(), Term(5));
    assert!(watch.bytes_read() < read + 20_000, "{} bytes", watch.bytes_read() - read);

    // During a purge, all in-memory state must be durable.
    log.lazy().purging = true;
    log.append(round(101)).unwrap();
    assert_eq!(watch.syncs(), syncs + 2);
    drop(log);
    let log = open_again(&dir);
    assert_eq!(log.regions().len(), 200);
    for region in log.regions() {
        let found = log.entries(region, LogIndex(6), LogIndex(26), u64::MAX).unwrap();
        assert_eq!(found, entries(6..=25, 5));
    }
}

#[test]
fn the_default_options_open() {
    let dir = tempfile::tempdir().unwrap();
    let options = RaftLogOptions::default();
    let log = EngineRaftLog::open(&dir.path().join("new").join("log"), &options).unwrap();
    append(&log, 6..=6, 5);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        failure_persistence: None,
        ..Default::default()
    })]

    /// The in-memory log and raft-engine agree after every step, including restarts.
    #[test]
    fn the_in_memory_log_matches_raft_engine(steps in prop::collection::vec(step_strategy(), 1..25)) {
        let (mut log, dir) = open();
        let twin = MemoryRaftLog::new();
        for (term, step) in (1..).zip(&steps) {
            match step {
                Step::Rewrite => rewrite(&log),
                Step::Reopen => {
                    rewrite(&log);
                    log = reopen(log, &dir);
                    if twin.state(REGION).unwrap().is_none() && !log.has_own_group(REGION) {
                        // A parked log may have returned. A Store removes it when it starts.
                        log.remove(REGION).unwrap();
                    }
                }
                _ => {}
            }
            take_step(&log, step, term);
            take_step(&twin, step, term);
            assert_same(&log, &twin);
        }
    }
}

/// Simulates a power failure during a write that has not been acknowledged.
#[test]
fn a_torn_tail_loses_only_the_torn_batch() {
    let (log, dir) = open();
    append(&log, 6..=8, 5);
    let synced = std::fs::read(dir.path().join(SYNCED)).unwrap();
    append(&log, 9..=11, 6);
    drop(log);
    std::fs::write(dir.path().join(SYNCED), synced).unwrap();
    let last = files(&dir).pop().unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(&last).unwrap();
    file.set_len(file.metadata().unwrap().len() - 10).unwrap();
    let log = open_again(&dir);
    assert_eq!(state(&log).last_index, LogIndex(8));
    append(&log, 9..=9, 7);
    let log = reopen(log, &dir);
    assert_eq!(read(&log, 6, 10).unwrap(), [entries(6..=8, 5), entries(9..=9, 7)].concat());
}

/// Regression test: the log opened with unreadable entries if a later block of the write was intact.
#[test]
fn a_write_is_dropped_from_its_first_torn_block() {
    tear_a_block(tempfile::tempdir().unwrap());
}

#[test]
fn a_torn_block_is_found_in_a_file_whose_header_was_lost() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("0000000000000001.raftlog"), []).unwrap();
    tear_a_block(dir);
}

fn tear_a_block(dir: TempDir) {
    let options = RaftLogOptions { compression_threshold_bytes: 0, ..RaftLogOptions::default() };
    let log = EngineRaftLog::open(dir.path(), &options).unwrap();
    let synced = std::fs::read(dir.path().join(SYNCED)).unwrap();
    append(&log, 6..=8, 5);
    log.save_promises(b"a block without entries").unwrap();
    append(&log, 9..=11, 5);
    let start = log.watch.bytes_written() as usize;
    let write = |range| RegionLogWrite { entries: entries(range, 5), ..Default::default() };
    let regions = vec![(REGION, write(12..=400)), (RegionId(99), write(1..=3))];
    log.append(LogBatch { regions }).unwrap();
    drop(log);

    let last = files(&dir).pop().unwrap();
    let mut content = std::fs::read(&last).unwrap();
    content[start + 4096..][..4096].fill(0);
    std::fs::write(&last, content).unwrap();
    std::fs::write(dir.path().join(SYNCED), synced).unwrap();
    let log = open_again(&dir);
    assert_eq!(state(&log).last_index, LogIndex(11));
    assert_eq!(read(&log, 6, 12).unwrap(), entries(6..=11, 5));
}

/// Regression test: a flipped bit in the newest file was mistaken for a torn tail, and opening the
/// log silently dropped all synced entries and votes after it.
#[test]
fn corruption_of_synced_records_is_rejected() {
    let (log, dir) = open();
    append(&log, 6..=8, 5);
    append(&log, 9..=11, 6);
    append(&log, 12..=14, 6);
    drop(log);
    let last = files(&dir).pop().unwrap();
    let whole = std::fs::read(&last).unwrap();
    let mut refused = 0;
    for at in (0..whole.len()).step_by(11) {
        let mut content = whole.clone();
        content[at] ^= 0x10;
        std::fs::write(&last, content).unwrap();
        match EngineRaftLog::open(dir.path(), &small()) {
            // Corruption in an entry's data is only detected when the entry is read.
            Ok(log) => assert_eq!(state(&log).last_index, LogIndex(14), "byte {at}"),
            Err(error) => refused += u64::from(format!("{error:?}").contains("had been synced")),
        }
    }
    assert!(refused > 5, "{refused} times");
    std::fs::write(&last, &whole[..whole.len() - 1]).unwrap();
    assert!(EngineRaftLog::open(dir.path(), &small()).is_err(), "the file was truncated");
    // The failed attempts to open the log changed nothing.
    std::fs::write(&last, &whole).unwrap();
    let log = open_again(&dir);
    assert_eq!(read(&log, 6, 15).unwrap(), [entries(6..=8, 5), entries(9..=14, 6)].concat());
}

/// Regression test: the log opened without its latest entries and votes.
#[test]
fn a_log_that_lost_its_newest_files_is_rejected() {
    let (log, dir) = open();
    for index in 6..200 {
        append(&log, index..=index, 5);
    }
    drop(log);
    for file in files(&dir).iter().rev() {
        std::fs::remove_file(file).unwrap();
        let error = EngineRaftLog::open(dir.path(), &small()).map(drop).unwrap_err();
        assert!(error.to_string().contains(".raftlog is missing"), "{error}");
    }
}

#[test]
fn a_power_failure_may_undo_the_creation_of_a_file() {
    let (log, dir) = open();
    drop(log);
    let header_bytes = std::fs::metadata(&files(&dir)[0]).unwrap().len();
    let log = open_again(&dir);
    append(&log, 6..=8, 5);
    log.synced.note(&dir.path().join("0000000000000002.raftlog"), header_bytes);
    assert_eq!(state(&reopen(log, &dir)).last_index, LogIndex(8));
}

#[test]
fn corruption_before_the_last_file_is_rejected() {
    let (log, dir) = open();
    for index in 6..200 {
        append(&log, index..=index, 5);
    }
    drop(log);
    let first = files(&dir).swap_remove(0);
    let mut content = std::fs::read(&first).unwrap();
    content[1500..2000].fill(0xee);
    std::fs::write(&first, content).unwrap();
    assert!(matches!(EngineRaftLog::open(dir.path(), &small()), Err(StorageError::Log(_))));
}

#[test]
fn a_torn_tail_in_an_earlier_file_is_rejected() {
    let (log, dir) = open();
    for index in 6..200 {
        append(&log, index..=index, 5);
    }
    drop(log);
    let first = files(&dir).swap_remove(0);
    let file = std::fs::OpenOptions::new().write(true).open(&first).unwrap();
    file.set_len(file.metadata().unwrap().len() - 10).unwrap();
    assert!(matches!(EngineRaftLog::open(dir.path(), &small()), Err(StorageError::Log(_))));
}

#[test]
fn a_purge_frees_files_and_keeps_what_is_live() {
    let (log, dir) = open();
    for index in 6..400 {
        append(&log, index..=index, 5);
    }
    let write = contract::hard_state(9, 6);
    let other = RegionLogWrite { hard_state: Some(write.clone()), ..Default::default() };
    log.append(batch(RegionId(3), other)).unwrap();
    let full = log.used_bytes();
    contract::cut(&log, 390).unwrap();
    let syncs = log.figures().syncs;
    log.purge().unwrap();
    assert!(log.figures().syncs > syncs, "the compaction is durable before files are freed");
    assert!(log.used_bytes() < full / 2, "{} of {full}", log.used_bytes());
    let log = reopen(log, &dir);
    assert_eq!(state(&log).truncated, (LogIndex(390), Term(5)));
    assert_eq!(read(&log, 391, 400).unwrap(), entries(391..=399, 5));
    assert_eq!(log.state(RegionId(3)).unwrap().unwrap().hard_state, write);
    assert_eq!(log.regions().len(), 2, "the marker group is not a Region");
}

/// Regression test: each truncation read a block to look up a term, and was synced separately
/// during a purge. With many Regions, this blocked all other writes for seconds.
#[test]
fn logs_are_truncated_in_one_batch() {
    let dir = tempfile::tempdir().unwrap();
    let watch = Arc::new(DiskWatch::default());
    let (target_file_bytes, purge_threshold_bytes) = (MIB, 4 * MIB);
    let options = RaftLogOptions { target_file_bytes, purge_threshold_bytes, ..small() };
    let log = EngineRaftLog::open_watched(dir.path(), &options, Arc::clone(&watch)).unwrap();
    let reset_to = Some((LogIndex(5), Term(5)));
    let write =
        RegionLogWrite { entries: entries(6..=8, 5), hard_state: None, reset_to, pledge: None };
    let regions = || (1..=100).map(RegionId);
    log.append(LogBatch { regions: regions().map(|id| (id, write.clone())).collect() }).unwrap();
    log.lazy().purging = true;
    let (syncs, read) = (watch.syncs(), watch.bytes_read());
    let point = (LogIndex(7), Term(5));
    log.compact(&regions().map(|id| (id, point)).collect::<Vec<_>>()).unwrap();
    assert_eq!((watch.syncs(), watch.bytes_read()), (syncs + 1, read));
    drop(log);
    let log = open_again(&dir);
    assert!(regions().all(|id| log.state(id).unwrap().unwrap().truncated == point));
}

#[test]
fn a_reset_survives_a_purge_and_a_restart() {
    let (log, dir) = open();
    for index in 6..300 {
        append(&log, index..=index, 5);
    }
    let write = RegionLogWrite {
        entries: entries(501..=502, 7),
        hard_state: None,
        reset_to: Some((LogIndex(500), Term(6))),
        pledge: None,
    };
    log.append(batch(REGION, write)).unwrap();
    log.purge().unwrap();
    let log = reopen(log, &dir);
    assert_eq!(state(&log).truncated, (LogIndex(500), Term(6)));
    assert_eq!(read(&log, 501, 503).unwrap(), entries(501..=502, 7));
}

#[test]
fn an_append_to_a_full_disk_has_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let watch = Arc::new(DiskWatch::default());
    let log = EngineRaftLog::open_watched(dir.path(), &small(), Arc::clone(&watch)).unwrap();
    append(&log, 6..=8, 5);
    watch.set_disk_full(true);
    let write = RegionLogWrite { entries: entries(9..=9, 5), ..Default::default() };
    for _ in 0..3 {
        let refused = log.append(batch(REGION, write.clone()));
        assert!(matches!(refused, Err(StorageError::DiskFull)), "{refused:?}");
        assert_eq!(state(&log).last_index, LogIndex(8));
    }
    watch.set_disk_full(false);
    append(&log, 9..=10, 6);
    let log = reopen(log, &dir);
    assert_eq!(read(&log, 6, 11).unwrap(), [entries(6..=8, 5), entries(9..=10, 6)].concat());
}

/// Regression test: a node killed after recovering from a full disk failed to restart. A file that
/// raft-engine had created and abandoned on the full disk sorted after the active file.
#[test]
fn a_log_whose_disk_was_full_survives_a_kill() {
    let (dir, killed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let watch = Arc::new(DiskWatch::default());
    let log = EngineRaftLog::open_watched(dir.path(), &small(), Arc::clone(&watch)).unwrap();
    append(&log, 6..=8, 5);
    watch.set_disk_full(true);
    let write = RegionLogWrite { entries: entries(9..=9, 5), ..Default::default() };
    let refused = log.append(batch(REGION, write));
    assert!(matches!(refused, Err(StorageError::DiskFull)), "{refused:?}");
    watch.set_disk_full(false);
    append(&log, 9..=10, 6);
    for file in std::fs::read_dir(dir.path()).unwrap().flatten() {
        std::fs::copy(file.path(), killed.path().join(file.file_name())).unwrap();
    }
    let log = EngineRaftLog::open(killed.path(), &small()).unwrap();
    assert_eq!(read(&log, 6, 11).unwrap(), [entries(6..=8, 5), entries(9..=10, 6)].concat());
}

/// Regression test: the log seemed to end before its truncation point, and the next append aborted
/// the process.
#[test]
fn truncated_entries_do_not_return_after_a_purge_and_a_restart() {
    let (log, dir) = open();
    append(&log, 6..=8, 5);
    rewrite(&log);
    append(&log, 9..=10, 5);
    contract::cut(&log, 10).unwrap();
    rewrite(&log);
    let log = reopen(log, &dir);
    append(&log, 11..=11, 6);
    assert!(matches!(read(&log, 7, 8), Err(StorageError::Compacted { .. })));
    assert_eq!(read(&reopen(log, &dir), 11, 12).unwrap(), entries(11..=11, 6));
}

/// A replica whose log ended in entry 8 of term 5 would vote for a candidate that lacks entry 7.
#[test]
fn overwritten_entries_do_not_return_after_a_purge_and_a_restart() {
    let (log, dir) = open();
    append(&log, 6..=8, 5);
    rewrite(&log);
    append(&log, 7..=7, 6);
    contract::cut(&log, 7).unwrap();
    rewrite(&log);
    let log = reopen(log, &dir);
    assert_eq!(state(&log).last_index, LogIndex(7));
    assert!(matches!(log.term(REGION, LogIndex(6)), Err(StorageError::Compacted { .. })));
    assert!(matches!(log.term(REGION, LogIndex(8)), Err(StorageError::Unavailable { .. })));
}

/// A purge that fails makes raft-engine forget the groups it has cleaned since the last one.
#[test]
fn a_reset_survives_a_purge_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let watch = Arc::new(DiskWatch::default());
    let log = EngineRaftLog::open_watched(dir.path(), &small(), Arc::clone(&watch)).unwrap();
    append(&log, 6..=9, 5);
    rewrite(&log);
    let reset_to = Some((LogIndex(8), Term(6)));
    log.append(batch(REGION, RegionLogWrite { reset_to, ..Default::default() })).unwrap();
    churn(&log);
    // Skips the purge's own sync, which would fail before raft-engine does anything.
    log.lazy().unsynced = false;
    watch.set_disk_full(true);
    assert!(matches!(log.purge(), Err(StorageError::DiskFull)));
    watch.set_disk_full(false);
    log.purge().unwrap();
    assert_eq!(state(&reopen(log, &dir)).last_index, LogIndex(8));
}

fn enter_term(log: &EngineRaftLog, term: u64) {
    let hard_state = Some(contract::hard_state(term, 8));
    log.append(batch(REGION, RegionLogWrite { hard_state, ..Default::default() })).unwrap();
}

#[test]
fn a_log_without_entries_is_parked_until_its_next_write() {
    let (log, dir) = open();
    append(&log, 6..=8, 5);
    enter_term(&log, 7);
    contract::cut(&log, 8).unwrap();
    let log = reopen(log, &dir);
    assert!(!log.has_own_group(REGION));
    assert_eq!((log.regions(), state(&log).hard_state.term), (vec![REGION], 7));
    assert_eq!(log.term(REGION, LogIndex(8)).unwrap(), Term(5));

    append(&log, 9..=9, 7);
    let log = reopen(log, &dir);
    assert_eq!((state(&log).truncated.0, state(&log).hard_state.term), (LogIndex(8), 7));
    assert_eq!(read(&log, 9, 10).unwrap(), entries(9..=9, 7));
}

#[test]
fn a_purge_on_a_full_disk_does_not_bring_back_the_group_of_a_parked_log() {
    let dir = tempfile::tempdir().unwrap();
    let watch = Arc::new(DiskWatch::default());
    let log = EngineRaftLog::open_watched(dir.path(), &small(), Arc::clone(&watch)).unwrap();
    append(&log, 6..=8, 5);
    enter_term(&log, 5);
    churn(&log);
    log.purge().unwrap();
    enter_term(&log, 7);
    contract::cut(&log, 8).unwrap();
    churn(&log);
    // Skips the purge's own sync, which would fail before raft-engine does anything.
    log.lazy().unsynced = false;
    watch.set_disk_full(true);
    assert!(matches!(log.purge(), Err(StorageError::DiskFull)));
    watch.set_disk_full(false);
    log.purge().unwrap();
    assert_eq!(state(&reopen(log, &dir)).hard_state.term, 7);
}
