//! Resolves blocking locks: determines the outcome of their transactions and removes them.
//!
//! The primary decides the outcome. A request that encounters a lock queries the primary's Region,
//! passing an oracle timestamp as the current time. The query itself rolls back an expired
//! transaction, so that it cannot commit later. An async commit whose coordinator is dead is
//! committed if all its keys are locked. Checking a key whose lock is missing writes a rollback
//! record, so every resolver reaches the same outcome, whenever it checks.
//!
//! A lock that committed within a read's snapshot is resolved before the read continues, rather than
//! read through, so that the row carries its commit timestamp.
use super::core::fate::{
    ReaderAction, Secondaries, StatusVerdict, TxnOutcome, for_reader, is_expired, judge, removal,
    secondaries_of,
};
use super::tell::{at_leaders, expect_done, resolve_keys};
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::{CallOptions, ServiceError};
use crate::memory::Waiting;
use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;
use troupe_types::txn::{
    CheckTxnStatus, LockInfo, LockKind, ReadIsolation, ReadView, TxnCommand, TxnError, TxnReply,
    TxnStatus,
};
use troupe_types::{Code, Key, Timestamp, UnixMillis};

/// A finished transaction with at least this many keys gets a sweep: its locks are resolved a whole
/// Region at a time, in the background.
const MIN_SWEEP_KEYS: u64 = 16;
/// Maximum number of sweeps that a node runs at a time.
const MAX_SWEEPS: usize = 16;
/// Timeout for background work.
pub(super) const BACKGROUND: Duration = Duration::from_secs(20);

/// A read's settings, and what it has learned about locks so far.
#[derive(Clone, Debug)]
pub(super) struct ReadContext {
    view: ReadView,
    /// Omit values from point reads.
    pub(super) keys_only: bool,
    /// Maximum total size of the values of point reads.
    pub(super) room: u64,
    waits: u32,
    /// The read has skipped a lock that may hide a commit.
    pub(super) has_passed_lock: bool,
}

impl ReadContext {
    /// Returns the read timestamp.
    pub(super) fn ts(&self) -> Timestamp {
        self.view.ts
    }

    /// Returns the view to send with a read command.
    pub(super) fn view(&self) -> ReadView {
        self.view.clone()
    }

    /// Ignores the locks of the transaction that started at `start_ts`.
    pub(super) fn bypassing(mut self, start_ts: Timestamp) -> Self {
        self.view.bypass.push(start_ts);
        self
    }

    /// Reads only committed data and never waits for locks.
    pub(super) fn past_locks(mut self) -> Self {
        self.view.isolation = ReadIsolation::ReadCommitted;
        self
    }

    pub(super) fn is_past_locks(&self) -> bool {
        self.view.isolation == ReadIsolation::ReadCommitted
    }

    /// Merges in what another read at the same timestamp has learned.
    pub(super) fn learn(&mut self, other: &Self) {
        other.view.bypass.iter().for_each(|start_ts| self.bypass(*start_ts));
        self.waits = self.waits.max(other.waits);
        self.has_passed_lock |= other.has_passed_lock;
    }

    fn bypass(&mut self, start_ts: Timestamp) {
        if !self.view.bypass.contains(&start_ts) {
            self.view.bypass.push(start_ts);
        }
    }
}

/// Returns an exponential backoff: 1, 2, 4 … 64 milliseconds.
pub(super) fn backoff_delay(waits: u32) -> Duration {
    Duration::from_millis(1 << waits.min(6))
}

fn locked(lock: &LockInfo) -> ServiceError {
    ServiceError::of_txn(TxnError::Locked(Box::new(lock.clone())), &Causes::default())
}

/// Replaces a deadline error with the more useful error that names the blocking `lock`.
pub(super) fn or_locked(error: ServiceError, lock: &LockInfo) -> ServiceError {
    if error.code == Code::DeadlineExceeded { locked(lock) } else { error }
}

impl Inner {
    /// Creates the context for a new read at `ts`.
    pub(super) fn look(&self, ts: Timestamp) -> ReadContext {
        let (view, room) = (ReadView::at(ts), self.parts.read_bytes);
        ReadContext { view, keys_only: false, room, waits: 0, has_passed_lock: false }
    }

    pub(super) fn decided(&self) -> MutexGuard<'_, super::core::decided::Decided> {
        self.txn.decided.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resolves, bypasses or waits for the `locks` that blocked a read, so that it can be retried.
    pub(super) async fn pass(
        self: &Arc<Self>,
        locks: &[LockInfo],
        look: &mut ReadContext,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let _waiting = Self::wait_for_lock(o)?;
        let (mut waits_for, mut handled) = (None, BTreeSet::new());
        for lock in locks {
            if handled.contains(&lock.start_ts) {
                continue;
            }
            let fate =
                self.lock_outcome(lock, look.ts(), o).await.map_err(|e| or_locked(e, lock))?;
            handled.extend(covers_other_locks(lock, fate).then_some(lock.start_ts));
            match for_reader(fate, look.ts()) {
                ReaderAction::Bypass => {
                    look.bypass(lock.start_ts);
                    self.remove_later(group_of(lock, locks), fate);
                }
                ReaderAction::Remove => self.remove_group(&group_of(lock, locks), fate, o).await?,
                ReaderAction::Wait => {
                    self.remove_later(group_of(lock, locks), fate);
                    waits_for = Some(lock);
                }
            }
        }
        let Some(lock) = waits_for else { return Ok(()) };
        self.pause(backoff_delay(look.waits), o.deadline).await;
        look.waits += 1;
        if self.parts.env.now() >= o.deadline {
            return Err(locked(lock));
        }
        Ok(())
    }

    /// Marks the request as waiting for a lock until the returned guard is dropped.
    ///
    /// # Errors
    /// `SERVER_BUSY` if waiting requests hold too much memory.
    pub(super) fn wait_for_lock(o: &CallOptions) -> Result<Waiting, ServiceError> {
        o.memory.wait_for_lock().map_err(|full| Self::error(Code::ServerBusy, full))
    }

    /// Resolves the `locks` that blocked a write. If any belong to live transactions, returns one
    /// that the caller must wait for.
    pub(super) async fn clear<'a>(
        self: &Arc<Self>,
        locks: &'a [LockInfo],
        o: &CallOptions,
    ) -> Result<Option<&'a LockInfo>, ServiceError> {
        let (mut alive, mut handled) = (None, BTreeSet::new());
        for lock in locks {
            if handled.contains(&lock.start_ts) {
                continue;
            }
            let fate = if self.is_certainly_held(lock, o).await {
                TxnOutcome::Alive
            } else {
                // A writer does not read past the lock, so it does not push the holder.
                self.lock_outcome(lock, Timestamp::ZERO, o).await?
            };
            handled.extend(covers_other_locks(lock, fate).then_some(lock.start_ts));
            if removal(lock, fate).is_some() {
                self.remove_group(&group_of(lock, locks), fate, o).await?;
            } else {
                alive = Some(lock);
            }
        }
        Ok(alive)
    }

    /// Returns whether the lock's TTL alone shows that its transaction is alive. This avoids hundreds
    /// of waiters sending status checks to the Store that has to release the lock.
    async fn is_certainly_held(self: &Arc<Self>, lock: &LockInfo, o: &CallOptions) -> bool {
        let end = UnixMillis(lock.start_ts.physical_ms().saturating_add(lock.ttl_ms));
        lock.key == lock.primary
            && self.decided().get(lock.start_ts).is_none()
            && !self.has_ended(end, &at_leaders(o)).await
    }

    /// Returns the state of the lock's transaction. `caller` is the read timestamp, or 0 for a write.
    pub(super) async fn lock_outcome(
        self: &Arc<Self>,
        lock: &LockInfo,
        caller: Timestamp,
        o: &CallOptions,
    ) -> Result<TxnOutcome, ServiceError> {
        if let Some(commit_ts) = self.decided().get(lock.start_ts) {
            return Ok(decided_outcome(commit_ts));
        }
        let now = self.timestamp(&at_leaders(o)).await?;
        self.lock_outcome_at(lock, caller, now, o).await
    }

    /// Like [`Self::lock_outcome`], with `now` as the current time. At [`Timestamp::MAX`] every lock has
    /// expired, which forces an outcome.
    pub(super) async fn lock_outcome_at(
        self: &Arc<Self>,
        lock: &LockInfo,
        caller: Timestamp,
        now: Timestamp,
        o: &CallOptions,
    ) -> Result<TxnOutcome, ServiceError> {
        let o = &at_leaders(o);
        let mut check = CheckTxnStatus {
            primary: lock.primary.clone(),
            start_ts: lock.start_ts,
            caller_start_ts: caller,
            current_ts: now,
            rollback_if_not_exist: false,
            force_sync_commit: false,
            resolving_pessimistic_lock: lock.kind == LockKind::Pessimistic,
            verify_is_primary: true,
        };
        loop {
            let judged = match self.ask_status(&check, o).await? {
                Ok(status) => judge(&status, now),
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
                Err(other) => return Err(ServiceError::of_txn(other, &Causes::default())),
            };
            match judged {
                StatusVerdict::TxnOutcome(fate) => {
                    self.cache_outcome(lock.start_ts, fate);
                    return Ok(fate);
                }
                StatusVerdict::AskSecondaries { keys, min_commit_ts } => {
                    let all = (lock.start_ts, &keys[..], min_commit_ts);
                    match self.ask_secondaries(all, o).await? {
                        Some(fate) => {
                            self.cache_outcome(lock.start_ts, fate);
                            self.finish_async(lock, keys, fate);
                            return Ok(fate);
                        }
                        None => check.force_sync_commit = true,
                    }
                }
            }
        }
    }

    pub(super) fn cache_outcome(&self, start_ts: Timestamp, fate: TxnOutcome) {
        match fate {
            TxnOutcome::Committed(commit_ts) => self.decided().note(start_ts, commit_ts),
            TxnOutcome::RolledBack => self.decided().note(start_ts, Timestamp::ZERO),
            // Not final.
            TxnOutcome::LocksVoid | TxnOutcome::Pushed | TxnOutcome::Alive => {}
        }
    }

    /// Asks the primary's Region for the status of its transaction.
    pub(super) async fn ask_status(
        &self,
        check: &CheckTxnStatus,
        o: &CallOptions,
    ) -> Result<Result<TxnStatus, TxnError>, ServiceError> {
        let command = TxnCommand::CheckTxnStatus(check.clone());
        match self.send_to_key(&check.primary, command, o, &mut Causes::default()).await? {
            Ok(TxnReply::Status(status)) => Ok(Ok(status)),
            Ok(other) => Err(ServiceError::unexpected(&other)),
            Err(error) => Ok(Err(error)),
        }
    }

    /// Decides an async commit from its secondaries. Returns `None` if it fell back to two phases.
    pub(super) async fn ask_secondaries(
        &self,
        (start_ts, keys, min_commit_ts): (Timestamp, &[Key], Timestamp),
        o: &CallOptions,
    ) -> Result<Option<TxnOutcome>, ServiceError> {
        let make = move |keys| TxnCommand::CheckSecondaryLocks { keys, start_ts };
        let mut all = Secondaries::none(min_commit_ts);
        self.send_to_regions(keys, &make, o, |part, answer| {
            let reply = answer.map_err(|e| ServiceError::of_txn(e, &Causes::default()))?;
            let Some((locks, commit_ts)) = secondaries_of(&reply) else {
                return Err(ServiceError::unexpected(&reply));
            };
            all = all.clone().and(part.len(), locks, commit_ts);
            Ok(())
        })
        .await?;
        Ok(match all {
            Secondaries::Locked(commit_ts) => Some(TxnOutcome::Committed(commit_ts)),
            Secondaries::Decided(commit_ts) => Some(decided_outcome(commit_ts)),
            Secondaries::Ordinary => None,
        })
    }

    /// Resolves all locks of a decided async commit in the background.
    fn finish_async(self: &Arc<Self>, lock: &LockInfo, keys: Vec<Key>, fate: TxnOutcome) {
        let commit_ts = match fate {
            TxnOutcome::Committed(commit_ts) => commit_ts,
            TxnOutcome::RolledBack => Timestamp::ZERO,
            TxnOutcome::LocksVoid | TxnOutcome::Pushed | TxnOutcome::Alive => return,
        };
        let mut all = keys;
        all.push(lock.primary.clone());
        let (inner, start_ts) = (self.clone(), lock.start_ts);
        self.spawn(async move {
            let o = inner.background();
            let make = resolve_keys(start_ts, commit_ts);
            if let Err(error) = inner.send_to_regions(&all, &make, &o, |_, _| Ok(())).await {
                tracing::debug!(%error, %start_ts, "failed to resolve a finished transaction's locks");
            }
        });
    }

    /// Resolves `lock` according to the outcome of its transaction.
    pub(super) async fn remove(
        &self,
        lock: &LockInfo,
        fate: TxnOutcome,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let Some(command) = removal(lock, fate) else { return Ok(()) };
        let mut causes = Causes::default();
        match self.tell(&lock.key, command, o, &mut causes).await? {
            super::tell::CommandOutcome::Answer(answer) => match answer {
                Ok(reply) => expect_done(reply),
                Err(error) => Err(ServiceError::of_txn(error, &causes)),
            },
            // The caller retries, and will run into the lock again if it is still there.
            super::tell::CommandOutcome::Moved => Ok(()),
        }
    }

    /// Resolves the locks from [`group_of`]. A large transaction probably has more in their Region,
    /// but the request does not wait for those.
    async fn remove_group(
        self: &Arc<Self>,
        locks: &[LockInfo],
        fate: TxnOutcome,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.resolve_txn(locks, fate, o).await?;
        if locks[0].txn_size >= MIN_SWEEP_KEYS
            && let Some(TxnCommand::ResolveKeys { keys, start_ts, commit_ts }) =
                removal(&locks[0], fate)
        {
            let inner = self.clone();
            self.spawn(async move {
                if let Err(error) = inner.sweep(&keys[0], start_ts, commit_ts).await {
                    tracing::debug!(%error, "failed to resolve a finished transaction's locks");
                }
            });
        }
        Ok(())
    }

    /// Resolves all of a transaction's locks in the Region of `key`, unless that is in progress.
    async fn sweep(
        &self,
        key: &Key,
        start_ts: Timestamp,
        commit_ts: Timestamp,
    ) -> Result<(), ServiceError> {
        let (o, causes) = (&self.background(), &mut Causes::default());
        let region = &self.route_or_wait(key, o, causes).await?.region;
        let sweep = (start_ts, region.id);
        if !self.txn.sweeps.begin(&sweep, (MAX_SWEEPS, BACKGROUND), self.parts.env.now()) {
            return Ok(());
        }
        let (range, txns) = (region.range.clone(), vec![(start_ts, commit_ts)]);
        let result = self.tell(key, TxnCommand::ResolveLocks { range, txns }, o, causes).await;
        self.txn.sweeps.forget(&sweep);
        result.map(drop)
    }

    fn remove_later(self: &Arc<Self>, locks: Vec<LockInfo>, fate: TxnOutcome) {
        if removal(&locks[0], fate).is_none() {
            return;
        }
        let inner = self.clone();
        self.spawn(async move {
            if let Err(error) = inner.remove_group(&locks, fate, &inner.background()).await {
                tracing::debug!(%error, "failed to resolve a finished transaction's lock");
            }
        });
    }

    /// Returns the options for background work.
    pub(super) fn background(&self) -> CallOptions {
        CallOptions {
            deadline: self.parts.env.now().after(BACKGROUND),
            consistency: troupe_types::request::Consistency::Leader,
            tags: troupe_types::TraceTags::NONE,
            memory: self.memory.own_share(),
        }
    }

    /// Creates an error that originates in the coordinator.
    pub(super) fn error(code: Code, detail: impl Into<String>) -> ServiceError {
        ServiceError::new(code, detail, &Causes::default())
    }
}

/// Returns the `locks` that can be resolved together with `lock`. A pessimistic lock is on its own,
/// because it may be void while the rest of its transaction is not.
fn group_of(lock: &LockInfo, locks: &[LockInfo]) -> Vec<LockInfo> {
    if lock.kind == LockKind::Pessimistic {
        return vec![lock.clone()];
    }
    let prewritten = locks.iter().filter(|other| other.kind != LockKind::Pessimistic);
    prewritten.filter(|other| other.start_ts == lock.start_ts).cloned().collect()
}

/// Returns whether handling `lock` also takes care of its transaction's other blocking locks.
fn covers_other_locks(lock: &LockInfo, outcome: TxnOutcome) -> bool {
    removal(lock, outcome).is_none() || lock.kind != LockKind::Pessimistic
}

fn decided_outcome(commit_ts: Timestamp) -> TxnOutcome {
    if commit_ts == Timestamp::ZERO {
        TxnOutcome::RolledBack
    } else {
        TxnOutcome::Committed(commit_ts)
    }
}
