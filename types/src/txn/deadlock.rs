//! Lock waits and requests to the deadlock detector, which runs at the system Region's leader.
use crate::ids::{StoreId, Timestamp};
use crate::key::Key;
use serde::{Deserialize, Serialize};

/// An edge in the wait-for graph: `waiter` is waiting for `holder`'s lock on `key`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitEdge {
    pub waiter: Timestamp,
    pub holder: Timestamp,
    pub key: Key,
}

/// A change to a lock wait, reported by the Store that leads the key's Region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitChange {
    /// A transaction has started waiting or is still waiting. All other waiters on this key are
    /// waiting for the same holder.
    Waiting(WaitEdge),
    /// The transaction is no longer waiting for this key.
    Ended { waiter: Timestamp, key: Key },
}

/// A batch of wait changes from one Store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitReport {
    /// Oldest first.
    pub changes: Vec<WaitChange>,
    pub store: StoreId,
    /// A per-Store sequence number, since reports may arrive out of order.
    pub number: u64,
}

/// A request to the deadlock detector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DetectRequest {
    /// Reports waits that have started or ended. Returns [`DetectReply::Deadlocks`].
    Report(WaitReport),
    /// Lists all waits and recent deadlocks. Returns [`DetectReply::Waits`].
    List,
}

/// The reply to a [`DetectRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DetectReply {
    /// The cycles that the reported waits would create. Each starts with the offending wait, which
    /// is not recorded, and follows the graph back to its waiter. Long cycles keep only their
    /// first edges and their last.
    Deadlocks(Vec<Vec<WaitEdge>>),
    Waits {
        /// All current waits.
        edges: Vec<WaitEdge>,
        /// A bounded list of recent deadlocks, newest last.
        recent: Vec<DeadlockRecord>,
    },
}

/// A deadlock that was broken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadlockRecord {
    /// The time of detection, by the detector's clock.
    pub at: crate::UnixMillis,
    /// The transaction whose lock request was rejected.
    pub victim: Timestamp,
    /// Truncated if long.
    pub cycle: Vec<WaitEdge>,
}

/// A command that is waiting for a lock on a Store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockWait {
    pub store: StoreId,
    pub edge: WaitEdge,
    pub waited_ms: u64,
}
