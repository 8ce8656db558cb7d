//! Lists and counts the Regions that are in some state, for `pd-ctl region check` and `region store`.
use super::region_reports::{all, mebibytes};
use super::reports::Report;
use super::request::invalid;
use super::{members, placement, regions, settings};
use crate::call::Call;
use bytes::Bytes;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use tonic::Status;
use troupe_types::pd::{RegionRoute, StoreState};
use troupe_types::range_change::growth;
use troupe_types::{Peer, PeerRole, RegionId, StoreId};

/// PD does not list the rules that homes stand for.
const REPLICAS_IN_A_HOME: usize = 3;

pub(super) fn size(route: &RegionRoute) -> u64 {
    mebibytes(route.approximate_bytes)
}

pub(super) async fn on_store(call: &Call, store: u64, kind: &str) -> Report {
    let is_wanted: fn(&RegionRoute, Peer) -> bool = match kind {
        "" | "all" => |_, _| true,
        "leader" => |route, peer| route.leader.is_some_and(|it| it.id == peer.id),
        "follower" => |route, peer| {
            peer.role != PeerRole::Learner && route.leader.is_none_or(|it| it.id != peer.id)
        },
        "learner" => |_, peer| peer.role == PeerRole::Learner,
        "pending" => |route, peer| route.pending.contains(&peer.id),
        _ => return Err(invalid("`type` must be all, leader, follower, learner or pending")),
    };
    all(call, &|it| it.region.peer_on(StoreId(store)).is_some_and(|peer| is_wanted(it, peer))).await
}

/// Returns the number of voters and of all replicas that each Region should have, if it breaks its rule.
async fn wanted_replicas(call: &Call) -> Result<BTreeMap<RegionId, (usize, usize)>, Status> {
    let rules = placement::stored_rules(call).await?.into_iter().map(|it| {
        let voters = it.count(PeerRole::Voter);
        let replicas = voters + it.count(PeerRole::Learner);
        (it.name, (voters, replicas))
    });
    let (rules, mut wanted) = (BTreeMap::from_iter(rules), BTreeMap::new());
    let mut rest = Some(call.view().all());
    while let Some(range) = rest {
        let check = placement::check(call, range).await?;
        for misfit in check.misfits {
            let counts = rules.get(&misfit.rule).copied();
            let counts = counts.unwrap_or((REPLICAS_IN_A_HOME, REPLICAS_IN_A_HOME));
            wanted.entry(misfit.region).or_insert(counts);
        }
        rest = check.rest;
    }
    Ok(wanted)
}

fn learners(route: &RegionRoute) -> usize {
    route.region.peers.iter().filter(|it| it.role == PeerRole::Learner).count()
}

pub(super) async fn check(call: &Call, name: &str) -> Report {
    match name {
        "down-peer" => all(call, &|it| !it.down.is_empty()).await,
        "pending-peer" => all(call, &|it| !it.pending.is_empty()).await,
        "learner-peer" => all(call, &|it| learners(it) > 0).await,
        "empty-region" => all(call, &|it| it.approximate_keys == 0).await,
        "offline-peer" => {
            let stores = members::cluster(call).await?.stores.into_iter().map(|it| it.info);
            let leaving = stores.filter(|it| it.state == StoreState::Leaving).map(|it| it.id);
            let leaving = BTreeSet::from_iter(leaving);
            all(call, &|it| it.region.peers.iter().any(|peer| leaving.contains(&peer.store))).await
        }
        "miss-peer" | "extra-peer" => {
            let wanted = wanted_replicas(call).await?;
            let is_listed = |route: &RegionRoute| {
                let peers = route.region.peers.len();
                wanted.get(&route.region.id).is_some_and(|&(voters, replicas)| match name {
                    "miss-peer" => peers < replicas || peers - learners(route) < voters,
                    _ => peers > replicas,
                })
            };
            all(call, &is_listed).await
        }
        "oversized-region" => {
            let limits = settings::current(call).await?.regions;
            let (bytes, stores) = (limits.split_size.bytes(), members::cluster(call).await?.stores);
            let factor =
                growth::factor(bytes, growth::allowed_bytes(stores.iter().map(|it| &it.stats)));
            let (bytes, keys) = (bytes * factor, limits.split_keys.saturating_mul(factor));
            all(call, &|it| it.approximate_bytes > bytes || it.approximate_keys > keys).await
        }
        _ => Err(invalid(format!(
            "the check {name:.100} is not supported; use `region check hist-size`, or `troupe ctl regions`"
        ))),
    }
}

/// Counts the Regions by their `figure`, in buckets of some `width`.
pub(super) async fn histogram(
    call: &Call,
    width: Option<NonZeroU64>,
    figure: fn(&RegionRoute) -> u64,
) -> Report {
    let width = width.ok_or_else(|| invalid("give the width of a bucket as `bound`"))?.get();
    let mut counts = BTreeMap::<u64, u64>::new();
    let mut add = |_, route: &RegionRoute| {
        *counts.entry(figure(route) / width * width).or_default() += 1;
        Ok(())
    };
    regions::walk(call, (Bytes::new(), &Bytes::new()), usize::MAX, &mut add).await?;
    let bucket = |(start, count): (u64, u64)| json!({ "start": start, "end": start.saturating_add(width - 1), "count": count });
    Ok(counts.into_iter().map(bucket).collect())
}
