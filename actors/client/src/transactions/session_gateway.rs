//! Sends requests to the owner of an interactive transaction, and falls back to the transaction's
//! record when the owner does not reply.
use crate::routing::{Causes, Failure, RegionClient, RetryAction, RetryBackoff};
use crate::transactions::coordinator::{Coordinator, outcome_unknown};
use crate::{CallOptions, ServiceError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_types::command::SMALL_READ;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::TxnError;
use troupe_types::txn::session::{SessionReply, SessionRequest, TxnId};
use troupe_types::{Class, Code, Moment, RegionEpoch, SYSTEM_REGION, StoreId};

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
            Failure::Transport(_) | Failure::Unsent => {
                now.since(*self.0.get_or_insert(now)) >= OWNER_TIMEOUT
            }
            Failure::Region(_) => {
                self.0 = None;
                false
            }
        }
    }
}

/// Forwards the requests of interactive transactions to the nodes that own them.
pub(crate) struct SessionGateway {
    client: Arc<RegionClient>,
    coordinator: Arc<Coordinator>,
}

impl SessionGateway {
    pub(crate) fn new(client: &Arc<RegionClient>, coordinator: &Arc<Coordinator>) -> Arc<Self> {
        Arc::new(Self { client: client.clone(), coordinator: coordinator.clone() })
    }

    /// Sends `request` to the owner of its transaction. A new transaction is owned by this node.
    pub(crate) async fn forward(
        self: &Arc<Self>,
        request: SessionRequest,
        options: &CallOptions,
    ) -> Result<SessionReply, ServiceError> {
        let (request, result) = self.send_with_reservation(request, options).await;
        let error = match result {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        Err(match request {
            SessionRequest::Ops { id, .. } | SessionRequest::OpsWithin { id, .. }
                if error.code == Code::OutcomeUnknown =>
            {
                self.roll_back_after_lost_reply(id, error, options).await
            }
            SessionRequest::Commit { .. } => commit_error(session_error(error)),
            _ => session_error(error),
        })
    }

    /// Sends `request` to the owner. A remote owner may return large results only once this node has
    /// reserved memory for them; until then, it undoes the steps and reports the size needed. A local
    /// owner does the same for a user with limits, because only this gateway can charge that user.
    async fn send_with_reservation(
        &self,
        mut request: SessionRequest,
        options: &CallOptions,
    ) -> (SessionRequest, Result<SessionReply, ServiceError>) {
        let before = options.memory.bytes();
        if let SessionRequest::Ops { id, ops } = &mut request
            && (!self.client.local.has_store(id.store) || options.memory.is_limited())
        {
            let (id, ops, max_bytes) = (*id, std::mem::take(ops), SMALL_READ);
            request = SessionRequest::OpsWithin { id, ops, max_bytes };
        }
        let mut waiting = None;
        loop {
            let result = self.send_to_owner(&request, options).await;
            let needed = match &result {
                Err(ServiceError { txn: Some(error), .. }) => match **error {
                    TxnError::ReplyTooLong { bytes } => Some(bytes),
                    _ => None,
                },
                _ => None,
            };
            let (Some(bytes), SessionRequest::OpsWithin { max_bytes, .. }) = (needed, &mut request)
            else {
                return (request, result);
            };
            *max_bytes = bytes;
            let reserved = self.client.reserve_memory(before, bytes, options).await;
            // The steps may wait for locks.
            match reserved.and_then(|()| options.wait_for_lock()) {
                Ok(waits) => drop(waiting.replace(waits)),
                Err(error) => return (request, Err(error)),
            }
        }
    }

    /// Rolls back a transaction after the reply to some steps was lost, even if the client disconnects.
    /// Resending would run the steps twice: a `take` would remove a second row and lose the first.
    async fn roll_back_after_lost_reply(
        self: &Arc<Self>,
        id: TxnId,
        lost: ServiceError,
        options: &CallOptions,
    ) -> ServiceError {
        let (sender, receiver) = oneshot::channel();
        let this = self.clone();
        self.client.spawn(async move {
            let rollback = SessionRequest::Rollback { id };
            let options = this.client.background_options();
            // The caller may be gone.
            let _ = sender.send(this.send_to_owner(&rollback, &options).await);
        });
        let ended = self.client.env.within(options.deadline, receiver).await.and_then(Result::ok);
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

    async fn send_to_owner(
        &self,
        request: &SessionRequest,
        options: &CallOptions,
    ) -> Result<SessionReply, ServiceError> {
        let owner = match request.id() {
            None => self.own_store()?,
            Some(id) if self.is_member(id.store, options).await? => id.store,
            Some(id) => {
                return self.coordinator.reply_from_record(&id, request, None, options).await;
            }
        };
        let (mut silence, mut backoff) = (Silence::default(), RetryBackoff::default());
        let mut causes = Causes::default();
        loop {
            if self.client.now() >= options.deadline {
                return Err(ServiceError::timed_out(&causes));
            }
            let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
            let body = RegionBody::Session(Box::new(request.clone()));
            let sent = RegionRequest { store: owner, target, body };
            let is_write = !request.is_repeatable();
            // A local owner takes over the request's memory accounting.
            let held = options.memory.bytes();
            if self.client.local.has_store(owner) && !options.memory.is_limited() {
                options.memory.hold(0);
            }
            let failure = match self.client.send_to_store(sent, is_write, options).await {
                Ok(RegionReply::Session(result)) => {
                    return result.map_err(|error| ServiceError::from_session(error, &causes));
                }
                Ok(other) => return Err(ServiceError::unexpected(&other)),
                Err(failure) => failure,
            };
            options.memory.hold(held);
            let action = failure.record(SYSTEM_REGION, owner, is_write, &mut causes);
            if let RetryAction::Fail(code) = action {
                return Err(failure.to_error(code, &causes));
            }
            let is_gone = silence.is_too_long(&failure, self.client.now());
            if let Some(id) = request.id().filter(|_| is_gone) {
                return self.coordinator.reply_from_record(&id, request, None, options).await;
            }
            self.client.back_off(backoff.next(&action), options.deadline).await;
        }
    }

    /// Picks a local Store to own a new transaction.
    fn own_store(&self) -> Result<StoreId, ServiceError> {
        let directory = self.client.directory.load();
        let mut stores = directory.stores.keys().copied();
        stores.find(|store| self.client.local.has_store(*store)).ok_or_else(|| {
            ServiceError::new(Code::NotReady, "this node has no Store to host a transaction yet")
        })
    }

    /// Returns whether `store` belongs to the cluster. PD learns of a new Store before the local
    /// directory does. Its transactions are alive, so this waits for the directory to catch up.
    async fn is_member(&self, store: StoreId, options: &CallOptions) -> Result<bool, ServiceError> {
        let mut backoff = RetryBackoff::default();
        while !self.client.directory.load().stores.contains_key(&store) {
            let view = match self.client.call_pd(PdRequest::Cluster, options.deadline).await? {
                PdReply::Cluster(view) => view,
                other => return Err(ServiceError::unexpected(&other)),
            };
            if view.stores.iter().all(|known| known.info.id != store) {
                return Ok(false);
            }
            if self.client.now() >= options.deadline {
                return Err(ServiceError::timed_out(&Causes::default()));
            }
            self.client.back_off(backoff.next(&RetryAction::RefreshRoute), options.deadline).await;
        }
        Ok(true)
    }
}

/// Maps the error of a commit that may have been sent before, possibly through another node. An error
/// about the transaction itself is final; an availability error becomes `TXN_OUTCOME_UNKNOWN`.
fn commit_error(error: ServiceError) -> ServiceError {
    match error.code.class() {
        Class::Retry => outcome_unknown(error),
        Class::BadInput | Class::Conflict | Class::Unknown | Class::Fatal => error,
    }
}

/// Maps `OUTCOME_UNKNOWN` to `TXN_OUTCOME_UNKNOWN` for a session request whose reply was lost.
fn session_error(error: ServiceError) -> ServiceError {
    match error.code {
        Code::OutcomeUnknown => ServiceError { code: Code::TxnOutcomeUnknown, ..error },
        _ => error,
    }
}

#[cfg(test)]
mod tests;
