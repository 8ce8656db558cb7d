//! The leaders' side: turns the findings of each round into updates for the other Stores.
//!
//! Each Store has one update in flight, which is repeated until its next request shows that it arrived.
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::resolved::{LeaseGroup, Resolution, ResolvedRequest, ResolvedUpdate, Until};
use troupe_types::{RegionId, StoreId, Timestamp};

/// The most Regions in one update.
const PAGE: usize = if cfg!(test) { 1 } else { 4096 };
/// A Store that is this far behind, beyond the sleeping leaders, starts afresh when it asks again.
const MAX_BACKLOG: usize = 1 << 17;

/// What a round has found for a leader with a lease.
#[derive(Clone, Debug)]
pub struct Finding {
    pub resolution: Resolution,
    /// Where its Region has replicas.
    pub stores: Box<[StoreId]>,
}

#[derive(Debug)]
struct Group {
    members: usize,
    stores: Box<[StoreId]>,
    ts: Timestamp,
}

/// What one Store has yet to learn.
#[derive(Debug, Default)]
struct Feed {
    backlog: BTreeMap<RegionId, Option<Resolution>>,
    groups: BTreeSet<LeaseGroup>,
    /// The last update, and the number that it follows.
    sent: Option<(u64, ResolvedUpdate)>,
}

/// The promises of a Store's leaders.
#[derive(Debug)]
pub struct Ledger {
    sleepers: BTreeMap<RegionId, Finding>,
    groups: BTreeMap<LeaseGroup, Group>,
    /// The Regions that the next round has to look at, even if they sleep.
    unsettled: BTreeSet<RegionId>,
    feeds: BTreeMap<StoreId, Feed>,
    last_number: u64,
}

impl Ledger {
    /// Creates an empty ledger, whose updates are numbered from about `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let (sleepers, groups, unsettled, feeds) = Default::default();
        Self { sleepers, groups, unsettled, feeds, last_number: seed / 2 }
    }

    /// Begins a round. `changed` are the leaders that may not have rested since the last one began.
    /// Returns the Regions to look at. A round that never finishes passes them on to the next.
    pub fn begin(&mut self, changed: impl IntoIterator<Item = RegionId>) -> Vec<RegionId> {
        self.unsettled.extend(changed);
        self.unsettled.iter().copied().collect()
    }

    /// Finishes the round for `ts`. Regions without a finding promise nothing new. `upheld` are the
    /// groups that had their leases, and the round is repeated for the Regions in `again`.
    pub fn finish(
        &mut self,
        ts: Timestamp,
        mut findings: BTreeMap<RegionId, Finding>,
        upheld: &BTreeSet<LeaseGroup>,
        again: BTreeSet<RegionId>,
    ) {
        for region in std::mem::replace(&mut self.unsettled, again) {
            self.withdraw(region);
            if let Some(finding) = findings.remove(&region) {
                self.promise(region, finding);
            }
        }
        for id in upheld {
            self.groups.entry(*id).and_modify(|group| group.ts = ts);
        }
        let limit = self.sleepers.len() + MAX_BACKLOG;
        self.feeds.retain(|_, feed| feed.backlog.len() <= limit);
    }

    fn tell(&mut self, stores: &[StoreId], news: impl Fn(&mut Feed)) {
        stores.iter().for_each(|store| self.feeds.get_mut(store).into_iter().for_each(&news));
    }

    fn withdraw(&mut self, region: RegionId) {
        let Some(Finding { resolution, stores }) = self.sleepers.remove(&region) else { return };
        self.tell(&stores, |feed| _ = feed.backlog.insert(region, None));
        if let Until::Group(id) = resolution.until
            && let Some(group) = self.groups.get_mut(&id)
        {
            group.members -= 1;
            if group.members == 0 {
                self.groups.remove(&id);
                self.tell(&stores, |feed| _ = feed.groups.remove(&id));
            }
        }
    }

    fn promise(&mut self, region: RegionId, finding: Finding) {
        let (resolution, stores) = (finding.resolution, &finding.stores);
        self.tell(stores, |feed| _ = feed.backlog.insert(region, Some(resolution)));
        if let Until::Group(id) = resolution.until {
            let new = || Group { members: 0, stores: stores.clone(), ts: Timestamp::ZERO };
            self.groups.entry(id).or_insert_with(new).members += 1;
            self.tell(stores, |feed| _ = feed.groups.insert(id));
            self.sleepers.insert(region, finding);
        }
    }

    /// Returns the next update for the requesting Store.
    pub fn answer(&mut self, ResolvedRequest { from, applied }: ResolvedRequest) -> ResolvedUpdate {
        let is_reset = match self.feeds.get(&from).and_then(|feed| feed.sent.as_ref()) {
            Some((_, sent)) if sent.number == applied => false,
            Some((follows, sent)) if *follows == applied && !sent.is_reset => return sent.clone(),
            _ => true,
        };
        if is_reset {
            self.feeds.insert(from, self.whole_feed(from));
        }
        self.last_number += 1;
        let feed = self.feeds.entry(from).or_default();
        let regions = std::iter::from_fn(|| feed.backlog.pop_first()).take(PAGE).collect();
        // A group must not advance for a Store that has yet to learn who has left it.
        let groups = feed.groups.iter().filter_map(|id| Some((*id, self.groups.get(id)?.ts)));
        let groups = feed.backlog.is_empty().then(|| groups.collect());
        let update = ResolvedUpdate { number: self.last_number, is_reset, regions, groups };
        feed.sent = Some((applied, update.clone()));
        update
    }

    fn whole_feed(&self, store: StoreId) -> Feed {
        let sleepers = self.sleepers.iter().filter(|(_, it)| it.stores.contains(&store));
        let groups = self.groups.iter().filter(|(_, it)| it.stores.contains(&store));
        Feed {
            backlog: sleepers.map(|(region, it)| (*region, Some(it.resolution))).collect(),
            groups: groups.map(|(id, _)| *id).collect(),
            sent: None,
        }
    }

    /// Forgets the Stores that are no longer `neighbours`.
    pub fn retain(&mut self, neighbours: &BTreeSet<StoreId>) {
        self.feeds.retain(|store, _| neighbours.contains(store));
    }
}
