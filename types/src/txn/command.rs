//! Transaction commands and their replies.
use super::{LockInfo, Mutation, MutationOp};
use crate::ids::{Term, Timestamp, UnixMillis};
use crate::ingest::Piece;
use crate::key::{
    COORDINATOR_KEYSPACE, ETCD_ROWS, JOB_ROWS, Key, KeyRange, LEASE_ROWS, is_lease_binding, txn_key,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A command that may change locks or commit records. All are idempotent: repeated, late or
/// reordered deliveries never change what an earlier one decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnCommand {
    /// Phase one: locks the keys and writes their values. Returns [`TxnReply::Prewritten`] or
    /// [`TxnReply::Blocked`].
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

/// The reply to a [`TxnCommand`].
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
    /// Reply to [`TxnCommand::Ingest`].
    Ingested {
        /// The positions of the rows that must be sent again.
        deferred: Vec<u32>,
        /// Some of the locks on those rows.
        locks: Vec<LockInfo>,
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
    /// The key was not locked, because it does not exist or [`TxnCommand::LockFirst`] skipped it.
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

impl TxnCommand {
    /// Returns the keys that the command reads or changes. Empty for [`TxnCommand::ResolveLocks`]
    /// and [`TxnCommand::PersistLocks`], whose keys are not known in advance. An ingestion names only
    /// the first key of its [span](Self::span).
    #[must_use]
    pub fn keys(&self) -> Vec<&Key> {
        match self {
            Self::Prewrite(Prewrite { mutations, .. }) | Self::Flush { mutations, .. } => {
                mutations.iter().map(|mutation| &mutation.key).collect()
            }
            Self::Commit { keys, .. }
            | Self::Rollback { keys, .. }
            | Self::PessimisticRollback { keys, .. }
            | Self::CheckSecondaryLocks { keys, .. }
            | Self::ResolveKeys { keys, .. } => keys.iter().collect(),
            Self::Cleanup { key, .. } => vec![key],
            Self::PessimisticLock(lock) | Self::SharedLock(lock) | Self::LockFirst { lock, .. } => {
                lock.keys.iter().map(|(key, _)| key).collect()
            }
            Self::HeartBeat(beat) => vec![&beat.primary],
            Self::CheckTxnStatus(check) => vec![&check.primary],
            Self::Ingest(piece) => vec![&piece.span.start],
            Self::ResolveLocks { .. } | Self::PersistLocks { .. } => Vec::new(),
        }
    }

    /// Returns the range that an ingestion latches.
    #[must_use]
    pub fn span(&self) -> Option<&KeyRange> {
        if let Self::Ingest(piece) = self { Some(&piece.span) } else { None }
    }

    /// Returns the transaction's start timestamp, or `None` if the command affects several.
    #[must_use]
    pub fn start_ts(&self) -> Option<Timestamp> {
        match self {
            Self::Prewrite(Prewrite { start_ts, .. })
            | Self::PessimisticLock(PessimisticLock { start_ts, .. })
            | Self::SharedLock(PessimisticLock { start_ts, .. })
            | Self::LockFirst { lock: PessimisticLock { start_ts, .. }, .. }
            | Self::HeartBeat(HeartBeat { start_ts, .. })
            | Self::CheckTxnStatus(CheckTxnStatus { start_ts, .. })
            | Self::Commit { start_ts, .. }
            | Self::Rollback { start_ts, .. }
            | Self::Cleanup { start_ts, .. }
            | Self::PessimisticRollback { start_ts, .. }
            | Self::CheckSecondaryLocks { start_ts, .. }
            | Self::ResolveKeys { start_ts, .. }
            | Self::Flush { start_ts, .. } => Some(*start_ts),
            Self::Ingest(piece) => Some(piece.terms.attempt_ts),
            Self::ResolveLocks { .. } | Self::PersistLocks { .. } => None,
        }
    }

    /// Returns the mutations of a prewrite or a flush. Other commands have none.
    #[must_use]
    pub fn mutations(&self) -> &[Mutation] {
        match self {
            Self::Prewrite(Prewrite { mutations, .. }) | Self::Flush { mutations, .. } => mutations,
            _ => &[],
        }
    }

    /// Returns the request, if the command acquires pessimistic locks.
    #[must_use]
    pub const fn lock_request(&self) -> Option<&PessimisticLock> {
        match self {
            Self::PessimisticLock(lock) | Self::SharedLock(lock) | Self::LockFirst { lock, .. } => {
                Some(lock)
            }
            _ => None,
        }
    }

    /// Returns how long the command may wait for a conflicting lock, or `None` if it never waits.
    #[must_use]
    pub fn lock_wait(&self) -> Option<Duration> {
        match self {
            Self::PessimisticLock(lock) | Self::SharedLock(lock) => {
                lock.wait_ms.filter(|wait| *wait > 0).map(Duration::from_millis)
            }
            Self::Prewrite(_)
            | Self::LockFirst { .. }
            | Self::Commit { .. }
            | Self::Rollback { .. }
            | Self::Cleanup { .. }
            | Self::PessimisticRollback { .. }
            | Self::HeartBeat(_)
            | Self::CheckTxnStatus(_)
            | Self::CheckSecondaryLocks { .. }
            | Self::ResolveKeys { .. }
            | Self::ResolveLocks { .. }
            | Self::PersistLocks { .. }
            | Self::Ingest(_)
            | Self::Flush { .. } => None,
        }
    }

    /// For a command that acquires locks, returns the timestamp from which it checks for conflicts.
    /// No commit record since then may have been garbage-collected.
    #[must_use]
    pub fn snapshot_ts(&self) -> Option<Timestamp> {
        match self {
            Self::Prewrite(Prewrite { start_ts, .. })
            | Self::Flush { start_ts, .. }
            | Self::PessimisticLock(PessimisticLock { start_ts, .. })
            | Self::SharedLock(PessimisticLock { start_ts, .. })
            | Self::LockFirst { lock: PessimisticLock { start_ts, .. }, .. } => Some(*start_ts),
            Self::Ingest(piece) => (!piece.span.is_raw()).then(|| piece.terms.snapshot_ts()),
            Self::Commit { .. }
            | Self::Rollback { .. }
            | Self::Cleanup { .. }
            | Self::PessimisticRollback { .. }
            | Self::HeartBeat(_)
            | Self::CheckTxnStatus(_)
            | Self::CheckSecondaryLocks { .. }
            | Self::ResolveKeys { .. }
            | Self::ResolveLocks { .. }
            | Self::PersistLocks { .. } => None,
        }
    }

    /// Returns the timestamp at which the command reads without a durable lock, or 0 if it does
    /// not. No later commit may land below it, as that would invalidate the read.
    ///
    /// Pessimistic locks are not durable: they are dropped on expiry and may exist only in memory.
    /// A status check therefore counts as a read at the caller's timestamp, because the caller then
    /// ignores the transaction's other locks even though the pushed primary lock may be lost.
    #[must_use]
    pub fn read_ts(&self) -> Timestamp {
        let checks = |mutations: &[Mutation]| {
            mutations.iter().any(|mutation| mutation.op == MutationOp::CheckNotExists)
        };
        let (reads, ts) = match self {
            Self::Prewrite(Prewrite { mutations, start_ts, for_update_ts, .. }) => {
                (checks(mutations), *start_ts.max(for_update_ts))
            }
            Self::Flush { mutations, start_ts, .. } => (checks(mutations), *start_ts),
            Self::PessimisticLock(lock) | Self::SharedLock(lock) | Self::LockFirst { lock, .. } => {
                let must_be_absent = lock.keys.iter().any(|(_, must_be_absent)| *must_be_absent);
                let reads = lock.return_values || lock.check_existence || must_be_absent;
                (reads, lock.for_update_ts.max(lock.start_ts))
            }
            Self::CheckTxnStatus(check) => (true, check.caller_start_ts),
            Self::Commit { .. }
            | Self::Rollback { .. }
            | Self::Cleanup { .. }
            | Self::PessimisticRollback { .. }
            | Self::HeartBeat(_)
            | Self::CheckSecondaryLocks { .. }
            | Self::ResolveKeys { .. }
            | Self::ResolveLocks { .. }
            | Self::Ingest(_)
            | Self::PersistLocks { .. } => (false, Timestamp::ZERO),
        };
        if reads { ts } else { Timestamp::ZERO }
    }

    /// Returns the largest timestamp that the command may leave in a lock, a record or in memory.
    #[must_use]
    pub fn newest_ts(&self) -> Timestamp {
        // `MAX` is a sentinel for "read the latest" or "all locks have expired". It causes no push.
        let given = |ts: Timestamp| if ts == Timestamp::MAX { Timestamp::ZERO } else { ts };
        let others = match self {
            Self::Prewrite(prewrite) => prewrite.for_update_ts.max(prewrite.min_commit_ts),
            Self::PessimisticLock(lock) | Self::SharedLock(lock) | Self::LockFirst { lock, .. } => {
                lock.for_update_ts.max(lock.min_commit_ts)
            }
            Self::Commit { commit_ts, .. } | Self::ResolveKeys { commit_ts, .. } => *commit_ts,
            Self::CheckTxnStatus(check) => {
                given(check.caller_start_ts).max(given(check.current_ts))
            }
            Self::Rollback { .. }
            | Self::Cleanup { .. }
            | Self::PessimisticRollback { .. }
            | Self::HeartBeat(_)
            | Self::CheckSecondaryLocks { .. }
            | Self::ResolveLocks { .. }
            | Self::Flush { .. }
            | Self::Ingest(_)
            | Self::PersistLocks { .. } => Timestamp::ZERO,
        };
        self.start_ts().unwrap_or_default().max(others)
    }

    /// Returns whether every key is within `range`.
    #[must_use]
    pub fn is_inside(&self, range: &KeyRange) -> bool {
        match self {
            Self::ResolveLocks { range: part, .. } => range.covers(part),
            Self::Ingest(piece) => range.covers(&piece.span),
            _ => self.keys().into_iter().all(|key| range.contains(key)),
        }
    }

    /// Returns the name used in traces.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Prewrite(_) => "prewrite",
            Self::Commit { .. } => "commit",
            Self::Rollback { .. } => "rollback",
            Self::Cleanup { .. } => "cleanup",
            Self::PessimisticLock(_) => "pessimistic_lock",
            Self::SharedLock(_) => "shared_lock",
            Self::LockFirst { .. } => "lock_first",
            Self::PessimisticRollback { .. } => "pessimistic_rollback",
            Self::HeartBeat(_) => "heart_beat",
            Self::CheckTxnStatus(_) => "check_txn_status",
            Self::CheckSecondaryLocks { .. } => "check_secondary_locks",
            Self::ResolveKeys { .. } => "resolve_keys",
            Self::ResolveLocks { .. } => "resolve_locks",
            Self::Flush { .. } => "flush",
            Self::PersistLocks { .. } => "persist_locks",
            Self::Ingest(_) => "ingest",
        }
    }

    /// Returns whether the command stores values, including empty ones, whose keys still use space.
    ///
    /// A Store low on space rejects only such commands, so transactions can still delete and finish.
    /// Updates to lease rows and etcd's rows are exempt; otherwise leases could not be kept alive.
    #[must_use]
    pub fn stores_values(&self) -> bool {
        if matches!(self, Self::Ingest(_)) {
            return true;
        }
        self.mutations().iter().any(|Mutation { key, op, .. }| match op {
            MutationOp::Insert { .. } => true,
            MutationOp::Put { .. } => ![LEASE_ROWS, ETCD_ROWS, JOB_ROWS]
                .iter()
                .any(|rows| key.starts_with(&txn_key(COORDINATOR_KEYSPACE, rows))),
            MutationOp::Delete
            | MutationOp::Lock
            | MutationOp::SharedLock
            | MutationOp::CheckNotExists => false,
        })
    }

    /// Returns whether the command locks a key to delete it because its lease has ended. It then
    /// jumps the lock queue, since candidates to replace a dead leader may lock the key constantly.
    #[must_use]
    pub fn ends_lease(&self) -> bool {
        matches!(self, Self::PessimisticLock(lock) if is_lease_binding(&lock.primary))
    }

    /// Estimates the command's size on the wire and in a Raft entry, for limits.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        const OVERHEAD: usize = 64;
        let keys = self.keys();
        let value_bytes = match self {
            Self::Ingest(piece) => piece.packed.len(),
            _ => self.mutations().iter().map(|it| it.op.value_bytes()).sum(),
        };
        keys.iter().map(|key| key.len() + OVERHEAD).sum::<usize>() + value_bytes + OVERHEAD
    }
}

impl MutationOp {
    /// Returns whether it stores or removes a value.
    #[must_use]
    pub const fn is_change(&self) -> bool {
        match self {
            Self::Put { .. } | Self::Insert { .. } | Self::Delete => true,
            Self::Lock | Self::SharedLock | Self::CheckNotExists => false,
        }
    }

    /// Returns whether it fails if the key exists.
    #[must_use]
    pub const fn requires_absence(&self) -> bool {
        match self {
            Self::Insert { .. } | Self::CheckNotExists => true,
            Self::Put { .. } | Self::Delete | Self::Lock | Self::SharedLock => false,
        }
    }

    /// Returns the length of the value, or 0 if there is none.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Put { value, .. } | Self::Insert { value, .. } => value.len(),
            Self::Delete | Self::Lock | Self::SharedLock | Self::CheckNotExists => 0,
        }
    }
}

#[cfg(test)]
mod tests;
