//! Tests of fetches that overlap changes to the log.
use super::super::LogReader;
use super::*;
use crate::region_peer::core::storage::{DurableState, PeerStorage};
use crate::testing::one_store::shape;
use raft::{GetEntriesContext, Storage, StorageError};
use std::sync::Arc;
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_types::{KeyRange, Term};

fn entry(index: u64, term: u64) -> Entry {
    Entry { index, term, ..Entry::default() }
}

/// Returns a storage with entries 6 and 7, which are not cached.
fn storage() -> PeerStorage {
    let state = DurableState {
        region: shape(RegionId(7), KeyRange::default()),
        hard_state: Default::default(),
        pledge: None,
        truncated: (LogIndex(5), Term(5)),
        last_index: LogIndex(7),
        applied: LogIndex(5),
        applied_term: Term(5),
    };
    let log = LogReader::new(Arc::new(MemoryRaftLog::new()));
    let mut storage = PeerStorage::new(log, &state, &Arc::default(), 0);
    storage.fetch_in_background();
    storage
}

fn ask(storage: &PeerStorage) -> raft::Result<Vec<Entry>> {
    storage.entries(6, 8, None, GetEntriesContext::empty(true))
}

/// Asks twice, and returns the only fetch that this starts.
fn begin(storage: &mut PeerStorage) -> LogFetch {
    for _ in 0..2 {
        assert_eq!(ask(storage), Err(StorageError::LogTemporarilyUnavailable.into()));
    }
    let [fetch] = storage.log.fetches.get_mut().end_batch()[..] else { panic!("not one fetch") };
    fetch
}

#[test]
fn a_page_that_was_read_before_an_entry_was_replaced_is_not_used() {
    let mut storage = storage();
    let early = begin(&mut storage);
    storage.append(&[entry(7, 8)]);
    storage.evict(LogIndex(7));
    storage.log.fetches.get_mut().finish(early, Ok(vec![entry(6, 6), entry(7, 6)]));
    let (late, page) = (begin(&mut storage), vec![entry(6, 6), entry(7, 8)]);
    storage.log.fetches.get_mut().finish(late, Ok(page.clone()));
    assert_eq!(ask(&storage), Ok(page));
    storage.log.fetches.get_mut().end_batch();
    begin(&mut storage);
}

#[test]
fn a_failed_fetch_fails_the_read() {
    let mut storage = storage();
    let fetch = begin(&mut storage);
    storage.log.fetches.get_mut().finish(fetch, Err("bad checksum".to_owned()));
    assert!(ask(&storage).unwrap_err().to_string().contains("bad checksum"));
}
