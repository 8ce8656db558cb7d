//! The JSON about the cluster that PD's HTTP paths return, with the fields that Troupe has a value for.
use super::region_reports::mebibytes;
use super::{VERSION, members, placement};
use crate::call::Call;
use crate::proto::keyspacepb::KeyspaceMeta;
use crate::proto::metapb::Store;
use crate::proto::pdpb::Member;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_config::TikvApi;
use troupe_types::pd::schedule::{DEFAULT_WEIGHT, ScheduleReply, ScheduleRequest, StoreScore};
use troupe_types::pd::{PdReply, PdRequest, StoreState, StoreView};
use troupe_types::to_millis;

pub(super) type Report = Result<Value, Status>;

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
    let replicas = members::cluster(call).await?.replicas;
    let labels = placement::location_labels(call).await?.join(",");
    Ok(json!({
        "cluster-version": VERSION,
        "replication": { "max-replicas": replicas, "location-labels": labels, "enable-placement-rules": "true" },
    }))
}

/// TiDB checks the engine before it deletes a dropped table's data, and clients read the API version.
pub(super) fn store_config(call: &Call) -> Value {
    let api = call.view().api;
    let version = if api == TikvApi::V2 { 2 } else { 1 };
    let regions = &call.shared().parts.config.regions;
    json!({
        "storage": { "engine": "raft-kv", "api-version": version, "enable-ttl": api != TikvApi::V1Txn },
        // Importers fill each Region to this size, which leaves room before the next split. The default must
        // exceed 192 MiB, as TiKV's does. Otherwise TiDB reuses outdated ranges after it has reached its disk
        // quota, skips rows, and fails its checksum.
        "coprocessor": {
            "region-split-size": format!("{}MiB", mebibytes(regions.split_size.bytes() / 5 * 4)),
            "region-split-keys": regions.split_keys / 2,
        },
        // BR runs eight downloads for each thread.
        "import": { "num-threads": 1 },
        "log-backup": { "enable": false },
    })
}

fn is_reporting(call: &Call, store: &StoreView) -> bool {
    let limit_ms = to_millis(call.shared().parts.config.pd.store_silent_after);
    store.silent_ms.is_some_and(|ms| ms < limit_ms)
}

/// Reports the oldest timestamp that the live Stores have promised to this node. `scope` is empty,
/// `cluster` or a list of Stores. A silent or unknown one gets 0, and clients then ask it directly.
pub(super) async fn resolved_ts(call: &Call, scope: &str) -> Report {
    let ts = call.service().resolved_ts().get();
    let mut report = json!({ "is_real_time": true, "min_resolved_ts": ts });
    if scope.is_empty() {
        return Ok(report);
    }
    let stores = members::cluster(call).await?.stores;
    let of = |it: &StoreView| (it.info.id.get(), if is_reporting(call, it) { ts } else { 0 });
    let mut by_id = BTreeMap::from_iter(stores.iter().map(of));
    if scope != "cluster" {
        let entry = |id: &str| id.parse::<u64>().ok().map(|id| (id, *by_id.get(&id).unwrap_or(&0)));
        by_id = scope.split(',').map(entry).collect::<Option<_>>().ok_or_else(|| {
            Status::invalid_argument("`scope` must be `cluster`, or Store ids separated by commas")
        })?;
    }
    report["stores_min_resolved_ts"] = json!(by_id);
    Ok(report)
}

pub(super) async fn all_members(call: &Call) -> Report {
    let all = Vec::from_iter(members::members(call).await?.into_iter().map(member));
    let header = json!({ "cluster_id": call.shared().parts.cluster });
    Ok(
        json!({ "header": header, "leader": all.first(), "etcd_leader": all.first(), "members": all }),
    )
}

/// A node is healthy while one of its Stores reports to PD.
pub(super) async fn health(call: &Call) -> Report {
    let cluster = members::cluster(call).await?;
    let reporting = cluster.stores.iter().filter(|it| is_reporting(call, it));
    let healthy = BTreeSet::from_iter(reporting.map(|it| it.info.node));
    let all = cluster.nodes.iter().map(|node| {
        let mut entry = member(members::member(call, node));
        entry["health"] = healthy.contains(&node.id).into();
        entry
    });
    Ok(all.collect())
}

async fn all_stores(call: &Call) -> Result<Vec<Value>, Status> {
    let reply = schedule(call, ScheduleRequest::Scores).await?;
    let ScheduleReply::Scores(scores) = reply else {
        return Err(ServiceError::unexpected(&reply).into());
    };
    let views = members::cluster(call).await?.stores;
    let all = members::stores(call).await?.into_iter().filter_map(|meta| {
        let view = views.iter().find(|it| it.info.id.get() == meta.id)?;
        Some(store(call, &meta, view, scores.iter().find(|it| it.store == view.info.id)?))
    });
    Ok(all.collect())
}

/// Lists the Stores in some `states`, which are numbers as in gRPC. By default, removed ones are left out.
pub(super) async fn stores(call: &Call, states: &[&str]) -> Report {
    let states = if states.is_empty() { &["0", "1"] } else { states };
    let state = |text: &&str| text.parse::<u8>().ok().filter(|state| *state <= 2);
    let states: Vec<_> = states.iter().map(state).collect::<Option<_>>().ok_or_else(|| {
        Status::invalid_argument("`state` must be 0 (Up), 1 (Offline) or 2 (Tombstone)")
    })?;
    let mut all = all_stores(call).await?;
    all.retain(|it| states.iter().any(|state| it["store"]["state"] == *state));
    Ok(json!({ "count": all.len(), "stores": all }))
}

pub(super) async fn one_store(call: &Call, id: u64) -> Report {
    let found = all_stores(call).await?.into_iter().find(|it| it["store"]["id"] == id);
    found.ok_or_else(|| Status::not_found(format!("there is no Store {id}")))
}

fn member(member: Member) -> Value {
    json!({ "name": member.name, "member_id": member.member_id, "client_urls": member.client_urls, "peer_urls": member.peer_urls })
}

fn store(call: &Call, store: &Store, view: &StoreView, score: &StoreScore) -> Value {
    let labels =
        Vec::from_iter(store.labels.iter().map(|it| json!({ "key": it.key, "value": it.value })));
    let state = match view.info.state {
        StoreState::Up if score.is_down => "Down",
        StoreState::Up if view.silent_ms.is_some() && !is_reporting(call, view) => "Disconnected",
        _ => store.state().as_str_name(),
    };
    let heard_at = view.silent_ms.map(|ago| {
        let at = Duration::from_millis(call.service().cluster_time().get().saturating_sub(ago));
        humantime::format_rfc3339_seconds(UNIX_EPOCH + at).to_string()
    });
    let size = |bytes: u64| format!("{:.2}GiB", bytes as f64 / f64::from(1 << 30));
    let weight = |it: u32| f64::from(it) / f64::from(DEFAULT_WEIGHT);
    let status = json!({
        "capacity": size(view.stats.capacity_bytes), "available": size(view.stats.available_bytes),
        "leader_count": view.stats.leaders, "leader_weight": weight(score.tuning.leader_weight),
        "leader_score": score.leader_score as f64 / 100.0,
        "region_count": view.stats.regions, "region_weight": weight(score.tuning.region_weight),
        "region_score": score.region_score, "region_size": mebibytes(score.bytes),
        "last_heartbeat_ts": heard_at,
    });
    json!({ "status": status, "store": {
        "id": store.id, "address": store.address, "status_address": store.status_address,
        "labels": labels, "version": store.version, "state": store.state, "state_name": state,
    } })
}

pub(super) fn keyspace(it: KeyspaceMeta) -> Value {
    json!({
        "id": it.id, "name": it.name, "state": it.state().as_str_name(), "config": it.config,
        "created_at": it.created_at, "state_changed_at": it.state_changed_at,
    })
}
