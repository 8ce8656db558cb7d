//! RocksDB configuration.
use super::super::Cf;
use super::collect::{FilterFactory, Garbage};
use super::layout::BULKY;
use crate::encryption::Encryption;
use crate::error::StorageError;
use crate::mvcc::keys::TS_LEN;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, Cache,
    ColumnFamilyDescriptor, DBCompressionType, LogLevel, Options, SliceTransform,
    WriteBufferManager,
};
use std::sync::Arc;

const MIB: u64 = 1024 * 1024;
/// Gives a false positive rate of about 1%.
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// The size of the filter over the locks in a memtable, as a share of it: a dozen bits for each row.
const LOCK_FILTER_SHARE: f64 = 0.01;
const BLOCK_BYTES: usize = 16 * 1024;
/// Locks and replica states are read one at a time.
const SMALL_BLOCK_BYTES: usize = 4 * 1024;
/// The size of files until [`super::layout`] raises it.
pub(super) const TARGET_FILE_BYTES: u64 = 32 * MIB;
/// Maximum size of the level that level 0 is merged into, however large the memtables are.
pub(super) const LEVEL_BASE_BYTES: u64 = 256 * MIB;
/// RocksDB merges level 0 once it has this many files.
const LEVEL0_FILES: u64 = 4;
/// Maximum number of memtables per column family.
const MAX_WRITE_BUFFERS: u8 = 4;
/// A memtable is flushed once it has this many range deletions. After each one, the next read sorts
/// all of them again, which for nested ranges takes quadratic time and memory.
pub(super) const MAX_RANGE_DELETIONS: u32 = 256;
/// A file is compacted if half of this many consecutive rows are tombstones, because scans step over
/// each of them.
const DELETION_WINDOW: usize = 10_000;
/// Size at which RocksDB rewrites its log of file changes, all of which a restart must read.
const MANIFEST_BYTES: u64 = 16 * MIB;
/// Size at which RocksDB rotates its info log.
const INFO_LOG_BYTES: u64 = 8 * MIB;
const INFO_LOG_FILES: usize = 4;

/// Tunable RocksDB settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RocksOptions {
    /// Size of the block cache, which all column families share.
    pub block_cache_bytes: u64,
    /// Size of one memtable. When any memtable fills up, all column families are flushed.
    pub write_buffer_bytes: u64,
    /// Limit on the combined size of all memtables.
    pub total_write_buffer_bytes: u64,
    /// Maximum number of concurrent flushes and compactions; at least 2.
    pub max_background_jobs: u16,
    /// Maximum number of open table files.
    pub max_open_files: u32,
    /// An export starts a new file once the current one reaches this size.
    pub export_file_bytes: u64,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 256 * MIB,
            write_buffer_bytes: 32 * MIB,
            total_write_buffer_bytes: 128 * MIB,
            max_background_jobs: 2,
            max_open_files: 16_384,
            export_file_bytes: 100 * MIB,
        }
    }
}

impl RocksOptions {
    /// Returns the maximum combined size of one column family's memtables.
    pub(super) const fn memtable_bytes(&self) -> u64 {
        MAX_WRITE_BUFFERS as u64 * self.write_buffer_bytes
    }

    /// Returns the size of the level that level 0 is merged into. Each merge rewrites all of it, so it
    /// should be no larger than level 0.
    fn level_base_bytes(&self) -> u64 {
        let level0 = self.write_buffer_bytes.saturating_mul(LEVEL0_FILES);
        level0.clamp(2 * TARGET_FILE_BYTES, LEVEL_BASE_BYTES)
    }

    /// Returns how many compactions can run at once. RocksDB gives a quarter of the jobs to flushes.
    pub(super) fn compactions(&self) -> u64 {
        let jobs = u64::from(self.max_background_jobs.max(2));
        jobs - (jobs / 4).max(1)
    }

    /// Returns the database-wide options.
    pub(super) fn database(&self, encryption: &Encryption) -> Result<Options, StorageError> {
        let mut env = super::encrypted::env(encryption)?;
        super::priority::start_compaction_threads(&mut env, self.compactions());
        // Use prefix filters only on request, or a scan would skip the files that lack its first key.
        let mut options = defaults_with("prefix_seek_opt_in_only=true");
        options.set_env(&env);
        // Otherwise the last reader of a compaction's inputs deletes them, possibly on an actor's thread.
        options.set_avoid_unnecessary_blocking_io(true);
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_atomic_flush(true);
        // Concurrent inserts only add overhead, unless there are cores to spare, as for more jobs.
        options.set_allow_concurrent_memtable_write(self.max_background_jobs > 2);
        options.set_paranoid_checks(true);
        options.set_max_open_files(i32::try_from(self.max_open_files).unwrap_or(i32::MAX));
        // Each shard of the cache of open files rounds its share up, so few files need few shards.
        let shard_bits = (self.max_open_files / 256).clamp(1, 64).ilog2();
        options.set_table_cache_num_shard_bits(shard_bits.cast_signed());
        options.set_max_background_jobs(i32::from(self.max_background_jobs.max(2)));
        let buffers = usize_of(self.total_write_buffer_bytes);
        options.set_write_buffer_manager(&WriteBufferManager::new_write_buffer_manager(
            buffers, false,
        ));
        options.set_bytes_per_sync(MIB);
        options.set_max_manifest_file_size(usize_of(MANIFEST_BYTES));
        options.set_max_log_file_size(usize_of(INFO_LOG_BYTES));
        options.set_keep_log_file_num(INFO_LOG_FILES);
        if encryption.is_on() {
            // The info log is plain, and any message but the list of options may name keys.
            options.set_log_level(LogLevel::Header);
        }
        options.set_stats_dump_period_sec(0);
        Ok(options)
    }

    /// Returns a descriptor for each column family. `open_cf` would use RocksDB's defaults.
    pub(super) fn column_families(
        &self,
        garbage: &Arc<Garbage>,
        cache: &Cache,
        compacts: bool,
    ) -> Vec<ColumnFamilyDescriptor> {
        Cf::ALL
            .into_iter()
            .map(|cf| {
                let mut options = self.column_family(cf, cache);
                options.set_disable_auto_compactions(!compacts);
                if cf == Cf::Write {
                    options.set_compaction_filter_factory(FilterFactory(garbage.clone()));
                }
                ColumnFamilyDescriptor::new(cf.name(), options)
            })
            .collect()
    }

    fn column_family(&self, cf: Cf, cache: &Cache) -> Options {
        let mut options =
            defaults_with(&format!("memtable_max_range_deletions={MAX_RANGE_DELETIONS}"));
        options.add_compact_on_deletion_collector_factory(
            DELETION_WINDOW,
            DELETION_WINDOW / 2,
            0.0,
        );
        set_file_format(&mut options, cf, cached_in(cache));
        options.set_write_buffer_size(usize_of(self.write_buffer_bytes));
        options.set_max_write_buffer_number(MAX_WRITE_BUFFERS.into());
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_target_file_size_base(TARGET_FILE_BYTES);
        options.set_max_bytes_for_level_base(self.level_base_bytes());
        // The default of 25 files exceeds the space that `stalls` keeps free for a compaction.
        options.set_max_compaction_bytes(LEVEL_BASE_BYTES);
        #[cfg(not(foreign_rocksdb))]
        super::gaps::configure(&mut options, cf);
        if cf == Cf::Default {
            super::blobs::configure(&mut options, cache);
        }
        if cf == Cf::Lock {
            // Most keys that are looked up have not been locked since the last flush.
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(LOCK_FILTER_SHARE);
            // Nearly all flushed locks are tombstones, and every scan steps over them.
            options.set_level_zero_file_num_compaction_trigger(1);
            options.set_max_bytes_for_level_base(LEVEL_BASE_BYTES / 4);
        }
        options
    }
}

/// Returns the options for the exported files of `cf`. They use LZ4, which every build reads.
pub(super) fn sst_file(cf: Cf, encryption: &Encryption) -> Result<Options, StorageError> {
    let (mut options, mut table) = (Options::default(), BlockBasedOptions::default());
    table.disable_cache();
    set_file_format(&mut options, cf, table);
    options.set_env(&super::encrypted::env(encryption)?);
    Ok(options)
}

/// Returns the defaults plus `setting`, for which the binding has no method.
fn defaults_with(setting: &str) -> Options {
    let options = Options::default().get_options_from_string(setting);
    options.expect("invariant: RocksDB knows the option")
}

fn cached_in(cache: &Cache) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // By default, the top level of every file's index is pinned. With long keys, each takes megabytes.
    table.set_top_level_index_pinning_tier(BlockBasedTablePinningTier::FlushAndSimilar);
    table
}

/// Sets the block size, filters and compression. Files record them, so other builds can read them.
fn set_file_format(options: &mut Options, cf: Cf, mut table: BlockBasedOptions) {
    table.set_block_size(if BULKY.contains(&cf) { BLOCK_BYTES } else { SMALL_BLOCK_BYTES });
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    // Partition the filter, so that a cache miss reads 4 KiB of it instead of a megabyte or more.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    if cf == Cf::Write {
        // A reader does not know the timestamp of the version that it needs.
        options.set_prefix_extractor(without_timestamp());
        table.set_whole_key_filtering(false);
        #[cfg(not(foreign_rocksdb))]
        super::times::record(options);
    }
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::Lz4);
}

/// Returns the prefix extractor for commit records. RocksDB trusts a file's filter if the name
/// matches, so a different function needs a new name.
fn without_timestamp() -> SliceTransform {
    SliceTransform::create(
        "troupe.without-timestamp",
        |row| &row[..row.len().saturating_sub(TS_LEN)],
        Some(|row| row.len() > TS_LEN),
    )
}

pub(super) fn usize_of(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
