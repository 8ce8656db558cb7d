//! Keeps lookups working while a new leader collects the reports of a large cluster.
//!
//! Routes are not stored, and collecting a million of them takes half a minute. So the leader copies
//! its routes to the other nodes that host PD, a page per tick. After a failover, the copy answers
//! for the keys that have no route yet. Nothing else reads it: clients must cope with a stale route
//! anyway, but schedulers must not act on one.
use super::patrol::{GATHER_TICKS, STORES_PER_TICK};
use super::routes::{Routes, unreported};
use super::serving::Serving;
use super::{Output, Turn};
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_types::pd::RegionRoute;
use troupe_types::{Key, KeyRange, Moment, NodeId, Region, SYSTEM_REGION};

/// A new leader learns fewer routes than this in a fraction of a second.
pub(super) const MANY_ROUTES: usize = 16_384;
/// The limits of a page.
const PAGE_ROUTES: usize = 4096;
const PAGE_KEY_BYTES: usize = 512 << 10;
/// The time from the start of one pass over all routes to the next.
const PASS_INTERVAL: Duration = Duration::from_secs(600);
/// A node that gets no page for this long no longer hosts PD, and drops its copy.
pub(super) const EXPIRY: Duration = Duration::from_secs(3600);

/// The Regions that another leader, or this node in an earlier term, knew.
#[derive(Debug, Default)]
pub(super) struct Standby {
    routes: Routes,
    updated: Moment,
}

impl Standby {
    pub(super) fn add(&mut self, page: &[Region], now: Moment) {
        page.iter().for_each(|region| self.routes.seed(region));
        self.updated = now;
    }

    /// Keeps the routes of a term that has ended, because leadership may soon return.
    pub(super) fn keep(&mut self, routes: Routes, now: Moment) {
        if routes.len() >= self.routes.len() {
            *self = Self { routes, updated: now };
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.routes.cover_all_keys()
    }

    /// Drops a copy that is no longer needed. All at once, that would hold up PD for a second.
    pub(super) fn on_tick(&mut self, is_replaced: bool, now: Moment) {
        if is_replaced || now.since(self.updated) > EXPIRY {
            self.routes.drop_first(PAGE_ROUTES);
        }
    }
}

/// The leader's progress in copying its routes.
#[derive(Debug, Default)]
pub(super) struct CopyProgress {
    /// `None` between two passes.
    next_key: Option<Key>,
    next_pass: Moment,
    /// The nodes that have been there since the start of the latest pass.
    receivers: BTreeSet<NodeId>,
}

impl Serving {
    /// Returns whether a new leader would take seconds to collect the reports.
    pub(super) fn needs_standby(&self) -> bool {
        self.routes.len() >= MANY_ROUTES || self.state.stores.len() > STORES_PER_TICK
    }

    /// Returns the other nodes that host PD.
    fn successors(&self) -> impl Iterator<Item = NodeId> {
        let peers = self.routes.get(SYSTEM_REGION).into_iter().flat_map(|it| &it.region.peers);
        let nodes = peers.filter_map(|peer| self.state.stores.get(&peer.store)).map(|it| it.node);
        nodes.filter(|node| *node != self.node)
    }

    /// Records that `node` has just started, and has no copy.
    pub(super) fn renew_copy(&mut self, node: NodeId) {
        self.copying.receivers.remove(&node);
    }

    fn is_pass_due(&self, now: Moment) -> bool {
        let CopyProgress { next_key, next_pass, receivers } = &self.copying;
        next_key.is_none()
            && self.needs_standby()
            && (now >= *next_pass || self.successors().any(|node| !receivers.contains(&node)))
            && !self.is_gathering(now)
    }

    /// Sends the next page, if a pass is running or due.
    pub(super) fn copy_routes(&mut self, turn: &mut Turn<'_>) {
        if self.is_pass_due(turn.now) {
            // A pass over routes with gaps is repeated sooner.
            let soon = self.options.tick * GATHER_TICKS;
            let interval = if self.patrol.were_complete { PASS_INTERVAL } else { soon };
            let (next_pass, receivers) = (turn.now.after(interval), self.successors().collect());
            self.copying = CopyProgress { next_key: Some(Key::new()), next_pass, receivers };
        }
        let Some(start) = self.copying.next_key.take() else { return };
        let (rest, mut bytes) = (KeyRange::new(start, Key::new()), 0);
        let page = self.routes.within(&rest).take(PAGE_ROUTES).take_while(|route| {
            bytes += route.region.range.start.len() + route.region.range.end.len();
            bytes <= PAGE_KEY_BYTES
        });
        let page: Vec<&RegionRoute> = page.collect();
        let end = page.last().map(|route| route.region.range.end.clone());
        self.copying.next_key = end.filter(|end| !end.is_empty());
        // An initial Region that has not reported may have split long ago.
        let known = page.into_iter().filter(|route| route.leader.is_some());
        let regions: Vec<Region> = known.map(|route| route.region.clone()).collect();
        let nodes = self.successors().filter_map(|node| self.state.nodes.get(&node));
        for node in nodes.filter(|_| !regions.is_empty()) {
            let address = node.grpc_address.clone();
            turn.out.push(Output::CopyRoutes { address, regions: regions.clone() });
        }
    }

    /// Returns up to `limit` routes in `range`. If only `standby` knows the first key, it fills in
    /// for the Regions that have not reported. It names no leaders, which may have failed along with PD's.
    pub(super) fn look_up(
        &self,
        range: &KeyRange,
        limit: usize,
        standby: &Standby,
    ) -> Vec<RegionRoute> {
        let is_known = self.routes.by_key(&range.start).is_some_and(|it| it.leader.is_some());
        if is_known || standby.routes.by_key(&range.start).is_none() {
            return self.routes.within(range).take(limit).cloned().collect();
        }
        let copied = standby.routes.within(range).take(limit);
        let freshest = |RegionRoute { region, .. }: &RegionRoute| {
            let reported = self.routes.get(region.id);
            let reported =
                reported.filter(|it| it.leader.is_some() && it.region.range == region.range);
            reported.cloned().unwrap_or_else(|| unreported(region.clone()))
        };
        copied.map(freshest).collect()
    }
}
