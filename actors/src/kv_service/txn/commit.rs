//! The commit protocols.
//!
//! | protocol | commit point | commit timestamp |
//! |---|---|---|
//! | one-phase | the only prewrite is applied | chosen by the Region |
//! | async | the last lock is written | the largest chosen by any Region |
//! | two-phase | the primary's commit is applied | from the oracle, after all prewrites |
//!
//! Before the commit point everything can be rolled back, and a failure means "not applied". Once
//! the deciding request has been sent without a definite reply, only two actions are safe: resend
//! it, or force a final decision (`settle`). If the outcome remains unclear, the client gets
//! `TXN_OUTCOME_UNKNOWN` and the work continues in the background.
//!
//! # External consistency
//!
//! A Region chooses a timestamp above every read it has served, above the transaction's start, and
//! no lower than `min_commit_ts`. That timestamp is at most one above a timestamp already issued by
//! the oracle. So if transaction B begins after A was acknowledged, B starts at or above A's commit
//! timestamp and sees A's writes.
//!
//! An interactive transaction may begin long before it commits, and other transactions may be
//! acknowledged in between. It therefore fetches a fresh timestamp and commits above it, so that it
//! is never ordered before those transactions.
use super::aftermath::Cleanup;
use super::core::plan::{Plan, Protocol};
use super::pessimistic::HEARTBEAT_INTERVAL;
use super::prewrite::Prewritten;
use super::steps::{LOCK_TTL_MS, Transaction, ttl_from};
use super::tell::at_leaders;
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::{CallOptions, ServiceError};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use troupe_types::txn::session::CommittedBy;
use troupe_types::txn::{TxnCommand, TxnError};
use troupe_types::{Code, Key, Moment, Timestamp};

/// The outcome of a commit, and the cleanup that it needs.
pub(crate) struct Ended {
    pub(crate) outcome: Result<Committed, ServiceError>,
    pub(crate) then: Cleanup,
}

/// When and how a transaction committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) commit_ts: Timestamp,
    pub(crate) by: CommittedBy,
}

/// Time allowed for making a failure final before it is reported to the client.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// Maximum number of commit timestamps to try while readers keep pushing the transaction.
const COMMIT_TRIES: u32 = 8;
/// How long readers wait for a transaction that must revalidate because a reader pushed its commit.
/// Doubles with each attempt, up to `MAX_READERS_WAIT_MS`.
const READERS_WAIT_MS: u64 = 32;
const MAX_READERS_WAIT_MS: u64 = 2_000;

/// The primary lock that heartbeats keep alive.
pub(super) struct HeartbeatTarget {
    primary: Key,
    start_ts: Timestamp,
    began: Moment,
    /// The lock's initial TTL.
    ttl_ms: u64,
}

impl HeartbeatTarget {
    pub(super) fn new(txn: &Transaction, primary: Key, ttl_ms: u64) -> Self {
        Self { primary, start_ts: txn.start_ts, began: txn.began, ttl_ms }
    }
}

impl Inner {
    /// Commits `txn` after its last step. `min_commit_ts` is 0 if `txn` began within this request.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        txn: &Transaction,
        min_commit_ts: Timestamp,
        o: &CallOptions,
    ) -> Ended {
        let o = &at_leaders(o);
        let is_locked = |key: &Key| txn.locked.contains_key(key);
        let mut mutations = txn.buffer.mutations(&is_locked, txn.locks_early());
        let has_writes = txn.buffer.has_writes();
        let by_locks = has_writes && self.should_lock_reads(txn, o).await;
        if by_locks {
            let mut guarded = txn.clone();
            let unguarded: Vec<Key> = txn.reads.points().map(|(key, _)| key.clone()).collect();
            unguarded.into_iter().for_each(|key| guarded.buffer.guard(key));
            mutations = guarded.buffer.mutations(&is_locked, txn.locks_early());
        }
        let plan = has_writes.then(|| Plan::new(mutations, txn.primary.clone())).flatten();
        let Some(plan) = plan else {
            return Ended { outcome: self.commit_reads(txn, o).await, then: self.release(txn) };
        };
        if let Err(error) = Self::reserve_for_locks(&plan.primary, plan.mutations.len(), o) {
            return Ended { outcome: Err(error), then: self.release(txn) };
        }
        let pulse = HeartbeatTarget::new(txn, plan.primary.clone(), plan.ttl_ms());
        let must_validate = txn.needs_validation() && !by_locks;
        self.with_heartbeats(pulse, self.commit_plan(txn, &plan, (min_commit_ts, must_validate), o))
            .await
    }

    /// Commits a read-only transaction.
    ///
    /// A serializable transaction may have read some keys from its snapshot and others later, under
    /// locks. There must be a single timestamp at which all of those reads are valid.
    async fn commit_reads(
        self: &Arc<Self>,
        txn: &Transaction,
        o: &CallOptions,
    ) -> Result<Committed, ServiceError> {
        let mut commit_ts = txn.start_ts;
        let has_read_later = txn.for_update_ts > txn.start_ts && !planted!(ReadersUnvalidated);
        if txn.is_serializable() && has_read_later {
            commit_ts = self.timestamp(o).await?;
            self.validate(txn, commit_ts, o).await?;
        }
        Ok(Committed { commit_ts, by: CommittedBy::Nothing })
    }

    /// Runs `work` while sending heartbeats.
    ///
    /// A heartbeat has no effect until the primary is locked, so heartbeats are sent more frequently
    /// until one succeeds.
    pub(super) async fn with_heartbeats<T>(
        self: &Arc<Self>,
        pulse: HeartbeatTarget,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = std::pin::pin!(work);
        let heartbeat_succeeded = Arc::new(AtomicBool::new(false));
        loop {
            let is_extended = heartbeat_succeeded.load(Ordering::Relaxed);
            let pause = if is_extended {
                HEARTBEAT_INTERVAL
            } else {
                Duration::from_millis(pulse.ttl_ms / 3)
            };
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = self.parts.env.spawner.sleep(pause) => {}
            }
            let (inner, primary, start_ts) = (self.clone(), pulse.primary.clone(), pulse.start_ts);
            let ttl_ms = ttl_from(pulse.began, self.parts.env.now(), LOCK_TTL_MS);
            let heartbeat_succeeded = heartbeat_succeeded.clone();
            self.spawn(async move {
                let o = inner.background();
                match inner.extend_lock(primary, start_ts, ttl_ms, &o).await {
                    Ok(()) => heartbeat_succeeded.store(true, Ordering::Relaxed),
                    Err(error) => tracing::debug!(%error, %start_ts, "lock heartbeat failed"),
                }
            });
        }
    }

    /// Returns whether a serializable transaction should lock its reads instead of validating them.
    ///
    /// This pays off within one Region, where everything commits in a single step. Across Regions it
    /// would only make readers of the same key block each other.
    async fn should_lock_reads(&self, txn: &Transaction, o: &CallOptions) -> bool {
        if !txn.is_serializable() || !txn.reads.can_be_locked() || txn.binds_keys() {
            return false;
        }
        let mut keys: Vec<Key> = txn.reads.points().map(|(key, _)| key.clone()).collect();
        keys.extend(txn.buffer.mutations(&|_| false, false).into_iter().map(|m| m.key));
        let all = (0..keys.len()).collect();
        let groups = self.group_keys(&keys, all, o, &mut Causes::default()).await;
        groups.is_ok_and(|groups| groups.len() <= 1)
    }

    async fn commit_plan(
        self: &Arc<Self>,
        txn: &Transaction,
        plan: &Plan,
        (min_commit_ts, must_validate): (Timestamp, bool),
        o: &CallOptions,
    ) -> Ended {
        // A value whose TTL is being updated must not have expired. Committing before its expiry
        // guarantees that without validation.
        let only_touches =
            !txn.is_serializable() && !txn.has_expiring_condition && !txn.binds_keys();
        let protocol = if must_validate && !only_touches {
            Protocol::TWO_PHASE
        } else {
            // The real number of batches is not known until the prewrite splits the mutations.
            plan.protocol(txn.settings.commit, 1)
        };
        let least = min_commit_ts.max(txn.start_ts).max(txn.for_update_ts).next();
        let prewritten = self.prewrite(txn, plan, (protocol, least), o).await;
        let start_ts = txn.start_ts;
        let keys = plan.locked_keys();
        match prewritten {
            Prewritten::OnePhase(commit_ts) => {
                self.decided().note(start_ts, commit_ts);
                let by = CommittedBy::OnePhase;
                Ended { outcome: Ok(Committed { commit_ts, by }), then: Cleanup::Nothing }
            }
            Prewritten::Async(commit_ts) => {
                self.decided().note(start_ts, commit_ts);
                let then = Cleanup::Commit { keys, start_ts, commit_ts };
                Ended { outcome: Ok(Committed { commit_ts, by: CommittedBy::Async }), then }
            }
            Prewritten::Locked => self.commit_primary(txn, plan, must_validate, o).await,
            Prewritten::Failed { error, is_certain, may_be_locked } => {
                let commits_alone = protocol != Protocol::TWO_PHASE;
                if commits_alone && !is_certain {
                    return self.settle_now(plan, start_ts, error, o).await;
                }
                let mut keys = may_be_locked;
                keys.extend(txn.may_be_locked.iter().cloned());
                // A late duplicate of the prewrite must not commit a transaction reported as failed.
                if commits_alone && gave_up_on_lock(txn, &error) {
                    match self.settle(&plan.primary, start_ts, &self.within(SETTLE_TIME, o)).await {
                        Ok(Timestamp::ZERO) => {}
                        Ok(commit_ts) => return committed_alone(plan, start_ts, commit_ts),
                        // Out of time: leave it to the background cleanup.
                        Err(_) => keys.extend(plan.locked_keys()),
                    }
                }
                keys.sort();
                keys.dedup();
                let then = if keys.is_empty() {
                    Cleanup::Nothing
                } else {
                    Cleanup::RollBack { keys, start_ts }
                };
                Ended { outcome: Err(error), then }
            }
        }
    }

    /// Determines the outcome after a prewrite that may have committed the transaction got no reply.
    async fn settle_now(
        self: &Arc<Self>,
        plan: &Plan,
        start_ts: Timestamp,
        error: ServiceError,
        o: &CallOptions,
    ) -> Ended {
        let keys = plan.locked_keys();
        let primary = plan.primary.clone();
        match self.settle(&primary, start_ts, o).await {
            Ok(Timestamp::ZERO) => {
                Ended { outcome: Err(error), then: Cleanup::RollBack { keys, start_ts } }
            }
            Ok(commit_ts) => committed_alone(plan, start_ts, commit_ts),
            Err(_) => {
                let then = Cleanup::Settle { primary, keys, start_ts };
                Ended { outcome: Err(unknown(error)), then }
            }
        }
    }

    /// Runs phase two: fetches a commit timestamp and commits the primary.
    async fn commit_primary(
        self: &Arc<Self>,
        txn: &Transaction,
        plan: &Plan,
        must_validate: bool,
        o: &CallOptions,
    ) -> Ended {
        let start_ts = txn.start_ts;
        let keys = plan.locked_keys();
        let failed = |error| {
            let then = Cleanup::RollBack { keys: keys.clone(), start_ts };
            Ended { outcome: Err(error), then }
        };
        let mut last = None;
        for attempt in 0..COMMIT_TRIES {
            let commit_ts = match self.timestamp(o).await {
                Ok(commit_ts) => commit_ts,
                Err(error) => return failed(error),
            };
            if must_validate && let Err(error) = self.validate(txn, commit_ts, o).await {
                return failed(error);
            }
            let primary = plan.primary.clone();
            let command = TxnCommand::Commit { keys: vec![primary.clone()], start_ts, commit_ts };
            let mut causes = Causes::default();
            match self.send_to_key(&primary, command, o, &mut causes).await {
                Ok(Ok(_)) => {
                    self.decided().note(start_ts, commit_ts);
                    let then = Cleanup::Commit { keys, start_ts, commit_ts };
                    let by = CommittedBy::TwoPhase;
                    return Ended { outcome: Ok(Committed { commit_ts, by }), then };
                }
                Ok(Err(error @ TxnError::CommitTsExpired { min_commit_ts, .. })) => {
                    last = Some(ServiceError::of_txn(error, &causes));
                    if must_validate {
                        let wait_ms = (READERS_WAIT_MS << attempt).min(MAX_READERS_WAIT_MS);
                        let until = Timestamp::compose(min_commit_ts.physical_ms() + wait_ms, 0);
                        // Best effort: without it, readers may delay the next attempt too.
                        let _ = self.make_readers_wait(primary, start_ts, until, o).await;
                    }
                }
                // An earlier attempt may have arrived, so long ago that its outcome is now lost.
                Ok(Err(error @ TxnError::SnapshotGone { .. })) if causes.may_have_arrived() => {
                    let error = unknown(ServiceError::of_txn(error, &causes));
                    return Ended { outcome: Err(error), then: Cleanup::Nothing };
                }
                Ok(Err(error)) => return failed(ServiceError::of_txn(error, &causes)),
                Err(error) if causes.may_have_arrived() => {
                    let then = Cleanup::Recommit { primary, keys, start_ts, commit_ts };
                    return Ended { outcome: Err(unknown(error)), then };
                }
                Err(error) => return failed(error),
            }
        }
        let never = || {
            Self::error(
                Code::CommitTsExpired,
                "other requests kept reading its keys; send the request again",
            )
        };
        failed(last.unwrap_or_else(never))
    }

    /// Returns the cleanup for a transaction that prewrote nothing.
    ///
    /// An unanswered lock request may still arrive. Its lock would be orphaned and would block other
    /// transactions until it expired. In that case a rollback record is written, which either rejects
    /// the late request or shows that the lock's transaction has finished.
    pub(crate) fn release(&self, txn: &Transaction) -> Cleanup {
        if !txn.may_lock_late {
            return self.release_if(txn, |_| true);
        }
        let keys = txn.may_be_locked.iter().cloned().collect();
        Cleanup::RollBack { keys, start_ts: txn.start_ts }
    }

    /// Returns the cleanup that releases the pessimistic locks on the keys selected by `wanted`.
    pub(crate) fn release_if(&self, txn: &Transaction, wanted: impl Fn(&Key) -> bool) -> Cleanup {
        let keys: Vec<Key> = txn.may_be_locked.iter().filter(|key| wanted(key)).cloned().collect();
        if keys.is_empty() {
            return Cleanup::Nothing;
        }
        let (start_ts, for_update_ts) = (txn.start_ts, txn.for_update_ts);
        Cleanup::Release { keys, start_ts, for_update_ts }
    }
}

/// Converts `error` to `TXN_OUTCOME_UNKNOWN`, for a transaction that may have committed.
pub(crate) fn unknown(error: ServiceError) -> ServiceError {
    let detail = format!("the transaction may have committed; last error: {}", error.detail);
    ServiceError { code: Code::TxnOutcomeUnknown, detail, retry_after_ms: None, ..error }
}

/// Builds the result of a transaction that was committed by its prewrites alone.
fn committed_alone(plan: &Plan, start_ts: Timestamp, commit_ts: Timestamp) -> Ended {
    let then = Cleanup::Commit { keys: plan.locked_keys(), start_ts, commit_ts };
    Ended { outcome: Ok(Committed { commit_ts, by: CommittedBy::Async }), then }
}

/// Returns whether a prewrite gave up waiting for locks, which a late duplicate might find gone.
fn gave_up_on_lock(txn: &Transaction, error: &ServiceError) -> bool {
    txn.lock_wait_ms() > 0 && matches!(error.txn.as_deref(), Some(TxnError::Locked(_)))
}
