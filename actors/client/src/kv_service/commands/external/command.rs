//! Runs the steps of a transaction that a client coordinates. The client sees only locks that it
//! [can resolve](can_resolve); the node deals with the others.
//!
//! An async commit needs more care. Its owner may roll back the primary although all keys are
//! locked, so nobody may conclude from the locks alone that it has committed. Most clients are
//! therefore never shown the secondaries. A client that [recovers](ClientHints::recovers_async_commit)
//! such commits sees them, but never finds them all locked:
//!
//! ```text
//!  CheckTxnStatus(a)      ─► locked, with the secondaries b and c
//!  CheckSecondaryLocks(b) ─► b is locked, so the node checks b and c, commits a and then b
//!                         ◄─ committed at 17
//! ```
use super::{KvService, moved};
use crate::access::Caller;
use crate::routing::{Causes, CommandOutcome};
use crate::transactions::resolver::{can_resolve, decided_outcome, group_by_txn, lock_backoff};
use crate::{CallOptions, ServiceError};
use std::slice::from_ref;
use troupe_types::access::{Level, Need};
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{
    ClientHints, LockInfo, TxnCommand, TxnError, TxnReply, TxnResult, TxnStatus,
};
use troupe_types::{Code, Key, KeyRange, Timestamp};

/// How often a prewrite waits for a lock that its client cannot resolve: about half a second in all.
const MAX_WAITS: u32 = 12;

/// Returns the locks in `result` that the node must deal with before the client sees it.
fn locks_for_node(result: &TxnResult, hints: &ClientHints, caller: &Caller) -> Vec<LockInfo> {
    let recovers = hints.recovers_async_commit;
    let (locks, shows_async) = match result {
        Ok(TxnReply::Blocked(locks)) => (&locks[..], recovers),
        Err(TxnError::Locked(lock)) => (from_ref(&**lock), recovers),
        // Without secondaries, the client would decide without asking again.
        Ok(TxnReply::Status(TxnStatus::Alive { lock, .. })) => {
            (from_ref(&**lock), recovers && !lock.secondaries.is_empty())
        }
        // After a fallback to two phases, the client asks the primary anyway.
        Ok(TxnReply::Secondaries { locks, .. })
            if recovers
                && locks.iter().all(|it| it.use_async_commit && can_resolve(caller, it)) =>
        {
            (&locks[..], false)
        }
        _ => return Vec::new(),
    };
    let is_ours =
        |it: &&LockInfo| (it.use_async_commit && !shows_async) || !can_resolve(caller, it);
    locks.iter().filter(is_ours).cloned().collect()
}

/// Returns whether the sender has given up on the transaction, whatever its time to live.
fn demands_outcome(command: &TxnCommand) -> bool {
    match command {
        TxnCommand::CheckTxnStatus(check) => check.current_ts == Timestamp::MAX,
        other => matches!(other, TxnCommand::CheckSecondaryLocks { .. }),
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
        command: TxnCommand,
        options: &CallOptions,
    ) -> Result<TxnReply, ServiceError> {
        self.hinted_command(command, &ClientHints::default(), options).await
    }

    /// Like [`Self::external_command`], with the client's `hints`.
    pub async fn hinted_command(
        &self,
        mut command: TxnCommand,
        hints: &ClientHints,
        options: &CallOptions,
    ) -> Result<TxnReply, ServiceError> {
        let options = &self.traced(command.name(), &options.at_leaders());
        self.validate(&mut command, options).await?;
        match command {
            TxnCommand::Rollback { keys, start_ts } if !hints.rolls_back_in_order => {
                Box::pin(self.roll_back_own(keys, start_ts, options)).await
            }
            TxnCommand::ResolveKeys { keys, start_ts, commit_ts: Timestamp::ZERO } => {
                Box::pin(self.roll_back_other(keys, start_ts, options)).await
            }
            _ if command.mutations().iter().any(|it| it.op.is_change()) => {
                self.write_unindexed(command, hints, options).await
            }
            _ => self.run_command(&command, hints, options).await,
        }
    }

    pub(super) async fn run_command(
        &self,
        command: &TxnCommand,
        hints: &ClientHints,
        options: &CallOptions,
    ) -> Result<TxnReply, ServiceError> {
        let _waiting = command.lock_wait().map(|_| options.wait_for_lock()).transpose()?;
        let mut causes = Causes::default();
        match self.run_past_locks(command, hints, options, &mut causes).await {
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
        hints: &ClientHints,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<TxnReply, ServiceError> {
        let (anchor, mut waits) = (command.keys()[0], 0);
        loop {
            let CommandOutcome::Answer(result) =
                self.client.send_hinted(anchor, command.clone(), hints, options, causes).await?
            else {
                return Err(moved());
            };
            let locks = locks_for_node(&result, hints, &options.caller);
            if locks.is_empty() {
                return Ok(result?);
            }
            if demands_outcome(command) {
                Box::pin(self.force_lock(&locks[0], options)).await?;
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

    /// Decides the transaction of `lock` at its primary, and resolves the lock.
    async fn force_lock(&self, lock: &LockInfo, options: &CallOptions) -> Result<(), ServiceError> {
        let commit_ts = self.resolver.force_outcome(&lock.primary, lock.start_ts, options).await?;
        self.resolver.resolve_lock(lock, decided_outcome(commit_ts), options).await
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
