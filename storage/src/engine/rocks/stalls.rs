//! Compactions and write stalls on a full disk.
//!
//! A compaction that does not fit fills the disk, fails and starts over, blocking flushes and the
//! Raft log in the meantime. Compactions are therefore disabled while the next one would not fit.
//!
//! RocksDB throttles and eventually stops writes when level 0 has too many files or compactions
//! fall far behind. Without compactions, the stall would block even deletes and Raft's own writes
//! until space is freed. The stall limits are therefore lifted at the same time.
//!
//! This state must not last, because only compactions reclaim deleted data. The engine reports how
//! much free space they need. Below that, the Store rejects new values and releases its reserve.
//! It also has the engine compact deleted data away; see [`super::reclaim`].
use super::layout::compaction_bytes;
use super::options::LEVEL_BASE_BYTES;
use super::reclaim::Table;
use super::{Cf, RocksEngine};
use crate::error::StorageError;
use crate::space::free_bytes;
use rocksdb::properties::SIZE_ALL_MEM_TABLES;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// RocksDB's defaults.
const LIMITS: [(&str, &str); 5] = [
    ("disable_auto_compactions", "false"),
    ("level0_slowdown_writes_trigger", "20"),
    ("level0_stop_writes_trigger", "36"),
    ("soft_pending_compaction_bytes_limit", "68719476736"),
    ("hard_pending_compaction_bytes_limit", "274877906944"),
];

const NO_LIMITS: [(&str, &str); 5] = [
    ("disable_auto_compactions", "true"),
    ("level0_slowdown_writes_trigger", "2147483647"),
    ("level0_stop_writes_trigger", "2147483647"),
    ("soft_pending_compaction_bytes_limit", "0"),
    ("hard_pending_compaction_bytes_limit", "0"),
];

impl RocksEngine {
    /// Disables compactions and lifts the stall limits while the next compaction would not fit.
    /// Call before any write that must succeed on a full disk. Returns the required free space in
    /// bytes; see [`crate::engine::KvEngine::adapt_to_disk`].
    pub(super) fn adapt_stalls(&self) -> Result<u64, StorageError> {
        // Called from several threads. Hold the lock until the options match the flag.
        let mut is_lifted = self.stalls_lifted.lock();
        let (lifts, wanted) = self.space_to_compact()?;
        if *is_lifted == lifts {
            return Ok(wanted);
        }
        let limits = if lifts { &NO_LIMITS } else { &LIMITS };
        for cf in Cf::ALL {
            match self.db.set_options_cf(&self.cf(cf), limits).map_err(StorageError::engine) {
                // On a full disk the options still take effect; only writing the options file fails.
                Ok(()) | Err(StorageError::DiskFull) => {}
                Err(error) => return Err(error),
            }
        }
        *is_lifted = lifts;
        Ok(wanted)
    }

    /// Returns whether there is enough free space for a manual compaction that writes `output` bytes.
    ///
    /// The same amount again is left for flushes and the Raft log, which would block on a full
    /// disk. That margin is capped at what [`RocksEngine::adapt_stalls`] keeps free; otherwise
    /// garbage collection could stall on a disk that still accepts new values.
    pub(super) fn fits_compaction(&self, output: u64) -> Result<bool, StorageError> {
        let bytes = output + self.property_sum(SIZE_ALL_MEM_TABLES)?;
        Ok(self.free_bytes() >= bytes + bytes.min(self.options.memtable_bytes()))
    }

    /// A compaction temporarily needs as much space as the files it replaces.
    pub(super) fn has_space_to_compact(
        &self,
        cf: Cf,
        start: &[u8],
        end: &[u8],
    ) -> Result<bool, StorageError> {
        if self.has_plenty_of_space() {
            return Ok(true);
        }
        let tables = Table::all_of(cf, &self.list_files()?);
        let inputs = tables.iter().filter(|it| *it.first <= *end && *it.last >= *start);
        self.fits_compaction(inputs.map(|table| table.bytes).sum())
    }

    pub(super) fn free_bytes(&self) -> u64 {
        free_bytes(self.db.path()).unwrap_or(u64::MAX)
    }

    /// Returns whether there is space for twice the usual maximum of level 0 plus the level below,
    /// and for the compactions that may run beside theirs.
    pub(super) fn has_plenty_of_space(&self) -> bool {
        let first = 36 * self.options.write_buffer_bytes + LEVEL_BASE_BYTES;
        let further = (self.options.compactions() - 1) * compaction_bytes(u64::MAX);
        self.free_bytes() >= 2 * (first + further)
    }

    /// Returns whether the next compaction lacks space, and how many bytes should be free.
    fn space_to_compact(&self) -> Result<(bool, u64), StorageError> {
        if self.has_plenty_of_space() {
            return Ok((false, 0));
        }
        let mut passing = table_files(self.db.path());
        let free = self.free_bytes();
        let mut levels = Levels::new();
        for file in self.list_files()? {
            passing.remove(file.name.trim_start_matches('/'));
            *levels.entry((file.column_family_name, file.level)).or_default() += file.size as u64;
        }
        // Space used by a running compaction, which frees the same amount when it finishes.
        let taken: u64 = passing.into_values().sum();
        let memtables = self.property_sum(SIZE_ALL_MEM_TABLES)?;
        // Merging level 0 may be cheap, but RocksDB continues with the levels below it.
        let next = concurrent_compactions(&levels, self.options.compactions());
        let lacks_room = next > 0 && free + taken < next + memtables;
        // Memtable data needs space twice: once to be flushed and once to be compacted.
        let spare = 2 * memtables + self.options.memtable_bytes();
        let wanted = next + spare + self.space_to_empty_a_blob_file()?;
        Ok((lacks_room, wanted.saturating_sub(taken)))
    }
}

/// Returns the table files in `folder` and their disk usage in bytes.
fn table_files(folder: &Path) -> BTreeMap<String, u64> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
    let files = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok().filter(|name| name.ends_with(".sst"))?;
        Some((name, entry.metadata().ok()?.blocks() * 512))
    });
    files.collect()
}

/// Size in bytes, by column family and level.
pub(super) type Levels = BTreeMap<(String, i32), u64>;

/// Returns the bytes needed to merge level 0 into the next level, for the column family that needs
/// the most. Returns 0 if there is nothing to merge.
pub(super) fn next_compaction(levels: &Levels) -> u64 {
    let merged = levels.iter().filter(|((_, level), _)| *level == 0).map(|((cf, _), bytes)| {
        let below = levels.range((cf.clone(), 1)..=(cf.clone(), i32::MAX)).next();
        // If the next non-empty level is large, RocksDB merges into an empty level above it.
        let below = below.filter(|((_, level), bytes)| *level == 1 || **bytes <= LEVEL_BASE_BYTES);
        bytes + below.map_or(0, |(_, bytes)| *bytes)
    });
    merged.max().unwrap_or_default()
}

/// Returns the bytes that `count` compactions may need at once. No two of them read the same file.
pub(super) fn concurrent_compactions(levels: &Levels, count: u64) -> u64 {
    let total: u64 = levels.values().sum();
    total.min(largest_compaction(levels) + (count - 1) * compaction_bytes(total))
}

/// Returns the bytes that the largest upcoming compaction in any column family may need: level 0
/// plus up to one full level below it.
pub(super) fn largest_compaction(levels: &Levels) -> u64 {
    let mut families: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for ((cf, level), bytes) in levels {
        let (level0, below) = families.entry(cf).or_default();
        *(if *level == 0 { level0 } else { below }) += bytes;
    }
    let taken = families
        .into_values()
        .map(|(level0, below)| level0 + below.min(compaction_bytes(level0 + below)));
    taken.max().unwrap_or_default().max(next_compaction(levels))
}
