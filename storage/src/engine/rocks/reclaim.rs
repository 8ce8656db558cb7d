//! Reclaims the space of deleted rows on a full disk.
//!
//! A delete only writes a tombstone. The space is freed when a compaction merges the tombstone with
//! its row, and RocksDB compacts only when a level has grown enough. On a full disk new values are
//! rejected, so no level grows. The Store therefore asks the engine to compact its tombstones.
//!
//! A compaction must not fill the disk (see [`super::stalls`]). There are two ways to make sure:
//!
//! * Normally, one file at a time is moved down to the last level, if a copy of the input fits.
//! * Otherwise, the rows that would survive are measured. If they fit, all files that overlap each
//!   other are compacted together. This needs almost no space when most rows have been deleted.
use super::files::has_older_views;
use super::options::{LEVEL_BASE_BYTES, TARGET_FILE_BYTES};
use super::stalls::{Levels, largest_compaction};
use super::{Cf, RocksEngine};
use crate::engine::{KvEngine, KvSnapshot};
use crate::error::StorageError;
use crate::failure::StorageCall;
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile, properties};
use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;
use troupe_types::KeyRange;

/// RocksDB's default number of levels.
pub(super) const LEVELS: i32 = 7;
/// Maximum number of files tried per level and call, since each attempt may scan many rows.
const MAX_ATTEMPTS: usize = 4;
/// Estimated size of a row in a file, excluding its key and value.
const ROW_OVERHEAD: u64 = 32;
/// A generous estimate of the size of a tombstone.
const TOMBSTONE_BYTES: u64 = 128;
/// How often and how long to wait for running reads and compactions.
const CHECKS: u32 = 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// An SST file. Both `first` and `last` are inclusive.
pub(super) struct Table {
    pub(super) name: String,
    pub(super) level: i32,
    pub(super) first: Vec<u8>,
    pub(super) last: Vec<u8>,
    pub(super) bytes: u64,
    /// 0 until RocksDB has read the file's properties.
    pub(super) rows: u64,
    /// Includes range tombstones.
    pub(super) tombstones: u64,
}

impl Table {
    pub(super) fn all_of(cf: Cf, files: &[LiveFile]) -> Vec<Self> {
        let files = files.iter().filter(|file| file.column_family_name == cf.name());
        let tables = files.map(|file| Self {
            name: file.name.trim_start_matches('/').to_owned(),
            level: file.level,
            first: file.start_key.clone().unwrap_or_default(),
            last: file.end_key.clone().unwrap_or_default(),
            bytes: file.size as u64,
            rows: file.num_entries,
            tombstones: file.num_deletions,
        });
        tables.collect()
    }
}

impl RocksEngine {
    /// See [`KvEngine::reclaim_space`].
    pub(super) fn reclaim(&self) -> Result<bool, StorageError> {
        if !self.has_tombstones()? {
            return Ok(false);
        }
        // The caller repeats at once, and every flush adds to RocksDB's log, which needs space too.
        if !wait_while(|| self.is_compacting())? {
            return Ok(true);
        }
        let sequence = self.db.latest_sequence_number();
        // Every delete that this snapshot sees is in a file after the flush.
        let snapshot = self.snapshot();
        self.flush()?;
        // A compaction would keep the deleted rows that older snapshots can see.
        if !wait_while(|| has_older_views(self, sequence))? {
            return Ok(false);
        }
        let mut has_compacted = false;
        for cf in Cf::DATA {
            for level in 0..LEVELS {
                // A running compaction may need the free space.
                if self.is_compacting()? {
                    return Ok(true);
                }
                has_compacted |= self.reclaim_level(&*snapshot, cf, level)?;
            }
        }
        Ok(has_compacted && self.has_tombstones()?)
    }

    /// Compacts the table or blob file at `path`, so that its rows end up in new files. Ignores any other
    /// file. Returns `false` if the disk is short of space.
    ///
    /// # Errors
    /// Fails if the engine cannot list its files.
    pub fn rewrite_table(&self, path: &Path) -> Result<bool, StorageError> {
        let _call = StorageCall::enter();
        if let Some(number) = super::blobs::number_of(path) {
            return self.empty_blob_files_through(number);
        }
        let files = self.list_files()?;
        for cf in Cf::ALL {
            let tables = Table::all_of(cf, &files);
            let Some(table) = tables.iter().find(|it| path.ends_with(&it.name)) else { continue };
            let (group, ..) = overlapping(&tables, table);
            let fits = self.fits_compaction(bytes_to_move_down(&group, &table.first))?;
            if fits {
                self.compact_to_last_level(cf, &table.first, &table.first);
            }
            return Ok(fits);
        }
        Ok(true)
    }

    fn is_compacting(&self) -> Result<bool, StorageError> {
        Ok(self.property(properties::NUM_RUNNING_COMPACTIONS)? > 0)
    }

    /// Compacts one file of `level`, preferring those with the most tombstones. Returns `false` if
    /// there is none or none fits.
    fn reclaim_level(
        &self,
        snapshot: &dyn KvSnapshot,
        cf: Cf,
        level: i32,
    ) -> Result<bool, StorageError> {
        let tables = Table::all_of(cf, &self.list_files()?);
        let mut candidates: Vec<_> =
            tables.iter().filter(|table| table.level == level && table.tombstones > 0).collect();
        candidates.sort_by_key(|table| Reverse(table.tombstones));
        for table in candidates.into_iter().take(MAX_ATTEMPTS) {
            let (group, first, last) = overlapping(&tables, table);
            if self.fits_compaction(bytes_to_move_down(&group, &table.first))? {
                self.compact_to_last_level(cf, &table.first, &table.first);
                return Ok(true);
            }
            let range = KeyRange::new(first.to_vec(), [last, &[0]].concat());
            let live = live_bytes(snapshot, cf, &range, self.free_bytes())?;
            if self.fits_compaction(live + overhead(&group))? {
                self.compact_to_last_level(cf, first, last);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn has_tombstones(&self) -> Result<bool, StorageError> {
        let is_data = |name: &str| Cf::DATA.iter().any(|cf| cf.name() == name);
        let files = self.list_files()?;
        Ok(files.iter().any(|file| file.num_deletions > 0 && is_data(&file.column_family_name)))
    }

    /// Compacts the files that overlap `first..=last`, level by level.
    pub(super) fn compact_to_last_level(&self, cf: Cf, first: &[u8], last: &[u8]) {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // A file in the last level has tombstones if it was moved there, or if a snapshot was open.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db.compact_range_cf_opt(self.cf(cf), Some(first), Some(last), &options);
    }
}

/// Waits up to a second for `condition` to end, and returns whether it has.
fn wait_while(condition: impl Fn() -> Result<bool, StorageError>) -> Result<bool, StorageError> {
    for _ in 0..CHECKS {
        if !condition()? {
            return Ok(true);
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
    Ok(false)
}

/// Returns the files that overlap `table` directly or through others, and their first and last key.
fn overlapping<'a>(tables: &'a [Table], table: &'a Table) -> (Vec<&'a Table>, &'a [u8], &'a [u8]) {
    let mut sorted: Vec<_> = tables.iter().collect();
    sorted.sort_by_key(|it| &it.first);
    let (mut group, mut first, mut last) = (Vec::new(), &[][..], &[][..]);
    for next in sorted {
        if next.first.as_slice() > last {
            if next.first > table.first {
                break;
            }
            group.clear();
            first = &next.first;
        }
        last = last.max(next.last.as_slice());
        group.push(next);
    }
    (group, first, last)
}

/// Returns the size of the largest input while the files that contain `key` move to the last level.
fn bytes_to_move_down(group: &[&Table], key: &[u8]) -> u64 {
    let mut levels = Levels::new();
    for table in group {
        *levels.entry((String::new(), table.level)).or_default() += table.bytes;
    }
    let with_next_level = |table: &&Table| {
        let next = group.iter().map(|it| it.level).filter(|level| *level > table.level).min();
        let below = group.iter().filter(|it| Some(it.level) == next);
        let below = below.filter(|it| it.first <= table.last && it.last >= table.first);
        table.bytes + below.map(|it| it.bytes).sum::<u64>()
    };
    let moved = group.iter().filter(|it| it.level > 0 && *it.first <= *key && *key <= *it.last);
    moved.map(with_next_level).fold(largest_compaction(&levels), u64::max)
}

/// Returns how many bytes a compaction of all of `group` may write besides the surviving rows.
fn overhead(group: &[&Table]) -> u64 {
    let tombstones: u64 =
        group.iter().map(|it| it.bytes.min(it.tombstones * TOMBSTONE_BYTES)).sum();
    // RocksDB compacts a large range in parts. The files at both ends of a part may keep rows whose
    // tombstones belong to another part.
    let is_split = group.iter().map(|it| it.bytes).sum::<u64>() > LEVEL_BASE_BYTES;
    let file_bytes = group.iter().map(|it| it.bytes).fold(TARGET_FILE_BYTES, u64::max);
    tombstones + if is_split { 2 * file_bytes } else { 0 }
}

/// Returns the uncompressed size of the rows in `range`. Stops counting once it exceeds `limit`.
fn live_bytes(
    snapshot: &dyn KvSnapshot,
    cf: Cf,
    range: &KeyRange,
    limit: u64,
) -> Result<u64, StorageError> {
    let mut bytes = 0;
    let uncached = snapshot.uncached();
    uncached.as_deref().unwrap_or(snapshot).scan(cf, range, false, &mut |key, value| {
        bytes += (key.len() + value.len()) as u64 + ROW_OVERHEAD;
        if bytes > limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(bytes)
}
