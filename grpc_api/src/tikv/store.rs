//! The methods that are not about the data of one Region.
use super::context::{RegionCall, check_api, clamp, invalid, with_api_of};
use super::failure::{Failure, wait_entry};
use super::{Access, Request, Response, fail};
use crate::call::Call;
use crate::exchange::Exchange;
use crate::gateway::unimplemented;
use crate::pd;
use crate::proto::deadlock::WaitForEntry;
use crate::proto::kvrpcpb::*;
use crate::proto::tikvpb::BatchCommandsEmptyResponse;
use crate::proto::{errorpb, metapb};
use crate::view::Space;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::Code;
use troupe_types::key::RAW_PREFIX;

pub(super) async fn serve(method: &str, exchange: &mut Exchange) -> Result<(), Status> {
    match method {
        "SplitRegion" => {
            let (request, memory) = exchange.request().await?;
            let response = split(exchange.client.begin(Some(memory))?, request).await;
            exchange.send(&response.or_else(Failure::into_response)?).await
        }
        "UnsafeDestroyRange" => exchange.unary(destroy_range).await,
        "GetLockWaitInfo" => exchange.unary(lock_waits).await,
        "GetStoreSafeTS" => exchange.unary(safe_ts).await,
        // This is only a hint.
        "BroadcastTxnStatus" => exchange.unary(async |_, Ignored {}| Ok(Ignored {})).await,
        _ => Err(unimplemented()),
    }
}

/// Answers the requests in a batch that need no work.
pub(super) fn answer(request: Request) -> Result<Response, Status> {
    let failure = Failure::from(ServiceError::new(Code::NotSupported, unimplemented().message()));
    Ok(match request {
        Request::Empty(it) => Response::Empty(BatchCommandsEmptyResponse { test_id: it.test_id }),
        // The stream fills this in when it sends it.
        Request::GetHealthFeedback(_) => Response::GetHealthFeedback(Default::default()),
        Request::BroadcastTxnStatus(it) => Response::BroadcastTxnStatus(it),
        Request::Gc(_) => Response::Gc(failure.into_response()?),
        Request::Import(_) => Response::Import(failure.into_response()?),
        Request::RawCoprocessor(_) => Response::RawCoprocessor(failure.into_response()?),
        _ => return Err(unimplemented()),
    })
}

async fn split(call: Call, request: SplitRegionRequest) -> Result<SplitRegionResponse, Failure> {
    let SplitRegionRequest { context, split_key, mut split_keys } = request;
    if !split_key.is_empty() {
        split_keys = vec![split_key];
    }
    let is_raw = split_keys
        .first()
        .is_some_and(|key| call.view().stored(key.clone()).first() == Some(&RAW_PREFIX));
    let context = with_api_of(call.view(), context.unwrap_or_default());
    let call = RegionCall::enter(
        call,
        context,
        (if is_raw { Space::Raw } else { Space::Txn }, Access::Write),
    )
    .await?;
    let failed = |error| fail(&call, error);
    call.client.check_admin().map_err(failed)?;
    let keys = call.distinct_keys(split_keys).map_err(failed)?;
    let bounds = Vec::from_iter(keys.iter().map(|key| call.view().shown_bound(key.clone())));

    // This node's route can be as old as the client's, which would count earlier splits as its own.
    let current_regions = regions_in(&call).await.map_err(failed)?;
    if current_regions.len() > 1 {
        return Err(Failure::Region(Box::new(errorpb::Error {
            message: format!("Region {} has already split", call.context.region_id),
            epoch_not_match: Some(errorpb::EpochNotMatch { current_regions }),
            ..Default::default()
        })));
    }
    pd::split(&call, keys).await.map_err(failed)?;

    // Clients pair each part but the last with a key, so the parts of a concurrent split are left out.
    let mut regions = regions_in(&call).await.map_err(failed)?;
    let parent = regions.iter().find(|it| it.id == call.context.region_id).cloned();
    regions.retain(|it| {
        (!it.end_key.is_empty() && bounds.binary_search(&it.end_key).is_ok())
            || bounds.last() == Some(&it.start_key)
    });
    // Lightning and BR crash unless one part has the parent's id.
    if let Some(parent) = parent.filter(|it| !regions.contains(it)) {
        regions.pop();
        regions.push(parent);
    }
    Ok(SplitRegionResponse { regions, region_error: None })
}

/// Asks PD for the Regions that now cover the range of the client's route.
async fn regions_in(call: &RegionCall) -> Result<Vec<metapb::Region>, ServiceError> {
    let [start, end] =
        [&call.region.start, &call.region.end].map(|key| call.view().shown_bound(key.clone()));
    let found = pd::scan_regions(call, start, &end, 0).await?;
    Ok(found.into_iter().filter_map(|it| it.region).collect())
}

/// Unlike in TiKV, this goes through Raft, so one call clears all replicas alike.
async fn destroy_range(
    call: &Call,
    request: UnsafeDestroyRangeRequest,
) -> Result<UnsafeDestroyRangeResponse, Status> {
    call.administer()?;
    let context = request.context.unwrap_or_default();
    call.check_cluster(context.cluster_id).map_err(Status::failed_precondition)?;
    let part_in = |space| clamp(call, request.start_key.clone(), request.end_key.clone(), &space);
    let txn = part_in(check_api(call, &context, Space::Txn)?)?;
    let raw = call.view().keys(Space::Raw).map_or(Ok(None), part_in)?;
    if txn.is_some() && raw.is_some() {
        return Err(invalid("destroy raw and transactional keys in separate calls").into());
    }
    if let Some(range) = txn.or(raw) {
        super::write::drop_range(call, range).await?;
    }
    Ok(Default::default())
}

/// A client asks for stale reads up to this timestamp, and goes to the leader if one is refused.
async fn safe_ts(call: &Call, _: Ignored) -> Result<StoreSafeTsResponse, Status> {
    Ok(StoreSafeTsResponse { safe_ts: call.service().resolved_ts().get() })
}

/// Clients ask every Store, so each node reports only its own waits.
async fn lock_waits(call: &Call, _: Ignored) -> Result<GetLockWaitInfoResponse, Status> {
    call.client.check_admin()?;
    let (mut waits, _) = call.service().lock_waits(&call.options).await?;
    let (stores, keys) = (pd::cluster(call).await?.stores, call.view().keys(Space::Txn));
    let own = Vec::from_iter(
        stores.iter().filter(|it| it.info.node == call.shared().parts.node).map(|it| it.info.id),
    );
    waits.retain(|wait| {
        own.contains(&wait.store) && keys.as_ref().is_some_and(|keys| keys.contains(&wait.edge.key))
    });
    let edges = Vec::from_iter(waits.iter().map(|it| it.edge.clone()));
    let tags = call.service().wait_tags(&edges, &call.options).await;
    let entries = waits.into_iter().zip(tags).map(|(wait, resource_group_tag)| WaitForEntry {
        resource_group_tag,
        wait_time: wait.waited_ms,
        ..wait_entry(wait.edge, call.view())
    });
    Ok(GetLockWaitInfoResponse { entries: entries.collect() })
}
