//! The gateway's side: hands a request to a far node, or runs it here.
use super::Remote;
use super::choice::{are_alike, keys, may_leave, needs_pd_nearby};
use crate::routing::core::cache::Route;
use crate::routing::{Causes, RetryAction};
use crate::transactions::coordinator::outcome_unknown;
use crate::{CallOptions, ScanOptions, ServiceError, StoppedBy, TxnScanPage};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::command::SMALL_READ;
use troupe_types::request::{Consistency, RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{OneShot, OneShotOutcome, SessionReply, SessionRequest};
use troupe_types::txn::whole::{Declined, WholeReply, WholeRequest};
use troupe_types::version::Feature;
use troupe_types::{Class, Code, Key, KeyRange, StoreId, Timestamp, to_millis};

/// How long a Store gets no request after it has said that PD is far from it.
const PAUSE: Duration = Duration::from_secs(60);

/// The far Store that leads a request's first key.
struct Destination {
    route: Arc<Route>,
    store: StoreId,
    round_trip: Duration,
}

impl Remote {
    /// See [`crate::kv_service::KvService::txn_once`].
    pub(crate) async fn run_one_shot(
        &self,
        request: OneShot,
        options: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        if self.may_help(options) && may_leave(&request, &options.caller) {
            let reply = Box::pin(self.hand_over(WholeRequest::Txn(request.clone()), options));
            match reply.await? {
                Some(WholeReply::Outcome(outcome)) => return Ok(outcome),
                Some(WholeReply::Declined(_)) | None => {}
                Some(other) => return Err(outcome_unknown(ServiceError::unexpected(&other))),
            }
        }
        self.coordinator.run_one_shot(request, options).await
    }

    /// See [`crate::kv_service::KvService::txn_batch_get`].
    pub(crate) async fn batch_get(
        &self,
        keys: Vec<Key>,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<(Vec<Option<TxnRow>>, Timestamp), ServiceError> {
        if at.is_none() && self.may_help(options) {
            let reply = Box::pin(self.hand_over(WholeRequest::Get { keys: keys.clone() }, options));
            match reply.await? {
                Some(WholeReply::Values { rows, read_ts }) => return Ok((rows, read_ts)),
                // A timestamp from a lane has not been checked against all keys.
                Some(WholeReply::Declined(Declined::TooLarge { read_ts }))
                    if !read_ts.is_in_lane() =>
                {
                    let context = self.reader.context(read_ts);
                    let rows = Box::pin(self.reader.read_rows(&keys, &context, options)).await?;
                    return Ok((rows, read_ts));
                }
                _ => {}
            }
        }
        self.reader.batch_get(keys, at, options).await
    }

    /// See [`crate::kv_service::KvService::txn_scan`].
    pub(crate) async fn scan(
        &self,
        range: KeyRange,
        scan: ScanOptions,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<TxnScanPage, ServiceError> {
        if at.is_none() && self.may_help(options) {
            let ScanOptions { limit, max_bytes, reverse, keys_only } = scan;
            let request =
                WholeRequest::Scan { range: range.clone(), limit, max_bytes, reverse, keys_only };
            match Box::pin(self.hand_over(request, options)).await? {
                Some(WholeReply::Page { rows, rest, read_ts }) => {
                    let stopped_by = if rest.is_some() { StoppedBy::Limit } else { StoppedBy::End };
                    let memory = options.memory.beyond(options.memory.bytes());
                    return Ok(TxnScanPage { rows, rest, stopped_by, read_ts, memory });
                }
                Some(WholeReply::Declined(Declined::TooLarge { read_ts }))
                    if !read_ts.is_in_lane() =>
                {
                    let context = &mut self.reader.context(read_ts);
                    return Box::pin(self.reader.scan_page(range, scan, context, options)).await;
                }
                _ => {}
            }
        }
        self.reader.scan(range, scan, at, options).await
    }

    /// The checks that cost next to nothing. Only this node can charge a user with limits.
    pub(super) fn may_help(&self, options: &CallOptions) -> bool {
        let directory = &self.client.directory;
        directory.has_far_nodes()
            && directory.allows(Feature::WholeRequests)
            && options.consistency == Consistency::Leader
            && !options.memory.is_limited()
    }

    /// Returns where to send `request` if its timestamps and all of its data seem to be in one far place.
    /// It uses only cached routes, because asking PD would cost the trip that is to be saved.
    fn destination(&self, request: &WholeRequest) -> Option<Destination> {
        let homes = self.coordinator.known_homes();
        let is_local =
            |key: &&Key| homes.as_ref().is_some_and(|it| it.local().any(|home| home.has_key(key)));
        let keys = keys(request);
        let needs_pd = needs_pd_nearby(request) && !keys.iter().all(is_local);
        let mut to_place = if needs_pd { Some(self.client.distance_to_pd()?) } else { None };
        // A relay's delay says nothing about places, and a node behind one may not reach the others at all.
        if !self.client.directory.relays().is_empty() {
            return None;
        }
        let locate = |key: &Key| {
            let route = self.client.cache.read().lookup(key)?;
            let store = route.leader?.store;
            let round_trip = self.client.directory.distance_to_store(store)?;
            let is_there = are_alike(round_trip, *to_place.get_or_insert(round_trip));
            is_there.then_some(Destination { route, store, round_trip })
        };
        let mut places = keys.into_iter().map(locate);
        let first = places.next()??;
        let said_at = self.far_from_pd.lock().get(&first.store).copied();
        let is_paused = needs_pd && said_at.is_some_and(|at| self.client.now().since(at) < PAUSE);
        let is_usable = !is_paused && !self.client.local.is_ailing(first.store);
        (is_usable && places.all(|place| place.is_some())).then_some(first)
    }

    /// Returns the far node's reply, or `None` if the request may be run here.
    pub(super) async fn hand_over(
        &self,
        request: WholeRequest,
        options: &CallOptions,
    ) -> Result<Option<WholeReply>, ServiceError> {
        let is_small = request.approximate_bytes() as u64 <= SMALL_READ;
        let Some(to) = is_small.then(|| self.destination(&request)).flatten() else {
            return Ok(None);
        };
        // The far node must give up in time for its error to arrive, or the outcome would be unknown.
        let (left, travel) = (options.deadline.since(self.client.now()), to.round_trip * 5 / 4);
        let Some(within) = left.checked_sub(travel) else { return Ok(None) };
        let (is_write, region) = (!request.is_read_only(), &to.route.region);
        let whole = SessionRequest::Whole { request, within_ms: to_millis(within) };
        let target = RegionTarget { region: region.id, epoch: region.epoch };
        let sent =
            RegionRequest { store: to.store, target, body: RegionBody::Session(whole.into()) };
        let (mut causes, mut has_waited) = (Causes::default(), false);
        let result = tokio::select! {
            biased;
            result = self.client.send_to_store(sent, is_write, options) => result,
            failure = self.client.until_ailing(to.store, &mut has_waited), if !is_write => Err(failure),
        };
        match result {
            Ok(RegionReply::Session(result)) => match *result {
                Ok(SessionReply::Whole(reply)) => {
                    self.learn(&to, &reply);
                    Ok(Some(reply))
                }
                Ok(other) => Err(outcome_unknown(ServiceError::unexpected(&other))),
                Err(error) if error.code == Code::ServerBusy => Ok(None),
                Err(error) => Err(ServiceError::from_session(error, &causes)),
            },
            Ok(other) => Err(outcome_unknown(ServiceError::unexpected(&other))),
            Err(failure) => match failure.record(region.id, to.store, is_write, &mut causes) {
                RetryAction::Fail(code)
                    if is_write
                        && code.class() == Class::Unknown
                        && !planted!(WholeRequestRepeated) =>
                {
                    Err(outcome_unknown(failure.to_error(code, &causes)))
                }
                _ => Ok(None),
            },
        }
    }

    fn learn(&self, to: &Destination, reply: &WholeReply) {
        match reply {
            WholeReply::Declined(Declined::NotLeader) => {
                self.client.forget_route(to.route.region.id, to.route.region.epoch);
            }
            WholeReply::Declined(Declined::PdIsFar) => {
                self.far_from_pd.lock().insert(to.store, self.client.now());
            }
            _ => {}
        }
    }
}
