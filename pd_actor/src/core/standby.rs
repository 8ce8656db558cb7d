//! Keeps lookups working while a new leader collects the reports of a large cluster.
//!
//! Routes are not stored, and collecting a million of them takes half a minute. So the leader copies
//! its routes to the other nodes that host PD, a page per tick. After a failover, the copy answers
//! for the keys that have no route yet. Nothing else reads it: clients must cope with a stale route
//! anyway, but schedulers must not act on one.
use super::routes::Routes;
use super::serving::Serving;
use super::{Output, Turn};
use std::time::Duration;
use troupe_types::pd::RegionRoute;
use troupe_types::{Key, KeyRange, Moment, SYSTEM_REGION};

/// A new leader learns fewer routes than this in a fraction of a second, and needs no copy.
pub(super) const MANY_ROUTES: usize = 16_384;
/// The limits of a page.
const PAGE_ROUTES: usize = 4096;
const PAGE_KEY_BYTES: usize = 512 << 10;
/// The pause between two passes over all routes.
const PAUSE: Duration = Duration::from_secs(300);
/// A node that gets no page for this long no longer hosts PD, and drops its copy.
pub(super) const EXPIRY: Duration = Duration::from_secs(3600);

/// The routes that another leader, or this node in an earlier term, knew.
#[derive(Debug, Default)]
pub(super) struct Standby {
    routes: Routes,
    updated: Moment,
}

impl Standby {
    pub(super) fn add(&mut self, page: Vec<RegionRoute>, now: Moment) {
        page.into_iter().for_each(|route| self.routes.copy(route));
        self.updated = now;
    }

    /// Keeps the routes of a term that has ended, because leadership may soon return.
    pub(super) fn keep(&mut self, routes: Routes, now: Moment) {
        if routes.len() >= MANY_ROUTES.max(self.routes.len()) {
            *self = Self { routes, updated: now };
        }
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
    next_key: Key,
    next_pass: Moment,
}

impl Serving {
    pub(super) fn copy_routes(&mut self, turn: &mut Turn<'_>) {
        if self.routes.len() < MANY_ROUTES || turn.now < self.copying.next_pass {
            return;
        }
        let rest = KeyRange::new(std::mem::take(&mut self.copying.next_key), Key::new());
        let mut bytes = 0;
        let page = self.routes.within(&rest).take(PAGE_ROUTES).take_while(|route| {
            bytes += route.region.range.start.len() + route.region.range.end.len();
            bytes <= PAGE_KEY_BYTES
        });
        let page: Vec<RegionRoute> = page.cloned().collect();
        match page.last().map(|route| &route.region.range.end) {
            Some(end) if !end.is_empty() => self.copying.next_key = end.clone(),
            _ => self.copying.next_pass = turn.now.after(PAUSE),
        }
        let hosts = self.routes.get(SYSTEM_REGION).into_iter().flat_map(|it| &it.region.peers);
        let nodes = hosts.filter_map(|peer| self.state.stores.get(&peer.store)).map(|it| it.node);
        let others = nodes.filter(|node| *node != self.node && !page.is_empty());
        for node in others.filter_map(|node| self.state.nodes.get(&node)) {
            let address = node.grpc_address.clone();
            turn.out.push(Output::CopyRoutes { address, routes: page.clone() });
        }
    }

    /// Returns up to `limit` routes in `range`, from `standby` if only that knows the first key.
    pub(super) fn look_up(
        &self,
        range: &KeyRange,
        limit: usize,
        standby: &Standby,
    ) -> Vec<RegionRoute> {
        let knows_start =
            |routes: &Routes| routes.by_key(&range.start).is_some_and(|it| it.leader.is_some());
        let needs_copy = !knows_start(&self.routes) && knows_start(&standby.routes);
        let routes = if needs_copy { &standby.routes } else { &self.routes };
        routes.within(range).take(limit).cloned().collect()
    }

    pub(super) fn knows_all_routes(&self) -> bool {
        self.routes.are_complete(self.state.cluster.as_ref().is_some_and(|it| it.bootstrapped))
    }
}
