//! One-shot transactions, which run in a single request and retry with a new snapshot on conflict.
use super::aftermath::Cleanup;
use super::commit::{Committed, Ended, unknown};
use super::core::eval;
use super::idempotency::{
    RECORD_TAKE_BYTES, Settled, check_reads, is_final, record_key, still_running, store_record,
};
use super::resolve::backoff_delay;
use super::steps::{Transaction, not_an_integer};
use super::turns::HeldTurn;
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::{CallOptions, ServiceError};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_types::txn::TxnError;
use troupe_types::txn::session::{
    CommittedBy, OneShot, OneShotOutcome, SessionError, TxnCompare, TxnMode, TxnOp, TxnOpResult,
};
use troupe_types::{Code, Key, Moment, Timestamp};

/// Caps the backoff of the transaction that holds the turn at 4 ms (1 ms, doubled this many times).
/// It competes with only one transaction from each other node.
const MAX_DOUBLINGS: u32 = 2;
/// After this long, the turn passes to the next waiter.
const MAX_TURN_DURATION: Duration = Duration::from_millis(500);

/// The result of one attempt, and the cleanup that it needs.
struct AttemptResult {
    answer: Result<Outcome, ServiceError>,
    then: Cleanup,
}

/// A request's outcome: completed or, with an idempotency key, recorded as permanently rejected.
type Outcome = Result<OneShotOutcome, SessionError>;

/// The inputs of one attempt.
struct Attempt<'a> {
    request: &'a OneShot,
    /// If set, this attempt only records the rejection.
    refusal: Option<&'a SessionError>,
    number: u32,
    client: &'a Weak<()>,
    turn: &'a HeldTurn,
}

/// The result of an attempt before its commit.
enum Ran {
    /// The outcome takes effect when this attempt commits.
    Now(Settled),
    /// Another copy of the request already committed this outcome, at this timestamp.
    Before(Settled, Timestamp),
}

impl Inner {
    /// Runs `request` in its own task, so that it finishes even if the client disconnects. After a
    /// disconnect, it no longer waits for locks or retries.
    pub(super) async fn run_once(
        self: &Arc<Self>,
        mut request: OneShot,
        o: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        check_keys(&request.conditions, request.then.iter().chain(&request.otherwise))?;
        if request.is_read_only() {
            // A read-only request is safe to repeat, so its response need not be stored.
            request.idempotency = None;
        }
        let (tell, answer) = oneshot::channel();
        // Dropped with this future, which tells the transaction that its client is gone.
        let asker = Arc::new(());
        let client = Arc::downgrade(&asker);
        let (inner, o) = (self.clone(), o.clone());
        self.spawn(async move { inner.drive_once((request, client), &o, tell).await });
        answer.await.unwrap_or_else(|_| {
            let error = Self::error(Code::Internal, "the task running the transaction crashed");
            Err(unknown(error))
        })
    }

    async fn drive_once(
        self: &Arc<Self>,
        (request, client): (OneShot, Weak<()>),
        o: &CallOptions,
        tell: oneshot::Sender<Result<OneShotOutcome, ServiceError>>,
    ) {
        let began = self.parts.env.now();
        let (mut conflict, mut refusal) = (None, None);
        let turn = HeldTurn::default();
        for attempt in 1_u32.. {
            let this = Attempt {
                request: &request,
                refusal: refusal.as_ref(),
                number: attempt,
                client: &client,
                turn: &turn,
            };
            let AttemptResult { answer, then } = self.in_turn(&turn, self.try_once(this, o)).await;
            match or_conflict(answer, conflict.take()) {
                // Record the rejection before returning it. If time runs out first, the client gets
                // the error from the attempt to record it.
                Err(error) if request.idempotency.is_some() && is_final(error.code) => {
                    refusal = Some(SessionError {
                        code: error.code,
                        detail: error.detail,
                        txn: error.txn,
                    });
                }
                Err(error)
                    if self.may_try_again(&error, &request, began)
                        && self.parts.env.now() < o.deadline
                        && client.strong_count() > 0 =>
                {
                    conflict = Some(error);
                }
                ended => {
                    let refused = |error| ServiceError::of_session(error, &Causes::default());
                    self.finish(then);
                    // The caller may be gone.
                    let _ = tell.send(ended.and_then(|outcome| outcome.map_err(refused)));
                    return;
                }
            }
            // This attempt's locks would block the next. Any left at the deadline are released in the
            // background, which is safe because the next attempt has a different `start_ts`.
            if let Err(error) = self.in_turn(&turn, self.finish_once(&then, o)).await {
                tracing::debug!(%error, "failed to release an attempt's locks; retrying in the background");
                self.finish(then);
            }
            // A request that does not wait for locks does not wait for a turn either.
            let waits = request.settings.lock_wait_ms != Some(0);
            let key = conflict.as_ref().and_then(busy_key).filter(|_| waits);
            self.wait_for_turn(key, (attempt, &turn), o).await;
            if conflict.is_some() && client.strong_count() == 0 {
                return;
            }
        }
    }

    /// Waits before the next attempt: for a turn on the conflicting key, or briefly for other nodes.
    async fn wait_for_turn(
        &self,
        key: Option<&Key>,
        (attempt, turn): (u32, &HeldTurn),
        o: &CallOptions,
    ) {
        let (Some(key), Ok(_waiting)) = (key, Self::wait_for_lock(o)) else {
            return self.pause(backoff_delay(attempt), o.deadline).await;
        };
        if turn.is_at(key) {
            return self.pause(backoff_delay(attempt.min(MAX_DOUBLINGS)), o.deadline).await;
        }
        turn.pass_on();
        let time_left = o.deadline.since(self.parts.env.now());
        tokio::select! {
            biased;
            had = self.txn.turns.wait(key.clone()) => turn.set(had, self.parts.env.now()),
            () = self.parts.env.spawner.sleep(time_left) => {}
        }
    }

    /// Returns whether `error` is a conflict that a new snapshot may avoid, or a pending outcome.
    fn may_try_again(&self, error: &ServiceError, request: &OneShot, began: Moment) -> bool {
        match error.code {
            Code::WriteConflict | Code::TxnRolledBack | Code::CommitTsExpired | Code::Deadlock => {
                true
            }
            // An earlier copy of the request has committed or is about to. Wait for its outcome.
            Code::IdempotentInProgress => true,
            // Yielding to an older transaction must not shorten the total lock wait.
            Code::LockWaitTimeout => {
                let wait = Duration::from_millis(request.settings.lock_wait_ms.unwrap_or(1_000));
                self.parts.env.now().since(began) < wait
            }
            _ => false,
        }
    }

    /// Runs `work`, releasing the turn if it is held for too long.
    async fn in_turn<T>(&self, turn: &HeldTurn, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        if let Some(since) = turn.since() {
            let left = MAX_TURN_DURATION.saturating_sub(self.parts.env.now().since(since));
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = self.parts.env.spawner.sleep(left) => {}
            }
            turn.pass_on();
        }
        work.await
    }

    async fn try_once(self: &Arc<Self>, this: Attempt<'_>, o: &CallOptions) -> AttemptResult {
        let request = this.request;
        let began = self.parts.env.now();
        let start_ts = match self.timestamp(o).await {
            Ok(start_ts) => start_ts,
            Err(error) => return AttemptResult { answer: Err(error), then: Cleanup::Nothing },
        };
        let mut txn = Transaction::new(request.settings, start_ts, began);
        (txn.client, txn.turn) = (Some(this.client.clone()), this.turn.clone());
        txn.bytes_asked = request.approximate_bytes();
        let outcome = |(succeeded, results), commit_ts, by: Option<CommittedBy>| OneShotOutcome {
            succeeded,
            commit_ts,
            attempts: this.number,
            results,
            repeated: by.is_none(),
            committed_by: by.unwrap_or_default(),
        };
        match self.run_request(&mut txn, &this, o).await {
            Err(error) => AttemptResult { answer: Err(error), then: self.release(&txn) },
            Ok(Ran::Before(settled, commit_ts)) => {
                let answer = Ok(settled.map(|done| outcome(done, commit_ts, None)));
                AttemptResult { answer, then: self.release(&txn) }
            }
            Ok(Ran::Now(settled)) => {
                let Ended { outcome: end, then } = self.commit(&txn, Timestamp::ZERO, o).await;
                let answer = end.map(|Committed { commit_ts, by }| {
                    settled.map(|done| outcome(done, commit_ts, Some(by)))
                });
                AttemptResult { answer: self.in_progress(answer, request), then }
            }
        }
    }

    /// Reclassifies conflicts on the idempotency record, which come from another copy of the request.
    fn in_progress(
        &self,
        answer: Result<Outcome, ServiceError>,
        request: &OneShot,
    ) -> Result<Outcome, ServiceError> {
        let Some(record) = request.idempotency.as_ref().map(record_key) else { return answer };
        answer.map_err(|error| match error.txn.as_deref() {
            Some(TxnError::Locked(lock)) if lock.key == record || lock.primary == record => {
                still_running(error)
            }
            // Written between our read and our prewrite. The next attempt will find it.
            Some(TxnError::AlreadyExists { key, .. }) if *key == record => {
                ServiceError { code: Code::WriteConflict, ..error }
            }
            _ => error,
        })
    }

    /// Evaluates the conditions and runs the steps, without committing.
    async fn run_request(
        self: &Arc<Self>,
        txn: &mut Transaction,
        this: &Attempt<'_>,
        o: &CallOptions,
    ) -> Result<Ran, ServiceError> {
        txn.reserve_memory(o)?;
        let request = this.request;
        if let Some(idempotency) = &request.idempotency {
            let key = record_key(idempotency);
            txn.primary = Some(key.clone());
            txn.take_bytes = RECORD_TAKE_BYTES;
            // A take locks the primary, so the record must be locked before it is read.
            if txn.is_pessimistic() || request.takes_rows() {
                let locked = self.lock(txn, vec![key], 0, o).await;
                locked.map_err(|error| match error.code {
                    Code::LockWaitTimeout => still_running(error),
                    _ => error,
                })?;
            }
            if let Some((settled, commit_ts)) =
                self.earlier(idempotency, txn.for_update_ts, o).await?
            {
                return Ok(Ran::Before(settled, commit_ts));
            }
        }
        let settled = match this.refusal {
            Some(refusal) => Err(refusal.clone()),
            None => Ok(self.run_branches(txn, request, o).await?),
        };
        if let Some(idempotency) = &request.idempotency {
            if let Ok((_, results)) = &settled {
                check_reads(results)?;
            }
            store_record(txn, idempotency, &settled);
        }
        Ok(Ran::Now(settled))
    }

    async fn run_branches(
        self: &Arc<Self>,
        txn: &mut Transaction,
        request: &OneShot,
        o: &CallOptions,
    ) -> Result<(bool, Vec<TxnOpResult>), ServiceError> {
        let is_optimistic = request.settings.mode == TxnMode::Optimistic;
        // Prefetch both branches in one round of reads, but lock only the branch that runs.
        let both: Vec<TxnOp> = if is_optimistic {
            request.then.iter().chain(&request.otherwise).cloned().collect()
        } else {
            Vec::new()
        };
        let mut known = self.prepare(txn, &both, &request.conditions, o).await?;
        let mut succeeded = true;
        for compare in &request.conditions {
            let row = txn.row(&compare.key, &known);
            txn.buffer.guard(compare.key.clone());
            // A lock does not stop the value from expiring, so the commit must check it again.
            if row.as_ref().is_some_and(|row| row.expires_at.is_some()) {
                txn.reads.note_point(compare.key.clone(), row.as_ref());
                txn.has_expiring_condition = true;
            }
            succeeded &= eval::holds(&compare.condition, row.as_ref())
                .map_err(|error| not_an_integer(error, &compare.key))?;
        }
        let ops = if succeeded { &request.then } else { &request.otherwise };
        if !is_optimistic {
            known.extend(self.prepare(txn, ops, &[], o).await?);
        }
        Ok((succeeded, self.run_steps(txn, ops, &known, o).await?))
    }
}

/// Returns the key of a write conflict.
fn busy_key(conflict: &ServiceError) -> Option<&Key> {
    match conflict.txn.as_deref() {
        Some(TxnError::WriteConflict { key, .. }) => Some(key),
        _ => None,
    }
}

/// If the deadline interrupted a retry, returns the conflict that caused the retry. The interrupted
/// attempt had no effect, and the conflict is the more useful error.
fn or_conflict(
    answer: Result<Outcome, ServiceError>,
    conflict: Option<ServiceError>,
) -> Result<Outcome, ServiceError> {
    match (answer, conflict) {
        (Err(error), Some(conflict))
            if matches!(error.code, Code::DeadlineExceeded | Code::PdUnavailable) =>
        {
            Err(conflict)
        }
        (answer, _) => answer,
    }
}

/// Checks that all keys of a transaction are in the transactional key space.
///
/// # Errors
/// `BAD_PARAMETER` if any key is outside it.
pub(super) fn check_keys<'a>(
    conditions: &[TxnCompare],
    mut ops: impl Iterator<Item = &'a TxnOp>,
) -> Result<(), ServiceError> {
    if conditions.iter().all(|compare| is_txn_key(&compare.key)) && ops.all(op_fits) {
        return Ok(());
    }
    Err(Inner::error(Code::BadParameter, "a key is outside the transactional space"))
}

fn is_txn_key(key: &Key) -> bool {
    troupe_types::KeyRange::txn_space().contains(key)
}

fn op_fits(op: &TxnOp) -> bool {
    match op {
        TxnOp::Get { key, .. }
        | TxnOp::Put { key, .. }
        | TxnOp::Insert { key, .. }
        | TxnOp::Delete { key }
        | TxnOp::Add { key, .. }
        | TxnOp::Touch { key, .. } => is_txn_key(key),
        TxnOp::Scan { range, .. } | TxnOp::Take { range, .. } => {
            troupe_types::KeyRange::txn_space().covers(range)
        }
        TxnOp::Lock { keys, .. } => keys.iter().all(is_txn_key),
        TxnOp::Leased { op, .. } => op_fits(op),
    }
}
