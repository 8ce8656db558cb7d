//! Which of a Region's entries in raft-engine are live.
//!
//! After a restart, raft-engine may hold entries that were truncated or overwritten: a purge can
//! free the record of their removal while the entries remain in its rewrite queue. Values are
//! always current, and a live entry displaces all older ones from its index on. So the log's start
//! is stored as a value, and so is the fact that it has no live entry:
//!
//! ```text
//! index u64 big endian | term u64 big endian | the byte 1, if the log is empty
//! ```
use super::TRUNCATED_KEY;
use crate::error::StorageError;
use raft::eraftpb::Entry;
use raft_engine::LogBatch;
use troupe_types::{LogIndex, RegionId, Term};

const EMPTY: u8 = 1;

/// The entries after `truncated`, up to and including `last`.
#[derive(Clone, Copy, Default)]
pub(super) struct Span {
    pub truncated: (LogIndex, Term),
    pub last: LogIndex,
}

impl Span {
    /// Returns the span of a log that has no entries after `truncated`.
    pub fn empty_at(truncated: (LogIndex, Term)) -> Self {
        Self { truncated, last: truncated.0 }
    }

    /// Combines the stored value with the last index that raft-engine holds.
    pub fn read(
        region: RegionId,
        stored: Option<&[u8]>,
        last: Option<LogIndex>,
    ) -> Result<Option<Self>, StorageError> {
        let Some(bytes) = stored else {
            return Ok(last.map(|last| Self { last, ..Self::default() }));
        };
        let ([index, term], flag @ ([] | [EMPTY])) = bytes.as_chunks() else {
            let detail = format!("the truncation point of region {region} is malformed");
            return Err(StorageError::Inconsistent { detail });
        };
        let truncated = (LogIndex(u64::from_be_bytes(*index)), Term(u64::from_be_bytes(*term)));
        let last = last.filter(|_| flag.is_empty()).unwrap_or_default().max(truncated.0);
        Ok(Some(Self { truncated, last }))
    }

    /// Stores the value. Needed whenever the log's start moves, or it gets its first entry.
    pub fn put(self, to: &mut LogBatch, region: RegionId) -> Result<(), StorageError> {
        let (index, term) = self.truncated;
        let mut value = [index.get().to_be_bytes(), term.get().to_be_bytes()].concat();
        value.extend(self.is_empty().then_some(EMPTY));
        to.put(region.get(), TRUNCATED_KEY.to_vec(), value).map_err(StorageError::Log)
    }

    /// Returns whether no entry is live.
    pub fn is_empty(self) -> bool {
        self.last == self.truncated.0
    }

    /// Returns the span after `entries` have been appended.
    pub fn with(self, entries: &[Entry]) -> Self {
        Self { last: entries.last().map_or(self.last, |entry| LogIndex(entry.index)), ..self }
    }

    /// Fails unless the entry at `index` is live.
    pub fn check(self, index: LogIndex) -> Result<(), StorageError> {
        if index <= self.truncated.0 {
            return Err(StorageError::Compacted { first: self.truncated.0.next() });
        }
        if index > self.last {
            return Err(StorageError::Unavailable { index });
        }
        Ok(())
    }
}
