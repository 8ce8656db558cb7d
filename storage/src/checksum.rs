//! The checksum that the replicas of a Region compare. Pure.
//!
//! Replicas that applied the same entries hold the same rows, except for MVCC garbage, which each
//! Store collects at its own pace. The checksum therefore covers:
//!
//! | key space | rows |
//! |---|---|
//! | raw, system | all except the history of raw keys; expired values too, because they are removed through Raft |
//! | transactional | all locks, the records that are not [garbage](crate::gc) at a given safe point, and the long values that these refer to |
use crate::engine::{Cf, KvSnapshot};
use crate::error::StorageError;
use crate::gc::{self, RecordRole};
use crate::mvcc::{Lock, WriteRecord};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use troupe_types::check::Checksum;
use troupe_types::key::{TXN_PREFIX, prefix_end};
use troupe_types::txn::LockKind;
use troupe_types::{KeyRange, Timestamp};

/// Number of long values that one scan reads. A point read would decompress a block for each.
const VALUES_PER_SCAN: usize = 1024;
/// After this many unwanted values in a row, a seek is cheaper than scanning on.
const MAX_SKIPPED: usize = 64;

/// Returns whether the checksum of `range` depends on the safe point.
#[must_use]
pub fn has_versions(range: &KeyRange) -> bool {
    range.start.first() == Some(&TXN_PREFIX)
}

/// Computes the checksum of a Region's `range` in constant memory. Returns `None` as soon as
/// `is_cancelled` returns true.
///
/// Checksums are comparable only if no Store collects garbage beyond `safe_point` until they are
/// computed. A snapshot is no protection, because compactions drop records regardless of it.
pub fn checksum(
    snapshot: &dyn KvSnapshot,
    range: &KeyRange,
    safe_point: Timestamp,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Option<Checksum>, StorageError> {
    let uncached = snapshot.uncached();
    let snapshot = uncached.as_deref().unwrap_or(snapshot);
    let (settled, wanted, sum) = Default::default();
    let mut rows = Rows { snapshot, safe_point, is_cancelled, settled, wanted, sum };
    let is_versioned = has_versions(range);
    let families: &[Cf] =
        if is_versioned { &[Cf::Lock, Cf::Write] } else { &[Cf::Default, Cf::Lock] };
    for &cf in families {
        let mut added = Ok(());
        snapshot.scan(cf, &range.data_range(), false, &mut |key, value| {
            match cf {
                Cf::Lock if is_versioned => added = rows.lock(key, value),
                Cf::Write if is_versioned => added = rows.record(key, value),
                _ => rows.add(cf, key, value),
            }
            match added.is_err() || is_cancelled() {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        added?;
        rows.add_wanted()?;
        if is_cancelled() {
            return Ok(None);
        }
    }
    Ok(Some(rows.sum))
}

/// Adds rows to a checksum. A row that cannot be decoded is added as it is.
struct Rows<'a> {
    snapshot: &'a dyn KvSnapshot,
    safe_point: Timestamp,
    is_cancelled: &'a dyn Fn() -> bool,
    /// The last key whose newest change at the safe point was seen. Its older records are garbage.
    settled: Vec<u8>,
    /// The rows of the long values that were referred to, but not yet added.
    wanted: BTreeSet<Bytes>,
    sum: Checksum,
}

impl Rows<'_> {
    fn add(&mut self, cf: Cf, key: &[u8], value: &[u8]) {
        self.sum.add(cf.name(), key, value);
    }

    fn lock(&mut self, key: &[u8], stored: &[u8]) -> Result<(), StorageError> {
        self.add(Cf::Lock, key, stored);
        match Lock::decode(stored) {
            Ok(lock) if lock.kind == LockKind::Put && lock.short_value.is_none() => {
                self.long_value(key, lock.start_ts)
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn record(&mut self, row: &[u8], stored: &[u8]) -> Result<(), StorageError> {
        let version = gc::split(row);
        if version.is_some_and(|(key, _)| key == self.settled) {
            return Ok(());
        }
        let (Some((key, commit_ts)), Ok(record)) = (version, WriteRecord::decode(stored)) else {
            self.add(Cf::Write, row, stored);
            return Ok(());
        };
        let role = gc::part(&record, commit_ts, self.safe_point);
        if matches!(role, RecordRole::Value | RecordRole::End) {
            key.clone_into(&mut self.settled);
        }
        if commit_ts < self.safe_point && role != RecordRole::Value {
            return Ok(());
        }
        self.add(Cf::Write, row, stored);
        if gc::has_long_value(&record) { self.long_value(key, record.start_ts) } else { Ok(()) }
    }

    fn long_value(&mut self, key: &[u8], start_ts: Timestamp) -> Result<(), StorageError> {
        self.wanted.insert(gc::join(key, start_ts));
        // Garbage must not influence when this happens, because the order of rows matters.
        if self.wanted.len() < VALUES_PER_SCAN { Ok(()) } else { self.add_wanted() }
    }

    fn add_wanted(&mut self) -> Result<(), StorageError> {
        let (snapshot, mut wanted) = (self.snapshot, std::mem::take(&mut self.wanted));
        while let Some((first, last)) = wanted.first().zip(wanted.last()) {
            let (rows, mut skipped) = (KeyRange::new(first.clone(), prefix_end(last)), 0);
            snapshot.scan(Cf::Default, &rows, false, &mut |row, value| {
                skipped += 1;
                while let Some(next) = wanted.first().filter(|next| next[..] <= *row) {
                    if next == row {
                        self.add(Cf::Default, row, value);
                    }
                    wanted.pop_first();
                    skipped = 0;
                }
                match skipped == MAX_SKIPPED || (self.is_cancelled)() {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            })?;
            if skipped < MAX_SKIPPED {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
