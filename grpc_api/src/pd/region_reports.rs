//! The JSON about Regions that PD's HTTP paths return. Sizes are in MiB.
use super::regions::{self, Lookup};
use super::reports::{Report, schedule};
use super::request::invalid;
use crate::call::Call;
use crate::proto::metapb::{Peer, PeerRole, Region};
use crate::view;
use bytes::Bytes;
use prost::Message;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::RegionRoute;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::range_change::RegionLoad;
use troupe_types::{Code, PeerId};

const HOT_REGIONS: u32 = 100;
const DEFAULT_TOP_REGIONS: usize = 16;
/// Estimated memory for a Region as JSON, apart from its keys.
const REGION_BYTES: u64 = 6 << 10;

pub(super) fn mebibytes(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

fn peer(peer: &Peer) -> Value {
    json!({
        "id": peer.id, "store_id": peer.store_id, "role_name": peer.role().as_str_name(),
        "is_learner": peer.role() == PeerRole::Learner,
    })
}

fn region(region: &Region, route: &RegionRoute) -> Value {
    let among = |ids: &[PeerId]| {
        Vec::from_iter(region.peers.iter().filter(|it| ids.contains(&PeerId(it.id))).map(peer))
    };
    json!({
        "id": region.id,
        "start_key": hex::encode_upper(&region.start_key),
        "end_key": hex::encode_upper(&region.end_key),
        "epoch": region.region_epoch.map(|it| json!({ "conf_ver": it.conf_ver, "version": it.version })),
        "peers": Vec::from_iter(region.peers.iter().map(peer)),
        "leader": route.leader.map(|it| peer(&view::peer(it))),
        "down_peers": Vec::from_iter(among(&route.down).iter().map(|it| json!({ "peer": it }))),
        "pending_peers": among(&route.pending),
        "approximate_size": mebibytes(route.approximate_bytes),
        "approximate_keys": route.approximate_keys,
        "read_query": route.load.reads,
        "write_query": route.load.writes,
    })
}

pub(super) async fn one(call: &Call, lookup: Lookup) -> Report {
    let found = lookup.run(call).await?.map(|(it, route)| region(&it, &route));
    found.ok_or_else(no_region)
}

fn no_region() -> Status {
    Status::not_found("there is no such Region")
}

fn counted(regions: Vec<Value>) -> Value {
    Value::from_iter([("count", Value::from(regions.len())), ("regions", regions.into())])
}

/// Lists the Regions before and after one. At either end of the keys, there is only one.
pub(super) async fn siblings(call: &Call, id: u64) -> Report {
    let found = Lookup::Id(id).run(call).await?;
    let (Region { start_key, end_key, .. }, _) = found.ok_or_else(no_region)?;
    let left = Lookup::Before(start_key).run(call).await?;
    let right = if end_key.is_empty() { None } else { Lookup::Key(end_key).run(call).await? };
    Ok(counted(left.iter().chain(&right).map(|(it, route)| region(it, route)).collect()))
}

/// Lists the Regions with the highest `figure`.
pub(super) async fn top(
    call: &Call,
    limit: Option<usize>,
    figure: fn(&RegionRoute) -> u64,
) -> Report {
    let limit = limit.unwrap_or(DEFAULT_TOP_REGIONS);
    if limit > regions::MAX_REGIONS {
        return Err(invalid(format!("`limit` must be at most {}", regions::MAX_REGIONS)));
    }
    let (mut best, mut bytes) = (BTreeMap::new(), 0);
    let memory = |it: &Region| REGION_BYTES + 4 * it.encoded_len() as u64;
    let mut add = |found: Region, route: &RegionRoute| {
        bytes += memory(&found);
        best.insert((Reverse(figure(route)), found.id), (found, route.clone()));
        if best.len() > limit {
            bytes -= best.pop_last().map_or(0, |(_, (it, _))| memory(&it));
        }
        call.options.memory.grow(bytes).map_err(|full| ServiceError::new(Code::ServerBusy, full))
    };
    regions::walk(call, (Bytes::new(), &Bytes::new()), usize::MAX, &mut add).await?;
    Ok(counted(best.values().map(|(it, route)| region(it, route)).collect()))
}

pub(super) async fn all(call: &Call, is_wanted: &dyn Fn(&RegionRoute) -> bool) -> Report {
    list(call, (Bytes::new(), &Bytes::new()), None, is_wanted).await
}

/// Lists the wanted ones among the first `limit` Regions between two bounds. TiDB
/// takes a list without a limit for complete, so that one fails if memory or time runs out.
pub(super) async fn list(
    call: &Call,
    bounds: (Bytes, &Bytes),
    limit: Option<usize>,
    is_wanted: &dyn Fn(&RegionRoute) -> bool,
) -> Report {
    let (mut all, mut bytes) = (Vec::new(), 0);
    let mut add = |found: Region, route: &RegionRoute| {
        if is_wanted(route) {
            bytes += REGION_BYTES + 2 * found.encoded_len() as u64;
            call.options.memory.grow(bytes).map_err(|full| {
                let detail = format!("{full}; page through /pd/api/v1/regions/key with a `limit`");
                ServiceError::new(Code::ServerBusy, detail)
            })?;
            all.push(region(&found, route));
        }
        Ok(())
    };
    regions::walk(call, bounds, limit.unwrap_or(usize::MAX), &mut add).await?;
    Ok(counted(all))
}

#[derive(Default)]
struct StoreTotals {
    leaders: u64,
    peers: u64,
    bytes: u64,
    keys: u64,
    reads: u64,
    writes: u64,
}

pub(super) async fn totals(call: &Call, start: Bytes, end: &Bytes) -> Report {
    let (mut count, mut empty, mut bytes, mut keys) = (0_u64, 0_u64, 0_u64, 0_u64);
    let mut stores = BTreeMap::<u64, StoreTotals>::new();
    let mut add = |found: Region, route: &RegionRoute| {
        // The tail of the last raw Region is the same Region again.
        if found.id != route.region.id.get() {
            return Ok(());
        }
        count += 1;
        empty += u64::from(route.approximate_keys == 0);
        bytes += route.approximate_bytes;
        keys += route.approximate_keys;
        for peer in &route.region.peers {
            let store = stores.entry(peer.store.get()).or_default();
            store.peers += 1;
            store.bytes += route.approximate_bytes;
            store.keys += route.approximate_keys;
            store.writes += route.load.writes;
            if route.leader.is_some_and(|it| it.id == peer.id) {
                store.leaders += 1;
                store.reads += route.load.reads;
            }
        }
        Ok(())
    };
    regions::walk(call, (start, end), usize::MAX, &mut add).await?;
    let by_store = |figure: fn(&StoreTotals) -> u64| {
        Value::from_iter(stores.iter().map(|(id, it)| (id.to_string(), figure(it))))
    };
    Ok(json!({
        "count": count, "empty_count": empty, "storage_size": mebibytes(bytes), "storage_keys": keys,
        "store_leader_count": by_store(|it| it.leaders), "store_peer_count": by_store(|it| it.peers),
        "store_peer_size": by_store(|it| mebibytes(it.bytes)), "store_peer_keys": by_store(|it| it.keys),
        "store_leader_read_query": by_store(|it| it.reads), "store_write_query": by_store(|it| it.writes),
        "store_engine": Value::from_iter(stores.keys().map(|id| (id.to_string(), "tikv"))),
    }))
}

/// Returns the reads and writes that each Store serves in a second.
pub(super) async fn store_rates(call: &Call) -> Report {
    let totals = totals(call, Bytes::new(), &Bytes::new()).await?;
    Ok(json!({
        "query-read-rate": totals["store_leader_read_query"], "query-write-rate": totals["store_write_query"],
    }))
}

/// Lists the busiest Regions by their leader's Store, for some `stores` or all. `rate` selects reads or writes.
pub(super) async fn hot(call: &Call, stores: &[u64], rate: fn(&RegionLoad) -> u64) -> Report {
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
    by_store.retain(|store, _| stores.is_empty() || stores.contains(store));
    let stores = by_store.into_iter().map(|(store, regions)| {
        (store.to_string(), json!({ "regions_count": regions.len(), "statistics": regions }))
    });
    Ok(json!({ "as_leader": Value::from_iter(stores), "as_peer": {} }))
}
