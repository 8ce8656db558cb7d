//! The replicas' side: keeps what each leader's Store has promised.
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::resolved::{Resolution, ResolvedUpdate, Until};
use troupe_types::{LogIndex, Region, RegionId, StoreId, Timestamp};

/// An update checks whether Regions still have a replica here: one for each that it names, and this
/// many more.
const SWEEP: usize = 4;
/// A Store whose last round is this much older than another's has probably lost its leaders.
const MAX_LAG_MS: u64 = 10_000;

#[derive(Debug, Default)]
struct FromStore {
    /// The number of the last update.
    applied: u64,
    reached: Timestamp,
    /// The latest promise, then the one before, which a busy replica is more likely to have applied.
    regions: BTreeMap<RegionId, [Option<Resolution>; 2]>,
    swept: RegionId,
}

impl FromStore {
    fn ts(&self, until: Until) -> Timestamp {
        match until {
            Until::Fixed(ts) => ts,
            Until::Advancing => self.reached,
        }
    }

    fn replace(&mut self, region: RegionId, new: Option<Resolution>) {
        let [latest, before] = self.regions.get(&region).copied().unwrap_or_default();
        let frozen = latest.map(|it| Resolution { until: Until::Fixed(self.ts(it.until)), ..it });
        self.regions.insert(region, [new, frozen.or(before)]);
    }

    fn sweep(&mut self, count: usize, is_here: impl Fn(RegionId) -> bool) {
        let page: Vec<_> =
            self.regions.range(self.swept.next()..).take(count).map(|(id, _)| *id).collect();
        self.swept = page.get(count - 1).copied().unwrap_or_default();
        for region in page.into_iter().filter(|region| !is_here(*region)) {
            self.regions.remove(&region);
        }
    }
}

/// The promises that a Store has received, including those of its own leaders.
#[derive(Debug, Default)]
pub struct Promises(BTreeMap<StoreId, FromStore>);

impl Promises {
    /// Returns the number of the last update from `store`.
    #[must_use]
    pub fn applied(&self, store: StoreId) -> u64 {
        self.0.get(&store).map_or(0, |it| it.applied)
    }

    /// Applies the reply to a request with the current [`Promises::applied`].
    pub fn apply(
        &mut self,
        store: StoreId,
        update: ResolvedUpdate,
        is_here: impl Fn(RegionId) -> bool,
    ) {
        let from = self.0.entry(store).or_default();
        if update.is_reset {
            *from = FromStore::default();
        }
        from.applied = update.number;
        let count = update.regions.len() + SWEEP;
        // Replaced promises end at the old timestamp, so it advances afterwards.
        update.regions.into_iter().for_each(|(region, new)| from.replace(region, new));
        from.reached = update.reached.unwrap_or(from.reached);
        from.sweep(count, is_here);
    }

    /// Returns the timestamp up to which a replica of `region` that has `applied` is complete.
    #[must_use]
    pub fn resolved(&self, region: &Region, applied: LogIndex) -> Timestamp {
        let stores = region.peers.iter().filter_map(|peer| self.0.get(&peer.store));
        let timestamps = stores.flat_map(|from| {
            let promises = from.regions.get(&region.id).into_iter().flatten().flatten();
            let kept =
                promises.filter(|it| it.version == region.epoch.version && it.index <= applied);
            kept.map(|it| from.ts(it.until))
        });
        timestamps.max().unwrap_or_default()
    }

    /// Returns the oldest of the Stores' last rounds. Replicas that keep up have resolved it.
    #[must_use]
    pub fn reached(&self) -> Timestamp {
        let rounds = self.0.values().map(|from| from.reached);
        let newest_ms = rounds.clone().max().unwrap_or_default().physical_ms();
        rounds.filter(|ts| ts.physical_ms() + MAX_LAG_MS >= newest_ms).min().unwrap_or_default()
    }

    /// Forgets the Stores that are no longer `neighbours`.
    pub fn retain(&mut self, neighbours: &BTreeSet<StoreId>) {
        self.0.retain(|store, _| neighbours.contains(store));
    }
}
