//! The leaders' side: turns the findings of each round into updates for the other Stores.
//!
//! Each Store has one update in flight, which is repeated until its next request shows that it arrived.
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::resolved::{Resolution, ResolvedRequest, ResolvedUpdate, Until};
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

/// What one Store has yet to learn.
#[derive(Debug, Default)]
struct Feed {
    backlog: BTreeMap<RegionId, Option<Resolution>>,
    /// The Regions in `backlog` whose last promise must stop advancing. They are sent first.
    withdrawn: BTreeSet<RegionId>,
    /// The others take turns, because a round may add to the backlog faster than it is sent.
    cursor: RegionId,
    /// The last update, and the number that it follows.
    sent: Option<(u64, ResolvedUpdate)>,
}

impl Feed {
    fn pop(&mut self) -> Option<(RegionId, Option<Resolution>)> {
        let region = self.withdrawn.pop_first().or_else(|| {
            let later = self.backlog.range(self.cursor.next()..).next();
            self.cursor = *later.or(self.backlog.first_key_value())?.0;
            Some(self.cursor)
        })?;
        self.backlog.remove_entry(&region)
    }
}

/// The promises of a Store's leaders.
#[derive(Debug)]
pub struct Ledger {
    /// The promises that advance with `reached`.
    sleepers: BTreeMap<RegionId, Finding>,
    /// The timestamp of the last round.
    reached: Timestamp,
    /// The Regions that the next round has to look at, even if they sleep.
    unsettled: BTreeSet<RegionId>,
    feeds: BTreeMap<StoreId, Feed>,
    last_number: u64,
}

impl Ledger {
    /// Creates an empty ledger, whose updates are numbered from about `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let (sleepers, reached, unsettled, feeds) = Default::default();
        Self { sleepers, reached, unsettled, feeds, last_number: seed / 2 }
    }

    /// Begins a round. `changed` are the leaders that may not have slept with a lease since the last one began.
    /// Returns the Regions to look at. A round that never finishes passes them on to the next.
    pub fn begin(&mut self, changed: impl IntoIterator<Item = RegionId>) -> Vec<RegionId> {
        self.unsettled.extend(changed);
        self.unsettled.iter().copied().collect()
    }

    /// Finishes the round for `ts`. Regions without a finding promise nothing new. The next
    /// round also looks at the Regions in `again`.
    pub fn finish(
        &mut self,
        ts: Timestamp,
        mut findings: BTreeMap<RegionId, Finding>,
        again: BTreeSet<RegionId>,
    ) {
        for region in std::mem::replace(&mut self.unsettled, again) {
            self.withdraw(region);
            if let Some(finding) = findings.remove(&region) {
                self.promise(region, finding);
            }
        }
        self.reached = ts;
        let limit = self.sleepers.len() + MAX_BACKLOG;
        self.feeds.retain(|_, feed| feed.backlog.len() <= limit);
    }

    fn tell(&mut self, stores: &[StoreId], region: RegionId, news: Option<Resolution>) {
        for store in stores {
            self.feeds.entry(*store).and_modify(|feed| {
                feed.backlog.insert(region, news);
                feed.withdrawn.extend(news.is_none().then_some(region));
            });
        }
    }

    fn withdraw(&mut self, region: RegionId) {
        if let Some(Finding { stores, .. }) = self.sleepers.remove(&region) {
            self.tell(&stores, region, None);
        }
    }

    fn promise(&mut self, region: RegionId, finding: Finding) {
        self.tell(&finding.stores, region, Some(finding.resolution));
        if finding.resolution.until == Until::Advancing {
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
        let regions = std::iter::from_fn(|| feed.pop()).take(PAGE).collect();
        // The timestamp must not advance for a Store that has yet to learn of a withdrawal.
        let reached = feed.withdrawn.is_empty().then_some(self.reached);
        let has_more = !feed.backlog.is_empty();
        let update =
            ResolvedUpdate { number: self.last_number, is_reset, regions, reached, has_more };
        feed.sent = Some((applied, update.clone()));
        update
    }

    fn whole_feed(&self, store: StoreId) -> Feed {
        let sleepers = self.sleepers.iter().filter(|(_, it)| it.stores.contains(&store));
        Feed {
            backlog: sleepers.map(|(region, it)| (*region, Some(it.resolution))).collect(),
            ..Feed::default()
        }
    }

    /// Forgets the Stores that are no longer `neighbours`.
    pub fn retain(&mut self, neighbours: &BTreeSet<StoreId>) {
        self.feeds.retain(|store, _| neighbours.contains(store));
    }
}
