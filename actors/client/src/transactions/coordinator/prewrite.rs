//! Phase one of a commit: prewrites the mutations in all Regions concurrently.
use super::Coordinator;
use super::core::plan;
use super::core::plan::{Plan, Protocol};
use super::formulas::Findings;
use super::session_record::is_session_key;
use super::transaction::Transaction;
use crate::queries::indexes::CatalogCopy;
use crate::routing::{Causes, CommandOutcome, MAX_CONCURRENT_COMMANDS};
use crate::transactions::resolver::or_locked;
use crate::{CallOptions, ServiceError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::pd::indexes::{is_claim, is_entry};
use troupe_types::txn::{
    CheckTxnStatus, ClientHints, LockInfo, LockKind, Mutation, Prewrite, TxnCommand, TxnError,
    TxnReply, TxnStatus,
};
use troupe_types::{Code, Key, Moment, Timestamp, to_millis};

/// Number of `MaxTimestampNotSynced` rejections after which the commit falls back to two phases.
const MAX_UNSYNCED_REJECTIONS: u32 = 6;
/// Number of times that a prewrite with formulas waits for a lock. That outlasts a commit in progress.
/// A longer wait is left to the ordinary steps, since a false condition would not have to wait at all.
const MAX_FORMULA_WAITS: u32 = 3;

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
        /// A leader rejected a prewrite for a reason that may pass, so a copy of it could still succeed.
        may_succeed_late: bool,
        may_be_locked: Vec<Key>,
    },
}

impl Prewritten {
    /// `is_clean` means that the prewrite left no locks.
    fn failed(plan: &Plan, error: ServiceError, doubts: Doubts, is_clean: bool) -> Self {
        let may_be_locked = if is_clean { Vec::new() } else { plan.locked_keys() };
        let (is_certain, may_succeed_late) = (!doubts.may_be_in_flight, doubts.may_succeed_late);
        Self::Failed { error, is_certain, may_succeed_late, may_be_locked }
    }
}

/// How the earlier attempts of a batch could still take effect.
#[derive(Clone, Copy, Default)]
struct Doubts {
    /// One got no reply.
    may_be_in_flight: bool,
    /// See [`Prewritten::Failed`].
    may_succeed_late: bool,
}

impl Doubts {
    fn any(self) -> bool {
        self.may_be_in_flight || self.may_succeed_late
    }
}

/// The mutations sent in one command.
struct Batch {
    mutations: Vec<Mutation>,
    doubts: Doubts,
    stage: Stage,
}

/// A batch waits for those of earlier stages. Otherwise a transaction could lock an index entry while it
/// waits for the document, and block the transaction that has locked the document.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    First,
    /// Entries, and the last documents.
    Mixed,
    Entries,
}

impl Stage {
    fn of(mutations: &[Mutation]) -> Self {
        match mutations.iter().position(|mutation| is_entry(&mutation.key)) {
            None => Self::First,
            Some(0) => Self::Entries,
            Some(_) => Self::Mixed,
        }
    }
}

enum BatchOutcome {
    Done {
        min_commit_ts: Timestamp,
        one_pc: Timestamp,
    },
    Moved,
    /// The leader has not synced its maximum read timestamp since its election or last range change.
    Unsynced,
    Failed(ServiceError),
}

/// What all steps of a commit share.
#[derive(Clone, Copy)]
pub(super) struct CommitContext<'a> {
    pub(super) txn: &'a Transaction,
    pub(super) plan: &'a Plan,
    /// The catalog that the plan's index entries follow.
    pub(super) indexes: &'a CatalogCopy,
    /// Present if the plan has formulas.
    pub(super) findings: Option<&'a Mutex<Findings>>,
    pub(super) min_commit_ts: Timestamp,
}

impl CommitContext<'_> {
    fn record(&self, finding: impl FnOnce(&mut Findings)) {
        if let Some(findings) = self.findings {
            finding(&mut findings.lock());
        }
    }

    /// Returns the latest commit timestamp that a Region may choose. A later one needs checks.
    fn max_commit_ts(&self) -> Timestamp {
        match self.txn.reads.last_ts_before_expiry() {
            Timestamp::ZERO => self.indexes.valid_until,
            before_expiry => before_expiry.min(self.indexes.valid_until),
        }
    }
}

impl Coordinator {
    /// Prewrites all mutations of `plan`, falling back to a slower protocol if a Region requires it.
    pub(super) async fn prewrite(
        &self,
        shared: CommitContext<'_>,
        mut protocol: Protocol,
        options: &CallOptions,
    ) -> Prewritten {
        let options = &options.at_leaders();
        let CommitContext { txn, plan, .. } = shared;
        // A pessimistic transaction has locked its documents already.
        let stage = if txn.is_pessimistic() { Stage::First } else { Stage::Entries };
        let all = Batch { mutations: plan.mutations.clone(), doubts: Doubts::default(), stage };
        let mut batches = match self.batches(plan, all, options).await {
            Ok(batches) => batches,
            Err(error) => return Prewritten::failed(plan, error, Doubts::default(), true),
        };
        protocol.one_phase &= batches.len() == 1;
        let mut is_alone = batches.len() == 1;
        if batches.len() > MAX_CONCURRENT_COMMANDS {
            // Heartbeats can keep the transaction alive only once its primary is locked.
            let has_primary = |batch: &Batch| batch.mutations.iter().any(|m| m.key == plan.primary);
            batches.swap(0, batches.iter().position(has_primary).unwrap_or(0));
        }
        let (mut latest, mut may_have_committed) = (Timestamp::ZERO, false);
        let (mut running, mut stage) = (FuturesUnordered::new(), Stage::First);
        loop {
            if running.is_empty() {
                stage = batches.iter().map(|batch| batch.stage).min().unwrap_or(stage);
            }
            while running.len() < MAX_CONCURRENT_COMMANDS
                && let Some(next) = batches.iter().position(|batch| batch.stage <= stage)
                && let Some(batch) = batches.remove(next)
            {
                running.push(self.prewrite_batch(&shared, batch, protocol, is_alone, options));
            }
            let Some((batch, end)) = running.next().await else { break };
            match end {
                BatchOutcome::Done { one_pc, .. } if one_pc > Timestamp::ZERO => {
                    return Prewritten::OnePhase(one_pc);
                }
                BatchOutcome::Done { min_commit_ts, .. } => {
                    protocol.one_phase = false;
                    if min_commit_ts == Timestamp::ZERO {
                        protocol.asynchronous = false;
                    }
                    latest = latest.max(min_commit_ts);
                }
                BatchOutcome::Unsynced => {
                    protocol = Protocol::TWO_PHASE;
                    batches.push_back(batch);
                }
                BatchOutcome::Moved => {
                    let doubts = batch.doubts;
                    may_have_committed |= doubts.any() && protocol.one_phase;
                    match self.batches(plan, batch, options).await {
                        Ok(parts) => {
                            protocol.one_phase &= parts.len() == 1;
                            is_alone &= parts.len() == 1;
                            // The parts go first, because one of them may hold the primary.
                            parts.into_iter().rev().for_each(|part| batches.push_front(part));
                        }
                        Err(error) => return Prewritten::failed(plan, error, doubts, false),
                    }
                }
                BatchOutcome::Failed(error) => {
                    let is_clean = is_alone && !batch.doubts.may_be_in_flight;
                    return Prewritten::failed(plan, error, batch.doubts, is_clean);
                }
            }
        }
        if protocol.asynchronous {
            return Prewritten::Async(latest);
        }
        if may_have_committed {
            let checked = self.check_one_phase(txn, plan, options).await;
            let doubts = Doubts { may_be_in_flight: true, ..Doubts::default() };
            return checked.unwrap_or_else(|error| Prewritten::failed(plan, error, doubts, false));
        }
        Prewritten::Locked
    }

    /// Finds out whether an unanswered one-phase prewrite committed before its Region split. The
    /// two-phase prewrites of its parts succeed either way, and once they have, it no longer can.
    async fn check_one_phase(
        &self,
        txn: &Transaction,
        plan: &Plan,
        options: &CallOptions,
    ) -> Result<Prewritten, ServiceError> {
        let check = CheckTxnStatus {
            primary: plan.primary.clone(),
            start_ts: txn.start_ts,
            caller_start_ts: Timestamp::ZERO,
            // No lock has expired by then, so the check changes nothing.
            current_ts: txn.start_ts,
            rollback_if_not_exist: false,
            force_sync_commit: false,
            resolving_pessimistic_lock: false,
            verify_is_primary: false,
        };
        Ok(match self.resolver.check_status(&check, options).await?? {
            TxnStatus::Committed { commit_ts } => Prewritten::OnePhase(commit_ts),
            // The commit of the primary reports a rollback.
            TxnStatus::Alive { .. } | TxnStatus::RolledBack { .. } => Prewritten::Locked,
        })
    }

    /// Splits a batch into per-Region batches of bounded size.
    async fn batches(
        &self,
        plan: &Plan,
        Batch { mutations, doubts, stage }: Batch,
        options: &CallOptions,
    ) -> Result<VecDeque<Batch>, ServiceError> {
        let keys: Vec<Key> = mutations.iter().map(|mutation| mutation.key.clone()).collect();
        let all = (0..keys.len()).collect();
        let groups = self.client.group_keys(&keys, all, options, &mut Causes::default()).await?;
        let parts = groups.into_iter().flat_map(|group| {
            let group = group.into_iter().map(|i| mutations[i].clone()).collect();
            plan::split_batches(group, &plan.primary)
        });
        let mut parts = parts.collect();
        if stage > Stage::First {
            plan::separate_primary(&mut parts, &plan.primary);
        }
        Ok(parts
            .into_iter()
            .map(|mutations| Batch {
                stage: if stage == Stage::First { stage } else { Stage::of(&mutations) },
                mutations,
                doubts,
            })
            .collect())
    }

    async fn prewrite_batch(
        &self,
        shared: &CommitContext<'_>,
        mut batch: Batch,
        protocol: Protocol,
        is_alone: bool,
        options: &CallOptions,
    ) -> (Batch, BatchOutcome) {
        let is_fast_path = protocol != Protocol::TWO_PHASE && !batch.doubts.any();
        let mut causes = if is_fast_path {
            Causes::with_sync_retries(MAX_UNSYNCED_REJECTIONS)
        } else {
            Causes::default()
        };
        let began = self.client.now();
        let (mut waits, mut blocking_lock) = (0, None);
        let hints = &shared.txn.ticket.map(ClientHints::with_ticket).unwrap_or_default();
        loop {
            let command = self.prewrite_command(shared, &batch.mutations, protocol);
            let anchor = batch.mutations[0].key.clone();
            let result =
                self.client.send_hinted(&anchor, command, hints, options, &mut causes).await;
            batch.doubts.may_be_in_flight |= causes.may_have_arrived();
            let blocked = match result {
                Ok(CommandOutcome::Answer(Ok(TxnReply::Prewritten {
                    min_commit_ts,
                    one_pc_commit_ts,
                }))) => {
                    return (batch, BatchOutcome::Done { min_commit_ts, one_pc: one_pc_commit_ts });
                }
                Ok(CommandOutcome::Answer(Ok(TxnReply::Evaluated {
                    min_commit_ts,
                    one_pc_commit_ts,
                    sums,
                }))) => {
                    shared.record(|findings| findings.sums.extend(sums));
                    return (batch, BatchOutcome::Done { min_commit_ts, one_pc: one_pc_commit_ts });
                }
                Ok(CommandOutcome::Answer(Ok(TxnReply::Declined(why)))) => {
                    // Every copy reads the same snapshot.
                    batch.doubts.may_succeed_late = false;
                    shared.record(|findings| findings.declined = Some(why));
                    let detail =
                        "the transaction was rolled back to read its keys; retry the request";
                    let error = ServiceError::new(Code::TxnRolledBack, detail);
                    return (batch, BatchOutcome::Failed(error));
                }
                Ok(CommandOutcome::Answer(Ok(TxnReply::Blocked(locks)))) => locks,
                Ok(CommandOutcome::Answer(Err(TxnError::Locked(lock)))) => vec![*lock],
                Ok(CommandOutcome::Answer(Ok(other))) => {
                    return (batch, BatchOutcome::Failed(ServiceError::unexpected(&other)));
                }
                Ok(CommandOutcome::Answer(Err(error))) => {
                    let error = as_insert(error);
                    batch.doubts.may_succeed_late = may_pass(&error, shared.txn);
                    let error = ServiceError::from_txn(error, &causes);
                    return (batch, BatchOutcome::Failed(error));
                }
                Ok(CommandOutcome::Moved) => return (batch, BatchOutcome::Moved),
                Err(_) if causes.sync_retries_exhausted() && !batch.doubts.any() => {
                    return (batch, BatchOutcome::Unsynced);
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
                    return (batch, BatchOutcome::Failed(error));
                }
            };
            batch.doubts.may_succeed_late = true;
            let waited = self.client.now().since(began);
            if let Some(lock) = blocked.first()
                && shared.txn.should_line_up(blocking_lock.as_ref(), lock, waited)
            {
                let error = TxnError::Locked(Box::new(lock.clone()));
                return (batch, BatchOutcome::Failed(error.into()));
            }
            blocking_lock = blocked.first().cloned();
            if let Err(error) =
                self.wait_for_locks(shared, &blocked, began, waits, is_alone, options).await
            {
                return (batch, BatchOutcome::Failed(error));
            }
            waits += 1;
        }
    }

    /// Resolves `locks`, and backs off if any belong to live transactions.
    async fn wait_for_locks(
        &self,
        shared: &CommitContext<'_>,
        locks: &[LockInfo],
        began: Moment,
        waits: u32,
        is_alone: bool,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let (txn, _waiting) = (shared.txn, options.wait_for_lock()?);
        let cleared = self.resolver.unblock_write(locks, options).await;
        let cleared = cleared.map_err(|error| match locks.first() {
            Some(lock) => or_locked(error, lock),
            None => error,
        });
        let Some(alive) = cleared? else { return Ok(()) };
        // Entries are locked last, so the holder of one is not waiting for this transaction. The holder
        // of a claim may be, because writers of different documents can want the same claims.
        let may_deadlock = (!is_alone || !txn.may_be_locked.is_empty())
            && (!is_entry(&alive.key) || is_claim(&alive.key));
        let wanted_ms = txn.poll_time.map_or(txn.lock_wait_ms(), to_millis);
        let wait_limit_ms =
            plan::wait_limit_ms(txn.start_ts, alive.start_ts, wanted_ms, may_deadlock);
        let now = self.client.now();
        let is_late =
            now.since(began) >= Duration::from_millis(wait_limit_ms) || now >= options.deadline;
        // A pessimistic lock blocks no read, so the leader has already evaluated the only key.
        let has_read = shared.plan.mutations.len() == 1 && alive.kind == LockKind::Pessimistic;
        let should_read = shared.findings.is_some() && !has_read && waits >= MAX_FORMULA_WAITS;
        if is_late || should_read || txn.is_abandoned() {
            let error = TxnError::Locked(Box::new(alive.clone()));
            return Err(ServiceError::from(error));
        }
        self.resolver.pause_for(alive, waits, options).await;
        Ok(())
    }

    fn prewrite_command(
        &self,
        shared: &CommitContext<'_>,
        mutations: &[Mutation],
        protocol: Protocol,
    ) -> TxnCommand {
        let CommitContext { txn, plan, min_commit_ts, .. } = shared;
        let has_primary = mutations.iter().any(|mutation| mutation.key == plan.primary);
        let secondaries = || if has_primary { plan.secondaries() } else { Vec::new() };
        // Skip a session's record: its lock may have been reacquired, and it has no other writers.
        let checks = (0..).zip(mutations).filter(|(_, one)| !is_session_key(&one.key));
        let checks = checks.filter_map(|(i, one)| Some((i, *txn.locked.get(&one.key)?)));
        TxnCommand::Prewrite(Prewrite {
            mutations: mutations.to_vec(),
            primary: plan.primary.clone(),
            start_ts: txn.start_ts,
            lock_ttl_ms: txn.ttl_from(self.client.now(), plan.ttl_ms()),
            txn_size: plan.mutations.len() as u64,
            for_update_ts: if txn.locks_early() { txn.for_update_ts } else { Timestamp::ZERO },
            for_update_ts_checks: checks.collect(),
            min_commit_ts: *min_commit_ts,
            max_commit_ts: shared.max_commit_ts(),
            async_commit: protocol.asynchronous.then(secondaries),
            try_one_pc: protocol.one_phase,
        })
    }
}

/// Returns whether a prewrite that was rejected with `error` could succeed later.
fn may_pass(error: &TxnError, txn: &Transaction) -> bool {
    match error {
        // A lost lock is taken again if the key is free and unchanged.
        TxnError::PessimisticLockNotFound { .. } => true,
        // For an optimistic transaction, deleting the key would be a conflict.
        TxnError::AlreadyExists { .. } => txn.locks_early(),
        _ => false,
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
