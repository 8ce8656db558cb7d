//! Derives a transaction's outcome from its primary, and decides how to handle its locks.
use troupe_types::txn::command::StatusAction;
use troupe_types::txn::{
    LockInfo, LockKind, TxnCommand, TxnError, TxnReply, TxnResult, TxnStatus, has_expired,
};
use troupe_types::{Key, Timestamp};

/// The state of the transaction that holds a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnOutcome {
    Committed(Timestamp),
    /// Permanently rolled back.
    RolledBack,
    /// Its pessimistic locks are void, but it may still continue without them.
    LocksVoid,
    /// Alive, but will commit above the timestamp of the reader that checked it.
    Pushed,
    Alive,
}

/// What to do after a status check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StatusVerdict {
    /// The status is conclusive.
    TxnOutcome(TxnOutcome),
    /// The coordinator of an async commit is dead. The transaction is committed if all of `keys` are
    /// locked.
    CheckSecondaries {
        /// All keys but the primary.
        keys: Vec<Key>,
        /// The primary lock's [`LockInfo::min_commit_ts`].
        min_commit_ts: Timestamp,
    },
}

/// Returns whether `lock` has expired at `now`.
#[must_use]
pub const fn is_expired(lock: &LockInfo, now: Timestamp) -> bool {
    has_expired(lock.start_ts, lock.ttl_ms, now)
}

/// Interprets the result of a status check made at `now`.
#[must_use]
pub fn interpret_status(status: &TxnStatus, now: Timestamp) -> StatusVerdict {
    match status {
        TxnStatus::Committed { commit_ts } => {
            StatusVerdict::TxnOutcome(TxnOutcome::Committed(*commit_ts))
        }
        TxnStatus::RolledBack { action } => StatusVerdict::TxnOutcome(match action {
            StatusAction::ExpiredPessimisticRolledBack | StatusAction::MissingDoNothing => {
                TxnOutcome::LocksVoid
            }
            StatusAction::None
            | StatusAction::ExpiredRolledBack
            | StatusAction::MissingRolledBack
            | StatusAction::MinCommitTsPushed => TxnOutcome::RolledBack,
        }),
        TxnStatus::Alive { lock, .. } if lock.use_async_commit && is_expired(lock, now) => {
            StatusVerdict::CheckSecondaries {
                keys: lock.secondaries.clone(),
                min_commit_ts: lock.min_commit_ts,
            }
        }
        TxnStatus::Alive { action: StatusAction::MinCommitTsPushed, .. } => {
            StatusVerdict::TxnOutcome(TxnOutcome::Pushed)
        }
        TxnStatus::Alive { .. } => StatusVerdict::TxnOutcome(TxnOutcome::Alive),
    }
}

/// The state of an async commit's secondaries, accumulated Region by Region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Secondaries {
    /// All keys checked so far are locked. The commit timestamp is at least this.
    Locked(Timestamp),
    /// The commit timestamp, or 0 if the transaction was rolled back.
    Decided(Timestamp),
    /// A lock uses ordinary two-phase commit, so the primary alone decides.
    Ordinary,
}

impl Secondaries {
    /// Returns the state before any reply.
    #[must_use]
    pub fn none(min_commit_ts: Timestamp) -> Self {
        Self::Locked(min_commit_ts)
    }

    /// Folds in one Region's reply about `key_count` keys.
    #[must_use]
    pub fn and(self, key_count: usize, locks: &[LockInfo], commit_ts: Timestamp) -> Self {
        match self {
            Self::Locked(min_commit_ts) => {
                if commit_ts > Timestamp::ZERO || locks.len() < key_count {
                    Self::Decided(commit_ts)
                } else if locks.iter().any(|lock| !lock.use_async_commit) {
                    Self::Ordinary
                } else {
                    let latest = locks.iter().map(|lock| lock.min_commit_ts).max();
                    Self::Locked(min_commit_ts.max(latest.unwrap_or_default()))
                }
            }
            // A missing lock overrides the other locks, and a commit record overrides everything.
            Self::Ordinary if commit_ts > Timestamp::ZERO || locks.len() < key_count => {
                Self::Decided(commit_ts)
            }
            Self::Decided(known) => Self::Decided(known.max(commit_ts)),
            Self::Ordinary => Self::Ordinary,
        }
    }
}

/// Returns the commit timestamp, given the `result` of a commit at `asked`. A resolver may already have committed it.
pub fn committed_at(result: TxnResult, asked: Timestamp) -> Result<Timestamp, TxnError> {
    match result {
        Err(TxnError::Committed { commit_ts, .. }) => Ok(commit_ts),
        result => result.map(|_| asked),
    }
}

/// Returns the command that resolves `lock`, or `None` if its transaction is still alive.
#[must_use]
pub fn resolve_command(lock: &LockInfo, outcome: TxnOutcome) -> Option<TxnCommand> {
    let keys = vec![lock.key.clone()];
    let start_ts = lock.start_ts;
    let is_pessimistic = lock.kind == LockKind::Pessimistic;
    let commit_ts = match outcome {
        TxnOutcome::Alive | TxnOutcome::Pushed => return None,
        // Only pessimistic locks may be removed without a commit or rollback record.
        TxnOutcome::LocksVoid if !is_pessimistic => return None,
        TxnOutcome::Committed(commit_ts) => commit_ts,
        TxnOutcome::RolledBack | TxnOutcome::LocksVoid => Timestamp::ZERO,
    };
    Some(if is_pessimistic {
        // If the transaction committed, this lock came from a late lock request and holds no data.
        let for_update_ts = lock.for_update_ts;
        TxnCommand::PessimisticRollback { keys, start_ts, for_update_ts }
    } else {
        TxnCommand::ResolveKeys { keys, start_ts, commit_ts }
    })
}

/// How a read handles a lock that blocks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReaderAction {
    /// Ignore the lock. If its transaction has finished, resolve it in the background.
    Bypass,
    /// Resolve the lock and read again: its value belongs to the snapshot.
    Remove,
    Wait,
}

/// Returns how a read at `ts` handles a lock whose transaction is in state `outcome`.
#[must_use]
pub fn reader_action(outcome: TxnOutcome, ts: Timestamp) -> ReaderAction {
    match outcome {
        // A later commit is not part of the snapshot. A read at `MAX` includes every commit.
        TxnOutcome::Committed(commit_ts) if commit_ts > ts => ReaderAction::Bypass,
        TxnOutcome::Committed(_) => ReaderAction::Remove,
        TxnOutcome::RolledBack | TxnOutcome::Pushed => ReaderAction::Bypass,
        // Readers ignore pessimistic locks, so a lock that blocked this read may just have been
        // converted to a prewrite lock.
        TxnOutcome::LocksVoid | TxnOutcome::Alive => ReaderAction::Wait,
    }
}

/// Unpacks the reply to a check of secondaries. Returns `None` for any other reply.
#[must_use]
pub fn secondaries_of(reply: &TxnReply) -> Option<(&[LockInfo], Timestamp)> {
    match reply {
        TxnReply::Secondaries { locks, commit_ts } => Some((locks, *commit_ts)),
        TxnReply::Done
        | TxnReply::Prewritten { .. }
        | TxnReply::Blocked(_)
        | TxnReply::Locked(_)
        | TxnReply::Alive { .. }
        | TxnReply::Ingested { .. }
        | TxnReply::Evaluated { .. }
        | TxnReply::Declined(_)
        | TxnReply::Turn { .. }
        | TxnReply::Status(_) => None,
    }
}
