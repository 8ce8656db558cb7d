//! A RocksDB snapshot that owns its database.
//!
//! The binding's snapshot borrows the database, but ours must move between threads and outlive the
//! call that created it.
#![allow(unsafe_code, reason = "a snapshot and the database it borrows live in one struct")]
use crate::engine::DeadView;
use rocksdb::{DB, SnapshotWithThreadMode};
use std::sync::Arc;

/// Invariant: `snapshot` borrows from `db`, so it must be declared, and thus dropped, first.
pub(super) struct OwnedSnapshot {
    snapshot: SnapshotWithThreadMode<'static, DB>,
    db: Arc<DB>,
    pub(super) dead: DeadView,
}

impl OwnedSnapshot {
    /// Takes a snapshot of the current state.
    pub(super) fn new(db: Arc<DB>, dead: DeadView) -> Self {
        // SAFETY: the database is heap-allocated, so it does not move, and it lives at least as
        // long as `db`, which `Self` holds and drops after the snapshot. The `'static` lifetime
        // never escapes this module: `get` shortens it to the borrow of `self`.
        let forever: &'static DB = unsafe { &*Arc::as_ptr(&db) };
        Self { snapshot: forever.snapshot(), db, dead }
    }

    /// Returns the snapshot, with its lifetime tied to `self`.
    pub(super) fn get<'a>(&'a self) -> &'a SnapshotWithThreadMode<'a, DB> {
        &self.snapshot
    }

    /// Returns the database that the snapshot was taken from.
    pub(super) fn db(&self) -> &DB {
        &self.db
    }
}
