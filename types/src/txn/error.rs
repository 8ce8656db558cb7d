//! Errors from transaction commands.
use super::LockInfo;
use super::command::TxnReply;
use super::deadlock::WaitEdge;
use crate::error::Code;
use crate::ids::Timestamp;
use crate::key::Key;
use serde::{Deserialize, Serialize};

/// The result of a transaction command.
pub type TxnResult = Result<TxnReply, TxnError>;

/// The leader's reason for rejecting a command, based on the stored state. A rejected command
/// changes nothing unless the variant says otherwise. Messages name no keys, because they are logged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum TxnError {
    /// The key is locked, and the command timed out or does not wait.
    #[error("a key is locked by the transaction that began at {}", .0.start_ts)]
    Locked(Box<LockInfo>),
    /// Another transaction committed the key after this transaction's snapshot.
    #[error(
        "a key was committed at {conflict_commit_ts}, after this transaction began at {start_ts}"
    )]
    WriteConflict {
        start_ts: Timestamp,
        conflict_start_ts: Timestamp,
        conflict_commit_ts: Timestamp,
        key: Key,
        /// This transaction's primary.
        primary: Key,
        reason: ConflictReason,
    },
    /// A key that must be absent has a value.
    #[error("the key already exists")]
    AlreadyExists {
        key: Key,
        /// The transaction that wrote the value, or 0 if unknown.
        existing_start_ts: Timestamp,
    },
    /// The key has neither the transaction's lock nor its commit record, so it was rolled back.
    #[error("the transaction that began at {start_ts} holds no lock on the key")]
    LockNotFound {
        start_ts: Timestamp,
        /// The attempted commit timestamp, or 0 if none.
        commit_ts: Timestamp,
        key: Key,
    },
    /// The primary key has neither a lock nor a record for the transaction.
    #[error("the transaction that began at {start_ts} was not found at its primary key")]
    TxnNotFound { start_ts: Timestamp, primary: Key },
    /// The lock holder is waiting for this transaction, directly or indirectly.
    #[error(
        "deadlock: a key is locked by transaction {lock_ts}, which is waiting for this transaction"
    )]
    Deadlock {
        start_ts: Timestamp,
        /// The lock holder's start timestamp.
        lock_ts: Timestamp,
        key: Key,
        /// The chain of waits, starting and ending at this transaction.
        cycle: Vec<WaitEdge>,
    },
    /// A reader has pushed the transaction's `min_commit_ts` past the attempted timestamp.
    #[error(
        "commit timestamp {attempted} is too low: the transaction must commit at {min_commit_ts} or later"
    )]
    CommitTsExpired {
        start_ts: Timestamp,
        attempted: Timestamp,
        key: Key,
        min_commit_ts: Timestamp,
    },
    /// The sender's assertion about the key does not hold.
    #[error("the assertion on a key failed")]
    AssertionFailed {
        start_ts: Timestamp,
        key: Key,
        /// Whether the key actually exists.
        exists: bool,
        /// Start timestamp of the existing value, or 0 if there is none.
        existing_start_ts: Timestamp,
        /// Commit timestamp of the existing value, or 0 if there is none.
        existing_commit_ts: Timestamp,
    },
    /// The transaction's lock on the key has a different primary.
    #[error("the key is not the primary of its transaction")]
    PrimaryMismatch(Box<LockInfo>),
    /// A pessimistic lock was lost, and another transaction may have committed since.
    #[error("a pessimistic lock is lost")]
    PessimisticLockNotFound { start_ts: Timestamp, key: Key },
    /// The transaction was rolled back before it could acquire the lock.
    #[error("the transaction that began at {start_ts} was rolled back")]
    RolledBack { start_ts: Timestamp, key: Key },
    /// The transaction is committed and cannot be rolled back.
    #[error("the transaction that began at {start_ts} committed at {commit_ts}")]
    Committed { start_ts: Timestamp, commit_ts: Timestamp, key: Key },
    /// Versions that the command needs may have been garbage-collected or dropped. For keys that were
    /// dropped, `safe_point` is the time of the drop.
    #[error("timestamp {ts} is below the safe point {safe_point}")]
    SnapshotGone { ts: Timestamp, safe_point: Timestamp },
    /// The timestamp is too far ahead of the oracle.
    #[error("timestamp {ts} is in the future")]
    FutureTimestamp { ts: Timestamp },
    /// `lock_only_if_exists` was set without `return_values` or `check_existence`.
    #[error("locking only existing keys requires returning their values")]
    LockIfExistsNeedsValues { start_ts: Timestamp },
    /// A newer generation has already been flushed.
    #[error("generation {generation} of the transaction that began at {start_ts} is stale")]
    GenerationPassed { start_ts: Timestamp, generation: u64 },
    /// A numeric step or condition found a value that is not a 64-bit decimal integer, or an
    /// addition overflowed.
    #[error("a value is not an integer, or the sum would exceed 64 bits")]
    NotAnInteger {
        key: Key,
        /// Whether the cause is an overflow rather than an invalid value.
        overflows: bool,
    },
    /// The steps were undone because the requesting node has not reserved memory for the reply.
    #[error("the reply is {bytes} bytes; the gateway must reserve memory for it first")]
    ReplyTooLong { bytes: u64 },
    /// The document `key` would have the same value as `owner` in a unique index.
    #[error("two documents would have the same value in the unique index {index}")]
    Duplicate { index: String, key: Key, owner: Key },
}

/// How a write conflict was detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConflictReason {
    /// During the prewrite of an optimistic transaction.
    Optimistic,
    /// While acquiring a pessimistic lock. Retry with a newer `for_update_ts`.
    PessimisticRetry,
    /// The transaction itself was rolled back.
    SelfRolledBack,
    /// A lazily checked constraint of a pessimistic transaction.
    LazyUniquenessCheck,
    /// Data that the transaction read has since changed.
    ReadChanged,
}

impl TxnError {
    /// Returns every key that the error holds.
    pub fn keys_mut(&mut self) -> Vec<&mut Key> {
        match self {
            Self::Locked(lock) | Self::PrimaryMismatch(lock) => lock.keys_mut().collect(),
            Self::WriteConflict { key, primary, .. } => vec![key, primary],
            Self::Duplicate { key, owner, .. } => vec![key, owner],
            Self::Deadlock { key, cycle, .. } => {
                cycle.iter_mut().map(|edge| &mut edge.key).chain([key]).collect()
            }
            Self::AlreadyExists { key, .. }
            | Self::LockNotFound { key, .. }
            | Self::TxnNotFound { primary: key, .. }
            | Self::CommitTsExpired { key, .. }
            | Self::AssertionFailed { key, .. }
            | Self::PessimisticLockNotFound { key, .. }
            | Self::RolledBack { key, .. }
            | Self::Committed { key, .. }
            | Self::NotAnInteger { key, .. } => vec![key],
            Self::SnapshotGone { .. }
            | Self::FutureTimestamp { .. }
            | Self::LockIfExistsNeedsValues { .. }
            | Self::GenerationPassed { .. }
            | Self::ReplyTooLong { .. } => Vec::new(),
        }
    }

    /// Returns the stable API error code.
    #[must_use]
    pub const fn code(&self) -> Code {
        match self {
            Self::Locked(_) => Code::LockWaitTimeout,
            Self::WriteConflict { reason: ConflictReason::SelfRolledBack, .. }
            | Self::LockNotFound { .. }
            | Self::RolledBack { .. } => Code::TxnRolledBack,
            Self::WriteConflict { .. } | Self::PessimisticLockNotFound { .. } => {
                Code::WriteConflict
            }
            Self::AlreadyExists { .. } | Self::Duplicate { .. } => Code::AlreadyExists,
            Self::TxnNotFound { .. } => Code::TxnNotFound,
            Self::Deadlock { .. } => Code::Deadlock,
            Self::CommitTsExpired { .. } => Code::CommitTsExpired,
            Self::AssertionFailed { .. } => Code::AssertionFailed,
            Self::SnapshotGone { .. } => Code::SnapshotGone,
            Self::FutureTimestamp { .. } => Code::BadParameter,
            Self::Committed { .. } => Code::TxnCommitted,
            Self::NotAnInteger { .. } => Code::NotAnInteger,
            Self::ReplyTooLong { .. } => Code::TooLarge,
            Self::PrimaryMismatch(_)
            | Self::LockIfExistsNeedsValues { .. }
            | Self::GenerationPassed { .. } => Code::Internal,
        }
    }
}
