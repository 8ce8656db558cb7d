//! Asks the Stores how their leaders' followers keep up: for lagging replicas, and before a node stops.
use super::KvService;
use crate::stop_check::{Cause, Findings, StopCheck};
use crate::{CallOptions, ServiceError};
use futures::StreamExt;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::census::{
    BEHIND_ENTRIES, Census, Group, Lag, SomeRegions, Standing, coverage_of, covers_all_keys, voters,
};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::{PdReply, PdRequest, RegionRoute};
use troupe_types::request::{PeerStatus, RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::gc::Coverage;
use troupe_types::version::Feature;
use troupe_types::{Code, Key, KeyRange, NodeId, Peer, StoreId};

/// A Store that takes longer to reply counts as down.
const PATIENCE: Duration = Duration::from_secs(2);
const NO_LEADER: &str = "Some Regions have no leader that responds";
const IS_RELAY: &str = "Other nodes reach each other through this one, and may find no other path";
const ROUTES_PER_PAGE: u32 = 1000;
/// During an upgrade, at most this many leaders are asked one by one. The question wakes them.
const MAX_ASKED_LEADERS: usize = 1000;
const LEADERS_AT_ONCE: usize = 32;

impl KvService {
    /// Returns the voters that lag, for each Store that has some and responds.
    ///
    /// # Errors
    /// `NOT_SUPPORTED` during an upgrade.
    pub async fn lags(&self, options: &CallOptions) -> Result<Vec<Lag>, ServiceError> {
        if !self.cluster_version().allows(Feature::StopChecks) {
            let detail = "this check starts once all nodes have been upgraded";
            return Err(ServiceError::new(Code::NotSupported, detail));
        }
        let replies = self.census(Vec::new(), options).await;
        let mut lags: BTreeMap<StoreId, Lag> = BTreeMap::new();
        for lag in replies.values().flat_map(|census| &census.lags) {
            lags.entry(lag.store).and_modify(|it| it.add(*lag)).or_insert(*lag);
        }
        Ok(lags.into_values().filter(|lag| replies.contains_key(&lag.store)).collect())
    }

    /// Returns whether every Region with a voter on `node` keeps a majority that is up and caught up
    /// without it. Sends one request to each Store, and needs neither PD nor the node itself.
    ///
    /// # Errors
    /// `NOT_FOUND` if there is no such node.
    pub async fn check_stop(
        &self,
        node: NodeId,
        options: &CallOptions,
    ) -> Result<StopCheck, ServiceError> {
        let nodes = self.client.directory.load().stores.clone();
        let own: Vec<StoreId> = nodes.iter().filter(|it| *it.1 == node).map(|it| *it.0).collect();
        if own.is_empty() {
            return Err(ServiceError::new(Code::NotFound, format!("there is no node {node}")));
        }
        let absent = nodes.keys().map(|store| (*store, Cause::Down)).collect();
        let mut findings = Findings { nodes, absent, ..Findings::default() };
        if self.cluster_version().allows(Feature::StopChecks) {
            let (mut led, mut is_relay) = (Coverage::default(), false);
            for (store, census) in self.census(own, options).await {
                note_reply(&mut findings, store, (census.is_stopping, census.is_stalled));
                findings.sick.extend(census.is_sick.then_some(store));
                findings.full.extend(census.is_full.then_some(store));
                is_relay |= census.relays.contains(&node);
                findings.groups.extend(census.groups);
                led += census.led;
            }
            let gap = (!covers_all_keys(led)).then_some(NO_LEADER);
            findings.gap = gap.or(is_relay.then_some(IS_RELAY)).map(str::to_owned);
        } else if let Err(error) = self.ask_older_nodes(&mut findings, (node, &own), options).await
        {
            findings.gap = Some(format!(
                "During an upgrade, this check needs the Placement Driver ({})",
                error.detail
            ));
        }
        Ok(findings.judge(node))
    }

    fn briefly(&self, options: &CallOptions) -> CallOptions {
        let deadline = options.deadline.min(self.client.now().after(PATIENCE));
        CallOptions { deadline, ..options.clone() }
    }

    async fn census(&self, of: Vec<StoreId>, options: &CallOptions) -> BTreeMap<StoreId, Census> {
        let options = self.briefly(options);
        let census = |(store, reply)| match reply {
            Some(RegionReply::Census(census)) => Some((store, *census)),
            _ => None,
        };
        let replies = self.ask_every_store(RegionBody::Census { of }, &options);
        replies.map(census).filter_map(std::future::ready).collect().await
    }

    /// Older nodes take no census. PD's routes show most obstacles, but a leader that sleeps has not
    /// reported what its follower has missed since. So leaders must confirm a "yes".
    async fn ask_older_nodes(
        &self,
        findings: &mut Findings,
        (node, own): (NodeId, &[StoreId]),
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        // Any cheap request shows which Stores are up.
        let replies: Vec<_> =
            self.ask_every_store(RegionBody::LockWaits, &self.briefly(options)).collect().await;
        for (store, _) in replies.iter().filter(|(_, reply)| reply.is_some()) {
            findings.absent.remove(store);
        }
        let scores =
            self.pd(ScheduleRequest::Scores.into(), self.briefly(options).deadline).await?;
        if let PdReply::Schedule(ScheduleReply::Scores(scores)) = scores {
            for it in scores {
                findings.full.extend(it.health.is_full.then_some(it.store));
                if !findings.absent.contains_key(&it.store) {
                    note_reply(findings, it.store, (it.health.is_stopping, it.health.is_stalled));
                }
            }
        }
        let (routes, covered) = self.routes_on(own, options).await?;
        findings.groups = routes.iter().map(|route| group_of(route, None)).collect();
        findings.gap = (!covers_all_keys(covered)).then(|| NO_LEADER.to_owned());
        if !findings.judge(node).is_safe() {
            return Ok(());
        }
        let asked = (0..routes.len()).step_by(routes.len().div_ceil(MAX_ASKED_LEADERS).max(1));
        let ask = |at: usize| self.confirmed_group(&routes[at], options);
        let groups = futures::stream::iter(asked).map(ask).buffer_unordered(LEADERS_AT_ONCE);
        let groups: Vec<Option<Group>> = groups.collect().await;
        findings.gap = groups.contains(&None).then(|| NO_LEADER.to_owned());
        findings.groups = groups.into_iter().flatten().collect();
        Ok(())
    }

    /// Returns the routes with a replica on one of `stores`, and the ranges of all that name a leader.
    async fn routes_on(
        &self,
        stores: &[StoreId],
        options: &CallOptions,
    ) -> Result<(Vec<RegionRoute>, Coverage), ServiceError> {
        let (mut found, mut covered) = (Vec::new(), Coverage::default());
        let mut next = Some(Key::new());
        while let Some(start) = next.take() {
            let range = KeyRange::new(start, Key::new());
            let request = PdRequest::Regions { range, limit: ROUTES_PER_PAGE };
            let reply = self.pd(request, self.briefly(options).deadline).await?;
            let PdReply::Routes(routes) = reply else { break };
            // A page of long keys can be short without being the last.
            next =
                routes.last().map(|it| it.region.range.end.clone()).filter(|end| !end.is_empty());
            for route in routes.into_iter().filter(|route| route.leader.is_some()) {
                covered += coverage_of(&route.region.range);
                if route.region.peers.iter().any(|peer| stores.contains(&peer.store)) {
                    found.push(route);
                }
            }
        }
        Ok((found, covered))
    }

    /// Returns `None` if the leader does not respond, or the route is stale.
    async fn confirmed_group(&self, route: &RegionRoute, options: &CallOptions) -> Option<Group> {
        let target = RegionTarget { region: route.region.id, epoch: route.region.epoch };
        let request =
            RegionRequest { store: route.leader?.store, target, body: RegionBody::Status };
        let reply = self.client.send_to_store(request, false, &self.briefly(options)).await;
        let Ok(RegionReply::Status(status)) = reply else { return None };
        let is_same = !status.matched.is_empty() && status.region.epoch == target.epoch;
        is_same.then(|| group_of(route, Some(&status)))
    }
}

fn note_reply(findings: &mut Findings, store: StoreId, (is_stopping, is_stalled): (bool, bool)) {
    match is_stopping.then_some(Cause::Stopping).or(is_stalled.then_some(Cause::Stalled)) {
        Some(cause) => findings.absent.insert(store, cause),
        None => findings.absent.remove(&store),
    };
}

fn group_of(route: &RegionRoute, leader: Option<&PeerStatus>) -> Group {
    let lags = |status: &PeerStatus, peer: &Peer| {
        let matched = status.matched.iter().find(|(it, _)| it.id == peer.id).map(|it| it.1);
        matched.is_none_or(|matched| {
            matched.next() < status.first_index
                || matched.get() + BEHIND_ENTRIES < status.committed.get()
        })
    };
    let standing = |peer: &Peer| {
        if route.without_room.contains(&peer.id) {
            Standing::Stuck
        } else if route.pending.contains(&peer.id) || leader.is_some_and(|it| lags(it, peer)) {
            Standing::Behind
        } else if route.down.contains(&peer.id) {
            Standing::Unconfirmed
        } else {
            Standing::Current
        }
    };
    Group {
        voters: voters(&route.region.peers, standing),
        regions: SomeRegions::one(route.region.id),
    }
}
