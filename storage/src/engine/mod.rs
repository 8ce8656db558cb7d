//! The key-value engine of a Store.
//!
//! The Raft log serves as the write-ahead log. Entries are applied with [`Durability::Buffered`],
//! and a Region's log is truncated only up to an applied index that [`KvEngine::make_durable`] has
//! persisted. Writes that must survive without the log (such as the intent to apply a snapshot, or
//! a tombstone) use [`Durability::Synced`].
//!
//! Any write or sync error is fatal for the Store: the caller aborts the process (see
//! [`crate::failure`]).
use crate::encryption::Encryption;
use crate::error::StorageError;
use crate::mvcc::keys::{Ordered, rows_of};
use bytes::Bytes;
use std::ops::{ControlFlow, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use troupe_types::command::TxnCf;
use troupe_types::raft_message::SnapshotFile;
use troupe_types::{KeyRange, Timestamp};

mod dead;
mod files;
pub mod memory;
pub mod rocks;
mod seek;
mod sorted;
mod survey;

pub use dead::DeadView;
pub(crate) use dead::{DeadRun, without};
pub(crate) use files::copy_content;
pub use files::{BYTES_PER_SYNC, delay_after_freeing, verify_files, verify_files_with};
pub use seek::{Move, Seeker};
pub use sorted::{AddRow, FileRows, StagedFile};
pub use survey::{RangeSize, Survey};

#[cfg(test)]
pub(crate) mod contract;
#[cfg(test)]
pub(crate) mod counting;

/// The [statistic](KvEngine::health) that counts the dropped ranges which [`KvEngine::collect_garbage`]
/// has yet to free.
pub const DROPPED_RANGES: &str = "dropped_ranges_waiting";
/// The statistic for the garbage in blob files, while there is enough of it for that call to remove some.
pub const BLOB_GARBAGE: &str = "blob_garbage_bytes_waiting";

/// A column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cf {
    /// Values: raw rows, PD's rows, long transactional values.
    Default,
    /// Transaction locks.
    Lock,
    /// Commit records, and the history of raw keys.
    Write,
    /// The Store's replica metadata (see [`crate::region_state`]).
    Raft,
}

impl Cf {
    /// All column families.
    pub const ALL: [Self; 4] = [Self::Default, Self::Lock, Self::Write, Self::Raft];
    /// The column families that hold Region data.
    pub const DATA: [Self; 3] = [Self::Default, Self::Lock, Self::Write];

    /// Returns the rows of a [data range](KeyRange::data_range) in this column family. Unlike raw keys
    /// themselves, their history has encoded keys.
    #[must_use]
    pub fn rows(self, range: &KeyRange) -> KeyRange {
        if self == Self::Write && range.is_raw() { rows_of(range) } else { range.clone() }
    }

    /// Returns the on-disk name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Lock => "lock",
            Self::Write => "write",
            Self::Raft => "raft",
        }
    }

    /// Looks up a column family by its on-disk name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cf| cf.name() == name)
    }
}

impl From<TxnCf> for Cf {
    fn from(cf: TxnCf) -> Self {
        match cf {
            TxnCf::Default => Self::Default,
            TxnCf::Lock => Self::Lock,
            TxnCf::Write => Self::Write,
        }
    }
}

/// A single change in a [`WriteBatch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Modify {
    Put(Cf, Bytes, Bytes),
    Delete(Cf, Bytes),
    /// In [`Cf::Write`], the range must not end inside a timestamp: RocksDB looks up its end in filters.
    DeleteRange(Cf, KeyRange),
    /// Overwrites a row in [`Cf::Write`] only if it exists. Never resurrects a record that
    /// [`KvEngine::collect_garbage`] removes concurrently.
    ReplaceRecord(Bytes, Bytes),
}

/// Changes that are applied atomically and in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    /// A later change to the same key wins.
    pub changes: Vec<Modify>,
}

impl WriteBatch {
    /// Returns whether any change depends on the stored state.
    fn is_conditional(&self) -> bool {
        self.changes.iter().any(|change| matches!(change, Modify::ReplaceRecord(..)))
    }

    /// Sorts the changes by key without altering their effect. Consecutive inserts into a memtable
    /// then follow much the same path, which is still in the CPU's cache. Only each row's last change
    /// is kept, so a lock that is released in the same batch is never inserted.
    fn sort(&mut self) {
        for rows in self.changes.split_mut(|change| change.row().is_none()) {
            rows.sort_by(|one, other| one.row().cmp(&other.row()));
        }
        self.changes.dedup_by(|later, earlier| {
            let is_same_row = later.row().is_some() && later.row() == earlier.row();
            if is_same_row {
                std::mem::swap(later, earlier);
            }
            is_same_row
        });
    }

    /// Resolves each [`Modify::ReplaceRecord`] into a put, or drops it. `is_stored` reports whether
    /// a record existed before the batch.
    fn resolve_conditions(
        self,
        is_stored: impl Fn(&[u8]) -> Result<bool, StorageError>,
    ) -> Result<Self, StorageError> {
        let mut changes: Vec<Modify> = Vec::with_capacity(self.changes.len());
        for change in self.changes {
            let Modify::ReplaceRecord(key, value) = change else {
                changes.push(change);
                continue;
            };
            let by_batch = changes.iter().rev().find_map(|earlier| earlier.leaves_record(&key));
            if by_batch.map_or_else(|| is_stored(&key), Ok)? {
                changes.push(Modify::Put(Cf::Write, key, value));
            }
        }
        Ok(Self { changes })
    }
}

impl Modify {
    /// Returns the row that this changes, or `None` for a range.
    fn row(&self) -> Option<(Cf, &[u8])> {
        match self {
            Self::Put(cf, key, _) | Self::Delete(cf, key) => Some((*cf, key)),
            Self::ReplaceRecord(key, _) => Some((Cf::Write, key)),
            Self::DeleteRange(..) => None,
        }
    }

    /// Returns whether the record `key` exists after this change, or `None` if it is unaffected.
    fn leaves_record(&self, key: &[u8]) -> Option<bool> {
        match self {
            Self::Put(Cf::Write, of, _) if of == key => Some(true),
            Self::Delete(Cf::Write, of) if of == key => Some(false),
            Self::DeleteRange(Cf::Write, range) if range.contains(key) => Some(false),
            Self::Put(..) | Self::Delete(..) | Self::DeleteRange(..) | Self::ReplaceRecord(..) => {
                None
            }
        }
    }
}

/// The durability that a write guarantees when it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Not durable yet. A process or machine crash may lose buffered writes, but only a suffix of
    /// them: if one is lost, so are all later ones.
    Buffered,
    /// Durable, along with all earlier buffered writes.
    Synced,
}

/// A file written by [`KvEngine::export`], with its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedFile {
    pub path: PathBuf,
    pub meta: SnapshotFile,
}

/// The result of a call to [`KvEngine::collect_garbage`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Collected {
    /// Number of records removed by this call or by compactions since the previous call.
    pub records: u64,
    /// Whether work remains. If so, call again soon.
    pub has_more: bool,
}

/// A scan callback. Receives each key and value, and may stop the scan.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Looks up keys, and is fastest if each is next to the previous one.
pub trait Cursor {
    /// Returns the value of `key`. Fails like [`KvSnapshot::get`].
    fn find(&mut self, key: &[u8]) -> Result<Option<&[u8]>, StorageError>;
}

/// A consistent view of the engine. It pins resources, so drop it promptly.
pub trait KvSnapshot: Send + Sync {
    /// Returns the value of `key`.
    ///
    /// # Errors
    /// Fails on a disk read error or a block checksum mismatch.
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Calls `visit` with each key and value in `range` until it returns `Break`. Keys are visited
    /// in ascending order, or descending if `reverse` is set.
    ///
    /// # Errors
    /// See [`KvSnapshot::get`].
    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError>;

    /// Like [`KvSnapshot::scan`], but `visit` may jump ahead. It must also bound the scan, because
    /// an [in-memory view](KvSnapshot::in_memory) does not limit its length.
    fn seeking_scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Seeker<'_>,
    ) -> Result<(), StorageError> {
        seek::by_scans(self, cf, range, reverse, visit)
    }

    /// Visits the commit records of `key` from `newest` down. Unlike a scan, this lets the engine
    /// skip the files that lack the key.
    fn scan_versions(
        &self,
        key: &Ordered,
        newest: Timestamp,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scan(Cf::Write, &key.versions(newest), false, visit)
    }

    /// Visits at least the commit records in `rows` whose timestamps lie in `times`, without filling
    /// the cache. The engine skips what it cheaply can, so other records may be missing, and
    /// deleted ones may appear.
    fn scan_records_of(
        &self,
        rows: &KeyRange,
        _times: &RangeInclusive<Timestamp>,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        match self.uncached() {
            Some(uncached) => uncached.scan(Cf::Write, rows, false, visit),
            None => self.scan(Cf::Write, rows, false, visit),
        }
    }

    /// Returns a cursor for the keys in `range`, or `None` if it would be no faster than gets.
    fn cursor(&self, _cf: Cf, _range: &KeyRange) -> Option<Box<dyn Cursor + '_>> {
        None
    }

    /// Returns a view that is faster for the locks and commit records of ascending keys in `rows`, or
    /// `None` if there is none. It serves any other read too.
    fn sweep(&self, _rows: KeyRange) -> Option<Box<dyn KvSnapshot + '_>> {
        None
    }

    /// Returns a view for threads that must not block on I/O: reads that need the disk, and long scans, fail with
    /// [`StorageError::NotInMemory`]. Returns `None` if all data is in memory anyway.
    fn in_memory(&self) -> Option<Box<dyn KvSnapshot + '_>> {
        None
    }

    /// Returns a view that does not fill the cache, for scanning rows that will not be needed again
    /// soon. Returns `None` if there is no cache.
    fn uncached(&self) -> Option<Box<dyn KvSnapshot + '_>> {
        None
    }

    /// Returns the spans of deleted keys that a scan may jump over, if the engine remembers any.
    fn dead_spans(&self) -> Option<&DeadView> {
        None
    }
}

/// The applied data of a Store. Calls block, so they must not run on a shared arbiter, except for
/// a single-key [`KvEngine::get`].
pub trait KvEngine: Send + Sync + 'static {
    /// Returns the current value of `key`.
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Returns the value that `key` would have after a power failure right now. Ignores puts,
    /// deletes and range deletes that are not durable yet, and never forces anything to disk.
    fn get_persisted(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Returns a consistent view of the current state.
    fn snapshot(&self) -> Arc<dyn KvSnapshot>;

    /// Applies `batch` atomically. Blocks while the disk is full.
    ///
    /// # Errors
    /// Any error is fatal for the Store.
    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError>;

    /// Blocks until all earlier writes would survive a power failure.
    ///
    /// # Errors
    /// Returns [`StorageError::DiskFull`] without waiting for free space; retry later. Any other
    /// error is fatal for the Store.
    fn make_durable(&self) -> Result<(), StorageError>;

    /// Fails if writes are known to wait for free space. May flush to find out.
    ///
    /// # Errors
    /// See [`KvEngine::make_durable`].
    fn check_free_space(&self) -> Result<(), StorageError> {
        self.make_durable()
    }

    /// Reads a little from the disk, past the caches, so that the caller can time it. Ignores errors.
    fn touch_disk(&self) {}

    /// Exports the [`Cf::DATA`] rows of `range` from `snapshot` to new SST files in `dir`, which
    /// must exist. A column family without rows produces no file.
    ///
    /// # Errors
    /// Fails if the files cannot be written. The engine is unaffected.
    fn export(
        &self,
        snapshot: &dyn KvSnapshot,
        range: &KeyRange,
        dir: &Path,
    ) -> Result<Vec<ExportedFile>, StorageError>;

    /// Durably replaces the [`Cf::DATA`] rows of `range` with the contents of `files`, which must
    /// have passed [`verify_files`]. May take minutes; other ranges remain readable and writable.
    /// The call is idempotent and leaves `files` in place, so repeat it to recover from a crash.
    ///
    /// The caller must prevent writes to `range`. Earlier writes must be durable, because a range
    /// without rows is not flushed. Snapshots taken before the call keep their rows; snapshots taken
    /// during the call may see any mix of old and new rows.
    ///
    /// # Errors
    /// Returns [`StorageError::Inconsistent`] if a file is unusable. On [`StorageError::DiskFull`],
    /// retry later. Any other error is fatal for the Store.
    fn replace_range(&self, range: &KeyRange, files: &[ExportedFile]) -> Result<(), StorageError>;

    /// Returns the content of a file that holds `rows`, of which there must be at least one.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The engine is unaffected.
    fn build_file(&self, _cf: Cf, rows: &FileRows<'_>) -> Result<Bytes, StorageError> {
        sorted::build_plain(rows)
    }

    /// Returns whether ingesting a file for `range` probably needs a flush. It may overlook deletes.
    fn has_buffered_rows(&self, _cf: Cf, _range: &KeyRange) -> bool {
        false
    }

    /// Announces a file with the rows of `range`, so that the engine can leave room for those that follow it.
    fn expect_file(&self, _cf: Cf, _range: &KeyRange) {}

    /// Does the slow part of ingesting a file, which changes no row. Blocks while the disk is full.
    ///
    /// # Errors
    /// Any error is fatal for the Store.
    fn stage_file(&self, cf: Cf, content: Bytes) -> Result<StagedFile, StorageError> {
        Ok(StagedFile { cf, content, path: None })
    }

    /// Applies the rows of `file` atomically. They may survive a crash that earlier buffered writes
    /// do not. `garbage` is a range of commit records in which they leave something to collect.
    ///
    /// # Errors
    /// Any error is fatal for the Store.
    fn ingest_file(
        &self,
        file: &StagedFile,
        _garbage: Option<KeyRange>,
    ) -> Result<(), StorageError> {
        self.write(file.plain_rows()?, Durability::Buffered)
    }

    /// Deletes the [`Cf::DATA`] rows of `range` and applies `changes` in one atomic, durable write.
    /// `changes` must not touch `range`, and the caller must prevent other writes to it. Files that
    /// lie entirely within the range are freed immediately unless a snapshot still needs them;
    /// compaction frees the rest. Idempotent.
    ///
    /// # Errors
    /// On [`StorageError::DiskFull`], retry later. Any other error is fatal for the Store.
    fn remove_range(&self, range: &KeyRange, mut changes: Vec<Modify>) -> Result<(), StorageError> {
        changes.extend(Cf::DATA.map(|cf| Modify::DeleteRange(cf, cf.rows(range))));
        self.write(WriteBatch { changes }, Durability::Synced)
    }

    /// Like [`KvEngine::remove_range`] for each of `removals`, whose ranges must not overlap. That may be
    /// much faster, and fails in the same ways.
    fn remove_ranges(&self, removals: Vec<(KeyRange, Vec<Modify>)>) -> Result<(), StorageError> {
        removals.into_iter().try_for_each(|(range, changes)| self.remove_range(&range, changes))
    }

    /// Declares versions that no read at or above `safe_point` can see to be garbage (see
    /// [`crate::gc`]). The safe point never moves back. It is not persisted: after a restart,
    /// nothing is garbage until this is called again.
    ///
    /// The caller must ensure that there are no more reads or writes below `safe_point`.
    fn set_gc_safe_point(&self, safe_point: Timestamp);

    /// Removes garbage. Dependent rows are removed atomically, so neither a snapshot nor a crash
    /// exposes a record without its value. May be slow, and may leave work for the next call.
    ///
    /// # Errors
    /// Any error is fatal for the Store.
    fn collect_garbage(&self) -> Result<Collected, StorageError>;

    /// Estimates the on-disk size of `range` across [`Cf::DATA`].
    fn approximate_bytes(&self, range: &KeyRange) -> u64;

    /// Estimates how much data `range` holds and where. Unlike [`KvEngine::approximate_bytes`], it
    /// takes stored keys, counts buffered writes and ignores deleted rows. It reads some of the
    /// rows, which takes tens of milliseconds, or longer if many were deleted one by one.
    ///
    /// # Errors
    /// See [`KvSnapshot::get`].
    fn survey(&self, range: &KeyRange) -> Result<Survey, StorageError> {
        let snapshot = self.snapshot();
        Survey::take(range, |tally, rows| tally.scan(&*snapshot, rows, u64::MAX).map(drop))
    }

    /// Like [`KvEngine::survey`], but reads about a tenth as much of a large range. The size is
    /// rougher, and the pieces are too coarse for split keys.
    ///
    /// # Errors
    /// See [`KvSnapshot::get`].
    fn survey_roughly(&self, range: &KeyRange) -> Result<Survey, StorageError> {
        self.survey(range)
    }

    /// Adapts the engine to the free disk space. Call periodically from a thread that nothing else
    /// blocks. Returns the free space, in bytes, that the engine needs to reclaim deleted data, or
    /// 0 if there is clearly enough.
    ///
    /// # Errors
    /// Any error is fatal for the Store.
    fn adapt_to_disk(&self) -> Result<u64, StorageError> {
        Ok(0)
    }

    /// Frees some of the space that deleted rows still occupy, without filling the disk. Returns
    /// whether to call again soon. Slow; call it only while the disk is low on space. Does nothing
    /// until some deletes are durable.
    ///
    /// # Errors
    /// Any error except [`StorageError::DiskFull`] is fatal for the Store.
    fn reclaim_space(&self) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Returns how the engine's files are encrypted, including those that it exports and ingests.
    fn encryption(&self) -> Encryption {
        Encryption::default()
    }

    /// Returns the bytes in the cache for data read from disk.
    fn cache_bytes(&self) -> u64 {
        0
    }

    /// Changes the size of that cache. Shrinking it frees the excess before it returns.
    fn resize_cache(&self, _bytes: u64) {}

    /// Returns how far compactions are behind. At 100, the engine slows all writes.
    fn debt_percent(&self) -> Result<u64, StorageError> {
        Ok(0)
    }

    /// Returns named statistics for the metrics page and checks for background errors. Polled
    /// every second.
    ///
    /// # Errors
    /// Fails if the engine reports a background error, which is fatal.
    fn health(&self) -> Result<Vec<(&'static str, u64)>, StorageError>;
}
