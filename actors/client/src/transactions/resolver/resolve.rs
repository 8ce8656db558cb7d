//! Unblocks reads and writes, and removes the locks of finished transactions.
use super::LockResolver;
use super::core::outcome::{ReaderAction, TxnOutcome, reader_action, resolve_command};
use super::read_context::ReadContext;
use crate::access::Caller;
use crate::routing::{BACKGROUND_TIMEOUT, Causes, CommandOutcome};
use crate::{CallOptions, ServiceError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::observe::waits::trace_wait;
use troupe_types::access::{Level, Need};
use troupe_types::key::keyspace_of;
use troupe_types::txn::{LockInfo, LockKind, TxnCommand, TxnError, TxnReply, TxnResult};
use troupe_types::{Code, Key, Timestamp, UnixMillis};

/// A finished transaction with at least this many keys gets a sweep: its locks are resolved a whole
/// Region at a time, in the background.
pub(crate) const MIN_SWEEP_KEYS: u64 = 16;
/// Maximum number of sweeps that a node runs at a time.
const MAX_SWEEPS: usize = 16;

impl LockResolver {
    /// Resolves, bypasses or waits for the `locks` that blocked a read, so that it can be retried.
    pub(crate) async fn unblock_read(
        self: &Arc<Self>,
        locks: &[LockInfo],
        context: &mut ReadContext,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let is_left = |lock: &&LockInfo| context.leaves(lock) && can_resolve(&options.caller, lock);
        if let Some(lock) = locks.iter().find(is_left) {
            return Err(locked(lock));
        }
        let _waiting = options.wait_for_lock()?;
        let (mut waits_for, mut handled) = (None, BTreeSet::new());
        for lock in locks {
            if handled.contains(&(lock.start_ts, &lock.primary)) {
                continue;
            }
            let outcome = self.outcome_for_read(lock, context, options).await;
            let outcome = outcome.map_err(|error| or_locked(error, lock))?;
            handled.extend(
                covers_other_locks(lock, outcome).then_some((lock.start_ts, &lock.primary)),
            );
            match reader_action(outcome, context.needs_commits_until()) {
                ReaderAction::Bypass => {
                    context.bypass(lock.start_ts);
                    self.resolve_in_background(group_of(lock, locks), outcome);
                }
                ReaderAction::Remove => {
                    self.resolve_group(&group_of(lock, locks), outcome, options).await?
                }
                ReaderAction::Wait => {
                    self.resolve_in_background(group_of(lock, locks), outcome);
                    waits_for = Some(lock);
                }
            }
        }
        let Some(lock) = waits_for else { return Ok(()) };
        if gives_up(context, lock, options) {
            return Err(locked(lock));
        }
        self.pause_for(lock, context.waits, options).await;
        context.waits += 1;
        if self.client.now() >= options.deadline {
            return Err(locked(lock));
        }
        Ok(())
    }

    /// Backs off before the next look at `lock`. Traces show the pause as a wait for its holder.
    pub(crate) async fn pause_for(&self, lock: &LockInfo, waits: u32, options: &CallOptions) {
        let began = self.client.now();
        self.client.back_off(lock_backoff(waits), options.deadline).await;
        trace_wait(&self.client.env, &options.tags, "kv_service", lock.start_ts, began);
    }

    /// Like [`Self::lock_outcome`], but asks about a live transaction again only to wait for it.
    async fn outcome_for_read(
        self: &Arc<Self>,
        lock: &LockInfo,
        context: &ReadContext,
        options: &CallOptions,
    ) -> Result<TxnOutcome, ServiceError> {
        let is_enough = |outcome: &TxnOutcome| {
            *outcome == TxnOutcome::Pushed
                || (*outcome == TxnOutcome::Alive && gives_up(context, lock, options))
        };
        let known = context.live.as_ref().and_then(|live| live.lock().get(&lock.start_ts).copied());
        if let Some(outcome) = known.filter(is_enough) {
            return Ok(outcome);
        }
        let outcome = self.lock_outcome(lock, context.pushes_to(), options).await?;
        if let Some(live) = &context.live
            && is_enough(&outcome)
        {
            live.lock().insert(lock.start_ts, outcome);
        }
        Ok(outcome)
    }

    /// Resolves the `locks` that blocked a write. If any belong to live transactions, returns one
    /// that the caller must wait for.
    pub(crate) async fn unblock_write<'a>(
        self: &Arc<Self>,
        locks: &'a [LockInfo],
        options: &CallOptions,
    ) -> Result<Option<&'a LockInfo>, ServiceError> {
        let (mut alive, mut handled) = (None, BTreeSet::new());
        for lock in locks {
            if handled.contains(&(lock.start_ts, &lock.primary)) {
                continue;
            }
            let outcome = if self.is_certainly_held(lock, options).await {
                TxnOutcome::Alive
            } else {
                // A writer does not read past the lock, so it does not push the holder.
                self.lock_outcome(lock, Timestamp::ZERO, options).await?
            };
            handled.extend(
                covers_other_locks(lock, outcome).then_some((lock.start_ts, &lock.primary)),
            );
            if resolve_command(lock, outcome).is_some() {
                self.resolve_group(&group_of(lock, locks), outcome, options).await?;
            } else {
                alive = Some(lock);
            }
        }
        Ok(alive)
    }

    /// Returns whether the lock's TTL alone shows that its transaction is alive. This avoids hundreds
    /// of waiters sending status checks to the Store that has to release the lock.
    async fn is_certainly_held(&self, lock: &LockInfo, options: &CallOptions) -> bool {
        let end = UnixMillis(lock.start_ts.physical_ms().saturating_add(lock.ttl_ms));
        if lock.key != lock.primary || self.outcomes().get(lock).is_some() {
            return false;
        }
        if self.client.lane.is_held() {
            return self.oracle.cluster_time() < end;
        }
        !self.oracle.has_expired(end, &options.at_leaders()).await
    }

    /// Resolves `lock` according to the outcome of its transaction.
    pub(crate) async fn resolve_lock(
        &self,
        lock: &LockInfo,
        outcome: TxnOutcome,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let Some(command) = resolve_command(lock, outcome) else { return Ok(()) };
        let mut causes = Causes::default();
        match self.client.send_command(&lock.key, command, options, &mut causes).await? {
            CommandOutcome::Answer(result) => match result {
                Ok(reply) => expect_done(reply),
                Err(error) => Err(ServiceError::from_txn(error, &causes)),
            },
            // The caller retries, and will run into the lock again if it is still there.
            CommandOutcome::Moved => Ok(()),
        }
    }

    /// Resolves one group from [`group_by_txn`]. Returns `false` if its transaction is still alive.
    pub(crate) async fn resolve_txn(
        &self,
        locks: &[LockInfo],
        outcome: TxnOutcome,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let first = &locks[0];
        if resolve_command(first, outcome).is_none() {
            return Ok(false);
        }
        if first.kind == LockKind::Pessimistic {
            for lock in locks {
                self.resolve_lock(lock, outcome, options).await?;
            }
            return Ok(true);
        }
        let commit_ts = match outcome {
            TxnOutcome::Committed(commit_ts) => commit_ts,
            TxnOutcome::RolledBack
            | TxnOutcome::LocksVoid
            | TxnOutcome::Pushed
            | TxnOutcome::Alive => Timestamp::ZERO,
        };
        let keys: Vec<Key> = locks.iter().map(|lock| lock.key.clone()).collect();
        let build = resolve_keys(first.start_ts, commit_ts);
        let check = |_: &[Key], result: TxnResult| result.map(drop).map_err(ServiceError::from);
        self.client.send_to_regions(&keys, &build, options, check).await?;
        Ok(true)
    }

    /// Resolves the locks from [`group_of`]. A large transaction probably has more in their Region,
    /// but the request does not wait for those.
    async fn resolve_group(
        self: &Arc<Self>,
        locks: &[LockInfo],
        outcome: TxnOutcome,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.resolve_txn(locks, outcome, options).await?;
        if locks[0].txn_size >= MIN_SWEEP_KEYS
            && let Some(TxnCommand::ResolveKeys { keys, start_ts, commit_ts }) =
                resolve_command(&locks[0], outcome)
        {
            let this = self.clone();
            self.client.spawn(async move {
                if let Err(error) = this.sweep(&keys[0], start_ts, commit_ts).await {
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
        let (options, causes) = (&self.client.background_options(), &mut Causes::default());
        let region = &self.client.route_or_wait(key, options, causes).await?.region;
        let sweep = (start_ts, region.id);
        if !self.sweeps.try_start(&sweep, MAX_SWEEPS, BACKGROUND_TIMEOUT, self.client.now()) {
            return Ok(());
        }
        let (range, txns) = (region.range.clone(), vec![(start_ts, commit_ts)]);
        let command = TxnCommand::ResolveLocks { range, txns };
        let result = self.client.send_command(key, command, options, causes).await;
        self.sweeps.forget(&sweep);
        result.map(drop)
    }

    fn resolve_in_background(self: &Arc<Self>, locks: Vec<LockInfo>, outcome: TxnOutcome) {
        if resolve_command(&locks[0], outcome).is_none() {
            return;
        }
        let this = self.clone();
        self.client.spawn(async move {
            if let Err(error) =
                this.resolve_group(&locks, outcome, &this.client.background_options()).await
            {
                tracing::debug!(%error, "failed to resolve a finished transaction's lock");
            }
        });
    }

    /// Resolves the primary lock of a decided transaction. Best effort: the outcome stands either way.
    pub(crate) async fn resolve_primary(
        &self,
        lock: &LockInfo,
        commit_ts: Timestamp,
        options: &CallOptions,
    ) {
        let (keys, build) = ([lock.primary.clone()], resolve_keys(lock.start_ts, commit_ts));
        if let Err(error) = self.client.send_to_regions(&keys, &build, options, |_, _| Ok(())).await
        {
            tracing::debug!(%error, "failed to resolve a finished transaction's primary lock");
        }
    }

    /// Resolves all locks of a decided async commit in the background.
    pub(super) fn resolve_async_commit(
        self: &Arc<Self>,
        lock: &LockInfo,
        keys: Vec<Key>,
        outcome: TxnOutcome,
    ) {
        let commit_ts = match outcome {
            TxnOutcome::Committed(commit_ts) => commit_ts,
            TxnOutcome::RolledBack => Timestamp::ZERO,
            TxnOutcome::LocksVoid | TxnOutcome::Pushed | TxnOutcome::Alive => return,
        };
        let mut all = keys;
        all.push(lock.primary.clone());
        let (this, start_ts) = (self.clone(), lock.start_ts);
        self.client.spawn(async move {
            let options = this.client.background_options();
            let build = resolve_keys(start_ts, commit_ts);
            if let Err(error) = this.client.send_to_regions(&all, &build, &options, |_, _| Ok(())).await {
                tracing::debug!(%error, %start_ts, "failed to resolve a finished transaction's locks");
            }
        });
    }
}

/// Returns whether a client may resolve `lock` itself. It can address only one keyspace, and
/// transactions that a node coordinates also lock rows in another.
pub(crate) fn can_resolve(caller: &Caller, lock: &LockInfo) -> bool {
    [&lock.key, &lock.primary].into_iter().chain(&lock.secondaries).all(|key| {
        keyspace_of(key) == keyspace_of(&lock.key) && caller.allows(Need::Key(Level::Write, key))
    })
}

/// Returns whether a read leaves `lock` to its client instead of waiting any longer.
fn gives_up(context: &ReadContext, lock: &LockInfo, options: &CallOptions) -> bool {
    context.waits >= context.max_waits && can_resolve(&options.caller, lock)
}

/// Returns an exponential backoff: 1, 2, 4 … 64 milliseconds.
pub(crate) fn lock_backoff(waits: u32) -> Duration {
    Duration::from_millis(1 << waits.min(6))
}

fn locked(lock: &LockInfo) -> ServiceError {
    ServiceError::from(TxnError::Locked(Box::new(lock.clone())))
}

/// Replaces a deadline error with the more useful error that names the blocking `lock`.
pub(crate) fn or_locked(error: ServiceError, lock: &LockInfo) -> ServiceError {
    if error.code == Code::DeadlineExceeded { locked(lock) } else { error }
}

/// Returns the `locks` that can be resolved together with `lock`. A pessimistic lock is on its own,
/// because it may be void while the rest of its transaction is not.
fn group_of(lock: &LockInfo, locks: &[LockInfo]) -> Vec<LockInfo> {
    if lock.kind == LockKind::Pessimistic {
        return vec![lock.clone()];
    }
    let prewritten = locks.iter().filter(|other| other.kind != LockKind::Pessimistic);
    prewritten
        .filter(|other| other.start_ts == lock.start_ts && other.primary == lock.primary)
        .cloned()
        .collect()
}

/// Returns whether handling `lock` also takes care of its transaction's other blocking locks.
fn covers_other_locks(lock: &LockInfo, outcome: TxnOutcome) -> bool {
    resolve_command(lock, outcome).is_none() || lock.kind != LockKind::Pessimistic
}

/// Checks that `reply` is `Done`.
fn expect_done(reply: TxnReply) -> Result<(), ServiceError> {
    match reply {
        TxnReply::Done => Ok(()),
        other @ (TxnReply::Prewritten { .. }
        | TxnReply::Blocked(_)
        | TxnReply::Locked(_)
        | TxnReply::Alive { .. }
        | TxnReply::Ingested { .. }
        | TxnReply::Evaluated { .. }
        | TxnReply::Declined(_)
        | TxnReply::Turn { .. }
        | TxnReply::Status(_)
        | TxnReply::Secondaries { .. }) => Err(ServiceError::unexpected(&other)),
    }
}

/// Returns a builder of commands that commit keys, or roll them back if `commit_ts` is 0.
pub(crate) fn resolve_keys(
    start_ts: Timestamp,
    commit_ts: Timestamp,
) -> impl Fn(Vec<Key>) -> TxnCommand + Send + Sync {
    move |keys| TxnCommand::ResolveKeys { keys, start_ts, commit_ts }
}
