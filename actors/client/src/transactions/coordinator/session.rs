//! The operations that an interactive transaction's actor delegates: begin, steps and commit.
use super::Coordinator;
use super::cleanup::Cleanup;
use super::commit::Finished;
use super::core::places::Places;
use super::heartbeat::{HeartbeatTarget, LOCK_TTL_MS};
use super::idempotency::put_record;
use super::records::{RecordPlace, is_record_of, store_record};
use super::session_record::{RecordState, place_session_record, session_key};
use super::steps::check_keys;
use super::transaction::Transaction;
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::txn::TxnError;
use troupe_types::txn::session::{Idempotency, TxnId, TxnOp, TxnOpResult, TxnSettings};
use troupe_types::{Code, Key, KeyRange, Moment, Timestamp};

impl Coordinator {
    /// Begins a transaction at a fresh timestamp.
    ///
    /// # Errors
    /// `PD_UNAVAILABLE` if the oracle cannot be reached.
    pub(crate) async fn begin(
        &self,
        settings: TxnSettings,
        options: &CallOptions,
    ) -> Result<Transaction, ServiceError> {
        let began = self.client.now();
        let start_ts = self.oracle.timestamp(options).await?;
        let homes = self.homes_at(start_ts, options).await?;
        Ok(Transaction { homes, ..Transaction::new(settings, start_ts, began) })
    }

    /// Runs `ops`. If any of them fails, all of their writes are undone.
    pub(crate) async fn run_session_steps(
        self: &Arc<Self>,
        txn: &mut Transaction,
        ops: &[TxnOp],
        options: &CallOptions,
    ) -> Result<Vec<TxnOpResult>, ServiceError> {
        check_keys(&[], ops.iter())?;
        place_session_record(txn, ops);
        txn.buffer.set_savepoint();
        txn.reads.set_savepoint();
        let snapshot_reads = txn.snapshot_reads.clone();
        txn.newly_locked.clear();
        txn.bytes_read = 0;
        txn.request_bytes = ops.iter().map(TxnOp::approximate_bytes).sum();
        let takes_rows = ops.iter().any(|op| matches!(op, TxnOp::Take { .. }));
        let primary = txn.primary.clone().filter(|_| txn.locks_early() || takes_rows);
        let heartbeat = primary.map(|primary| HeartbeatTarget::new(txn, primary, LOCK_TTL_MS));
        let steps = async {
            self.keep_alive(txn, options).await?;
            let prefetched = self.prefetch(txn, ops, &[], options).await?;
            self.run_steps(txn, ops, &prefetched, options).await
        };
        let result = match heartbeat {
            Some(heartbeat) => self.with_heartbeats(heartbeat, Box::pin(steps)).await,
            None => steps.await,
        };
        if let Err(error) = &result {
            txn.buffer.undo();
            if !reveals_stored_data(error.code) {
                txn.snapshot_reads = snapshot_reads;
            }
            if txn.is_serializable() && reveals_stored_data(error.code) {
                txn.keep_locks_of_reads();
            } else {
                txn.reads.undo();
            }
            self.release_new_locks(txn, options).await;
        }
        txn.buffer.release_savepoint();
        (txn.bytes_read, txn.request_bytes) = (0, 0);
        // This only shrinks the reservation.
        let _ = txn.reserve_memory(options);
        result.map_err(|error| match error.code {
            // At worst a lock was acquired, and it is released when the transaction ends.
            Code::OutcomeUnknown => ServiceError { code: Code::DeadlineExceeded, ..error },
            _ => error,
        })
    }

    /// Releases the locks acquired by the current request, except the primary.
    ///
    /// Locks that cannot be released before the deadline are released when the transaction ends. A release
    /// in the background could arrive after the next request has locked the same key again.
    async fn release_new_locks(&self, txn: &mut Transaction, options: &CallOptions) {
        let mut keys = std::mem::take(&mut txn.newly_locked);
        keys.retain(|key| txn.primary.as_ref() != Some(key));
        if keys.is_empty() {
            return;
        }
        let (start_ts, for_update_ts) = (txn.start_ts, txn.for_update_ts);
        let release = Cleanup::Release { keys: keys.clone(), start_ts, for_update_ts };
        let is_done = self.try_clean_up(&release, options).await.is_ok();
        for key in keys {
            if txn.locked.remove(&key).is_some() && is_done {
                txn.may_be_locked.remove(&key);
            }
        }
    }

    /// Commits `txn`. The caller must pass the returned cleanup to [`Self::clean_up`].
    pub(crate) async fn commit_session(
        self: &Arc<Self>,
        txn: &mut Transaction,
        id: &TxnId,
        idempotency: Option<&Idempotency>,
        options: &CallOptions,
    ) -> Finished {
        let min_commit_ts = match self.prepare_commit(txn, id, idempotency, options).await {
            Ok(min_commit_ts) => min_commit_ts,
            Err(error) => {
                return Finished { outcome: Err(error), cleanup: Cleanup::all_locks(txn) };
            }
        };
        let finished = self.commit(txn, min_commit_ts, options).await;
        let outcome = finished.outcome.map_err(|error| match error.txn.as_deref() {
            // The idempotency key is used up, so retrying in a new transaction would not help.
            Some(TxnError::AlreadyExists { key, .. } | TxnError::WriteConflict { key, .. })
                if idempotency.is_some_and(|it| is_record_of(key, it))
                    && error.code != Code::TxnRolledBack =>
            {
                key_is_taken()
            }
            _ => error,
        });
        Finished { outcome, ..finished }
    }

    /// Adds the session and idempotency records to `txn` and returns its minimum commit timestamp.
    async fn prepare_commit(
        &self,
        txn: &mut Transaction,
        id: &TxnId,
        idempotency: Option<&Idempotency>,
        options: &CallOptions,
    ) -> Result<Timestamp, ServiceError> {
        if !txn.buffer.has_writes() {
            return Ok(Timestamp::ZERO);
        }
        self.keep_alive(txn, options).await?;
        let now = self.oracle.timestamp(options).await?;
        put_record(txn, txn.primary.clone().unwrap_or_else(|| session_key(id)), Bytes::new());
        if let Some(idempotency) = idempotency {
            let homes = self.homes_at(now, options).await?;
            let first = txn.buffer.written_in(KeyRange::txn_space()).next();
            let place = RecordPlace::new(first, homes.as_deref());
            match self.stored_outcome(idempotency, &place, &self.reader.context(now), options).await
            {
                Ok(None) => {}
                Ok(Some(_)) => return Err(key_is_taken()),
                Err(error) if error.code == Code::IdempotencyMismatch => return Err(key_is_taken()),
                Err(error) => return Err(error),
            }
            store_record(txn, (idempotency, place), &Places::default(), &Ok((true, Vec::new())))?;
        }
        Ok(now)
    }

    /// Determines the outcome of an unanswered commit, retrying for as long as its record is kept.
    /// Returns the commit timestamp, or 0 if the transaction was rolled back.
    pub(crate) async fn settle_session(
        &self,
        record: &Key,
        start_ts: Timestamp,
        cleanup: Cleanup,
    ) -> Option<Timestamp> {
        const PAUSE: Duration = Duration::from_millis(500);
        loop {
            let options = self.client.background_options();
            let done = self.try_clean_up(&cleanup, &options).await;
            let recorded = match done {
                Ok(()) => self.state_in(record, start_ts, true, &options).await,
                Err(error) => Err(error),
            };
            match recorded {
                Ok(RecordState::Committed(commit_ts)) => return Some(commit_ts),
                Ok(RecordState::RolledBack) => return Some(Timestamp::ZERO),
                Ok(RecordState::Unknown) => return None,
                Ok(RecordState::Open | RecordState::Committing) => {}
                Err(error) => tracing::debug!(%error, "transaction outcome is still unknown"),
            }
            self.client.back_off(PAUSE, Moment::NEVER).await;
        }
    }
}

/// Builds the error for an Idempotency-Key under which another transaction has committed. That may
/// have been an earlier attempt at the same work, whose response was lost.
fn key_is_taken() -> ServiceError {
    let detail = "another transaction already used this Idempotency-Key; if it did the same work, do not repeat it";
    ServiceError::new(Code::IdempotencyMismatch, detail)
}

/// Returns whether the error reveals stored data. If so, it counts as a read for a serializable
/// transaction, even though the steps failed.
fn reveals_stored_data(code: Code) -> bool {
    matches!(
        code,
        Code::AlreadyExists
            | Code::AssertionFailed
            | Code::CasMismatch
            | Code::KeyNotFound
            | Code::NotAnInteger
    )
}
