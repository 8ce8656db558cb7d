//! A Store's standing with its neighbours, as its replicas and their readers see it.
//!
//! A stale view is always safe: support only ends earlier in it, and a withdrawal only comes later.
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_runtime::env::spread;
use troupe_types::raft_message::{DiskRoom, Room};
use troupe_types::support::SupportEpoch;
use troupe_types::{Moment, Peer, PeerRole, StoreId};

/// The support that one Store gives and gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupportView {
    /// How long support lasts. Zero disables support (tests only).
    pub length: Duration,
    /// This Store cannot write to its Raft log.
    pub is_stalled: bool,
    /// The Stores that this one asks for support.
    pub supporters: BTreeMap<StoreId, Supporter>,
    /// The Stores that this one supports, or used to.
    pub supported: BTreeMap<StoreId, Supported>,
    /// The Stores that are known to be [sick](crate::health), including this one.
    pub sick: BTreeSet<StoreId>,
}

/// What another Store has answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supporter {
    /// 0 until it has answered, and for a build that knows nothing of support.
    pub epoch: SupportEpoch,
    /// Its latest answer came from such a build.
    pub is_outdated: bool,
    /// When its support in `epoch` ends.
    pub until: Moment,
    /// It has answered within the length of support, or has not been asked for that long.
    pub is_heard: bool,
    pub heard_at: Moment,
    /// Its own requests to this Store are answered.
    pub reaches_us: bool,
    /// The Stores that neither it nor this Store supports.
    pub misses: Vec<StoreId>,
    pub room: DiskRoom,
    /// It cannot write to its Raft log.
    pub is_stalled: bool,
}

/// This Store's promise to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supported {
    /// The durable epoch; 0 if no support was ever granted.
    pub epoch: SupportEpoch,
    /// The promise has expired.
    pub is_missed: bool,
}

/// The pledges that a leader has collected. It has a lease while enough of them are supported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backing {
    pub leader: StoreId,
    /// Every member, with the epoch of its pledge if it has given one in the leader's term.
    pub members: Box<[(Peer, Option<SupportEpoch>)]>,
}

/// Returns whether the members that count form a majority, in both halves of a joint configuration.
pub fn is_quorum(members: impl Iterator<Item = (PeerRole, bool)>) -> bool {
    let (mut new, mut old) = (0, 0);
    for (role, counts) in members {
        let vote = if counts { 1 } else { -1 };
        match role {
            PeerRole::Voter => (new, old) = (new + vote, old + vote),
            PeerRole::IncomingVoter => new += vote,
            PeerRole::DemotingVoter => old += vote,
            PeerRole::Learner => {}
        }
    }
    (new > 0 || planted!(HalfOfJoint)) && old > 0
}

impl SupportView {
    /// Returns what the view says about `stores`.
    #[must_use]
    pub fn narrowed_to(&self, stores: &[StoreId]) -> Self {
        fn narrow<T: Clone>(all: &BTreeMap<StoreId, T>, to: &[StoreId]) -> BTreeMap<StoreId, T> {
            to.iter().filter_map(|store| Some((*store, all.get(store)?.clone()))).collect()
        }
        let mut supporters = narrow(&self.supporters, stores);
        supporters.values_mut().for_each(|it| it.misses.retain(|store| stores.contains(store)));
        let sick = stores.iter().copied().filter(|it| self.sick.contains(it)).collect();
        Self { supporters, supported: narrow(&self.supported, stores), sick, ..*self }
    }

    /// Returns whether this Store takes part in support.
    #[must_use]
    pub fn is_on(&self) -> bool {
        !self.length.is_zero()
    }

    /// Returns the epoch in which `store` supports this Store at `now`, if it does.
    #[must_use]
    pub fn granted_by(&self, store: StoreId, now: Moment) -> Option<SupportEpoch> {
        self.supporters.get(&store).filter(|it| now < it.until).map(|it| it.epoch)
    }

    /// Returns the Stores that support this Store at `now`, and their epochs.
    pub fn grants(&self, now: Moment) -> impl Iterator<Item = (StoreId, SupportEpoch)> {
        self.supporters
            .iter()
            .filter(move |(_, it)| now < it.until)
            .map(|(store, it)| (*store, it.epoch))
    }

    /// Returns whether the leader that collected `backing` has a lease at `now`.
    #[must_use]
    pub fn upholds(&self, backing: &Backing, now: Moment) -> bool {
        is_quorum(backing.members.iter().map(|&(peer, pledged)| {
            let granted = self.granted_by(peer.store, now);
            let counts = granted.is_some() && (pledged == granted || planted!(SupportIsEnough));
            (peer.role, counts || peer.store == backing.leader)
        }))
    }

    /// Returns whether this Store and `store` reach each other, as far as is known.
    #[must_use]
    pub fn is_connected(&self, store: StoreId) -> bool {
        self.supporters.get(&store).is_none_or(|it| it.is_heard && it.reaches_us)
    }

    /// Returns whether `store` can take part in an election or store entries, as far as is known.
    #[must_use]
    pub fn is_usable(&self, store: StoreId) -> bool {
        self.is_connected(store) && self.supporters.get(&store).is_none_or(|it| !it.is_stalled)
    }

    /// Returns whether `store` has stopped answering, or has lost its support through a fault. A Store that
    /// is still waiting for its first replica of a shared Region does not ask for support, and is not silent.
    #[must_use]
    pub fn is_silent(&self, store: StoreId) -> bool {
        let is_faulty = !self.is_usable(store) || self.sick.contains(&store);
        self.supporters
            .get(&store)
            .is_some_and(|it| !it.is_heard || is_faulty && self.promise_to(store).is_missed)
    }

    /// Returns whether `store` is usable, healthy and has space, as far as is known.
    #[must_use]
    pub fn is_fit_to_lead(&self, store: StoreId) -> bool {
        self.is_usable(store)
            && !self.sick.contains(&store)
            && self.room_on(store).writes == Room::Enough
    }

    /// Returns whether this Store can write, and a majority of `members` is on usable Stores.
    #[must_use]
    pub fn can_commit(&self, members: &[Peer]) -> bool {
        !self.is_stalled && is_quorum(members.iter().map(|it| (it.role, self.is_usable(it.store))))
    }

    /// Returns whether this Store (`me`) cannot write, and `members` have a majority without it. Its
    /// replica is then left asleep: it could store nothing, and so could not fall asleep again.
    #[must_use]
    pub fn sits_out(&self, members: &[Peer], me: StoreId) -> bool {
        let others = members.iter().map(|it| (it.role, it.store != me && self.is_usable(it.store)));
        self.is_stalled && is_quorum(others)
    }

    /// Returns the disk space that `store` last reported.
    #[must_use]
    pub fn room_on(&self, store: StoreId) -> DiskRoom {
        self.supporters.get(&store).map_or(DiskRoom::PLENTY, |it| it.room)
    }

    /// Returns whether one of `members` is on a Store whose build gives no support.
    #[must_use]
    pub fn has_outdated(&self, members: &[Peer]) -> bool {
        members.iter().any(|peer| self.supporters.get(&peer.store).is_some_and(|it| it.is_outdated))
    }

    /// Returns whether a leader must look after a replica on `store`: the Store is usable, and the
    /// replica lacks something or its pledge no longer counts.
    #[must_use]
    pub fn needs_leader(
        &self,
        store: StoreId,
        is_current: bool,
        pledged: Option<SupportEpoch>,
    ) -> bool {
        let has_pledged = self.supporters.get(&store).is_some_and(|it| pledged == Some(it.epoch));
        self.is_usable(store) && !(is_current && has_pledged)
    }

    /// Returns this Store's promise to `store`.
    #[must_use]
    pub fn promise_to(&self, store: StoreId) -> Supported {
        self.supported.get(&store).copied().unwrap_or_default()
    }

    /// Returns whether a quorum of `members`, including the one on this Store (`me`), is on Stores
    /// that miss `leader`. They can then elect another.
    #[must_use]
    pub fn is_deserted(&self, leader: StoreId, members: &[Peer], me: StoreId) -> bool {
        let misses = |store| {
            store == me
                || planted!(MissedAlone)
                || self.supporters.get(&store).is_some_and(|it| it.misses.contains(&leader))
        };
        self.promise_to(leader).is_missed
            && is_quorum(members.iter().map(|peer| (peer.role, misses(peer.store))))
    }

    /// Returns how many of `members` campaign before `me` when their leader is deserted. The order
    /// is the same on all Stores, and `turn` varies it so that the new leaders spread evenly. Sick
    /// Stores come last.
    #[must_use]
    pub fn rank(&self, members: &[Peer], me: StoreId, turn: u64) -> u32 {
        let order = |store: StoreId| {
            (self.sick.contains(&store), spread(turn.wrapping_mul(store.get()), usize::MAX))
        };
        let is_before = |peer: &&Peer| {
            peer.role != PeerRole::Learner
                && !self.promise_to(peer.store).is_missed
                && (order(peer.store), peer.store) < (order(me), me)
        };
        members.iter().filter(is_before).map(|_| 1).sum()
    }

    /// Returns the Stores whose standing differs in `other`, or `None` if that concerns every Region.
    pub(in crate::support) fn changed_stores(&self, other: &Self) -> Option<BTreeSet<StoreId>> {
        let mut changed = BTreeSet::new();
        for store in
            [self, other].iter().flat_map(|it| it.supporters.keys().chain(it.supported.keys()))
        {
            if self.narrowed_to(&[*store]).differs(&other.narrowed_to(&[*store])) {
                changed.insert(*store);
            }
            let [old, new] = [self, other].map(|view| {
                BTreeSet::from_iter(
                    view.supporters.get(store).into_iter().flat_map(|it| &it.misses),
                )
            });
            changed.extend(old.symmetric_difference(&new).copied());
        }
        (self.is_stalled == other.is_stalled).then_some(changed)
    }

    /// Returns whether replicas would act differently on `other`. Space for snapshots is ignored,
    /// because it changes constantly. PD's requests for reports wake the leaders that wait for it.
    pub(super) fn differs(&self, other: &Self) -> bool {
        fn standing(view: &SupportView) -> impl Iterator<Item = impl PartialEq> {
            view.supporters.iter().map(|(store, it)| {
                let is_low = it.room.writes != Room::Enough;
                (store, it.epoch, it.is_heard, it.reaches_us, it.is_stalled, is_low, &it.misses)
            })
        }
        self.is_stalled != other.is_stalled
            || self.supported != other.supported
            || !standing(self).eq(standing(other))
    }
}
