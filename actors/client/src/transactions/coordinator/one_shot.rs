//! One-shot transactions, which run in a single request and retry with a new snapshot on conflict.
use super::Coordinator;
use super::cleanup::Cleanup;
use super::commit::{Committed, Finished, outcome_unknown};
use super::core::place::{self, Place};
use super::core::places::{Places, anchor};
use super::formulas::Tried;
use super::idempotency::{
    RECORD_TAKE_BYTES, StoredOutcome, check_reads, is_permanent, still_running,
};
use super::patch::ParseBudget;
use super::records::{RecordPlace, is_record_of, store_record};
use super::steps::{check_keys, not_an_integer};
use super::transaction::Transaction;
use super::turns::{leave, lost_on};
use crate::lane::{MAX_TRIES, Setback, uses_lane};
use crate::routing::Causes;
use crate::transactions::resolver::lock_backoff;
use crate::{CallOptions, ServiceError};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_types::txn::session::{
    CommittedBy, Condition, DEFAULT_LOCK_WAIT_MS, OneShot, OneShotOutcome, SessionError, TxnMode,
    TxnOp, TxnOpResult,
};
use troupe_types::txn::{LockInfo, TxnError, eval};
use troupe_types::version::Feature;
use troupe_types::{Code, Key, Moment, Timestamp};

/// A lane is often behind without any contention, so this many attempts lose without getting in line.
const CATCH_UP_ATTEMPTS: u32 = 2;

/// A request's outcome: completed or, with an idempotency key, recorded as permanently rejected.
type Outcome = Result<OneShotOutcome, SessionError>;

/// Decides from the results of its steps whether a transaction commits.
type Commits = fn(&[TxnOpResult]) -> bool;

/// The inputs of one attempt.
struct Attempt<'a> {
    request: &'a OneShot,
    commits: Commits,
    /// If set, this attempt only records the rejection.
    rejection: Option<&'a SessionError>,
    number: u32,
    /// See [`Transaction::admitted_bytes`].
    admitted_bytes: u64,
    caller: &'a Weak<()>,
    /// See [`Transaction::ticket`] and [`Transaction::poll_time`].
    ticket: Option<Timestamp>,
    poll_time: Option<Duration>,
    /// Set by the attempt. It becomes the request's ticket.
    start_ts: Cell<Timestamp>,
    /// Whether to use the node's lane. The attempt clears this if the lane is used up.
    is_in_lane: Cell<bool>,
}

/// The result of an attempt before its commit.
enum Execution {
    /// The outcome takes effect when this attempt commits.
    Fresh(StoredOutcome),
    /// Another copy of the request already committed this outcome, at this timestamp.
    Replayed(StoredOutcome, Timestamp),
}

impl Coordinator {
    /// Runs `request` in its own task, so that it finishes even if the client disconnects. After a
    /// disconnect, it no longer waits for locks or retries.
    pub(crate) async fn run_one_shot(
        self: &Arc<Self>,
        request: OneShot,
        options: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        self.run_one_shot_if(request, |_| true, pending(), options).await
    }

    /// Like [`Self::run_one_shot`], but rolls back unless `commits` accepts the results. A request
    /// that only adds, puts and deletes may commit before its results are known.
    ///
    /// Once `impatient` is ready, the request ends as soon as after a disconnect, but still reports how.
    pub(crate) async fn run_one_shot_if(
        self: &Arc<Self>,
        mut request: OneShot,
        commits: Commits,
        impatient: impl Future<Output = ()>,
        options: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        check_keys(&request.conditions, request.then.iter().chain(&request.otherwise))?;
        if request.is_read_only() {
            // A read-only request is safe to repeat, so its response need not be stored.
            request.idempotency = None;
        }
        let (sender, mut receiver) = oneshot::channel();
        // Dropped with this future, which tells the transaction that its client is gone.
        let caller_guard = Arc::new(());
        let caller = Arc::downgrade(&caller_guard);
        let (this, options) = (self.clone(), options.clone());
        let attempts =
            async move { this.run_attempts(request, commits, caller, &options, sender).await };
        self.client.spawn(attempts);
        let received = tokio::select! {
            biased;
            received = &mut receiver => received,
            () = impatient => {
                drop(caller_guard);
                receiver.await
            }
        };
        received.unwrap_or_else(|_| {
            let detail = "the task running the transaction crashed";
            Err(outcome_unknown(ServiceError::new(Code::Internal, detail)))
        })
    }

    async fn run_attempts(
        self: &Arc<Self>,
        request: OneShot,
        commits: Commits,
        caller: Weak<()>,
        options: &CallOptions,
        sender: oneshot::Sender<Result<OneShotOutcome, ServiceError>>,
    ) {
        let mut place = None;
        let outcome = self.retry(&request, commits, &caller, &mut place, options).await;
        if let Some(place) = &place {
            self.clean_up(leave(place));
        }
        let rejected = |error| ServiceError::from_session(error, &Causes::default());
        // The caller may be gone.
        let _ = sender.send(outcome.and_then(|outcome| outcome.map_err(rejected)));
    }

    /// Runs attempts until one is final. The caller must end the claims of the `place` that this leaves.
    async fn retry(
        self: &Arc<Self>,
        request: &OneShot,
        commits: Commits,
        caller: &Weak<()>,
        place: &mut Option<Place>,
        options: &CallOptions,
    ) -> Result<Outcome, ServiceError> {
        let (began, admitted_bytes) = (self.client.now(), options.memory.bytes());
        let takes_turns =
            place::takes_turns(&request.settings) && self.client.directory.allows(Feature::Turns);
        let lane = &self.client.lane;
        let mut is_in_lane = lane.is_held() && uses_lane(options) && lane.serves_request(request);
        // A repeated request finds its record without a turn.
        if takes_turns && request.idempotency.is_none() {
            *place = self.line_up(request, is_in_lane, options).await?;
        }
        let (mut number, mut conflict, mut rejection) = (0, None, None);
        loop {
            if let Some(place) = place {
                let turn = Box::pin(self.take_turn(place, (request, caller), options)).await;
                turn.map_err(|it| conflict.take().filter(|_| it.lock().is_none()).unwrap_or(it))?;
            }
            if is_in_lane && (place.is_some() || number > 0) {
                Box::pin(self.catch_up(request, place.as_ref(), options)).await;
            }
            number += 1;
            let attempt = Attempt {
                request,
                commits,
                rejection: rejection.as_ref(),
                number,
                admitted_bytes,
                caller,
                ticket: place.as_ref().map(|place| place.ticket),
                poll_time: takes_turns.then(|| place::poll_time(request, place.is_some())),
                start_ts: Cell::default(),
                is_in_lane: Cell::new(is_in_lane),
            };
            let attempted = self.client.now();
            let Finished { outcome, cleanup } = self.run_attempt(&attempt, options).await;
            let setback = outcome.as_ref().err().filter(|_| attempt.is_in_lane.get());
            let setback = setback.and_then(|error| lane.learn(error));
            let error = match or_conflict(outcome, conflict.take()) {
                Ok(outcome) => {
                    outcome.iter().for_each(|it| lane.observe(it.commit_ts));
                    self.clean_up(cleanup);
                    return Ok(outcome);
                }
                Err(error) => error,
            };
            let in_line = match setback {
                Some(Setback::WasBehind) if number <= CATCH_UP_ATTEMPTS => Some(true),
                Some(Setback::NeedsPd) => Some(true),
                _ => self.record_loss(place, &attempt, &error, attempted),
            };
            is_in_lane &= setback.is_none_or(|it| it == Setback::WasBehind && number < MAX_TRIES);
            if request.idempotency.is_some() && is_permanent(error.code) {
                // Record the rejection before returning it. If time runs out first, the client gets
                // the error from the attempt to record it.
                let ServiceError { code, detail, txn, .. } = error;
                rejection = Some(SessionError { code, detail, txn });
            } else if in_line.unwrap_or_else(|| self.may_retry(&error, request, began))
                && self.client.now() < options.deadline
                && caller.strong_count() > 0
            {
                conflict = (setback != Some(Setback::NeedsPd)).then_some(error);
            } else {
                self.clean_up(cleanup);
                return Err(error);
            }
            // This attempt's locks would block the next. Any left at the deadline are released in the
            // background, which is safe because the next attempt has a different `start_ts`.
            if let Err(error) = Box::pin(self.try_clean_up(&cleanup, options)).await {
                tracing::debug!(%error, "failed to release an attempt's locks; retrying in the background");
                self.clean_up(cleanup);
            }
            if in_line.is_none() {
                // Another copy of the request may need the turn in order to finish.
                if let Some(place) = place.take() {
                    self.clean_up(leave(&place));
                }
                self.client.back_off(lock_backoff(number), options.deadline).await;
            }
            if let Some(error) = conflict.take_if(|_| caller.strong_count() == 0) {
                return Err(error);
            }
        }
    }

    /// Puts the request in line if `attempt` has lost to another transaction. If so, returns whether it
    /// may wait any longer.
    fn record_loss(
        &self,
        place: &mut Option<Place>,
        attempt: &Attempt<'_>,
        error: &ServiceError,
        attempted: Moment,
    ) -> Option<bool> {
        let (key, poll_time, now) = (lost_on(error)?, attempt.poll_time?, self.client.now());
        self.busy_keys.lock().insert(key, now);
        let new = || Place::new(attempt.start_ts.get(), BTreeSet::new(), Duration::ZERO);
        let (place, took) = (place.get_or_insert_with(new), now.since(attempted));
        place.record_loss(attempt.request, key, took);
        let has_patience = |lock: &LockInfo| {
            !place.record_wait(attempt.request, lock.start_ts, took.min(poll_time)).is_zero()
        };
        Some(error.lock().is_none_or(has_patience))
    }

    /// Returns whether `error` is a conflict that a new snapshot may avoid, or a pending outcome.
    fn may_retry(&self, error: &ServiceError, request: &OneShot, began: Moment) -> bool {
        match error.code {
            Code::WriteConflict | Code::TxnRolledBack | Code::CommitTsExpired | Code::Deadlock => {
                true
            }
            // An earlier copy of the request has committed or is about to. Wait for its outcome.
            Code::IdempotentInProgress => true,
            // Yielding to an older transaction must not shorten the total lock wait.
            Code::LockWaitTimeout => {
                let wait = request.settings.lock_wait_ms.unwrap_or(DEFAULT_LOCK_WAIT_MS);
                self.client.now().since(began) < Duration::from_millis(wait)
            }
            _ => false,
        }
    }

    /// Starts a transaction with a new snapshot.
    async fn new_transaction(
        &self,
        attempt: &Attempt<'_>,
        options: &CallOptions,
    ) -> Result<Transaction, ServiceError> {
        let own = match attempt.is_in_lane.get() {
            false => None,
            true if attempt.request.is_read_only() => self.client.lane.read_ts().await,
            true => self.client.lane.unique_ts().await,
        };
        let lag_ms = own.map_or(0, |ts| self.oracle.lag_ms(ts));
        let began = Moment(self.client.now().0.saturating_sub(lag_ms.saturating_mul(1_000_000)));
        let start_ts = match own {
            Some(ts) => ts,
            None => self.oracle.timestamp(options).await?,
        };
        let mut txn = Transaction::new(attempt.request.settings, start_ts, began);
        (txn.is_in_lane, txn.lag_ms) = (own.is_some(), lag_ms);
        attempt.is_in_lane.set(txn.is_in_lane);
        attempt.start_ts.set(start_ts);
        txn.caller = Some(attempt.caller.clone());
        (txn.ticket, txn.poll_time) = (attempt.ticket, attempt.poll_time);
        txn.request_bytes = attempt.request.approximate_bytes();
        txn.admitted_bytes = attempt.admitted_bytes;
        if !attempt.request.is_read_only() {
            txn.homes = self.homes_at(start_ts, options).await?;
        }
        if let Some(homes) = &txn.homes
            && attempt.request.idempotency.is_none()
            && let Some(area) = Places::of(attempt.request, homes).neutral_area()
        {
            txn.primary = Some(area.key(format!("primary/{start_ts}").as_bytes()));
        }
        Ok(txn)
    }

    async fn run_attempt(
        self: &Arc<Self>,
        attempt: &Attempt<'_>,
        options: &CallOptions,
    ) -> Finished<Outcome> {
        let request = attempt.request;
        let response = |(succeeded, results), commit_ts, by: Option<CommittedBy>| OneShotOutcome {
            succeeded,
            commit_ts,
            attempts: attempt.number,
            results,
            repeated: by.is_none(),
            committed_by: by.unwrap_or_default(),
        };
        let may_be_contended = attempt.number > 1 && attempt.ticket.is_none();
        let mut uses_formulas = self.should_use_formulas(request, may_be_contended);
        let mut txn = loop {
            let txn = match self.new_transaction(attempt, options).await {
                Ok(txn) => txn,
                Err(error) => return Finished { outcome: Err(error), cleanup: Cleanup::Nothing },
            };
            if !uses_formulas || txn.primary.is_some() {
                break txn;
            }
            match Box::pin(self.try_formulas(&txn, request, options)).await {
                Tried::Finished(Finished { outcome, cleanup }) => {
                    let outcome = outcome.map(|(done, Committed { commit_ts, by })| {
                        Ok(response(done, commit_ts, Some(by)))
                    });
                    return Finished { outcome, cleanup };
                }
                Tried::NotSent => break txn,
                Tried::RolledBack => uses_formulas = false,
            }
        };
        match self.run_request(&mut txn, attempt, options).await {
            Err(error) => Finished { outcome: Err(error), cleanup: Cleanup::all_locks(&txn) },
            Ok(Execution::Replayed(stored, commit_ts)) => {
                let outcome = Ok(stored.map(|done| response(done, commit_ts, None)));
                Finished { outcome, cleanup: Cleanup::all_locks(&txn) }
            }
            Ok(Execution::Fresh(Ok(done))) if !(attempt.commits)(&done.1) => {
                let outcome = Ok(Ok(response(done, txn.start_ts, Some(CommittedBy::Nothing))));
                Finished { outcome, cleanup: Cleanup::all_locks(&txn) }
            }
            Ok(Execution::Fresh(stored)) => {
                // Boxed, because it would make the whole task larger, which is copied when it is spawned.
                let Finished { outcome: committed, cleanup } =
                    Box::pin(self.commit(&txn, Timestamp::ZERO, options)).await;
                if txn.may_lock_late {
                    // An unanswered take may have locked rows that its retry did not reach.
                    self.clean_up(Cleanup::unused_locks(&txn));
                }
                let outcome = committed.map(|Committed { commit_ts, by }| {
                    stored.map(|done| response(done, commit_ts, Some(by)))
                });
                Finished { outcome: reclassify_record_conflict(outcome, request), cleanup }
            }
        }
    }

    /// Evaluates the conditions and runs the steps, without committing.
    async fn run_request(
        &self,
        txn: &mut Transaction,
        attempt: &Attempt<'_>,
        options: &CallOptions,
    ) -> Result<Execution, ServiceError> {
        txn.reserve_memory(options)?;
        let (request, neutral, homes) = (attempt.request, txn.primary.clone(), txn.homes.clone());
        let place = || RecordPlace::new(anchor(request), homes.as_deref());
        let record = request.idempotency.as_ref().map(|idempotency| (idempotency, place()));
        if let Some((idempotency, place)) = &record {
            let key = place.key(idempotency);
            txn.primary = Some(key.clone());
            txn.take_bytes = RECORD_TAKE_BYTES;
            // A take locks the primary, so the record must be locked before it is read.
            if txn.is_pessimistic() || request.takes_rows() {
                let locked = self.lock(txn, vec![key], Some(0), options).await;
                locked.map_err(|error| match error.code {
                    Code::LockWaitTimeout => still_running(error),
                    _ => error,
                })?;
            }
            let at = self.context(txn, txn.for_update_ts);
            if let Some((stored, commit_ts)) =
                Box::pin(self.stored_outcome(idempotency, place, &at, options)).await?
            {
                return Ok(Execution::Replayed(stored, commit_ts));
            }
        }
        let stored = match attempt.rejection {
            Some(rejection) => Err(rejection.clone()),
            None => Ok(self.run_branches(txn, request, options).await?),
        };
        if let Some(record) = record {
            if let Ok((succeeded, results)) = &stored {
                check_reads(if *succeeded { &request.then } else { &request.otherwise }, results)?;
            }
            let places = homes.as_deref().map(|it| Places::of(request, it)).unwrap_or_default();
            store_record(txn, record, &places, &stored)?;
        } else if let Some(primary) = neutral.filter(|_| txn.buffer.has_writes()) {
            // A deletion decides as well as a value does, and needs no free space.
            txn.buffer.delete(primary);
        }
        Ok(Execution::Fresh(stored))
    }

    pub(super) async fn run_branches(
        &self,
        txn: &mut Transaction,
        request: &OneShot,
        options: &CallOptions,
    ) -> Result<(bool, Vec<TxnOpResult>), ServiceError> {
        let is_optimistic = request.settings.mode == TxnMode::Optimistic;
        // Prefetch both branches in one round of reads, but lock only the branch that runs.
        let both: Vec<TxnOp> = if is_optimistic {
            request.then.iter().chain(&request.otherwise).cloned().collect()
        } else {
            Vec::new()
        };
        let mut prefetched = self.prefetch(txn, &both, &request.conditions, options).await?;
        let (mut succeeded, mut budget) = (true, ParseBudget::default());
        for compare in &request.conditions {
            let row = txn.row(&compare.key, &prefetched);
            txn.buffer.guard(compare.key.clone());
            // A lock does not stop the value from expiring, so the commit must check it again.
            if row.as_ref().is_some_and(|row| row.expires_at.is_some()) {
                txn.reads.record_point(compare.key.clone(), row.as_ref());
                txn.has_expiring_condition = true;
            }
            succeeded &= match &compare.condition {
                Condition::Field(path, test) => {
                    let (row, field) = ((&compare.key, row), (path.as_str(), test));
                    Box::pin(self.field_holds(row, field, &mut budget, options)).await?
                }
                other => eval::holds(other, row.as_ref())
                    .map_err(|error| not_an_integer(error, &compare.key))?,
            };
        }
        let ops = if succeeded { &request.then } else { &request.otherwise };
        if !is_optimistic {
            prefetched.extend(self.prefetch(txn, ops, &[], options).await?);
        }
        Ok((succeeded, self.run_steps(txn, ops, &prefetched, options).await?))
    }
}

/// Reclassifies conflicts on the idempotency record, which come from another copy of the request.
fn reclassify_record_conflict(
    outcome: Result<Outcome, ServiceError>,
    request: &OneShot,
) -> Result<Outcome, ServiceError> {
    let Some(idempotency) = &request.idempotency else { return outcome };
    let is_record = |key: &Key| is_record_of(key, idempotency);
    outcome.map_err(|error| match error.txn.as_deref() {
        Some(TxnError::Locked(lock)) if is_record(&lock.key) || is_record(&lock.primary) => {
            still_running(error)
        }
        // Written between our read and our prewrite. The next attempt will find it.
        Some(TxnError::AlreadyExists { key, .. }) if is_record(key) => {
            ServiceError { code: Code::WriteConflict, ..error }
        }
        _ => error,
    })
}

/// If the deadline interrupted a retry, returns the conflict that caused the retry. The interrupted
/// attempt had no effect, and the conflict is the more useful error.
fn or_conflict(
    outcome: Result<Outcome, ServiceError>,
    conflict: Option<ServiceError>,
) -> Result<Outcome, ServiceError> {
    match (outcome, conflict) {
        (Err(error), Some(conflict))
            if matches!(error.code, Code::DeadlineExceeded | Code::PdUnavailable) =>
        {
            Err(conflict)
        }
        (outcome, _) => outcome,
    }
}
