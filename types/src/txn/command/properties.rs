//! The keys, timestamps and sizes of transaction commands.
use super::{CheckTxnStatus, HeartBeat, PessimisticLock, Prewrite, TxnCommand};
use crate::ids::Timestamp;
use crate::key::{ETCD_ROWS, JOB_ROWS, Key, KeyRange, LEASE_ROWS, is_lease_binding};
use crate::pd::homes::Area;
use crate::txn::formula::Effect;
use crate::txn::{Mutation, MutationOp};
use std::time::Duration;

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
            Self::Turn(turn) => turn.keys.iter().collect(),
            Self::CommitKeys(commits) => commits.iter().map(|it| &it.key).collect(),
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
            Self::Turn(turn) => Some(turn.ticket),
            Self::ResolveLocks { .. } | Self::PersistLocks { .. } | Self::CommitKeys(_) => None,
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
            Self::Turn(turn) => Some(Duration::from_millis(turn.wait_ms)),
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
            | Self::CommitKeys(_)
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
            | Self::CommitKeys(_)
            | Self::ResolveLocks { .. }
            | Self::Turn(_)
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
            mutations
                .iter()
                .any(|it| matches!(it.op, MutationOp::CheckNotExists | MutationOp::Formula(_)))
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
            | Self::CommitKeys(_)
            | Self::ResolveLocks { .. }
            | Self::Ingest(_)
            | Self::Turn(_)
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
            Self::CommitKeys(commits) => {
                commits.iter().map(|it| it.commit_ts).max().unwrap_or_default()
            }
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
            | Self::Turn(_)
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
            Self::Turn(_) => "turn",
            Self::CommitKeys(_) => "commit_keys",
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
            MutationOp::Formula(formula)
                if matches!(formula.effect, Effect::Keep | Effect::Delete) =>
            {
                false
            }
            MutationOp::Put { .. } | MutationOp::Formula(_) => {
                Area::split(key).is_none_or(|(_, name)| {
                    ![LEASE_ROWS, ETCD_ROWS, JOB_ROWS].iter().any(|rows| name.starts_with(rows))
                })
            }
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
