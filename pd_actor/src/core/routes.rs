//! Maps keys to Regions and their leaders. Rebuilt from reports and never persisted.
mod index;

pub use index::{BusySet, HotSet, StoreRegions, Voters};

use super::tally::{Figures, Tally};
use index::{Index, fingerprint};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::ids::SYSTEM_REGION;
use troupe_types::pd::{RegionReport, RegionRoute};
use troupe_types::range_change::RegionLoad;
use troupe_types::{Key, KeyRange, Moment, Peer, Region, RegionId, StoreId, Term};

/// A leader averages its load over a few seconds, starting from zero.
const LOAD_SETTLES_AFTER: Duration = Duration::from_secs(6);

#[derive(Clone, Debug)]
struct Entry {
    route: RegionRoute,
    term: Term,
    /// `None` if PD only inferred the route from the bootstrap plan or a split, or copied it.
    times: Option<Times>,
    is_surveyed: bool,
    /// Unlike the route's own figures, these do not collapse when the leader changes.
    figures: Figures,
    /// Reports before this may understate the load, or show only a burst.
    load_settles: Moment,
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

/// Returns a route that names only the Region's range and replicas.
pub(super) fn unreported(region: Region) -> RegionRoute {
    RegionRoute {
        region,
        leader: None,
        down: Vec::new(),
        without_room: Vec::new(),
        pending: Vec::new(),
        approximate_bytes: 0,
        approximate_keys: 0,
        load: RegionLoad::default(),
    }
}

impl Entry {
    fn inferred(region: Region, leader: Option<Peer>) -> Self {
        let route = RegionRoute { leader, ..unreported(region) };
        let (figures, load_settles) = (Figures::default(), Moment(0));
        Self { route, term: Term(0), times: None, is_surveyed: false, figures, load_settles }
    }

    /// Keeps the figures of `before`, for the same range, while the leader's own are unreliable.
    fn carry_on(&mut self, before: &Self, now: Moment) {
        let is_new =
            before.times.is_none() || before.term != self.term || before.figures.load() == 0;
        self.load_settles = if is_new { self.load_settles } else { before.load_settles };
        if !self.is_surveyed {
            self.figures.bytes = self.figures.bytes.max(before.figures.bytes);
        }
        if now < self.load_settles && self.figures.load() < before.figures.load() {
            self.figures = Figures { bytes: self.figures.bytes, ..before.figures };
        }
    }

    /// Returns whether the index would be the same with `other` in this entry's place.
    fn is_indexed_like(&self, other: &Self) -> bool {
        (&self.route.region.peers, self.route.leader, self.figures, self.times.is_some())
            == (&other.route.region.peers, other.route.leader, other.figures, other.times.is_some())
    }
}

/// The routing table. Invariant: no two Regions overlap, `by_start` lists each Region once, and the
/// index matches the routes.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    /// Boxed, because the nodes of a map are half empty when ids arrive in order.
    regions: BTreeMap<RegionId, Box<Entry>>,
    by_start: BTreeMap<Key, RegionId>,
    index: Index,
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

    /// Adds a Region with no known leader.
    pub fn seed(&mut self, region: &Region) {
        self.insert(Entry::inferred(region.clone(), None));
    }

    /// Forgets the first `count` Regions.
    pub fn drop_first(&mut self, count: usize) {
        let ids: Vec<RegionId> = self.regions.keys().take(count).copied().collect();
        ids.into_iter().for_each(|id| self.remove(id));
    }

    /// Adds all `parts` of a split at once, so that no key is without a route until the last of
    /// them reports. They are assumed to be equal in size, and to be led from `store`.
    pub fn add_split(&mut self, parts: &[Region], store: StoreId) {
        let count = parts.len() as u64;
        let parent = parts.first().and_then(|parent| self.get(parent.id));
        let (bytes, keys) = parent.map_or((0, 0), |it| (it.approximate_bytes, it.approximate_keys));
        let whole = parts.first().map(|parent| self.figures(parent.id)).unwrap_or_default();
        let share = |figure: i64| figure / count.max(1).cast_signed();
        let figures = Figures {
            bytes: share(whole.bytes),
            reads: share(whole.reads),
            writes: share(whole.writes),
        };
        for part in parts {
            let is_known = |it: &Entry| it.route.region.epoch.version >= part.epoch.version;
            if self.in_order(&part.range).any(is_known) {
                continue;
            }
            let mut entry = Entry::inferred(part.clone(), part.peer_on(store));
            entry.route.approximate_bytes = bytes / count;
            entry.route.approximate_keys = keys / count;
            entry.figures = figures;
            self.insert(entry);
        }
    }

    /// Records a leader's report. Returns the id and start key of each Region that it shows to have
    /// been absorbed, or `None` if the report is stale or comes from a deposed leader. The Region is
    /// hot from a load of `hot`.
    pub fn report(
        &mut self,
        report: &RegionReport,
        hot: u64,
        now: Moment,
    ) -> Option<Vec<(RegionId, Key)>> {
        let region = &report.region;
        let known = self.entry(region.id);
        if known
            .is_some_and(|it| region.epoch.is_stale(it.route.region.epoch) || report.term < it.term)
        {
            return None;
        }
        let in_place = known.filter(|it| it.route.region.range == region.range);
        let overlapped =
            if in_place.is_some() { Vec::new() } else { self.overlapping_ids(&region.range) };
        if overlapped
            .iter()
            .any(|id| self.regions[id].route.region.epoch.version > region.epoch.version)
        {
            return None;
        }
        let absorbed = self.absorbed_by(region, &overlapped);
        let mut times = Times { reported: now, changed: now, calm_since: now, merge_tried: None };
        if let Some(Entry { route, times: Some(before), .. }) = known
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
        let (figures, load_settles) = (Figures::of(report, hot), now.after(LOAD_SETTLES_AFTER));
        let mut entry =
            Entry { route, term, times: Some(times), is_surveyed, figures, load_settles };
        if let Some(before) = in_place {
            entry.carry_on(before, now);
            self.replace(entry);
        } else {
            self.insert_over(entry, overlapped);
        }
        Some(absorbed)
    }

    /// Returns whether the Region's size comes from a survey by its current leader.
    pub fn is_surveyed(&self, region: RegionId) -> bool {
        self.regions.get(&region).is_some_and(|entry| entry.is_surveyed)
    }

    fn entry(&self, id: RegionId) -> Option<&Entry> {
        self.regions.get(&id).map(Box::as_ref)
    }

    /// Returns those of the `overlapped` Regions whose start keys now belong to `region`.
    fn absorbed_by(&self, region: &Region, overlapped: &[RegionId]) -> Vec<(RegionId, Key)> {
        // An initial Region that never reported may have been merged long before this term.
        let known =
            overlapped.iter().map(|id| &self.regions[id]).filter(|it| it.route.leader.is_some());
        known
            .map(|entry| &entry.route.region)
            .filter(|other| other.id != region.id && other.epoch.version < region.epoch.version)
            .filter(|other| region.range.contains(&other.range.start))
            .map(|other| (other.id, other.range.start.clone()))
            .collect()
    }

    /// Replaces the entry with the same id and range.
    fn replace(&mut self, entry: Entry) {
        let Some(known) = self.regions.get_mut(&entry.route.region.id) else { return };
        if !known.is_indexed_like(&entry) {
            self.index.update(known, false);
            self.index.update(&entry, true);
        } else if known.route.load != entry.route.load {
            self.index.update_busy(known, false);
            self.index.update_busy(&entry, true);
        }
        **known = entry;
    }

    fn insert(&mut self, entry: Entry) {
        let overlapped = self.overlapping_ids(&entry.route.region.range);
        self.insert_over(entry, overlapped);
    }

    /// Inserts `entry` in place of the Regions that it overlaps. A Region that starts further left has
    /// split, and keeps the keys before the entry.
    fn insert_over(&mut self, entry: Entry, overlapped: Vec<RegionId>) {
        let (id, range) = (entry.route.region.id, &entry.route.region.range);
        self.remove(id);
        for other in overlapped {
            match self.regions.get_mut(&other) {
                Some(parent) if parent.route.region.range.start < range.start => {
                    self.index.update(parent, false);
                    parent.route.region.range.end = range.start.clone();
                    parent.times = None;
                    self.index.update(parent, true);
                }
                _ => self.remove(other),
            }
        }
        self.by_start.insert(range.start.clone(), id);
        self.index.update(&entry, true);
        self.regions.insert(id, Box::new(entry));
        debug_assert_eq!(self.regions.len(), self.by_start.len(), "indexes are out of sync");
    }

    fn remove(&mut self, id: RegionId) {
        let Some(entry) = self.regions.remove(&id) else { return };
        self.by_start.remove(&entry.route.region.range.start);
        self.index.update(&entry, false);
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
        self.get(*id).filter(|left| left.region.precedes(region))
    }

    /// Returns the Region that starts where `region` ends.
    #[must_use]
    pub fn right_of(&self, region: &Region) -> Option<&RegionRoute> {
        let id = self.by_start.get(&region.range.end)?;
        self.get(*id).filter(|right| region.precedes(&right.region))
    }

    /// Returns the Regions that overlap `range`, in key order.
    pub fn within<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a RegionRoute> {
        self.in_order(range).map(|entry| &entry.route)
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

    /// Returns the Regions on `store`, if it has ever had any.
    #[must_use]
    pub fn on(&self, store: StoreId) -> Option<&StoreRegions> {
        self.index.stores.get(&store)
    }

    /// Returns the sums over the Regions on `store`.
    #[must_use]
    pub fn tally(&self, store: StoreId) -> Tally {
        self.on(store).map(|regions| regions.tally).unwrap_or_default()
    }

    /// Returns the Regions, grouped by the Stores of their voters.
    #[must_use]
    pub fn by_voters(&self) -> &BTreeMap<Voters, BTreeSet<RegionId>> {
        &self.index.by_voters
    }

    /// Returns all hot Regions.
    #[must_use]
    pub fn hot(&self) -> &HotSet {
        &self.index.hot
    }

    /// Returns all Regions that get requests, by requests per second.
    #[must_use]
    pub fn busy(&self) -> &BusySet {
        &self.index.busy
    }

    /// Returns the size and load that `region` counts with.
    #[must_use]
    pub fn figures(&self, region: RegionId) -> Figures {
        self.entry(region).map(|entry| entry.figures).unwrap_or_default()
    }

    /// Returns the Region's requests per second, even if it is not hot.
    pub(super) fn load(&self, region: RegionId) -> f64 {
        self.entry(region).map_or(0.0, |Entry { route, figures, .. }| {
            (route.load.reads.saturating_add(route.load.writes) as f64).max(figures.load() as f64)
        })
    }

    /// Returns whether the Region's current leader has reported its load over a few seconds.
    #[must_use]
    pub fn is_load_known(&self, region: RegionId) -> bool {
        self.entry(region)
            .is_some_and(|it| it.times.is_some_and(|times| times.reported >= it.load_settles))
    }

    /// Returns whether this term's reports cover the system Region and the whole raw and
    /// transactional spaces. Before bootstrap, only the system Region is required.
    #[must_use]
    pub fn are_complete(&self, is_bootstrapped: bool) -> bool {
        let is_covered = self.cover_all_keys() || (!is_bootstrapped && self.regions.len() == 1);
        is_covered && self.index.inferred == 0 && self.reported(SYSTEM_REGION).is_some()
    }

    /// Returns whether every key has a route, reported or not.
    #[must_use]
    pub fn cover_all_keys(&self) -> bool {
        let spaces = [KeyRange::raw_space(), KeyRange::system(), KeyRange::txn_space()];
        self.index.coverage == spaces.iter().fold(0, |sum, space| sum ^ fingerprint(space))
    }
}
