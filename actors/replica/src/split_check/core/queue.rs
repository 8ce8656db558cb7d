//! The surveys that are waiting for their turn.
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::{Moment, RegionId};

/// Decides between surveys that are due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    High,
    Normal,
    Low,
}

/// Holds the earliest request of each priority for each Region. One survey serves them all.
#[derive(Debug, Default)]
pub(super) struct Queue {
    by_region: BTreeMap<RegionId, BTreeMap<Priority, Moment>>,
    by_priority: BTreeMap<Priority, BTreeSet<(Moment, RegionId)>>,
}

impl Queue {
    pub(super) fn add(&mut self, region: RegionId, priority: Priority, due: Moment) {
        let earliest = self.by_region.entry(region).or_default().entry(priority).or_insert(due);
        let waiting = self.by_priority.entry(priority).or_default();
        waiting.remove(&(*earliest, region));
        *earliest = due.min(*earliest);
        waiting.insert((*earliest, region));
    }

    /// Removes and returns the Region's requests.
    pub(super) fn remove(&mut self, region: RegionId) -> BTreeMap<Priority, Moment> {
        let requests = self.by_region.remove(&region).unwrap_or_default();
        for (&priority, &due) in &requests {
            self.by_priority.entry(priority).or_default().remove(&(due, region));
        }
        requests
    }

    /// Removes and returns the Region whose turn it is, if any is due.
    pub(super) fn pop(&mut self, now: Moment) -> Option<RegionId> {
        let mut firsts = self.by_priority.values().filter_map(BTreeSet::first);
        let &(_, region) = firsts.find(|(due, _)| *due <= now)?;
        self.remove(region);
        Some(region)
    }
}
