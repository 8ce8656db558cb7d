//! The JSON about the cluster that PD's HTTP paths return, with the fields that Troupe has a value for.
use super::region_reports::mebibytes;
use super::stores::is_reporting;
use super::{members, processes};
use crate::call::Call;
use crate::proto::keyspacepb::KeyspaceMeta;
use crate::proto::pdpb::Member;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_config::TikvApi;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::{PdReply, PdRequest, StoreView};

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

pub(super) fn date(unix_ms: u64) -> String {
    // The year 9999 is the last that can be shown.
    let since_epoch = Duration::from_secs((unix_ms / 1000).min(253_402_300_799));
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since_epoch).to_string()
}

/// Formats a duration as Go does, which knows no days.
pub(super) fn go_duration(duration: Duration) -> String {
    let minutes = duration.as_secs() / 60;
    let seconds = (duration.as_millis() % 60_000) as f64 / 1000.0;
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{seconds}s"),
        (0, minutes) => format!("{minutes}m{seconds}s"),
        (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

pub(super) async fn cluster(call: &Call) -> Report {
    let view = members::cluster(call).await?;
    Ok(json!({ "id": view.cluster, "max_peer_count": view.replicas }))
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
        "log-backup": { "enable": api == TikvApi::V1Txn },
    })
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

pub(super) async fn health(call: &Call) -> Report {
    let cluster = members::cluster(call).await?;
    let healthy = processes::running_nodes(call, &cluster).await;
    let all = cluster.nodes.iter().map(|node| {
        let mut entry = member(members::member(call, node));
        entry["health"] = healthy.contains(&node.id).into();
        entry
    });
    Ok(all.collect())
}

fn member(member: Member) -> Value {
    json!({ "name": member.name, "member_id": member.member_id, "client_urls": member.client_urls, "peer_urls": member.peer_urls })
}

pub(super) fn keyspace(it: KeyspaceMeta) -> Value {
    json!({
        "id": it.id, "name": it.name, "state": it.state().as_str_name(), "config": it.config,
        "created_at": it.created_at, "state_changed_at": it.state_changed_at,
    })
}
