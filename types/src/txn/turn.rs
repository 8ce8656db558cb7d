//! Turns on busy keys.
//!
//! A request that has lost a conflict *claims* its keys at their leaders, under a *ticket*: a timestamp
//! that it keeps for all its attempts. A command waits while an older ticket claims one of its keys. The
//! oldest request therefore gets to commit, and no two requests wait for each other's claims.
//!
//! A claim is not a lock. It only delays commands, exists only in the leader's memory, and expires.
//! Losing one costs a conflict at worst.
use super::ClientHints;
use crate::ids::Timestamp;
use crate::key::Key;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Claims keys of one Region, and waits until they have no older claim and no lock.
///
/// It replaces the ticket's earlier claim in the Region. The claim ends with a successful prewrite that
/// [names the ticket](ClientHints::with_ticket), or a pessimistic rollback with the ticket as `start_ts`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TurnRequest {
    /// Must lie inside the Region.
    pub keys: Vec<Key>,
    pub ticket: Timestamp,
    /// How long to wait; at least 1.
    pub wait_ms: u64,
    /// How long the claim outlasts `wait_ms`, whether or not the turn has come.
    pub hold_ms: u64,
    /// Also hold back prewrites without a ticket. A transaction that its client retries has none, so
    /// it could never commit if all claims were firm.
    pub is_firm: bool,
}

impl ClientHints {
    /// Returns the hints for a prewrite that uses the turn of `ticket`.
    #[must_use]
    pub fn with_ticket(ticket: Timestamp) -> Self {
        Self { tag: Bytes::copy_from_slice(&ticket.get().to_be_bytes()), ..Self::default() }
    }

    /// Returns the ticket in the hints of a prewrite.
    #[must_use]
    pub fn ticket(&self) -> Option<Timestamp> {
        Some(Timestamp(u64::from_be_bytes(self.tag[..].try_into().ok()?)))
    }
}
