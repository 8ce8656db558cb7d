//! Measures a modelled cluster by its true state, not by what PD believes.
use super::cluster::{Cluster, ModelStore};
use std::collections::BTreeSet;
use troupe_types::{RegionId, StoreId};

/// What the Regions have done on PD's command.
#[derive(Debug, Default)]
pub struct Moves {
    pub transfers: u64,
    pub copies: u64,
    pub copied_bytes: u64,
    /// Copies to a Store that the Region had left.
    pub returns: u64,
    /// The most snapshots that a Store has sent, or received, at a time.
    pub most_snapshots: u32,
    pub(super) left: BTreeSet<(RegionId, StoreId)>,
}

/// Returns the largest distance of a value from the mean, in percent of the mean.
#[must_use]
pub fn spread(values: &[u64]) -> u64 {
    let (count, sum) =
        (values.len() as u128, values.iter().map(|it| u128::from(*it)).sum::<u128>());
    let furthest = values.iter().map(|it| (u128::from(*it) * count).abs_diff(sum)).max();
    u64::try_from(furthest.unwrap_or(0) * 100 / sum.max(1)).unwrap()
}

impl Cluster {
    /// Returns `figure` for each Store that is alive.
    #[must_use]
    pub fn each(&self, figure: impl Fn(&ModelStore) -> u64) -> Vec<u64> {
        self.stores.values().filter(|store| store.died.is_none()).map(figure).collect()
    }

    /// Returns the number of leaders on each Store that is alive.
    #[must_use]
    pub fn leaders(&self) -> Vec<u64> {
        self.each(|store| store.leaders.len() as u64)
    }

    /// Returns the requests per second to the leaders on each Store that is alive, counting `regions`.
    #[must_use]
    pub fn loads(&self, regions: &[RegionId]) -> Vec<u64> {
        self.each(|store| {
            let led = regions.iter().filter(|id| store.leaders.contains(id));
            led.map(|id| self.regions[id].load).map(|load| load.reads + load.writes).sum()
        })
    }

    /// Returns the number of replicas on dead Stores.
    #[must_use]
    pub fn lost_replicas(&self) -> u64 {
        self.stores.values().filter(|it| it.died.is_some()).map(|it| it.replicas.len() as u64).sum()
    }

    /// Runs until nothing has moved for `quiet` seconds.
    ///
    /// # Panics
    /// Panics if that takes more than ten simulated hours.
    pub fn settle(&mut self, quiet: u64) {
        let is_at_rest = self.comes_to_rest(quiet, 36_000);
        assert!(is_at_rest, "the schedulers never come to rest: {:#?}", self.pd.schedulers());
    }

    /// Runs until nothing has moved for `quiet` seconds. Returns `false` after `limit` seconds.
    pub fn comes_to_rest(&mut self, quiet: u64, limit: u64) -> bool {
        (0..limit / quiet).any(|_| {
            let before = (self.moves.transfers, self.moves.copies);
            self.run(quiet);
            let is_idle = self.pd.schedulers().iter().all(|it| it.totals.running == 0);
            is_idle && before == (self.moves.transfers, self.moves.copies)
        })
    }
}
