//! Routes: which Region holds a key, and where its leader is.
use crate::call::Call;
use crate::proto::metapb;
use crate::proto::pdpb::*;
use crate::view;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::kv_service::{CallOptions, ServiceError};
use troupe_types::footprint::ITEM_BYTES;
use troupe_types::key::successor;
use troupe_types::pd::{PdReply, PdRequest, RegionRoute};
use troupe_types::{Code, Key, PeerId};

const PAGE: usize = 256;
/// Limits the lookups of one request, each of which asks PD. Its client sends up to 10,000.
pub(super) const MAX_REGIONS: usize = 10_240;
const LOOKUPS_AT_ONCE: usize = 16;
/// How long one lookup may hold up the others in its batch.
const MAX_BATCH_WAIT: Duration = Duration::from_secs(1);

type Result<T> = std::result::Result<T, ServiceError>;

async fn routes(call: &Call, request: PdRequest) -> Result<Vec<RegionRoute>> {
    match call.pd(request).await? {
        PdReply::Routes(routes) => Ok(routes),
        other => Err(ServiceError::unexpected(&other)),
    }
}

/// PD may lack a route for a moment after a split.
pub(crate) async fn route_of(call: &Call, key: &Key) -> Result<RegionRoute> {
    loop {
        // Unlike `RegionByKey`, this works before a new leader of PD has heard from the Region.
        let range = troupe_types::KeyRange::new(key.clone(), successor(key));
        match routes(call, PdRequest::Regions { range, limit: 1 }).await?.pop() {
            Some(route) => return Ok(route),
            None => call.pause("a Region to report").await?,
        }
    }
}

pub(super) async fn route_by_id(call: &Call, id: u64) -> Result<Option<RegionRoute>> {
    Ok(routes(call, PdRequest::RegionById { region: view::region_id(id) }).await?.pop())
}

fn ends_after(region: &metapb::Region, bound: &Bytes) -> bool {
    region.end_key.is_empty() || region.end_key > *bound
}

/// A Region as the client sees it, and what PD knows of it.
pub(super) type Found = (metapb::Region, RegionRoute);

/// Returns the first Region from `key` on for which `is_wanted` holds.
async fn find(
    call: &Call,
    mut key: Key,
    is_wanted: &dyn Fn(&metapb::Region) -> bool,
) -> Result<Found> {
    loop {
        let route = route_of(call, &key).await?;
        if let Some(region) = call.view().regions(&route.region).into_iter().find(is_wanted) {
            return Ok((region, route));
        }
        key = call.view().anchor(&call.view().shown_bound(route.region.range.end), false);
    }
}

/// The ways to name one Region.
pub(super) enum Lookup {
    Key(Bytes),
    /// The Region before the one that holds this key.
    Before(Bytes),
    Id(u64),
}

impl Lookup {
    pub(super) async fn run(&self, call: &Call) -> Result<Option<Found>> {
        let key = match self {
            Self::Key(key) | Self::Before(key) => key,
            Self::Id(id) => {
                let Some(route) = route_by_id(call, *id).await? else { return Ok(None) };
                let shown = call.view().regions(&route.region).into_iter().find(|it| it.id == *id);
                return Ok(shown.zip(Some(route)));
            }
        };
        let holder = find(call, call.view().anchor(key, false), &|it| ends_after(it, key)).await?;
        let start = &holder.0.start_key;
        match self {
            Self::Before(_) if start.is_empty() => Ok(None),
            Self::Before(_) => {
                let reaches = |it: &metapb::Region| it.end_key == *start || ends_after(it, start);
                find(call, call.view().anchor(start, true), &reaches).await.map(Some)
            }
            Self::Key(_) | Self::Id(_) => Ok(Some(holder)),
        }
    }

    /// Some clients try no replica but the leader that PD names, so that one has to be alive.
    async fn answer(&self, call: &Call) -> Result<GetRegionResponse> {
        let Some((region, route)) = self.run(call).await? else { return Ok(Default::default()) };
        let leader = live_leader(call, &route, call.time_left() * 3 / 4).await;
        Ok(GetRegionResponse { header: None, leader, region: Some(region) })
    }

    /// A client sends one batch at a time, so all its lookups wait for the slowest. Such clients try
    /// other replicas if a leader is dead, and ask again for a key that gets no Region.
    async fn answer_in_batch(&self, call: &Call) -> Result<Region> {
        let found = match self {
            Self::Id(_) => Some(self.run(call).await),
            _ => call.shared().env().timeout(MAX_BATCH_WAIT, self.run(call)).await,
        };
        let Some((region, route)) = found.transpose()?.flatten() else {
            return Ok(Region::default());
        };
        let leader = match route.leader {
            Some(leader) => Some(view::peer(leader)),
            None => live_leader(call, &route, MAX_BATCH_WAIT / 10).await,
        };
        Ok(Region { region: Some(region), leader })
    }
}

/// Returns a leader that responds within `limit`, or else the one that PD knows.
async fn live_leader(call: &Call, route: &RegionRoute, limit: Duration) -> Option<metapb::Peer> {
    let options =
        CallOptions { deadline: call.shared().env().now().after(limit), ..call.options.clone() };
    let found = call.service().find_leader(&route.region, &options).await.ok();
    found.and_then(|it| route.region.peer_on(it.store)).or(route.leader).map(view::peer)
}

pub(super) async fn by_key(call: &Call, request: GetRegionRequest) -> Result<GetRegionResponse> {
    Lookup::Key(request.region_key).answer(call).await
}

pub(super) async fn before_key(
    call: &Call,
    request: GetRegionRequest,
) -> Result<GetRegionResponse> {
    Lookup::Before(request.region_key).answer(call).await
}

pub(super) async fn by_id(call: &Call, request: GetRegionByIdRequest) -> Result<GetRegionResponse> {
    Lookup::Id(request.region_id).answer(call).await
}

pub(super) async fn query(
    call: &Call,
    QueryRegionRequest { ids, keys, prev_keys, .. }: QueryRegionRequest,
) -> std::result::Result<QueryRegionResponse, Status> {
    if ids.len() + keys.len() + prev_keys.len() > MAX_REGIONS {
        let detail = format!("a request may look up at most {MAX_REGIONS} Regions");
        return Err(ServiceError::new(Code::TooLarge, detail).into());
    }
    let lookups = (keys.into_iter().map(Lookup::Key))
        .chain(prev_keys.into_iter().map(Lookup::Before))
        .chain(ids.into_iter().map(Lookup::Id));
    let mut answers = stream::iter(lookups)
        .map(|lookup| async move { lookup.answer_in_batch(call).await.map(|it| (lookup, it)) })
        .buffered(LOOKUPS_AT_ONCE);
    let (mut response, mut bytes) = (QueryRegionResponse::default(), 0);
    while let Some((lookup, found)) = answers.try_next().await? {
        let mut id = found.region.as_ref().map_or(0, |it| it.id);
        let version = |it: &Region| Some(it.region.as_ref()?.region_epoch?.version);
        match response.regions_by_id.get(&id) {
            // The Region has split or merged during this batch, so that entry may lack the key.
            Some(earlier) if version(earlier) != version(&found) => id = 0,
            None if id != 0 => {
                bytes += 2 * (ITEM_BYTES as usize + found.encoded_len());
                call.reserve(bytes)?;
                response.regions_by_id.insert(id, found);
            }
            _ => {}
        }
        match lookup {
            Lookup::Key(_) => response.key_id_map.push(id),
            Lookup::Before(_) => response.prev_key_id_map.push(id),
            Lookup::Id(_) => {}
        }
    }
    Ok(response)
}

async fn page(call: &Call, start: &Bytes, end: &Bytes, limit: usize) -> Result<Vec<RegionRoute>> {
    let turn = call
        .shared()
        .env()
        .within(call.options.deadline, call.shared().pd.region_lists.acquire())
        .await;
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

/// Only memory cuts a scan short, and with an error. Clients take a short list for the whole range.
fn max_regions(limit: i32) -> usize {
    (if limit > 0 { limit } else { i32::MAX }) as usize
}

/// Visits the first `limit` Regions between two bounds in the clients' form, without gaps.
pub(super) async fn walk(
    call: &Call,
    (mut start, end): (Bytes, &Bytes),
    mut limit: usize,
    visit: &mut dyn FnMut(metapb::Region, &RegionRoute) -> Result<()>,
) -> Result<()> {
    // A key that is not encoded can sort before the encoded start of its own Region.
    start = call.view().shown_bound(call.view().anchor(&start, false)).max(start);
    loop {
        let before = limit;
        // Two more, for the system Region and one that ends before `start`.
        for route in page(call, &start, end, limit.saturating_add(2)).await? {
            for region in call.view().regions(&route.region) {
                if region.start_key > start || !ends_after(&region, &start) {
                    continue;
                }
                (start, limit) = (region.end_key.clone(), limit - 1);
                visit(region, &route)?;
                let is_last = start.is_empty() || (!end.is_empty() && start >= *end);
                if is_last || limit == 0 {
                    return Ok(());
                }
            }
        }
        if limit == before {
            call.pause("a Region to report").await?;
        }
    }
}

/// Returns the first Regions between two bounds, without the replicas that are down. An importer
/// uploads to every replica that it sees, and would wait for as long as one node is dead.
pub(crate) async fn scan_regions(
    call: &Call,
    start: Bytes,
    end: &Bytes,
    limit: i32,
) -> Result<Vec<Region>> {
    let (mut found, mut bytes) = (Vec::new(), call.options.memory.bytes());
    let mut add = |mut region: metapb::Region, route: &RegionRoute| {
        let is_down = |id| route.down.contains(&id) && route.leader.is_none_or(|it| it.id != id);
        region.peers.retain(|it| !is_down(PeerId(it.id)));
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
