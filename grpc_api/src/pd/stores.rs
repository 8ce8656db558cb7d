//! Shows and changes Stores for PD's HTTP API.
//!
//! PD turns a deleted Store into a *tombstone* once it is empty, and forgets tombstones on request.
//! Here, deleting is draining, a drained Store shows as a tombstone, and forgetting it is removing it.
use super::members;
use super::region_reports::mebibytes;
use super::reports::{Report, date, go_duration, schedule};
use super::request::invalid;
use crate::call::Call;
use crate::proto::metapb;
use regex::RegexBuilder;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::schedule::{DEFAULT_WEIGHT, ScheduleReply, ScheduleRequest, StoreScore};
use troupe_types::pd::{PdRequest, StoreState, StoreStats, StoreView};
use troupe_types::version::Feature;
use troupe_types::{StoreId, to_millis};

const STATE_NAMES: [&str; 5] = ["Up", "Disconnected", "Down", "Offline", "Tombstone"];
const MAX_COMPILED_PATTERN_BYTES: usize = 256 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Weights {
    leader: f64,
    region: f64,
}

pub(super) fn is_reporting(call: &Call, store: &StoreView) -> bool {
    let limit_ms = to_millis(call.shared().parts.config.pd.store_silent_after);
    store.silent_ms.is_some_and(|ms| ms < limit_ms)
}

pub(super) fn has_gone_silent(call: &Call, store: &StoreView) -> bool {
    store.silent_ms.is_some() && !is_reporting(call, store)
}

/// While a new leader of PD still waits for a Store's first report, that Store only seems empty.
fn is_tombstone(call: &Call, store: &StoreView) -> bool {
    let is_counted = store.stats != StoreStats::default() || has_gone_silent(call, store);
    store.info.state == StoreState::Leaving && store.stats.regions == 0 && is_counted
}

pub(super) fn no_store(id: u64) -> Status {
    Status::not_found(format!("there is no Store {id}"))
}

pub(super) async fn scores(call: &Call) -> Result<Vec<StoreScore>, Status> {
    match schedule(call, ScheduleRequest::Scores).await? {
        ScheduleReply::Scores(scores) => Ok(scores),
        other => Err(ServiceError::unexpected(&other).into()),
    }
}

fn describe(call: &Call, store: &metapb::Store, view: &StoreView, score: &StoreScore) -> Value {
    let labels =
        Vec::from_iter(store.labels.iter().map(|it| json!({ "key": it.key, "value": it.value })));
    let state =
        if is_tombstone(call, view) { metapb::StoreState::Tombstone } else { store.state() };
    let state_name = match view.info.state {
        StoreState::Up if score.is_down => "Down",
        StoreState::Up if has_gone_silent(call, view) => "Disconnected",
        // It died before this leader of PD began.
        StoreState::Up if view.silent_ms.is_none() && store.status_address.is_empty() => {
            "Disconnected"
        }
        _ => state.as_str_name(),
    };
    let heard_ms =
        view.silent_ms.map(|ago| call.service().cluster_time().get().saturating_sub(ago));
    let start_ms = Some(store.start_timestamp.cast_unsigned() * 1000).filter(|it| *it > 0);
    let uptime = heard_ms.zip(start_ms).map(|(heard, start)| heard.saturating_sub(start) / 1000);
    let size = |bytes: u64| format!("{:.2}GiB", bytes as f64 / f64::from(1 << 30));
    let weight = |it: u32| f64::from(it) / f64::from(DEFAULT_WEIGHT);
    let status = json!({
        "capacity": size(view.stats.capacity_bytes), "available": size(view.stats.available_bytes),
        "used_size": size(score.bytes),
        "leader_count": view.stats.leaders, "leader_weight": weight(score.tuning.leader_weight),
        "leader_score": score.leader_score as f64 / 100.0,
        "region_count": view.stats.regions, "region_weight": weight(score.tuning.region_weight),
        "region_score": score.region_score, "region_size": mebibytes(score.bytes),
        "slow_score": score.health.slow_score,
        "start_ts": start_ms.map(date), "last_heartbeat_ts": heard_ms.map(date),
        "uptime": uptime.map(Duration::from_secs).map(go_duration),
    });
    json!({ "status": status, "store": {
        "id": store.id, "address": store.address, "status_address": store.status_address,
        "labels": labels, "version": store.version, "state": state as i32, "state_name": state_name,
        "start_timestamp": store.start_timestamp, "last_heartbeat": store.last_heartbeat,
    } })
}

/// Lists the Stores for whose field `store` the test holds.
async fn list(call: &Call, is_wanted: &dyn Fn(&Value) -> bool) -> Report {
    let (scores, cluster) = (scores(call).await?, members::cluster(call).await?);
    let all = members::stores(call, &cluster).await.into_iter().filter_map(|meta| {
        let view = cluster.stores.iter().find(|it| it.info.id.get() == meta.id)?;
        Some(describe(call, &meta, view, scores.iter().find(|it| it.store == view.info.id)?))
    });
    let all = Vec::from_iter(all.filter(|it| is_wanted(&it["store"])));
    Ok(json!({ "count": all.len(), "stores": all }))
}

/// The `states` are numbers as in gRPC. By default, tombstones are left out.
pub(super) async fn in_states(call: &Call, states: &[u8]) -> Report {
    if states.iter().any(|it| *it > 2) {
        return Err(invalid("`state` must be 0 (Up), 1 (Offline) or 2 (Tombstone)"));
    }
    let states = if states.is_empty() { &[0, 1] } else { states };
    list(call, &|it| states.iter().any(|state| it["state"] == *state)).await
}

pub(super) async fn with_state_names(call: &Call, names: &[String]) -> Report {
    let known = |name: &String| STATE_NAMES.into_iter().find(|it| it.eq_ignore_ascii_case(name));
    let names: BTreeSet<_> = (names.iter().map(known).collect::<Option<_>>())
        .ok_or_else(|| invalid(format!("`state` must be one of {}", STATE_NAMES.join(", "))))?;
    list(call, &|it| names.is_empty() || names.iter().any(|name| it["state_name"] == *name)).await
}

pub(super) async fn one(call: &Call, id: u64) -> Report {
    let mut found = list(call, &|it| it["id"] == id).await?;
    found["stores"].get_mut(0).map(Value::take).ok_or_else(|| no_store(id))
}

/// Lists the Stores that have a label whose `name` and `value` match these regular expressions.
pub(super) async fn with_label(call: &Call, name: &str, value: &str) -> Report {
    let compile = |pattern| {
        let mut builder = RegexBuilder::new(pattern);
        let built = builder.case_insensitive(true).size_limit(MAX_COMPILED_PATTERN_BYTES).build();
        built
            .map_err(|error| invalid(format!("a pattern is not valid: {:.300}", error.to_string())))
    };
    let patterns = [("key", compile(name)?), ("value", compile(value)?)];
    let matches = |label: &Value| {
        patterns.iter().all(|(field, it)| it.is_match(label[field].as_str().unwrap_or_default()))
    };
    list(call, &|it| it["labels"].as_array().into_iter().flatten().any(matches)).await
}

pub(super) async fn labels(call: &Call) -> Report {
    let stores = members::cluster(call).await?.stores;
    let labels = BTreeSet::from_iter(stores.into_iter().flat_map(|it| it.info.labels));
    Ok(labels.into_iter().map(|(key, value)| json!({ "key": key, "value": value })).collect())
}

/// Checks that the client may change the Store, and returns it.
async fn to_change(call: &Call, id: u64) -> Result<StoreView, Status> {
    call.administer()?;
    let stores = members::cluster(call).await?.stores;
    stores.into_iter().find(|it| it.info.id.get() == id).ok_or_else(|| no_store(id))
}

pub(super) async fn set_state(call: &Call, id: u64, state: &str) -> Result<(), Status> {
    let store = to_change(call, id).await?.info.id;
    let request = match &*state.to_ascii_lowercase() {
        "up" => PdRequest::UndrainStore { store },
        "offline" => PdRequest::DrainStore { store },
        _ => return Err(invalid("`state` must be `Up` or `Offline`")),
    };
    Ok(call.pd(request).await.map(drop)?)
}

pub(super) async fn remove_tombstones(call: &Call) -> Result<(), Status> {
    call.administer()?;
    let stores = members::cluster(call).await?.stores;
    for tombstone in stores.iter().filter(|it| is_tombstone(call, it)) {
        call.pd(PdRequest::RemoveStore { store: tombstone.info.id }).await?;
    }
    Ok(())
}

pub(super) async fn set_weights(call: &Call, id: u64, weights: Weights) -> Result<(), Status> {
    let store = to_change(call, id).await?.info.id;
    let hundredths = |weight: f64| match (weight * f64::from(DEFAULT_WEIGHT)).round() {
        // Rounding must not start an eviction.
        rounded if rounded >= 1.0 || weight == 0.0 => Ok(Some(rounded as u32)),
        _ => Err(invalid("a weight must be 0, or at least 0.01")),
    };
    let (leader_weight, region_weight) = (hundredths(weights.leader)?, hundredths(weights.region)?);
    let request =
        ScheduleRequest::TuneStore { store, region_weight, leader_weight, snapshots: None };
    schedule(call, request).await.map(drop)
}

async fn change_labels(
    call: &Call,
    store: StoreId,
    changes: BTreeMap<String, Option<String>>,
) -> Result<(), Status> {
    if !call.service().cluster_version().allows(Feature::Labels) {
        return Err(invalid("labels can be changed once all nodes have been upgraded"));
    }
    schedule(call, ScheduleRequest::LabelNode { store, changes }).await.map(drop)
}

/// An empty value removes its label, as in PD.
pub(super) async fn set_labels(
    call: &Call,
    id: u64,
    labels: BTreeMap<String, String>,
    removes_others: bool,
) -> Result<(), Status> {
    let store = to_change(call, id).await?.info;
    let old = store.labels.into_iter().filter(|_| removes_others).map(|(name, _)| (name, None));
    let new = labels.into_iter().map(|(name, it)| (name, Some(it).filter(|it| !it.is_empty())));
    change_labels(call, store.id, old.chain(new).collect()).await
}

pub(super) async fn remove_label(call: &Call, id: u64, name: String) -> Result<(), Status> {
    let store = to_change(call, id).await?.info;
    if store.labels.iter().all(|(label, _)| *label != name) {
        return Err(invalid(format!("Store {id} has no label {name:.100}")));
    }
    change_labels(call, store.id, [(name, None)].into()).await
}
