//! Caches the Region and leader for each key. Entries may be stale: a Region rejects a request
//! sent by an outdated route and replies with a correction.
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;
use troupe_types::{Key, KeyRange, Peer, Region, RegionEpoch, RegionId, StoreId};

/// Maximum size of the cache: about half a million routes with short boundaries.
const MAX_BYTES: usize = 256 << 20;

/// A Region and its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub region: Region,
    pub leader: Option<Peer>,
}

/// All known routes. Invariant: ranges do not overlap, and each Region has one route.
#[derive(Debug, Default)]
pub struct RegionCache {
    by_start: BTreeMap<Key, Arc<Route>>,
    starts: BTreeMap<RegionId, Key>,
    bytes: usize,
}

/// Estimates the memory that the route of `region` takes.
fn bytes_of(region: &Region) -> usize {
    const OVERHEAD: usize = 400;
    OVERHEAD + region.range.start.len() + region.range.end.len() + size_of_val(&region.peers[..])
}

impl RegionCache {
    /// Returns the route of the Region that contains `key`.
    #[must_use]
    pub fn lookup(&self, key: &[u8]) -> Option<Arc<Route>> {
        let (_, route) = self.by_start.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        route.region.range.contains(key).then(|| route.clone())
    }

    /// Returns the route of the Region that contains the keys just below `end`, which must not be
    /// empty.
    #[must_use]
    pub fn lookup_below(&self, end: &[u8]) -> Option<Arc<Route>> {
        let (_, route) = self.by_start.range::<[u8], _>((Unbounded, Excluded(end))).next_back()?;
        let its_end = &route.region.range.end;
        (its_end.is_empty() || its_end.as_ref() >= end).then(|| route.clone())
    }

    /// Returns the route of Region `id`.
    #[must_use]
    pub fn by_id(&self, id: RegionId) -> Option<Arc<Route>> {
        self.by_start.get(self.starts.get(&id)?).cloned()
    }

    /// Inserts a route and evicts the older routes that it overlaps. Returns `false` if a newer
    /// route is cached. A `leader` of `None` keeps the cached leader.
    pub fn insert(&mut self, region: Region, leader: Option<Peer>) -> bool {
        let known = self.by_id(region.id);
        if known.as_ref().is_some_and(|known| region.epoch.is_stale(known.region.epoch)) {
            return false;
        }
        let others = self.overlapping(&region.range);
        let is_outdated = others.iter().any(|other| {
            other.region.id != region.id && other.region.epoch.version > region.epoch.version
        });
        if is_outdated {
            return false;
        }
        let leader = leader.or_else(|| known.as_ref().and_then(|known| known.leader));
        let leader = leader.filter(|leader| region.peer(leader.id).is_some());
        for other in others.iter().chain(known.iter()) {
            self.remove(other.region.id);
        }
        self.bytes += bytes_of(&region);
        self.make_room(&region.range.start);
        self.starts.insert(region.id, region.range.start.clone());
        let start = region.range.start.clone();
        self.by_start.insert(start, Arc::new(Route { region, leader }));
        true
    }

    /// Replaces the route `stale` with the Regions that have taken its place. Those without a known
    /// leader are assumed to have it on `leader_store`: a child campaigns beside its parent's leader.
    pub fn replace(&mut self, stale: &Region, regions: Vec<Region>, leader_store: Option<StoreId>) {
        // Evict it even if the cache already knows better than `regions`, and rejects them.
        self.invalidate(stale.id, stale.epoch);
        for region in regions {
            let known = self.by_id(region.id).and_then(|known| known.leader);
            let leader = known.or_else(|| region.peer_on(leader_store?));
            self.insert(region, leader);
        }
    }

    fn overlapping(&self, range: &KeyRange) -> Vec<Arc<Route>> {
        let first = self.lookup(&range.start);
        let after = (Excluded(range.start.as_ref()), Unbounded);
        let further = self.by_start.range::<[u8], _>(after);
        let further = further
            .take_while(|(start, _)| range.end.is_empty() || **start < range.end)
            .map(|(_, route)| route.clone());
        first.into_iter().chain(further).collect()
    }

    /// Evicts the routes that follow `start` until the cache fits. PD sends routes in key order, so
    /// this spares the one that the request is waiting for.
    fn make_room(&mut self, start: &Key) {
        while self.bytes > MAX_BYTES {
            let mut around = self.by_start.range(start.clone()..).chain(&self.by_start);
            let Some((_, next)) = around.next() else { return };
            self.remove(next.region.id);
        }
    }

    fn remove(&mut self, id: RegionId) {
        if let Some(route) = self.starts.remove(&id).and_then(|start| self.by_start.remove(&start))
        {
            self.bytes -= bytes_of(&route.region);
        }
    }

    /// Evicts the route of `id` if it is still at `epoch`.
    pub fn invalidate(&mut self, id: RegionId, epoch: RegionEpoch) {
        if self.by_id(id).is_some_and(|known| known.region.epoch == epoch) {
            self.remove(id);
        }
    }

    /// Sets the leader of `id`; `None` marks the leader as unknown.
    pub fn set_leader(&mut self, id: RegionId, leader: Option<Peer>) {
        let Some(route) = self.starts.get(&id).and_then(|start| self.by_start.get_mut(start))
        else {
            return;
        };
        if route.leader != leader {
            *route = Arc::new(Route { region: route.region.clone(), leader });
        }
    }

    /// Returns the number of cached routes.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.by_start.len()
    }

    /// Returns whether the cache holds no routes.
    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.by_start.is_empty()
    }
}
