//! An in-memory summary of a replica's log: the exact terms and approximate sizes of its entries.
//! Covers only the entries that the current incarnation has appended or measured.
use super::storage::entry_bytes;
use raft::eraftpb::Entry;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use troupe_types::{LogIndex, Term};

/// Provides terms and sizes of entries without reading the log.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Outline {
    /// First index and term of each run of entries of one term.
    terms: VecDeque<(u64, u64)>,
    /// Pairs of an index and the total bytes written through it, sampled every `step` bytes.
    sizes: VecDeque<(u64, u64)>,
    written: u64,
    step: u64,
}

impl Outline {
    /// Creates an outline that tracks sizes to within about `step` bytes.
    pub(super) fn new(step: u64) -> Self {
        Self { terms: VecDeque::new(), sizes: VecDeque::new(), written: 0, step }
    }

    /// Records `entries`, replacing any that they overlap.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while self.terms.back().is_some_and(|(index, _)| *index >= first.index) {
            self.terms.pop_back();
        }
        while self.sizes.back().is_some_and(|(index, _)| *index >= first.index) {
            self.sizes.pop_back();
        }
        for entry in entries {
            if self.terms.back().is_none_or(|(_, term)| *term != entry.term) {
                self.terms.push_back((entry.index, entry.term));
            }
            self.written += entry_bytes(entry);
            let noted = self.sizes.back().map_or(0, |(_, written)| *written);
            if self.written - noted > self.step {
                self.sizes.push_back((entry.index, self.written));
            }
        }
    }

    /// Forgets entries up to `through`.
    pub(super) fn compact(&mut self, through: LogIndex) {
        while self.terms.get(1).is_some_and(|(next, _)| *next <= through.get()) {
            self.terms.pop_front();
        }
        while self.sizes.front().is_some_and(|(index, _)| *index <= through.get()) {
            self.sizes.pop_front();
        }
    }

    /// Forgets all entries.
    pub(super) fn clear(&mut self) {
        self.terms.clear();
        self.sizes.clear();
    }

    /// Returns the term of the entry at `index`, which must not be past the last entry.
    pub(super) fn term(&self, index: LogIndex) -> Option<Term> {
        let behind = self.terms.partition_point(|(first, _)| *first <= index.get());
        Some(Term(self.terms.get(behind.checked_sub(1)?)?.1))
    }

    /// Returns the bytes of the entries in `(low, high]`, to within two steps.
    pub(super) fn bytes_between(&self, low: LogIndex, high: LogIndex) -> u64 {
        let written = |index: LogIndex| {
            let behind = self.sizes.partition_point(|(at, _)| *at <= index.get());
            self.sizes.get(behind.saturating_sub(1)).map_or(0, |(_, written)| *written)
        };
        written(high).saturating_sub(written(low))
    }

    /// Returns the last entry that can be discarded while keeping `bytes` of entries through `end`.
    pub(super) fn keeping(&self, bytes: u64, end: LogIndex) -> LogIndex {
        let before_end = self.sizes.partition_point(|(index, _)| *index <= end.get());
        let Some(at_end) = before_end.checked_sub(1).and_then(|at| self.sizes.get(at)) else {
            return LogIndex(0);
        };
        let cut =
            self.sizes.partition_point(|(_, written)| written.saturating_add(bytes) <= at_end.1);
        let last = cut.checked_sub(1).and_then(|at| self.sizes.get(at));
        LogIndex(last.map_or(0, |(index, _)| *index))
    }
}

#[cfg(test)]
mod tests;
