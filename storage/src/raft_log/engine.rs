//! The raft-engine implementation of [`RaftLog`].
//!
//! Each Region is a raft-engine group with its entries and three values:
//!
//! ```text
//! 'h'   HardState, protobuf
//! 'p'   Pledge, if any
//! 't'   truncation point, and whether the log is empty; see `span.rs`
//! ```
//! The first entry always directly follows the truncation point. A batch's changes to one Region go
//! into a single raft-engine batch, or *block*, which is recovered atomically. To read an entry,
//! raft-engine reads, verifies and decompresses its entire block, so a batch with many Regions is
//! split into several blocks followed by one sync. Their order does not matter, and a crash may
//! keep any of them: none has been acknowledged, and Regions are independent.
//!
//! Group 0 is not a Region. It holds the Store's promises and lineage, the marker of [`EngineRaftLog::purge`],
//! and the logs that have no entries (see `parked.rs`).
use super::file_system::{AbortingFileSystem, DiskWatch};
use super::synced::SyncedEnds;
use super::{Cut, LogBatch, LogState, LogStats, RaftLog, RegionLogWrite, check_contiguous};
use crate::encryption::Encryption;
use crate::error::{SEE_DAMAGED, StorageError};
use crate::failure::{StorageCall, fatal};
use cache::CacheOwner;
use raft::eraftpb::{Entry, HardState};
use raft_engine::internals::LogQueue;
use raft_engine::{Command, Config, Engine, MessageExt, ReadableSize, RecoveryMode};
use span::Span;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use troupe_types::{LogIndex, RegionId, Term, codec};

mod cache;
mod parked;
mod shadow;
mod span;

const MIB: u64 = 1024 * 1024;
/// No more Regions are added to a block once it reaches this size.
const BLOCK_BYTES: usize = 16 * 1024;
/// Skips quickly over data that does not compress. Every write waits for the compression.
const LZ4_ACCELERATION: usize = 16;
const HARD_STATE_KEY: &[u8] = b"h";
const TRUNCATED_KEY: &[u8] = b"t";
const PLEDGE_KEY: &[u8] = b"p";
/// The group for everything that is not in a Region's own. No Region has this id.
const STORE_GROUP: u64 = 0;
const MARKER_KEY: &[u8] = b"p";
const PROMISES_KEY: &[u8] = b"s";
const LINEAGE_KEY: &[u8] = b"lineage";

/// Tunable raft-engine settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftLogOptions {
    /// Size at which a log file is rotated.
    pub target_file_bytes: u64,
    /// Total size above which old files are freed or rewritten. Must be at least
    /// `target_file_bytes`.
    pub purge_threshold_bytes: u64,
    /// Larger batches are compressed. 0 disables compression.
    pub compression_threshold_bytes: u64,
    /// Number of threads that read the log on startup.
    pub recovery_threads: usize,
}

impl Default for RaftLogOptions {
    fn default() -> Self {
        Self {
            target_file_bytes: 64 * MIB,
            purge_threshold_bytes: 1024 * MIB,
            compression_threshold_bytes: 8 * 1024,
            recovery_threads: 2,
        }
    }
}

impl RaftLogOptions {
    fn to_config(&self, dir: &Path) -> Result<Config, StorageError> {
        let dir = dir.to_str().ok_or_else(|| StorageError::Inconsistent {
            detail: format!("the path {} is not UTF-8", dir.display()),
        })?;
        Ok(Config {
            dir: dir.to_owned(),
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            recovery_threads: self.recovery_threads,
            target_file_size: ReadableSize(self.target_file_bytes),
            purge_threshold: ReadableSize(self.purge_threshold_bytes),
            batch_compression_threshold: ReadableSize(self.compression_threshold_bytes),
            compression_level: Some(LZ4_ACCELERATION),
            // Files are not prefilled: their write-back is the likely cause of 350 ms sync stalls.
            enable_log_recycle: true,
            ..Config::default()
        })
    }
}

/// Describes the entry type to raft-engine.
struct RaftEntry;

impl MessageExt for RaftEntry {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// A [`RaftLog`] backed by raft-engine.
pub struct EngineRaftLog {
    engine: Engine<AbortingFileSystem>,
    watch: Arc<DiskWatch>,
    synced: Arc<SyncedEnds>,
    cache: CacheOwner,
    batches: AtomicU64,
    entries: AtomicU64,
    lazy: Mutex<LazyWrites>,
    /// Held by each append, so that no parked log gets a group while groups are dropped again.
    appending: Mutex<()>,
}

/// Tracks unsynced writes, which must become durable before a purge acts on them.
#[derive(Default)]
struct LazyWrites {
    /// A purge is running. It frees files based on in-memory state, so that state must be durable.
    purging: bool,
    /// There has been an unsynced write since the last purge.
    unsynced: bool,
    /// The last purge failed. raft-engine may then have forgotten which groups it has dropped.
    has_failed: bool,
}

impl EngineRaftLog {
    /// Opens the log in `dir`, creating it if necessary. A torn write at the end of the last file
    /// is normal after a power failure. It was never acknowledged and is dropped (see `synced.rs`).
    ///
    /// # Errors
    /// Fails on any other corruption, or if another process has the log open.
    pub fn open(dir: &Path, options: &RaftLogOptions) -> Result<Self, StorageError> {
        Self::open_watched(dir, options, Arc::default())
    }

    /// Like [`EngineRaftLog::open`]. If `encryption` is on, it first encrypts the files that are plain.
    pub fn open_encrypted(
        dir: &Path,
        options: &RaftLogOptions,
        encryption: &Encryption,
    ) -> Result<Self, StorageError> {
        Self::open_with(dir, options, encryption, Arc::default())
    }

    /// Like [`EngineRaftLog::open`], but lets a test inject disk failures through `watch`.
    pub fn open_watched(
        dir: &Path,
        options: &RaftLogOptions,
        watch: Arc<DiskWatch>,
    ) -> Result<Self, StorageError> {
        Self::open_with(dir, options, &Encryption::default(), watch)
    }

    fn open_with(
        dir: &Path,
        options: &RaftLogOptions,
        encryption: &Encryption,
        watch: Arc<DiskWatch>,
    ) -> Result<Self, StorageError> {
        std::fs::create_dir_all(dir)
            .map_err(|e| StorageError::io("creating the directory", dir, e))?;
        let files = AbortingFileSystem::new(dir, Arc::clone(&watch))
            .map_err(|e| StorageError::io("opening the SYNCED file", dir, e))?;
        let synced = files.synced();
        let missing = synced.missing_file(dir);
        if let Some(name) = missing.map_err(|e| StorageError::io("listing the files", dir, e))? {
            let detail = format!(
                "raft log file {name} is missing: confirmed entries or votes are lost; replace this Store. {SEE_DAMAGED}"
            );
            return Err(StorageError::Inconsistent { detail });
        }
        let files = Arc::new(files.with_encryption(encryption));
        let engine = Engine::open_with_file_system(options.to_config(dir)?, files.clone())
            .map_err(StorageError::Log)?;
        files.end_recovery();
        let noted = synced.start_at(oldest_files(&engine));
        noted.map_err(|e| StorageError::io("writing the SYNCED file", dir, e))?;
        Ok(Self {
            engine,
            watch,
            synced,
            cache: CacheOwner::new(dir)?,
            batches: AtomicU64::new(0),
            entries: AtomicU64::new(0),
            lazy: Mutex::default(),
            appending: Mutex::default(),
        })
    }

    /// Returns the total size of the log files.
    #[cfg(test)]
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.engine.get_used_size() as u64
    }

    fn stage(
        &self,
        to: &mut raft_engine::LogBatch,
        region: RegionId,
        write: &RegionLogWrite,
    ) -> Result<(), StorageError> {
        let group = region.get();
        // A reset drops the group's values, and an empty log may be parked.
        let live = self.own_span(region)?.filter(|it| write.reset_to.is_none() && !it.is_empty());
        let known = if live.is_none() { self.state(region)? } else { None };
        let start = write.reset_to.or(known.as_ref().map(|it| it.truncated));
        let span = live.unwrap_or(Span::empty_at(start.unwrap_or_default()));
        check_contiguous(region, (span.truncated.0, span.last), &write.entries);
        if write.reset_to.is_some() && known.is_some() {
            to.add_command(group, Command::Clean);
        } else if let Some(stale) = self.engine.last_index(group).filter(|_| live.is_none()) {
            to.add_command(group, Command::Compact { index: stale + 1 });
        }
        if live.is_none() {
            span.with(&write.entries).put(to, region)?;
        }
        let known = known.as_ref();
        if let Some(hard_state) = write.hard_state.as_ref().or(known.map(|it| &it.hard_state)) {
            to.put_message(group, HARD_STATE_KEY.to_vec(), hard_state)
                .map_err(StorageError::Log)?;
        }
        if let Some(pledge) = write.pledge.or(known.and_then(|it| it.pledge)) {
            to.put(group, PLEDGE_KEY.to_vec(), codec::encode(&pledge))
                .map_err(StorageError::Log)?;
        }
        to.add_entries::<RaftEntry>(group, &write.entries).map_err(StorageError::Log)
    }

    /// Returns the live entries of the Region's log, which may be parked.
    fn span(&self, region: RegionId) -> Result<Span, StorageError> {
        let LogState { truncated, last_index, .. } = self.state(region)?.unwrap_or_default();
        Ok(Span { truncated, last: last_index })
    }

    /// Returns the live entries of the Region's own group, if it has a start or entries.
    fn own_span(&self, region: RegionId) -> Result<Option<Span>, StorageError> {
        // A concurrent truncation stores the new start before it drops entries.
        let last = self.engine.last_index(region.get()).map(LogIndex);
        Span::read(region, self.engine.get(region.get(), TRUNCATED_KEY).as_deref(), last)
    }

    /// Writes `batch`. Note that raft-engine ignores an empty batch and does not even sync.
    fn write(&self, mut batch: raft_engine::LogBatch, sync: bool) -> Result<(), StorageError> {
        let _call = StorageCall::enter();
        self.engine.write(&mut batch, sync).map(|_| ()).map_err(survivable)
    }

    fn save_record(&self, key: &[u8], record: &[u8]) -> Result<(), StorageError> {
        let mut batch = raft_engine::LogBatch::with_capacity(1);
        batch.put(STORE_GROUP, key.to_vec(), record.to_vec()).map_err(StorageError::Log)?;
        self.write(batch, true)
    }

    /// Writes without syncing, unless a purge is running.
    fn write_lazily(&self, batch: raft_engine::LogBatch) -> Result<(), StorageError> {
        let mut lazy = self.lazy();
        lazy.unsynced |= !lazy.purging;
        self.write(batch, lazy.purging)
    }

    /// Writes all blocks of a batch with a single sync.
    ///
    /// A purge frees files based on in-memory state, which may not be durable before the sync. So
    /// no purge can start while the leading blocks are written, and they are flagged as unsynced to
    /// make a later purge sync first (see [`EngineRaftLog::purge`]). If a purge is already running,
    /// the blocks are merged into one.
    fn write_blocks(&self, mut blocks: Vec<raft_engine::LogBatch>) -> Result<(), StorageError> {
        // raft-engine does not sync for an empty batch.
        blocks.retain(|block| !block.is_empty());
        let Some(mut last) = blocks.pop() else { return Ok(()) };
        if !blocks.is_empty() {
            let mut lazy = self.lazy();
            for mut block in blocks {
                if lazy.purging {
                    last.merge(&mut block).map_err(StorageError::Log)?;
                } else {
                    lazy.unsynced = true;
                    self.write(block, false)?;
                }
            }
        }
        self.write(last, true)
    }

    fn lazy(&self) -> MutexGuard<'_, LazyWrites> {
        self.lazy.lock().expect("invariant: a panic in the log aborts the process")
    }

    fn appending(&self) -> MutexGuard<'_, ()> {
        self.appending.lock().expect("invariant: a panic in the log aborts the process")
    }

    /// Returns the state in the Region's own group, if it has one.
    fn own_state(&self, region: RegionId) -> Result<Option<LogState>, StorageError> {
        let group = region.get();
        let hard_state: Option<HardState> =
            self.engine.get_message(group, HARD_STATE_KEY).map_err(StorageError::Log)?;
        let pledge = self.engine.get(group, PLEDGE_KEY).map(|bytes| codec::decode(&bytes));
        let pledge = pledge
            .transpose()
            .map_err(|source| StorageError::Corrupt { what: "pledge", source })?;
        let span = self.own_span(region)?;
        if hard_state.is_none() && span.is_none() {
            return Ok(None);
        }
        let Span { truncated, last: last_index } = span.unwrap_or_default();
        let hard_state = hard_state.unwrap_or_default();
        Ok(Some(LogState { hard_state, pledge, truncated, last_index }))
    }

    fn has_own_group(&self, region: RegionId) -> bool {
        let has = |key| self.engine.get(region.get(), key).is_some();
        self.engine.last_index(region.get()).is_some() || has(HARD_STATE_KEY) || has(TRUNCATED_KEY)
    }

    fn start_purge(&self) -> Result<bool, StorageError> {
        let mut lazy = self.lazy();
        if lazy.purging {
            return Ok(false);
        }
        if lazy.unsynced {
            let mut marker = raft_engine::LogBatch::default();
            marker.put(STORE_GROUP, MARKER_KEY.to_vec(), Vec::new()).map_err(StorageError::Log)?;
            self.write(marker, true)?;
            lazy.unsynced = false;
        }
        if let Err(error) = self.synced.sync() {
            fatal(&StorageError::Log(error.into()));
        }
        lazy.purging = true;
        Ok(true)
    }
}

fn oldest_files(engine: &Engine<AbortingFileSystem>) -> [u64; 2] {
    [LogQueue::Append, LogQueue::Rewrite].map(|queue| engine.file_span(queue).0)
}

/// Returns a disk-full error to the caller. Any other write error aborts the process.
fn survivable(error: raft_engine::Error) -> StorageError {
    match StorageError::log(error) {
        StorageError::DiskFull => StorageError::DiskFull,
        error => fatal(&error),
    }
}

impl RaftLog for EngineRaftLog {
    fn append(&self, batch: LogBatch) -> Result<(), StorageError> {
        let _appending = self.appending();
        let (mut blocks, mut block) = (Vec::new(), raft_engine::LogBatch::default());
        let mut entries = 0;
        for (region, write) in &batch.regions {
            if block.approximate_size() >= BLOCK_BYTES {
                blocks.push(std::mem::take(&mut block));
            }
            self.stage(&mut block, *region, write)?;
            entries += write.entries.len() as u64;
        }
        blocks.push(block);
        self.write_blocks(blocks)?;
        self.batches.fetch_add(1, Ordering::Relaxed);
        self.entries.fetch_add(entries, Ordering::Relaxed);
        Ok(())
    }

    fn state(&self, region: RegionId) -> Result<Option<LogState>, StorageError> {
        // A replica may wake while its log is being parked. The group is then dropped at once, after
        // the parked state is in place, so its values are complete if it still exists afterwards.
        let own = self.own_state(region)?;
        match own.is_some() && self.has_own_group(region) {
            true => Ok(own),
            false => self.parked_state(region),
        }
    }

    fn regions(&self) -> Vec<RegionId> {
        let groups = self.engine.raft_groups().into_iter().filter(|group| *group != STORE_GROUP);
        let all: BTreeSet<_> = groups.map(RegionId).chain(self.parked_regions()).collect();
        all.into_iter().collect()
    }

    fn entries(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let mut found = Vec::new();
        if high <= low {
            return Ok(found);
        }
        let last = LogIndex(high.get() - 1);
        let span = self.span(region)?;
        if low <= span.truncated.0 {
            return Err(StorageError::Compacted { first: span.truncated.0.next() });
        }
        span.check(last)?;
        let max_bytes = usize::try_from(max_bytes).unwrap_or(usize::MAX);
        let fetched = self.cache.run(|| {
            let (group, max_bytes) = (region.get(), Some(max_bytes));
            let (low, high) = (low.get(), high.get());
            self.engine.fetch_entries_to::<RaftEntry>(group, low, high, max_bytes, &mut found)
        });
        match fetched {
            Ok(0) | Err(raft_engine::Error::EntryCompacted | raft_engine::Error::EntryNotFound) => {
                // The log has just changed.
                self.span(region)?.check(low)?;
                Err(StorageError::Unavailable { index: last })
            }
            Ok(_) => Ok(found),
            Err(error) => Err(StorageError::Log(error)),
        }
    }

    fn term(&self, region: RegionId, index: LogIndex) -> Result<Term, StorageError> {
        let read = || self.engine.get_entry::<RaftEntry>(region.get(), index.get());
        let entry = self.cache.run(read).map_err(StorageError::Log)?;
        // Read second, since the entry may be truncated at any moment.
        let span = self.span(region)?;
        if span.truncated.0 == index {
            return Ok(span.truncated.1);
        }
        span.check(index)?;
        entry.map(|entry| Term(entry.term)).ok_or(StorageError::Unavailable { index })
    }

    fn compact(&self, cuts: &[Cut]) -> Result<(), StorageError> {
        let mut batch = raft_engine::LogBatch::with_capacity(2 * cuts.len());
        for (region, point) in cuts {
            let Some(known) = self.own_state(*region)? else { continue };
            if point.0 > known.last_index {
                return Err(StorageError::Unavailable { index: point.0 });
            }
            if point.0 == known.last_index && point.0 > LogIndex(0) {
                parked::park(&mut batch, *region, LogState { truncated: *point, ..known })?;
            } else if point.0 > known.truncated.0 {
                Span { truncated: *point, last: known.last_index }.put(&mut batch, *region)?;
                let index = point.0.next().get();
                batch.add_command(region.get(), Command::Compact { index });
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        self.write_lazily(batch)
    }

    fn remove(&self, region: RegionId) -> Result<(), StorageError> {
        if self.state(region)?.is_none() {
            return Ok(());
        }
        let mut batch = raft_engine::LogBatch::with_capacity(1);
        batch.delete(STORE_GROUP, parked::key(region));
        batch.add_command(region.get(), Command::Clean);
        self.write_lazily(batch)
    }

    /// raft-engine frees files based on its in-memory state. A power failure could undo an unsynced
    /// compaction whose entries were already freed. To prevent that, this first syncs by writing a
    /// marker (an empty batch would not be synced), and compactions during the purge are synced.
    fn purge(&self) -> Result<Vec<(RegionId, LogIndex)>, StorageError> {
        if self.lazy().has_failed {
            self.drop_parked_groups()?;
        }
        if !self.start_purge()? {
            return Ok(Vec::new());
        }
        let purged = self.cache.run(|| {
            let _call = StorageCall::enter();
            self.engine.purge_expired_files()
        });
        let mut lazy = self.lazy();
        (lazy.purging, lazy.has_failed) = (false, purged.is_err());
        drop(lazy);
        let heavy = purged.map_err(survivable)?;
        // Spares the appends that recycle the freed files a sync each.
        self.synced.start_at(oldest_files(&self.engine)).map_err(|e| survivable(e.into()))?;
        let last = |group| Some((RegionId(group), LogIndex(self.engine.last_index(group)?)));
        Ok(heavy.into_iter().filter_map(last).collect())
    }

    fn save_promises(&self, record: &[u8]) -> Result<(), StorageError> {
        self.save_record(PROMISES_KEY, record)
    }

    fn promises(&self) -> Option<Vec<u8>> {
        self.engine.get(STORE_GROUP, PROMISES_KEY)
    }

    fn save_lineage(&self, record: &[u8]) -> Result<(), StorageError> {
        self.save_record(LINEAGE_KEY, record)
    }

    fn lineage(&self) -> Option<Vec<u8>> {
        self.engine.get(STORE_GROUP, LINEAGE_KEY)
    }

    fn figures(&self) -> LogStats {
        LogStats {
            syncs: self.watch.syncs(),
            bytes_written: self.watch.bytes_written(),
            batches: self.batches.load(Ordering::Relaxed),
            entries: self.entries.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests;
