//! Typed wrappers for requests to the Placement Driver.
use crate::error::Problem;
use crate::gate::call::Call;
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::Semaphore;
use troupe_types::pd::access::{AccessReply, AccessRequest};
use troupe_types::pd::homes::{GeoReply, GeoRequest};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::{
    ClusterView, KeepTogether, OperatorRequest, OperatorView, PdReply, PdRequest, RangeEvent,
    RegionRoute,
};
use troupe_types::txn::gc::{GcRound, GcState};
use troupe_types::version::{ClusterVersion, Feature};
use troupe_types::{Code, KeyRange, Moment, RegionId, Timestamp};

// The earlier path of an item that has moved.
pub use crate::limits::MAX_LISTS;

/// Number of Regions requested at a time.
pub const PAGE: u32 = 1000;

async fn ask(call: &Call, request: PdRequest) -> Result<PdReply, Problem> {
    Ok(call.service().pd(request, call.deadline()).await?)
}

/// Like [`ask`], for a request whose reply may be large.
async fn list(call: &Call, request: PdRequest, deadline: Moment) -> Result<PdReply, Problem> {
    ask_in_turn(call, &call.state.pd_lists, request, deadline).await
}

async fn ask_in_turn(
    call: &Call,
    turns: &Arc<Semaphore>,
    request: PdRequest,
    deadline: Moment,
) -> Result<PdReply, Problem> {
    let (service, env) = (call.service().clone(), &call.state.parts.env);
    let Some(turn) = env.within(deadline, turns.clone().acquire_owned()).await else {
        let what = "requests for lists from the Placement Driver";
        return Err(call.state.admission.refuse(what, MAX_LISTS as u64));
    };
    // PD goes on working if the client disconnects, so the turn lasts until PD has replied.
    let asked = actix_web::rt::spawn(async move { (service.pd(request, deadline).await, turn).0 });
    Ok(asked.await.map_err(|_| other())??)
}

/// Returns the error for a reply of the wrong kind.
#[must_use]
pub fn other() -> Problem {
    Problem::internal("unexpected reply from the Placement Driver")
}

/// Returns PD's view of the cluster.
pub async fn cluster(call: &Call) -> Result<ClusterView, Problem> {
    let PdReply::Cluster(view) = ask(call, PdRequest::Cluster).await? else { return Err(other()) };
    Ok(*view)
}

/// Returns up to `limit` Regions that overlap `range`, in key order.
pub async fn regions(
    call: &Call,
    range: KeyRange,
    limit: u32,
    deadline: Moment,
) -> Result<Vec<RegionRoute>, Problem> {
    routes(list(call, PdRequest::Regions { range, limit }, deadline).await?)
}

fn routes(reply: PdReply) -> Result<Vec<RegionRoute>, Problem> {
    let PdReply::Routes(routes) = reply else { return Err(other()) };
    Ok(routes)
}

/// Returns the Region that contains a stored key.
pub async fn region_by_key(call: &Call, key: Bytes) -> Result<Vec<RegionRoute>, Problem> {
    routes(ask(call, PdRequest::RegionByKey { key }).await?)
}

/// Looks up a Region by id.
///
/// # Errors
/// `REGION_NOT_FOUND`, or any error from PD.
pub async fn region(call: &Call, region: RegionId) -> Result<RegionRoute, Problem> {
    let found = routes(ask(call, PdRequest::RegionById { region }).await?)?;
    let missing = || {
        let detail = format!("there is no Region {region}");
        Problem::new(Code::RegionNotFound, detail).with("region", region.get())
    };
    found.into_iter().next().ok_or_else(missing)
}

/// Counts the Regions that overlap `range`.
pub async fn count_regions(call: &Call, mut range: KeyRange) -> Result<u64, Problem> {
    let (mut count, deadline) = (0, call.deadline());
    loop {
        let page = regions(call, range.clone(), PAGE, deadline).await?;
        count += page.len() as u64;
        match next_start(&page, PAGE) {
            Some(start) => range.start = start,
            None => return Ok(count),
        }
        if range.is_empty() {
            return Ok(count);
        }
    }
}

/// Returns the start key of the next page, or `None` if this page must be the last.
#[must_use]
pub fn next_start(page: &[RegionRoute], asked: u32) -> Option<Bytes> {
    let full = page.len() >= asked as usize;
    let end = page.last().map(|route| route.region.range.end.clone());
    end.filter(|end| full && !end.is_empty())
}

/// Creates an operator for `region`.
pub async fn add_operator(
    call: &Call,
    region: RegionId,
    request: OperatorRequest,
) -> Result<OperatorView, Problem> {
    let PdReply::Operator(view) = ask(call, PdRequest::AddOperator { region, request }).await?
    else {
        return Err(other());
    };
    Ok(view)
}

/// Sends a request about scheduling.
pub async fn schedule(call: &Call, request: ScheduleRequest) -> Result<ScheduleReply, Problem> {
    let reply = match request.is_change() && !request.is_costly() {
        true => ask(call, request.into()).await?,
        false => list(call, request.into(), call.deadline()).await?,
    };
    let PdReply::Schedule(reply) = reply else { return Err(other()) };
    Ok(reply)
}

/// Sends a request about homes and regions.
pub async fn geo(call: &Call, request: GeoRequest) -> Result<GeoReply, Problem> {
    // A node of a new cluster accepts requests before it has learnt the cluster version.
    if !call.service().cluster_version().allows(Feature::Homes)
        && !ClusterVersion::of(&cluster(call).await?.nodes).allows(Feature::Homes)
    {
        return Err(Problem::new(Code::NotSupported, "this needs all nodes to be upgraded first"));
    }
    let PdReply::Geo(reply) = list(call, request.into(), call.deadline()).await? else {
        return Err(other());
    };
    Ok(*reply)
}

/// Sends a request about users or nodes' certificates.
pub async fn access(call: &Call, request: AccessRequest) -> Result<AccessReply, Problem> {
    let reply = match request {
        AccessRequest::Get | AccessRequest::Change(..) => {
            ask_in_turn(call, &call.state.pd_access, request.into(), call.deadline()).await?
        }
        _ => ask(call, request.into()).await?,
    };
    let PdReply::Access(reply) = reply else { return Err(other()) };
    Ok(reply)
}

/// Returns the operator with this id, if PD still knows it.
pub async fn operator(call: &Call, id: u64) -> Result<Option<OperatorView>, Problem> {
    let PdReply::Operators(mut views) = ask(call, PdRequest::Operator { id }).await? else {
        return Err(other());
    };
    Ok(views.pop())
}

/// Returns the latest splits and merges, newest first.
pub async fn range_history(
    call: &Call,
    region: Option<RegionId>,
    limit: u32,
) -> Result<Vec<RangeEvent>, Problem> {
    let reply = list(call, PdRequest::RangeHistory { region, limit }, call.deadline()).await?;
    let PdReply::RangeHistory(events) = reply else { return Err(other()) };
    Ok(events)
}

/// Returns up to `limit` pinned boundaries in `range`, as stored keys.
pub async fn pins(call: &Call, range: KeyRange, limit: u32) -> Result<Vec<Bytes>, Problem> {
    let reply = list(call, PdRequest::Pins { range, limit }, call.deadline()).await?;
    let PdReply::Pins(keys) = reply else { return Err(other()) };
    Ok(keys)
}

/// Sends a request about keep-together rules, and returns the resulting rules.
pub async fn keep_together(call: &Call, request: PdRequest) -> Result<Vec<KeepTogether>, Problem> {
    let PdReply::KeepTogether(rules) = list(call, request, call.deadline()).await? else {
        return Err(other());
    };
    Ok(rules)
}

/// Allocates `count` timestamps and returns the largest.
pub async fn timestamps(call: &Call, count: u32) -> Result<Timestamp, Problem> {
    let PdReply::Timestamps { last, .. } = ask(call, PdRequest::Timestamps { count }).await? else {
        return Err(other());
    };
    Ok(last)
}

/// Sends a GC request and returns the resulting state and the latest GC round. The round is fetched
/// first, so that failing to fetch it leaves everything unchanged.
pub async fn gc(call: &Call, request: PdRequest) -> Result<(GcState, Option<GcRound>), Problem> {
    let PdReply::GcRound(round) = ask(call, PdRequest::GcRound).await? else {
        return Err(other());
    };
    let PdReply::Gc(state) = ask(call, request).await? else { return Err(other()) };
    Ok((state, round))
}

/// Sends a command whose reply is a plain acknowledgement.
pub async fn command(call: &Call, request: PdRequest) -> Result<(), Problem> {
    let PdReply::Done = ask(call, request).await? else { return Err(other()) };
    Ok(())
}
