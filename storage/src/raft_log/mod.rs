//! The Raft log of a Store: entries, hard state and truncation point of all its Regions.
//!
//! A [`LogBatch`] combines the writes of many Regions so that one sync makes them all durable. A
//! failed sync is never returned or retried: it aborts the process (see [`crate::failure`]).
use crate::error::StorageError;
use troupe_types::support::Pledge;
use troupe_types::{LogIndex, RegionId, Term};

pub mod engine;
pub mod file_system;
pub mod memory;
mod synced;
mod torn;

pub use protobuf::Message;
pub use raft::eraftpb::{ConfChangeV2, Entry, EntryType, HardState};

#[cfg(test)]
pub(crate) mod contract;

/// One Region's part of a [`LogBatch`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RegionLogWrite {
    /// Entries to append. They replace all existing entries from their first index onwards.
    pub entries: Vec<Entry>,
    pub hard_state: Option<HardState>,
    /// Replaces the stored pledge.
    pub pledge: Option<Pledge>,
    /// Empties the log and restarts it after this point, because a snapshot was accepted. Takes
    /// effect before `entries` are appended.
    pub reset_to: Option<(LogIndex, Term)>,
}

/// The writes of several Regions, persisted with one sync.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogBatch {
    /// Each Region appears at most once.
    pub regions: Vec<(RegionId, RegionLogWrite)>,
}

/// A request to truncate a Region's log, with the index and term of the last entry to remove.
pub type Cut = (RegionId, (LogIndex, Term));

/// The persistent Raft state of one Region.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogState {
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// The latest pledge. It may have ended since, which is not recorded.
    pub pledge: Option<Pledge>,
    /// The truncation point: the last entry that has been removed.
    pub truncated: (LogIndex, Term),
    /// Equals the truncation point if the log is empty.
    pub last_index: LogIndex,
}

/// Persistent Raft state of all Regions of a Store.
///
/// `append` blocks on a sync and is called only by the log writer's thread. `entries` and `term`
/// may be called from any thread.
pub trait RaftLog: Send + Sync + 'static {
    /// Persists `batch` with one sync. Everything in it is durable when this returns.
    ///
    /// # Errors
    /// Fails if the disk is full. No part of the batch may then be assumed durable, and it can be
    /// retried. Any other failure aborts the process.
    fn append(&self, batch: LogBatch) -> Result<(), StorageError>;

    /// Returns the state of `region`, or `None` if it is not in the log.
    fn state(&self, region: RegionId) -> Result<Option<LogState>, StorageError>;

    /// Returns all Regions in the log, in ascending order.
    fn regions(&self) -> Vec<RegionId>;

    /// Returns the entries in `[low, high)`, up to `max_bytes` but always at least one.
    ///
    /// # Errors
    /// [`StorageError::Compacted`] if `low` has been truncated; [`StorageError::Unavailable`] if
    /// the log ends before `high`.
    fn entries(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, StorageError>;

    /// Returns the term of the entry at `index`, which may be the truncation point.
    ///
    /// # Errors
    /// Like [`RaftLog::entries`]; [`StorageError::Unavailable`] if `index` is past the last entry.
    fn term(&self, region: RegionId, index: LogIndex) -> Result<Term, StorageError>;

    /// Truncates each Region's log up to and including the given entry, unless it already starts
    /// later. The change is lazy: it becomes durable with a later sync.
    ///
    /// # Errors
    /// Like [`RaftLog::append`]. Returns [`StorageError::Unavailable`], and truncates nothing, if
    /// any of the entries is past the end of its log.
    fn compact(&self, cuts: &[Cut]) -> Result<(), StorageError>;

    /// Removes the log of a destroyed replica. Lazy, like [`RaftLog::compact`]. A log that had no
    /// entries may even return after a later sync, so a Store removes such logs again when it starts.
    ///
    /// # Errors
    /// See [`RaftLog::append`].
    fn remove(&self, region: RegionId) -> Result<(), StorageError>;

    /// Frees files that contain no live data. This is slow, so call it on a background thread.
    /// Returns the Regions whose old entries pin disk space, each with its last index as an upper
    /// bound for compaction. Entries that are not yet durably applied must still be kept.
    ///
    /// # Errors
    /// See [`RaftLog::append`].
    fn purge(&self) -> Result<Vec<(RegionId, LogIndex)>, StorageError>;

    /// Durably replaces the record of the support that the Store has promised to others. It is kept
    /// with the votes and pledges, so that one is never lost without the others.
    ///
    /// # Errors
    /// See [`RaftLog::append`].
    fn save_promises(&self, record: &[u8]) -> Result<(), StorageError>;

    /// Returns the record that was saved last, if any.
    fn promises(&self) -> Option<Vec<u8>>;

    /// Durably replaces the record by which copies and old images of this log are recognised. A log
    /// that holds the record also holds everything that was appended before it.
    ///
    /// # Errors
    /// See [`RaftLog::append`].
    fn save_lineage(&self, record: &[u8]) -> Result<(), StorageError>;

    /// Returns the record that [`RaftLog::save_lineage`] saved last, if any.
    fn lineage(&self) -> Option<Vec<u8>>;

    /// Returns the I/O statistics since the log was opened.
    fn figures(&self) -> LogStats;
}

/// Cumulative counters since a Raft log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Number of fdatasync and fsync calls.
    pub syncs: u64,
    /// Bytes written to the file system.
    pub bytes_written: u64,
    pub batches: u64,
    pub entries: u64,
}

/// Panics if `entries` would leave a gap or overwrite truncated entries, which is a caller bug.
///
/// `span` is the log's truncation index and last index before the append.
fn check_contiguous(region: RegionId, span: (LogIndex, LogIndex), entries: &[Entry]) {
    let (truncated, last) = span;
    let Some(first) = entries.first() else {
        return;
    };
    assert!(
        first.index > truncated.get() && first.index <= last.get() + 1,
        "region {region}: entry {} does not follow a log of ({truncated}, {last}]",
        first.index,
    );
    for (before, entry) in entries.iter().zip(&entries[1..]) {
        assert!(
            entry.index == before.index + 1,
            "region {region}: entry {} follows {}",
            entry.index,
            before.index,
        );
    }
}
