//! Tests that the in-memory log meets the contract and loses only lazy changes in a crash.
use super::super::contract::{self, REGION, append, read, state};
use super::*;

fn open() -> (MemoryRaftLog, ()) {
    (MemoryRaftLog::new(), ())
}

contract::contract_tests!(open);

#[test]
fn a_crash_keeps_appends_and_undoes_later_lazy_changes() {
    let log = MemoryRaftLog::new();
    append(&log, 6..=9, 5);
    contract::cut(&log, 6).unwrap();
    append(&log, 10..=10, 5);
    contract::cut(&log, 8).unwrap();
    log.remove(REGION).unwrap();
    log.crash();
    assert_eq!(state(&log).truncated, (LogIndex(6), Term(5)));
    assert_eq!(state(&log).last_index, LogIndex(10));
    assert_eq!(read(&log, 7, 11).unwrap().len(), 4);
}

#[test]
fn a_crash_during_an_append_undoes_all_of_it() {
    let log = MemoryRaftLog::new();
    append(&log, 6..=9, 5);
    append(&log, 8..=12, 6);
    log.crash_losing_last_append();
    assert_eq!(state(&log).last_index, LogIndex(9));
    assert_eq!(read(&log, 9, 10).unwrap()[0].term, 5);
    log.crash_losing_last_append();
    assert_eq!(state(&log).last_index, LogIndex(9), "nothing was appended since");
}

#[test]
fn an_append_to_a_full_disk_has_no_effect() {
    let log = MemoryRaftLog::new();
    append(&log, 6..=7, 5);
    log.set_disk_full(true);
    let refused = log.append(LogBatch::default());
    assert!(matches!(refused, Err(StorageError::DiskFull)));
    log.set_disk_full(false);
    append(&log, 8..=8, 5);
    assert_eq!(state(&log).last_index, LogIndex(8));
}
