//! An in-memory engine that fails partway through an installation or changes during an export.
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use troupe_storage::StorageError;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{
    Cf, Collected, Durability, ExportedFile, KvEngine, KvSnapshot, Modify, WriteBatch,
};
use troupe_types::{KeyRange, Timestamp};

/// The failure to inject into an installation.
#[derive(Clone, PartialEq)]
pub enum InjectedFailure {
    PowerCut,
    DiskFull,
    /// The disk is full until this directory is removed. RocksDB would block a write until then;
    /// this engine panics instead, since the blocked thread could run nothing else.
    Stall {
        until_gone: PathBuf,
    },
}

/// An engine that fails after a given number of installation steps.
pub struct FaultyEngine {
    inner: Arc<MemoryEngine>,
    pub steps_left: Mutex<u32>,
    then: InjectedFailure,
    refusals: AtomicU32,
    flushes: AtomicU32,
    space_checks: AtomicU32,
    /// The number of snapshots taken.
    pub snapshots: AtomicU32,
    freed: Mutex<Vec<KeyRange>>,
    /// The files that were announced.
    pub expected: Mutex<Vec<(Cf, KeyRange)>>,
    /// Written at the start of the next export, after its view was taken.
    pub during_export: Mutex<Option<WriteBatch>>,
    /// Makes every range appear larger than any disk.
    pub is_huge: AtomicBool,
}

impl Default for FaultyEngine {
    /// Creates an empty engine that never fails.
    fn default() -> Self {
        Self::new(Arc::default(), u32::MAX, InjectedFailure::PowerCut)
    }
}

impl FaultyEngine {
    /// Wraps `inner`. After `steps` writes, `then` happens.
    pub fn new(inner: Arc<MemoryEngine>, steps: u32, then: InjectedFailure) -> Self {
        Self {
            inner,
            steps_left: Mutex::new(steps),
            then,
            refusals: AtomicU32::new(0),
            flushes: AtomicU32::new(0),
            space_checks: AtomicU32::new(0),
            snapshots: AtomicU32::new(0),
            freed: Mutex::default(),
            expected: Mutex::default(),
            during_export: Mutex::default(),
            is_huge: AtomicBool::new(false),
        }
    }

    /// Returns how many calls have failed with `DiskFull`.
    pub fn refusals(&self) -> u32 {
        self.refusals.load(Ordering::SeqCst)
    }

    /// Returns how many flushes have found free space.
    pub fn flushes(&self) -> u32 {
        self.flushes.load(Ordering::SeqCst)
    }

    /// Returns how many calls of `check_free_space` have found free space.
    pub fn space_checks(&self) -> u32 {
        self.space_checks.load(Ordering::SeqCst)
    }

    /// Returns the ranges whose files were removed.
    pub fn freed(&self) -> Vec<KeyRange> {
        self.freed.lock().unwrap().clone()
    }

    fn step(&self) -> Result<(), StorageError> {
        let mut left = self.steps_left.lock().unwrap();
        if *left == 0 {
            assert!(self.then != InjectedFailure::PowerCut, "power cut");
            return self.check_space();
        }
        *left -= 1;
        Ok(())
    }

    fn check_space(&self) -> Result<(), StorageError> {
        if matches!(&self.then, InjectedFailure::Stall { until_gone } if !until_gone.exists()) {
            return Ok(());
        }
        self.refusals.fetch_add(1, Ordering::SeqCst);
        Err(StorageError::DiskFull)
    }

    fn is_stalled(&self) -> bool {
        matches!(&self.then, InjectedFailure::Stall { until_gone } if until_gone.exists())
            && *self.steps_left.lock().unwrap() == 0
    }
}

impl KvEngine for FaultyEngine {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.inner.get(cf, key)
    }

    fn get_persisted(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.inner.get_persisted(cf, key)
    }

    fn snapshot(&self) -> Arc<dyn KvSnapshot> {
        self.snapshots.fetch_add(1, Ordering::SeqCst);
        self.inner.snapshot()
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        assert!(!self.is_stalled(), "a write to a full disk would block this thread");
        self.step()?;
        self.inner.write(batch, durability)
    }

    fn make_durable(&self) -> Result<(), StorageError> {
        if self.is_stalled() {
            return self.check_space();
        }
        self.flushes.fetch_add(1, Ordering::SeqCst);
        self.inner.make_durable()
    }

    fn check_free_space(&self) -> Result<(), StorageError> {
        if self.is_stalled() {
            return self.check_space();
        }
        self.space_checks.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    fn export(
        &self,
        snapshot: &dyn KvSnapshot,
        range: &KeyRange,
        dir: &Path,
    ) -> Result<Vec<ExportedFile>, StorageError> {
        if let Some(batch) = self.during_export.lock().unwrap().take() {
            self.inner.write(batch, Durability::Buffered)?;
        }
        self.inner.export(snapshot, range, dir)
    }

    fn replace_range(&self, range: &KeyRange, files: &[ExportedFile]) -> Result<(), StorageError> {
        self.step()?;
        self.inner.replace_range(range, files)
    }

    fn expect_file(&self, cf: Cf, range: &KeyRange) {
        self.expected.lock().unwrap().push((cf, range.clone()));
    }

    /// Mimics RocksDB: deletes the rows, flushes (which may hit a full disk), then removes files.
    fn remove_range(&self, range: &KeyRange, changes: Vec<Modify>) -> Result<(), StorageError> {
        assert!(!self.is_stalled(), "a write to a full disk would block this thread");
        self.inner.remove_range(range, changes)?;
        self.step()?;
        self.freed.lock().unwrap().push(range.clone());
        Ok(())
    }

    fn set_gc_safe_point(&self, safe_point: Timestamp) {
        self.inner.set_gc_safe_point(safe_point);
    }

    fn collect_garbage(&self) -> Result<Collected, StorageError> {
        self.inner.collect_garbage()
    }

    fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        let is_huge = self.is_huge.load(Ordering::SeqCst);
        if is_huge { u64::MAX } else { self.inner.approximate_bytes(range) }
    }

    fn health(&self) -> Result<Vec<(&'static str, u64)>, StorageError> {
        self.inner.health()
    }
}
