//! What a Store's leaders know about their followers, summed up. Unlike PD's routes, it is never stale.
use crate::txn::gc::Coverage;
use crate::{KeyRange, NodeId, Peer, PeerRole, RegionId, StoreId};
use serde::{Deserialize, Serialize};

/// A replica that lacks more entries than this is behind.
pub const BEHIND_ENTRIES: u64 = 512;

/// How well a replica keeps up with its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Standing {
    /// It could help to commit a write at once.
    Current,
    /// Its leader is new, or does not hear from it.
    Unconfirmed,
    /// It must first get a snapshot or many entries.
    Behind,
    /// It is halted or has no disk space, so it does not catch up by itself.
    Stuck,
}

/// A voter of a Region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Voter {
    pub store: StoreId,
    pub role: PeerRole,
    pub standing: Standing,
}

/// A number of Regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SomeRegions {
    pub count: u64,
    /// The one with the lowest id.
    pub first: RegionId,
}

impl SomeRegions {
    /// Returns just `region`.
    #[must_use]
    pub fn one(region: RegionId) -> Self {
        Self { count: 1, first: region }
    }

    /// Adds `others`, which must be different Regions.
    pub fn add(&mut self, others: Self) {
        self.count = self.count.saturating_add(others.count);
        self.first = self.first.min(others.first);
    }
}

/// Regions whose voters are on the same Stores and in the same state. The system Region is a group of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub voters: Vec<Voter>,
    pub regions: SomeRegions,
}

/// The voters on one Store that are behind or stuck.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    pub store: StoreId,
    pub regions: SomeRegions,
    /// How many of them are [`Standing::Stuck`].
    pub stuck: u64,
    /// How many of their Regions cannot commit a write meanwhile.
    pub blocking: u64,
}

impl Lag {
    /// Adds `other`, which is about other Regions on the same Store.
    pub fn add(&mut self, other: Self) {
        self.regions.add(other.regions);
        self.stuck = self.stuck.saturating_add(other.stuck);
        self.blocking = self.blocking.saturating_add(other.blocking);
    }
}

/// A Store's reply to [`crate::request::RegionBody::Census`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Census {
    /// Its node has been told to stop.
    pub is_stopping: bool,
    /// It cannot write to its Raft log.
    pub is_stalled: bool,
    /// It is much slower than its peers.
    pub is_sick: bool,
    /// It rejects new values for lack of space.
    pub is_full: bool,
    /// The nodes through which its node reaches others.
    pub relays: Vec<NodeId>,
    /// The ranges of its leaders that reach a majority; see [`covers_all_keys`].
    pub led: Coverage,
    /// The Regions that it leads, and that have a voter on one of the requested Stores.
    pub groups: Vec<Group>,
    /// Over all Regions that it leads.
    pub lags: Vec<Lag>,
}

/// Returns the fingerprint of a Region's range, in any space.
#[must_use]
pub fn coverage_of(range: &KeyRange) -> Coverage {
    Coverage::within(range, range)
}

/// Returns whether the ranges in `sum` hold every key exactly once.
#[must_use]
pub fn covers_all_keys(mut sum: Coverage) -> bool {
    for space in [KeyRange::raw_space(), KeyRange::system(), KeyRange::txn_space()] {
        sum -= coverage_of(&space);
    }
    sum == Coverage::default()
}

/// Returns the voters among `peers`, in the order of their Stores.
pub fn voters(peers: &[Peer], standing: impl Fn(&Peer) -> Standing) -> Vec<Voter> {
    let voters = peers.iter().filter(|peer| peer.role != PeerRole::Learner);
    let mut voters: Vec<_> =
        voters.map(|it| Voter { store: it.store, role: it.role, standing: standing(it) }).collect();
    voters.sort_unstable();
    voters
}

/// Returns whether the voters that count form a majority, in both halves of a joint configuration.
pub fn have_majority(voters: &[Voter], counts: impl Fn(&Voter) -> bool) -> bool {
    [PeerRole::IncomingVoter, PeerRole::DemotingVoter].into_iter().all(|role| {
        let half = voters.iter().filter(|it| [PeerRole::Voter, role].contains(&it.role));
        half.clone().filter(|it| counts(it)).count() * 2 > half.count()
    })
}
