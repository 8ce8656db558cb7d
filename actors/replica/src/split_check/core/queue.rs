//! The surveys that are waiting for their turn.
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::{Moment, RegionId};

/// Decides between surveys that are due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    High,
    Normal,
    Low,
}

/// Lets a number of surveys be due at once, and further ones a gap apart.
#[derive(Debug)]
pub(super) struct Pace {
    at_once: u32,
    gap: Duration,
    /// When the surveys so far would be over, at one per gap.
    end: Moment,
}

impl Pace {
    pub(super) fn new(at_once: u32, gap: Duration) -> Self {
        Self { at_once, gap, end: Moment(0) }
    }

    /// Returns when the next survey is due. One that would wait for `longest` takes no turn.
    pub(super) fn next(&mut self, now: Moment, longest: Duration) -> Moment {
        let end = self.end.max(now).after(self.gap);
        let wait = end.since(now).saturating_sub(self.gap * self.at_once);
        if wait < longest {
            self.end = end;
        }
        now.after(wait.min(longest))
    }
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
