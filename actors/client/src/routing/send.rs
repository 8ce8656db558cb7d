//! Sends one request to one Region, retrying until the deadline.
use super::RegionClient;
use super::core::cache::Route;
use super::core::causes::Causes;
use super::core::picker::ReplicaPicker;
use super::core::retry::{RetryAction, RetryBackoff, on_region_error, on_transport_error};
use crate::{CallOptions, ServedBy, ServiceError};
use std::time::Duration;
use troupe_runtime::trace;
use troupe_transport::TransportError;
use troupe_types::bulk::BulkQuery;
use troupe_types::error::UnknownReason;
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::version::Feature;
use troupe_types::{Code, Key, Peer, RegionEpoch, RegionError, RegionId, StoreId};

/// How long a local Region may overrun the deadline before it is considered hung.
const GRACE: Duration = Duration::from_millis(500);
/// How often a waiting request checks the health of its Store.
const AILING_CHECK: Duration = Duration::from_millis(500);
/// The time within which a leader that has lost its support is replaced, with the default timers.
const REPLACEMENT_TIME: Duration = Duration::from_secs(4);

/// The outcome of a request to one Region.
pub(crate) enum RequestOutcome {
    Reply(RegionReply, ServedBy),
    /// The keys are no longer in a single Region. The request had no effect, unless
    /// [`Causes::may_have_arrived`].
    Moved,
}

/// Why one attempt failed.
pub(crate) enum Failure {
    Region(RegionError),
    Transport(TransportError),
    /// The deadline passed before the request left this node, which does not show that the Store is down.
    Unsent,
}

impl Failure {
    /// Records the failure of a request to `region` on `store`, and returns how to proceed.
    pub(crate) fn record(
        &self,
        region: RegionId,
        store: StoreId,
        is_write: bool,
        causes: &mut Causes,
    ) -> RetryAction {
        match self {
            Self::Region(error) => {
                causes.region_error(region, error);
                on_region_error(error, is_write)
            }
            Self::Transport(error) => {
                causes.transport_error(region, store.get(), error);
                on_transport_error(error, is_write)
            }
            Self::Unsent => {
                causes.unsent(region, store.get());
                // The node may still be gone, so later requests must not insist on it.
                RetryAction::NextReplica
            }
        }
    }

    /// Builds the error for a failure that is pointless or unsafe to retry.
    pub(crate) fn to_error(&self, code: Code, causes: &Causes) -> ServiceError {
        if code == Code::DeadlineExceeded {
            return ServiceError::timed_out(causes);
        }
        let detail = match self {
            Self::Unsent => "the request was not sent in time".to_owned(),
            Self::Region(error) => error.to_string(),
            Self::Transport(error) => error.to_string(),
        };
        ServiceError::with_causes(code, detail, causes)
    }
}

impl RegionClient {
    /// Sends `body` to the leader of the Region that contains `anchor`. All keys of `body` must be
    /// in that Region.
    pub(crate) async fn send_to_leader(
        &self,
        anchor: &Key,
        body: &RegionBody,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<RequestOutcome, ServiceError> {
        let is_write = is_write(body);
        let mut backoff = RetryBackoff::default();
        let mut picker = ReplicaPicker::default();
        let (mut began, mut has_waited) = (None, false);
        loop {
            let now = self.now();
            if now >= options.deadline {
                return Err(ServiceError::timed_out(causes));
            }
            let route =
                trace::scoped(options.tags.clone(), self.route(anchor, options.deadline, causes));
            let Ok(route) = route.await else {
                self.back_off(backoff.next(&RetryAction::RefreshRoute), options.deadline).await;
                continue;
            };
            if !is_inside(body, &route) {
                return Ok(RequestOutcome::Moved);
            }
            // If the other replicas are of no help for half of the time, the ailing ones are worth a try.
            let is_early = now.since(*began.get_or_insert(now)) < options.deadline.since(now);
            let is_ailing = |peer: &Peer| is_early && self.local.is_ailing(peer.store);
            let Some(peer) = picker.pick(&route, is_ailing) else {
                self.forget_route(route.region.id, route.region.epoch);
                self.back_off(backoff.next(&RetryAction::RefreshRoute), options.deadline).await;
                continue;
            };
            let result = tokio::select! {
                biased;
                result = self.send_to_peer(&route, peer, body.clone(), options) => result,
                failure = self.until_ailing(peer.store, &mut has_waited), if !is_write => Err(failure),
            };
            let failure = match result {
                Ok(reply) => {
                    let region = route.region.id;
                    if route.leader != Some(peer) {
                        self.learn_leader(region, Some(peer));
                    }
                    return Ok(RequestOutcome::Reply(
                        reply,
                        ServedBy { store: peer.store, region },
                    ));
                }
                Err(failure) => failure,
            };
            let action = failure.record(route.region.id, peer.store, is_write, causes);
            let action = action.routed_by(route.region.epoch);
            if let RetryAction::Fail(code) = &action {
                return Err(failure.to_error(*code, causes));
            }
            if causes.sync_retries_exhausted() {
                return Err(failure.to_error(Code::NotReady, causes));
            }
            self.update_route(&action, &route, peer, &mut picker);
            self.back_off(backoff.next(&action), options.deadline).await;
        }
    }

    /// Completes once a remote Store that is healthy now has fallen sick or silent. Its answer may never
    /// come, so a request that is safe to repeat should look for a new leader.
    ///
    /// A Store that is ailing already may be about to lose the Region. If the request `has_waited` for that
    /// once, the Region has no better leader.
    pub(crate) async fn until_ailing(&self, store: StoreId, has_waited: &mut bool) -> Failure {
        if self.local.has_store(store) || *has_waited && self.local.is_ailing(store) {
            return std::future::pending().await;
        }
        if self.local.is_ailing(store) {
            self.env.spawner.sleep(REPLACEMENT_TIME).await;
            *has_waited = true;
        }
        while !self.local.is_ailing(store) {
            self.env.spawner.sleep(AILING_CHECK).await;
        }
        Failure::Transport(TransportError::Broken { why: "the Store is sick or silent".to_owned() })
    }

    /// Updates the cached route and the choice of replica after an attempt on `peer` failed.
    fn update_route(
        &self,
        action: &RetryAction,
        route: &Route,
        peer: Peer,
        picker: &mut ReplicaPicker,
    ) {
        let region = &route.region;
        match action {
            RetryAction::TryLeader(leader) => {
                self.learn_leader(region.id, Some(*leader));
                picker.hint = Some(*leader);
            }
            RetryAction::NextReplica => {
                if route.leader == Some(peer) {
                    self.learn_leader(region.id, None);
                }
                picker.tried += 1;
                // If every replica has been tried, the Region may have moved. Query PD only after
                // rounds 1, 2, 4 and so on: thousands of requests may be waiting for one Region.
                let replicas = region.peers.len().max(1);
                let rounds = picker.tried / replicas;
                if picker.tried.is_multiple_of(replicas) && rounds.is_power_of_two() {
                    self.forget_route(region.id, region.epoch);
                }
            }
            RetryAction::NewDescriptor { current, siblings } => {
                self.replace_route(region, (current, siblings), Some(peer.store));
            }
            RetryAction::RefreshRoute => {
                self.forget_route(region.id, region.epoch);
                picker.rejected_by = Some(peer);
                picker.tried += 1;
            }
            RetryAction::BackOff { .. } | RetryAction::Fail(_) => {}
        }
    }

    /// Sends `body` to one replica, without retrying.
    pub(super) async fn send_to_peer(
        &self,
        route: &Route,
        peer: Peer,
        body: RegionBody,
        options: &CallOptions,
    ) -> Result<RegionReply, Failure> {
        let body = match body {
            RegionBody::HintedTxn(command, _)
                if !self.directory.allows(Feature::ClientHints)
                    && !self.local.has_store(peer.store) =>
            {
                RegionBody::Txn(command)
            }
            other => other,
        };
        // Like a write, a transaction command that times out has an unknown outcome.
        let is_write =
            is_write(&body) || matches!(body, RegionBody::Txn(_) | RegionBody::HintedTxn(..));
        let target = RegionTarget { region: route.region.id, epoch: route.region.epoch };
        let request = RegionRequest { store: peer.store, target, body };
        self.send_to_store(request, is_write, options).await
    }

    /// Sends `body` to the replica of `region` on `store`, without retrying.
    pub(crate) async fn send_to_replica(
        &self,
        region: RegionId,
        store: StoreId,
        body: RegionBody,
        options: &CallOptions,
    ) -> Result<RegionReply, ServiceError> {
        let mut causes = Causes::default();
        let is_known =
            self.local.has_store(store) || self.directory.load().stores.contains_key(&store);
        if !is_known {
            let detail = format!("there is no Store {store}");
            return Err(ServiceError::with_causes(Code::StoreNotFound, detail, &causes));
        }
        // Query the replica even if PD is down or does not know its Region: that is when it matters most.
        let halfway = self.now().after(options.deadline.since(self.now()) / 2);
        let descriptor = self.route_by_id(region, halfway, &mut causes).await.ok().flatten();
        let epoch = descriptor.map_or(RegionEpoch::default(), |descriptor| descriptor.epoch);
        let is_write = is_write(&body);
        let target = RegionTarget { region, epoch };
        let request = RegionRequest { store, target, body };
        let failure = match self.send_to_store(request, is_write, options).await {
            Ok(reply) => return Ok(reply),
            Err(failure) => failure,
        };
        let code = match failure.record(region, store, is_write, &mut causes) {
            RetryAction::Fail(code) => code,
            RetryAction::RefreshRoute => Code::RegionNotFound,
            RetryAction::BackOff { .. } => Code::ServerBusy,
            RetryAction::TryLeader(_)
            | RetryAction::NextReplica
            | RetryAction::NewDescriptor { .. } => Code::RegionUnavailable,
        };
        Err(failure.to_error(code, &causes))
    }

    /// Sends `request` to a local or remote Store, without retrying.
    pub(crate) async fn send_to_store(
        &self,
        request: RegionRequest,
        is_write: bool,
        options: &CallOptions,
    ) -> Result<RegionReply, Failure> {
        let tags = options.tags.clone();
        if !self.local.has_store(request.store) {
            let call =
                trace::with_tags(tags, || self.transport.call_region(request, options.deadline));
            let result = call.await.map_err(|error| match error {
                TransportError::Unreachable { .. } if self.now() >= options.deadline => {
                    Failure::Unsent
                }
                error => Failure::Transport(error),
            })?;
            return result.map_err(Failure::Region);
        }
        let serving = trace::with_tags(tags, || self.local.serve(request, options.deadline));
        let timeout = options.deadline.since(self.now()) + GRACE;
        tokio::select! {
            biased;
            result = serving => result.map_err(Failure::Region),
            () = self.env.spawner.sleep(timeout) => Err(Failure::Region(if is_write {
                RegionError::OutcomeUnknown { why: UnknownReason::Deadline }
            } else {
                RegionError::DeadlineExceeded
            })),
        }
    }
}

/// Returns whether `body` is unsafe to send twice.
fn is_write(body: &RegionBody) -> bool {
    match body {
        RegionBody::Write(_)
        | RegionBody::Admin(_)
        | RegionBody::Release { .. }
        | RegionBody::Check(_)
        | RegionBody::Session(_) => true,
        // Raw rows have no versions by which to recognise a repeat.
        RegionBody::Txn(command) if command.span().is_some_and(|span| span.is_raw()) => true,
        // Transaction commands are idempotent: a duplicate gets the same reply as the original.
        RegionBody::Read { .. }
        | RegionBody::Status
        | RegionBody::ReadIndex
        | RegionBody::ReadAt { .. }
        | RegionBody::Txn(_)
        | RegionBody::HintedTxn(..)
        | RegionBody::SnapshotReadIndex { .. }
        | RegionBody::Detect(_)
        | RegionBody::LastLocks { .. }
        | RegionBody::MiddleKey
        | RegionBody::ReportAll
        | RegionBody::Resolved(_)
        | RegionBody::StoreLocks { .. }
        | RegionBody::History(_)
        | RegionBody::PollChanges(_)
        | RegionBody::WaitTag { .. }
        | RegionBody::Bulk(_)
        | RegionBody::OldLocks { .. }
        | RegionBody::Census { .. }
        | RegionBody::LockWaits => false,
    }
}

fn is_inside(body: &RegionBody, route: &Route) -> bool {
    let range = &route.region.range;
    match body {
        RegionBody::Read { command, .. } | RegionBody::ReadAt { command, .. } => {
            command.is_inside(range)
        }
        RegionBody::Write(command) => command.is_inside(range),
        RegionBody::Txn(command) | RegionBody::HintedTxn(command, _) => command.is_inside(range),
        RegionBody::Bulk(query) => match &**query {
            BulkQuery::HasRows(part) => range.covers(part),
            BulkQuery::TiedLocks { .. } | BulkQuery::Pace => true,
        },
        RegionBody::History(read) => range.covers(&read.range),
        RegionBody::LastLocks { range: part, .. } => range.covers(part),
        RegionBody::SnapshotReadIndex { ranges, .. } => {
            ranges.iter().all(|part| range.covers(part))
        }
        RegionBody::Admin(_)
        | RegionBody::Status
        | RegionBody::ReadIndex
        | RegionBody::Release { .. }
        | RegionBody::Check(_)
        | RegionBody::Detect(_)
        | RegionBody::Session(_)
        | RegionBody::MiddleKey
        | RegionBody::ReportAll
        | RegionBody::Resolved(_)
        | RegionBody::StoreLocks { .. }
        | RegionBody::PollChanges(_)
        | RegionBody::WaitTag { .. }
        | RegionBody::OldLocks { .. }
        | RegionBody::Census { .. }
        | RegionBody::LockWaits => true,
    }
}
