//! What Stores and replicas tell each other so that leaders have leases. `docs/internals/leases.md` describes
//! the protocol.
use crate::ids::{StoreId, Term};
use crate::raft_message::DiskRoom;
use crate::region::Peer;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The longest support that a Store grants.
pub const MAX_SUPPORT: Duration = Duration::from_secs(60);

/// Numbers the periods in which one Store supports another, from 1. Each withdrawal starts a new one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SupportEpoch(pub u64);

/// Asks a Store to support the sender for `length` from the moment it receives the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupportRequest {
    pub from: StoreId,
    pub length: Duration,
    /// The receiver's recent answers have reached the sender.
    pub hears_you: bool,
    /// The sender cannot write to its Raft log.
    pub is_stalled: bool,
    /// The Stores whose support by the sender has expired.
    pub misses: Vec<StoreId>,
}

/// The answer to a [`SupportRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupportAnswer {
    pub is_granted: bool,
    /// The durable epoch; 0 if the answering Store has never supported the requester.
    pub epoch: SupportEpoch,
    /// The Stores in the request's `misses` that the answering Store has also stopped supporting, and
    /// the requester itself if the answering Store cannot reach it.
    pub misses: Vec<StoreId>,
    pub room: DiskRoom,
    /// The answering Store cannot write to its Raft log.
    pub is_stalled: bool,
}

/// A replica's promise to vote for nobody until its Store withdraws `epoch` from the leader's Store.
/// A leader records a pledge to itself, which binds nothing and only shows that it led `term`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pledge {
    pub term: Term,
    pub leader: Peer,
    pub epoch: SupportEpoch,
}

/// What a Raft message says about pledges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PledgeNote {
    #[default]
    None,
    /// Leader → follower: pledge to me.
    Asked,
    /// Like `Asked`, and no heartbeat follows until there is something new.
    Resting {
        /// Every replica has every entry.
        is_complete: bool,
    },
    /// Follower → leader: this pledge is durable.
    Given { term: Term, epoch: SupportEpoch },
    /// Follower → leader: do you still lead this term?
    Reminder(Term),
    /// The sender will never lead this term or an earlier one again.
    Released(Term),
}
