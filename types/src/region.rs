//! The Region descriptor, its peers, and the epoch used to detect stale requests.
use crate::ids::{PeerId, RegionId, StoreId};
use crate::key::KeyRange;
use crate::range_change::Merge;
use serde::{Deserialize, Serialize};

/// The version of a Region's descriptor. A request with a mismatched epoch fails with
/// `EpochNotMatch`, which carries the current descriptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RegionEpoch {
    /// Incremented on every membership change.
    pub conf_ver: u64,
    /// Increases with every step of a split or merge. Of two Regions that have held the same key,
    /// the later owner has the higher version.
    pub version: u64,
}

impl RegionEpoch {
    /// The epoch of a Region that was just created.
    pub const INITIAL: Self = Self { conf_ver: 1, version: 1 };

    /// Returns whether either component is older than in `other`, like TiKV's `is_epoch_stale`.
    #[must_use]
    pub fn is_stale(self, other: Self) -> bool {
        self.conf_ver < other.conf_ver || self.version < other.version
    }
}

/// A replica's role in its Raft group.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum PeerRole {
    /// Votes and may lead.
    #[default]
    Voter,
    /// Receives the log but does not vote.
    Learner,
    /// Votes only in the new half of a joint configuration.
    IncomingVoter,
    /// Votes only in the old half of a joint configuration, then becomes a learner.
    DemotingVoter,
}

/// One replica of a Region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Peer {
    /// Never reused.
    pub id: PeerId,
    pub store: StoreId,
    pub role: PeerRole,
}

impl Peer {
    /// Creates a voting peer.
    #[must_use]
    pub fn voter(id: PeerId, store: StoreId) -> Self {
        Self { id, store, role: PeerRole::Voter }
    }

    /// Creates a non-voting peer.
    #[must_use]
    pub fn learner(id: PeerId, store: StoreId) -> Self {
        Self { id, store, role: PeerRole::Learner }
    }
}

/// A Region's descriptor. Invariant: `peers` is sorted by id and has at most one peer per Store.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Region {
    pub id: RegionId,
    /// A range of stored keys.
    pub range: KeyRange,
    pub epoch: RegionEpoch,
    /// All replicas, sorted by peer id.
    pub peers: Vec<Peer>,
    pub merge: Merge,
}

impl Region {
    /// Returns whether the Region has stopped serving in order to be merged.
    #[must_use]
    pub fn is_frozen(&self) -> bool {
        self.merge.handover().is_some()
    }

    /// Returns whether `right` follows this Region in the same key space. The last raw Region ends
    /// where the system Region starts, but the two are not neighbours.
    #[must_use]
    pub fn precedes(&self, right: &Self) -> bool {
        self.range.end == right.range.start && self.range.start.first() == right.range.start.first()
    }

    /// Returns the replica on `store`, if any.
    #[must_use]
    pub fn peer_on(&self, store: StoreId) -> Option<Peer> {
        self.peers.iter().copied().find(|peer| peer.store == store)
    }

    /// Returns the replica with the given id, if any.
    #[must_use]
    pub fn peer(&self, id: PeerId) -> Option<Peer> {
        self.peers.iter().copied().find(|peer| peer.id == id)
    }

    /// Returns whether the Region is in a joint configuration, where both halves must agree.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.peers
            .iter()
            .any(|peer| matches!(peer.role, PeerRole::IncomingVoter | PeerRole::DemotingVoter))
    }
}
