//! Sends requests to the owner of an interactive transaction, and determines the outcome when the
//! owner does not reply.
use super::commit::unknown;
use super::session::{Recorded, committed};
use crate::kv_service::api::Inner;
use crate::kv_service::ask::Failure;
use crate::kv_service::core::{
    Causes, Reaction, RetryBackoff, on_region_error, on_transport_error,
};
use crate::kv_service::{CallOptions, KvService, ServiceError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_types::command::SMALL_READ;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::TxnError;
use troupe_types::txn::session::{
    SessionError, SessionPhase, SessionReply, SessionRequest, SessionState, TxnId,
};
use troupe_types::{Class, Code, Moment, RegionEpoch, SYSTEM_REGION, StoreId, UnixMillis};

/// How long to retry an unreachable owner before falling back to the transaction's record.
const OWNER_TIMEOUT: Duration = Duration::from_secs(2);

/// Tracks how long an owner has been unreachable. A rejection resets it: the owner is alive, so the
/// transaction may be too, and falling back to the record would abort it.
#[derive(Default)]
struct Silence(Option<Moment>);

impl Silence {
    /// Records a failed request and returns whether the owner is now presumed dead.
    fn is_too_long(&mut self, failure: &Failure, now: Moment) -> bool {
        match failure {
            Failure::Transport(_) => now.since(*self.0.get_or_insert(now)) >= OWNER_TIMEOUT,
            Failure::Region(_) => {
                self.0 = None;
                false
            }
        }
    }
}

impl Inner {
    pub(super) async fn ask_session(
        self: &Arc<Self>,
        request: SessionRequest,
        o: &CallOptions,
    ) -> Result<SessionReply, ServiceError> {
        let (request, answer) = self.ask_with_reservation(request, o).await;
        let error = match answer {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        Err(match request {
            SessionRequest::Ops { id, .. } | SessionRequest::OpsWithin { id, .. }
                if error.code == Code::OutcomeUnknown =>
            {
                self.give_up(id, error, o).await
            }
            SessionRequest::Commit { .. } => perhaps_committed(session_failed(error)),
            _ => session_failed(error),
        })
    }

    /// Sends `request` to the owner. A remote owner may return large results only once this node has
    /// reserved memory for them; until then, it undoes the steps and reports the size needed.
    async fn ask_with_reservation(
        self: &Arc<Self>,
        mut request: SessionRequest,
        o: &CallOptions,
    ) -> (SessionRequest, Result<SessionReply, ServiceError>) {
        let before = o.memory.bytes();
        if let SessionRequest::Ops { id, ops } = &mut request
            && !self.parts.local.has_store(id.store)
        {
            let (id, ops, max_bytes) = (*id, std::mem::take(ops), SMALL_READ);
            request = SessionRequest::OpsWithin { id, ops, max_bytes };
        }
        let mut waiting = None;
        loop {
            let answer = self.ask_owner(&request, o).await;
            let longer = match &answer {
                Err(ServiceError { txn: Some(error), .. }) => match **error {
                    TxnError::ReplyTooLong { bytes } => Some(bytes),
                    _ => None,
                },
                _ => None,
            };
            let (Some(bytes), SessionRequest::OpsWithin { max_bytes, .. }) = (longer, &mut request)
            else {
                return (request, answer);
            };
            *max_bytes = bytes;
            let room = self.reserve_memory(before, bytes, o).await;
            // The steps may wait for locks.
            match room.and_then(|()| Self::wait_for_lock(o)) {
                Ok(waits) => drop(waiting.replace(waits)),
                Err(error) => return (request, Err(error)),
            }
        }
    }

    /// Rolls back a transaction after the reply to some steps was lost, even if the client disconnects.
    /// Resending would run the steps twice: a `take` would remove a second row and lose the first.
    async fn give_up(
        self: &Arc<Self>,
        id: TxnId,
        lost: ServiceError,
        o: &CallOptions,
    ) -> ServiceError {
        let (tell, answer) = oneshot::channel();
        let inner = self.clone();
        self.spawn(async move {
            let rollback = SessionRequest::Rollback { id };
            // The client may have gone.
            let _ = tell.send(inner.ask_owner(&rollback, &inner.background()).await);
        });
        let env = &self.parts.env;
        let ended = tokio::select! {
            biased;
            ended = answer => ended.ok(),
            () = env.spawner.sleep(o.deadline.since(env.now())) => None,
        };
        let (code, what) = match ended {
            Some(Ok(_)) => (Code::TxnRolledBack, "was"),
            Some(Err(error)) if error.code == Code::TxnCommitted => return error,
            Some(Err(_)) | None => (Code::TxnOutcomeUnknown, "is being"),
        };
        let detail = format!(
            "the reply to these steps was lost, so the transaction {what} rolled back; begin again"
        );
        ServiceError { code, detail, ..lost }
    }

    async fn ask_owner(
        self: &Arc<Self>,
        request: &SessionRequest,
        o: &CallOptions,
    ) -> Result<SessionReply, ServiceError> {
        let owner = match request.id() {
            None => self.own_store()?,
            Some(id) if self.is_member(id.store, o).await? => id.store,
            Some(id) => return KvService(self.clone()).without_owner(&id, request, None, o).await,
        };
        let (mut silence, mut pauses) = (Silence::default(), RetryBackoff::default());
        let mut causes = Causes::default();
        loop {
            if self.parts.env.now() >= o.deadline {
                return Err(self.out_of_time(&causes));
            }
            let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
            let body = RegionBody::Session(Box::new(request.clone()));
            let sent = RegionRequest { store: owner, target, body };
            let is_write = !request.is_repeatable();
            // A local owner takes over the request's memory accounting.
            let held = o.memory.bytes();
            if self.parts.local.has_store(owner) {
                o.memory.hold(0);
            }
            let failure = match self.dispatch(sent, is_write, o).await {
                Ok(RegionReply::Session(result)) => {
                    return result.map_err(|error| ServiceError::of_session(error, &causes));
                }
                Ok(other) => return Err(ServiceError::unexpected(&other)),
                Err(failure) => failure,
            };
            o.memory.hold(held);
            let reaction = match &failure {
                Failure::Region(error) => {
                    causes.region_error(SYSTEM_REGION, error);
                    on_region_error(error, is_write)
                }
                Failure::Transport(error) => {
                    causes.transport_error(SYSTEM_REGION, owner.get(), error);
                    on_transport_error(error, is_write)
                }
            };
            if let Reaction::Fail(code) = reaction {
                return Err(self.failed(code, &failure, &causes));
            }
            let is_gone = silence.is_too_long(&failure, self.parts.env.now());
            if let Some(id) = request.id().filter(|_| is_gone) {
                return KvService(self.clone()).without_owner(&id, request, None, o).await;
            }
            self.pause(pauses.next(&reaction), o.deadline).await;
        }
    }

    /// Picks a local Store to own a new transaction.
    fn own_store(&self) -> Result<StoreId, ServiceError> {
        let directory = self.parts.directory.load();
        let mut stores = directory.stores.keys().copied();
        stores.find(|store| self.parts.local.has_store(*store)).ok_or_else(|| {
            Self::error(Code::NotReady, "this node has no Store to host a transaction yet")
        })
    }

    /// Returns whether `store` belongs to the cluster. PD learns of a new Store before the local
    /// directory does. Its transactions are alive, so this waits for the directory to catch up.
    async fn is_member(
        self: &Arc<Self>,
        store: StoreId,
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let mut pauses = RetryBackoff::default();
        while !self.parts.directory.load().stores.contains_key(&store) {
            let view = match KvService(self.clone()).pd(PdRequest::Cluster, o.deadline).await? {
                PdReply::Cluster(view) => view,
                other => return Err(ServiceError::unexpected(&other)),
            };
            if view.stores.iter().all(|known| known.info.id != store) {
                return Ok(false);
            }
            if self.parts.env.now() >= o.deadline {
                return Err(self.out_of_time(&Causes::default()));
            }
            self.pause(pauses.next(&Reaction::RefreshRoute), o.deadline).await;
        }
        Ok(true)
    }
}

impl KvService {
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
    pub(crate) async fn without_owner(
        &self,
        id: &TxnId,
        request: &SessionRequest,
        since: Option<UnixMillis>,
        o: &CallOptions,
    ) -> Result<SessionReply, ServiceError> {
        let is_status_query = matches!(request, SessionRequest::Status { .. });
        let aborts_txn = !is_status_query || since.is_some();
        let phase = match self.recorded(id, aborts_txn, o).await? {
            Recorded::Committed(commit_ts) => SessionPhase::Committed { commit_ts, by: None },
            Recorded::RolledBack => {
                if since.is_some_and(|since| id.start_ts.physical_ms() > since.get()) {
                    let detail = "the transaction is unknown to the node named in its id";
                    return Err(Inner::error(Code::TxnNotFound, detail));
                }
                SessionPhase::RolledBack
            }
            Recorded::Open => SessionPhase::Open,
            Recorded::Committing => SessionPhase::Committing,
            Recorded::Unknown => SessionPhase::Unknown,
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
                ServiceError::of_txn(committed(id, commit_ts), &Causes::default())
            }
            SessionPhase::RolledBack => {
                let detail = "the node that held the transaction restarted or is gone; begin again";
                Inner::error(Code::TxnExpired, detail)
            }
            SessionPhase::Open | SessionPhase::Committing | SessionPhase::Unknown => {
                let detail = "the transaction began more than 24 hours ago; its outcome is no longer recorded";
                Inner::error(Code::TxnOutcomeUnknown, detail)
            }
        })
    }
}

impl ServiceError {
    pub(super) fn of_session(error: SessionError, causes: &Causes) -> Self {
        let SessionError { code, detail, txn } = error;
        Self { txn, ..Self::new(code, detail, causes) }
    }
}

/// Maps the error of a commit that may have been sent before, possibly through another node. An error
/// about the transaction itself is final; an availability error becomes `TXN_OUTCOME_UNKNOWN`.
fn perhaps_committed(error: ServiceError) -> ServiceError {
    match error.code.class() {
        Class::Retry => unknown(error),
        Class::BadInput | Class::Conflict | Class::Unknown | Class::Fatal => error,
    }
}

/// Maps `OUTCOME_UNKNOWN` to `TXN_OUTCOME_UNKNOWN` for a session request whose reply was lost.
fn session_failed(error: ServiceError) -> ServiceError {
    match error.code {
        Code::OutcomeUnknown => ServiceError { code: Code::TxnOutcomeUnknown, ..error },
        _ => error,
    }
}

#[cfg(test)]
mod tests;
