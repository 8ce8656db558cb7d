//! Maps keys to Regions and their leaders. Rebuilt from reports and never persisted.
use super::store_counts::StoreCounts;
use std::collections::BTreeMap;
use troupe_types::ids::SYSTEM_REGION;
use troupe_types::pd::{RegionReport, RegionRoute};
use troupe_types::{Key, KeyRange, Moment, Region, RegionId, StoreId, Term};

#[derive(Clone, Debug)]
struct Entry {
    route: RegionRoute,
    term: Term,
    /// Time of the last report in this leadership term; `None` if known only from the bootstrap plan.
    reported: Option<Moment>,
}

/// The routing table. Invariant: no two Regions overlap, `by_start` lists each Region once, and the
/// counts match the routes.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    regions: BTreeMap<RegionId, Entry>,
    by_start: BTreeMap<Key, RegionId>,
    replicas: StoreCounts,
    leaders: StoreCounts,
}

impl Routes {
    /// Creates a table of the initial Regions, with no known leaders.
    pub fn seeded<'a>(regions: impl Iterator<Item = &'a Region>) -> Self {
        let mut routes = Self::default();
        for region in regions {
            routes.seed(region);
        }
        routes
    }

    /// Adds an initial Region, with no known leader.
    pub fn seed(&mut self, region: &Region) {
        let route = RegionRoute {
            region: region.clone(),
            leader: None,
            down: Vec::new(),
            without_room: Vec::new(),
            pending: Vec::new(),
            approximate_bytes: 0,
            approximate_keys: 0,
            load: Default::default(),
        };
        self.insert(Entry { route, term: Term(0), reported: None });
    }

    /// Records a leader's report and returns whether it was accepted. A report from a deposed leader
    /// or with a stale epoch is ignored.
    pub fn report(&mut self, report: &RegionReport, now: Moment) -> bool {
        if let Some(known) = self.regions.get(&report.region.id) {
            let is_older = report.region.epoch.is_stale(known.route.region.epoch);
            if is_older || report.term < known.term {
                return false;
            }
        }
        let newer = |id: &RegionId| {
            let other = &self.regions[id].route.region;
            other.id != report.region.id && other.epoch.version > report.region.epoch.version
        };
        if self.overlapping_ids(&report.region.range).iter().any(newer) {
            return false;
        }
        let route = RegionRoute {
            region: report.region.clone(),
            leader: Some(report.leader),
            down: report.down.clone(),
            without_room: report.without_room.clone(),
            pending: report.pending.clone(),
            approximate_bytes: report.approximate_bytes,
            approximate_keys: 0,
            load: Default::default(),
        };
        self.insert(Entry { route, term: report.term, reported: Some(now) });
        true
    }

    fn insert(&mut self, entry: Entry) {
        let id = entry.route.region.id;
        let mut gone = self.overlapping_ids(&entry.route.region.range);
        gone.push(id);
        for old in gone {
            self.remove(old);
        }
        self.by_start.insert(entry.route.region.range.start.clone(), id);
        entry.route.region.peers.iter().for_each(|peer| self.replicas.add(peer.store));
        entry.route.leader.iter().for_each(|leader| self.leaders.add(leader.store));
        self.regions.insert(id, entry);
        debug_assert_eq!(self.regions.len(), self.by_start.len(), "indexes are out of sync");
    }

    fn remove(&mut self, id: RegionId) {
        let Some(Entry { route, .. }) = self.regions.remove(&id) else { return };
        self.by_start.remove(&route.region.range.start);
        route.region.peers.iter().for_each(|peer| self.replicas.remove(peer.store));
        route.leader.iter().for_each(|leader| self.leaders.remove(leader.store));
    }

    fn overlapping_ids(&self, range: &KeyRange) -> Vec<RegionId> {
        self.in_order(range).map(|entry| entry.route.region.id).collect()
    }

    /// Returns the entries that overlap `range`, in key order.
    fn in_order<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Entry> {
        let before = self.by_start.range(..=range.start.clone()).next_back();
        let first = before.map_or_else(|| range.start.clone(), |(start, _)| start.clone());
        let entries = self.by_start.range(first..).map(|(_, id)| &self.regions[id]);
        let is_behind =
            move |e: &&Entry| range.end.is_empty() || e.route.region.range.start < range.end;
        let entries = entries.take_while(is_behind);
        entries.filter(move |entry| entry.route.region.range.intersect(range).is_some())
    }

    /// Returns the route of the Region that contains `key`.
    #[must_use]
    pub fn by_key(&self, key: &Key) -> Option<&RegionRoute> {
        let (_, id) = self.by_start.range(..=key.clone()).next_back()?;
        let route = &self.regions[id].route;
        route.region.range.contains(key).then_some(route)
    }

    /// Returns the route of Region `id`.
    #[must_use]
    pub fn get(&self, id: RegionId) -> Option<&RegionRoute> {
        self.regions.get(&id).map(|entry| &entry.route)
    }

    /// Returns when the leader of Region `id` last reported.
    #[must_use]
    pub fn reported(&self, id: RegionId) -> Option<Moment> {
        self.regions.get(&id)?.reported
    }

    /// Returns up to `limit` Regions that overlap `range`, in key order.
    #[must_use]
    pub fn overlapping(&self, range: &KeyRange, limit: usize) -> Vec<RegionRoute> {
        self.in_order(range).take(limit).map(|entry| entry.route.clone()).collect()
    }

    /// Returns the number of known Regions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.regions.len()
    }

    /// Returns whether no Regions are known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.regions.is_empty()
    }

    /// Returns the number of replicas on `store`.
    #[must_use]
    pub fn replicas_on(&self, store: StoreId) -> usize {
        self.replicas.get(store)
    }

    /// Returns the number of Regions led by `store`.
    #[must_use]
    pub fn leaders_on(&self, store: StoreId) -> usize {
        self.leaders.get(store)
    }

    /// Returns whether this term's reports cover the system Region and the whole raw and
    /// transactional spaces. Before bootstrap, only the system Region is required.
    #[must_use]
    pub fn are_complete(&self) -> bool {
        let Some(system) = self.regions.get(&SYSTEM_REGION) else { return false };
        if system.reported.is_none() {
            return false;
        }
        let spaces = [KeyRange::raw_space(), KeyRange::txn_space()];
        self.regions.len() == 1 || spaces.iter().all(|space| self.is_reported(space))
    }

    fn is_reported(&self, space: &KeyRange) -> bool {
        let mut covered = space.start.clone();
        for entry in self.in_order(space) {
            let range = &entry.route.region.range;
            if entry.reported.is_none() || range.start > covered {
                return false;
            }
            covered = range.end.clone();
        }
        covered.is_empty() || covered >= space.end
    }
}
