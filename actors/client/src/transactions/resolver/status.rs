//! Determines the outcome of a transaction from its primary and, for an async commit, its secondaries.
use super::LockResolver;
use super::core::outcome::{
    Secondaries, StatusVerdict, TxnOutcome, committed_at, interpret_status, is_expired,
    secondaries_of,
};
use crate::routing::Causes;
use crate::{CallOptions, ServiceError};
use std::sync::Arc;
use troupe_types::txn::{
    CheckTxnStatus, LockInfo, LockKind, TxnCommand, TxnError, TxnReply, TxnStatus,
};
use troupe_types::{Key, Timestamp};

impl LockResolver {
    /// Returns the state of the lock's transaction. `caller` is the read timestamp, or 0 for a write.
    pub(crate) async fn lock_outcome(
        self: &Arc<Self>,
        lock: &LockInfo,
        caller: Timestamp,
        options: &CallOptions,
    ) -> Result<TxnOutcome, ServiceError> {
        if let Some(commit_ts) = self.outcomes().get(lock) {
            return Ok(decided_outcome(commit_ts));
        }
        let Some(now) = self.client.lane.read_ts().await else {
            let now = self.oracle.timestamp(&options.at_leaders()).await?;
            return self.lock_outcome_at(lock, caller, now, options).await;
        };
        // A lane's time stands still without PD. An estimate may end a transaction early, which is safe,
        // but must not push one into the future.
        let estimate = Timestamp::compose(self.oracle.cluster_time().get(), 0);
        if is_expired(lock, estimate) {
            match self.lock_outcome_at(lock, Timestamp::ZERO, estimate, options).await? {
                TxnOutcome::Alive => {}
                ended => return Ok(ended),
            }
        }
        self.lock_outcome_at(lock, caller, now, options).await
    }

    /// Like [`Self::lock_outcome`], with `now` as the current time. At [`Timestamp::MAX`] every lock has
    /// expired, which forces an outcome.
    pub(super) async fn lock_outcome_at(
        self: &Arc<Self>,
        lock: &LockInfo,
        caller: Timestamp,
        now: Timestamp,
        options: &CallOptions,
    ) -> Result<TxnOutcome, ServiceError> {
        let (options, start_ts) = (&options.at_leaders(), lock.start_ts);
        let mut check = CheckTxnStatus {
            primary: lock.primary.clone(),
            start_ts,
            caller_start_ts: caller,
            current_ts: now,
            rollback_if_not_exist: false,
            force_sync_commit: false,
            resolving_pessimistic_lock: lock.kind == LockKind::Pessimistic,
            verify_is_primary: true,
        };
        loop {
            let verdict = match self.check_status(&check, options).await? {
                Ok(status) => interpret_status(&status, now),
                Err(TxnError::TxnNotFound { .. }) if is_expired(lock, now) => {
                    if check.rollback_if_not_exist {
                        // Even a forced rollback left no record, so the primary will never decide.
                        return Ok(TxnOutcome::LocksVoid);
                    }
                    check.rollback_if_not_exist = true;
                    continue;
                }
                // The request that locks the primary may still be in flight.
                Err(TxnError::TxnNotFound { .. }) => return Ok(TxnOutcome::Alive),
                // A stale pessimistic lock from before the transaction changed its primary.
                Err(TxnError::PrimaryMismatch(_)) if lock.kind == LockKind::Pessimistic => {
                    return Ok(TxnOutcome::LocksVoid);
                }
                Err(other) => return Err(ServiceError::from(other)),
            };
            match verdict {
                StatusVerdict::TxnOutcome(outcome) => {
                    self.cache_outcome(lock, outcome);
                    return Ok(outcome);
                }
                StatusVerdict::CheckSecondaries { keys, min_commit_ts } => {
                    match self.check_secondaries(&check, &keys, min_commit_ts, options).await? {
                        Some(outcome) => {
                            self.cache_outcome(lock, outcome);
                            self.resolve_async_commit(lock, keys, outcome);
                            return Ok(outcome);
                        }
                        None => check.force_sync_commit = true,
                    }
                }
            }
        }
    }

    /// Forces a transaction to an outcome. Returns its commit timestamp, or 0 if it is rolled back.
    ///
    /// An async commit is committed once all its keys are locked, so its primary must not simply be
    /// rolled back. A prewrite may turn a pessimistic lock into such a lock at any time, so checking
    /// the lock and rolling it back must be a single command.
    pub(crate) async fn force_outcome(
        &self,
        primary: &Key,
        start_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Timestamp, ServiceError> {
        let mut check = CheckTxnStatus {
            primary: primary.clone(),
            start_ts,
            caller_start_ts: Timestamp::ZERO,
            // Every lock has expired by then, so only the lock of an async commit survives.
            current_ts: Timestamp::MAX,
            rollback_if_not_exist: true,
            force_sync_commit: false,
            resolving_pessimistic_lock: false,
            verify_is_primary: false,
        };
        loop {
            let status = self.check_status(&check, options).await?;
            let lock = match status? {
                TxnStatus::Committed { commit_ts } => return Ok(commit_ts),
                TxnStatus::RolledBack { .. } => return Ok(Timestamp::ZERO),
                TxnStatus::Alive { lock, .. } => lock,
            };
            let (keys, min_commit_ts) = (&lock.secondaries, lock.min_commit_ts);
            match self.check_secondaries(&check, keys, min_commit_ts, options).await? {
                Some(TxnOutcome::Committed(commit_ts)) => return Ok(commit_ts),
                Some(_) => return Ok(Timestamp::ZERO),
                // It fell back to two-phase commit, so the primary alone decides.
                None => check.force_sync_commit = true,
            }
        }
    }

    fn cache_outcome(&self, lock: &LockInfo, outcome: TxnOutcome) {
        match outcome {
            TxnOutcome::Committed(commit_ts) => {
                self.outcomes().insert(lock.start_ts, &lock.primary, commit_ts)
            }
            TxnOutcome::RolledBack => {
                self.outcomes().insert(lock.start_ts, &lock.primary, Timestamp::ZERO)
            }
            // Not final.
            TxnOutcome::LocksVoid | TxnOutcome::Pushed | TxnOutcome::Alive => {}
        }
    }

    /// Asks the primary's Region for the status of its transaction.
    pub(crate) async fn check_status(
        &self,
        check: &CheckTxnStatus,
        options: &CallOptions,
    ) -> Result<Result<TxnStatus, TxnError>, ServiceError> {
        let command = TxnCommand::CheckTxnStatus(check.clone());
        let causes = &mut Causes::default();
        match self.client.send_to_key(&check.primary, command, options, causes).await? {
            Ok(TxnReply::Status(status)) => Ok(Ok(status)),
            Ok(other) => Err(ServiceError::unexpected(&other)),
            Err(error) => Ok(Err(error)),
        }
    }

    /// Decides an async commit from its secondaries. Returns `None` if it fell back to two phases.
    async fn check_secondaries(
        &self,
        check: &CheckTxnStatus,
        keys: &[Key],
        min_commit_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Option<TxnOutcome>, ServiceError> {
        let start_ts = check.start_ts;
        let build = move |keys| TxnCommand::CheckSecondaryLocks { keys, start_ts };
        let mut all = Secondaries::none(min_commit_ts);
        self.client
            .send_to_regions(keys, &build, options, |part, result| {
                let reply = result?;
                let Some((locks, commit_ts)) = secondaries_of(&reply) else {
                    return Err(ServiceError::unexpected(&reply));
                };
                all = all.clone().and(part.len(), locks, commit_ts);
                Ok(())
            })
            .await?;
        Ok(match all {
            // TiKV's clients may still roll back the primary, so the decision counts only once it is stored there.
            Secondaries::Locked(commit_ts) => {
                let commit =
                    TxnCommand::Commit { keys: vec![check.primary.clone()], start_ts, commit_ts };
                let causes = &mut Causes::default();
                let result =
                    self.client.send_to_key(&check.primary, commit, options, causes).await?;
                match committed_at(result, commit_ts) {
                    Ok(commit_ts) => Some(TxnOutcome::Committed(commit_ts)),
                    Err(TxnError::LockNotFound { .. }) => Some(TxnOutcome::RolledBack),
                    Err(other) => return Err(other.into()),
                }
            }
            Secondaries::Decided(commit_ts) => Some(decided_outcome(commit_ts)),
            Secondaries::Ordinary => None,
        })
    }
}

pub(crate) fn decided_outcome(commit_ts: Timestamp) -> TxnOutcome {
    if commit_ts == Timestamp::ZERO {
        TxnOutcome::RolledBack
    } else {
        TxnOutcome::Committed(commit_ts)
    }
}
