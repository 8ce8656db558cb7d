//! Asks for the reports that sleeping leaders do not send by themselves.
//!
//! PD acts only in reply to reports, and an idle Region sends none. So each tick looks at a fixed
//! number of routes, in turn, and asks for a report where PD would have something to say.
use super::operators::as_report;
use super::serving::Serving;
use super::{Output, Turn};
use std::collections::BTreeSet;
use troupe_types::pd::{OperatorRequest, RegionRoute, StoreState};
use troupe_types::{Moment, Peer, PeerRole, RegionId, SYSTEM_REGION, StoreId};

/// The number of routes that a tick looks at: normally, and while a Store is down or leaving.
const ROUTES_PER_TICK: usize = 256;
const URGENT_ROUTES_PER_TICK: usize = 4096;
/// The most reports that a tick asks for.
const REQUESTS_PER_TICK: usize = 256;
/// A Region that has reported within this many ticks is not asked.
const FRESH_TICKS: u32 = 5;

/// The progress of PD's leader in collecting reports.
#[derive(Debug, Default)]
pub(super) struct Patrol {
    /// The last Region looked at.
    cursor: RegionId,
    /// The Stores that have agreed to send the reports of all their leaders.
    reporting: BTreeSet<StoreId>,
    /// When this leader first asked for them.
    began: Option<Moment>,
    has_all_routes: bool,
    ticks: u64,
}

impl Serving {
    pub(super) fn patrol(&mut self, turn: &mut Turn<'_>) {
        self.gather_routes(turn);
        let size =
            if self.is_losing_store(turn.now) { URGENT_ROUTES_PER_TICK } else { ROUTES_PER_TICK };
        let page: Vec<_> = self.routes.after(self.patrol.cursor).take(size).collect();
        let mut requests = 0;
        let mut slots =
            self.options.max_concurrent_operators.saturating_sub(self.operators.slots_taken());
        for &id in &page {
            self.patrol.cursor = id;
            let Some(route) = self.routes.get(id) else { continue };
            if self.wants_report(route, &mut slots, turn.now) {
                self.request_report(id, turn);
                requests += 1;
                if requests == REQUESTS_PER_TICK {
                    return;
                }
            } else if self.routes.is_surveyed(id) && !self.was_busy(route) {
                self.consider_merge(&route.region.clone(), turn);
            }
        }
        if page.len() < size {
            self.patrol.cursor = RegionId(0);
        }
    }

    fn is_losing_store(&self, now: Moment) -> bool {
        let mut stores = self.state.stores.values().filter(|it| it.state != StoreState::Removed);
        stores.any(|store| store.state != StoreState::Up || self.is_silent(store.id, now))
    }

    pub(super) fn is_silent(&self, store: StoreId, now: Moment) -> bool {
        !self.heard.is_alive(store, now, self.options.silent_after)
    }

    pub(super) fn has_fresh_report(&self, region: RegionId, now: Moment) -> bool {
        let reported = self.routes.reported(region);
        reported.is_some_and(|at| now.since(at) < self.options.tick * FRESH_TICKS)
    }

    /// A repair takes one of the free `slots`, so that no leader wakes only to wait for one.
    fn wants_report(&self, route: &RegionRoute, slots: &mut usize, now: Moment) -> bool {
        let id = route.region.id;
        if self.has_fresh_report(id, now) {
            return false;
        }
        let has_changed = |peer: &Peer| {
            let is_troubled = self.placement.may_be_down(id, peer.id)
                || route.pending.contains(&peer.id)
                || peer.role != PeerRole::Voter;
            if self.is_silent(peer.store, now) {
                !route.down.contains(&peer.id)
            } else {
                is_troubled
            }
        };
        if self.routes.reported(id).is_none()
            || self.may_have_calmed(route, now)
            || route.region.peers.iter().any(has_changed)
        {
            return true;
        }
        let Some((repair, _)) = as_report(route).and_then(|it| self.needed_repair(&it, now)) else {
            return false;
        };
        let is_transfer = matches!(repair, OperatorRequest::TransferLeader { .. });
        let may_start = is_transfer || *slots > 0 || id == SYSTEM_REGION;
        *slots = slots.saturating_sub(usize::from(!is_transfer));
        may_start
    }

    /// Routes are not stored, so a new leader asks every Store for all reports, at growing intervals
    /// until the Store agrees. If keys still lack a route much later, it starts over.
    fn gather_routes(&mut self, turn: &mut Turn<'_>) {
        const LONGEST_WAIT: u64 = 8;
        const FIRST_DOUBT: u64 = 64;
        self.patrol.ticks += 1;
        self.patrol.began.get_or_insert(turn.now);
        let ticks = self.patrol.ticks;
        if ticks >= FIRST_DOUBT && ticks.is_power_of_two() && !self.patrol.has_all_routes {
            let is_bootstrapped = self.state.cluster.as_ref().is_some_and(|it| it.bootstrapped);
            self.patrol.has_all_routes = self.routes.are_complete(is_bootstrapped);
            self.patrol.reporting.retain(|_| self.patrol.has_all_routes);
        }
        if ticks.is_multiple_of(LONGEST_WAIT) || ticks.is_power_of_two() {
            let stores = self.state.stores.values().filter(|it| it.state != StoreState::Removed);
            let silent = stores.map(|it| it.id).filter(|id| !self.patrol.reporting.contains(id));
            turn.out.extend(silent.map(Output::RequestAllReports));
        }
    }

    /// Records that `store` will send the reports of all its leaders. If it was `asked` in an earlier
    /// term, or before the previous leader's lease had ended, they may have gone to that leader.
    pub fn on_reporting(&mut self, store: StoreId, asked: Moment) {
        if self.patrol.began.is_some_and(|began| began.max(self.tso.opens_at()) <= asked) {
            self.patrol.reporting.insert(store);
        }
    }
}
