//! Reads from the nearest replica that is known to be complete up to the read's timestamp.
use super::RegionClient;
use super::core::cache::Route;
use super::core::causes::Causes;
use super::core::retry::RetryAction;
use super::read::Read;
use super::send::Failure;
use crate::{CallOptions, ServedBy, ServiceError};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::request::{Consistency, RegionBody, RegionReply};
use troupe_types::txn::{ReadIsolation, TxnValue};
use troupe_types::{Code, Key, Peer, ReadCommand, ReadReply, Region, StoreId, Timestamp};

/// Replicas whose distances differ by less than this count as equally near.
const GRAIN_MS: u128 = 10;
/// The pause before a read is routed again.
const REROUTE_AFTER: Duration = Duration::from_millis(5);

/// Returns the start of the oldest transaction whose lock is in `reply`.
fn oldest_lock(reply: &ReadReply) -> Option<Timestamp> {
    let of_value = |value: &TxnValue| match value {
        TxnValue::Locked(lock) => Some(lock.start_ts),
        TxnValue::Row(_) => None,
    };
    match reply {
        ReadReply::TxnValues(values) => values.iter().filter_map(of_value).min(),
        ReadReply::TxnRows { lock, .. } => lock.as_ref().map(|lock| lock.start_ts),
        ReadReply::Query(page) => page.lock.as_ref().map(|lock| lock.start_ts),
        _ => None,
    }
}

/// Returns whether `command` ignores locks. A lagging replica may still hold a lock whose transaction has
/// committed and been garbage-collected, and which therefore passes for rolled back.
fn bypasses_locks(command: &ReadCommand) -> bool {
    command.view().is_some_and(|view| !view.bypass.is_empty())
}

pub(super) fn not_ready(resolved: Option<Timestamp>, causes: &Causes) -> ServiceError {
    let detail = "no replica within reach is known to be as recent as the read requires";
    ServiceError { resolved, ..ServiceError::with_causes(Code::DataNotReady, detail, causes) }
}

impl RegionClient {
    fn local_route(&self, key: &Key) -> Option<(StoreId, Route)> {
        let (store, region) = self.local.region_of(key)?;
        Some((store, Route { region: Region::clone(&region), leader: None }))
    }

    /// Returns the route for a stale read if this node has a replica, so that PD need not be reachable.
    /// If the cache disagrees with the replica, the later version wins.
    pub(super) fn stale_route(&self, key: &Key, options: &CallOptions) -> Option<Arc<Route>> {
        let is_stale = matches!(options.consistency, Consistency::Stale { .. });
        let (_, local) = is_stale.then(|| self.local_route(key))??;
        let (cached, version) = (self.cache.read().lookup(key), local.region.epoch.version);
        match cached.as_ref().map(|it| &it.region) {
            Some(cached) if cached.epoch.version > version => return None,
            Some(cached) if cached.epoch.version < version => {
                self.forget_route(cached.id, cached.epoch)
            }
            Some(_) | None => {}
        }
        Some(Arc::new(local))
    }

    /// Learns the route of `key`, which a local replica may have hidden so far.
    pub(super) async fn reroute(
        &self,
        key: &Key,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Read, ServiceError> {
        let _ = self.route(key, options.deadline, causes).await;
        self.back_off(REROUTE_AFTER, options.deadline).await;
        if self.now() < options.deadline {
            Ok(Read::Moved)
        } else {
            Err(ServiceError::timed_out(causes))
        }
    }

    /// Returns the replicas in order of preference: healthy ones, local ones, by distance, then followers.
    pub(super) fn replicas(&self, route: &Route) -> Vec<Peer> {
        let distances = self.distances.lock();
        let mut peers = route.region.peers.clone();
        peers.sort_by_key(|peer| {
            let distance = distances.get(&peer.store).map_or(0, |it| it.as_millis() / GRAIN_MS);
            (
                self.local.is_ailing(peer.store),
                !self.local.has_store(peer.store),
                distance,
                route.leader.is_some_and(|leader| leader.id == peer.id),
            )
        });
        peers
    }

    /// Like [`RegionClient::send_to_peer`], and learns how far away the replica's Store is.
    pub(super) async fn send_timed(
        &self,
        route: &Route,
        peer: Peer,
        body: RegionBody,
        options: &CallOptions,
    ) -> Result<RegionReply, Failure> {
        // The time of a query says little about distance.
        let is_query = matches!(
            body,
            RegionBody::Read { command: ReadCommand::Query(_), .. }
                | RegionBody::ReadAt { command: ReadCommand::Query(_), .. }
        );
        let began = self.now();
        let result = self.send_to_peer(route, peer, body, options).await;
        if !is_query && !self.local.has_store(peer.store) {
            let took = self.now().since(began);
            let mut distances = self.distances.lock();
            // The others fade, so that a Store that was slow once is tried again some day.
            for other in &route.region.peers {
                distances.entry(other.store).and_modify(|it| *it -= *it / 1024);
            }
            distances.entry(peer.store).and_modify(|it| *it = (*it * 3 + took) / 4).or_insert(took);
        }
        result
    }

    /// Serves a follower read without the leader, if a replica on this node has resolved its timestamp.
    pub(super) async fn read_if_resolved(
        &self,
        anchor: &Key,
        command: &ReadCommand,
        options: &CallOptions,
    ) -> Option<Read> {
        let view = command
            .view()
            .filter(|it| it.ts != Timestamp::MAX && it.isolation == ReadIsolation::Snapshot)?;
        let (store, route) = self.local_route(anchor).filter(|_| !bypasses_locks(command))?;
        let consistency = Consistency::Stale { at: view.ts, oldest: view.ts };
        let body = RegionBody::Read { command: command.clone(), consistency };
        match self.send_to_peer(&route, route.region.peer_on(store)?, body, options).await {
            Ok(RegionReply::Read(reply)) if oldest_lock(&reply).is_none() => {
                Some(Read::Reply(reply, ServedBy { store, region: route.region.id }))
            }
            Ok(_) | Err(_) => None,
        }
    }

    /// Reads at `at`. If the nearest replica could only serve an earlier timestamp, or a lock is in the way,
    /// the error names that timestamp, provided that it is not before `oldest`. Returns `None` if the read
    /// cannot avoid a lock, and has to go to the leader.
    pub(super) async fn read_stale(
        &self,
        anchor: &Key,
        command: &ReadCommand,
        (at, oldest): (Timestamp, Timestamp),
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Option<Read>, ServiceError> {
        if bypasses_locks(command) {
            return Ok(None);
        }
        let route = self.route_or_wait(anchor, options, causes).await?;
        if !command.is_inside(&route.region.range) {
            return self.reroute(&route.region.range.end, options, causes).await.map(Some);
        }
        let (region, peers) = (route.region.id, self.replicas(&route));
        for (left, peer) in (1..=peers.len()).rev().zip(peers) {
            let share = options.deadline.since(self.now()) / u32::try_from(left).unwrap_or(1);
            let is_local = self.local.has_store(peer.store);
            let attempt =
                &if is_local { options.clone() } else { self.with_timeout(share, options) };
            let body =
                RegionBody::Read { command: command.clone(), consistency: options.consistency };
            let failure = match self.send_timed(&route, peer, body, attempt).await {
                Ok(RegionReply::Read(reply)) => {
                    return match oldest_lock(&reply) {
                        Some(start) if oldest < start && start <= at => {
                            Err(not_ready(Some(Timestamp(start.get() - 1)), causes))
                        }
                        Some(_) => Ok(None),
                        None => {
                            Ok(Some(Read::Reply(reply, ServedBy { store: peer.store, region })))
                        }
                    };
                }
                Ok(RegionReply::Unresolved(ts)) if ts >= oldest => {
                    return Err(not_ready(Some(ts), causes));
                }
                Ok(RegionReply::Unresolved(_)) => continue,
                Ok(RegionReply::ReadRefused(error)) => {
                    return Err(ServiceError::from_txn(*error, causes));
                }
                Ok(other) => return Err(ServiceError::unexpected(&other)),
                Err(failure) => failure,
            };
            match failure.record(region, peer.store, false, causes).routed_by(route.region.epoch) {
                RetryAction::Fail(code) if code != Code::DeadlineExceeded => {
                    return Err(failure.to_error(code, causes));
                }
                RetryAction::NewDescriptor { current, siblings } => {
                    self.replace_route(&route.region, (&current, &siblings), None);
                    return self.reroute(anchor, options, causes).await.map(Some);
                }
                RetryAction::RefreshRoute => self.forget_route(region, route.region.epoch),
                RetryAction::Fail(_)
                | RetryAction::TryLeader(_)
                | RetryAction::NextReplica
                | RetryAction::BackOff { .. } => {}
            }
        }
        Err(not_ready(None, causes))
    }
}
