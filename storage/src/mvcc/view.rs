//! Point reads, and how locks affect a read at a timestamp.
use super::keys::Ordered;
use super::reader::Reader;
use super::record::Lock;
use crate::engine::KvSnapshot;
use crate::error::StorageError;
use bytes::Bytes;
use troupe_types::txn::{LockKind, ReadIsolation, ReadView, TxnRow, TxnValue};
use troupe_types::{Key, Timestamp, UnixMillis};

/// The effect of a lock on a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockEffect {
    /// The lock can be ignored.
    Free,
    /// The lock must be resolved first.
    Blocked,
    /// The lock's pending write counts as committed.
    Committed,
}

/// Returns how `lock` affects a read with `view`. A read of the latest value is blocked by any lock
/// that may change the value, regardless of `min_commit_ts`, since it may already be committed.
#[must_use]
pub fn lock_effect(lock: &Lock, view: &ReadView) -> LockEffect {
    let changes = match lock.kind {
        LockKind::Put | LockKind::Delete => true,
        LockKind::Lock | LockKind::Pessimistic => false,
    };
    let looked_at = match view.isolation {
        ReadIsolation::Snapshot => changes && lock.start_ts <= view.ts,
        ReadIsolation::ReadCommitted => false,
        ReadIsolation::Current => changes,
    };
    if !looked_at || view.bypass.contains(&lock.start_ts) {
        LockEffect::Free
    } else if view.access.contains(&lock.start_ts) {
        LockEffect::Committed
    } else if lock.min_commit_ts > view.needs_commits_until() {
        LockEffect::Free
    } else {
        LockEffect::Blocked
    }
}

/// Returns whether a value with the given expiry time has expired by `clock`.
pub(crate) fn is_expired(expires_at: Option<UnixMillis>, clock: UnixMillis) -> bool {
    expires_at.is_some_and(|at| at <= clock)
}

/// Returns the value of `key`, or the lock that blocks the read.
pub fn get(
    snapshot: &dyn KvSnapshot,
    key: &Key,
    view: &ReadView,
    keys_only: bool,
) -> Result<TxnValue, StorageError> {
    let (reader, ordered) = (Reader::new(snapshot), Ordered::of(key));
    let lock = match view.isolation {
        ReadIsolation::Snapshot | ReadIsolation::Current => reader.lock(&ordered)?,
        ReadIsolation::ReadCommitted => None,
    };
    if let Some(lock) = lock {
        match lock_effect(&lock, view) {
            LockEffect::Free => {}
            LockEffect::Blocked => return Ok(TxnValue::Locked(Box::new(lock.info(key.clone())))),
            LockEffect::Committed => {
                let row = locked_row(reader, (key, &ordered), &lock, keys_only)?;
                let clock = view.expiry_clock();
                return Ok(TxnValue::Row(row.filter(|row| !is_expired(row.expires_at, clock))));
            }
        }
    }
    let version = reader.newest_change(&ordered, view.ts)?;
    let Some(version) = version.filter(|version| version.is_live(view.expiry_clock())) else {
        return Ok(TxnValue::Row(None));
    };
    let value = if keys_only { Bytes::new() } else { reader.value(&ordered, &version.record)? };
    Ok(TxnValue::Row(Some(TxnRow {
        key: key.clone(),
        value,
        commit_ts: version.commit_ts,
        expires_at: version.record.expires_at,
    })))
}

/// Returns the lock's pending row as if committed at the earliest possible timestamp, or `None` if
/// the lock is not a put.
pub(crate) fn locked_row(
    reader: Reader<'_>,
    (key, ordered): (&Key, &Ordered),
    lock: &Lock,
    keys_only: bool,
) -> Result<Option<TxnRow>, StorageError> {
    if lock.kind != LockKind::Put {
        return Ok(None);
    }
    let value = if keys_only { Bytes::new() } else { reader.locked_value(ordered, lock)? };
    Ok(Some(TxnRow {
        key: key.clone(),
        value,
        commit_ts: lock.min_commit_ts.max(lock.start_ts.next()),
        expires_at: lock.expires_at,
    }))
}

/// Returns a transaction's flushed but uncommitted writes, in the order of `keys`. A key that it
/// deleted or only locked yields the lock; a key that it did not flush yields no row.
pub fn buffer_get(
    snapshot: &dyn KvSnapshot,
    keys: &[Key],
    start_ts: Timestamp,
) -> Result<Vec<TxnValue>, StorageError> {
    let reader = Reader::new(snapshot);
    keys.iter().map(|key| buffered(reader, key, start_ts)).collect()
}

fn buffered(reader: Reader<'_>, key: &Key, ts: Timestamp) -> Result<TxnValue, StorageError> {
    let ordered = Ordered::of(key);
    let own = |lock: &Lock| lock.start_ts == ts && lock.kind != LockKind::Pessimistic;
    let Some(lock) = reader.lock(&ordered)?.filter(own) else {
        return Ok(TxnValue::Row(None));
    };
    Ok(match locked_row(reader, (key, &ordered), &lock, false)? {
        Some(row) => TxnValue::Row(Some(TxnRow { commit_ts: Timestamp::ZERO, ..row })),
        None => TxnValue::Locked(Box::new(lock.info(key.clone()))),
    })
}
