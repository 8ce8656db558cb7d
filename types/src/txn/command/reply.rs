//! The replies to transaction commands.
use crate::ids::{Timestamp, UnixMillis};
use crate::key::Key;
use crate::txn::formula::Decline;
use crate::txn::{LockInfo, TxnRow};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The reply to a [`super::TxnCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnReply {
    /// The command took effect, now or in an earlier delivery.
    Done,
    /// Reply to a prewrite.
    Prewritten {
        /// For an async commit, this Region's lower bound on the commit timestamp. 0 if it fell
        /// back to two-phase commit.
        min_commit_ts: Timestamp,
        /// The timestamp of the one-phase commit, or 0 if there was none.
        one_pc_commit_ts: Timestamp,
    },
    /// The command is blocked by these locks, and possibly by more. Nothing was changed.
    Blocked(Vec<LockInfo>),
    /// Reply to a pessimistic lock request, with one entry per key.
    Locked(Vec<LockedKey>),
    /// Reply to a heartbeat, with the lock's current TTL.
    Alive {
        /// See [`LockInfo::ttl_ms`].
        ttl_ms: u64,
    },
    /// Reply to a status check.
    Status(TxnStatus),
    /// Reply to a check of secondaries. If a key was neither locked nor committed, the transaction
    /// is now rolled back: `locks` is empty and `commit_ts` is 0.
    Secondaries {
        /// The locks, if all the keys are locked.
        locks: Vec<LockInfo>,
        /// The commit timestamp if a key has committed, otherwise 0.
        commit_ts: Timestamp,
    },
    /// Reply to [`super::TxnCommand::Ingest`].
    Ingested {
        /// The positions of the rows that must be sent again.
        deferred: Vec<u32>,
        /// Some of the locks on those rows.
        locks: Vec<LockInfo>,
    },
    /// Like [`TxnReply::Prewritten`], for a prewrite with formulas.
    Evaluated {
        min_commit_ts: Timestamp,
        one_pc_commit_ts: Timestamp,
        /// The rows that additions wrote, without commit timestamps.
        sums: Vec<TxnRow>,
    },
    /// A formula yields no write. Nothing was changed, and no other delivery can lock its key.
    Declined(Decline),
    /// Reply to [`super::TxnCommand::Turn`].
    Turn {
        /// If not, older claims are still ahead.
        has_come: bool,
        /// The key that the request last had to wait for.
        waited_for: Option<Key>,
    },
}

/// The result of a pessimistic lock request for one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedKey {
    /// Set only if values were requested.
    pub value: Option<Bytes>,
    /// Set only if values or existence were requested.
    pub exists: bool,
    /// The conflicting commit that was tolerated, or 0 if there was none.
    pub conflict_ts: Timestamp,
    /// The key was not locked, because it does not exist or [`super::TxnCommand::LockFirst`] skipped it.
    pub skipped: bool,
    /// The key was skipped because another transaction has, or may have, locked or changed it.
    pub is_held: bool,
    /// The conflicting lock has expired, so its transaction may be dead.
    pub has_expired: bool,
    /// The value's commit timestamp. Set only if values were requested.
    pub commit_ts: Timestamp,
    /// The value's expiry time. Set only if values were requested.
    pub expires_at: Option<UnixMillis>,
}

impl LockedKey {
    /// Returns the lock's actual `for_update_ts`, given the requested one.
    #[must_use]
    pub fn for_update_ts(&self, asked: Timestamp) -> Timestamp {
        asked.max(self.conflict_ts)
    }
}

/// The result of a status check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnStatus {
    /// Rolled back, by this command or earlier.
    RolledBack {
        action: StatusAction,
    },
    Committed {
        commit_ts: Timestamp,
    },
    /// Still locked.
    Alive {
        /// The primary lock.
        lock: Box<LockInfo>,
        action: StatusAction,
    },
}

/// The action taken by a status check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatusAction {
    None,
    /// The lock had expired and was rolled back.
    ExpiredRolledBack,
    /// There was neither a lock nor a commit record, so a rollback was recorded.
    MissingRolledBack,
    /// The transaction will commit after the caller's timestamp, so the caller may ignore its lock.
    MinCommitTsPushed,
    /// An expired pessimistic primary lock was released without writing a record.
    ExpiredPessimisticRolledBack,
    /// There was no lock, and no rollback was recorded.
    MissingDoNothing,
}
