//! Decides which neighbours PD merges by itself.
//!
//! A Region is considered when it reports. A target reports as soon as it has absorbed its source,
//! so a run of empty Regions collapses without waiting for their periodic reports.
use super::Turn;
use super::operators::Origin;
use super::serving::Serving;
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_config::RegionsConfig;
use troupe_types::pd::{RegionRoute, StoreState};
use troupe_types::{Moment, Region, RegionId};

/// Maximum number of automatic merges under way.
const MAX_AUTOMATIC: usize = 16;
/// Maximum number of Regions that wait for their turn. Others wait for their next report.
const MAX_WAITING: usize = 4096;

/// The most that two Regions may hold and serve together in order to be merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeLimits {
    pub bytes: u64,
    pub keys: u64,
    /// Reads and writes per second.
    pub requests: u64,
    /// Bytes read and written per second.
    pub traffic: u64,
    /// How long a Region is left alone after a split, after it has exceeded `requests` or
    /// `traffic` by itself, or after its first report to a PD leader.
    pub after: Duration,
}

impl MergeLimits {
    /// Returns limits so far below the split thresholds that a merged Region does not soon split
    /// again, or `None` if automatic merges are off.
    #[must_use]
    pub fn from_config(config: &RegionsConfig) -> Option<Self> {
        // A merge interrupts the source, so it should be idle even if load causes no splits.
        let idle =
            |threshold: u64, default: u64| if threshold == 0 { default } else { threshold } / 10;
        let default = RegionsConfig::default();
        config.merge.then(|| Self {
            bytes: config.split_size.bytes() / 4,
            keys: config.split_keys / 4,
            requests: idle(config.split_requests, default.split_requests),
            traffic: idle(config.split_traffic.bytes(), default.split_traffic.bytes()),
            after: config.merge_after,
        })
    }

    fn is_busy(&self, RegionRoute { load, .. }: &RegionRoute) -> bool {
        load.reads.saturating_add(load.writes) > self.requests || load.bytes > self.traffic
    }

    fn allow(&self, left: &RegionRoute, right: &RegionRoute) -> bool {
        let total = |figure: fn(&RegionRoute) -> u64| figure(left).saturating_add(figure(right));
        total(|it| it.approximate_bytes) <= self.bytes
            && total(|it| it.approximate_keys) <= self.keys
            && total(|it| it.load.reads.saturating_add(it.load.writes)) <= self.requests
            && total(|it| it.load.bytes) <= self.traffic
    }
}

impl Serving {
    /// Starts to merge `region` with one of its neighbours, if both qualify.
    pub(super) fn consider_merge(&mut self, region: &Region, turn: &mut Turn<'_>) {
        let Some(limits) = self.options.auto_merge else { return };
        if self.routes.get(region.id).is_some_and(|route| limits.is_busy(route)) {
            return self.routes.note_load(region.id, turn.now);
        }
        let right = self.routes.right_of(region).map(|it| (region.id, it.region.id));
        let left = self.routes.left_of(region).map(|it| (it.region.id, region.id));
        for (target, source) in right.into_iter().chain(left) {
            if !self.should_merge(target, source, limits.after, turn.now) {
                continue;
            }
            if !self.has_merge_slot() {
                if self.waiting_to_merge.len() < MAX_WAITING {
                    self.waiting_to_merge.insert(target);
                }
            } else if let Ok(made) = self.start_merge(target, source, Origin::Ranges, turn) {
                self.routes.note_merge_attempt(source, turn.now);
                let id = made.id;
                turn.note(format!("operator {id} for Region {target}: Region {source} is small"));
            }
        }
    }

    /// Returns whether the Region was too busy to merge when it last reported.
    pub(super) fn was_busy(&self, route: &RegionRoute) -> bool {
        self.options.auto_merge.is_some_and(|limits| limits.is_busy(route))
    }

    /// Returns whether a busy Region has been silent for so long that it may have fallen asleep.
    pub(super) fn may_have_calmed(&self, route: &RegionRoute, now: Moment) -> bool {
        let both = self.options.auto_merge.zip(self.routes.reported(route.region.id));
        both.is_some_and(|(limits, at)| limits.is_busy(route) && now.since(at) > limits.after)
    }

    /// Reconsiders the Regions that were passed over because too many merges were under way.
    pub(super) fn resume_merges(&mut self, turn: &mut Turn<'_>) {
        while self.has_merge_slot()
            && let Some(id) = self.waiting_to_merge.pop_first()
        {
            if let Some(region) = self.routes.get(id).map(|route| route.region.clone()) {
                self.consider_merge(&region, turn);
            }
        }
    }

    fn has_merge_slot(&self) -> bool {
        let running = self.operators.automatic_range_changes();
        running.filter(|operator| operator.source().is_some()).count() < MAX_AUTOMATIC
    }

    /// Returns whether the two Regions together are within the limits.
    pub(super) fn are_small(&self, target: RegionId, source: RegionId) -> bool {
        let routes = self.routes.get(target).zip(self.routes.get(source));
        let both = self.options.auto_merge.zip(routes);
        both.is_some_and(|(limits, (left, right))| limits.allow(left, right))
    }

    fn should_merge(
        &self,
        target: RegionId,
        source: RegionId,
        after: Duration,
        now: Moment,
    ) -> bool {
        let replicas = self.state.cluster.as_ref().map_or(0, |cluster| cluster.replicas as usize);
        let is_at_rest = |id: RegionId| {
            let is_whole = |it: &RegionRoute| {
                let members = it.region.peers.len();
                it.pending.is_empty() && (members >= replicas || members >= self.nodes_up())
            };
            !self.operators.is_busy(id)
                && self.routes.is_surveyed(id)
                && self.routes.times(id).is_some_and(|times| now.since(times.calm_since) >= after)
                && self.routes.get(id).is_some_and(is_whole)
        };
        let is_pinned = |it: &RegionRoute| self.state.pins.contains(&it.region.range.start);
        // A source that still exists after an attempt shows that the attempt failed.
        let tried = self.routes.times(source).and_then(|times| times.merge_tried);
        self.are_small(target, source)
            && !self.routes.get(source).is_some_and(is_pinned)
            && tried.is_none_or(|at| now.since(at) > self.options.range_timeout() * 2)
            && is_at_rest(target)
            && is_at_rest(source)
    }

    /// Returns the number of nodes that accept replicas, which is the most that a Region can have.
    fn nodes_up(&self) -> usize {
        let stores = self.state.stores.values().filter(|store| store.state == StoreState::Up);
        stores.map(|store| store.node).collect::<BTreeSet<_>>().len()
    }
}
