//! Looks at the Regions that do not report by themselves.
//!
//! An idle Region sends no reports. So each tick takes a fixed number of routes, in turn, passes the
//! suspect ones to the checkers, and asks for a report where PD's knowledge is out of date.
use super::heat::REGIONS_PER_COLUMN;
use super::serving::Serving;
use super::view::View;
use super::{Output, Turn};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;
use troupe_types::pd::{RegionRoute, StoreState};
use troupe_types::{Moment, Peer, RegionId, StoreId};

/// The number of routes that a tick looks at: normally, and after a change to rules or Stores.
const ROUTES_PER_TICK: usize = 256;
const URGENT_ROUTES_PER_TICK: usize = 4096;
/// The number of further routes on Stores that are silent or leaving.
const LOST_ROUTES_PER_TICK: usize = 1024;
/// The number of further routes among Regions whose repair has timed out.
const TIMED_OUT_ROUTES_PER_TICK: usize = 32;
/// A hot Region is asked for its load this often. By itself, it reports only large changes.
const LOAD_INTERVAL: Duration = Duration::from_secs(3);
/// A leader that is awake reports more often than this. One that is silent has no load any more.
const LOAD_EXPIRY: Duration = Duration::from_secs(90);
/// The most reports that a tick asks for.
const REQUESTS_PER_TICK: usize = 256;
/// The most Stores that a tick asks for all their reports, if lookups do not depend on them. The
/// reports of a thousand Stores at once would queue up for seconds, time out and be sent again.
pub(super) const STORES_PER_TICK: usize = 32;
/// Regions that have not reported to a new leader within this many ticks probably have no leader.
pub(super) const GATHER_TICKS: u32 = 90;
/// A Region that has reported within this many ticks is not asked.
const FRESH_TICKS: u32 = 5;

/// The progress of PD's leader in collecting reports.
#[derive(Debug, Default)]
pub(super) struct Patrol {
    /// The last Region looked at.
    cursor: RegionId,
    /// The number of routes that are still to be looked at in a hurry.
    urgent: usize,
    /// The last Region looked at on each Store that is silent or leaving.
    lost: BTreeMap<StoreId, RegionId>,
    /// The last Region looked at among those whose repair has timed out.
    timed_out: RegionId,
    /// The last hot Region looked at, with its load.
    hot: (i64, RegionId),
    /// The Stores that have agreed to send the reports of all their leaders.
    reporting: BTreeSet<StoreId>,
    /// Whether this leader began with a complete copy of the routes.
    pub(super) is_paced: bool,
    /// The Stores that are next to be asked.
    to_ask: BTreeSet<StoreId>,
    /// When this leader first asked for them.
    began: Option<Moment>,
    /// Whether a late check has found all routes, so that there is no need to start over.
    is_verified: bool,
    /// Whether the routes have been complete at any tick. Each split briefly makes them incomplete again.
    pub(super) were_complete: bool,
    ticks: u64,
}

impl View<'_> {
    pub(super) fn has_fresh_report(self, region: RegionId) -> bool {
        let reported = self.routes.reported(region);
        reported.is_some_and(|at| self.now.since(at) < self.options.tick * FRESH_TICKS)
    }

    fn wants_report(self, route: &RegionRoute) -> bool {
        let (region, id) = (&route.region, route.region.id);
        let Some(reported) = self.routes.reported(id) else { return true };
        let has_changed = |peer: &Peer| match self.is_silent(peer.store) {
            true => !route.down.contains(&peer.id),
            false => self.troubles.may_be_down(id, peer.id) || route.pending.contains(&peer.id),
        };
        // A busy Region that has been silent for so long may have fallen asleep.
        let may_have_calmed = self.options.auto_merge.is_some_and(|limits| {
            limits.is_busy(route.load) && self.now.since(reported) > limits.after
        });
        let is_untimed = |learner: &Peer| self.troubles.idle_since(id, learner.id).is_none();
        !self.has_fresh_report(id)
            && (may_have_calmed
                || self.is_unresponsive(id)
                || region.is_joint()
                || region.peers.iter().any(has_changed)
                || self.spare_learners(region).iter().any(is_untimed))
    }
}

impl Serving {
    pub(super) fn patrol(&mut self, turn: &mut Turn<'_>) {
        self.gather_routes(turn);
        self.refresh_loads(turn);
        let mut requests = REQUESTS_PER_TICK;
        let (cursor, size) = (self.patrol.timed_out, TIMED_OUT_ROUTES_PER_TICK);
        let page: Vec<RegionId> = self.troubles.timeouts.after(cursor).take(size).collect();
        self.patrol.timed_out = self.visit((&page, size), &mut requests, turn).unwrap_or(cursor);
        self.recount_missing_stores(turn.now);
        let lost = self.lost_stores(turn.now);
        self.patrol.lost.retain(|store, _| lost.contains(store));
        let first = usize::try_from(self.patrol.ticks).unwrap_or(0) % lost.len().max(1);
        for &store in lost.iter().cycle().skip(first).take(lost.len()) {
            let cursor = self.patrol.lost.get(&store).copied().unwrap_or_default();
            let is_degraded = self.view(turn.now).is_silent(store);
            let room = self.controller.room_for_suspects(is_degraded);
            // Regions that cannot be repaired return again and again, and must not crowd out the others.
            let size = LOST_ROUTES_PER_TICK.div_ceil(lost.len()).min(room.div_ceil(lost.len() + 1));
            let regions =
                self.routes.on(store).into_iter().flat_map(|it| it.replicas.range(cursor.next()..));
            let page: Vec<RegionId> = regions.take(size).copied().collect();
            let mut share = REQUESTS_PER_TICK.div_ceil(lost.len()).min(requests);
            requests -= share;
            let cursor = self.visit((&page, size), &mut share, turn).unwrap_or(cursor);
            requests += share;
            self.patrol.lost.insert(store, cursor);
        }
        let size = if self.patrol.urgent > 0 { URGENT_ROUTES_PER_TICK } else { ROUTES_PER_TICK };
        let page: Vec<RegionId> = self.routes.after(self.patrol.cursor).take(size).collect();
        self.patrol.urgent = self.patrol.urgent.saturating_sub(size);
        self.patrol.cursor =
            self.visit((&page, size), &mut requests, turn).unwrap_or(self.patrol.cursor);
    }

    /// Makes the patrol look at all Regions soon.
    pub(super) fn hurry_patrol(&mut self) {
        // The current pass may end with a short page.
        self.patrol.urgent = self.routes.len() + URGENT_ROUTES_PER_TICK;
    }

    /// Returns whether the patrol has yet to look at all Regions since it was last hurried.
    pub(super) fn is_hurrying(&self) -> bool {
        self.patrol.urgent > 0
    }

    /// Visits a page that was meant to have `size` Regions, until `requests` for reports are used up.
    /// Returns the new cursor, if it has moved.
    fn visit(
        &mut self,
        (page, size): (&[RegionId], usize),
        requests: &mut usize,
        turn: &mut Turn<'_>,
    ) -> Option<RegionId> {
        let mut cursor = None;
        for &id in page {
            if self.routes.get(id).is_some_and(|route| self.view(turn.now).wants_report(route)) {
                let Some(left) = requests.checked_sub(1) else { return cursor };
                *requests = left;
                self.request_report(id, turn);
            }
            self.examine(id, turn.now);
            cursor = Some(id);
        }
        if page.len() < size { Some(RegionId(0)) } else { cursor }
    }

    /// Returns the silent and leaving Stores that still have replicas.
    fn lost_stores(&self, now: Moment) -> BTreeSet<StoreId> {
        let view = self.view(now);
        let stores = self
            .state
            .stores
            .keys()
            .copied()
            .filter(|it| view.is_leaving(*it) || view.is_silent(*it));
        stores.filter(|store| self.routes.tally(*store).replicas > 0).collect()
    }

    fn refresh_loads(&mut self, turn: &mut Turn<'_>) {
        let next = self.routes.hot().range((Excluded(self.patrol.hot), Unbounded));
        let page: Vec<_> = next.take(REQUESTS_PER_TICK).copied().collect();
        self.patrol.hot = page.get(REQUESTS_PER_TICK - 1).copied().unwrap_or_default();
        let hot = page.into_iter().map(|(_, region)| (region, LOAD_INTERVAL));
        let busiest = self.routes.busy().iter().rev().take(REGIONS_PER_COLUMN);
        for (region, age) in hot.chain(busiest.map(|(_, region)| (*region, LOAD_EXPIRY))) {
            if self.routes.reported(region).is_some_and(|at| turn.now.since(at) >= age) {
                self.request_report(region, turn);
            }
        }
    }

    /// Routes are not stored, so a new leader asks every Store for all reports, at growing intervals
    /// until the Store agrees. If keys still lack a route much later, it starts over.
    pub(super) fn gather_routes(&mut self, turn: &mut Turn<'_>) {
        const LONGEST_WAIT: u64 = 8;
        const FIRST_DOUBT: u64 = 64;
        self.patrol.ticks += 1;
        self.patrol.were_complete |= self.routes.are_complete(true);
        self.patrol.began.get_or_insert(turn.now);
        let ticks = self.patrol.ticks;
        if ticks >= FIRST_DOUBT && ticks.is_power_of_two() && !self.patrol.is_verified {
            self.patrol.is_verified = self.knows_all_routes();
            self.patrol.reporting.retain(|_| self.patrol.is_verified);
        }
        let is_due = ticks.is_multiple_of(LONGEST_WAIT) || ticks.is_power_of_two();
        if is_due && self.patrol.to_ask.is_empty() {
            let stores = self.state.stores.values().filter(|it| it.state != StoreState::Removed);
            let silent = stores.map(|it| it.id).filter(|id| !self.patrol.reporting.contains(id));
            self.patrol.to_ask = silent.collect();
        }
        let count = if self.patrol.is_paced { STORES_PER_TICK } else { usize::MAX };
        let next = std::iter::from_fn(|| self.patrol.to_ask.pop_first()).take(count);
        turn.out.extend(next.map(Output::RequestAllReports));
    }

    pub(super) fn knows_all_routes(&self) -> bool {
        self.routes.are_complete(self.state.cluster.as_ref().is_some_and(|it| it.bootstrapped))
    }

    /// Returns whether this leader is new, and still expects reports from unknown Regions.
    pub(super) fn is_gathering(&self, now: Moment) -> bool {
        !self.patrol.were_complete
            && !self.knows_all_routes()
            && now.since(self.began) <= self.options.tick * GATHER_TICKS
    }

    /// Records that `store` will send the reports of all its leaders. If it was `asked` in an earlier
    /// term, they may have gone to the previous leader.
    pub fn on_reporting(&mut self, store: StoreId, asked: Moment) {
        if self.patrol.began.is_some_and(|began| began <= asked) {
            self.patrol.reporting.insert(store);
        }
    }
}
