//! Garbage collection in RocksDB, at a cost that follows the garbage (ADR 34).
//!
//! ```text
//! writes, new files, time ─► ledger ─ a span is due ─► sample ─ enough garbage ─┬─► compact
//!                                                                               └─► clean
//! any compaction of `write` ─► filter ─ drops self-contained records                  ▲
//!                                └─ reports the others ─ if dense or old ─► waiting ──┘
//! ```
//! To *clean* is to scan all versions of a key and delete its garbage in one batch. Only that and
//! the filter remove anything, by the rules of [`crate::gc`]. The rest chooses where they run, from
//! estimates that are not stored: after a restart, every span is sampled once.
use super::RocksEngine;
use super::layout::BULKY;
use crate::engine::{Cf, Collected, KvEngine, Modify, WriteBatch};
use crate::error::StorageError;
use crate::gc::ledger::{Ledger, Revisit};
use crate::gc::{self, CleanupQueue};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use troupe_types::key::prefix_end;
use troupe_types::{KeyRange, Timestamp};

mod costs;
mod filter;
mod pass;
mod sample;
mod spans;

pub(super) use filter::FilterFactory;

/// Maximum number of records scanned while holding the lock and removed in one batch.
const MAX_RECORDS_PER_BATCH: usize = 1000;
/// The smallest number of records worth scanning.
const MIN_RECORDS_PER_SCAN: usize = 3;
/// Maximum number of cleanup batches per call.
const MAX_BATCHES_PER_CALL: usize = 200;
/// A clump is cleaned if its range has at most this many bytes for each record to remove. The
/// tombstones of sparser garbage would make RocksDB rewrite far more than they free.
const DENSE_BYTES_PER_RECORD: u64 = 1024;

/// State shared between the engine and its compaction filters.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    safe_point: AtomicU64,
    /// The safe point at which all records were last queued for cleanup.
    queued_all_at: AtomicU64,
    ledgers: Mutex<BTreeMap<Cf, Ledger>>,
    pass: Mutex<pass::Pass>,
    /// The length of `pass`, which stays locked during compactions. 1 before the first pass.
    steps_left: AtomicU64,
    pub(super) costs: Arc<costs::Costs>,
    clumps: Mutex<Vec<filter::Clump>>,
    /// Records removed since the engine was opened.
    dropped: AtomicU64,
    /// The value of `dropped` when it was last reported.
    reported: AtomicU64,
    /// Ranges queued for cleanup.
    waiting: Mutex<CleanupQueue>,
}

impl Garbage {
    pub(super) fn new() -> Self {
        let ledgers = Mutex::new(BULKY.map(|cf| (cf, Ledger::default())).into());
        Self { ledgers, steps_left: AtomicU64::new(1), ..Self::default() }
    }

    pub(super) fn set_safe_point(&self, safe_point: Timestamp) {
        self.safe_point.fetch_max(safe_point.get(), Ordering::SeqCst);
    }

    fn safe_point(&self) -> Timestamp {
        Timestamp(self.safe_point.load(Ordering::SeqCst))
    }

    /// Counts the records in `batch`, which must be readable by now.
    pub(super) fn written(&self, batch: &WriteBatch) {
        let mut ledgers = None;
        for change in &batch.changes {
            if let Modify::Put(Cf::Write, row, _) = change {
                let ledgers = ledgers.get_or_insert_with(|| lock(&self.ledgers));
                ledgers.values_mut().for_each(|ledger| ledger.written(row));
            }
        }
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub(super) fn waiting(&self) -> u64 {
        self.keys().len() as u64
    }

    pub(super) fn steps_left(&self) -> u64 {
        self.steps_left.load(Ordering::Relaxed)
    }

    /// Has the next pass sample a data range that has received files.
    pub(super) fn resample(&self, range: &KeyRange) {
        for cf in BULKY {
            self.schedule(cf, &cf.rows(range), Revisit::NOW);
        }
    }

    /// Queues all records for cleanup, at most once per safe point, and returns whether it did.
    /// A full disk needs even the garbage that is too sparse for the samples.
    pub(super) fn queue_all(&self) -> bool {
        let (safe_point, mut keys) = (self.safe_point().get(), self.keys());
        let is_due =
            keys.is_empty() && self.queued_all_at.swap(safe_point, Ordering::Relaxed) < safe_point;
        if is_due {
            keys.add(gc::all_records());
        }
        is_due
    }

    fn schedule(&self, cf: Cf, range: &KeyRange, revisit: Revisit) {
        lock(&self.ledgers).entry(cf).or_default().schedule(range, revisit);
    }

    fn keys(&self) -> MutexGuard<'_, CleanupQueue> {
        lock(&self.waiting)
    }
}

/// Never panics: the filter calls this from C++. `parking_lot` would hand the lock to a waiting
/// compaction thread, which has a low priority and may not run for a while.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RocksEngine {
    /// See [`crate::engine::KvEngine::collect_garbage`].
    pub(super) fn collect(&self) -> Result<Collected, StorageError> {
        let garbage = &self.garbage;
        let safe_point = garbage.safe_point();
        if safe_point == Timestamp::ZERO {
            return Ok(Collected::default());
        }
        let has_steps = garbage.costs.count_reads(|| self.advance_pass(safe_point))?;
        let has_more = garbage.costs.count_reads(|| self.clean(safe_point))? || has_steps;
        let dropped = garbage.dropped();
        let before = garbage.reported.swap(dropped, Ordering::Relaxed);
        Ok(Collected { records: dropped.saturating_sub(before), has_more })
    }

    /// Removes a bounded amount of garbage from the queued ranges. Returns whether any remain.
    fn clean(&self, safe_point: Timestamp) -> Result<bool, StorageError> {
        let clumps = std::mem::take(&mut *lock(&self.garbage.clumps));
        for clump in clumps {
            let range = KeyRange::new(clump.first, prefix_end(&clump.last));
            if self.table_bytes(&range) <= clump.records * DENSE_BYTES_PER_RECORD {
                self.garbage.keys().add(range);
            }
        }
        for _ in 0..MAX_BATCHES_PER_CALL {
            if !self.clean_some(&self.garbage.waiting, safe_point)? {
                break;
            }
        }
        Ok(!self.garbage.keys().is_empty())
    }

    /// Removes one batch of garbage and returns whether more can be done now. No record may change
    /// between the scan and the removal, or it could reappear without the record that shadows it.
    fn clean_some(
        &self,
        keys: &Mutex<CleanupQueue>,
        safe_point: Timestamp,
    ) -> Result<bool, StorageError> {
        let replaced = self.records_lock.lock();
        let snapshot = self.snapshot();
        let uncached = snapshot.uncached();
        let view = uncached.as_deref().unwrap_or(&*snapshot);
        let (mut changes, mut left, mut later) = (Vec::new(), MAX_RECORDS_PER_BATCH, Vec::new());
        while left >= MIN_RECORDS_PER_SCAN {
            let Some(range) = lock(keys).pop_first() else { break };
            // A delete would appear to shadow nothing if the key's older versions are in a file
            // that has not been ingested yet.
            if replaced.iter().any(|other| other.intersect(&range).is_some()) {
                later.push(range);
                continue;
            }
            let found = gc::find(view, &range, safe_point, left)?;
            changes.extend(found.garbage.into_iter().flatten());
            left -= found.records;
            if let Some(rest) = found.rest {
                lock(keys).add(rest);
                break;
            }
        }
        self.remove(changes)?;
        let mut keys = lock(keys);
        let has_more = !keys.is_empty();
        later.into_iter().for_each(|range| keys.add(range));
        Ok(has_more)
    }

    fn remove(&self, changes: Vec<Modify>) -> Result<(), StorageError> {
        let is_record = |change: &&Modify| matches!(change, Modify::Delete(Cf::Write, _));
        let records = changes.iter().filter(is_record).count() as u64;
        if records > 0 {
            self.garbage.dropped.fetch_add(records, Ordering::Relaxed);
            self.write_buffered(WriteBatch { changes })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
