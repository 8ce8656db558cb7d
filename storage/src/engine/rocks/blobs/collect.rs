//! Moves the live values out of the oldest blob files, so that RocksDB removes them.
//!
//! RocksDB can empty only the oldest files. Left to itself, it would do that in every compaction, however
//! little garbage they have, and so write more than it would without blob files.
use super::super::options::LEVEL_BASE_BYTES;
use super::super::reclaim::Table;
use super::super::stalls::{Levels, largest_compaction};
use super::super::{Cf, RocksEngine};
use super::{BlobFile, Listing, native};
use crate::error::StorageError;
use rocksdb::properties::LIVE_SST_FILES_SIZE;

/// A batch of files is at least this large, and this many times the table files that must be rewritten for it.
const MIN_BATCH_BYTES: u64 = 256 << 20;
const BATCH_TO_TABLES: u64 = 4;

/// How much garbage is too much.
#[derive(Clone, Copy, Debug)]
pub(in super::super) enum Urgency {
    /// Under random overwrites, the oldest files are then two thirds garbage.
    Usual = 40,
    LowOnSpace = 3,
}

/// Returns the oldest files, up to `bytes` in total and `room` in live values, but at least one.
fn batch_of(files: &[BlobFile], bytes: u64, room: u64) -> &[BlobFile] {
    let (mut total, mut live) = (0, 0);
    let fits = |file: &&BlobFile| {
        (total, live) = (total + file.bytes, live + file.bytes - file.garbage);
        total <= bytes && live <= room
    };
    &files[..files.iter().take_while(fits).count().max(1).min(files.len())]
}

impl RocksEngine {
    /// Returns the garbage in blob files if it exceeds the `urgency`'s percentage of all values, and otherwise 0.
    pub(in super::super) fn excess_blob_garbage(
        &self,
        urgency: Urgency,
    ) -> Result<u64, StorageError> {
        let (bytes, garbage) = self.blob_file_bytes()?;
        if garbage == 0 {
            return Ok(0);
        }
        let all = bytes + self.value_property(LIVE_SST_FILES_SIZE)?;
        Ok(if garbage >= all / 100 * urgency as u64 { garbage } else { 0 })
    }

    /// Does some work if there is too much garbage. Returns whether to call again soon.
    pub(in super::super) fn collect_blobs(&self, urgency: Urgency) -> Result<bool, StorageError> {
        let is_due = || Ok::<_, StorageError>(self.excess_blob_garbage(urgency)? > 0);
        Ok(is_due()? && self.empty_oldest(&native::list(&self.db))? && is_due()?)
    }

    /// Empties the blob files up to `number`. Returns `false` if the disk is short of space.
    pub(in super::super) fn empty_blob_files_through(
        &self,
        number: u64,
    ) -> Result<bool, StorageError> {
        loop {
            let listing = native::list(&self.db);
            if listing.tables.iter().all(|table| table.oldest_file > number) {
                return Ok(true);
            }
            if !self.empty_oldest(&listing)? {
                return Ok(false);
            }
        }
    }

    /// Rewrites some of the table files that refer to the oldest batch. Returns whether it could.
    fn empty_oldest(&self, Listing { files, tables }: &Listing) -> Result<bool, StorageError> {
        let table_bytes: u64 = tables.iter().map(|it| it.bytes).sum();
        let bytes = MIN_BATCH_BYTES.max(BATCH_TO_TABLES * table_bytes);
        let mut levels = Levels::new();
        for table in Table::all_of(Cf::Default, &self.list_files()?) {
            *levels.entry((String::new(), table.level)).or_default() += table.bytes;
        }
        let compacted = largest_compaction(&levels);
        let spare = self.free_bytes().saturating_sub(compacted + self.options.memtable_bytes());
        let batch = batch_of(files, bytes, spare / 2);
        let Some(newest) = batch.last() else { return Ok(false) };
        let live: u64 = batch.iter().map(|it| it.bytes - it.garbage).sum();
        if !self.fits_compaction(live + compacted)? {
            return Ok(false);
        }
        // The values would otherwise move into table files, which each later batch rewrites.
        self.blobs.want();
        self.adapt_layout()?;
        // A compaction may take other table files along, so the next one is looked up anew.
        let (mut rewritten, mut last) = (0, None);
        while rewritten < LEVEL_BASE_BYTES {
            let Listing { files, tables } = native::list(&self.db);
            let Some(table) = tables.into_iter().find(|it| it.oldest_file <= newest.number) else {
                break;
            };
            let due = files.partition_point(|it| it.number <= newest.number);
            #[expect(clippy::cast_precision_loss, reason = "RocksDB takes a share of the files")]
            let share = ((due as f64 + 0.5) / files.len() as f64).min(1.0);
            if last.as_ref() == Some(&table) || !native::move_blobs(&self.db, &table.first, share) {
                return Ok(false);
            }
            rewritten += last.insert(table).bytes;
        }
        Ok(rewritten > 0)
    }
}
