//! Limits what a command may copy on the scheduler's thread. A request of a few bytes can name
//! many large values, and they may all be in memory.
use bytes::Bytes;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_storage::engine::{Cf, KvSnapshot, Visit};
use troupe_storage::error::StorageError;
use troupe_storage::mvcc::keys::Ordered;
use troupe_types::command::SMALL_READ;
use troupe_types::{KeyRange, Timestamp};

/// A view whose gets fail with [`StorageError::NotInMemory`] once their values exceed [`SMALL_READ`].
pub(super) struct Rationed<'a> {
    rows: &'a dyn KvSnapshot,
    bytes: AtomicU64,
}

impl<'a> Rationed<'a> {
    pub(super) fn new(rows: &'a dyn KvSnapshot) -> Self {
        Self { rows, bytes: AtomicU64::new(0) }
    }
}

impl KvSnapshot for Rationed<'_> {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let value = self.rows.get(cf, key)?;
        let bytes = value.as_ref().map_or(0, Bytes::len) as u64;
        let total = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if total > SMALL_READ { Err(StorageError::NotInMemory) } else { Ok(value) }
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.rows.scan(cf, range, reverse, visit)
    }

    fn scan_versions(
        &self,
        key: &Ordered,
        newest: Timestamp,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.rows.scan_versions(key, newest, visit)
    }
}
