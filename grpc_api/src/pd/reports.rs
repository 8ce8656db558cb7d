//! The JSON that PD's HTTP paths return, with the fields that Troupe has a value for.
use super::members;
use super::regions::{self, MAX_REGIONS};
use crate::call::Call;
use crate::proto::keyspacepb::KeyspaceMeta;
use crate::proto::metapb::{Peer, Region, Store};
use crate::proto::pdpb::{GetRegionByIdRequest, Member};
use crate::view;
use bytes::Bytes;
use prost::Message;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest, Switch};
use troupe_types::pd::{PdReply, PdRequest, RegionRoute};
use troupe_types::range_change::RegionLoad;
use troupe_types::to_millis;

const HOT_REGIONS: u32 = 100;
/// Estimated memory for a Region as JSON, apart from its keys.
const REGION_BYTES: u64 = 4 << 10;

type Report = Result<Value, Status>;

pub(super) async fn schedule(
    call: &Call,
    request: ScheduleRequest,
) -> Result<ScheduleReply, Status> {
    match call.pd(PdRequest::Schedule(request.into())).await? {
        PdReply::Schedule(reply) => Ok(reply),
        other => Err(ServiceError::unexpected(&other).into()),
    }
}

pub(super) async fn config(call: &Call) -> Report {
    Ok(json!({ "replication": { "max-replicas": members::cluster(call).await?.replicas } }))
}

pub(super) async fn all_members(call: &Call) -> Report {
    let all = Vec::from_iter(members::members(call).await?.into_iter().map(member));
    let header = json!({ "cluster_id": call.shared().parts.cluster });
    Ok(json!({ "header": header, "leader": all.first(), "members": all }))
}

/// A node is healthy while one of its Stores reports to PD.
pub(super) async fn health(call: &Call) -> Report {
    let cluster = members::cluster(call).await?;
    let limit_ms = to_millis(call.shared().parts.config.pd.store_silent_after);
    let reporting = cluster.stores.iter().filter(|it| it.silent_ms.is_some_and(|ms| ms < limit_ms));
    let healthy = BTreeSet::from_iter(reporting.map(|it| it.info.node));
    let all = cluster.nodes.iter().map(|node| {
        let mut entry = member(members::member(call, node));
        entry["health"] = healthy.contains(&node.id).into();
        entry
    });
    Ok(all.collect())
}

pub(super) async fn stores(call: &Call) -> Report {
    let all = Vec::from_iter(members::stores(call).await?.into_iter().map(store));
    Ok(json!({ "count": all.len(), "stores": all }))
}

pub(super) async fn one_store(call: &Call, id: u64) -> Report {
    let found = members::stores(call).await?.into_iter().find(|it| it.id == id);
    found.map(store).ok_or_else(|| Status::not_found(format!("there is no Store {id}")))
}

pub(super) async fn regions_in(call: &Call, start: Bytes, end: &Bytes, limit: i32) -> Report {
    let found = regions::scan_regions(call, start, end, limit).await?;
    let all =
        Vec::from_iter(found.into_iter().filter_map(|it| Some(region(it.region?, it.leader))));
    Ok(json!({ "count": all.len(), "regions": all }))
}

pub(super) async fn one_region(call: &Call, id: u64) -> Report {
    let found = regions::by_id(call, GetRegionByIdRequest { header: None, region_id: id }).await?;
    let report = found.region.map(|it| region(it, found.leader));
    report.ok_or_else(|| Status::not_found(format!("there is no Region {id}")))
}

/// Visits every Region between two bounds. These reports have no pages, so a partial one would mislead.
async fn walk_all(
    call: &Call,
    bounds: (Bytes, &Bytes),
    visit: &mut dyn FnMut(Region, &RegionRoute) -> Result<(), ServiceError>,
) -> Result<(), Status> {
    if regions::walk(call, bounds, MAX_REGIONS, visit).await? {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "the report covers more than {MAX_REGIONS} Regions; page through /pd/api/v1/regions/key instead"
    )))
}

pub(super) async fn regions_on(call: &Call, store: u64) -> Report {
    let (mut all, mut bytes) = (Vec::new(), 0);
    let mut add = |found: Region, route: &RegionRoute| {
        if found.peers.iter().any(|peer| peer.store_id == store) {
            bytes += REGION_BYTES + 2 * found.encoded_len() as u64;
            call.options
                .memory
                .grow(bytes)
                .map_err(|full| ServiceError::new(troupe_types::Code::ServerBusy, full))?;
            all.push(region(found, route.leader.map(view::peer)));
        }
        Ok(())
    };
    walk_all(call, (Bytes::new(), &Bytes::new()), &mut add).await?;
    Ok(json!({ "count": all.len(), "regions": all }))
}

pub(super) async fn totals(call: &Call, start: Bytes, end: &Bytes) -> Report {
    let (mut count, mut empty, mut bytes, mut keys) = (0_u64, 0_u64, 0_u64, 0_u64);
    let (mut leaders, mut peers) = (BTreeMap::<u64, u64>::new(), BTreeMap::<u64, u64>::new());
    let mut add = |found: Region, route: &RegionRoute| {
        // The tail of the last raw Region is the same Region again.
        if found.id == route.region.id.get() {
            count += 1;
            empty += u64::from(route.approximate_keys == 0);
            bytes += route.approximate_bytes;
            keys += route.approximate_keys;
            route.leader.iter().for_each(|it| *leaders.entry(it.store.get()).or_default() += 1);
            found.peers.iter().for_each(|it| *peers.entry(it.store_id).or_default() += 1);
        }
        Ok(())
    };
    walk_all(call, (start, end), &mut add).await?;
    Ok(json!({
        "count": count, "empty_count": empty, "storage_size": bytes.div_ceil(1 << 20), "storage_keys": keys,
        "store_leader_count": leaders, "store_peer_count": peers,
    }))
}

/// Lists the busiest Regions by their leader's Store. `rate` selects reads or writes.
pub(super) async fn hot(call: &Call, rate: fn(&RegionLoad) -> u64) -> Report {
    let reply = schedule(call, ScheduleRequest::HotRegions { limit: HOT_REGIONS }).await?;
    let ScheduleReply::HotRegions(routes) = reply else {
        return Err(ServiceError::unexpected(&reply).into());
    };
    let mut by_store = BTreeMap::<u64, Vec<Value>>::new();
    for route in routes.iter().filter(|it| rate(&it.load) > 0) {
        let Some(leader) = route.leader.filter(|_| !call.view().regions(&route.region).is_empty())
        else {
            continue;
        };
        by_store.entry(leader.store.get()).or_default().push(json!({
            "store_id": leader.store, "region_id": route.region.id, "is_leader": true,
            "flow_query": rate(&route.load), "flow_bytes": route.load.bytes,
        }));
    }
    let stores = by_store.into_iter().map(|(store, regions)| {
        (store.to_string(), json!({ "regions_count": regions.len(), "statistics": regions }))
    });
    Ok(json!({ "as_leader": Value::from_iter(stores), "as_peer": {} }))
}

pub(super) async fn schedulers(call: &Call) -> Report {
    let reply = schedule(call, ScheduleRequest::Schedulers).await?;
    let ScheduleReply::Schedulers(all) = reply else {
        return Err(ServiceError::unexpected(&reply).into());
    };
    Ok(all.iter().filter(|it| it.switch != Switch::Off).map(|it| it.scheduler.name()).collect())
}

fn member(member: Member) -> Value {
    json!({ "name": member.name, "member_id": member.member_id, "client_urls": member.client_urls, "peer_urls": member.peer_urls })
}

fn store(store: Store) -> Value {
    let labels =
        Vec::from_iter(store.labels.iter().map(|it| json!({ "key": it.key, "value": it.value })));
    json!({ "store": {
        "id": store.id, "address": store.address, "status_address": store.status_address,
        "labels": labels, "version": store.version,
        "state": store.state, "state_name": store.state().as_str_name(),
    } })
}

fn region(region: Region, leader: Option<Peer>) -> Value {
    let peer = |it: Peer| json!({ "id": it.id, "store_id": it.store_id, "role_name": it.role().as_str_name() });
    json!({
        "id": region.id,
        "start_key": hex::encode_upper(region.start_key),
        "end_key": hex::encode_upper(region.end_key),
        "epoch": region.region_epoch.map(|it| json!({ "conf_ver": it.conf_ver, "version": it.version })),
        "peers": Vec::from_iter(region.peers.into_iter().map(peer)),
        "leader": leader.map(peer),
    })
}

pub(super) fn keyspace(keyspace: KeyspaceMeta) -> Value {
    json!({ "id": keyspace.id, "name": keyspace.name, "state": "ENABLED" })
}
