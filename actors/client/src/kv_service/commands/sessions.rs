//! Commands for interactive transactions, and the check that each is used only by the user who began it.
//!
//! An id [records its user](TxnId::belongs_to) and is the same for everyone. Nodes up to 0.3.0 instead draw a
//! secret id, and [mask](TxnId::masked_for) it for each user. All nodes do so until the last is upgraded, and
//! always understand such ids.
use super::KvService;
use crate::{CallOptions, ServiceError};
use troupe_types::Code;
use troupe_types::txn::session::{SessionReply, SessionRequest, TxnId, TxnOp};
use troupe_types::version::Feature;

impl KvService {
    /// Begins an interactive transaction on this node, or sends a request to the node that owns one.
    ///
    /// # Errors
    /// `TXN_EXPIRED` if the transaction has expired. `TXN_NOT_FOUND` if it is another user's, except that
    /// an administrator may ask for its state and roll it back.
    pub async fn session(
        &self,
        mut request: SessionRequest,
        options: &CallOptions,
    ) -> Result<SessionReply, ServiceError> {
        let options = &self.traced("session", options);
        self.authorize_session(&mut request, options).await?;
        self.check_owner_understands(&request)?;
        let (given, user) = (request.id(), options.caller.id());
        let is_oversight = options.caller.is_admin()
            && matches!(request, SessionRequest::Status { .. } | SessionRequest::Rollback { .. });
        if let Some(id) = request.id_mut() {
            *id = self.find_session(*id, is_oversight, options).await?;
        }
        if let SessionRequest::Begin { settings, idle_ms }
        | SessionRequest::BeginAs { settings, idle_ms, .. } = request
        {
            request = SessionRequest::BeginAs { settings, idle_ms, user };
        }
        let mut reply = self
            .gateway
            .forward(request, options)
            .await
            .map_err(|error| options.caller.censor(error))?;
        let show = |id: TxnId| if id.records_user() { id } else { id.masked_for(user) };
        match (&mut reply, given) {
            (SessionReply::State(state), Some(given)) => state.id = given,
            (SessionReply::State(begun), None) => {
                self.payers.set(begun.id, options);
                begun.id = show(begun.id);
            }
            (SessionReply::Open(all), _) => all.iter_mut().for_each(|it| it.id = show(it.id)),
            (SessionReply::Results(_) | SessionReply::Waits(_) | SessionReply::Whole(_), _) => {}
        }
        Ok(reply)
    }

    /// Returns the true id of the transaction that the caller calls `given`, if the caller may use it.
    async fn find_session(
        &self,
        given: TxnId,
        is_oversight: bool,
        options: &CallOptions,
    ) -> Result<TxnId, ServiceError> {
        let user = options.caller.id();
        if given.belongs_to(user) {
            return Ok(given);
        }
        let unmasked = given.masked_for(user);
        let recorded = [given, unmasked].into_iter().find(TxnId::records_user);
        match recorded.filter(|_| !self.is_on_old_node(given)) {
            Some(theirs) if is_oversight => Ok(theirs),
            Some(_) => {
                Err(ServiceError::new(Code::TxnNotFound, "the transaction belongs to another user"))
            }
            // Lists of old locks show true ids, and only the owner can tell which form this one has.
            None if is_oversight && user != 0 => {
                let is_true = Box::pin(self.is_known_to_owner(given, options)).await;
                Ok(if is_true { given } else { unmasked })
            }
            None => Ok(unmasked),
        }
    }

    /// Returns whether the transaction's node draws ids without care, so that one may seem to record a user.
    fn is_on_old_node(&self, id: TxnId) -> bool {
        let directory = &self.client.directory;
        !directory.allows(Feature::TxnUsers)
            && (directory.load().node_of(id.store))
                .is_some_and(|node| !node.supports().allows(Feature::TxnUsers))
    }

    async fn is_known_to_owner(&self, id: TxnId, options: &CallOptions) -> bool {
        let reply = self.gateway.forward(SessionRequest::Status { id }, options).await;
        matches!(reply, Ok(SessionReply::State(state)) if state.settings.is_some())
    }

    /// The owner may be an older node. A one-shot transaction needs no such check: it is handed over only once all nodes know its steps.
    fn check_owner_understands(&self, request: &SessionRequest) -> Result<(), ServiceError> {
        let (SessionRequest::Ops { ops, .. } | SessionRequest::OpsWithin { ops, .. }) = request
        else {
            return Ok(());
        };
        let is_patch = |op: &TxnOp| matches!(op.without_lease(), TxnOp::Patch { .. });
        if self.cluster_version().allows(Feature::Patches) || !ops.iter().any(is_patch) {
            return Ok(());
        }
        let detail = "an interactive transaction can patch only once all nodes are upgraded; use POST /v1/txn";
        Err(ServiceError::new(Code::NotSupported, detail))
    }
}
