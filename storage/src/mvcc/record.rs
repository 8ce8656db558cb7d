//! The stored form of locks and commit records, encoded with the versioned [`troupe_types::codec`].
//!
//! ```text
//! an exclusive lock   format | Lock
//! shared locks        format | the first Lock | a list of the others, which may be empty
//! ```
//! Shared locks change no value, so a reader needs only the first lock in a row.
use crate::error::StorageError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use troupe_types::txn::{LockInfo, LockKind, WriteKind};
use troupe_types::{Key, Timestamp, UnixMillis, codec};

/// Maximum length of a value that is inlined in a lock or commit record.
pub const SHORT_VALUE_BYTES: usize = 255;

/// A transaction's lock on a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    pub kind: LockKind,
    /// The key that determines the transaction's outcome.
    pub primary: Key,
    pub start_ts: Timestamp,
    /// See [`LockInfo::ttl_ms`].
    pub ttl_ms: u64,
    /// The value, if it is short enough to inline.
    pub short_value: Option<Bytes>,
    /// When the value (not the lock) expires.
    pub expires_at: Option<UnixMillis>,
    /// See [`LockInfo::for_update_ts`].
    pub for_update_ts: Timestamp,
    /// See [`LockInfo::txn_size`].
    pub txn_size: u64,
    /// See [`LockInfo::min_commit_ts`].
    pub min_commit_ts: Timestamp,
    /// See [`LockInfo::use_async_commit`].
    pub use_async_commit: bool,
    /// See [`LockInfo::secondaries`].
    pub secondaries: Vec<Key>,
    /// Start timestamps of other transactions rolled back on this key. If this transaction commits
    /// at one of them, its commit record must also stand in for that rollback record.
    pub rollbacks: Vec<Timestamp>,
    /// See [`troupe_types::TxnCommand::Flush`]. 0 if the lock was not written by a flush.
    pub generation: u64,
    /// Whether this pessimistic lock was acquired despite a newer commit.
    pub locked_with_conflict: bool,
    /// Until this time, readers wait for the transaction instead of pushing its `min_commit_ts`.
    pub readers_wait_until: Timestamp,
    /// Whether other transactions may hold shared locks on the key. The layout of the row records this.
    #[serde(skip)]
    pub is_shared: bool,
}

impl Lock {
    /// Encodes a row with this lock and `sharers`.
    ///
    /// # Panics
    /// If an exclusive lock has sharers.
    #[must_use]
    pub fn encode(&self, sharers: &[Self]) -> Bytes {
        if self.is_shared {
            return codec::encode(&(self, sharers)).into();
        }
        assert!(sharers.is_empty(), "an exclusive lock must be the only lock on its key");
        codec::encode(self).into()
    }

    /// Decodes the first lock in a row.
    pub fn decode(row: &[u8]) -> Result<Self, StorageError> {
        Self::decode_first(row).map(|(lock, _)| lock)
    }

    /// Decodes all locks in a row.
    pub fn decode_all(row: &[u8]) -> Result<Vec<Self>, StorageError> {
        let (first, mut rest) = Self::decode_first(row)?;
        let mut locks = vec![first];
        if !rest.is_empty() {
            let others: Vec<Self> = codec::take(&mut rest).map_err(corrupt_lock)?;
            locks.extend(others.into_iter().map(|lock| Self { is_shared: true, ..lock }));
        }
        Ok(locks)
    }

    fn decode_first(row: &[u8]) -> Result<(Self, &[u8]), StorageError> {
        let (lock, rest) = codec::decode_first(row).map_err(corrupt_lock)?;
        Ok((Self { is_shared: !rest.is_empty(), ..lock }, rest))
    }

    /// Returns the description of this lock that is reported to other transactions.
    #[must_use]
    pub fn info(&self, key: Key) -> LockInfo {
        LockInfo {
            key,
            primary: self.primary.clone(),
            start_ts: self.start_ts,
            kind: self.kind,
            ttl_ms: self.ttl_ms,
            txn_size: self.txn_size,
            for_update_ts: self.for_update_ts,
            min_commit_ts: self.min_commit_ts,
            use_async_commit: self.use_async_commit,
            secondaries: self.secondaries.clone(),
        }
    }
}

/// The record of a commit or rollback on one key. `V` is `&[u8]` if it borrows its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRecord<V = Bytes> {
    pub kind: WriteKind,
    pub start_ts: Timestamp,
    /// The value of a put, if it is short enough to inline. See also [`WriteRecord::is_shared`].
    pub short_value: Option<V>,
    /// When the value expires.
    pub expires_at: Option<UnixMillis>,
    /// On a rollback, prevents the record from being collapsed. On a commit, also records the
    /// rollback of the transaction that started at this record's commit timestamp.
    pub protects_rollback: bool,
    /// On a lock or rollback record, points to the preceding put or delete so that readers can seek
    /// to it. `None` if unknown.
    pub last_change: Option<LastChange>,
}

/// A hint that points from a lock or rollback record to the preceding put or delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastChange {
    /// 0 if there is no such change.
    pub commit_ts: Timestamp,
    /// A lower bound on the distance to the change, in records.
    pub distance: u64,
}

impl WriteRecord {
    /// Encodes the record for storage.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::encode(self).into()
    }

    /// Decodes the output of [`WriteRecord::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, StorageError> {
        codec::decode(bytes).map_err(corrupt_record)
    }

    /// Like [`WriteRecord::decode`], without copying the value.
    pub(crate) fn decode_borrowed(bytes: &[u8]) -> Result<WriteRecord<&[u8]>, StorageError> {
        codec::decode(bytes).map_err(corrupt_record)
    }

    /// Returns whether it records a shared lock. Such a record has an empty value.
    pub(crate) fn is_shared(&self) -> bool {
        self.kind == WriteKind::Lock && self.short_value.is_some()
    }

    pub(crate) fn borrowed(&self) -> WriteRecord<&[u8]> {
        let Self { kind, start_ts, expires_at, protects_rollback, last_change, .. } = *self;
        let short_value = self.short_value.as_deref();
        WriteRecord { kind, start_ts, short_value, expires_at, protects_rollback, last_change }
    }
}

fn corrupt_lock(source: codec::CodecError) -> StorageError {
    StorageError::Corrupt { what: "lock", source }
}

fn corrupt_record(source: codec::CodecError) -> StorageError {
    StorageError::Corrupt { what: "commit record", source }
}

#[cfg(test)]
mod tests;
