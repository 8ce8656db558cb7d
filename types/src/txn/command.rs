//! Transaction commands. `reply` has their replies, and `properties` what schedulers and limits need
//! to know about them.
use super::{Mutation, MutationOp, TurnRequest};
use crate::ids::{Term, Timestamp};
use crate::ingest::Piece;
use crate::key::{Key, KeyRange};
use serde::{Deserialize, Serialize};

mod properties;
mod reply;

pub use reply::{LockedKey, StatusAction, TxnReply, TxnStatus};

/// A command that may change locks or commit records. All are idempotent: repeated, late or
/// reordered deliveries never change what an earlier one decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnCommand {
    /// Phase one: locks the keys and writes their values. Returns [`TxnReply::Prewritten`] or
    /// [`TxnReply::Blocked`], and with formulas also [`TxnReply::Evaluated`] or [`TxnReply::Declined`].
    Prewrite(Prewrite),
    /// Phase two: turns the locks into commit records. Returns [`TxnReply::Done`], or fails with
    /// [`super::TxnError::Committed`] if a key has committed at another timestamp.
    Commit {
        /// Must lie inside the Region.
        keys: Vec<Key>,
        start_ts: Timestamp,
        commit_ts: Timestamp,
    },
    /// Rolls back keys even if the transaction is alive. Returns [`TxnReply::Done`], or fails with
    /// [`super::TxnError::Committed`] if it has committed.
    Rollback {
        /// Must lie inside the Region.
        keys: Vec<Key>,
        start_ts: Timestamp,
    },
    /// Rolls back one key if its lock has expired at `current_ts`, or always if that is 0. Returns
    /// [`TxnReply::Done`].
    Cleanup {
        key: Key,
        start_ts: Timestamp,
        /// The oracle's current timestamp.
        current_ts: Timestamp,
    },
    /// Locks keys before the prewrite. Returns [`TxnReply::Locked`].
    PessimisticLock(PessimisticLock),
    /// Releases pessimistic locks, leaving other locks in place. Returns [`TxnReply::Done`].
    PessimisticRollback {
        /// Must lie inside the Region.
        keys: Vec<Key>,
        start_ts: Timestamp,
        /// Locks with a later `for_update_ts` have since been reacquired and are kept.
        for_update_ts: Timestamp,
    },
    /// Keeps the transaction alive. Returns [`TxnReply::Alive`].
    HeartBeat(HeartBeat),
    /// Determines a transaction's status from its primary key. Returns [`TxnReply::Status`].
    CheckTxnStatus(CheckTxnStatus),
    /// Checks whether an async commit has locked all these keys. A key with neither a lock nor a
    /// commit record is rolled back. Returns [`TxnReply::Secondaries`].
    CheckSecondaryLocks {
        /// Must lie inside the Region.
        keys: Vec<Key>,
        start_ts: Timestamp,
    },
    /// Commits or rolls back those keys that the transaction still has locked. Returns
    /// [`TxnReply::Done`].
    ResolveKeys {
        /// Must lie inside the Region.
        keys: Vec<Key>,
        start_ts: Timestamp,
        /// 0 if the transaction was rolled back.
        commit_ts: Timestamp,
    },
    /// Commits or rolls back every lock of these transactions in the range. Returns
    /// [`TxnReply::Done`]. The scheduler splits this into [`TxnCommand::ResolveKeys`] commands.
    ResolveLocks {
        /// Must lie inside the Region.
        range: KeyRange,
        /// Pairs of start timestamp and commit timestamp (0 if rolled back).
        txns: Vec<(Timestamp, Timestamp)>,
    },
    /// Locks and writes part of a larger-than-memory transaction, which can then read it back with
    /// [`crate::ReadCommand::TxnBufferGet`]. Returns [`TxnReply::Prewritten`] or
    /// [`TxnReply::Blocked`].
    Flush {
        /// Must lie inside the Region. Inserts are checked at flush time.
        mutations: Vec<Mutation>,
        primary: Key,
        start_ts: Timestamp,
        /// As in [`Prewrite::lock_ttl_ms`].
        lock_ttl_ms: u64,
        /// Incremented with each flush. A later generation overwrites an earlier one, and a delayed
        /// earlier one has no effect.
        generation: u64,
    },
    /// Replicates the Region's in-memory pessimistic locks and stops keeping new ones in memory,
    /// because the leader is about to step down or give up keys. Returns [`TxnReply::Done`].
    PersistLocks {
        /// The leader's term. The command has no effect in any other term.
        term: Term,
    },
    /// Locks the first keys that exist, are not locked by another transaction and are unchanged
    /// since the snapshot. Skips other keys and never waits. Returns [`TxnReply::Locked`].
    LockFirst {
        /// The keys in order of preference, and how to lock them. If `primary` is empty, the first
        /// key locked becomes the primary.
        lock: PessimisticLock,
        /// Maximum number of keys to lock.
        rows: u32,
        /// Stop once the locked values reach this total size.
        bytes: u64,
    },
    /// Like [`TxnCommand::PessimisticLock`], but other transactions may hold shared locks on the
    /// same keys. The primary must not be among them.
    SharedLock(PessimisticLock),
    /// Writes sorted rows in bulk. Returns [`TxnReply::Ingested`]. It also takes raw rows, and is then
    /// not idempotent. Needs [`crate::version::Feature::BulkData`].
    Ingest(Box<Piece>),
    /// Waits for a turn on busy keys. Returns [`TxnReply::Turn`], or fails with the lock that is in the
    /// way. Needs [`crate::version::Feature::Turns`].
    Turn(TurnRequest),
    /// Commits keys of several transactions that have committed, and skips those that cannot be or do
    /// not ascend. Returns [`TxnReply::Done`]. Needs [`crate::version::Feature::JointCommits`].
    CommitKeys(Vec<KeyCommit>),
}

/// A key that a committed transaction may still have locked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyCommit {
    /// Must lie inside the Region.
    pub key: Key,
    pub start_ts: Timestamp,
    pub commit_ts: Timestamp,
}

/// Phase one of a commit, for the keys of one Region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prewrite {
    /// Must lie inside the Region.
    pub mutations: Vec<Mutation>,
    /// The key that determines the transaction's outcome.
    pub primary: Key,
    pub start_ts: Timestamp,
    /// Measured from the physical part of `start_ts`.
    pub lock_ttl_ms: u64,
    /// Number of keys in the whole transaction.
    pub txn_size: u64,
    /// The latest `for_update_ts` of a pessimistic transaction, or 0 for an optimistic one.
    pub for_update_ts: Timestamp,
    /// Indexes into `mutations`, each with the exact `for_update_ts` that its pessimistic lock must
    /// have. A mismatch means that this is not the lock under which the key was read.
    pub for_update_ts_checks: Vec<(u32, Timestamp)>,
    /// Lower bound on the commit timestamp. As in TiKV, 0 means that the sender cannot retry its
    /// commit at a later timestamp, so readers wait for the transaction instead of pushing it.
    pub min_commit_ts: Timestamp,
    /// Upper bound on the timestamp of an async or one-phase commit, or 0 for no limit.
    pub max_commit_ts: Timestamp,
    /// Enables async commit. In the request with the primary, lists the transaction's other keys.
    pub async_commit: Option<Vec<Key>>,
    /// The request has all the transaction's keys, so commit in one phase if possible.
    pub try_one_pc: bool,
}

impl Prewrite {
    /// Returns whether the leader has to read keys to work out what to write.
    #[must_use]
    pub fn has_formulas(&self) -> bool {
        self.mutations.iter().any(|mutation| matches!(mutation.op, MutationOp::Formula(_)))
    }
}

/// A request to acquire pessimistic locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PessimisticLock {
    /// Keys in this Region. If flagged `true`, an existing key fails the request with
    /// [`super::TxnError::AlreadyExists`].
    pub keys: Vec<(Key, bool)>,
    /// The key that determines the transaction's outcome.
    pub primary: Key,
    pub start_ts: Timestamp,
    /// A commit after this timestamp is a [`super::TxnError::WriteConflict`]. Increases with each
    /// lock request, so that a delayed release cannot remove a newer lock.
    pub for_update_ts: Timestamp,
    /// As in [`Prewrite::lock_ttl_ms`].
    pub lock_ttl_ms: u64,
    /// How long to wait for a conflicting lock. `None` means do not wait.
    pub wait_ms: Option<u64>,
    pub return_values: bool,
    /// Report whether each key exists.
    pub check_existence: bool,
    /// Skip keys that do not exist.
    pub lock_only_if_exists: bool,
    /// Lock a key despite a commit after `for_update_ts`, and report that commit. Does not apply to
    /// keys that are skipped.
    pub allow_conflict: bool,
    /// The timestamp at which the transaction read these keys without locking them, if it did. A
    /// later commit is also a [`super::TxnError::WriteConflict`].
    pub unchanged_since: Option<Timestamp>,
    /// Lower bound on the commit timestamp.
    pub min_commit_ts: Timestamp,
}

/// Keeps a transaction alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartBeat {
    pub primary: Key,
    pub start_ts: Timestamp,
    /// Measured from the physical part of `start_ts`. Never shortens the lock's TTL.
    pub ttl_ms: u64,
    /// Until this time, readers wait for the transaction instead of pushing its `min_commit_ts`.
    /// Never moves the lock's current value back.
    pub readers_wait_until: Timestamp,
}

/// A request to determine a transaction's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckTxnStatus {
    /// The key that determines the transaction's outcome.
    pub primary: Key,
    pub start_ts: Timestamp,
    /// The reader's timestamp. If possible, the transaction is pushed to commit after it. 0 if the
    /// caller is not reading, and [`Timestamp::MAX`] if it is reading the latest value.
    pub caller_start_ts: Timestamp,
    /// The oracle's current timestamp, used to check whether the lock has expired.
    pub current_ts: Timestamp,
    /// Roll back if there is neither a lock nor a record, so that a delayed prewrite fails.
    pub rollback_if_not_exist: bool,
    /// Treat an async commit as a two-phase commit, which can be rolled back once expired.
    pub force_sync_commit: bool,
    /// Whether the lock that prompted this check is pessimistic.
    pub resolving_pessimistic_lock: bool,
    /// Fail with [`super::TxnError::PrimaryMismatch`] if the key's lock has a different primary.
    /// When resolving a prewritten lock, such a pessimistic lock is treated as stale instead.
    pub verify_is_primary: bool,
}

#[cfg(test)]
mod tests;
