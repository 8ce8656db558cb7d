//! Runs the steps of a transaction that a client coordinates. The client sees only locks that it
//! [can resolve](can_resolve); the node deals with the others.
use super::{KvService, moved};
use crate::client::kv_service::region_client::{Causes, CommandOutcome};
use crate::client::kv_service::resolver::{
    LockFilter, can_resolve, decided_outcome, group_by_txn, is_expired, lock_backoff,
};
use crate::client::kv_service::{CallOptions, ServiceError};
use troupe_types::access::{Level, Need};
use troupe_types::key::successor;
use troupe_types::txn::command::LockedKey;
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{
    LockInfo, PessimisticLock, TxnCommand, TxnError, TxnReply, TxnResult, TxnStatus,
};
use troupe_types::{Code, Key, KeyRange, Timestamp};

/// How often a prewrite waits for a lock that its client cannot resolve: about half a second in all.
const MAX_WAITS: u32 = 12;

fn locks_in(result: &TxnResult) -> &[LockInfo] {
    match result {
        Ok(TxnReply::Blocked(locks)) => locks,
        Ok(TxnReply::Status(TxnStatus::Alive { lock, .. })) | Err(TxnError::Locked(lock)) => {
            std::slice::from_ref(lock)
        }
        _ => &[],
    }
}

/// Replaces a `result` with a live `lock` that the client must not resolve by one that makes it try again later.
fn without_lock(result: TxnResult, lock: &LockInfo, command: &TxnCommand) -> TxnResult {
    if let Ok(TxnReply::Status(TxnStatus::Alive { action, .. })) = result {
        // A client would decide the outcome of an async commit from the secondaries that it sees.
        let lock = LockInfo {
            primary: lock.key.clone(),
            use_async_commit: false,
            secondaries: Vec::new(),
            ..lock.clone()
        };
        return Ok(TxnReply::Status(TxnStatus::Alive { lock: lock.into(), action }));
    }
    Err(TxnError::WriteConflict {
        start_ts: command.start_ts().unwrap_or_default(),
        conflict_start_ts: lock.start_ts,
        conflict_commit_ts: Timestamp::ZERO,
        key: lock.key.clone(),
        primary: lock.key.clone(),
        reason: if command.lock_request().is_some() {
            ConflictReason::PessimisticRetry
        } else {
            ConflictReason::Optimistic
        },
    })
}

impl KvService {
    /// Runs a command whose keys are all in one Region.
    ///
    /// # Errors
    /// `REGION_NOT_FOUND` if they are not. Only after `OUTCOME_UNKNOWN` may it have committed
    /// anything. A prewrite that was too late leaves its locks.
    pub async fn external_command(
        &self,
        mut command: TxnCommand,
        options: &CallOptions,
    ) -> Result<TxnReply, ServiceError> {
        let options = &self.traced(command.name(), &options.at_leaders());
        self.validate(&mut command, options).await?;
        match command {
            TxnCommand::Rollback { keys, start_ts } => {
                Box::pin(self.roll_back_own(keys, start_ts, options)).await
            }
            TxnCommand::ResolveKeys { keys, start_ts, commit_ts: Timestamp::ZERO } => {
                Box::pin(self.roll_back_other(keys, start_ts, options)).await
            }
            _ if command.mutations().iter().any(|it| it.op.is_change()) => {
                self.write_unindexed(command, options).await
            }
            _ => self.run_command(&command, options).await,
        }
    }

    pub(super) async fn run_command(
        &self,
        command: &TxnCommand,
        options: &CallOptions,
    ) -> Result<TxnReply, ServiceError> {
        let _waiting = command.lock_wait().map(|_| options.wait_for_lock()).transpose()?;
        let mut causes = Causes::default();
        match self.run_past_locks(command, options, &mut causes).await {
            // The attempt whose reply was lost may still succeed.
            Err(_) | Ok(TxnReply::Blocked(_)) if causes.may_have_arrived() => {
                Err(ServiceError::with_causes(
                    Code::OutcomeUnknown,
                    "the command was sent, but its reply was lost",
                    &causes,
                ))
            }
            Err(error) => Err(options.caller.censor(error)),
            Ok(TxnReply::Secondaries { mut locks, commit_ts }) => {
                options.caller.hide(locks.iter_mut().flat_map(LockInfo::keys_mut));
                Ok(TxnReply::Secondaries { locks, commit_ts })
            }
            Ok(reply) => Ok(reply),
        }
    }

    async fn run_past_locks(
        &self,
        command: &TxnCommand,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<TxnReply, ServiceError> {
        let (anchor, mut waits) = (command.keys()[0], 0);
        loop {
            let CommandOutcome::Answer(result) =
                self.client.send_command(anchor, command.clone(), options, causes).await?
            else {
                return Err(moved());
            };
            // Not all clients can recover an async commit.
            let is_ours =
                |lock: &&LockInfo| lock.use_async_commit || !can_resolve(&options.caller, lock);
            let locks = Vec::from_iter(locks_in(&result).iter().filter(is_ours).cloned());
            if locks.is_empty() {
                return Ok(result?);
            }
            if matches!(command, TxnCommand::CheckTxnStatus(check) if check.current_ts == Timestamp::MAX)
            {
                let commit_ts = Box::pin(self.resolver.force_outcome(
                    &locks[0].primary,
                    locks[0].start_ts,
                    options,
                ))
                .await?;
                Box::pin(self.resolver.resolve_lock(
                    &locks[0],
                    decided_outcome(commit_ts),
                    options,
                ))
                .await?;
            } else if let Some(lock) =
                Box::pin(self.resolver.unblock_write(&locks, options)).await?
            {
                let is_status = matches!(result, Ok(TxnReply::Status(_)));
                if !is_status && locks.iter().all(|lock| can_resolve(&options.caller, lock)) {
                    return Ok(result?);
                }
                if waits == MAX_WAITS || !matches!(result, Ok(TxnReply::Blocked(_))) {
                    return Ok(without_lock(result, lock, command)?);
                }
                self.client.back_off(lock_backoff(waits), options.deadline).await;
                waits += 1;
            }
        }
    }

    /// Acquires pessimistic locks. Their values are read afterwards, within the memory
    /// limit, so an error may leave the keys locked.
    pub async fn external_lock(
        &self,
        mut lock: PessimisticLock,
        is_shared: bool,
        options: &CallOptions,
    ) -> Result<Vec<LockedKey>, ServiceError> {
        let reads_later = lock.return_values;
        if reads_later {
            (lock.return_values, lock.check_existence) = (false, true);
        }
        let (keys, ts) =
            (Vec::from_iter(lock.keys.iter().map(|it| it.0.clone())), lock.for_update_ts);
        let command = if is_shared { TxnCommand::SharedLock } else { TxnCommand::PessimisticLock };
        let mut locked = match self.external_command(command(lock), options).await {
            Ok(TxnReply::Locked(locked)) => locked,
            Ok(other) => return Err(ServiceError::unexpected(&other)),
            Err(error) => {
                if let Some(lock) = error.lock().filter(|lock| is_expired(lock, ts)) {
                    // Best effort: the client retries either way.
                    let _ = Box::pin(self.resolve_sharers(lock, options)).await;
                }
                return Err(error);
            }
        };
        if reads_later {
            let ts = locked.iter().fold(ts, |ts, key| key.for_update_ts(ts));
            let rows = self
                .reader
                .read_rows(&keys, &self.reader.context(ts).read_committed(), &options.at_leaders())
                .await?;
            locked
                .iter_mut()
                .zip(rows)
                .filter(|(key, _)| key.exists)
                .for_each(|(key, row)| key.value = row.map(|it| it.value));
        }
        Ok(locked)
    }

    /// Resolves the other dead holders of the key of `lock`. The client would wait for each in turn.
    async fn resolve_sharers(
        &self,
        lock: &LockInfo,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let range = KeyRange::new(lock.key.clone(), successor(&lock.key));
        let filter = LockFilter { max_ts: None, except: Some(lock.start_ts) };
        let (sharers, _) = self.resolver.list_locks(range, filter, 1, options).await?;
        self.resolver.unblock_write(&sharers, options).await.map(drop)
    }

    /// Finds the locks in `range` up to `max_ts`, and runs the command that `build` returns for each
    /// transaction and some of its keys. The commands must be safe to repeat.
    pub async fn external_sweep(
        &self,
        range: KeyRange,
        max_ts: Timestamp,
        build: &dyn Fn(Timestamp, Vec<Key>) -> Option<TxnCommand>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        options.caller.check(Need::AnyKey(Level::Write))?;
        let mut left = Some(range);
        while let Some(range) = left {
            let (locks, rest) = self.resolvable_locks(range, max_ts, options).await?;
            for group in group_by_txn(locks) {
                if let Some(command) =
                    build(group[0].start_ts, group.into_iter().map(|it| it.key).collect())
                {
                    self.external_command(command, options).await?;
                }
            }
            left = rest;
        }
        Ok(())
    }
}
