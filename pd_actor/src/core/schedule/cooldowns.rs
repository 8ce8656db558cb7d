//! Remembers recent moves, so that balancing does not undo them.
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use troupe_types::pd::OperatorRequest;
use troupe_types::pd::schedule::{Origin, Scheduler};
use troupe_types::{Moment, RegionId, StoreId};

/// The oldest marks are forgotten early beyond this number.
const MAX_MARKS: usize = 100_000;

/// What balancing must not do to a Region for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cooldown {
    /// Anything: the Region was placed on request.
    Everything,
    ReplicaOn(StoreId),
    LeaderOn(StoreId),
}

impl Cooldown {
    /// Returns what an operator rules out, given where the Region was led from when it began.
    #[must_use]
    pub fn after(request: &OperatorRequest, origin: Origin, leader: StoreId) -> Option<Self> {
        let is_balancing = matches!(origin, Origin::Scheduler(it) if it.is_balancer());
        let is_requested =
            matches!(origin, Origin::Manual | Origin::Scheduler(Scheduler::ScatterRange));
        match request {
            OperatorRequest::Split { .. } | OperatorRequest::Merge { .. } => None,
            _ if is_requested => Some(Self::Everything),
            OperatorRequest::MovePeer { from, .. } if is_balancing => Some(Self::ReplicaOn(*from)),
            OperatorRequest::TransferLeader { .. } if is_balancing => Some(Self::LeaderOn(leader)),
            _ => None,
        }
    }
}

/// The cooldowns that are in force.
#[derive(Debug, Default)]
pub struct Cooldowns {
    /// How often each cooldown is in `order`.
    counts: BTreeMap<(RegionId, Cooldown), u32>,
    order: VecDeque<(Moment, RegionId, Cooldown)>,
}

impl Cooldowns {
    /// Starts a cooldown at `now`.
    pub fn add(&mut self, region: RegionId, cooldown: Cooldown, now: Moment) {
        if self.order.len() == MAX_MARKS {
            self.drop_oldest();
        }
        *self.counts.entry((region, cooldown)).or_default() += 1;
        self.order.push_back((now, region, cooldown));
    }

    /// Ends the cooldowns that have lasted for `length`.
    pub fn expire(&mut self, now: Moment, length: Duration) {
        while self.order.front().is_some_and(|(at, ..)| now.since(*at) >= length) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        let Some((_, region, cooldown)) = self.order.pop_front() else { return };
        if let Some(count @ 2..) = self.counts.remove(&(region, cooldown)) {
            self.counts.insert((region, cooldown), count - 1);
        }
    }

    /// Returns whether `cooldown` is in force for `region`.
    #[must_use]
    pub fn has(&self, region: RegionId, cooldown: Cooldown) -> bool {
        self.counts.contains_key(&(region, cooldown))
    }

    /// Returns whether `region` must stay as it is.
    #[must_use]
    pub fn is_held(&self, region: RegionId) -> bool {
        self.has(region, Cooldown::Everything)
    }
}
