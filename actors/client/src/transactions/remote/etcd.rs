//! Carries calls to etcd's API between the gateways of two nodes, which implement it above this crate.
use super::Remote;
use crate::kv_service::KvService;
use crate::transactions::coordinator::outcome_unknown;
use crate::{CallOptions, ServiceError};
use tokio::sync::oneshot;
use troupe_types::Code;
use troupe_types::txn::whole::{EtcdCall, EtcdReply, WholeReply, WholeRequest};

/// A call that a far gateway has handed to this node.
pub struct EtcdJob {
    pub call: EtcdCall,
    pub options: CallOptions,
    /// Dropping it leaves the outcome unknown.
    pub reply: oneshot::Sender<EtcdReply>,
}

pub(super) type Inbox = Box<dyn Fn(EtcdJob) -> bool + Send + Sync>;

impl KvService {
    /// Hands a call to the node that leads etcd's rows, if that is far. The caller must have checked its
    /// permissions. `call` is not evaluated in a cluster that is in one place.
    ///
    /// # Errors
    /// `TXN_OUTCOME_UNKNOWN` if the reply to a change is lost.
    pub async fn hand_over_etcd(
        &self,
        call: impl FnOnce() -> EtcdCall,
        options: &CallOptions,
    ) -> Result<EtcdReply, ServiceError> {
        if !self.remote.may_help(options) {
            return Ok(EtcdReply::NotRun);
        }
        match Box::pin(self.remote.hand_over(WholeRequest::Etcd(call()), options)).await? {
            Some(WholeReply::Etcd(reply)) => Ok(reply),
            Some(WholeReply::Declined(_)) | None => Ok(EtcdReply::NotRun),
            Some(other) => Err(outcome_unknown(ServiceError::unexpected(&other))),
        }
    }

    /// Passes the calls of far gateways to `inbox`, which must not block. It returns whether it has taken one.
    pub fn set_etcd_inbox(&self, inbox: impl Fn(EtcdJob) -> bool + Send + Sync + 'static) {
        *self.remote.etcd_inbox.lock() = Some(Box::new(inbox));
    }
}

impl Remote {
    pub(super) async fn serve_etcd(
        &self,
        call: EtcdCall,
        options: &CallOptions,
    ) -> Result<EtcdReply, ServiceError> {
        let (reply, answer) = oneshot::channel();
        let job = EtcdJob { call, options: options.clone(), reply };
        if !self.etcd_inbox.lock().as_ref().is_some_and(|inbox| inbox(job)) {
            return Ok(EtcdReply::NotRun);
        }
        answer.await.map_err(|_| {
            outcome_unknown(ServiceError::new(Code::NotReady, "the leader's node is stopping"))
        })
    }
}
