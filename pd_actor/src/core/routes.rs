//! Maps keys to Regions and their leaders. Rebuilt from reports and never persisted.
use super::store_counts::StoreCounts;
use std::collections::BTreeMap;
use troupe_types::ids::SYSTEM_REGION;
use troupe_types::pd::{RegionReport, RegionRoute};
use troupe_types::range_change::RegionLoad;
use troupe_types::{Key, KeyRange, Moment, Peer, Region, RegionId, StoreId, Term};

#[derive(Clone, Debug)]
struct Entry {
    route: RegionRoute,
    term: Term,
    /// `None` if PD only inferred the route, from the bootstrap plan or from a split.
    times: Option<Times>,
    is_surveyed: bool,
}

/// When PD's current leader saw things happen to a Region.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    pub reported: Moment,
    /// The first report of the current version.
    pub changed: Moment,
    /// The last split or report of load, or the first report: either may have just preceded it.
    pub calm_since: Moment,
    /// When PD last tried to merge the Region into its left neighbour automatically.
    pub merge_tried: Option<Moment>,
}

impl Entry {
    fn inferred(region: Region, leader: Option<Peer>) -> Self {
        let route = RegionRoute {
            region,
            leader,
            down: Vec::new(),
            without_room: Vec::new(),
            pending: Vec::new(),
            approximate_bytes: 0,
            approximate_keys: 0,
            load: RegionLoad::default(),
        };
        Self { route, term: Term(0), times: None, is_surveyed: false }
    }
}

/// The routing table. Invariant: no two Regions overlap, `by_start` lists each Region once, and the
/// counts match the routes.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    /// Boxed, because the nodes of a map are half empty when ids arrive in order.
    regions: BTreeMap<RegionId, Box<Entry>>,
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
        self.insert(Entry::inferred(region.clone(), None));
    }

    /// Adds all `parts` of a split at once, so that no key is without a route until the last of
    /// them reports. They are assumed to be equal in size, and to be led from `store`.
    pub fn add_split(&mut self, parts: &[Region], store: StoreId) {
        let count = parts.len() as u64;
        let parent = parts.first().and_then(|parent| self.get(parent.id));
        let (bytes, keys) = parent.map_or((0, 0), |it| (it.approximate_bytes, it.approximate_keys));
        for part in parts {
            let is_known = |it: &Entry| it.route.region.epoch.version >= part.epoch.version;
            if self.in_order(&part.range).any(is_known) {
                continue;
            }
            let mut entry = Entry::inferred(part.clone(), part.peer_on(store));
            entry.route.approximate_bytes = bytes / count;
            entry.route.approximate_keys = keys / count;
            self.insert(entry);
        }
    }

    /// Records a leader's report. Returns the id and start key of each Region that it shows to have
    /// been absorbed, or `None` if the report is stale or comes from a deposed leader.
    pub fn report(&mut self, report: &RegionReport, now: Moment) -> Option<Vec<(RegionId, Key)>> {
        if self.is_stale(report) {
            return None;
        }
        let region = &report.region;
        let absorbed = self.absorbed_by(region);
        let mut times = Times { reported: now, changed: now, calm_since: now, merge_tried: None };
        if let Some(Entry { route, times: Some(before), .. }) = self.entry(region.id)
            && region.range.covers(&route.region.range)
        {
            let is_same = route.region.epoch.version == region.epoch.version;
            let changed = if is_same { before.changed } else { now };
            times = Times { reported: now, changed, ..*before };
        }
        let route = RegionRoute {
            region: region.clone(),
            leader: Some(report.leader),
            down: report.down.clone(),
            without_room: report.without_room.clone(),
            pending: report.pending.clone(),
            approximate_bytes: report.approximate_bytes,
            approximate_keys: report.approximate_keys,
            load: report.load,
        };
        let (term, is_surveyed) = (report.term, report.is_surveyed);
        self.insert(Entry { route, term, times: Some(times), is_surveyed });
        Some(absorbed)
    }

    /// Returns whether the Region's size comes from a survey by its current leader.
    pub fn is_surveyed(&self, region: RegionId) -> bool {
        self.regions.get(&region).is_some_and(|entry| entry.is_surveyed)
    }

    fn entry(&self, id: RegionId) -> Option<&Entry> {
        self.regions.get(&id).map(Box::as_ref)
    }

    fn is_stale(&self, report: &RegionReport) -> bool {
        let epoch = report.region.epoch;
        let is_behind =
            |known: &Entry| epoch.is_stale(known.route.region.epoch) || report.term < known.term;
        let is_newer = |other: &Entry| other.route.region.epoch.version > epoch.version;
        self.entry(report.region.id).is_some_and(is_behind)
            || self.in_order(&report.region.range).any(is_newer)
    }

    /// Returns the older Regions whose start keys now belong to `region`.
    fn absorbed_by(&self, region: &Region) -> Vec<(RegionId, Key)> {
        // An initial Region that never reported may have been merged long before this term.
        let known = self.in_order(&region.range).filter(|it| it.route.leader.is_some());
        known
            .map(|entry| &entry.route.region)
            .filter(|other| other.id != region.id && other.epoch.version < region.epoch.version)
            .filter(|other| region.range.contains(&other.range.start))
            .map(|other| (other.id, other.range.start.clone()))
            .collect()
    }

    /// Inserts `entry` in place of whatever it overlaps. A Region that starts further left has
    /// split, and keeps the keys before the entry.
    fn insert(&mut self, entry: Entry) {
        let (id, range) = (entry.route.region.id, &entry.route.region.range);
        self.remove(id);
        for other in self.overlapping_ids(range) {
            match self.regions.get_mut(&other) {
                Some(parent) if parent.route.region.range.start < range.start => {
                    parent.route.region.range.end = range.start.clone();
                    parent.times = None;
                }
                _ => self.remove(other),
            }
        }
        self.by_start.insert(range.start.clone(), id);
        entry.route.region.peers.iter().for_each(|peer| self.replicas.add(peer.store));
        entry.route.leader.iter().for_each(|leader| self.leaders.add(leader.store));
        self.regions.insert(id, Box::new(entry));
        debug_assert_eq!(self.regions.len(), self.by_start.len(), "indexes are out of sync");
    }

    fn remove(&mut self, id: RegionId) {
        let Some(Entry { route, .. }) = self.regions.remove(&id).map(|it| *it) else { return };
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
        let entries = self.by_start.range(first..).map(|(_, id)| &*self.regions[id]);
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
        self.times(id).map(|times| times.reported)
    }

    /// Returns `None` until the leader of Region `id` has reported its current range.
    #[must_use]
    pub fn times(&self, id: RegionId) -> Option<Times> {
        self.regions.get(&id)?.times
    }

    /// Restarts [`Times::calm_since`].
    pub fn note_load(&mut self, region: RegionId, now: Moment) {
        if let Some(times) = self.regions.get_mut(&region).and_then(|it| it.times.as_mut()) {
            times.calm_since = now;
        }
    }

    /// Sets [`Times::merge_tried`].
    pub fn note_merge_attempt(&mut self, source: RegionId, now: Moment) {
        if let Some(times) = self.regions.get_mut(&source).and_then(|it| it.times.as_mut()) {
            times.merge_tried = Some(now);
        }
    }

    /// Returns the Region that ends where `region` starts.
    #[must_use]
    pub fn left_of(&self, region: &Region) -> Option<&RegionRoute> {
        let (_, id) = self.by_start.range(..region.range.start.clone()).next_back()?;
        self.get(*id).filter(|left| are_neighbours(&left.region, region))
    }

    /// Returns the Region that starts where `region` ends.
    #[must_use]
    pub fn right_of(&self, region: &Region) -> Option<&RegionRoute> {
        let id = self.by_start.get(&region.range.end)?;
        self.get(*id).filter(|right| are_neighbours(region, &right.region))
    }

    /// Returns up to `limit` Regions that overlap `range`, in key order.
    #[must_use]
    pub fn overlapping(&self, range: &KeyRange, limit: usize) -> Vec<RegionRoute> {
        self.in_order(range).take(limit).map(|entry| entry.route.clone()).collect()
    }

    /// Returns the ids of the Regions after `id`, in order.
    pub fn after(&self, id: RegionId) -> impl Iterator<Item = RegionId> {
        self.regions.range(id.next()..).map(|(id, _)| *id)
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
    pub fn are_complete(&self, is_bootstrapped: bool) -> bool {
        if self.reported(SYSTEM_REGION).is_none() {
            return false;
        }
        let spaces = [KeyRange::raw_space(), KeyRange::txn_space()];
        (!is_bootstrapped && self.regions.len() == 1)
            || spaces.iter().all(|space| self.is_reported(space))
    }

    fn is_reported(&self, space: &KeyRange) -> bool {
        let mut covered = space.start.clone();
        for entry in self.in_order(space) {
            let range = &entry.route.region.range;
            if entry.times.is_none() || range.start > covered {
                return false;
            }
            covered = range.end.clone();
        }
        covered.is_empty() || covered >= space.end
    }
}

/// Returns whether `right` follows `left` in the same key space. The raw space ends where the
/// system Region starts.
fn are_neighbours(left: &Region, right: &Region) -> bool {
    left.range.end == right.range.start && left.range.start.first() == right.range.start.first()
}
