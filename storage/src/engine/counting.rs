//! A snapshot that counts its reads, for tests.
use super::{Cf, Cursor, KvSnapshot, Visit};
use crate::error::StorageError;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use troupe_types::KeyRange;

pub(crate) struct CountingSnapshot {
    inner: Arc<dyn KvSnapshot>,
    pub(crate) gets: AtomicUsize,
    pub(crate) scans: AtomicUsize,
}

impl CountingSnapshot {
    pub(crate) fn new(inner: Arc<dyn KvSnapshot>) -> Self {
        Self { inner, gets: AtomicUsize::new(0), scans: AtomicUsize::new(0) }
    }
}

impl KvSnapshot for CountingSnapshot {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.gets.fetch_add(1, Relaxed);
        self.inner.get(cf, key)
    }

    fn cursor(&self, cf: Cf, range: &KeyRange) -> Option<Box<dyn Cursor + '_>> {
        self.inner.cursor(cf, range)
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scans.fetch_add(1, Relaxed);
        self.inner.scan(cf, range, reverse, visit)
    }
}
