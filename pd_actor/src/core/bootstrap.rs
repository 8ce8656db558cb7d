//! Creates a new cluster's initial rows and data Regions.
use super::Turn;
use super::rows::{CLUSTER, ClusterRow, RowChange, initial_key, put};
use super::serving::Serving;
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::pd::settings::Settings;
use troupe_types::pd::{NodeInfo, StoreInfo, StoreRegistration, StoreState};
use troupe_types::{
    ClusterId, Key, KeyRange, Merge, NodeId, Peer, PeerId, Region, RegionEpoch, RegionId, StoreId,
};

/// The parameters with which the first node creates a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapPlan {
    pub cluster: ClusterId,
    pub name: String,
    /// The first node.
    pub node: NodeInfo,
    /// The node's Stores. The first one holds the initial replica of the system Region.
    pub stores: Vec<StoreRegistration>,
    /// Target number of voters per data Region.
    pub replicas: u32,
    /// Target number of voters for the system Region.
    pub pd_replicas: u32,
    /// Number of Stores required before the data Regions are created.
    pub bootstrap_stores: u32,
    /// Initial Regions per key space; at least 1. Ignored if `split_keys` is set.
    pub bootstrap_regions: u32,
    /// Storage keys to split the key spaces at, ascending. If empty, [`initial_ranges`] is used.
    pub split_keys: Vec<Key>,
    /// The first settings for the whole cluster.
    pub settings: BTreeMap<String, String>,
}

/// A Store that can hold replicas, and its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub store: StoreId,
    pub node: NodeId,
}

/// Splits `space`, which belongs to keyspace 0, into `count` ranges (at least 1).
///
/// Most user keys start with printable ASCII, so half of the ranges evenly divide the two-byte
/// prefixes from `20 00` to `7f ff`. A tenth lie below that (control characters, binary counters)
/// and the rest above (non-ASCII UTF-8, hashes). Very many ranges need a third byte.
#[must_use]
pub fn initial_ranges(space: &KeyRange, count: u32) -> Vec<KeyRange> {
    assert!(count >= 1, "at least one range");
    let cut = |i: u32| {
        // In tenths of a range. 10% of the ranges lie below 0x20, 50% are printable, 40% lie above.
        let (at, count) = (u64::from(i) * 10, u64::from(count));
        let prefix = if at < count {
            at * 0x20_0000 / count
        } else if at < 6 * count {
            0x20_0000 + (at - count) * 0x60_0000 / (5 * count)
        } else {
            0x80_0000 + (at - 6 * count) * 0x80_0000 / (4 * count)
        };
        let length = if count <= 0x8000 { 2 } else { 3 };
        [&space.start[..], &prefix.to_be_bytes()[5..5 + length]].concat().into()
    };
    split_space(space, (1..count).map(cut))
}

/// Splits `space` at the ascending `keys`, skipping duplicates and keys outside the space.
pub fn split_space(space: &KeyRange, keys: impl Iterator<Item = Key>) -> Vec<KeyRange> {
    let mut ranges = Vec::new();
    let mut start = space.start.clone();
    for key in keys.filter(|key| space.contains(key)) {
        if key > start {
            ranges.push(KeyRange::new(start, key.clone()));
            start = key;
        }
    }
    ranges.push(KeyRange::new(start, space.end.clone()));
    ranges
}

/// Chooses Stores for each of `count` Regions, leader first. Leaders and replicas are spread
/// evenly, and no two replicas of a Region share a node.
#[must_use]
pub fn assign(count: usize, replicas: u32, places: &[Place]) -> Vec<Vec<StoreId>> {
    assert!(!places.is_empty(), "at least one Store is required");
    let mut load: BTreeMap<StoreId, usize> = places.iter().map(|p| (p.store, 0)).collect();
    let mut regions = Vec::with_capacity(count);
    for i in 0..count {
        let first = i % places.len();
        let mut nodes = BTreeSet::new();
        let mut chosen = Vec::new();
        while chosen.len() < replicas.max(1) as usize {
            let around = (0..places.len()).map(|k| places[(first + k) % places.len()]);
            let free = around.filter(|place| !nodes.contains(&place.node));
            let next = if chosen.is_empty() {
                Some(places[first])
            } else {
                free.min_by_key(|place| load[&place.store])
            };
            let Some(place) = next else { break };
            nodes.insert(place.node);
            *load.entry(place.store).or_default() += 1;
            chosen.push(place.store);
        }
        regions.push(chosen);
    }
    regions
}

impl Serving {
    /// Stages the rows of a new cluster. Ids need no row: they start at [`super::ids::FIRST_ID`].
    pub(super) fn write_initial_rows(&mut self, plan: &BootstrapPlan) {
        let cluster = ClusterRow {
            cluster: plan.cluster,
            name: plan.name.clone(),
            replicas: plan.replicas,
            pd_replicas: plan.pd_replicas,
            bootstrap_stores: plan.bootstrap_stores,
            bootstrap_regions: plan.bootstrap_regions,
            split_keys: plan.split_keys.clone(),
            bootstrapped: false,
        };
        self.put_cluster(cluster);
        self.put_settings(Settings { version: 0, values: plan.settings.clone() });
        self.put_node(plan.node.clone());
        for (id, identity, labels) in &plan.stores {
            self.put_store(StoreInfo {
                id: *id,
                node: plan.node.id,
                identity: *identity,
                state: StoreState::Up,
                labels: labels.clone(),
                bootstrapped: false,
            });
        }
    }

    pub(super) fn put_cluster(&mut self, cluster: ClusterRow) {
        self.writer.stage(put(CLUSTER, &cluster));
        self.state.cluster = Some(cluster);
        self.resolve_rules();
    }

    /// Plans the initial data Regions once enough Stores have reported.
    pub(super) fn bootstrap_regions(&mut self, turn: &mut Turn<'_>) {
        let Some(cluster) = self.state.cluster.clone().filter(|c| !c.bootstrapped) else { return };
        let stores = self.state.stores.values().filter(|store| store.state == StoreState::Up);
        let heard = stores.filter(|store| self.store_reports.since(store.id).is_some());
        let places: Vec<Place> = heard.map(|s| Place { store: s.id, node: s.node }).collect();
        if places.is_empty() || places.len() < cluster.bootstrap_stores as usize {
            return;
        }
        let cut = |space: KeyRange| {
            if cluster.split_keys.is_empty() {
                initial_ranges(&space, cluster.bootstrap_regions.max(1))
            } else {
                split_space(&space, cluster.split_keys.iter().cloned())
            }
        };
        let ranges = [cut(KeyRange::raw_space()), cut(KeyRange::txn_space())].concat();
        let plans = assign(ranges.len(), cluster.replicas, &places);
        turn.note(format!("creating {} data Regions on {} Stores", ranges.len(), places.len()));
        for (range, stores) in ranges.into_iter().zip(plans) {
            let region = self.new_region(range, &stores);
            self.writer.stage(put(initial_key(region.id), &region));
            self.routes.seed(&region);
            if self.routes.left_of(&region).is_some() {
                self.pin(region.range.start.clone());
            }
            self.state.initial.insert(region.id, region);
        }
        self.put_cluster(ClusterRow { bootstrapped: true, ..cluster });
    }

    pub(super) fn new_region(&mut self, range: KeyRange, stores: &[StoreId]) -> Region {
        let count = u32::try_from(stores.len()).expect("invariant: few replicas");
        let id = self.take_ids(count + 1);
        let peers = stores.iter().zip(id + 1..);
        Region {
            id: RegionId(id),
            range,
            epoch: RegionEpoch::INITIAL,
            peers: peers.map(|(store, peer)| Peer::voter(PeerId(peer), *store)).collect(),
            merge: Merge::None,
        }
    }

    /// Returns the initial Regions, and those in place of lost ranges, that `store` has yet to create.
    pub(super) fn regions_to_create(&self, store: StoreId) -> Vec<Region> {
        // Replacements have the highest ids, so most heartbeats look at one Region at most.
        let due = self.state.initial.values().rev().take_while(|it| self.must_create(store, it));
        let own = due.filter(|it| it.peer_on(store).is_some() && !self.is_outdated(it));
        let mut regions: Vec<Region> = own.cloned().collect();
        regions.reverse();
        regions
    }

    /// Returns whether `store` has yet to create its replica of the `planned` Region, if it has one.
    pub(super) fn must_create(&self, store: StoreId, planned: &Region) -> bool {
        planned.epoch != RegionEpoch::INITIAL
            || self.state.stores.get(&store).is_some_and(|store| !store.bootstrapped)
    }

    /// Returns whether `store` had initial Regions to create, and all of them are outdated.
    pub(super) fn missed_bootstrap(&self, store: StoreId) -> bool {
        let mut regions = self.initial_regions_on(store).peekable();
        regions.peek().is_some() && regions.all(|region| self.is_outdated(region))
    }

    fn initial_regions_on(&self, store: StoreId) -> impl Iterator<Item = &Region> {
        self.state.initial.values().filter(move |region| region.peer_on(store).is_some())
    }

    /// Returns whether an initial Region has since split or merged. A replica with its old range
    /// would only block snapshots, and the Region's leader creates any replica that is missing.
    fn is_outdated(&self, initial: &Region) -> bool {
        let owner = self.routes.by_key(&initial.range.start).map(|route| &route.region);
        owner.is_none_or(|it| it.range != initial.range || it.id != initial.id)
    }

    /// Records that `store` has created its replicas. Deletes the plan once every Store has.
    pub(super) fn on_bootstrapped(&mut self, store: StoreId) {
        let Some(info) = self.state.stores.get(&store).filter(|info| !info.bootstrapped) else {
            return;
        };
        self.put_store(StoreInfo { bootstrapped: true, ..info.clone() });
        let waits = |region: &Region| {
            let stores = region.peers.iter().filter_map(|peer| self.state.stores.get(&peer.store));
            stores.into_iter().any(|s| !s.bootstrapped && s.state != StoreState::Removed)
        };
        let initial = self.state.initial.values().filter(|it| it.epoch == RegionEpoch::INITIAL);
        if initial.clone().any(waits) {
            return;
        }
        for id in initial.map(|region| region.id).collect::<Vec<_>>() {
            self.state.initial.remove(&id);
            let removed: RowChange = (initial_key(id), None);
            self.writer.stage(removed);
        }
    }
}
