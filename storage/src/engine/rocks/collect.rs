//! Garbage collection in RocksDB.
//!
//! ```text
//! compaction of `write` ─► filter ─ drops self-contained records
//!                            └─ queues keys for cleanup ─► waiting ─► collect(): scans the whole
//!                                                                     key, deletes in one batch
//! ```
//! The filter is called from C++ and must never panic. It sees only the records in the files being
//! compacted. RocksDB invokes it regardless of snapshots, so it must not drop anything that a read
//! at or above the safe point could need in any snapshot.
//!
//! Write-heavy ranges are compacted automatically. In addition, [`RocksEngine::collect`] compacts
//! all records, in chunks, once a large enough fraction of them is new or has expired; this also
//! finds the keys that need cleanup. On a nearly full disk, chunks are smaller and are deferred until they fit.
//! The cleanup queue is lost on restart, and ingested snapshot files bypass the filter, so in both
//! cases the records are scanned once.
use super::RocksEngine;
use crate::engine::{Cf, Collected, KvEngine, Modify, WriteBatch};
use crate::error::StorageError;
use crate::gc::{self, CleanupQueue, Verdict, WriteFilter, YoungRecords};
use bytes::Bytes;
use rocksdb::compaction_filter::CompactionFilter;
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use rocksdb::{BottommostLevelCompaction, CompactOptions, CompactionDecision, properties};
use std::collections::VecDeque;
use std::ffi::CStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use troupe_types::{KeyRange, Timestamp};

/// Maximum number of records scanned while holding the lock and removed in one batch.
const MAX_RECORDS_PER_BATCH: usize = 1000;
/// The smallest number of records worth scanning.
const MIN_RECORDS_PER_SCAN: usize = 3;
/// Maximum number of cleanup batches per call.
const MAX_BATCHES_PER_CALL: usize = 200;
/// Approximate number of bytes compacted per call.
const CHUNK_BYTES: u64 = 256 << 20;
/// A full compaction starts once one in this many records is new.
const FULL_COMPACTION_RATIO: u64 = 4;
/// A full compaction also starts once the safe point has advanced this far, if any record is new.
const MAX_COMPACTION_INTERVAL_MS: u64 = 24 * 3600 * 1000;
/// Below this size a full compaction is so cheap that any new record triggers one.
const SMALL_BYTES: u64 = 64 << 20;

/// State shared between the engine and its compaction filters.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    safe_point: AtomicU64,
    /// The first safe point set since the engine was opened.
    first_safe_point: AtomicU64,
    /// Number of records written since the last full compaction.
    fresh: AtomicU64,
    /// Safe point of the last full compaction.
    compacted_at: AtomicU64,
    /// The first key of each chunk that an unfinished full compaction has yet to compact.
    chunks: Mutex<VecDeque<Bytes>>,
    /// Records that the last full compaction kept, but a later one may drop.
    young: Mutex<YoungRecords>,
    /// The same for its current chunk. A record passes one filter per level, so the largest count wins.
    young_in_chunk: Mutex<YoungRecords>,
    /// Records removed since the engine was opened.
    dropped: AtomicU64,
    /// The value of `dropped` when it was last reported.
    reported: AtomicU64,
    /// Ranges queued for cleanup.
    waiting: Mutex<CleanupQueue>,
}

impl Garbage {
    pub(super) fn set_safe_point(&self, safe_point: Timestamp) {
        let before = self.safe_point.fetch_max(safe_point.get(), Ordering::SeqCst);
        if before == 0 {
            self.first_safe_point.store(safe_point.get(), Ordering::Relaxed);
        }
    }

    fn safe_point(&self) -> Timestamp {
        Timestamp(self.safe_point.load(Ordering::SeqCst))
    }

    /// Adds to the count of newly written records.
    pub(super) fn written(&self, records: u64) {
        if records > 0 {
            self.fresh.fetch_add(records, Ordering::Relaxed);
        }
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub(super) fn waiting(&self) -> u64 {
        self.keys().len() as u64
    }

    /// Queues a range that has not been scanned for garbage. `range` must be bounded.
    pub(super) fn queue_scan(&self, range: KeyRange) {
        self.keys().add(range);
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

/// Creates a filter for each compaction.
pub(super) struct FilterFactory(Arc<Garbage>);

impl FilterFactory {
    pub(super) fn new(garbage: Arc<Garbage>) -> Self {
        Self(garbage)
    }
}

impl CompactionFilterFactory for FilterFactory {
    type Filter = Filter;

    fn create(&mut self, _context: CompactionFilterContext) -> Filter {
        let core = WriteFilter::new(self.0.safe_point());
        Filter { core, garbage: self.0.clone(), dropped: 0 }
    }

    fn name(&self) -> &CStr {
        c"troupe.gc"
    }
}

/// The filter for a single compaction.
pub(super) struct Filter {
    core: WriteFilter,
    garbage: Arc<Garbage>,
    dropped: u64,
}

impl CompactionFilter for Filter {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> CompactionDecision {
        match self.core.row(key, value) {
            Verdict::Keep => CompactionDecision::Keep,
            Verdict::Drop => {
                self.dropped += 1;
                CompactionDecision::Remove
            }
            Verdict::Clean => {
                if let Some(key) = gc::key_of_row(key) {
                    self.garbage.keys().add_key(key);
                }
                CompactionDecision::Keep
            }
        }
    }

    fn name(&self) -> &CStr {
        c"troupe.gc"
    }
}

impl Drop for Filter {
    fn drop(&mut self) {
        self.garbage.dropped.fetch_add(self.dropped, Ordering::Relaxed);
        lock(&self.garbage.young_in_chunk).merge(self.core.young(), u64::max);
    }
}

impl RocksEngine {
    /// Accounts for records written before the engine was opened. A small column family is treated
    /// as entirely new, so it is compacted soon. A large one is scanned instead, which is cheaper.
    pub(super) fn expect_garbage(&self) -> Result<(), StorageError> {
        let (records, bytes) = self.records()?;
        if bytes <= SMALL_BYTES {
            self.garbage.written(records);
        } else {
            self.garbage.queue_scan(gc::all_records());
        }
        Ok(())
    }

    /// Estimates the number of records and their total size in bytes.
    fn records(&self) -> Result<(u64, u64), StorageError> {
        let property = |name: &properties::PropName| -> Result<u64, StorageError> {
            let value = self.db.property_int_value_cf(self.cf(Cf::Write), name);
            Ok(value.map_err(StorageError::engine)?.unwrap_or_default())
        };
        Ok((property(properties::ESTIMATE_NUM_KEYS)?, property(properties::LIVE_SST_FILES_SIZE)?))
    }

    /// See [`crate::engine::KvEngine::collect_garbage`].
    pub(super) fn collect(&self) -> Result<Collected, StorageError> {
        let garbage = &self.garbage;
        let safe_point = garbage.safe_point();
        if safe_point == Timestamp::ZERO {
            return Ok(Collected::default());
        }
        let is_compacting = self.compact(safe_point, CHUNK_BYTES)?;
        let has_more = self.clean(safe_point)? || is_compacting;
        let dropped = garbage.dropped();
        let before = garbage.reported.swap(dropped, Ordering::Relaxed);
        Ok(Collected { records: dropped.saturating_sub(before), has_more })
    }

    /// Compacts the next chunk of records, if worthwhile. Returns whether more chunks follow.
    fn compact(&self, safe_point: Timestamp, chunk_bytes: u64) -> Result<bool, StorageError> {
        let garbage = &self.garbage;
        let all = gc::all_records();
        let mut chunks = std::mem::take(&mut *lock(&garbage.chunks));
        let start = match chunks.pop_front() {
            Some(start) => start,
            None if self.is_compaction_worth_it(safe_point)? => {
                garbage.fresh.store(0, Ordering::Relaxed);
                *lock(&garbage.young) = YoungRecords::default();
                garbage.compacted_at.store(safe_point.get(), Ordering::Relaxed);
                all.start.clone()
            }
            None => return Ok(false),
        };
        // While space is plentiful, one listing of the files serves the whole pass.
        let is_tight = !self.has_plenty_of_space();
        if is_tight || start == all.start {
            chunks = self.chunks_after(&start, chunk_bytes.min(self.free_bytes() / 4))?;
        }
        let end = chunks.front().unwrap_or(&all.end);
        let fits = !is_tight || self.has_space_to_compact(&start, end)?;
        if fits {
            self.compact_records(&start, end);
        } else {
            chunks.push_front(start);
        }
        let has_more = fits && !chunks.is_empty();
        *lock(&garbage.chunks) = chunks;
        Ok(has_more)
    }

    fn is_compaction_worth_it(&self, safe_point: Timestamp) -> Result<bool, StorageError> {
        let garbage = &self.garbage;
        let compacted_at = garbage.compacted_at.load(Ordering::Relaxed);
        let since = compacted_at.max(garbage.first_safe_point.load(Ordering::Relaxed));
        let waited = safe_point.physical_ms().saturating_sub(Timestamp(since).physical_ms());
        let fresh = garbage.fresh.load(Ordering::Relaxed) + lock(&garbage.young).due_after(waited);
        if fresh == 0 || safe_point.get() <= compacted_at {
            return Ok(false);
        }
        let (records, bytes) = self.records()?;
        Ok(bytes <= SMALL_BYTES
            || fresh.saturating_mul(FULL_COMPACTION_RATIO) >= records
            || waited >= MAX_COMPACTION_INTERVAL_MS)
    }

    /// Returns whether there is enough free space to compact the records from `start` to `end`.
    /// A compaction temporarily needs as much space as the files it replaces.
    fn has_space_to_compact(&self, start: &[u8], end: &[u8]) -> Result<bool, StorageError> {
        let files = self.list_files()?.into_iter();
        let files = files.filter(|file| {
            file.column_family_name == Cf::Write.name()
                && file.start_key.as_deref().is_some_and(|first| first < end)
                && file.end_key.as_deref().is_some_and(|last| last >= start)
        });
        self.fits_compaction(files.map(|file| file.size as u64).sum())
    }

    /// Returns the keys that divide the records after `start` into chunks of about `chunk_bytes`.
    fn chunks_after(
        &self,
        start: &[u8],
        chunk_bytes: u64,
    ) -> Result<VecDeque<Bytes>, StorageError> {
        let files = self.list_files()?.into_iter();
        let files = files.filter(|file| file.column_family_name == Cf::Write.name());
        let mut files: Vec<_> =
            files.filter_map(|file| Some((file.start_key?, file.size as u64))).collect();
        files.sort_unstable();
        let (mut chunks, mut bytes) = (VecDeque::new(), 0);
        for (first, size) in files.into_iter().filter(|(first, _)| first.as_slice() > start) {
            if bytes >= chunk_bytes {
                chunks.push_back(first.into());
                bytes = 0;
            }
            bytes += size;
        }
        Ok(chunks)
    }

    /// Compacts the records from `start` to `end`, including those in the memtable.
    fn compact_records(&self, start: &[u8], end: &[u8]) {
        let garbage = &self.garbage;
        *lock(&garbage.young_in_chunk) = YoungRecords::default();
        let mut options = CompactOptions::default();
        // Let other compactions and flushes run concurrently.
        options.set_exclusive_manual_compaction(false);
        // Otherwise files already in the bottommost level would skip the filter.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db.compact_range_cf_opt(self.cf(Cf::Write), Some(start), Some(end), &options);
        lock(&garbage.young).merge(&lock(&garbage.young_in_chunk), u64::saturating_add);
    }

    /// Removes a bounded amount of garbage from the queued ranges. Returns whether any remain.
    fn clean(&self, safe_point: Timestamp) -> Result<bool, StorageError> {
        for _ in 0..MAX_BATCHES_PER_CALL {
            if !self.clean_some(safe_point)? {
                break;
            }
        }
        Ok(!self.garbage.keys().is_empty())
    }

    /// Removes one batch of garbage and returns whether more can be done now. No record may change
    /// between the scan and the removal, or it could reappear without the record that shadows it.
    fn clean_some(&self, safe_point: Timestamp) -> Result<bool, StorageError> {
        let replaced = self.records_lock.lock();
        let snapshot = self.snapshot();
        let (mut changes, mut left, mut later) = (Vec::new(), MAX_RECORDS_PER_BATCH, Vec::new());
        while left >= MIN_RECORDS_PER_SCAN {
            let Some(range) = self.garbage.keys().pop_first() else { break };
            // A delete would appear to shadow nothing if the key's older versions are in a file
            // that has not been ingested yet.
            if replaced.iter().any(|other| other.intersect(&range).is_some()) {
                later.push(range);
                continue;
            }
            let found = gc::find(&*snapshot, &range, safe_point, left)?;
            changes.extend(found.garbage.into_iter().flatten());
            left -= found.records;
            if let Some(rest) = found.rest {
                self.garbage.keys().add(rest);
                break;
            }
        }
        self.remove(changes)?;
        let mut keys = self.garbage.keys();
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
