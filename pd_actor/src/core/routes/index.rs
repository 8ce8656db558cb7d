//! Finds the Regions of a Store, and the hot ones, without looking at any others.
use super::Entry;
use crate::core::tally::Tally;
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::raw_value::value_hash;
use troupe_types::{KeyRange, PeerRole, Region, RegionId, StoreId};

/// Hot Regions by load.
pub type HotSet = BTreeSet<(i64, RegionId)>;

/// Regions that get any requests, by their rate.
pub type BusySet = BTreeSet<(u64, RegionId)>;

/// The Stores of a Region's voters, in the new and the old half of its configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Voters([Vec<StoreId>; 2]);

impl Voters {
    /// Returns the voters of `region`.
    #[must_use]
    pub fn of(region: &Region) -> Self {
        Self([PeerRole::IncomingVoter, PeerRole::DemotingVoter].map(|half| {
            let voters =
                region.peers.iter().filter(|it| [PeerRole::Voter, half].contains(&it.role));
            let mut stores: Vec<StoreId> = voters.map(|it| it.store).collect();
            stores.sort_unstable();
            stores
        }))
    }

    /// Returns whether the Stores that are up form a majority of both halves.
    pub fn have_majority(&self, is_up: impl Fn(StoreId) -> bool) -> bool {
        self.0.iter().all(|half| half.iter().filter(|it| is_up(**it)).count() * 2 > half.len())
    }
}

/// The Regions that have a replica on one Store.
#[derive(Clone, Debug, Default)]
pub struct StoreRegions {
    pub tally: Tally,
    pub replicas: BTreeSet<RegionId>,
    pub leaders: BTreeSet<RegionId>,
    pub busy_leaders: BusySet,
    pub hot: HotSet,
}

/// Sums over all routes, updated with each change to one.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    pub stores: BTreeMap<StoreId, StoreRegions>,
    /// Regions with the same voters keep or lose their majority together. No set is empty.
    pub by_voters: BTreeMap<Voters, BTreeSet<RegionId>>,
    pub hot: HotSet,
    pub busy: BusySet,
    /// The number of routes that no leader has reported.
    pub inferred: usize,
    /// The XOR of [`fingerprint`] over all routes.
    pub coverage: u64,
}

/// Returns a hash in which the shared boundary of two neighbours cancels out.
pub(super) fn fingerprint(range: &KeyRange) -> u64 {
    value_hash(&range.start) ^ value_hash(&range.end)
}

fn set<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) {
    let has_changed = if is_member { set.insert(item) } else { set.remove(&item) };
    debug_assert!(has_changed, "the index matches the routes");
}

impl Index {
    /// Like [`Index::update`], but only for the [`BusySet`]s, which change far more often than the rest.
    pub fn update_busy(&mut self, Entry { route, .. }: &Entry, is_added: bool) {
        let requests = route.load.reads.saturating_add(route.load.writes);
        if requests == 0 {
            return;
        }
        set(&mut self.busy, (requests, route.region.id), is_added);
        if let Some(leader) = route.leader {
            let store = self.stores.entry(leader.store).or_default();
            set(&mut store.busy_leaders, (requests, route.region.id), is_added);
        }
    }

    /// Adds `entry`, or takes it out again.
    pub fn update(&mut self, entry: &Entry, is_added: bool) {
        let (region, figures) = (&entry.route.region, entry.figures);
        let hot = (figures.load() > 0).then_some((figures.load(), region.id));
        self.coverage ^= fingerprint(&region.range);
        if entry.times.is_none() {
            self.inferred = if is_added { self.inferred + 1 } else { self.inferred - 1 };
        }
        hot.into_iter().for_each(|hot| set(&mut self.hot, hot, is_added));
        self.update_busy(entry, is_added);
        let voters = Voters::of(region);
        let alike = self.by_voters.entry(voters.clone()).or_default();
        set(alike, region.id, is_added);
        if alike.is_empty() {
            self.by_voters.remove(&voters);
        }
        for peer in &region.peers {
            let store = self.stores.entry(peer.store).or_default();
            let mut tally = figures.replica();
            set(&mut store.replicas, region.id, is_added);
            hot.into_iter().for_each(|hot| set(&mut store.hot, hot, is_added));
            if entry.route.leader.is_some_and(|leader| leader.store == peer.store) {
                tally = tally + figures.leader();
                set(&mut store.leaders, region.id, is_added);
            }
            store.tally = store.tally + if is_added { tally } else { -tally };
        }
    }
}
