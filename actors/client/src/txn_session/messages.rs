//! The messages of TxnSessions and of each TxnActor.
use super::ended::Ended;
use crate::memory::{MemoryShare, Waiting};
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::Delivery::{self, Ask, Must};
use troupe_runtime::cell::{Message, ReplyTo};
use troupe_types::Moment;
use troupe_types::txn::session::{SessionRequest, SessionResult, TxnId};

/// The message type of TxnSessions.
#[derive(Debug)]
pub enum SessionsMessage {
    /// Gateway → TxnSessions: a client request. Commits, rollbacks and queries are safe to repeat.
    Call(SessionCall),
    /// TxnActor → TxnSessions: the transaction has finished, or was lost with its actor (`None`).
    Over { id: TxnId, ended: Option<Box<Ended>> },
}

impl Message for SessionsMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::Call(_) => ("SessionCall", Ask),
            Self::Over { .. } => ("SessionOver", Must),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Call(call) => call.request.approximate_bytes(),
            Self::Over { .. } => 0,
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::Call(call) => call.detail(),
            Self::Over { id, ended } => [id.start_ts.get(), u64::from(ended.is_some())],
        }
    }
}

/// The message type of a TxnActor. The actor keeps each request and gives its core a ticket.
#[derive(Debug)]
pub enum TxnMessage {
    /// TxnSessions → TxnActor: a client request. Commits, rollbacks and queries are safe to repeat.
    Call(SessionCall),
    /// TxnSessions → TxnActor: roll back to free a slot for a new transaction, if this one has been
    /// idle for at least `idle`. The reply comes either way.
    GiveWay { idle: Duration, reply: ReplyTo<()> },
}

impl Message for TxnMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::Call(_) => ("SessionCall", Ask),
            Self::GiveWay { .. } => ("GiveWay", Ask),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Call(call) => call.request.approximate_bytes(),
            Self::GiveWay { .. } => 0,
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::Call(call) => call.detail(),
            Self::GiveWay { .. } => [0, 0],
        }
    }
}

/// A client's request on its way to a transaction.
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

impl SessionCall {
    fn detail(&self) -> [u64; 2] {
        self.request.id().map_or([0, 0], |id| [id.start_ts.get(), 0])
    }
}
