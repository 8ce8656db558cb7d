//! Settings that follow the data of a column family: larger files, Zstandard in the last level, and blob files.
use super::options::{LEVEL_BASE_BYTES, TARGET_FILE_BYTES};
use super::{Cf, RocksEngine};
use crate::error::StorageError;
use crate::region_state::read_durable_cluster_version;
use rocksdb::properties::LIVE_SST_FILES_SIZE;
use troupe_types::version::Feature;

/// The column families that grow with the data.
pub(super) const BULKY: [Cf; 2] = [Cf::Default, Cf::Write];
const MAX_FILE_BYTES: u64 = 128 << 20;
/// Garbage collection rewrites whole files, so they grow only while there are at least this many.
const MIN_FILES: u64 = 128;
/// With less data than this many memtables, most compactions rewrite the last level, and
/// Zstandard would cost much time to save little space.
const MIN_MEMTABLES_FOR_ZSTANDARD: u64 = 8;
/// Opening a file reads its index. An older build must get past that to report that it is too old,
/// instead of a damaged directory. Blocks shrink, because a read that misses the cache unpacks a whole one.
/// In such blocks, a higher level of compression finds little more.
const ZSTANDARD: [(&str, &str); 3] = [
    ("bottommost_compression", "kZSTD"),
    ("bottommost_compression_opts", "{enabled=true;level=1}"),
    ("block_based_table_factory", "{enable_index_compression=false;block_size=4096}"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Layout {
    file_bytes: u64,
    uses_zstandard: bool,
    uses_blobs: bool,
}

impl Default for Layout {
    fn default() -> Self {
        Self { file_bytes: TARGET_FILE_BYTES, uses_zstandard: false, uses_blobs: false }
    }
}

/// Returns the size of the files in a column family of `bytes`.
fn file_bytes(bytes: u64) -> u64 {
    1 << (bytes / MIN_FILES).clamp(TARGET_FILE_BYTES, MAX_FILE_BYTES).ilog2()
}

/// Returns the limit on the input of a compaction in a column family of `bytes`.
pub(super) fn compaction_bytes(bytes: u64) -> u64 {
    LEVEL_BASE_BYTES.max(4 * file_bytes(bytes))
}

impl RocksEngine {
    /// Chooses the layout of the files that are written from now on.
    pub(super) fn adapt_layout(&self) -> Result<(), StorageError> {
        for (cf, current) in BULKY.into_iter().zip(self.layouts.lock().iter_mut()) {
            let bytes = self.db.property_int_value_cf(self.cf(cf), LIVE_SST_FILES_SIZE);
            let bytes = bytes.map_err(StorageError::engine)?.unwrap_or_default();
            let is_large = bytes / MIN_MEMTABLES_FOR_ZSTANDARD >= self.options.write_buffer_bytes;
            // Builds without Zstandard may open the directory until its version keeps them out.
            let uses_zstandard = current.uses_zstandard
                || is_large && read_durable_cluster_version(self)?.allows(Feature::BulkData);
            let uses_blobs = cf == Cf::Default
                && self.blobs.are_wanted(current.uses_blobs)
                && (current.uses_blobs
                    || read_durable_cluster_version(self)?.allows(Feature::BlobFiles));
            let wanted = Layout { file_bytes: file_bytes(bytes), uses_zstandard, uses_blobs };
            if wanted == *current {
                continue;
            }
            let (file, compaction) =
                (wanted.file_bytes.to_string(), compaction_bytes(bytes).to_string());
            let mut settings =
                vec![("target_file_size_base", &*file), ("max_compaction_bytes", &*compaction)];
            if uses_blobs {
                self.blobs.expect_files();
            }
            settings.push(("enable_blob_files", if uses_blobs { "true" } else { "false" }));
            if uses_zstandard {
                settings.extend(ZSTANDARD);
            }
            match self.db.set_options_cf(self.cf(cf), &settings).map_err(StorageError::engine) {
                // On a full disk the options still take effect; only writing the options file fails.
                Ok(()) | Err(StorageError::DiskFull) => {}
                // A system's RocksDB may lack Zstandard, and the Store works without it.
                Err(error) => {
                    tracing::warn!(%error, "cannot change the size and compression of files")
                }
            }
            *current = wanted;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
