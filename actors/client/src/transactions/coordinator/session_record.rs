//! The record of an interactive transaction.
//!
//! A transaction that writes also stores a record as its primary, under a key derived from its id.
//! Any node can therefore find the outcome from the id alone, even if the owner is gone or its reply
//! was lost, and a repeated commit takes effect only once.
//!
//! The record is in the home of the first key that the transaction locks or writes. The id does not say
//! which home that is, so a node other than the owner looks in all of them.
use super::Coordinator;
use super::idempotency::RECORD_MS;
use super::transaction::Transaction;
use crate::transactions::resolver::TxnOutcome;
use crate::{CallOptions, ServiceError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use troupe_types::pd::homes::Area;
use troupe_types::txn::session::{
    SessionPhase, SessionReply, SessionRequest, SessionState, TxnId, TxnOp,
};
use troupe_types::txn::{CheckTxnStatus, LockInfo, LockKind, TxnError, TxnStatus};
use troupe_types::{Code, Key, Timestamp, UnixMillis};

const SESSION: &str = "session/";

/// Returns the key of an interactive transaction's record, if it has no home.
pub(crate) fn session_key(id: &TxnId) -> Key {
    session_key_in(Area::SHARED, id)
}

fn session_key_in(area: Area, TxnId { store, start_ts, nonce }: &TxnId) -> Key {
    area.key(format!("{SESSION}{store}-{start_ts}-{nonce:016x}").as_bytes())
}

/// Returns whether `key` is the key of a session record.
pub(super) fn is_session_key(key: &Key) -> bool {
    Area::split(key).is_some_and(|(_, name)| name.starts_with(SESSION.as_bytes()))
}

/// Moves the record to the home of `ops`, unless the transaction has already locked or written something.
pub(super) fn place_session_record(txn: &mut Transaction, ops: &[TxnOp]) {
    let is_bound = txn.buffer.has_writes() || !txn.may_be_locked.is_empty() || txn.may_lock_late;
    let Some(homes) = txn.homes.as_deref().filter(|_| !is_bound) else { return };
    let first = ops.iter().find_map(TxnOp::written_key).or(ops.iter().flat_map(TxnOp::keys).next());
    // Whoever looks for the record must know its home, whenever that is.
    let home = first.and_then(|key| homes.of(key)).filter(|it| it.is_known_at(txn.start_ts));
    if let Some((_, name)) = txn.primary.as_deref().and_then(Area::split) {
        txn.primary = Some(home.map_or(Area::SHARED, |it| it.area).key(name));
    }
}

/// Builds the error for a request that arrives after `id` has committed.
pub(crate) fn already_committed(id: &TxnId, commit_ts: Timestamp) -> TxnError {
    TxnError::Committed { start_ts: id.start_ts, commit_ts, key: session_key(id) }
}

/// A transaction's state according to its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordState {
    Committed(Timestamp),
    /// Permanently rolled back.
    RolledBack,
    /// Holds locks but has not started to commit.
    Open,
    Committing,
    /// There is no record: it has not been written yet, or is no longer kept.
    Unknown,
}

impl Coordinator {
    /// Serves `request` from the transaction's record alone. If the caller is the owner itself and
    /// does not know the transaction, `since` is the time at which the owner started.
    ///
    /// Before reporting that a transaction did not commit, this ensures that it never will, because
    /// its coordinator's requests may still be in flight. A status query leaves the transaction alone
    /// unless it comes from the owner: a transaction unknown to its live owner cannot continue.
    ///
    /// # Errors
    /// `TXN_EXPIRED` if it did not commit, `TXN_COMMITTED` if it did, `TXN_NOT_FOUND` if its live
    /// owner should know it but does not, `TXN_OUTCOME_UNKNOWN` if its record is no longer kept, or
    /// any error from reading the record.
    pub(crate) async fn reply_from_record(
        &self,
        id: &TxnId,
        request: &SessionRequest,
        since: Option<UnixMillis>,
        options: &CallOptions,
    ) -> Result<SessionReply, ServiceError> {
        let is_status_query = matches!(request, SessionRequest::Status { .. });
        let aborts_txn = !is_status_query || since.is_some();
        let phase = match self.record_state(id, aborts_txn, options).await? {
            RecordState::Committed(commit_ts) => SessionPhase::Committed { commit_ts, by: None },
            RecordState::RolledBack => {
                if since.is_some_and(|since| id.start_ts.physical_ms() > since.get()) {
                    let detail = "the transaction is unknown to the node named in its id";
                    return Err(ServiceError::new(Code::TxnNotFound, detail));
                }
                SessionPhase::RolledBack
            }
            RecordState::Open => SessionPhase::Open,
            RecordState::Committing => SessionPhase::Committing,
            RecordState::Unknown => SessionPhase::Unknown,
        };
        let is_commit = matches!(request, SessionRequest::Commit { .. });
        let is_rollback = matches!(request, SessionRequest::Rollback { .. });
        let fits = match phase {
            SessionPhase::Committed { .. } => is_status_query || is_commit,
            SessionPhase::RolledBack => is_status_query || is_rollback,
            SessionPhase::Open | SessionPhase::Committing | SessionPhase::Unknown => {
                is_status_query
            }
        };
        if fits {
            return Ok(SessionReply::State(SessionState {
                id: *id,
                settings: None,
                phase,
                keys: 0,
                expires_in_ms: 0,
                began_at: UnixMillis(id.start_ts.physical_ms()),
            }));
        }
        Err(match phase {
            SessionPhase::Committed { commit_ts, .. } => {
                ServiceError::from(already_committed(id, commit_ts))
            }
            SessionPhase::RolledBack => {
                let detail = "the node that held the transaction restarted or is gone; begin again";
                ServiceError::new(Code::TxnExpired, detail)
            }
            SessionPhase::Open | SessionPhase::Committing | SessionPhase::Unknown => {
                let detail = "the transaction began more than 24 hours ago; its outcome is no longer recorded";
                ServiceError::new(Code::TxnOutcomeUnknown, detail)
            }
        })
    }

    /// Returns the state of transaction `id` according to its record. With `force`, also forces an
    /// outcome: if the transaction has not committed, it never will.
    ///
    /// # Errors
    /// Fails if the record's Region is unavailable or the id's timestamp is in the future.
    async fn record_state(
        &self,
        id: &TxnId,
        force: bool,
        options: &CallOptions,
    ) -> Result<RecordState, ServiceError> {
        let homes = self.homes_at(self.oracle.timestamp(options).await?, options).await?;
        let areas = homes.iter().flat_map(|it| &it.list).map(|it| it.area).chain([Area::SHARED]);
        let keys = Vec::from_iter(areas.map(|area| session_key_in(area, id)));
        let ask = |key| self.state_in(key, id.start_ts, force, options);
        let (mut asked, mut states) =
            (FuturesUnordered::from_iter(keys.iter().map(ask)), Vec::new());
        while let Some(state) = asked.next().await {
            match state {
                // Only one area can have a lock or a commit, so an unreachable one no longer matters.
                Ok(RecordState::Committed(_) | RecordState::Open | RecordState::Committing) => {
                    return state;
                }
                Ok(RecordState::RolledBack | RecordState::Unknown) | Err(_) => states.push(state),
            }
        }
        let states = states.into_iter().collect::<Result<Vec<_>, _>>()?;
        match (states.contains(&RecordState::RolledBack), states.contains(&RecordState::Unknown)) {
            // An interrupted attempt to force the outcome may have missed the area that matters.
            (true, true) if !force => Box::pin(self.record_state(id, true, options)).await,
            (_, true) => Ok(RecordState::Unknown),
            (_, false) => Ok(RecordState::RolledBack),
        }
    }

    /// Like [`Self::record_state`], for the record at `key` alone.
    pub(super) async fn state_in(
        &self,
        key: &Key,
        start_ts: Timestamp,
        force: bool,
        options: &CallOptions,
    ) -> Result<RecordState, ServiceError> {
        let now = self.oracle.timestamp(options).await?;
        if start_ts > now {
            let detail = "the timestamp in the transaction id is in the future";
            return Err(ServiceError::new(Code::TxnNotFound, detail));
        }
        // A missing record proves nothing once it may have been garbage-collected.
        let is_forgotten = now.physical_ms() >= start_ts.physical_ms() + RECORD_MS;
        let check = CheckTxnStatus {
            primary: key.clone(),
            start_ts,
            caller_start_ts: Timestamp::ZERO,
            current_ts: now,
            rollback_if_not_exist: force && !is_forgotten,
            force_sync_commit: false,
            resolving_pessimistic_lock: false,
            verify_is_primary: false,
        };
        match self.resolver.check_status(&check, options).await? {
            Ok(TxnStatus::Committed { commit_ts }) => Ok(RecordState::Committed(commit_ts)),
            Ok(TxnStatus::RolledBack { .. }) => Ok(RecordState::RolledBack),
            Ok(TxnStatus::Alive { lock, .. }) if force => {
                self.force_record_state(*lock, options).await
            }
            Ok(TxnStatus::Alive { lock, .. }) => self.live_lock_state(&lock, options).await,
            Err(TxnError::TxnNotFound { .. }) => Ok(RecordState::Unknown),
            Err(error) => Err(ServiceError::from(error)),
        }
    }

    async fn force_record_state(
        &self,
        lock: LockInfo,
        options: &CallOptions,
    ) -> Result<RecordState, ServiceError> {
        let commit_ts = self.resolver.force_outcome(&lock.key, lock.start_ts, options).await?;
        // The lock of an async commit is still there, and other nodes would report it as committing.
        self.resolver.resolve_primary(&lock, commit_ts, options).await;
        Ok(match commit_ts {
            Timestamp::ZERO => RecordState::RolledBack,
            commit_ts => RecordState::Committed(commit_ts),
        })
    }

    async fn live_lock_state(
        &self,
        lock: &LockInfo,
        options: &CallOptions,
    ) -> Result<RecordState, ServiceError> {
        Ok(match self.resolver.lock_outcome(lock, Timestamp::ZERO, options).await? {
            TxnOutcome::Committed(commit_ts) => RecordState::Committed(commit_ts),
            TxnOutcome::RolledBack => RecordState::RolledBack,
            // The owner may reacquire the lock.
            TxnOutcome::LocksVoid => RecordState::Unknown,
            TxnOutcome::Pushed | TxnOutcome::Alive if lock.kind == LockKind::Pessimistic => {
                RecordState::Open
            }
            TxnOutcome::Pushed | TxnOutcome::Alive => RecordState::Committing,
        })
    }
}
