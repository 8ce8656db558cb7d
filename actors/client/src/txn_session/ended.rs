//! Remembers recently finished transactions and replies to requests about them. Pure.
use crate::transactions::coordinator::already_committed;
use std::collections::{BTreeMap, VecDeque};
use troupe_types::Code;
use troupe_types::txn::session::{
    SessionError, SessionPhase, SessionReply, SessionRequest, SessionResult, SessionState, TxnId,
};

/// The outcome of a finished transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The final state: committed or rolled back.
    pub state: SessionState,
    /// Why it was rolled back.
    pub why: Option<SessionError>,
}

impl Ended {
    /// Returns the reply to `request`. A repeated commit or rollback gets the same reply as before.
    ///
    /// # Errors
    /// The cause of the rollback, `TXN_ROLLED_BACK`, `TXN_EXPIRED` or `TXN_COMMITTED`.
    pub fn answer(&self, request: &SessionRequest) -> SessionResult {
        let state = || Ok(SessionReply::State(self.state.clone()));
        let SessionPhase::Committed { commit_ts, .. } = self.state.phase else {
            return match request {
                SessionRequest::Status { .. } | SessionRequest::Rollback { .. } => state(),
                SessionRequest::Commit { .. } => Err(self.why()),
                SessionRequest::Ops { .. }
                | SessionRequest::OpsWithin { .. }
                | SessionRequest::KeepAlive { .. }
                | SessionRequest::Begin { .. }
                | SessionRequest::BeginAs { .. }
                | SessionRequest::Whole { .. }
                | SessionRequest::List => Err(self.over()),
            };
        };
        match request {
            SessionRequest::Status { .. } | SessionRequest::Commit { .. } => state(),
            SessionRequest::Ops { .. }
            | SessionRequest::OpsWithin { .. }
            | SessionRequest::Rollback { .. }
            | SessionRequest::KeepAlive { .. }
            | SessionRequest::Begin { .. }
            | SessionRequest::BeginAs { .. }
            | SessionRequest::Whole { .. }
            | SessionRequest::List => {
                let error = already_committed(&self.state.id, commit_ts);
                let (code, detail) = (error.code(), error.to_string());
                Err(SessionError { code, detail, txn: Some(Box::new(error)) })
            }
        }
    }

    fn why(&self) -> SessionError {
        let unsaid = || SessionError {
            code: Code::TxnRolledBack,
            detail: "the transaction was rolled back".to_owned(),
            txn: None,
        };
        self.why.clone().unwrap_or_else(unsaid)
    }

    fn over(&self) -> SessionError {
        let why = self.why();
        match why.code {
            Code::TxnExpired | Code::TxnRolledBack => why,
            _ => SessionError {
                code: Code::TxnRolledBack,
                detail: format!("the transaction was rolled back: {}", why.detail),
                txn: None,
            },
        }
    }
}

/// The most recently finished transactions.
#[derive(Debug)]
pub struct EndedLog {
    kept: usize,
    ended: BTreeMap<TxnId, Ended>,
    order: VecDeque<TxnId>,
}

impl EndedLog {
    /// Creates a log that holds up to `kept` transactions.
    #[must_use]
    pub fn new(kept: usize) -> Self {
        Self { kept, ended: BTreeMap::new(), order: VecDeque::new() }
    }

    /// Records a finished transaction, evicting the oldest if the log is full.
    pub fn push(&mut self, ended: Ended) {
        let id = ended.state.id;
        if self.ended.insert(id, ended).is_none() {
            self.order.push_back(id);
        }
        if self.order.len() > self.kept
            && let Some(oldest) = self.order.pop_front()
        {
            self.ended.remove(&oldest);
        }
    }

    /// Returns the outcome of `id` if it is still in the log.
    #[must_use]
    pub fn get(&self, id: &TxnId) -> Option<&Ended> {
        self.ended.get(id)
    }
}
