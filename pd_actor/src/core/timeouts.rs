//! Backs off Regions whose repairs time out, so that they do not block other Regions.
//!
//! An operator counts against its Stores' limits until it ends. PD cannot predict whether one will
//! get stuck, so a Region yields to others after its repair times out.
use super::view::View;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::{Moment, RegionId};

/// Maximum time for which a Region yields after a timeout.
const MAX_YIELD: Duration = Duration::from_secs(3600);
/// A timeout starts a new series if the previous one is this old.
const SERIES_GAP: Duration = Duration::from_secs(2 * 3600);

#[derive(Clone, Copy, Debug)]
struct Series {
    first: Moment,
    latest: Moment,
}

/// Each Region's current series of timeouts. It ends when PD has added a replica to the Region, or
/// the Region meets its rule.
#[derive(Clone, Debug, Default)]
pub struct RepairTimeouts(BTreeMap<RegionId, Series>);

impl RepairTimeouts {
    /// Records that a repair of `region` has timed out.
    pub fn note(&mut self, region: RegionId, now: Moment) {
        let series = self.0.get(&region).filter(|series| now.since(series.latest) < SERIES_GAP);
        let first = series.map_or(now, |series| series.first);
        self.0.insert(region, Series { first, latest: now });
    }

    /// Drops the timeouts of `region`.
    pub fn forget(&mut self, region: RegionId) {
        self.0.remove(&region);
    }

    /// Returns the Regions with timeouts whose id is above `cursor`.
    pub fn after(&self, cursor: RegionId) -> impl Iterator<Item = RegionId> {
        self.0.range(cursor.next()..).map(|(region, _)| *region)
    }

    /// Returns when a repair of `region` last timed out.
    #[must_use]
    pub fn latest(&self, region: RegionId) -> Option<Moment> {
        self.0.get(&region).map(|series| series.latest)
    }
}

impl View<'_> {
    /// Returns whether `region` must yield to other work. The pause is as long as its series of
    /// timeouts, but at least `silent_after` and at most [`MAX_YIELD`].
    pub(super) fn is_yielding(self, region: RegionId) -> bool {
        self.troubles.timeouts.0.get(&region).is_some_and(|&Series { first, latest }| {
            let pause = latest.since(first).max(self.options.silent_after).min(MAX_YIELD);
            self.now.since(latest) < pause
        })
    }

    /// Returns whether `region` has not reported since its last timeout. Such a Region probably has
    /// no leader.
    pub(super) fn is_unresponsive(self, region: RegionId) -> bool {
        let latest = self.troubles.timeouts.latest(region);
        latest.is_some() && self.routes.reported(region) < latest
    }
}

#[cfg(test)]
mod tests;
