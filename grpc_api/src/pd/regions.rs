//! Routes, splits and scattering.
use super::refusal;
use crate::call::Call;
use crate::proto::metapb;
use crate::proto::pdpb::*;
use crate::view::{self, Space};
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, ServiceError};
use troupe_types::access::Level;
use troupe_types::footprint::ITEM_BYTES;
use troupe_types::key::successor;
use troupe_types::pd::schedule::{
    OperatorFilter, Origin, ScheduleReply, ScheduleRequest, Scheduler,
};
use troupe_types::pd::{OperatorRequest, OperatorState, PdReply, PdRequest, RegionRoute};
use troupe_types::range_change::{MAX_SPLIT_KEYS, SplitCause};
use troupe_types::range_set::RangeSet;
use troupe_types::{Class, Code, Key};

const PAGE: usize = 256;
/// Clients continue a scan from the last Region that they get.
pub(super) const MAX_REGIONS: usize = 10_240;
/// Requests to scatter belong together if they are at most this far apart.
const SCATTER_SERIES_GAP: Duration = Duration::from_secs(10);
/// A longer series would keep sending PD back to its first Regions.
const MAX_SCATTER_SERIES: usize = 256;

type Result<T> = std::result::Result<T, ServiceError>;

async fn routes(call: &Call, request: PdRequest) -> Result<Vec<RegionRoute>> {
    match call.pd(request).await? {
        PdReply::Routes(routes) => Ok(routes),
        other => Err(ServiceError::unexpected(&other)),
    }
}

/// PD may lack a route for a moment after a split.
async fn route_of(call: &Call, key: &Key) -> Result<RegionRoute> {
    loop {
        // Unlike `RegionByKey`, this works before a new leader of PD has heard from the Region.
        let range = troupe_types::KeyRange::new(key.clone(), successor(key));
        match routes(call, PdRequest::Regions { range, limit: 1 }).await?.pop() {
            Some(route) => return Ok(route),
            None => call.pause("a Region to report").await?,
        }
    }
}

async fn route_by_id(call: &Call, id: u64) -> Result<Option<RegionRoute>> {
    Ok(routes(call, PdRequest::RegionById { region: view::region_id(id) }).await?.pop())
}

fn ends_after(region: &metapb::Region, bound: &Bytes) -> bool {
    region.end_key.is_empty() || region.end_key > *bound
}

/// Some clients try no replica but the leader that PD names, so that one has to be alive.
async fn with_live_leader(
    call: &Call,
    route: &RegionRoute,
    region: Option<metapb::Region>,
) -> GetRegionResponse {
    let options = CallOptions {
        deadline: call.shared().env().now().after(call.time_left() * 3 / 4),
        ..call.options.clone()
    };
    let found = call.service().find_leader(&route.region, &options).await.ok();
    let leader = found.and_then(|it| route.region.peer_on(it.store)).or(route.leader);
    GetRegionResponse {
        header: None,
        leader: leader.filter(|_| region.is_some()).map(view::peer),
        region,
    }
}

/// Returns the first Region from `key` on for which `is_wanted` holds.
async fn find(
    call: &Call,
    mut key: Key,
    is_wanted: &dyn Fn(&metapb::Region) -> bool,
) -> Result<GetRegionResponse> {
    loop {
        let route = route_of(call, &key).await?;
        if let Some(region) = call.view().regions(&route.region).into_iter().find(is_wanted) {
            return Ok(with_live_leader(call, &route, Some(region)).await);
        }
        key = call.view().anchor(&call.view().shown_bound(route.region.range.end), false);
    }
}

pub(super) async fn by_key(call: &Call, request: GetRegionRequest) -> Result<GetRegionResponse> {
    find(call, call.view().anchor(&request.region_key, false), &|it| {
        ends_after(it, &request.region_key)
    })
    .await
}

pub(super) async fn before_key(
    call: &Call,
    request: GetRegionRequest,
) -> Result<GetRegionResponse> {
    let start = by_key(call, request).await?.region.unwrap_or_default().start_key;
    if start.is_empty() {
        return Ok(Default::default());
    }
    find(call, call.view().anchor(&start, true), &|it| {
        it.end_key == start || ends_after(it, &start)
    })
    .await
}

pub(super) async fn by_id(call: &Call, request: GetRegionByIdRequest) -> Result<GetRegionResponse> {
    let Some(route) = route_by_id(call, request.region_id).await? else {
        return Ok(Default::default());
    };
    let region =
        call.view().regions(&route.region).into_iter().find(|it| it.id == request.region_id);
    Ok(with_live_leader(call, &route, region).await)
}

async fn page(call: &Call, start: &Bytes, end: &Bytes, limit: usize) -> Result<Vec<RegionRoute>> {
    let turn =
        call.shared().env().within(call.options.deadline, call.shared().pd_lists.acquire()).await;
    let _turn = turn.ok_or_else(|| {
        ServiceError::new(Code::ServerBusy, "too many clients are listing Regions")
    })?;
    let start = call.view().anchor(start, false);
    let end = if end.is_empty() {
        Key::new()
    } else {
        call.view().stored_bound(end).max(successor(&start))
    };
    let range = troupe_types::KeyRange::new(start, end);
    routes(call, PdRequest::Regions { range, limit: limit.min(PAGE) as u32 }).await
}

fn max_regions(limit: i32) -> usize {
    usize::try_from(limit).ok().filter(|it| *it > 0).map_or(MAX_REGIONS, |it| it.min(MAX_REGIONS))
}

/// Visits the first `limit` Regions between two bounds in the clients' form, without gaps. Returns
/// whether there are no more.
pub(super) async fn walk(
    call: &Call,
    (mut start, end): (Bytes, &Bytes),
    mut limit: usize,
    visit: &mut dyn FnMut(metapb::Region, &RegionRoute) -> Result<()>,
) -> Result<bool> {
    // A key that is not encoded can sort before the encoded start of its own Region.
    start = call.view().shown_bound(call.view().anchor(&start, false)).max(start);
    loop {
        let before = limit;
        // Two more, for the system Region and one that ends before `start`.
        for route in page(call, &start, end, limit + 2).await? {
            for region in call.view().regions(&route.region) {
                if region.start_key > start || !ends_after(&region, &start) {
                    continue;
                }
                (start, limit) = (region.end_key.clone(), limit - 1);
                visit(region, &route)?;
                let is_last = start.is_empty() || (!end.is_empty() && start >= *end);
                if is_last || limit == 0 {
                    return Ok(is_last);
                }
            }
        }
        if limit == before {
            call.pause("a Region to report").await?;
        }
    }
}

/// Returns the first Regions between two bounds.
pub(crate) async fn scan_regions(
    call: &Call,
    start: Bytes,
    end: &Bytes,
    limit: i32,
) -> Result<Vec<Region>> {
    let (mut found, mut bytes) = (Vec::new(), call.options.memory.bytes());
    let mut add = |region: metapb::Region, route: &RegionRoute| {
        let more = 2 * (ITEM_BYTES + region.encoded_len() as u64);
        call.service().grow_response(&mut bytes, more, &call.options)?;
        let leader = Some(route.leader.map(view::peer).unwrap_or_default());
        found.push(Region { region: Some(region), leader });
        Ok(())
    };
    walk(call, (start, end), max_regions(limit), &mut add).await?;
    Ok(found)
}

pub(super) async fn scan(call: &Call, request: ScanRegionsRequest) -> Result<ScanRegionsResponse> {
    let regions = scan_regions(call, request.start_key, &request.end_key, request.limit).await?;
    let (region_metas, leaders) =
        regions.iter().filter_map(|it| it.region.clone().zip(it.leader)).unzip();
    Ok(ScanRegionsResponse { header: None, region_metas, leaders, regions })
}

pub(super) async fn batch_scan(
    call: &Call,
    request: BatchScanRegionsRequest,
) -> Result<BatchScanRegionsResponse> {
    let (mut regions, limit) = (Vec::<Region>::new(), max_regions(request.limit));
    for KeyRange { start_key, end_key } in request.ranges {
        let reached = regions.last().and_then(|it| it.region.as_ref()).map(|it| it.end_key.clone());
        if regions.len() == limit || reached.as_ref().is_some_and(Bytes::is_empty) {
            break;
        }
        let start = start_key.max(reached.unwrap_or_default());
        if end_key.is_empty() || start < end_key {
            regions
                .extend(scan_regions(call, start, &end_key, (limit - regions.len()) as i32).await?);
        }
    }
    Ok(BatchScanRegionsResponse { header: None, regions })
}

/// Splits until a Region starts at each of `keys`, and returns the ids of those Regions.
pub(crate) async fn split(call: &Call, keys: Vec<Key>) -> Result<Vec<u64>> {
    call.administer()?;
    call.service().admit_keys(Level::Admin, &keys, &call.options)?;
    let spaces = [Space::Raw, Space::Txn].map(|space| call.view().keys(space));
    if !keys.iter().all(|key| spaces.iter().flatten().any(|space| space.contains(key))) {
        return Err(ServiceError::new(
            Code::BadParameter,
            "a split key does not belong to a keyspace",
        ));
    }
    let (mut keys, mut ids, mut requested) =
        (BTreeSet::from_iter(keys), Vec::new(), BTreeSet::new());
    while let Some(first) = keys.first() {
        let region = route_of(call, first).await?.region;
        if keys.remove(&region.range.start) {
            // Clients never remove their split keys, so unpin the boundary to allow a later merge.
            if requested.contains(&region.range.start) {
                call.pd(PdRequest::Unpin { key: region.range.start }).await?;
            }
            ids.push(region.id.get());
            continue;
        }
        let inside = keys.iter().take(MAX_SPLIT_KEYS).filter(|key| region.range.contains(key));
        requested.extend(inside.clone().cloned());
        let request = OperatorRequest::Split {
            keys: inside.cloned().collect(),
            cause: SplitCause::Requested,
        };
        if let Err(error) = call.pd(PdRequest::AddOperator { region: region.id, request }).await
            && error.code.class() == Class::BadInput
            // An earlier attempt may just have succeeded.
            && route_of(call, &region.range.start).await?.region.range == region.range
        {
            return Err(error);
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
        (call.shared().env().now(), &mut *call.shared().recent_scatters.lock());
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
