//! Interactive transactions. Each open transaction is an actor that holds its reads, writes and
//! locks, processes its client's requests one at a time, keeps its locks alive, and rolls back when
//! the client goes away.
//!
//! ```text
//! any node: KvService::session ─► owner's node: TxnSessions ─┬─► TxnActor ─► Coordinator (kv_service)
//!                                    │ not known here        └─► TxnActor
//!                                    └─► the record of the transaction
//! ```
//! | message | from | class |
//! |---|---|---|
//! | [`SessionCall`] | a gateway, to [`TxnSessions`], which passes it on to a [`TxnActor`] | Ask |
//! | [`GiveWay`] | [`TxnSessions`], to a [`TxnActor`] that has been idle | Ask |
//! | [`SessionOver`] | a [`TxnActor`] or its supervisor, to [`TxnSessions`] | Must |
//!
//! An open transaction has nothing on disk except its locks, so a crashed actor is not restarted.
//! Its transaction is lost, its locks expire, and the transaction's record shows whether it had
//! committed.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: one transaction's queue, phases, idle timeout and heartbeats |
//! | [`ended`] | pure: replies about finished transactions |
//! | [`actor`] | the actor for one transaction |
//! | [`sessions`] | all transactions of a node |
pub mod actor;
pub mod core;
pub mod ended;
pub mod sessions;

pub use actor::TxnActor;
pub use sessions::{SessionOptions, Sessions, SessionsParts, TxnSessions, start};

use crate::cell::{Delivery, Message, ReplyTo};
use crate::memory::{MemoryShare, Waiting};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::Moment;
use troupe_types::txn::session::{SessionRequest, SessionResult, TxnId};

/// Gateway → TxnSessions → TxnActor: a client request. Commits, rollbacks and queries are safe to
/// repeat.
#[derive(Debug)]
pub struct SessionCall {
    pub request: Box<SessionRequest>,
    pub deadline: Moment,
    pub reply: ReplyTo<SessionResult>,
    /// The memory charged for the steps for as long as they are kept, even if the client is gone.
    pub memory: Arc<MemoryShare>,
    /// Counts the steps as waiting for a lock, since they may be queued behind steps that are.
    pub waiting: Option<Waiting>,
}

impl Message for SessionCall {
    const NAME: &'static str = "SessionCall";
    const DELIVERY: Delivery = Delivery::Ask;

    fn bytes(&self) -> usize {
        match &*self.request {
            SessionRequest::Ops { ops, .. } | SessionRequest::OpsWithin { ops, .. } => {
                ops.iter().map(|op| op.approximate_bytes()).sum()
            }
            SessionRequest::Begin { .. }
            | SessionRequest::Commit { .. }
            | SessionRequest::Rollback { .. }
            | SessionRequest::KeepAlive { .. }
            | SessionRequest::Status { .. }
            | SessionRequest::List => 0,
        }
    }

    fn detail(&self) -> [u64; 2] {
        self.request.id().map_or([0, 0], |id| [id.start_ts.get(), 0])
    }
}

/// TxnSessions → TxnActor: roll back to free a slot for a new transaction, if this one has been idle
/// for long enough.
#[derive(Debug)]
pub struct GiveWay {
    /// Minimum idle time.
    pub idle: Duration,
    /// Whether the transaction was rolled back.
    pub reply: ReplyTo<bool>,
}

impl Message for GiveWay {
    const NAME: &'static str = "GiveWay";
    const DELIVERY: Delivery = Delivery::Ask;
}

/// TxnActor → TxnSessions: the transaction has finished, or was lost with its actor (`None`).
#[derive(Debug)]
pub struct SessionOver {
    pub id: TxnId,
    pub ended: Option<Box<ended::Ended>>,
}

impl Message for SessionOver {
    const NAME: &'static str = "SessionOver";
    const DELIVERY: Delivery = Delivery::Must;

    fn detail(&self) -> [u64; 2] {
        [self.id.start_ts.get(), u64::from(self.ended.is_some())]
    }
}

#[cfg(test)]
mod tests;
