//! A simulated disk: the in-memory engine and Raft log, with faults injected into their writes.
use super::checkers::state::holders;
use super::log::EventLog;
use super::rows::Rows;
use bytes::Bytes;
use raft::eraftpb::Entry;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use troupe_actors::runtime::env::Power;
use troupe_storage::StorageError;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{
    Cf, Collected, Durability, ExportedFile, KvEngine, KvSnapshot, StagedFile, Visit, WriteBatch,
};
use troupe_storage::failure;
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::raft_log::{Cut, LogBatch, LogState, LogStats, RaftLog};
use troupe_types::{KeyRange, LogIndex, NodeId, RegionId, Term, Timestamp};

/// The [debt](KvEngine::debt_percent) at which RocksDB delays writes: 20 files in level 0.
pub const DELAYING_DEBT: u64 = 100;
/// The debt at which it stops them: 36 files.
pub const STOPPING_DEBT: u64 = 180;

/// A fault that strikes during a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// The process dies before the write.
    CrashBefore,
    /// The process dies mid-write. An append is lost, along with the lazy changes before it.
    CrashWithin,
    /// The process dies after the write, before acknowledging it.
    CrashAfter,
    /// The write fails and nothing reaches the disk.
    Fails,
    /// The write reports failure but reaches the disk.
    FailsButPersists,
}

impl DiskFault {
    pub const ALL: [Self; 5] = [
        Self::CrashBefore,
        Self::CrashWithin,
        Self::CrashAfter,
        Self::Fails,
        Self::FailsButPersists,
    ];

    /// Returns the name used in logs and reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::CrashBefore => "crash before a write",
            Self::CrashWithin => "crash within a write",
            Self::CrashAfter => "crash behind a write",
            Self::Fails => "failed sync, nothing written",
            Self::FailsButPersists => "failed sync, yet written",
        }
    }
}

/// A node's disk contents and fault settings, which survive restarts.
pub struct Disk {
    pub node: NodeId,
    /// Applied data.
    pub engine: Arc<MemoryEngine>,
    pub log: Arc<MemoryRaftLog>,
    /// Maximum latency added to each job, to simulate a slow disk.
    pub slow_ms: AtomicU64,
    /// One in this many views finds nothing in the cache; 0 means that all do.
    pub cold_views: AtomicU64,
    /// The engine's [debt](KvEngine::debt_percent).
    pub debt: AtomicU64,
    /// The number of views taken so far.
    pub views: AtomicU64,
    /// The Regions that the next purge of the log names as pinning old files.
    pub pinning: Mutex<Vec<(RegionId, LogIndex)>>,
    events: Arc<EventLog>,
    rows: Arc<Rows>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of writes to let through, and the fault to inject after them.
    planned: Option<(u64, DiskFault)>,
    /// Faults injected so far.
    met: Vec<DiskFault>,
    loses_last_append: bool,
    /// Whether the next incoming snapshot will lose a file.
    spoils_next_snapshot: bool,
    wrong: Vec<String>,
}

impl Disk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new(node: NodeId, events: Arc<EventLog>, rows: Arc<Rows>) -> Arc<Self> {
        Arc::new(Self {
            node,
            engine: Arc::new(MemoryEngine::new()),
            log: Arc::new(MemoryRaftLog::new()),
            slow_ms: AtomicU64::new(0),
            cold_views: AtomicU64::new(0),
            debt: AtomicU64::new(0),
            views: AtomicU64::new(0),
            pinning: Mutex::default(),
            events,
            rows,
            state: Mutex::default(),
        })
    }

    /// Schedules `mishap` after `after` more writes (0 = on the next write).
    pub fn plan(&self, mishap: DiskFault, after: u64) {
        self.state.lock().unwrap().planned = Some((after, mishap));
    }

    /// Makes the next incoming snapshot lose a file before it is installed.
    pub fn spoil_next_snapshot(&self) {
        self.state.lock().unwrap().spoils_next_snapshot = true;
    }

    /// Deletes a file from the newly received snapshot in `folder`, if that fault is scheduled.
    pub(super) fn spoil_if_planned(&self, folder: &Path) {
        let file = folder.join("0");
        let is_planned = std::mem::take(&mut self.state.lock().unwrap().spoils_next_snapshot);
        if is_planned && std::fs::remove_file(file).is_ok() {
            self.events.note(self.node, format_args!("disk: snapshot file lost"));
        }
    }

    /// Clears all faults.
    pub fn mend(&self) {
        let mut state = self.state.lock().unwrap();
        (state.planned, state.spoils_next_snapshot) = (None, false);
        drop(state);
        self.slow_ms.store(0, Ordering::Relaxed);
        self.debt.store(0, Ordering::Relaxed);
        self.log.set_disk_full(false);
    }

    /// Returns the faults injected so far.
    #[must_use]
    pub fn met(&self) -> Vec<DiskFault> {
        self.state.lock().unwrap().met.clone()
    }

    /// Returns a violation for each write that an incarnation attempted after a disk failure.
    #[must_use]
    pub fn wrong(&self) -> Vec<String> {
        self.state.lock().unwrap().wrong.clone()
    }

    /// Simulates power loss. Discards all unsynced data except the engine's first `batches`
    /// buffered writes.
    pub fn crash(&self, batches: usize) {
        self.engine.crash_keeping(batches);
        let mut state = self.state.lock().unwrap();
        state.planned = None;
        if std::mem::take(&mut state.loses_last_append) {
            self.log.crash_losing_last_append();
        } else {
            self.log.crash();
        }
    }

    /// Mounts the disk for the incarnation that owns `power`.
    #[must_use]
    pub fn mount(self: &Arc<Self>, power: &Power) -> Arc<Mounted> {
        let has_failed = AtomicBool::new(false);
        Arc::new(Mounted { disk: self.clone(), power: power.clone(), has_failed })
    }

    /// Counts one write and returns the scheduled fault if it is due.
    fn next_mishap(&self) -> Option<DiskFault> {
        let mut state = self.state.lock().unwrap();
        let (left, mishap) = state.planned?;
        if left > 0 {
            state.planned = Some((left - 1, mishap));
            return None;
        }
        state.planned = None;
        state.met.push(mishap);
        Some(mishap)
    }
}

/// One incarnation's view of the disk. Engine and log writes count as a single sequence.
pub struct Mounted {
    disk: Arc<Disk>,
    power: Power,
    has_failed: AtomicBool,
}

impl Mounted {
    fn write(
        &self,
        what: &'static str,
        act: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let disk = &self.disk;
        if !self.power.is_on() {
            // A dead process must not write, even if its last job tries to while unwinding.
            return Err(StorageError::Injected { what });
        }
        if self.has_failed.load(Ordering::Relaxed) {
            let line = format!("node {} wrote ({what}) after its disk failed", disk.node);
            disk.state.lock().unwrap().wrong.push(line);
        }
        let Some(mishap) = disk.next_mishap() else { return act() };
        let node = disk.node;
        disk.events.note(node, format_args!("disk: {} ({what})", mishap.name()));
        match mishap {
            DiskFault::CrashBefore => {}
            DiskFault::CrashWithin if what == APPEND => {
                act()?;
                disk.state.lock().unwrap().loses_last_append = true;
            }
            DiskFault::CrashWithin => {}
            DiskFault::CrashAfter => act()?,
            DiskFault::Fails => return self.fail(what),
            DiskFault::FailsButPersists => {
                act()?;
                return self.fail(what);
            }
        }
        failure::abort_process(mishap.name())
    }

    fn fail(&self, what: &'static str) -> Result<(), StorageError> {
        self.has_failed.store(true, Ordering::Relaxed);
        Err(StorageError::Injected { what })
    }
}

const APPEND: &str = "log append";

impl RaftLog for Mounted {
    fn append(&self, batch: LogBatch) -> Result<(), StorageError> {
        self.write(APPEND, || self.disk.log.append(batch))
    }

    fn state(&self, region: RegionId) -> Result<Option<LogState>, StorageError> {
        self.disk.log.state(region)
    }

    fn regions(&self) -> Vec<RegionId> {
        self.disk.log.regions()
    }

    fn entries(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        self.disk.log.entries(region, low, high, max_bytes)
    }

    fn term(&self, region: RegionId, index: LogIndex) -> Result<Term, StorageError> {
        self.disk.log.term(region, index)
    }

    fn compact(&self, cuts: &[Cut]) -> Result<(), StorageError> {
        self.write("log truncation", || self.disk.log.compact(cuts))
    }

    fn remove(&self, region: RegionId) -> Result<(), StorageError> {
        self.write("log removal", || self.disk.log.remove(region))
    }

    fn purge(&self) -> Result<Vec<(RegionId, LogIndex)>, StorageError> {
        Ok(std::mem::take(&mut self.disk.pinning.lock().unwrap()))
    }

    fn save_promises(&self, record: &[u8]) -> Result<(), StorageError> {
        self.write("promises", || self.disk.log.save_promises(record))
    }

    fn promises(&self) -> Option<Vec<u8>> {
        self.disk.log.promises()
    }

    fn save_lineage(&self, record: &[u8]) -> Result<(), StorageError> {
        self.write("lineage", || self.disk.log.save_lineage(record))
    }

    fn lineage(&self) -> Option<Vec<u8>> {
        self.disk.log.lineage()
    }

    fn figures(&self) -> LogStats {
        self.disk.log.figures()
    }
}

impl KvEngine for Mounted {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.disk.engine.get(cf, key)
    }

    fn get_persisted(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.disk.engine.get_persisted(cf, key)
    }

    fn snapshot(&self) -> Arc<dyn KvSnapshot> {
        let Disk { engine, views, cold_views, .. } = &*self.disk;
        let number = views.fetch_add(1, Ordering::Relaxed);
        match number.checked_rem(cold_views.load(Ordering::Relaxed)) {
            Some(0) => Arc::new(ColdView(Some(engine.snapshot()))),
            Some(_) | None => engine.snapshot(),
        }
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        let Disk { node, engine, rows, .. } = &*self.disk;
        Mounted::write(self, "engine write", || {
            let before = Rows::are_changed_by(&batch).then(|| holders(&**engine));
            rows.history.lock().unwrap().iter_mut().for_each(|history| history.note(&batch));
            engine.write(batch, durability)?;
            if let Some(before) = before {
                rows.written(*node, &before, &holders(&**engine));
            }
            Ok(())
        })
    }

    fn make_durable(&self) -> Result<(), StorageError> {
        Mounted::write(self, "engine flush", || self.disk.engine.make_durable())
    }

    /// Does not flush, like RocksDB on a disk with plenty of space.
    fn check_free_space(&self) -> Result<(), StorageError> {
        Mounted::write(self, "check for space", || Ok(()))
    }

    fn export(
        &self,
        snapshot: &dyn KvSnapshot,
        range: &KeyRange,
        dir: &Path,
    ) -> Result<Vec<ExportedFile>, StorageError> {
        self.disk.engine.export(snapshot, range, dir)
    }

    fn replace_range(&self, range: &KeyRange, files: &[ExportedFile]) -> Result<(), StorageError> {
        Mounted::write(self, "snapshot installation", || {
            self.disk.engine.replace_range(range, files)
        })
    }

    fn debt_percent(&self) -> Result<u64, StorageError> {
        Ok(self.disk.debt.load(Ordering::Relaxed))
    }

    fn stage_file(&self, cf: Cf, content: Bytes) -> Result<StagedFile, StorageError> {
        Mounted::write(self, "file staging", || Ok(()))?;
        self.disk.engine.stage_file(cf, content)
    }

    fn ingest_file(
        &self,
        file: &StagedFile,
        garbage: Option<KeyRange>,
    ) -> Result<(), StorageError> {
        Mounted::write(self, "file ingestion", || {
            if let Some(history) = &mut *self.disk.rows.history.lock().unwrap() {
                history.note(&file.plain_rows()?);
            }
            self.disk.engine.ingest_file(file, garbage)
        })
    }

    fn set_gc_safe_point(&self, safe_point: Timestamp) {
        self.disk.engine.set_gc_safe_point(safe_point);
    }

    fn collect_garbage(&self) -> Result<Collected, StorageError> {
        let mut collected = Collected::default();
        Mounted::write(self, "garbage collection", || {
            collected = self.disk.engine.collect_garbage()?;
            Ok(())
        })?;
        Ok(collected)
    }

    fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        self.disk.engine.approximate_bytes(range)
    }

    fn health(&self) -> Result<Vec<(&'static str, u64)>, StorageError> {
        let mut figures = self.disk.engine.health()?;
        let debt = self.disk.debt.load(Ordering::Relaxed);
        if debt > 0 {
            // The names and values are RocksDB's.
            let is_delayed = (DELAYING_DEBT..STOPPING_DEBT).contains(&debt);
            figures.extend([
                ("debt_percent", debt),
                ("write_stopped", u64::from(debt >= STOPPING_DEBT)),
                ("delayed_write_bytes_per_second", if is_delayed { 16 << 10 } else { 0 }),
                ("level0_files", debt / 5),
            ]);
        }
        Ok(figures)
    }
}

/// A view with none of its rows in memory. Its part in memory is `ColdView(None)`.
struct ColdView(Option<Arc<dyn KvSnapshot>>);

impl KvSnapshot for ColdView {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.0.as_ref().ok_or(StorageError::NotInMemory)?.get(cf, key)
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.0.as_ref().ok_or(StorageError::NotInMemory)?.scan(cf, range, reverse, visit)
    }

    fn in_memory(&self) -> Option<Box<dyn KvSnapshot + '_>> {
        Some(Box::new(Self(None)))
    }
}

#[cfg(test)]
mod tests;
