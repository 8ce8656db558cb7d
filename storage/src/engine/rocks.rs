//! The RocksDB implementation of [`KvEngine`].
//!
//! The write-ahead log is disabled for all writes. If only some used it, recovery would restore
//! those and lose the writes in between. Data becomes durable when it is flushed. `atomic_flush`
//! flushes all column families to the same point, so a power failure always leaves a prefix of the
//! batches, and each Region's apply state stays consistent with its data.
//!
//! | operation | what RocksDB does |
//! |---|---|
//! | buffered write | memtables only |
//! | synced write | memtables, then a blocking flush of all column families |
//! | `make_durable` | a blocking flush of all column families |
//! | `check_free_space` | an empty write, and a flush unless the disk has plenty of space |
//! | `get_persisted` | a read that skips the memtables |
//!
//! Compactions of the write column family drop MVCC garbage (see [`collect`]). Garbage that a
//! compaction cannot safely drop is removed by ordinary writes.
//!
//! A write or flush error is fatal for the Store, because RocksDB may have stopped writing. The
//! exception is a full disk: RocksDB rejects writes, keeps its in-memory data, checks for free
//! space every five seconds and resumes automatically. Until then, writes block and flushes return
//! [`StorageError::DiskFull`].
use super::dead::DeadSpans;
use super::{
    Cf, Collected, Durability, ExportedFile, FileRows, KvEngine, KvSnapshot, Modify, StagedFile,
    Survey, WriteBatch,
};
use crate::encryption::Encryption;
use crate::error::StorageError;
use crate::failure::StorageCall;
use blobs::{Blobs, Urgency};
use bytes::Bytes;
use collect::Garbage;
use parking_lot::Mutex;
use rocksdb::{
    Cache, ColumnFamily, DB, DBPinnableSlice, FlushOptions, LiveFile, Range, ReadOptions, ReadTier,
    WriteOptions, properties,
};
use snapshot::OwnedSnapshot;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use troupe_types::{KeyRange, Timestamp};

mod blobs;
mod collect;
mod cursor;
mod debt;
mod dropped;
mod encrypted;
mod files;
#[cfg(not(foreign_rocksdb))]
mod gaps;
mod ingest;
mod layout;
mod options;
mod priority;
mod reclaim;
mod seek;
mod shadow;
mod snapshot;
mod stalls;
mod survey;
mod sweep;
#[cfg(not(foreign_rocksdb))]
mod times;
mod view;

pub use options::RocksOptions;

/// The end key used for unbounded ranges where RocksDB requires one. Every key starts with a key
/// space prefix or a tag, all of which are below `0xff`.
const AFTER_ALL_KEYS: &[u8] = &[u8::MAX; 32];

/// A [`KvEngine`] backed by RocksDB, with the write-ahead log disabled.
pub struct RocksEngine {
    db: Arc<DB>,
    options: RocksOptions,
    cache: Cache,
    encryption: Encryption,
    garbage: Arc<Garbage>,
    blobs: Blobs,
    dead: Arc<DeadSpans>,
    /// Number of background errors that RocksDB has recovered from.
    survived_errors: AtomicU64,
    /// See [`stalls`].
    stalls_lifted: Mutex<bool>,
    /// The current layout of each column family in [`layout::BULKY`].
    layouts: Mutex<[layout::Layout; 2]>,
    /// Held from reading commit records until the write that depends on them completes. Contains
    /// the ranges that are being replaced, whose contents may be incomplete.
    records_lock: Mutex<Vec<KeyRange>>,
    /// Number of calls to [`RocksEngine::list_files`].
    listings: AtomicU64,
}

impl RocksEngine {
    /// Opens the database in the directory `path`, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the directory cannot be created, or the database is corrupt or already in use.
    pub fn open(path: &Path, options: &RocksOptions) -> Result<Self, StorageError> {
        Self::open_encrypted(path, options, &Encryption::default())
    }

    /// Like [`RocksEngine::open`], but new files are encrypted if `encryption` is on. Plain table
    /// files stay readable; see [`RocksEngine::rewrite_table`].
    pub fn open_encrypted(
        path: &Path,
        options: &RocksOptions,
        encryption: &Encryption,
    ) -> Result<Self, StorageError> {
        Self::open_with(path, options, encryption, true)
    }

    fn open_with(
        path: &Path,
        options: &RocksOptions,
        encryption: &Encryption,
        compacts: bool,
    ) -> Result<Self, StorageError> {
        std::fs::create_dir_all(path)
            .map_err(|e| StorageError::io("creating the directory", path, e))?;
        let mut database = options.database(encryption)?;
        let garbage = Arc::new(Garbage::new());
        garbage.costs.count_compactions(&mut database);
        let cache = Cache::new_lru_cache(options::usize_of(options.block_cache_bytes));
        let families = options.column_families(&garbage, &cache, compacts);
        let db =
            DB::open_cf_descriptors(&database, path, families).map_err(StorageError::engine)?;
        let engine = Self {
            db: Arc::new(db),
            options: options.clone(),
            cache,
            encryption: encryption.clone(),
            garbage,
            blobs: Blobs::default(),
            dead: Arc::default(),
            survived_errors: AtomicU64::new(0),
            stalls_lifted: Mutex::default(),
            layouts: Mutex::default(),
            records_lock: Mutex::default(),
            listings: AtomicU64::new(0),
        };
        engine.remove_leftovers()?;
        engine.find_blob_files()?;
        engine.adapt_stalls()?;
        Ok(engine)
    }

    fn cf(&self, cf: Cf) -> &ColumnFamily {
        handle(&self.db, cf)
    }

    fn owned_snapshot(&self) -> OwnedSnapshot {
        OwnedSnapshot::new(Arc::clone(&self.db), self.dead.view())
    }

    /// Like [`RocksEngine::write_buffered`], for batches that depend on stored records.
    fn write_conditional(&self, batch: WriteBatch) -> Result<(), StorageError> {
        let _guard = self.records_lock.lock();
        let batch = batch.resolve_conditions(|key| Ok(self.get(Cf::Write, key)?.is_some()))?;
        self.write_buffered(batch)
    }

    fn write_buffered(&self, mut batch: WriteBatch) -> Result<(), StorageError> {
        batch.sort();
        retry_while_disk_full(|| self.write_once(&batch))?;
        self.garbage.written(&batch);
        self.blobs.written(&batch);
        Ok(())
    }

    /// Writes all of `batch` or, if the disk is full, nothing.
    fn write_once(&self, batch: &WriteBatch) -> Result<(), StorageError> {
        let mut writes = rocksdb::WriteBatch::with_capacity_bytes(batch_bytes(batch));
        for change in &batch.changes {
            match change {
                Modify::Put(cf, key, value) => writes.put_cf(self.cf(*cf), key, value),
                Modify::Delete(cf, key) => writes.delete_cf(self.cf(*cf), key),
                Modify::DeleteRange(cf, range) => self.stage_delete_range(&mut writes, *cf, range),
                Modify::ReplaceRecord(..) => unreachable!("conditional changes were resolved"),
            }
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        let _writing = self.dead.write(batch);
        self.db.write_opt(writes, &options).map_err(StorageError::engine)
    }

    /// Skips empty ranges, because RocksDB rejects a range that ends before it starts.
    fn stage_delete_range(&self, to: &mut rocksdb::WriteBatch, cf: Cf, range: &KeyRange) {
        if !range.is_empty() {
            to.delete_range_cf(self.cf(cf), range.start.as_ref(), end_of(range));
        }
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.adapt_stalls()?;
        // RocksDB queues flushes even while it rejects writes, and recovers from a full disk only
        // once that queue is empty. Probe with an empty write so that retries cannot block recovery.
        self.write_once(&WriteBatch::default())?;
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let cfs = Cf::ALL.map(|cf| self.cf(cf));
        self.db.flush_cfs_opt(&cfs, &options).map_err(StorageError::engine)
    }

    /// Checks that RocksDB has not stopped. It resumes after a full disk, without resetting its
    /// error counter, but stops after any other error.
    fn check_writable(&self, errors: u64) -> Result<(), StorageError> {
        match self.write_once(&WriteBatch::default()) {
            Ok(()) => self.survived_errors.store(errors, Ordering::Relaxed),
            Err(StorageError::DiskFull) => {}
            Err(_) => return Err(StorageError::Background { errors }),
        }
        Ok(())
    }

    /// Estimates the size of the rows from `start` to `end` in files, including deleted rows.
    fn file_bytes(&self, cf: Cf, start: &[u8], end: &[u8]) -> u64 {
        if start >= end {
            return 0;
        }
        self.db.get_approximate_sizes_cf(self.cf(cf), &[Range::new(start, end)]).iter().sum()
    }

    /// Estimates the size of a data range in table files, without the values that are in blob files.
    fn table_bytes(&self, range: &KeyRange) -> u64 {
        Cf::DATA.into_iter().map(|cf| self.file_bytes(cf, &range.start, end_of(range))).sum()
    }

    /// Lists all table files. This holds RocksDB's mutex, which every read needs, so do it rarely.
    fn list_files(&self) -> Result<Vec<LiveFile>, StorageError> {
        self.listings.fetch_add(1, Ordering::Relaxed);
        self.db.live_files().map_err(StorageError::engine)
    }

    fn property(&self, name: &properties::PropName) -> Result<u64, StorageError> {
        let value = self.db.property_int_value(name).map_err(StorageError::engine)?;
        Ok(value.unwrap_or_default())
    }

    fn property_sum(&self, name: &properties::PropName) -> Result<u64, StorageError> {
        let mut sum = 0;
        for cf in Cf::ALL {
            let value = self.db.property_int_value_cf(self.cf(cf), name);
            sum += value.map_err(StorageError::engine)?.unwrap_or_default();
        }
        Ok(sum)
    }
}

/// Delay between attempts to write to a full disk.
const RETRY: Duration = Duration::from_millis(200);

/// Retries `write` while the disk is full, blocking the calling thread.
fn retry_while_disk_full(write: impl Fn() -> Result<(), StorageError>) -> Result<(), StorageError> {
    let mut has_warned = false;
    loop {
        match write() {
            Err(StorageError::DiskFull) => {}
            done => return done,
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("the disk is full: the engine is waiting for free space");
        }
        std::thread::sleep(RETRY);
    }
}

fn handle(db: &DB, cf: Cf) -> &ColumnFamily {
    db.cf_handle(cf.name()).expect("invariant: all column families are open")
}

/// Returns the exclusive end key of `range` to pass to RocksDB.
fn end_of(range: &KeyRange) -> &[u8] {
    if range.end.is_empty() { AFTER_ALL_KEYS } else { &range.end }
}

/// Estimates the size of `batch` in RocksDB's format.
fn batch_bytes(batch: &WriteBatch) -> usize {
    const CHANGE_OVERHEAD: usize = 12;
    let change = |change: &Modify| match change {
        Modify::Put(_, key, value) | Modify::ReplaceRecord(key, value) => key.len() + value.len(),
        Modify::Delete(_, key) => key.len(),
        Modify::DeleteRange(_, range) => range.start.len() + end_of(range).len(),
    };
    batch.changes.iter().map(|c| change(c) + CHANGE_OVERHEAD).sum()
}

fn copied(found: Option<DBPinnableSlice<'_>>) -> Option<Bytes> {
    found.map(|value| Bytes::copy_from_slice(&value))
}

impl KvEngine for RocksEngine {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.db.get_pinned_cf(self.cf(cf), key).map(copied).map_err(StorageError::engine)
    }

    fn get_persisted(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        let found = self.db.get_pinned_cf_opt(self.cf(cf), key, &options);
        found.map(copied).map_err(StorageError::engine)
    }

    fn touch_disk(&self) {
        // RocksDB reads this file only when it opens the database.
        let Ok(mut file) = std::fs::File::open(self.db.path().join("IDENTITY")) else { return };
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        let _ = std::io::Read::read(&mut file, &mut [0]);
    }

    fn snapshot(&self) -> Arc<dyn KvSnapshot> {
        Arc::new(self.owned_snapshot())
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        let _call = StorageCall::enter();
        match batch.is_conditional() {
            true => self.write_conditional(batch)?,
            false => self.write_buffered(batch)?,
        }
        match durability {
            Durability::Buffered => Ok(()),
            Durability::Synced => retry_while_disk_full(|| self.flush()),
        }
    }

    fn make_durable(&self) -> Result<(), StorageError> {
        let _call = StorageCall::enter();
        self.flush()
    }

    fn check_free_space(&self) -> Result<(), StorageError> {
        let _call = StorageCall::enter();
        // RocksDB notices a full disk only when it writes a file. But every flush adds files to
        // level 0, and four of those start a compaction, so flush only if space may run out.
        match self.has_plenty_of_space() {
            true => self.write_once(&WriteBatch::default()),
            false => self.flush(),
        }
    }

    fn export(
        &self,
        snapshot: &dyn KvSnapshot,
        range: &KeyRange,
        dir: &Path,
    ) -> Result<Vec<ExportedFile>, StorageError> {
        let mut exported = Vec::new();
        for cf in Cf::DATA {
            exported.extend(files::export_cf(self, snapshot, (cf, &cf.rows(range)), dir)?);
        }
        Ok(exported)
    }

    fn replace_range(&self, range: &KeyRange, files: &[ExportedFile]) -> Result<(), StorageError> {
        let _call = StorageCall::enter();
        let _writing = self.dead.replace(range);
        files::replace(self, range, files)?;
        self.garbage.resample(range);
        Ok(())
    }

    fn build_file(&self, cf: Cf, rows: &FileRows<'_>) -> Result<Bytes, StorageError> {
        self.build_sst(cf, rows)
    }

    fn has_buffered_rows(&self, cf: Cf, range: &KeyRange) -> bool {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Memtable);
        options.set_iterate_upper_bound(end_of(range));
        let mut rows = self.db.raw_iterator_cf_opt(self.cf(cf), options);
        rows.seek(&range.start);
        rows.valid()
    }

    #[cfg(not(foreign_rocksdb))]
    fn expect_file(&self, cf: Cf, range: &KeyRange) {
        gaps::keep_around(&self.db, cf, range);
    }

    fn stage_file(&self, cf: Cf, content: Bytes) -> Result<StagedFile, StorageError> {
        self.stage_sst(cf, content)
    }

    fn ingest_file(
        &self,
        file: &StagedFile,
        garbage: Option<KeyRange>,
    ) -> Result<(), StorageError> {
        let _call = StorageCall::enter();
        let _writing = self.dead.ingest(file.cf);
        self.ingest_sst(file)?;
        if let Some(records) = garbage {
            self.garbage.resample(&records);
        }
        Ok(())
    }

    fn remove_range(&self, range: &KeyRange, changes: Vec<Modify>) -> Result<(), StorageError> {
        self.remove_ranges(vec![(range.clone(), changes)])
    }

    fn remove_ranges(&self, removals: Vec<(KeyRange, Vec<Modify>)>) -> Result<(), StorageError> {
        let _call = StorageCall::enter();
        let (ranges, changes): (Vec<_>, Vec<_>) = removals.into_iter().unzip();
        // Dropping files may uncover rows for a moment.
        let _writing: Vec<_> = ranges.iter().map(|range| self.dead.replace(range)).collect();
        files::remove(self, &ranges, changes.concat())
    }

    fn set_gc_safe_point(&self, safe_point: Timestamp) {
        self.garbage.set_safe_point(safe_point);
    }

    fn collect_garbage(&self) -> Result<Collected, StorageError> {
        let _call = StorageCall::enter();
        // Releasing a snapshot can start a compaction, which must not happen unless it fits.
        self.adapt_stalls()?;
        self.free_dropped()?;
        let collected = self.collect()?;
        Ok(Collected {
            has_more: self.collect_blobs(Urgency::Usual)? || collected.has_more,
            ..collected
        })
    }

    fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        self.table_bytes(range) + self.blob_bytes(Cf::Default, &range.start, end_of(range))
    }

    fn survey(&self, range: &KeyRange) -> Result<Survey, StorageError> {
        let snapshot = self.owned_snapshot();
        Survey::take(range, |tally, rows| self.sample(&snapshot, tally, rows))
    }

    fn survey_roughly(&self, range: &KeyRange) -> Result<Survey, StorageError> {
        if self.table_bytes(&range.data_range()) < survey::MIN_ROUGH_BYTES {
            return self.survey(range);
        }
        let snapshot = self.owned_snapshot();
        Survey::take(range, |tally, rows| self.sample_roughly(&snapshot, tally, rows))
    }

    fn adapt_to_disk(&self) -> Result<u64, StorageError> {
        self.adapt_layout()?;
        self.adapt_stalls()
    }

    fn reclaim_space(&self) -> Result<bool, StorageError> {
        let _call = StorageCall::enter();
        let has_queued = self.garbage.queue_all();
        Ok(self.reclaim()? | self.collect_blobs(Urgency::LowOnSpace)? | has_queued)
    }

    fn encryption(&self) -> Encryption {
        self.encryption.clone()
    }

    fn cache_bytes(&self) -> u64 {
        self.cache.get_usage() as u64
    }

    fn resize_cache(&self, bytes: u64) {
        self.cache.clone().set_capacity(options::usize_of(bytes));
    }

    fn debt_percent(&self) -> Result<u64, StorageError> {
        self.debt()
    }

    fn health(&self) -> Result<Vec<(&'static str, u64)>, StorageError> {
        let errors = self.property(properties::BACKGROUND_ERRORS)?;
        if errors > self.survived_errors.load(Ordering::Relaxed) {
            self.check_writable(errors)?;
        }
        let (blob_file_bytes, blob_garbage_bytes) = self.blob_file_bytes()?;
        Ok(vec![
            ("background_errors", errors),
            ("debt_percent", self.debt()?),
            (super::DROPPED_RANGES, self.dropped_ranges()?),
            ("write_stopped", self.property(properties::IS_WRITE_STOPPED)?),
            (
                "delayed_write_bytes_per_second",
                self.property(properties::ACTUAL_DELAYED_WRITE_RATE)?,
            ),
            ("level0_files", self.property_sum(&properties::num_files_at_level(0))?),
            (
                "pending_compaction_bytes",
                self.property_sum(properties::ESTIMATE_PENDING_COMPACTION_BYTES)?,
            ),
            ("memtable_bytes", self.property_sum(properties::SIZE_ALL_MEM_TABLES)?),
            ("live_sst_bytes", self.property_sum(properties::LIVE_SST_FILES_SIZE)?),
            ("blob_file_bytes", blob_file_bytes),
            ("blob_garbage_bytes", blob_garbage_bytes),
            (super::BLOB_GARBAGE, self.excess_blob_garbage(Urgency::Usual)?),
            ("block_cache_bytes", self.property(properties::BLOCK_CACHE_USAGE)?),
            ("snapshots", self.property(properties::NUM_SNAPSHOTS)?),
            ("file_listings", self.listings.load(Ordering::Relaxed)),
            ("gc_records_dropped", self.garbage.dropped()),
            ("gc_keys_waiting", self.garbage.waiting()),
            ("gc_spans_waiting", self.garbage.steps_left()),
            ("gc_read_bytes", self.garbage.costs.read.load(Ordering::Relaxed)),
            ("gc_written_bytes", self.garbage.costs.written.load(Ordering::Relaxed)),
            ("merged_file_bytes", self.garbage.costs.merged.load(Ordering::Relaxed)),
        ])
    }
}

#[cfg(test)]
mod tests;
