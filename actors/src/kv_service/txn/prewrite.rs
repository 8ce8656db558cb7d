//! Phase one of a commit: prewrites the mutations in all Regions concurrently.
use super::core::plan::{self, Plan, Protocol};
use super::resolve::{backoff_delay, or_locked};
use super::session::is_session_key;
use super::steps::Transaction;
use super::tell::{CommandOutcome, at_leaders};
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::core::rounds::MAX_CONCURRENT_COMMANDS;
use crate::kv_service::{CallOptions, ServiceError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::txn::{LockInfo, Mutation, Prewrite, TxnCommand, TxnError, TxnReply};
use troupe_types::{Code, Key, Timestamp};

/// Number of `MaxTimestampNotSynced` rejections after which the commit falls back to two phases.
const MAX_UNSYNCED_REJECTIONS: u32 = 6;

/// The outcome of phase one.
#[derive(Debug)]
pub(super) enum Prewritten {
    OnePhase(Timestamp),
    /// All keys are locked, and the transaction commits asynchronously at this timestamp.
    Async(Timestamp),
    Locked,
    Failed {
        error: ServiceError,
        /// A key was definitely rejected and no request for it is in flight, so the full set of locks
        /// can never exist.
        is_certain: bool,
        may_be_locked: Vec<Key>,
    },
}

/// The mutations sent in one command.
struct Batch {
    mutations: Vec<Mutation>,
    /// An earlier attempt may still arrive.
    is_unsure: bool,
}

enum BatchEnd {
    Done {
        min_commit_ts: Timestamp,
        one_pc: Timestamp,
    },
    Moved,
    /// A new leader has not yet synced its maximum read timestamp.
    Unsynced,
    Failed(ServiceError),
}

/// State shared by all batches.
struct Phase<'a> {
    txn: &'a Transaction,
    plan: &'a Plan,
    min_commit_ts: Timestamp,
}

impl Inner {
    pub(super) async fn prewrite(
        self: &Arc<Self>,
        txn: &Transaction,
        plan: &Plan,
        (mut protocol, min_commit_ts): (Protocol, Timestamp),
        o: &CallOptions,
    ) -> Prewritten {
        let o = &at_leaders(o);
        let phase = Phase { txn, plan, min_commit_ts };
        let mut batches = match self.batches(plan, plan.mutations.clone(), false, o).await {
            Ok(batches) => batches,
            Err(error) => {
                return Prewritten::Failed { error, is_certain: true, may_be_locked: Vec::new() };
            }
        };
        protocol.one_phase &= batches.len() == 1;
        let is_alone = batches.len() == 1;
        if batches.len() > MAX_CONCURRENT_COMMANDS {
            // Heartbeats can keep the transaction alive only once its primary is locked.
            let has_primary = |batch: &Batch| batch.mutations.iter().any(|m| m.key == plan.primary);
            batches.swap(0, batches.iter().position(has_primary).unwrap_or(0));
        }
        let mut latest = Timestamp::ZERO;
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < MAX_CONCURRENT_COMMANDS
                && let Some(batch) = batches.pop_front()
            {
                running.push(self.prewrite_batch(&phase, batch, (protocol, is_alone), o));
            }
            let Some((batch, end)) = running.next().await else { break };
            match end {
                BatchEnd::Done { one_pc, .. } if one_pc > Timestamp::ZERO => {
                    return Prewritten::OnePhase(one_pc);
                }
                BatchEnd::Done { min_commit_ts, .. } => {
                    protocol.one_phase = false;
                    if min_commit_ts == Timestamp::ZERO {
                        protocol.asynchronous = false;
                    }
                    latest = latest.max(min_commit_ts);
                }
                BatchEnd::Unsynced => {
                    protocol = Protocol::TWO_PHASE;
                    batches.push_back(batch);
                }
                BatchEnd::Moved if batch.is_unsure && protocol.one_phase => {
                    // It may already have committed, so it must not be split up and retried.
                    let error = Self::error(
                        Code::TxnRolledBack,
                        "the transaction was rolled back because a Region moved; begin again",
                    );
                    return Self::gave_up(plan, error, false, is_alone);
                }
                BatchEnd::Moved => {
                    let is_unsure = batch.is_unsure;
                    match self.batches(plan, batch.mutations, is_unsure, o).await {
                        Ok(cut) => {
                            protocol.one_phase &= cut.len() == 1;
                            batches.extend(cut);
                        }
                        Err(error) => return Self::gave_up(plan, error, !is_unsure, false),
                    }
                }
                BatchEnd::Failed(error) => {
                    let is_certain = !batch.is_unsure;
                    return Self::gave_up(plan, error, is_certain, is_alone && is_certain);
                }
            }
        }
        if protocol.asynchronous { Prewritten::Async(latest) } else { Prewritten::Locked }
    }

    fn gave_up(plan: &Plan, error: ServiceError, is_certain: bool, is_clean: bool) -> Prewritten {
        let may_be_locked = if is_clean { Vec::new() } else { plan.locked_keys() };
        Prewritten::Failed { error, is_certain, may_be_locked }
    }

    /// Splits `mutations` into per-Region batches of bounded size.
    async fn batches(
        &self,
        plan: &Plan,
        mutations: Vec<Mutation>,
        is_unsure: bool,
        o: &CallOptions,
    ) -> Result<VecDeque<Batch>, ServiceError> {
        let keys: Vec<Key> = mutations.iter().map(|mutation| mutation.key.clone()).collect();
        let all = (0..keys.len()).collect();
        let groups = self.group_keys(&keys, all, o, &mut Causes::default()).await?;
        let parts = groups.into_iter().flat_map(|group| {
            plan::cut(group.into_iter().map(|i| mutations[i].clone()).collect(), &plan.primary)
        });
        Ok(parts.map(|mutations| Batch { mutations, is_unsure }).collect())
    }

    async fn prewrite_batch(
        self: &Arc<Self>,
        phase: &Phase<'_>,
        mut batch: Batch,
        (protocol, is_alone): (Protocol, bool),
        o: &CallOptions,
    ) -> (Batch, BatchEnd) {
        let quick = protocol != Protocol::TWO_PHASE && !batch.is_unsure;
        let mut causes = if quick {
            Causes::with_sync_retries(MAX_UNSYNCED_REJECTIONS)
        } else {
            Causes::default()
        };
        let began = self.parts.env.now();
        let (mut waits, mut blocking_lock) = (0, None);
        loop {
            let command = self.prewrite_command(phase, &batch.mutations, protocol);
            let anchor = batch.mutations[0].key.clone();
            let told = self.tell(&anchor, command, o, &mut causes).await;
            batch.is_unsure |= causes.may_have_arrived();
            let blocked = match told {
                Ok(CommandOutcome::Answer(Ok(TxnReply::Prewritten {
                    min_commit_ts,
                    one_pc_commit_ts,
                }))) => {
                    return (batch, BatchEnd::Done { min_commit_ts, one_pc: one_pc_commit_ts });
                }
                Ok(CommandOutcome::Answer(Ok(TxnReply::Blocked(locks)))) => locks,
                Ok(CommandOutcome::Answer(Err(TxnError::Locked(lock)))) => vec![*lock],
                Ok(CommandOutcome::Answer(Ok(other))) => {
                    return (batch, BatchEnd::Failed(ServiceError::unexpected(&other)));
                }
                Ok(CommandOutcome::Answer(Err(error))) => {
                    let error = ServiceError::of_txn(as_insert(error), &causes);
                    return (batch, BatchEnd::Failed(error));
                }
                Ok(CommandOutcome::Moved) => return (batch, BatchEnd::Moved),
                Err(_) if causes.sync_retries_exhausted() && !batch.is_unsure => {
                    return (batch, BatchEnd::Unsynced);
                }
                // An earlier attempt may still arrive, so the protocol must not change.
                Err(_) if causes.sync_retries_exhausted() => {
                    causes = Causes::default();
                    continue;
                }
                Err(error) => {
                    let error = match &blocking_lock {
                        Some(lock) => or_locked(error, lock),
                        None => error,
                    };
                    return (batch, BatchEnd::Failed(error));
                }
            };
            blocking_lock = blocked.first().cloned();
            if let Err(error) = self.wait_for(phase, &blocked, (began, waits, is_alone), o).await {
                return (batch, BatchEnd::Failed(error));
            }
            waits += 1;
        }
    }

    /// Resolves `locks`, and backs off if any belong to live transactions.
    async fn wait_for(
        self: &Arc<Self>,
        phase: &Phase<'_>,
        locks: &[LockInfo],
        (began, waits, is_alone): (troupe_types::Moment, u32, bool),
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let (txn, _waiting) = (phase.txn, Self::wait_for_lock(o)?);
        let cleared = self.clear(locks, o).await;
        let cleared = cleared.map_err(|error| match locks.first() {
            Some(lock) => or_locked(error, lock),
            None => error,
        });
        let Some(alive) = cleared? else { return Ok(()) };
        let holds_locks = !is_alone || !txn.may_be_locked.is_empty();
        let wait_limit_ms =
            plan::wait_limit_ms(txn.start_ts, alive.start_ts, txn.lock_wait_ms(), holds_locks);
        let now = self.parts.env.now();
        let is_late = now.since(began) >= Duration::from_millis(wait_limit_ms) || now >= o.deadline;
        if is_late || txn.is_abandoned() {
            let error = TxnError::Locked(Box::new(alive.clone()));
            return Err(ServiceError::of_txn(error, &Causes::default()));
        }
        txn.release_turn();
        self.pause(backoff_delay(waits), o.deadline).await;
        Ok(())
    }

    fn prewrite_command(
        &self,
        phase: &Phase<'_>,
        mutations: &[Mutation],
        protocol: Protocol,
    ) -> TxnCommand {
        let Phase { txn, plan, min_commit_ts, .. } = phase;
        let has_primary = mutations.iter().any(|mutation| mutation.key == plan.primary);
        let secondaries = || if has_primary { plan.secondaries() } else { Vec::new() };
        // Skip a session's record: its lock may have been reacquired, and it has no other writers.
        let checks = (0..).zip(mutations).filter(|(_, one)| !is_session_key(&one.key));
        let checks = checks.filter_map(|(i, one)| Some((i, *txn.locked.get(&one.key)?)));
        TxnCommand::Prewrite(Prewrite {
            mutations: mutations.to_vec(),
            primary: plan.primary.clone(),
            start_ts: txn.start_ts,
            lock_ttl_ms: txn.ttl_from(self.parts.env.now(), plan.ttl_ms()),
            txn_size: plan.mutations.len() as u64,
            for_update_ts: if txn.locks_early() { txn.for_update_ts } else { Timestamp::ZERO },
            for_update_ts_checks: checks.collect(),
            min_commit_ts: *min_commit_ts,
            max_commit_ts: txn.reads.last_ts_before_expiry(),
            async_commit: protocol.asynchronous.then(secondaries),
            try_one_pc: protocol.one_phase,
        })
    }
}

/// Reports a failed assertion as `AlreadyExists`. Only inserts make assertions, including inserts
/// that the transaction later deleted.
fn as_insert(error: TxnError) -> TxnError {
    match error {
        TxnError::AssertionFailed { key, existing_start_ts, .. } => {
            TxnError::AlreadyExists { key, existing_start_ts }
        }
        other => other,
    }
}
