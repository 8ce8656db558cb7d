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
//! it, or force a final decision (`force_outcome`). If the outcome remains unclear, the client gets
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
use super::Coordinator;
use super::cleanup::Cleanup;
use super::core::plan::{Plan, Protocol};
use super::formulas::Findings;
use super::heartbeat::HeartbeatTarget;
use super::pessimistic::reserve_for_locks;
use super::prewrite::{CommitContext, Prewritten};
use super::transaction::Transaction;
use crate::queries::indexes::CatalogCopy;
use crate::routing::Causes;
use crate::transactions::resolver::committed_at;
use crate::{CallOptions, ServiceError};
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::pd::homes::may_hold;
use troupe_types::txn::session::CommittedBy;
use troupe_types::txn::{Mutation, TxnCommand, TxnError};
use troupe_types::{Code, Key, Timestamp, to_millis};

/// The outcome of a transaction, and the cleanup that it needs.
pub(crate) struct Finished<T = Committed> {
    pub(crate) outcome: Result<T, ServiceError>,
    pub(crate) cleanup: Cleanup,
}

/// When and how a transaction committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) commit_ts: Timestamp,
    pub(crate) by: CommittedBy,
}

/// Everything that a commit writes.
pub(super) struct Writes<'a> {
    /// In key order, and not empty.
    pub(super) mutations: Vec<Mutation>,
    /// The catalog that the index entries follow.
    pub(super) indexes: Arc<CatalogCopy>,
    /// Present if there are formulas among the mutations.
    pub(super) findings: Option<&'a Mutex<Findings>>,
    /// Whether reads must be checked again at the commit timestamp.
    pub(super) must_validate: bool,
}

/// The least time allowed for making a failure final, even if a wait for a lock has used up the deadline.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// Maximum number of commit timestamps to try while readers keep pushing the transaction.
const COMMIT_TRIES: u32 = 8;
/// How long readers wait for a transaction whose commit they have pushed twice, or that must revalidate.
/// Doubles with each attempt, up to `MAX_READERS_WAIT_MS`.
const READERS_WAIT_MS: u64 = 32;
const MAX_READERS_WAIT_MS: u64 = 2_000;

impl Coordinator {
    /// Commits `txn` after its last step. `min_commit_ts` is 0 if `txn` began within this request.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        txn: &Transaction,
        min_commit_ts: Timestamp,
        options: &CallOptions,
    ) -> Finished {
        let options = &options.at_leaders();
        let without_prewrite = |outcome| Finished { outcome, cleanup: Cleanup::all_locks(txn) };
        if !txn.buffer.has_writes() {
            return without_prewrite(self.commit_reads(txn, options).await);
        }
        let is_locked = |key: &Key| txn.locked.contains_key(key);
        let mut mutations = txn.buffer.mutations(&is_locked, txn.locks_early());
        let locks_reads = self.should_lock_reads(txn, options).await;
        if locks_reads {
            let mut guarded = txn.clone();
            let unguarded: Vec<Key> = txn.reads.points().map(|(key, _)| key.clone()).collect();
            unguarded.into_iter().for_each(|key| guarded.buffer.guard(key));
            mutations = guarded.buffer.mutations(&is_locked, txn.locks_early());
        }
        let now = min_commit_ts.max(txn.start_ts).max(txn.for_update_ts);
        let indexes = match self.add_entries(txn, &mut mutations, now, options).await {
            Ok(indexes) => indexes,
            Err(error) => return without_prewrite(Err(error)),
        };
        let must_validate = txn.needs_validation() && !locks_reads;
        let writes = Writes { mutations, indexes, findings: None, must_validate };
        self.commit_writes(txn, writes, now, options).await
    }

    /// Commits `writes` above `now`, the transaction's latest timestamp.
    pub(super) async fn commit_writes(
        self: &Arc<Self>,
        txn: &Transaction,
        Writes { mutations, indexes, findings, must_validate }: Writes<'_>,
        now: Timestamp,
        options: &CallOptions,
    ) -> Finished {
        let plan = Plan::new(mutations, txn.primary.clone()).expect("invariant: there are writes");
        if let Err(error) = reserve_for_locks(&plan.primary, plan.mutations.len(), options) {
            return Finished { outcome: Err(error), cleanup: Cleanup::all_locks(txn) };
        }
        let min_commit_ts = now.max(indexes.catalog.floor).next();
        let context =
            CommitContext { txn, plan: &plan, indexes: &indexes, findings, min_commit_ts };
        let heartbeat = HeartbeatTarget::new(txn, plan.primary.clone(), plan.ttl_ms());
        let commit = pin!(self.commit_plan(context, must_validate, options));
        self.with_heartbeats(heartbeat, commit).await
    }

    /// Commits a read-only transaction.
    ///
    /// A serializable transaction may have read some keys from its snapshot and others later, under
    /// locks. There must be a single timestamp at which all of those reads are valid.
    async fn commit_reads(
        &self,
        txn: &Transaction,
        options: &CallOptions,
    ) -> Result<Committed, ServiceError> {
        let mut commit_ts = txn.start_ts;
        let has_read_later = txn.for_update_ts > txn.start_ts && !planted!(ReadersUnvalidated);
        if txn.is_serializable() && has_read_later {
            commit_ts = self.oracle.timestamp(options).await?;
            self.validate(txn, commit_ts, options).await?;
        }
        Ok(Committed { commit_ts, by: CommittedBy::Nothing })
    }

    /// Returns whether a serializable transaction should lock its reads instead of validating them.
    ///
    /// This pays off within one Region, where everything commits in a single step. Across Regions it
    /// would only make readers of the same key block each other.
    async fn should_lock_reads(&self, txn: &Transaction, options: &CallOptions) -> bool {
        if !txn.is_serializable() || !txn.reads.can_be_locked() || txn.binds_keys() {
            return false;
        }
        let mut keys: Vec<Key> = txn.reads.points().map(|(key, _)| key.clone()).collect();
        keys.extend(txn.buffer.mutations(&|_| false, false).into_iter().map(|m| m.key));
        let all = (0..keys.len()).collect();
        let groups = self.client.group_keys(&keys, all, options, &mut Causes::default()).await;
        groups.is_ok_and(|groups| groups.len() <= 1)
    }

    async fn commit_plan(
        &self,
        context: CommitContext<'_>,
        must_validate: bool,
        options: &CallOptions,
    ) -> Finished {
        let CommitContext { txn, plan, indexes, .. } = context;
        // A value whose TTL is being updated must not have expired. Committing before its expiry
        // guarantees that without validation. A lane settles for the same with conditions, to do without PD.
        let needs_present = txn.has_expiring_condition && !txn.is_in_lane;
        let only_touches = !txn.is_serializable() && !needs_present && !txn.binds_keys();
        let protocol = if (must_validate && !only_touches) || !may_list_keys(plan, indexes) {
            Protocol::TWO_PHASE
        } else {
            // The real number of batches is not known until the prewrite splits the mutations.
            plan.protocol(txn.settings.commit, 1)
        };
        let prewritten = self.prewrite(context, protocol, options).await;
        let start_ts = txn.start_ts;
        let keys = plan.locked_keys();
        match prewritten {
            Prewritten::OnePhase(commit_ts) => {
                self.resolver.outcomes().insert(start_ts, &plan.primary, commit_ts);
                let by = CommittedBy::OnePhase;
                Finished { outcome: Ok(Committed { commit_ts, by }), cleanup: Cleanup::Nothing }
            }
            Prewritten::Async(commit_ts) => {
                self.resolver.outcomes().insert(start_ts, &plan.primary, commit_ts);
                let cleanup = Cleanup::Commit { keys, start_ts, commit_ts };
                Finished { outcome: Ok(Committed { commit_ts, by: CommittedBy::Async }), cleanup }
            }
            Prewritten::Locked => self.commit_primary(context, must_validate, options).await,
            Prewritten::Failed { error, is_certain, may_succeed_late, may_be_locked } => {
                let commits_alone = protocol != Protocol::TWO_PHASE;
                if commits_alone && !is_certain {
                    return self.settle_now(plan, start_ts, error, options).await;
                }
                let mut keys = may_be_locked;
                keys.extend(txn.may_be_locked.iter().cloned());
                // A late duplicate of the prewrite must not commit a transaction reported as failed.
                if commits_alone && may_succeed_late {
                    let deadline = options.deadline.max(self.client.now().after(SETTLE_TIME));
                    let longer = CallOptions { deadline, ..options.clone() };
                    match self.resolver.force_outcome(&plan.primary, start_ts, &longer).await {
                        Ok(Timestamp::ZERO) => {}
                        Ok(commit_ts) => return committed_alone(plan, start_ts, commit_ts),
                        Err(_) => return unsettled(plan, start_ts, error),
                    }
                }
                keys.sort();
                keys.dedup();
                let cleanup = if keys.is_empty() {
                    Cleanup::Nothing
                } else {
                    Cleanup::RollBack { keys, start_ts }
                };
                Finished { outcome: Err(error), cleanup }
            }
        }
    }

    /// Determines the outcome after a prewrite that may have committed the transaction got no reply.
    async fn settle_now(
        &self,
        plan: &Plan,
        start_ts: Timestamp,
        error: ServiceError,
        options: &CallOptions,
    ) -> Finished {
        let keys = plan.locked_keys();
        match self.resolver.force_outcome(&plan.primary, start_ts, options).await {
            // It may have committed so long ago that its record has been collected.
            Ok(Timestamp::ZERO)
                if error.code == Code::SnapshotGone && !planted!(CollectedMeansRolledBack) =>
            {
                let cleanup = Cleanup::RollBack { keys, start_ts };
                Finished { outcome: Err(outcome_unknown(error)), cleanup }
            }
            Ok(Timestamp::ZERO) => {
                Finished { outcome: Err(error), cleanup: Cleanup::RollBack { keys, start_ts } }
            }
            Ok(commit_ts) => committed_alone(plan, start_ts, commit_ts),
            Err(_) => unsettled(plan, start_ts, error),
        }
    }

    /// Runs phase two: fetches a commit timestamp and commits the primary.
    async fn commit_primary(
        &self,
        CommitContext { txn, plan, indexes, .. }: CommitContext<'_>,
        must_validate: bool,
        options: &CallOptions,
    ) -> Finished {
        let start_ts = txn.start_ts;
        let keys = plan.locked_keys();
        let failed = |error| {
            let cleanup = Cleanup::RollBack { keys: keys.clone(), start_ts };
            Finished { outcome: Err(error), cleanup }
        };
        let mut last = None;
        for attempt in 0..COMMIT_TRIES {
            let began = self.client.now();
            let commit_ts = match self.commit_timestamp(txn, indexes, options).await {
                Ok(commit_ts) => commit_ts,
                Err(error) => return failed(error),
            };
            if must_validate && let Err(error) = self.validate(txn, commit_ts, options).await {
                return failed(error);
            }
            let primary = plan.primary.clone();
            let command = TxnCommand::Commit { keys: vec![primary.clone()], start_ts, commit_ts };
            let mut causes = Causes::default();
            let result = self.client.send_to_key(&primary, command, options, &mut causes).await;
            match result.map(|result| committed_at(result, commit_ts)) {
                Ok(Ok(commit_ts)) => {
                    self.resolver.outcomes().insert(start_ts, &primary, commit_ts);
                    let cleanup = Cleanup::Commit { keys, start_ts, commit_ts };
                    let by = CommittedBy::TwoPhase;
                    return Finished { outcome: Ok(Committed { commit_ts, by }), cleanup };
                }
                Ok(Err(error @ TxnError::CommitTsExpired { min_commit_ts, .. })) => {
                    last = Some(ServiceError::from_txn(error, &causes));
                    if must_validate || attempt > 0 {
                        // The wait must cover the heartbeat and the next try, also of a distant node.
                        let needed_ms = 3 * to_millis(self.client.now().since(began));
                        let wait_ms =
                            (READERS_WAIT_MS << attempt).max(needed_ms).min(MAX_READERS_WAIT_MS);
                        let until = Timestamp::compose(min_commit_ts.physical_ms() + wait_ms, 0);
                        // Best effort: without it, readers may delay the next attempt too.
                        let _ = self.make_readers_wait(primary, start_ts, until, options).await;
                    }
                }
                // An earlier attempt may have arrived, so long ago that its outcome is now lost.
                Ok(Err(error @ TxnError::SnapshotGone { .. })) if causes.may_have_arrived() => {
                    let error = outcome_unknown(ServiceError::from_txn(error, &causes));
                    return Finished { outcome: Err(error), cleanup: Cleanup::Nothing };
                }
                Ok(Err(error)) => return failed(ServiceError::from_txn(error, &causes)),
                Err(error) if causes.may_have_arrived() => {
                    let cleanup = Cleanup::Recommit { primary, keys, start_ts, commit_ts };
                    return Finished { outcome: Err(outcome_unknown(error)), cleanup };
                }
                Err(error) => return failed(error),
            }
        }
        let detail = "concurrent reads repeatedly delayed the commit; retry the request";
        failed(last.unwrap_or_else(|| ServiceError::new(Code::CommitTsExpired, detail)))
    }
}

/// Returns whether the primary's lock may name all other keys, as it does in an async commit.
fn may_list_keys(plan: &Plan, copy: &CatalogCopy) -> bool {
    if copy.homes.as_ref().is_none_or(|homes| homes.strict().next().is_none()) {
        return true;
    }
    let holder = copy.home_of(&plan.primary);
    plan.mutations.iter().all(|it| may_hold(holder, copy.home_of(&it.key)))
}

/// Converts `error` to `TXN_OUTCOME_UNKNOWN`, for a transaction that may have committed.
pub(crate) fn outcome_unknown(error: ServiceError) -> ServiceError {
    let detail = format!("the transaction may have committed; last error: {}", error.detail);
    ServiceError { code: Code::TxnOutcomeUnknown, detail, retry_after_ms: None, ..error }
}

/// Builds the result of a transaction that was committed by its prewrites alone.
fn committed_alone(plan: &Plan, start_ts: Timestamp, commit_ts: Timestamp) -> Finished {
    let cleanup = Cleanup::Commit { keys: plan.locked_keys(), start_ts, commit_ts };
    Finished { outcome: Ok(Committed { commit_ts, by: CommittedBy::Async }), cleanup }
}

/// Builds the result of a transaction whose prewrites may still commit it.
fn unsettled(plan: &Plan, start_ts: Timestamp, error: ServiceError) -> Finished {
    let (primary, keys) = (plan.primary.clone(), plan.locked_keys());
    let cleanup = Cleanup::Settle { primary, keys, start_ts };
    Finished { outcome: Err(outcome_unknown(error)), cleanup }
}
