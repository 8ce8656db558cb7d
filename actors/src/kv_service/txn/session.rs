//! The operations that an interactive transaction's actor delegates: steps, commit and heartbeats.
//!
//! A transaction that writes also stores a record as its primary, under a key derived from its id.
//! Any node can therefore find the outcome from the id alone, even if the owner is gone or its reply
//! was lost, and a repeated commit takes effect only once.
use super::aftermath::Cleanup;
use super::commit::{Ended, HeartbeatTarget};
use super::core::fate::TxnOutcome;
use super::idempotency::{RECORD_MS, put_record, record_key, store_record};
use super::once::check_keys;
use super::steps::{LOCK_TTL_MS, Transaction};
use crate::kv_service::api::Inner;
use crate::kv_service::{CallOptions, KvService, ServiceError};
use bytes::Bytes;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::key::{COORDINATOR_KEYSPACE, txn_key};
use troupe_types::txn::session::{Idempotency, TxnId, TxnOp, TxnOpResult, TxnSettings};
use troupe_types::txn::{CheckTxnStatus, LockInfo, LockKind, TxnError, TxnStatus};
use troupe_types::{Code, Key, Moment, Timestamp, TraceTags};

const SESSION: &str = "session/";

/// Returns the key of an interactive transaction's record.
pub(crate) fn session_key(id: &TxnId) -> Key {
    let TxnId { store, start_ts, nonce } = id;
    txn_key(COORDINATOR_KEYSPACE, format!("{SESSION}{store}-{start_ts}-{nonce:016x}").as_bytes())
}

/// Returns whether `key` is the key of a session record.
pub(super) fn is_session_key(key: &Key) -> bool {
    key.starts_with(&txn_key(COORDINATOR_KEYSPACE, SESSION.as_bytes()))
}

/// Builds the error for a request that arrives after `id` has committed.
pub(crate) fn committed(id: &TxnId, commit_ts: Timestamp) -> TxnError {
    TxnError::Committed { start_ts: id.start_ts, commit_ts, key: session_key(id) }
}

/// A transaction's state according to its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recorded {
    Committed(Timestamp),
    /// Permanently rolled back.
    RolledBack,
    /// Holds locks but has not started to commit.
    Open,
    Committing,
    /// There is no record: it has not been written yet, or is no longer kept.
    Unknown,
}

impl KvService {
    /// Begins a transaction at a fresh timestamp.
    ///
    /// # Errors
    /// `PD_UNAVAILABLE` if the oracle cannot be reached.
    pub(crate) async fn begin(
        &self,
        settings: TxnSettings,
        o: &CallOptions,
    ) -> Result<Transaction, ServiceError> {
        let began = self.env().now();
        let start_ts = self.timestamp(o).await?;
        Ok(Transaction::new(settings, start_ts, began))
    }

    /// Runs `ops`. If any of them fails, all of their writes are undone.
    pub(crate) async fn session_ops(
        &self,
        txn: &mut Transaction,
        ops: &[TxnOp],
        o: &CallOptions,
    ) -> Result<Vec<TxnOpResult>, ServiceError> {
        check_keys(&[], ops.iter())?;
        txn.buffer.set_savepoint();
        txn.reads.set_savepoint();
        let seen = txn.seen.clone();
        txn.newly_locked.clear();
        txn.bytes_read = 0;
        txn.bytes_asked = ops.iter().map(TxnOp::approximate_bytes).sum();
        let inner = &self.0;
        let takes_rows = ops.iter().any(|op| matches!(op, TxnOp::Take { .. }));
        let primary = txn.primary.clone().filter(|_| txn.locks_early() || takes_rows);
        let pulse = primary.map(|primary| HeartbeatTarget::new(txn, primary, LOCK_TTL_MS));
        let ran = async {
            inner.keep_alive(txn, o).await?;
            let known = inner.prepare(txn, ops, &[], o).await?;
            inner.run_steps(txn, ops, &known, o).await
        };
        let ran = match pulse {
            Some(pulse) => inner.with_heartbeats(pulse, ran).await,
            None => ran.await,
        };
        if let Err(error) = &ran {
            txn.buffer.undo();
            if !reveals_stored_data(error.code) {
                txn.seen = seen;
            }
            if txn.is_serializable() && reveals_stored_data(error.code) {
                txn.keep_locks_of_reads();
            } else {
                txn.reads.undo();
            }
            inner.unlock_new(txn, o).await;
        }
        (txn.bytes_read, txn.bytes_asked) = (0, 0);
        // This only shrinks the reservation.
        let _ = txn.reserve_memory(o);
        ran.map_err(|error| match error.code {
            // At worst a lock was acquired, and it is released when the transaction ends.
            Code::OutcomeUnknown => ServiceError { code: Code::DeadlineExceeded, ..error },
            _ => error,
        })
    }

    /// Commits `txn`. The caller must pass the returned cleanup to [`KvService::end_session`].
    pub(crate) async fn session_commit(
        &self,
        txn: &mut Transaction,
        id: &TxnId,
        idempotency: Option<&Idempotency>,
        o: &CallOptions,
    ) -> Ended {
        let inner = &self.0;
        let min_commit_ts = match inner.ready_to_commit(txn, id, idempotency, o).await {
            Ok(min_commit_ts) => min_commit_ts,
            Err(error) => return Ended { outcome: Err(error), then: inner.release(txn) },
        };
        let ended = inner.commit(txn, min_commit_ts, o).await;
        let taken = idempotency.map(record_key);
        let outcome = ended.outcome.map_err(|error| match error.txn.as_deref() {
            // The idempotency key is used up, so retrying in a new transaction would not help.
            Some(TxnError::AlreadyExists { key, .. } | TxnError::WriteConflict { key, .. })
                if Some(key) == taken.as_ref() && error.code != Code::TxnRolledBack =>
            {
                key_is_taken()
            }
            _ => error,
        });
        Ended { outcome, ..ended }
    }

    /// Returns the cleanup for locks that `txn` may have acquired but did not use.
    pub(crate) fn stray_locks(&self, txn: &Transaction) -> Cleanup {
        self.0.release_if(txn, |key| !txn.buffer.holds(key))
    }

    /// Returns the cleanup for all locks of an aborted transaction.
    pub(crate) fn all_locks(&self, txn: &Transaction) -> Cleanup {
        self.0.release(txn)
    }

    /// Runs a transaction's cleanup in the background.
    pub(crate) fn end_session(&self, then: Cleanup) {
        self.0.finish(then);
    }

    /// Runs `work` in a task that may outlive the caller.
    pub(crate) fn spawn_detached(&self, work: impl Future<Output = ()> + 'static) {
        self.0.spawn(work);
    }

    /// Determines the outcome of an unanswered commit, retrying for as long as its record is kept.
    /// Returns the commit timestamp, or 0 if the transaction was rolled back.
    pub(crate) async fn settle_session(&self, id: &TxnId, then: Cleanup) -> Option<Timestamp> {
        const PAUSE: Duration = Duration::from_millis(500);
        loop {
            let o = self.0.background();
            let done = self.0.finish_once(&then, &o).await;
            let recorded = match done {
                Ok(()) => self.recorded(id, true, &o).await,
                Err(error) => Err(error),
            };
            match recorded {
                Ok(Recorded::Committed(commit_ts)) => return Some(commit_ts),
                Ok(Recorded::RolledBack) => return Some(Timestamp::ZERO),
                Ok(Recorded::Unknown) => return None,
                Ok(Recorded::Open | Recorded::Committing) => {}
                Err(error) => tracing::debug!(%error, "transaction outcome is still unknown"),
            }
            self.0.pause(PAUSE, Moment::NEVER).await;
        }
    }

    /// Keeps the locks of `txn` alive.
    ///
    /// # Errors
    /// Carries the Region's error if another request has rolled the transaction back.
    pub(crate) async fn session_heartbeat(
        &self,
        txn: &mut Transaction,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.0.keep_alive(txn, o).await
    }

    /// Returns the state of transaction `id` according to its record. With `end_it`, also forces an
    /// outcome: if the transaction has not committed, it never will.
    ///
    /// # Errors
    /// Fails if the record's Region is unavailable or the id's timestamp is in the future.
    pub(crate) async fn recorded(
        &self,
        id: &TxnId,
        end_it: bool,
        o: &CallOptions,
    ) -> Result<Recorded, ServiceError> {
        let inner = &self.0;
        let now = inner.timestamp(o).await?;
        if id.start_ts > now {
            let detail = "the timestamp in the transaction id is in the future";
            return Err(Inner::error(Code::TxnNotFound, detail));
        }
        // A missing record proves nothing once it may have been garbage-collected.
        let is_forgotten = now.physical_ms() >= id.start_ts.physical_ms() + RECORD_MS;
        let check = CheckTxnStatus {
            primary: session_key(id),
            start_ts: id.start_ts,
            caller_start_ts: Timestamp::ZERO,
            current_ts: now,
            rollback_if_not_exist: end_it && !is_forgotten,
            force_sync_commit: false,
            resolving_pessimistic_lock: false,
            verify_is_primary: false,
        };
        match inner.ask_status(&check, o).await? {
            Ok(TxnStatus::Committed { commit_ts }) => Ok(Recorded::Committed(commit_ts)),
            Ok(TxnStatus::RolledBack { .. }) => Ok(Recorded::RolledBack),
            Ok(TxnStatus::Alive { lock, .. }) if end_it => inner.force_outcome(*lock, o).await,
            Ok(TxnStatus::Alive { lock, .. }) => inner.live_lock_state(&lock, o).await,
            Err(TxnError::TxnNotFound { .. }) => Ok(Recorded::Unknown),
            Err(error) => Err(ServiceError::of_txn(error, &Default::default())),
        }
    }

    /// Returns the options for a session's internal work.
    pub(crate) fn session_options(&self, deadline: Moment, tags: TraceTags) -> CallOptions {
        CallOptions { deadline, tags, ..self.0.background() }
    }
}

/// Builds the error for an Idempotency-Key under which another transaction has committed. That may
/// have been an earlier attempt at the same work, whose response was lost.
fn key_is_taken() -> ServiceError {
    let detail = "another transaction already used this Idempotency-Key; if it did the same work, do not repeat it";
    Inner::error(Code::IdempotencyMismatch, detail)
}

/// Returns whether the error reveals stored data. If so, it counts as a read for a serializable
/// transaction, even though the steps failed.
fn reveals_stored_data(code: Code) -> bool {
    matches!(code, Code::AlreadyExists | Code::NotAnInteger)
}

impl Inner {
    /// Releases the locks acquired by the current request, except the primary.
    ///
    /// Locks that cannot be released before the deadline are released when the transaction ends. A release
    /// in the background could arrive after the next request has locked the same key again.
    async fn unlock_new(self: &Arc<Self>, txn: &mut Transaction, o: &CallOptions) {
        let mut keys = std::mem::take(&mut txn.newly_locked);
        keys.retain(|key| txn.primary.as_ref() != Some(key));
        if keys.is_empty() {
            return;
        }
        let (start_ts, for_update_ts) = (txn.start_ts, txn.for_update_ts);
        let release = Cleanup::Release { keys: keys.clone(), start_ts, for_update_ts };
        let is_done = self.finish_once(&release, o).await.is_ok();
        for key in keys {
            if txn.locked.remove(&key).is_some() && is_done {
                txn.may_be_locked.remove(&key);
            }
        }
    }

    /// Adds the session and idempotency records to `txn` and returns its minimum commit timestamp.
    async fn ready_to_commit(
        self: &Arc<Self>,
        txn: &mut Transaction,
        id: &TxnId,
        idempotency: Option<&Idempotency>,
        o: &CallOptions,
    ) -> Result<Timestamp, ServiceError> {
        if !txn.buffer.has_writes() {
            return Ok(Timestamp::ZERO);
        }
        self.keep_alive(txn, o).await?;
        let now = self.timestamp(o).await?;
        put_record(txn, session_key(id), Bytes::new());
        if let Some(idempotency) = idempotency {
            match self.earlier(idempotency, now, o).await {
                Ok(None) => {}
                Ok(Some(_)) => return Err(key_is_taken()),
                Err(error) if error.code == Code::IdempotencyMismatch => return Err(key_is_taken()),
                Err(error) => return Err(error),
            }
            store_record(txn, idempotency, &Ok((true, Vec::new())));
        }
        Ok(now)
    }

    async fn force_outcome(
        self: &Arc<Self>,
        lock: LockInfo,
        o: &CallOptions,
    ) -> Result<Recorded, ServiceError> {
        Ok(match self.settle(&lock.key, lock.start_ts, o).await? {
            Timestamp::ZERO => Recorded::RolledBack,
            commit_ts => Recorded::Committed(commit_ts),
        })
    }

    async fn live_lock_state(
        self: &Arc<Self>,
        lock: &LockInfo,
        o: &CallOptions,
    ) -> Result<Recorded, ServiceError> {
        Ok(match self.lock_outcome(lock, Timestamp::ZERO, o).await? {
            TxnOutcome::Committed(commit_ts) => Recorded::Committed(commit_ts),
            TxnOutcome::RolledBack => Recorded::RolledBack,
            // The owner may reacquire the lock.
            TxnOutcome::LocksVoid => Recorded::Unknown,
            TxnOutcome::Pushed | TxnOutcome::Alive if lock.kind == LockKind::Pessimistic => {
                Recorded::Open
            }
            TxnOutcome::Pushed | TxnOutcome::Alive => Recorded::Committing,
        })
    }
}
