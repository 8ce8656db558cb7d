//! Looks up routes in the cache, falling back to PD.
use super::RegionClient;
use super::core::cache::Route;
use super::core::causes::Causes;
use super::core::retry::{RetryAction, RetryBackoff};
use crate::{CallOptions, ServiceError};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use troupe_runtime::trace;
use troupe_types::key::key_just_below;
use troupe_types::pd::{PdError, PdReply, PdRequest, RegionRoute};
use troupe_types::request::RegionTarget;
use troupe_types::{Key, KeyRange, Moment, Peer, Region, RegionEpoch, RegionId, StoreId};

/// Number of routes fetched per request to PD: neighbouring Regions are likely to be needed next.
const ROUTES_PER_FETCH: u32 = 64;
/// Maximum number of keys per command.
const MAX_KEYS_PER_COMMAND: usize = 1024;
/// Size of keys at which a command is full. Its Raft entry may hold each key several times.
const MAX_KEY_BYTES_PER_COMMAND: usize = 1 << 20;

/// A failed route lookup. The reason is recorded in the request's `Causes`.
pub(super) struct NoRoute;

impl RegionClient {
    /// Returns the route of the Region that contains `key`.
    pub(super) async fn route(
        &self,
        key: &Key,
        deadline: Moment,
        causes: &mut Causes,
    ) -> Result<Arc<Route>, NoRoute> {
        let known = self.cache.read().lookup(key);
        if let Some(route) = known {
            return Ok(route);
        }
        // A node with a lane must do without PD. Its own replica may be out of date, so it gets one try.
        if self.lane.is_held()
            && causes.is_empty()
            && let Some((_, region)) = self.local.region_of(key)
        {
            self.learn_route(&region);
            if let Some(route) = self.cache.read().lookup(key) {
                return Ok(route);
            }
        }
        let range = KeyRange::new(key.clone(), Key::new());
        let request = PdRequest::Regions { range, limit: ROUTES_PER_FETCH };
        // Boxed, so that requests with a cached route do not carry its state.
        Box::pin(self.fetch_routes(request, deadline, causes)).await?;
        let found = self.cache.read().lookup(key);
        found.ok_or_else(|| {
            causes.no_region();
            NoRoute
        })
    }

    /// Returns the route of `key`, retrying until the deadline.
    pub(crate) async fn route_or_wait(
        &self,
        key: &Key,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Arc<Route>, ServiceError> {
        if let Some(route) = self.stale_route(key, options) {
            return Ok(route);
        }
        let mut backoff = RetryBackoff::default();
        loop {
            let route =
                trace::scoped(options.tags.clone(), self.route(key, options.deadline, causes));
            if let Ok(route) = route.await {
                return Ok(route);
            }
            if self.now() >= options.deadline {
                return Err(ServiceError::timed_out(causes));
            }
            self.back_off(backoff.next(&RetryAction::RefreshRoute), options.deadline).await;
        }
    }

    /// Returns the route of the first Region of `range` in scan order, retrying until the deadline.
    pub(crate) async fn first_route(
        &self,
        range: &KeyRange,
        reverse: bool,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Arc<Route>, ServiceError> {
        if !reverse {
            return self.route_or_wait(&range.start, options, causes).await;
        }
        if let Some(route) = self.stale_route(&key_just_below(&range.end), options)
            && route.region.range.end >= range.end
            // The read is routed by its first key, so the cache must agree there too.
            && self.stale_route((&range.start).max(&route.region.range.start), options).is_some()
        {
            return Ok(route);
        }
        let mut backoff = RetryBackoff::default();
        loop {
            if let Ok(route) = self.route_below(&range.end, options.deadline, causes).await {
                return Ok(route);
            }
            if self.now() >= options.deadline {
                return Err(ServiceError::timed_out(causes));
            }
            self.back_off(backoff.next(&RetryAction::RefreshRoute), options.deadline).await;
        }
    }

    /// Groups `wanted` (indexes into `keys`) by Region. No group is empty or too large for a command.
    pub(crate) async fn group_keys(
        &self,
        keys: &[Key],
        wanted: Vec<usize>,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<VecDeque<Vec<usize>>, ServiceError> {
        let mut groups: BTreeMap<(Key, u64), (Vec<usize>, usize)> = BTreeMap::new();
        let mut done = VecDeque::new();
        for i in wanted {
            let route = self.route_or_wait(&keys[i], options, causes).await?;
            // A stale read may get routes of different versions from the cache and a local replica.
            let region = (route.region.range.start.clone(), route.region.epoch.version);
            let (group, bytes) = groups.entry(region).or_default();
            group.push(i);
            *bytes += keys[i].len();
            if group.len() == MAX_KEYS_PER_COMMAND || *bytes >= MAX_KEY_BYTES_PER_COMMAND {
                *bytes = 0;
                done.push_back(std::mem::take(group));
            }
        }
        done.extend(groups.into_values().map(|(group, _)| group).filter(|group| !group.is_empty()));
        Ok(done)
    }

    /// Returns the route of the Region that contains the keys just below `end` (non-empty).
    async fn route_below(
        &self,
        end: &Key,
        deadline: Moment,
        causes: &mut Causes,
    ) -> Result<Arc<Route>, NoRoute> {
        let known = self.cache.read().lookup_below(end);
        if let Some(route) = known {
            return Ok(route);
        }
        // Start slightly below `end`, then walk forward across any Region boundaries in between.
        let mut key = key_just_below(end);
        loop {
            let route = self.route(&key, deadline, causes).await?;
            let range = &route.region.range;
            if range.end.is_empty() || range.end >= *end {
                return Ok(route);
            }
            key = range.end.clone();
        }
    }

    /// Returns the descriptor of Region `id`, or `None` if PD does not know it.
    pub(super) async fn route_by_id(
        &self,
        id: RegionId,
        deadline: Moment,
        causes: &mut Causes,
    ) -> Result<Option<Region>, NoRoute> {
        let known = self.cache.read().by_id(id);
        if let Some(route) = known {
            return Ok(Some(route.region.clone()));
        }
        let routes =
            self.fetch_routes(PdRequest::RegionById { region: id }, deadline, causes).await?;
        Ok(routes.into_iter().find(|route| route.region.id == id).map(|route| route.region))
    }

    /// Returns the route of the Region that `target` names, and asks PD if the cached one is older.
    pub(crate) async fn route_for(
        &self,
        target: RegionTarget,
        deadline: Moment,
    ) -> Result<Option<Arc<Route>>, ServiceError> {
        let cached = || self.cache.read().by_id(target.region);
        if let Some(route) = cached().filter(|it| it.region.epoch.version >= target.epoch.version) {
            return Ok(Some(route));
        }
        let (request, mut causes) =
            (PdRequest::RegionById { region: target.region }, Causes::default());
        match Box::pin(self.fetch_routes(request, deadline, &mut causes)).await {
            Ok(_) => Ok(cached()),
            Err(NoRoute) => Err(ServiceError::timed_out(&causes)),
        }
    }

    async fn fetch_routes(
        &self,
        request: PdRequest,
        deadline: Moment,
        causes: &mut Causes,
    ) -> Result<Vec<RegionRoute>, NoRoute> {
        let answer = self.send_to_pd(request, deadline).await;
        let routes = match answer {
            Ok(PdReply::Routes(routes)) => routes,
            Ok(other) => {
                let why = format!("unexpected reply: {other:?}");
                causes.pd_error(&PdError::Unavailable { why });
                return Err(NoRoute);
            }
            Err(error) => {
                causes.pd_error(&error);
                return Err(NoRoute);
            }
        };
        let mut cache = self.cache.write();
        for route in &routes {
            cache.insert(route.region.clone(), route.leader);
        }
        Ok(routes)
    }

    /// See [`RegionCache::replace`](super::core::cache::RegionCache::replace).
    pub(super) fn replace_route(
        &self,
        stale: &Region,
        (current, siblings): (&Region, &[Region]),
        leader_store: Option<StoreId>,
    ) {
        let regions = std::iter::once(current).chain(siblings).cloned().collect();
        self.cache.write().replace(stale, regions, leader_store);
    }

    /// Caches `region`, unless a newer route is known.
    pub(crate) fn learn_route(&self, region: &Region) {
        let is_known = self.cache.read().by_id(region.id).is_some_and(|it| it.region == *region);
        if !is_known {
            self.cache.write().insert(region.clone(), None);
        }
    }

    pub(super) fn learn_leader(&self, region: RegionId, leader: Option<Peer>) {
        self.cache.write().set_leader(region, leader);
    }

    pub(crate) fn forget_route(&self, region: RegionId, epoch: RegionEpoch) {
        self.cache.write().invalidate(region, epoch);
    }
}
