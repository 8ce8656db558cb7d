//! Nodes, Stores, ids and timestamps.
use super::{VERSION, processes, refusal};
use crate::call::Call;
use crate::proto::metapb;
use crate::proto::pdpb::*;
use futures::future::join;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::{ClusterView, MAX_TIMESTAMPS, NodeInfo, PdReply, PdRequest, StoreState};
use troupe_types::{Moment, NodeId, to_millis};

/// Minimum interval between large batches of timestamps, so that they cannot push the oracle ahead of its clock.
const LARGE_BATCH_INTERVAL: Duration = Duration::from_millis(5);
const STORES_MAX_AGE: Duration = Duration::from_secs(1);
/// Clients connect to every member.
const MAX_MEMBERS: usize = 9;

pub(crate) async fn cluster(call: &Call) -> Result<ClusterView, ServiceError> {
    match call.pd(PdRequest::Cluster).await? {
        PdReply::Cluster(view) => Ok(*view),
        other => Err(ServiceError::unexpected(&other)),
    }
}

pub(super) fn name(node: NodeId) -> String {
    format!("node-{node}")
}

pub(super) fn member(call: &Call, node: &NodeInfo) -> Member {
    let urls = vec![format!(
        "{}://{}",
        if call.shared().parts.has_tls { "https" } else { "http" },
        call.client.address_of(&node.grpc_address)
    )];
    Member {
        name: name(node.id),
        member_id: node.id.get(),
        peer_urls: urls.clone(),
        client_urls: urls,
    }
}

/// Returns the nodes that clients should use as PD, starting with its leader.
pub(crate) async fn members(call: &Call) -> Result<Vec<Member>, Status> {
    let ClusterView { mut nodes, pd_leader, .. } = cluster(call).await?;
    nodes.sort_by_key(|node| node.id != pd_leader);
    Ok(nodes.iter().take(MAX_MEMBERS).map(|node| member(call, node)).collect())
}

pub(super) async fn list(call: &Call, _: PlainRequest) -> Result<GetMembersResponse, Status> {
    let members = members(call).await?;
    let leader = members.first().cloned();
    Ok(GetMembersResponse { header: None, members, etcd_leader: leader.clone(), leader })
}

pub(super) async fn service_modes(
    _: &Call,
    _: PlainRequest,
) -> Result<GetClusterInfoResponse, Status> {
    Ok(GetClusterInfoResponse { header: None, service_modes: vec![ServiceMode::PdSvcMode.into()] })
}

pub(super) async fn is_bootstrapped(
    call: &Call,
    _: PlainRequest,
) -> Result<IsBootstrappedResponse, Status> {
    Ok(IsBootstrappedResponse { header: None, bootstrapped: cluster(call).await?.bootstrapped })
}

pub(super) async fn cluster_config(
    call: &Call,
    _: PlainRequest,
) -> Result<GetClusterConfigResponse, Status> {
    let view = cluster(call).await?;
    Ok(GetClusterConfigResponse {
        header: None,
        cluster: Some(metapb::Cluster { id: view.cluster.get(), max_peer_count: view.replicas }),
    })
}

pub(super) async fn stores(call: &Call, view: &ClusterView) -> Vec<metapb::Store> {
    let (start_times, killed) =
        join(processes::start_times(call, view), processes::killed_nodes(call, view)).await;
    let all = stores_at_grpc_ports(call, view, &start_times, &killed);
    all.into_iter().map(|it| at_callers_port(call, it)).collect()
}

fn at_callers_port(call: &Call, store: metapb::Store) -> metapb::Store {
    let address = call.client.address_of(&store.address);
    let status_address =
        if store.status_address.is_empty() { String::new() } else { address.clone() };
    metapb::Store { status_address, address, ..store }
}

fn stores_at_grpc_ports(
    call: &Call,
    view: &ClusterView,
    start_times: &BTreeMap<NodeId, u64>,
    killed: &BTreeSet<NodeId>,
) -> Vec<metapb::Store> {
    let nodes = BTreeMap::from_iter(view.nodes.iter().map(|node| (node.id, node)));
    let silent_after_ms = to_millis(call.shared().parts.config.pd.store_silent_after);
    let stores = view.stores.iter().cloned().filter_map(|store| {
        let (state, node_state) = match store.info.state {
            StoreState::Up => (metapb::StoreState::Up, metapb::NodeState::Serving),
            StoreState::Leaving => (metapb::StoreState::Offline, metapb::NodeState::Removing),
            StoreState::Removed => (metapb::StoreState::Tombstone, metapb::NodeState::Removed),
        };
        let address = &nodes.get(&store.info.node)?.grpc_address;
        // BR skips a Store that has been silent for long, but takes 0 for a live one.
        let now_ms = call.service().cluster_time().get();
        let heard_at_ms = store.silent_ms.map_or(1, |ago| now_ms.saturating_sub(ago));
        // A restore ends with one call to each Store that has a status address, and fails if that does.
        let is_gone = killed.contains(&store.info.node)
            || store.silent_ms.is_some_and(|ms| ms >= silent_after_ms);
        let status_address = if is_gone { String::new() } else { address.clone() };
        Some(metapb::Store {
            id: store.info.id.get(),
            address: address.clone(),
            status_address,
            state: state.into(),
            node_state: node_state.into(),
            labels: store
                .info
                .labels
                .into_iter()
                .map(|(key, value)| metapb::StoreLabel { key, value })
                .collect(),
            version: VERSION.to_owned(),
            start_timestamp: start_times.get(&store.info.node).map_or(0, |it| it.cast_signed()),
            last_heartbeat: heard_at_ms.saturating_mul(1_000_000).cast_signed(),
        })
    });
    stores.collect()
}

pub(super) async fn all_stores(
    call: &Call,
    _: PlainRequest,
) -> Result<GetAllStoresResponse, Status> {
    Ok(GetAllStoresResponse { header: None, stores: stores(call, &cluster(call).await?).await })
}

pub(super) async fn store(
    call: &Call,
    request: GetStoreRequest,
) -> Result<GetStoreResponse, Status> {
    // A new client asks for each Store in turn, and PD can only list them all.
    let (recent, now) = (&call.shared().pd.recent_stores, call.shared().env().now());
    let find = |(at, all): &(Moment, Vec<metapb::Store>)| {
        all.iter().find(|it| it.id == request.store_id && now.since(*at) < STORES_MAX_AGE).cloned()
    };
    let mut store = find(&recent.lock());
    if store.is_none() {
        // Requests wait for this answer, so it asks no other node.
        let view = cluster(call).await?;
        let fresh = (now, stores_at_grpc_ports(call, &view, &BTreeMap::new(), &BTreeSet::new()));
        store = find(&fresh);
        *recent.lock() = fresh;
    }
    let store = store.map(|it| at_callers_port(call, it));
    // Clients match this text.
    let missing =
        refusal(ErrorType::Unknown, format!("invalid store ID {}, not found", request.store_id));
    Ok(GetStoreResponse { header: missing.filter(|_| store.is_none()), store })
}

pub(super) async fn allocate_ids(
    call: &Call,
    request: AllocIdRequest,
) -> Result<AllocIdResponse, Status> {
    call.administer()?;
    match call.pd(PdRequest::AllocateIds { count: request.count.max(1) }).await? {
        PdReply::Ids { first, count } => {
            Ok(AllocIdResponse { header: None, id: first + u64::from(count) - 1, count })
        }
        other => Err(ServiceError::unexpected(&other).into()),
    }
}

pub(super) async fn timestamps(call: &Call, request: TsoRequest) -> Result<TsoResponse, Status> {
    if request.count > MAX_TIMESTAMPS {
        let _turn = call.shared().pd.large_timestamp_batches.lock().await;
        call.shared().env().spawner.sleep(LARGE_BATCH_INTERVAL).await;
    }
    match call.pd(PdRequest::Timestamps { count: request.count }).await? {
        PdReply::Timestamps { last, count } => {
            let last = Timestamp {
                physical: last.physical_ms().cast_signed(),
                logical: last.logical().cast_signed(),
            };
            Ok(TsoResponse { header: None, count, timestamp: Some(last) })
        }
        other => Err(ServiceError::unexpected(&other).into()),
    }
}

pub(super) async fn min_timestamp(
    call: &Call,
    _: PlainRequest,
) -> Result<GetMinTsResponse, Status> {
    Ok(GetMinTsResponse {
        header: None,
        timestamp: timestamps(call, TsoRequest { header: None, count: 1 }).await?.timestamp,
    })
}
