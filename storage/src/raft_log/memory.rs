//! In-memory implementation of the Raft log, with the same crash semantics as raft-engine.
//!
//! An append is durable when it returns, along with all earlier lazy changes. A crash undoes later
//! lazy changes. To simulate a crash *during* an append, before it is acknowledged, use
//! [`MemoryRaftLog::crash_losing_last_append`].
use super::{Cut, LogBatch, LogState, LogStats, RaftLog, RegionLogWrite, check_contiguous};
use crate::error::StorageError;
use protobuf::Message;
use raft::eraftpb::{Entry, HardState};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use troupe_types::support::Pledge;
use troupe_types::{LogIndex, RegionId, Term};

/// An in-memory [`RaftLog`] that can simulate crashes and a full disk.
#[derive(Default)]
pub struct MemoryRaftLog {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    now: Image,
    /// The on-disk state, excluding `last`.
    durable: Image,
    /// The last append and the lazy changes before it. Durable, unless a test discards them.
    last: Vec<Change>,
    /// Lazy changes since the last append.
    lazy: Vec<Change>,
    disk_full: bool,
    figures: LogStats,
}

#[derive(Clone)]
enum Change {
    Append(LogBatch),
    Compact(Vec<Cut>),
    Remove(RegionId),
    Promises(Vec<u8>),
    Lineage(Vec<u8>),
}

#[derive(Clone, Default)]
struct Image {
    regions: BTreeMap<RegionId, RegionLog>,
    promises: Option<Vec<u8>>,
    lineage: Option<Vec<u8>>,
}

#[derive(Clone, Default)]
struct RegionLog {
    hard_state: HardState,
    pledge: Option<Pledge>,
    truncated: (LogIndex, Term),
    /// Contiguous, starting right after the truncation point.
    entries: Vec<Entry>,
}

impl RegionLog {
    fn last_index(&self) -> LogIndex {
        LogIndex(self.truncated.0.get() + self.entries.len() as u64)
    }

    /// Returns the position of `index` in `entries`.
    fn position(&self, index: LogIndex) -> Result<usize, StorageError> {
        let first = self.truncated.0.next();
        let Some(offset) = index.get().checked_sub(first.get()) else {
            return Err(StorageError::Compacted { first });
        };
        if index > self.last_index() {
            return Err(StorageError::Unavailable { index });
        }
        Ok(usize::try_from(offset).expect("invariant: the offset is within `entries`"))
    }

    fn term(&self, index: LogIndex) -> Result<Term, StorageError> {
        if index == self.truncated.0 {
            return Ok(self.truncated.1);
        }
        Ok(Term(self.entries[self.position(index)?].term))
    }

    fn write(&mut self, write: &RegionLogWrite) {
        if let Some(point) = write.reset_to {
            self.truncated = point;
            self.entries.clear();
        }
        if let Some(hard_state) = &write.hard_state {
            self.hard_state = hard_state.clone();
        }
        self.pledge = write.pledge.or(self.pledge);
        if let Some(first) = write.entries.first() {
            let kept = first.index - self.truncated.0.next().get();
            self.entries
                .truncate(usize::try_from(kept).expect("invariant: entries are contiguous"));
            self.entries.extend_from_slice(&write.entries);
        }
    }

    fn compact(&mut self, point: (LogIndex, Term)) {
        let cut = point.0.get() - self.truncated.0.get();
        self.entries.drain(..usize::try_from(cut).expect("invariant: the point is in the log"));
        self.truncated = point;
    }
}

impl Image {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Append(batch) => {
                for (region, write) in &batch.regions {
                    self.regions.entry(*region).or_default().write(write);
                }
            }
            Change::Compact(cuts) => {
                for (region, point) in cuts {
                    if let Some(log) = self.regions.get_mut(region) {
                        log.compact(*point);
                    }
                }
            }
            Change::Remove(region) => {
                self.regions.remove(region);
            }
            Change::Promises(record) => self.promises = Some(record.clone()),
            Change::Lineage(record) => self.lineage = Some(record.clone()),
        }
    }

    fn check(&self, region: RegionId, write: &RegionLogWrite) {
        let log = self.regions.get(&region);
        let span = match write.reset_to {
            Some((index, _)) => (index, index),
            None => log.map_or_else(Default::default, |log| (log.truncated.0, log.last_index())),
        };
        check_contiguous(region, span, &write.entries);
    }
}

impl State {
    /// Makes the last append permanent.
    fn settle(&mut self) {
        for change in std::mem::take(&mut self.last) {
            self.durable.apply(&change);
        }
    }

    fn sync(&mut self, change: Change) {
        self.now.apply(&change);
        self.settle();
        self.last = std::mem::take(&mut self.lazy);
        self.last.push(change);
    }

    fn lazily(&mut self, change: Change) {
        self.now.apply(&change);
        self.lazy.push(change);
    }

    fn restart(&mut self) {
        self.last.clear();
        self.lazy.clear();
        self.now = self.durable.clone();
    }
}

impl MemoryRaftLog {
    /// Creates an empty log.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power failure, undoing the lazy changes since the last append.
    pub fn crash(&self) {
        let mut state = self.state();
        state.settle();
        state.restart();
    }

    /// Simulates a power failure during the last append, undoing it and the lazy changes before it.
    /// Valid only if nothing has acted on that append yet.
    pub fn crash_losing_last_append(&self) {
        self.state().restart();
    }

    /// Sets whether appends fail as if the disk were full.
    pub fn set_disk_full(&self, full: bool) {
        self.state().disk_full = full;
    }

    /// Replaces the content with that of `other`, as restoring an image of a disk would.
    pub fn copy_from(&self, other: &Self) {
        let now = other.state().now.clone();
        *self.state() = State { durable: now.clone(), now, ..State::default() };
    }

    fn save_record(&self, change: Change) -> Result<(), StorageError> {
        let mut state = self.state();
        if state.disk_full {
            return Err(StorageError::DiskFull);
        }
        state.figures.syncs += 1;
        state.sync(change);
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("invariant: a panic in the log is fatal for the Store")
    }
}

impl RaftLog for MemoryRaftLog {
    fn append(&self, batch: LogBatch) -> Result<(), StorageError> {
        let mut state = self.state();
        if state.disk_full {
            return Err(StorageError::DiskFull);
        }
        for (region, write) in &batch.regions {
            state.now.check(*region, write);
        }
        state.figures.syncs += 1;
        state.figures.batches += 1;
        for (_, write) in &batch.regions {
            state.figures.entries += write.entries.len() as u64;
            let bytes: u32 = write.entries.iter().map(Message::compute_size).sum();
            state.figures.bytes_written += u64::from(bytes);
        }
        state.sync(Change::Append(batch));
        Ok(())
    }

    fn state(&self, region: RegionId) -> Result<Option<LogState>, StorageError> {
        let state = self.state();
        Ok(state.now.regions.get(&region).map(|log| LogState {
            hard_state: log.hard_state.clone(),
            pledge: log.pledge,
            truncated: log.truncated,
            last_index: log.last_index(),
        }))
    }

    fn regions(&self) -> Vec<RegionId> {
        self.state().now.regions.keys().copied().collect()
    }

    fn entries(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        if high <= low {
            return Ok(Vec::new());
        }
        let state = self.state();
        let unknown = RegionLog::default();
        let log = state.now.regions.get(&region).unwrap_or(&unknown);
        let last = log.position(LogIndex(high.get() - 1));
        let entries = &log.entries[log.position(low)?..=last?];
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let first = bytes == 0;
            bytes += u64::from(entry.compute_size());
            first || bytes <= max_bytes
        };
        Ok(entries.iter().take_while(fits).cloned().collect())
    }

    fn term(&self, region: RegionId, index: LogIndex) -> Result<Term, StorageError> {
        let state = self.state();
        let unknown = RegionLog::default();
        state.now.regions.get(&region).unwrap_or(&unknown).term(index)
    }

    fn compact(&self, cuts: &[Cut]) -> Result<(), StorageError> {
        let mut state = self.state();
        let mut due = Vec::with_capacity(cuts.len());
        for (region, point) in cuts {
            let Some(log) = state.now.regions.get(region) else { continue };
            if point.0 > log.last_index() {
                return Err(StorageError::Unavailable { index: point.0 });
            }
            if point.0 > log.truncated.0 {
                due.push((*region, *point));
            }
        }
        if !due.is_empty() {
            state.lazily(Change::Compact(due));
        }
        Ok(())
    }

    fn remove(&self, region: RegionId) -> Result<(), StorageError> {
        let mut state = self.state();
        if state.now.regions.contains_key(&region) {
            state.lazily(Change::Remove(region));
        }
        Ok(())
    }

    fn purge(&self) -> Result<Vec<(RegionId, LogIndex)>, StorageError> {
        Ok(Vec::new())
    }

    fn save_promises(&self, record: &[u8]) -> Result<(), StorageError> {
        self.save_record(Change::Promises(record.to_vec()))
    }

    fn promises(&self) -> Option<Vec<u8>> {
        self.state().now.promises.clone()
    }

    fn save_lineage(&self, record: &[u8]) -> Result<(), StorageError> {
        self.save_record(Change::Lineage(record.to_vec()))
    }

    fn lineage(&self) -> Option<Vec<u8>> {
        self.state().now.lineage.clone()
    }

    fn figures(&self) -> LogStats {
        self.state().figures
    }
}

#[cfg(test)]
mod tests;
