//! `/v1/regions`: inspecting Regions and changing their replicas.
use super::cluster::mark_dead;
use super::operators::{added, planned, wait_of};
use super::pages::{CURSOR, LIMIT, Page, limit};
use super::params::{ENC, QUERY_KENC};
use super::{HandlerResult, json_rows, ok, path_id};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::cluster::{RegionDetail, RegionOut, RegionsOut, ReleasedOut, ReplicaOut};
use crate::json::operators::OperatorOut;
use crate::json::request::{AddPeerBody, MoveBody, ReleaseBody, StoreBody};
use crate::operation::{
    BodyKind, Content, KEYSPACE, Operation, Param, ParamType, READ, Reply, Verb, path, query,
    schema,
};
use crate::services::pd;
use crate::services::space::Space;
use actix_web::{HttpRequest, HttpResponse, web};
use futures::future::join_all;
use troupe_json::cursor::{ListingParams, flags};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::{OperatorRequest, RegionRoute};
use troupe_types::{Code, Key, KeyRange, RegionId, StoreId};

/// Maximum number of pages fetched from PD to fill one response.
const MAX_PD_PAGES: usize = 10;

pub(super) const REGION: Param = path("id", ParamType::Number, "Id of the Region.");
pub(super) const WAIT: Param = query(
    "wait",
    ParamType::Duration,
    "How long to wait for the change to finish, e.g. `10s`. The status is 200 if it does, otherwise 202.",
);
const CHANGE_ERRORS: &[Code] = &[
    Code::BadJson,
    Code::PdUnavailable,
    Code::RegionNotFound,
    Code::StoreNotFound,
    Code::OperatorConflict,
    Code::OperatorRunning,
    Code::RegionUnavailable,
];
const CHANGE_REPLIES: &[Reply] = &[
    Reply::json::<OperatorOut>(
        202,
        "The change is running. `Location` contains the URL of its operator.",
    ),
    Reply::json::<OperatorOut>(
        200,
        "The change has finished; only with `wait`. With `dry_run`, the plan.",
    ),
];

/// Defaults shared by the operations that change a Region.
pub(super) const CHANGE: Operation = Operation {
    verb: Verb::Post,
    tag: "regions",
    about: "Creates an operator, which makes the change step by step and keeps running after the request ends.",
    params: &[REGION, WAIT],
    body: BodyKind::Json,
    takes: Content::Json(schema::<StoreBody>),
    replies: CHANGE_REPLIES,
    errors: CHANGE_ERRORS,
    writes: true,
    ..READ
};

/// Defaults for changes to replicas and leaders, which can be planned without making them.
const PLACE: Operation = Operation {
    about: "Creates an operator, which makes the change step by step and keeps running after the request ends. \
            After `schedule.cooldown`, balancing and placement rules may undo the change.",
    params: &[
        REGION,
        WAIT,
        query("dry_run", ParamType::Switch, "Only check the change and show its steps."),
    ],
    ..CHANGE
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/regions",
        name: "regions",
        tag: "regions",
        summary: "List Regions",
        about: "Regions are listed in key order: the raw space, the system Region, then the transactional space.",
        params: &[
            query("start", ParamType::Text, "Start at the Region that contains this key."),
            QUERY_KENC,
            ENC,
            LIMIT,
            CURSOR,
            query(
                "store",
                ParamType::Number,
                "Only Regions with a replica on this Store. With this filter, a short or empty page is not \
                 necessarily the last.",
            ),
            query("key", ParamType::Text, "Only the Region that contains this key."),
            query(
                "space",
                ParamType::Choice(Space::NAMES),
                "Space of `key` and `start`. Default: kv.",
            ),
            KEYSPACE,
        ],
        replies: &[Reply::json::<RegionsOut>(200, "A page.")],
        errors: &[Code::PdUnavailable, Code::BadCursor, Code::BadEncoding],
        curl: "curl 'localhost:20180/v1/regions?limit=10'",
        route: || web::to(list),
        ..READ
    },
    Operation {
        path: "/v1/regions/hot",
        name: "hot_regions",
        tag: "regions",
        summary: "List hot Regions",
        about: "Lists the Regions that get at least `schedule.hot-requests` requests per second, busiest first.",
        params: &[LIMIT, ENC],
        replies: &[Reply::json::<RegionsOut>(200, "The hottest Regions.")],
        errors: &[Code::PdUnavailable],
        curl: "curl 'localhost:20180/v1/regions/hot?limit=10'",
        route: || web::to(hot),
        ..READ
    },
    Operation {
        path: "/v1/regions/{id}",
        name: "region",
        tag: "regions",
        summary: "Get a Region",
        about: "Returns the Region and the current state of each replica.",
        params: &[REGION, ENC],
        replies: &[Reply::json::<RegionDetail>(200, "The Region.")],
        errors: &[Code::PdUnavailable, Code::RegionNotFound, Code::RegionUnavailable],
        curl: "curl \"localhost:20180/v1/regions/$REGION\"",
        route: || web::to(one),
        ..READ
    },
    Operation {
        path: "/v1/regions/{id}/add-peer",
        name: "region_add_peer",
        summary: "Add a replica",
        takes: Content::Json(schema::<AddPeerBody>),
        curl: "curl \"localhost:20180/v1/regions/$REGION/add-peer\" -d '{\"store\":4}'",
        route: || web::to(add_peer),
        ..PLACE
    },
    Operation {
        path: "/v1/regions/{id}/remove-peer",
        name: "region_remove_peer",
        summary: "Remove a replica",
        curl: "curl \"localhost:20180/v1/regions/$REGION/remove-peer\" -d '{\"store\":1}'",
        route: || web::to(remove_peer),
        ..PLACE
    },
    Operation {
        path: "/v1/regions/{id}/move-peer",
        name: "region_move_peer",
        summary: "Move a replica",
        takes: Content::Json(schema::<MoveBody>),
        curl: "curl \"localhost:20180/v1/regions/$REGION/move-peer?wait=30s\" -d '{\"from\":1,\"to\":4}'",
        route: || web::to(move_peer),
        ..PLACE
    },
    Operation {
        path: "/v1/regions/{id}/transfer-leader",
        name: "region_transfer_leader",
        summary: "Transfer leadership",
        curl: "curl \"localhost:20180/v1/regions/$REGION/transfer-leader\" -d '{\"store\":2}'",
        route: || web::to(transfer_leader),
        ..PLACE
    },
    Operation {
        path: "/v1/regions/{id}/quarantine/release",
        name: "region_release",
        summary: "Release a replica from quarantine",
        about: "Restarts a replica that has crashed too often. If the cause of the crashes remains, it will soon \
                be quarantined again. A replica that failed a consistency check is released only with `force`.",
        takes: Content::Json(schema::<ReleaseBody>),
        params: &[REGION],
        replies: &[Reply::json::<ReleasedOut>(200, "The replica was restarted.")],
        errors: &[
            Code::BadJson,
            Code::RegionNotFound,
            Code::StoreNotFound,
            Code::OperatorConflict,
            Code::RegionUnavailable,
            Code::DeadlineExceeded,
        ],
        curl: "curl \"localhost:20180/v1/regions/$REGION/quarantine/release\" -d '{\"store\":2}'",
        route: || web::to(release),
        ..CHANGE
    },
];

pub(super) async fn list(call: Call) -> HandlerResult {
    let space = call.query.choice("space", Space::NAMES, Space::from_name)?.unwrap_or(Space::Txn);
    let enc = call.enc()?.or_auto();
    if let Some(key) = call.query_key("key")? {
        let mut found = pd::region_by_key(&call, space.key(&call, &key)).await?;
        mark_dead(&call, &mut found).await?;
        let items = found.iter().map(|route| RegionOut::new(route, enc)).collect();
        return ok(&RegionsOut { items, next_cursor: None });
    }
    let store = call.query.number("store", 0, u64::MAX)?.map(StoreId);
    let start = call.query_key("start")?.or_else(|| (call.keyspace > 0).then(Key::new));
    let start = start.map(|key| space.key(&call, &key)).unwrap_or_default();
    let list = ListingParams { range: KeyRange::new(start, &b""[..]), flags: flags::REGIONS };
    let page = Page::requested(&call, list)?;
    let (mut found, rest) = find(&call, (page.range(), store), page.limit).await?;
    mark_dead(&call, &mut found).await?;
    let next_cursor = page.next_cursor(rest);
    let show = move |found: Vec<RegionRoute>| RegionsOut {
        items: found.iter().map(|route| RegionOut::new(route, enc)).collect(),
        next_cursor,
    };
    json_rows(&call, HttpResponse::Ok(), found, show).await
}

pub(super) async fn hot(call: Call) -> HandlerResult {
    let (enc, limit) = (call.enc()?.or_auto(), limit(&call)?);
    let ScheduleReply::HotRegions(mut found) =
        pd::schedule(&call, ScheduleRequest::HotRegions { limit }).await?
    else {
        return Err(pd::other());
    };
    mark_dead(&call, &mut found).await?;
    let show = move |found: Vec<RegionRoute>| RegionsOut {
        items: found.iter().map(|route| RegionOut::new(route, enc)).collect(),
        next_cursor: None,
    };
    json_rows(&call, HttpResponse::Ok(), found, show).await
}

/// Returns up to `limit` Regions, optionally only those with a replica on `store`, and the
/// remaining range. Stops early after `MAX_PD_PAGES` pages.
async fn find(
    call: &Call,
    (mut range, store): (KeyRange, Option<StoreId>),
    limit: u32,
) -> Result<(Vec<RegionRoute>, Option<KeyRange>), Problem> {
    let deadline = call.deadline();
    let mut found: Vec<RegionRoute> = Vec::new();
    for _ in 0..MAX_PD_PAGES {
        // A filter may match few Regions, so fetch full pages.
        let asked = if store.is_some() { pd::PAGE } else { limit };
        let routes = pd::regions(call, range.clone(), asked, deadline).await?;
        let mut next = pd::next_start(&routes, asked);
        for route in routes {
            if store.is_some_and(|store| route.region.peer_on(store).is_none()) {
                continue;
            }
            if found.len() == limit as usize {
                next = Some(route.region.range.start);
                break;
            }
            found.push(route);
        }
        let Some(start) = next else { return Ok((found, None)) };
        range.start = start;
        if found.len() == limit as usize {
            break;
        }
    }
    Ok((found, Some(range)))
}

pub(super) fn region_id(request: &HttpRequest) -> Result<RegionId, Problem> {
    path_id(request, "id", Code::RegionNotFound).map(RegionId)
}

async fn one(request: HttpRequest, call: Call) -> HandlerResult {
    show(call, region_id(&request)?).await
}

pub(super) async fn show(call: Call, region: RegionId) -> HandlerResult {
    let mut route = pd::region(&call, region).await?;
    mark_dead(&call, std::slice::from_mut(&mut route)).await?;
    let options = call.options();
    let ask = async |store: StoreId| match call
        .service()
        .status(route.region.id, store, &options)
        .await
    {
        Ok(status) => ReplicaOut::from(&status),
        Err(error) => ReplicaOut::Failed { store: store.get(), error: error.detail },
    };
    let replicas = join_all(route.region.peers.iter().map(|peer| ask(peer.store))).await;
    ok(&RegionDetail { region: RegionOut::new(&route, call.enc()?.or_auto()), replicas })
}

async fn add_peer(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let asked = match call.json(body).await? {
        AddPeerBody { store, learner: true } => {
            OperatorRequest::AddLearner { store: StoreId(store) }
        }
        AddPeerBody { store, learner: false } => OperatorRequest::AddPeer { store: StoreId(store) },
    };
    change(&request, &call, asked).await
}

async fn remove_peer(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let store = StoreId(call.json::<StoreBody>(body).await?.store);
    change(&request, &call, OperatorRequest::RemovePeer { store }).await
}

async fn move_peer(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let MoveBody { from, to } = call.json(body).await?;
    let asked = OperatorRequest::MovePeer { from: StoreId(from), to: StoreId(to) };
    change(&request, &call, asked).await
}

async fn transfer_leader(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let store = StoreId(call.json::<StoreBody>(body).await?.store);
    change(&request, &call, OperatorRequest::TransferLeader { store }).await
}

async fn change(request: &HttpRequest, call: &Call, asked: OperatorRequest) -> HandlerResult {
    let (region, wait) = (region_id(request)?, wait_of(call)?);
    if call.query.switch("dry_run")? {
        return planned(call, region, asked).await;
    }
    let operator = pd::add_operator(call, region, asked).await?;
    added(call, operator, wait).await
}

async fn release(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let region = region_id(&request)?;
    let ReleaseBody { store, force } = call.json(body).await?;
    call.service().release(region, StoreId(store), force, &call.options()).await?;
    ok(&ReleasedOut { region: region.get(), store, released: true })
}
