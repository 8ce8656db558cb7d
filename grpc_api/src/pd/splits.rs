//! Splits and scattering.
use super::refusal;
use super::regions::{route_by_id, route_of};
use crate::call::Call;
use crate::proto::pdpb::*;
use crate::view::{self, Space};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::access::Level;
use troupe_types::pd::schedule::{
    OperatorFilter, Origin, ScheduleReply, ScheduleRequest, Scheduler,
};
use troupe_types::pd::{OperatorRequest, OperatorState, PdReply, PdRequest};
use troupe_types::range_change::{MAX_SPLIT_KEYS, SplitCause};
use troupe_types::range_set::RangeSet;
use troupe_types::version::Feature;
use troupe_types::{Class, Code, Key};

/// Requests to scatter belong together if they are at most this far apart.
const SCATTER_SERIES_GAP: Duration = Duration::from_secs(10);
/// A longer series would keep sending PD back to its first Regions.
const MAX_SCATTER_SERIES: usize = 256;

type Result<T> = std::result::Result<T, ServiceError>;

/// Splits until a Region starts at each of `keys`, and returns the ids of those Regions.
pub(crate) async fn split(call: &Call, keys: Vec<Key>) -> Result<Vec<u64>> {
    call.administer()?;
    keys.iter()
        .try_for_each(|key| call.service().admit_keys(Level::Admin, [key], &call.options))?;
    let spaces = [Space::Raw, Space::Txn].map(|space| call.view().keys(space));
    if !keys.iter().all(|key| spaces.iter().flatten().any(|space| space.contains(key))) {
        return Err(ServiceError::new(
            Code::BadParameter,
            "a split key does not belong to a keyspace",
        ));
    }
    let (mut keys, mut ids) = (BTreeSet::from_iter(keys), Vec::new());
    // Clients never remove their split keys, so the cause must not pin them. Older nodes know only
    // one other cause that splits at exactly these keys.
    let is_upgraded = call.service().cluster_version().allows(Feature::BulkData);
    let cause = if is_upgraded { SplitCause::Client } else { SplitCause::Rule };
    // TiDB splits its last Region for each new table. That must not interrupt etcd, whose rows come
    // next, so the boundary between them is pinned.
    let mut edge =
        call.view().keys(Space::Txn).filter(|_| call.view().keyspace != 0).map(|it| it.end);
    while let Some(first) = keys.first() {
        let region = route_of(call, first).await?.region;
        if keys.remove(&region.range.start) {
            ids.push(region.id.get());
            continue;
        }
        let own_edge = edge.clone().filter(|key| region.range.contains(key));
        let inside = keys.iter().take(MAX_SPLIT_KEYS).filter(|key| region.range.contains(key));
        let request = match own_edge.clone() {
            Some(edge) => OperatorRequest::Split { keys: vec![edge], cause: SplitCause::Requested },
            None => OperatorRequest::Split { keys: inside.cloned().collect(), cause },
        };
        if let Err(error) = call.pd(PdRequest::AddOperator { region: region.id, request }).await
            && error.code.class() == Class::BadInput
            // An earlier attempt may just have succeeded.
            && route_of(call, &region.range.start).await?.region.range == region.range
        {
            if own_edge.is_none() {
                return Err(error);
            }
            // There is no room for another pin, which the client's keys do not need.
            edge = None;
        }
        call.pause("the split").await?;
    }
    Ok(ids)
}

pub(super) async fn split_at(
    call: &Call,
    request: SplitRegionsRequest,
) -> Result<SplitRegionsResponse> {
    let regions_id =
        split(call, request.split_keys.iter().map(|key| call.view().stored_bound(key)).collect())
            .await?;
    Ok(SplitRegionsResponse { header: None, finished_percentage: 100, regions_id })
}

pub(super) async fn split_and_scatter(
    call: &Call,
    request: SplitRegionsRequest,
) -> Result<SplitAndScatterRegionsResponse> {
    let regions_id = split_at(call, request).await?.regions_id;
    let scattered = scatter(
        call,
        ScatterRegionRequest { regions_id: regions_id.clone(), ..Default::default() },
    )
    .await?;
    Ok(SplitAndScatterRegionsResponse {
        header: None,
        split_finished_percentage: 100,
        scatter_finished_percentage: scattered.finished_percentage,
        regions_id,
    })
}

/// Clients scatter one Region after another, and a single Region is already spread evenly. So each
/// request also covers the adjacent ranges of those before it.
fn with_recent_neighbours(call: &Call, span: troupe_types::KeyRange) -> troupe_types::KeyRange {
    let (now, (last, recent)) =
        (call.shared().env().now(), &mut *call.shared().pd.recent_scatters.lock());
    if now.since(std::mem::replace(last, now)) > SCATTER_SERIES_GAP
        || recent.len() >= MAX_SCATTER_SERIES
    {
        recent.clear();
    }
    recent.push(span.clone());
    RangeSet::new(recent.clone())
        .iter()
        .find(|it| it.contains(&span.start))
        .cloned()
        .unwrap_or(span)
}

/// Starts to scatter the range from the first to the last of the Regions, in each key space.
pub(super) async fn scatter(
    call: &Call,
    request: ScatterRegionRequest,
) -> Result<ScatterRegionResponse> {
    call.administer()?;
    let mut spans = BTreeMap::new();
    let ids = BTreeSet::from_iter(request.regions_id.into_iter().chain([request.region_id]));
    for id in ids.into_iter().filter(|id| *id != 0) {
        let Some(route) = route_by_id(call, id).await? else {
            return Ok(ScatterRegionResponse {
                header: refusal(ErrorType::RegionNotFound, format!("there is no Region {id}")),
                finished_percentage: 0,
            });
        };
        let range = route.region.range;
        let span = spans.entry(range.start.first().copied()).or_insert_with(|| range.clone());
        (span.start, span.end) =
            (range.start.min(span.start.clone()), range.end.max(span.end.clone()));
    }
    for span in spans.into_values() {
        call.pd(ScheduleRequest::Scatter(with_recent_neighbours(call, span)).into()).await?;
    }
    Ok(ScatterRegionResponse { header: None, finished_percentage: 100 })
}

pub(super) async fn operator(
    call: &Call,
    request: GetOperatorRequest,
) -> Result<GetOperatorResponse> {
    call.client.check_admin()?;
    let region_id = request.region_id;
    let filter =
        OperatorFilter { region: Some(view::region_id(region_id)), limit: 1, ..Default::default() };
    let latest = match call.pd(ScheduleRequest::Operators(filter).into()).await? {
        PdReply::Schedule(ScheduleReply::Operators(mut records)) => records.pop(),
        other => return Err(ServiceError::unexpected(&other)),
    };
    let Some(record) = latest else {
        return Ok(GetOperatorResponse {
            header: refusal(
                ErrorType::RegionNotFound,
                format!("Region {region_id} has no operator"),
            ),
            ..Default::default()
        });
    };
    let status = match record.operator.state {
        OperatorState::Running => OperatorStatus::Running,
        OperatorState::Succeeded => OperatorStatus::Success,
        OperatorState::TimedOut | OperatorState::Unknown => OperatorStatus::Timeout,
        OperatorState::Cancelled => OperatorStatus::Cancel,
    };
    // Clients wait for an operator of this name.
    let desc = if record.origin == Origin::Scheduler(Scheduler::ScatterRange) {
        "scatter-region".to_owned()
    } else {
        record.purpose
    };
    Ok(GetOperatorResponse { header: None, region_id, desc: desc.into(), status: status.into() })
}
