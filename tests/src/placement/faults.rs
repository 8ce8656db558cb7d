//! The faults that modelled Stores and replicas can have, and what a Region can still do despite them.
use super::cluster::{Cluster, ModelRegion, ModelStore};
use std::time::Duration;
use troupe_types::pd::schedule::StoreHealth;
use troupe_types::pd::snapshot_fits;
use troupe_types::{Peer, PeerRole, RegionId, StoreId};

impl ModelStore {
    /// Returns the capacity and the free bytes of its disk.
    pub(super) fn space(&self) -> (u64, u64) {
        (self.capacity, self.capacity.saturating_sub(self.bytes).min(self.max_free_bytes))
    }

    /// Returns whether it can create or receive a snapshot of `bytes`.
    #[must_use]
    pub fn has_room(&self, bytes: u64) -> bool {
        snapshot_fits(bytes, self.space())
    }

    pub(super) fn health(&self) -> StoreHealth {
        let Self { slow_score, is_stalled, .. } = *self;
        StoreHealth { slow_score, is_stalled, is_full: !self.has_room(0), is_stopping: false }
    }
}

impl Cluster {
    /// Kills a Store.
    pub fn kill(&mut self, id: StoreId) {
        let now = self.pd.now;
        self.store(id).died.get_or_insert(now);
    }

    /// Restarts a Store with a working disk. Its quarantined replicas stay so.
    pub fn heal(&mut self, id: StoreId) {
        let store = self.store(id);
        (store.died, store.is_stalled, store.max_free_bytes) = (None, false, u64::MAX);
        self.due.extend(&self.stores[&id].replicas);
    }

    /// Takes a replica out of service until it is removed.
    pub fn quarantine(&mut self, region: RegionId, store: StoreId) {
        if self.stores[&store].replicas.contains(&region) {
            self.store(store).quarantined.insert(region);
            self.due.insert(region);
        }
    }

    /// Makes a follower need a snapshot, as if the log had been truncated without it.
    pub fn leave_behind(&mut self, region: RegionId, store: StoreId) {
        let it = &self.regions[&region];
        let Some(peer) = it.region.peer_on(store) else { return };
        if store != it.leader && !it.pending.contains(&peer.id) {
            let it = self.regions.get_mut(&region).unwrap();
            it.pending.push(peer.id);
            self.wanted_snapshots.insert((region, store));
            self.due.insert(region);
        }
    }

    pub(super) fn is_alive(&self, store: StoreId) -> bool {
        self.stores[&store].died.is_none()
    }

    pub(super) fn has_been_dead(&self, store: StoreId, time: Duration) -> bool {
        self.stores[&store].died.is_some_and(|at| self.pd.now.since(at) >= time)
    }

    /// Returns whether the replica on `store` takes part in Raft. It may still need a snapshot.
    pub(super) fn responds(&self, region: RegionId, store: StoreId) -> bool {
        let store = &self.stores[&store];
        store.died.is_none() && !store.is_stalled && !store.quarantined.contains(&region)
    }

    /// Returns whether the replica can acknowledge the next entry.
    #[must_use]
    pub fn is_current(&self, it: &ModelRegion, peer: Peer) -> bool {
        self.responds(it.region.id, peer.store) && !it.pending.contains(&peer.id)
    }

    pub(super) fn can_elect(&self, it: &ModelRegion) -> bool {
        is_majority(it, |peer| self.responds(it.region.id, peer.store))
    }

    pub(super) fn has_leader(&self, it: &ModelRegion) -> bool {
        self.responds(it.region.id, it.leader) && self.can_elect(it)
    }

    /// Returns whether a majority of the Region's voters can acknowledge the next entry.
    #[must_use]
    pub fn can_commit(&self, it: &ModelRegion) -> bool {
        is_majority(it, |peer| self.is_current(it, peer))
    }
}

fn is_majority(it: &ModelRegion, counts: impl Fn(Peer) -> bool) -> bool {
    it.voters().filter(|peer| counts(*peer)).count() * 2 > it.voters().count()
}

impl ModelRegion {
    /// Returns its voters.
    pub fn voters(&self) -> impl Iterator<Item = Peer> {
        self.region.peers.iter().copied().filter(|peer| peer.role == PeerRole::Voter)
    }
}
