//! A core's access to the Raft log. A recording keeps what the core reads, because a replay has no log.
mod fetch;

use super::serde_raft;
use super::storage::entry_bytes;
use fetch::Fetches;
use raft::StorageError;
use raft::eraftpb::Entry;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::sync::Arc;
use troupe_storage::raft_log::RaftLog;
use troupe_types::{LogIndex, RegionId, Term};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Request {
    Term(LogIndex),
    Entries { low: LogIndex, high: LogIndex, max_bytes: u64 },
    Fetched { low: LogIndex, high: LogIndex, max_bytes: u64 },
}

/// A term is returned as an entry without data.
#[derive(Clone, Serialize, Deserialize)]
struct Entries(#[serde(with = "serde_raft")] Vec<Entry>);

/// A read from the log, and its result.
#[derive(Serialize, Deserialize)]
pub struct LogRead(Request, Result<Entries, String>);

impl LogRead {
    /// Returns the size of the entries that were read.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.1.iter().flat_map(|entries| &entries.0).map(entry_bytes).sum()
    }
}

#[derive(Default)]
pub(super) struct LogReader {
    /// `None` in a replay.
    log: Option<Arc<dyn RaftLog>>,
    /// The reads of the current step, if it is being recorded or replayed.
    pub(super) reads: RefCell<Option<Vec<LogRead>>>,
    fetches: RefCell<Fetches>,
}

impl LogReader {
    pub(super) fn new(log: Arc<dyn RaftLog>) -> Self {
        Self { log: Some(log), ..Self::default() }
    }

    pub(super) fn term(&self, region: RegionId, index: LogIndex) -> Result<Term, StorageError> {
        let entries = self.read(region, Request::Term(index))?;
        entries.first().map(|entry| Term(entry.term)).ok_or(StorageError::Unavailable)
    }

    pub(super) fn entries(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        self.read(region, Request::Entries { low, high, max_bytes })
    }

    /// Like [`Self::entries`], but never blocks. Returns no entries until they have been fetched.
    pub(super) fn fetched(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        self.read(region, Request::Fetched { low, high, max_bytes })
    }

    /// Call when entries are replaced.
    pub(super) fn forget_fetched(&mut self) {
        self.fetches.get_mut().forget();
    }

    fn read(&self, region: RegionId, request: Request) -> Result<Vec<Entry>, StorageError> {
        let mut reads = self.reads.borrow_mut();
        let result = if let Some(log) = &self.log {
            let result = self.read_log(&**log, region, request);
            reads.iter_mut().for_each(|reads| reads.push(LogRead(request, result.clone())));
            result
        } else {
            let recorded = reads.iter().flatten().find(|read| read.0 == request);
            recorded
                .map_or_else(|| Err(format!("{request:?} was not recorded")), |read| read.1.clone())
        };
        result.map(|entries| entries.0).map_err(|why| StorageError::Other(why.into()))
    }

    fn read_log(
        &self,
        log: &dyn RaftLog,
        region: RegionId,
        request: Request,
    ) -> Result<Entries, String> {
        let entries = match request {
            Request::Term(index) => log
                .term(region, index)
                .map(|term| vec![Entry { term: term.get(), ..Entry::default() }]),
            Request::Entries { low, high, max_bytes } => log.entries(region, low, high, max_bytes),
            Request::Fetched { low, high, max_bytes } => {
                let mut fetches = self.fetches.borrow_mut();
                return fetches.entries(region, (low, high), max_bytes).map(Entries);
            }
        };
        entries.map(Entries).map_err(|error| troupe_storage::error::with_causes(&error))
    }
}
