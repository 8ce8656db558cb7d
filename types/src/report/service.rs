//! The errors, limits and leases of the service layer.
use crate::txn::TxnError;
use crate::{Code, RegionId, Timestamp};
use std::time::Duration;

/// Why a request was not served. Whatever converts into this also converts into the API's `Problem`.
#[derive(Clone, Debug)]
pub enum Failure {
    Service(ErrorReport),
    Limit(Exceeded),
}

impl From<Exceeded> for Failure {
    fn from(exceeded: Exceeded) -> Self {
        Self::Limit(exceeded)
    }
}

/// An error of the service layer. Made from its `ServiceError`.
#[derive(Clone, Debug)]
pub struct ErrorReport {
    pub code: Code,
    pub detail: String,
    /// The errors of earlier attempts.
    pub causes: Vec<String>,
    pub retry_after_ms: Option<u64>,
    pub region: Option<RegionId>,
    pub txn: Option<Box<TxnError>>,
}

/// A lease. Made from the service layer's `Lease`.
#[derive(Clone, Copy, Debug)]
pub struct LeaseReport {
    pub id: Timestamp,
    /// Time to live after each keepalive.
    pub ttl_ms: u64,
    pub left_ms: u64,
}

/// A limit that has been reached.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{holder} has reached its limit of {limit} {what} on this node")]
pub struct Exceeded {
    pub holder: String,
    pub what: &'static str,
    pub limit: u64,
    /// When to try again.
    pub wait: Duration,
}
