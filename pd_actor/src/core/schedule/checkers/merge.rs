//! `merge-regions`: merges small, idle neighbours.
//!
//! A Region is considered when it reports. A target reports as soon as it has absorbed its source,
//! so a run of empty Regions collapses without waiting for the patrol.
use super::{Finding, first_finding};
use crate::core::operators::as_report;
use crate::core::schedule::Draft;
use crate::core::view::View;
use std::time::Duration;
use troupe_config::RegionsConfig;
use troupe_types::pd::rules::Activity;
use troupe_types::pd::schedule::Scheduler;
use troupe_types::pd::{OperatorRequest, RegionReport, RegionRoute};
use troupe_types::range_change::RegionLoad;
use troupe_types::{Merge, RegionId, SYSTEM_REGION};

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
    /// Maximum number of automatic merges under way.
    pub const AT_A_TIME: usize = 16;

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

    pub(in crate::core) fn is_busy(&self, load: RegionLoad) -> bool {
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

impl View<'_> {
    /// Returns whether `route` has been idle for long enough, and has a neighbour it could merge with.
    pub(in crate::core) fn may_merge(self, route: &RegionRoute) -> bool {
        self.is_at_rest(route.region.id) && self.small_pairs(route).next().is_some()
    }

    /// Returns whether the two Regions together are within the limits.
    pub(in crate::core) fn are_small(self, target: RegionId, source: RegionId) -> bool {
        let routes = self.routes.get(target).zip(self.routes.get(source));
        let both = self.options.auto_merge.zip(routes);
        both.is_some_and(|(limits, (left, right))| limits.allow(left, right))
    }

    fn is_at_rest(self, id: RegionId) -> bool {
        let Some(limits) = self.options.auto_merge.filter(|_| id != SYSTEM_REGION) else {
            return false;
        };
        let is_calm = |since| self.now.since(since) >= limits.after;
        self.routes.is_surveyed(id)
            && self.routes.times(id).is_some_and(|it| is_calm(it.calm_since))
    }

    /// Returns the target and source of each merge with a neighbour that the limits allow.
    fn small_pairs(self, route: &RegionRoute) -> impl Iterator<Item = (RegionId, RegionId)> {
        let (region, routes) = (&route.region, self.routes);
        let is_open = |key| !self.state.pins.contains(key) && !self.rules.is_boundary(key);
        let right = is_open(&region.range.end).then(|| routes.right_of(region)).flatten();
        let left = is_open(&region.range.start).then(|| routes.left_of(region)).flatten();
        let pairs =
            [right.map(|it| (region.id, it.region.id)), left.map(|it| (it.region.id, region.id))];
        let is_allowed = move |id| {
            routes.get(id).is_some_and(|it| self.denials.allow(Activity::Merging, &it.region.range))
        };
        pairs.into_iter().flatten().filter(move |&(target, source)| {
            self.are_small(target, source) && is_allowed(target) && is_allowed(source)
        })
    }
}

pub(in crate::core::schedule) fn plan(draft: &mut Draft<'_>, regions: &[RegionId]) {
    let view = draft.view;
    let running =
        view.operators.automatic_range_changes().filter(|it| it.source().is_some()).count();
    let mut slots = MergeLimits::AT_A_TIME.saturating_sub(running);
    for (at, &region) in regions.iter().enumerate() {
        if draft.is_spent() {
            return draft.pass_on(&regions[at..]);
        }
        let Some(route) = view.routes.get(region) else { continue };
        let Some((target, source)) =
            view.small_pairs(route).find_map(|(target, source)| pair(draft, target, source))
        else {
            continue;
        };
        if slots == 0 {
            draft.postpone(
                target.region.id,
                &format!("{} merges are under way", MergeLimits::AT_A_TIME),
            );
        } else if let Err(error) = view.check_merge(&target, &source) {
            draft.explain(|| error.to_string());
        } else {
            let source = source.region.id;
            let purpose = format!("it and Region {source} are small and idle");
            slots -=
                usize::from(draft.propose(&target, OperatorRequest::Merge { source }, purpose));
        }
    }
}

/// Returns both Regions if they are ready to be merged.
fn pair(
    draft: &Draft<'_>,
    target: RegionId,
    source: RegionId,
) -> Option<(RegionReport, RegionReport)> {
    let view = draft.view;
    // A source that still exists after an attempt shows that the attempt failed.
    let tried = view.routes.times(source)?.merge_tried;
    if tried.is_some_and(|at| view.now.since(at) <= view.options.range_timeout() * 2) {
        return None;
    }
    let ready = |id: RegionId| {
        let report =
            as_report(view.routes.get(id).filter(|_| view.is_at_rest(id) && draft.is_free(id))?)?;
        // A merge would hold up a repair.
        let needs_repair =
            || matches!(first_finding(draft, &report, &Scheduler::ALL), Some(Finding::Change(..)));
        let is_whole = report.pending.is_empty() && report.region.merge == Merge::None;
        (is_whole && !needs_repair()).then_some(report)
    };
    Some((ready(target)?, ready(source)?))
}
