//! Reads the lock, commit records and values of a single key.
use super::keys::{Ordered, split};
use super::record::{LastChange, Lock, WriteRecord};
use crate::engine::{Cf, KvSnapshot, Visit};
use crate::error::StorageError;
use bytes::Bytes;
use std::ops::{ControlFlow, RangeInclusive};
use troupe_types::txn::WriteKind;
use troupe_types::{KeyRange, Timestamp, UnixMillis};

/// A callback that receives a version's commit timestamp and encoded record.
type VisitVersion<'a> = dyn FnMut(Timestamp, &[u8]) -> Result<ControlFlow<()>, StorageError> + 'a;
/// A callback that receives a row's key and value.
type VisitRow<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StorageError> + 'a;

/// Maximum number of versions to step over one by one. Beyond this, seeking is cheaper.
pub(crate) const MAX_STEPS_BEFORE_SEEK: u64 = 16;

/// A commit record and its timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version<V = Bytes> {
    /// For a rollback, this is the start timestamp.
    pub commit_ts: Timestamp,
    pub record: WriteRecord<V>,
}

impl<V> Version<V> {
    /// Returns whether this is a put that has not expired by `clock`.
    #[must_use]
    pub fn is_live(&self, clock: UnixMillis) -> bool {
        self.record.kind == WriteKind::Put && self.record.expires_at.is_none_or(|at| at > clock)
    }
}

impl<V> WriteRecord<V> {
    /// Returns whether the record changes the key's value.
    #[must_use]
    pub const fn is_change(&self) -> bool {
        match self.kind {
            WriteKind::Put | WriteKind::Delete => true,
            WriteKind::Lock | WriteKind::Rollback => false,
        }
    }
}

/// Reads MVCC data from a snapshot.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    snapshot: &'a dyn KvSnapshot,
}

impl<'a> Reader<'a> {
    /// Creates a reader over `snapshot`.
    #[must_use]
    pub const fn new(snapshot: &'a dyn KvSnapshot) -> Self {
        Self { snapshot }
    }

    /// Returns the stored lock on `key`, or the first of its shared locks.
    ///
    /// # Errors
    /// Like all of the reader's methods, fails on a read error or an undecodable row.
    pub fn lock(&self, key: &Ordered) -> Result<Option<Lock>, StorageError> {
        let stored = self.snapshot.get(Cf::Lock, key.bytes())?;
        stored.map(|stored| Lock::decode(&stored)).transpose()
    }

    /// Returns all stored locks on `key`.
    pub(crate) fn locks(&self, key: &Ordered) -> Result<Vec<Lock>, StorageError> {
        let stored = self.snapshot.get(Cf::Lock, key.bytes())?;
        stored.map_or(Ok(Vec::new()), |stored| Lock::decode_all(&stored))
    }

    /// Walks the versions of a key from `newest` down.
    pub(crate) fn versions(
        &self,
        key: &Ordered,
        newest: Timestamp,
        visit: &mut VisitVersion<'_>,
    ) -> Result<(), StorageError> {
        try_visit(
            |visit| self.snapshot.scan_versions(key, newest, visit),
            |row, stored| visit(split(row)?.1, stored),
        )
    }

    /// Returns the newest put or delete at or below `newest`.
    pub fn newest_change(
        &self,
        key: &Ordered,
        newest: Timestamp,
    ) -> Result<Option<Version>, StorageError> {
        let mut from = newest;
        loop {
            let mut end = Walk::Nothing;
            self.versions(key, from, &mut |commit_ts, stored| {
                let record = WriteRecord::decode(stored)?;
                end = Walk::after(commit_ts, record);
                Ok(match end {
                    Walk::Nothing => ControlFlow::Continue(()),
                    Walk::Found(_) | Walk::Absent | Walk::Jump(_) => ControlFlow::Break(()),
                })
            })?;
            match end {
                Walk::Found(version) => return Ok(Some(version)),
                Walk::Absent | Walk::Nothing => return Ok(None),
                Walk::Jump(to) => from = to,
            }
        }
    }

    /// Computes the [`LastChange`] hint for a record that changes no value and is about to become
    /// the key's newest, at `commit_ts`.
    pub fn last_change(
        &self,
        key: &Ordered,
        commit_ts: Timestamp,
    ) -> Result<LastChange, StorageError> {
        let (mut hint, mut between) = (None, 0);
        self.versions(key, commit_ts, &mut |below, stored| {
            let record = WriteRecord::decode(stored)?;
            between += 1;
            if record.is_change() {
                hint = Some(LastChange { commit_ts: below, distance: between });
            } else if let Some(last) = record.last_change {
                hint = Some(LastChange { distance: last.distance + between, ..last });
            }
            Ok(if hint.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(hint.unwrap_or(LastChange { commit_ts: Timestamp::ZERO, distance: between + 1 }))
    }

    /// Returns the value of a put record.
    pub fn value(&self, key: &Ordered, record: &WriteRecord) -> Result<Bytes, StorageError> {
        match &record.short_value {
            Some(value) => Ok(value.clone()),
            None => self.existing_value(key, record.start_ts),
        }
    }

    /// Returns the pending value of a put lock.
    pub fn locked_value(&self, key: &Ordered, lock: &Lock) -> Result<Bytes, StorageError> {
        match &lock.short_value {
            Some(value) => Ok(value.clone()),
            None => self.existing_value(key, lock.start_ts),
        }
    }

    /// Returns a long value that a record or lock refers to.
    pub(crate) fn existing_value(
        &self,
        key: &Ordered,
        start_ts: Timestamp,
    ) -> Result<Bytes, StorageError> {
        self.long_value(key, start_ts)?.ok_or_else(|| missing(key.bytes(), start_ts))
    }

    /// Returns the long value written by the transaction, if it still exists.
    pub(crate) fn long_value(
        &self,
        key: &Ordered,
        start_ts: Timestamp,
    ) -> Result<Option<Bytes>, StorageError> {
        self.snapshot.get(Cf::Default, &key.at(start_ts))
    }

    pub(crate) const fn snapshot(&self) -> &'a dyn KvSnapshot {
        self.snapshot
    }

    /// [`KvSnapshot::scan`] with a visitor that may fail.
    pub(crate) fn scan(
        &self,
        cf: Cf,
        rows: &KeyRange,
        reverse: bool,
        visit: &mut VisitRow<'_>,
    ) -> Result<(), StorageError> {
        try_visit(|visit| self.snapshot.scan(cf, rows, reverse, visit), visit)
    }

    /// [`KvSnapshot::scan_records_of`] with a visitor that may fail.
    pub(crate) fn scan_records_of(
        &self,
        rows: &KeyRange,
        times: &RangeInclusive<Timestamp>,
        visit: &mut VisitRow<'_>,
    ) -> Result<(), StorageError> {
        try_visit(|visit| self.snapshot.scan_records_of(rows, times, visit), visit)
    }
}

/// Runs `scan` until `visit` breaks or fails.
fn try_visit(
    scan: impl FnOnce(&mut Visit<'_>) -> Result<(), StorageError>,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StorageError>,
) -> Result<(), StorageError> {
    let mut failure = None;
    scan(&mut |row, stored| {
        visit(row, stored).unwrap_or_else(|error| {
            failure = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failure.map_or(Ok(()), Err)
}

/// The state of a search for a key's newest change after visiting a record.
pub(crate) enum Walk<V> {
    /// Nothing found yet; continue with the next record.
    Nothing,
    Found(Version<V>),
    Absent,
    /// The change is many records away; seek to this timestamp.
    Jump(Timestamp),
}

impl<V> Walk<V> {
    pub(crate) fn after(commit_ts: Timestamp, record: WriteRecord<V>) -> Self {
        if record.is_change() {
            return Self::Found(Version { commit_ts, record });
        }
        match record.last_change {
            Some(last) if last.commit_ts == Timestamp::ZERO => Self::Absent,
            Some(last) if last.distance > MAX_STEPS_BEFORE_SEEK => Self::Jump(last.commit_ts),
            Some(_) | None => Self::Nothing,
        }
    }
}

pub(super) fn missing(key: &[u8], start_ts: Timestamp) -> StorageError {
    let length = key.len();
    StorageError::Inconsistent {
        detail: format!("a key of {length} bytes is missing the value written at {start_ts}"),
    }
}
