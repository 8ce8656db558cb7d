//! Keeps Regions that cannot be changed from holding up those that can.
//!
//! An operator occupies its Stores' limits until it ends. PD cannot foresee every reason why one
//! makes no progress, so a Region whose operator has timed out lets the others go first.
use super::view::View;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::{Moment, RegionId};

/// The longest that a Region yields after a timeout.
const MAX_YIELD: Duration = Duration::from_secs(3600);

/// The first and the latest of each Region's series of timeouts. A series ends when the Region gains
/// a replica, meets its rule, or has no timeout for two hours.
#[derive(Clone, Debug, Default)]
pub struct Stalls(BTreeMap<RegionId, (Moment, Moment)>);

impl Stalls {
    /// Records that an operator for `region` has timed out.
    pub fn note(&mut self, region: RegionId, now: Moment) {
        let earlier = self.0.get(&region).filter(|(_, latest)| now.since(*latest) < MAX_YIELD * 2);
        let first = earlier.map_or(now, |(first, _)| *first);
        self.0.insert(region, (first, now));
    }

    /// Drops the timeouts of `region`.
    pub fn forget(&mut self, region: RegionId) {
        self.0.remove(&region);
    }

    /// Returns the stalled Regions with an id above `cursor`.
    pub fn after(&self, cursor: RegionId) -> impl Iterator<Item = RegionId> {
        self.0.range(cursor.next()..).map(|(region, _)| *region)
    }

    /// Returns when an operator for `region` last timed out.
    #[must_use]
    pub fn latest(&self, region: RegionId) -> Option<Moment> {
        self.0.get(&region).map(|(_, latest)| *latest)
    }
}

impl View<'_> {
    /// Returns whether `region` lets other work go first. It does so for longer, the longer it has
    /// been stalled.
    pub(super) fn is_yielding(self, region: RegionId) -> bool {
        self.troubles.stalls.0.get(&region).is_some_and(|(first, latest)| {
            let pause = latest.since(*first).max(self.options.silent_after).min(MAX_YIELD);
            self.now.since(*latest) < pause
        })
    }

    /// Returns whether `region` has not reported since a timeout. It probably has no leader.
    pub(super) fn is_unresponsive(self, region: RegionId) -> bool {
        let latest = self.troubles.stalls.latest(region);
        latest.is_some() && self.routes.reported(region) < latest
    }
}
