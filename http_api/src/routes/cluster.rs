//! `/v1/cluster`, `/v1/stores`, `/v1/lost-ranges`, `/v1/ts`: the cluster as the Placement Driver sees it.
use super::{HandlerResult, json, ok, path_id};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::cluster::{ClusterOut, TimestampsOut};
use crate::json::reply::Decimal;
use crate::json::stores::{LossOut, StoreChanged, StoreOut, StorePatch, StoresOut, weight_in};
use crate::json::strict::not_one_of;
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, path, query,
    schema,
};
use crate::services::pd;
use actix_web::http::StatusCode;
use actix_web::{HttpRequest, web};
use std::collections::BTreeSet;
use troupe_actors::replica::support::core::is_quorum;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::{MAX_TIMESTAMPS, PdRequest, RegionRoute, StoreView};
use troupe_types::version::Feature;
use troupe_types::{Code, Peer, StoreId, to_millis};

const STORE: Param = path("id", ParamType::Number, "Id of the Store.");

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/cluster",
        name: "cluster",
        tag: "cluster",
        summary: "Describe the cluster",
        about: "Returns the cluster's nodes and the Placement Driver's leader.",
        replies: &[Reply::json::<ClusterOut>(200, "The cluster.")],
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/cluster",
        audience: Audience::Monitors,
        route: || web::to(cluster),
        ..READ
    },
    Operation {
        path: "/v1/stores",
        name: "stores",
        tag: "cluster",
        summary: "List Stores",
        about: "Returns every Store with its latest statistics.",
        replies: &[Reply::json::<StoresOut>(200, "The Stores.")],
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/stores",
        audience: Audience::Monitors,
        route: || web::to(stores),
        ..READ
    },
    Operation {
        path: "/v1/stores/{id}",
        name: "store",
        tag: "cluster",
        summary: "Get a Store",
        about: "Returns the Store with its latest statistics.",
        params: &[STORE],
        replies: &[Reply::json::<StoreOut>(200, "The Store.")],
        errors: &[Code::PdUnavailable, Code::StoreNotFound],
        curl: "curl localhost:20180/v1/stores/1",
        audience: Audience::Monitors,
        route: || web::to(store),
        ..READ
    },
    Operation {
        verb: Verb::Patch,
        path: "/v1/stores/{id}",
        name: "store_drain",
        tag: "cluster",
        summary: "Drain a Store, or change its weights or labels",
        about: "`{\"state\":\"leaving\"}` moves all its replicas to other Stores; GET shows how many are left. \
                Unless the Store is down, that is rejected if too few nodes would remain for a Region's replicas. `{\"state\":\"up\"}` \
                lets the Store accept replicas again. Weights and the snapshot limit need a separate request, and so do labels.",
        params: &[STORE],
        body: BodyKind::Json,
        takes: Content::Json(schema::<StorePatch>),
        replies: &[Reply::json::<StoreChanged>(202, "The change has started.")],
        errors: &[
            Code::PdUnavailable,
            Code::StoreNotFound,
            Code::OperatorConflict,
            Code::BadJson,
            Code::NotSupported,
        ],
        curl: "curl -X PATCH localhost:20180/v1/stores/4 -d '{\"state\":\"leaving\"}'",
        writes: true,
        route: || web::to(patch),
        ..READ
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/stores/{id}",
        name: "store_remove",
        tag: "cluster",
        summary: "Remove a Store",
        about: "The Store must have been drained and hold no replicas. Its id is never reused. Safe to repeat.",
        params: &[STORE],
        replies: &[Reply::json::<StoreChanged>(200, "Removed.")],
        errors: &[Code::PdUnavailable, Code::StoreNotFound, Code::StoreNotEmpty],
        curl: "curl -X DELETE localhost:20180/v1/stores/4",
        writes: true,
        route: || web::to(remove),
        ..READ
    },
    Operation {
        path: "/v1/lost-ranges",
        name: "lost_ranges",
        tag: "cluster",
        summary: "List the ranges that have no replica left",
        about: "Asks every running Store, and returns what is lost if those that are down never return. The \
                request is rejected while a Region without a majority may still have a replica.",
        replies: &[Reply::json::<LossOut>(200, "What would be lost.")],
        errors: &[Code::PdUnavailable, Code::OperatorConflict],
        curl: "curl localhost:20180/v1/lost-ranges",
        route: || web::to(lost_ranges),
        ..READ
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/lost-ranges",
        name: "lost_ranges_give_up",
        tag: "cluster",
        summary: "Give up the ranges that have no replica left",
        about: "Permanently removes the Stores that are down, and replaces the lost ranges with empty Regions, \
                which start within a Store's heartbeat. Does nothing if no range is lost. If the outcome is \
                unknown, get a new plan and repeat the request.",
        params: &[query(
            "plan",
            ParamType::Text,
            "Required. The `plan` that `GET /v1/lost-ranges` returned.",
        )],
        replies: &[Reply::json::<LossOut>(200, "What was given up.")],
        errors: &[Code::PdUnavailable, Code::OperatorConflict, Code::OutcomeUnknown],
        curl: "curl -X DELETE 'localhost:20180/v1/lost-ranges?plan=5f0c2a9e41d7b368'",
        writes: true,
        route: || web::to(give_up),
        ..READ
    },
    Operation {
        path: "/v1/ts",
        name: "timestamps",
        tag: "cluster",
        summary: "Get timestamps",
        about: "Timestamps are strictly increasing, even across a failover.",
        params: &[query(
            "count",
            ParamType::Range(1, 1024),
            "Number of timestamps, up to 1024. Default: 1.",
        )],
        replies: &[Reply::json::<TimestampsOut>(
            200,
            "The last of `count` consecutive timestamps.",
        )],
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/ts",
        audience: Audience::Users,
        route: || web::to(timestamps),
        ..READ
    },
];

pub(super) async fn cluster(call: Call) -> HandlerResult {
    ok(&ClusterOut::new(&pd::cluster(&call).await?, call.service().keeps_raw_history()))
}

/// Returns how long a Store may go without reporting and still count as alive.
fn silence_ms(call: &Call) -> u64 {
    to_millis(call.state.parts.config.pd.store_silent_after)
}

async fn all_stores(call: &Call) -> Result<Vec<StoreOut>, Problem> {
    let (view, silence) = (pd::cluster(call).await?, silence_ms(call));
    let scores = match pd::schedule(call, ScheduleRequest::Scores).await {
        Ok(ScheduleReply::Scores(scores)) => scores,
        Ok(_) | Err(_) => Vec::new(),
    };
    let score =
        |id: StoreId| scores.binary_search_by_key(&id, |it| it.store).ok().map(|at| &scores[at]);
    Ok(view
        .stores
        .iter()
        .map(|store| StoreOut::new(store, score(store.info.id), silence))
        .collect())
}

pub(super) async fn stores(call: Call) -> HandlerResult {
    ok(&StoresOut { items: all_stores(&call).await? })
}

async fn store(request: HttpRequest, call: Call) -> HandlerResult {
    let id = store_id(&request)?.get();
    let store = all_stores(&call).await?.into_iter().find(|store| store.id == id);
    let missing =
        || Problem::new(Code::StoreNotFound, format!("there is no Store {id}")).with("store", id);
    ok(&store.ok_or_else(missing)?)
}

fn store_id(request: &HttpRequest) -> Result<StoreId, Problem> {
    path_id(request, "id", Code::StoreNotFound).map(StoreId)
}

async fn patch(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let store = store_id(&request)?;
    let StorePatch { state, region_weight, leader_weight, snapshot_limit: snapshots, labels } =
        call.json(body).await?;
    let region_weight =
        region_weight.map(|it| weight_in("region_weight", it, false)).transpose()?;
    let leader_weight = leader_weight.map(|it| weight_in("leader_weight", it, true)).transpose()?;
    let is_tuned = region_weight.or(leader_weight).or(snapshots).is_some();
    // PD could refuse one of two requests, so a body may ask for only one.
    if [state.is_some(), labels.is_some(), is_tuned].into_iter().filter(|it| *it).count() != 1 {
        let detail = "specify either `state`, or `labels`, or any of `region_weight`, `leader_weight` and `snapshot_limit`";
        return Err(Problem::bad_parameter("state", detail));
    }
    let state = match state.as_deref() {
        Some("leaving") => {
            pd::command(&call, PdRequest::DrainStore { store }).await.map(|()| Some("leaving"))
        }
        Some("up") => {
            pd::command(&call, PdRequest::UndrainStore { store }).await.map(|()| Some("up"))
        }
        Some(other) => Err(not_one_of("state", other, &["leaving", "up"])),
        None if labels.is_some() && !call.service().cluster_version().allows(Feature::Labels) => {
            let detail = "labels can be changed once every node has been upgraded";
            Err(Problem::new(Code::NotSupported, detail))
        }
        None => {
            let change = match labels {
                Some(changes) => {
                    call.note_for_audit(&format!("labels: {}", serde_json::json!(changes)));
                    ScheduleRequest::LabelNode { store, changes }
                }
                None => {
                    ScheduleRequest::TuneStore { store, region_weight, leader_weight, snapshots }
                }
            };
            pd::schedule(&call, change).await.map(|_| None)
        }
    }?;
    json(StatusCode::ACCEPTED, &StoreChanged { id: store.get(), state })
}

async fn remove(request: HttpRequest, call: Call) -> HandlerResult {
    let store = store_id(&request)?;
    pd::command(&call, PdRequest::RemoveStore { store }).await?;
    ok(&StoreChanged { id: store.get(), state: Some("removed") })
}

async fn lost_ranges(call: Call) -> HandlerResult {
    let loss = call.service().find_loss(&call.options()).await?;
    ok(&LossOut::new(&loss, call.state.parts.env.clock.unix()))
}

async fn give_up(call: Call) -> HandlerResult {
    let plan = call.query.get("plan").and_then(|text| u64::from_str_radix(text, 16).ok());
    let detail = "`plan` must be the one that `GET /v1/lost-ranges` returned";
    let plan = plan.ok_or_else(|| Problem::bad_parameter("plan", detail))?;
    let loss = call.service().give_up(plan, &call.options()).await?;
    let out = LossOut::new(&loss, call.state.parts.env.clock.unix());
    if !out.ranges.is_empty() {
        call.note_for_audit(&format!(
            "gave up {} ranges and Stores {:?}",
            out.ranges.len(),
            out.stores
        ));
    }
    ok(&out)
}

/// Corrects the routes that have replicas on Stores that are down. A leader that sleeps, or has lost
/// its majority, does not report that.
pub(super) async fn mark_dead(call: &Call, routes: &mut [RegionRoute]) -> Result<(), Problem> {
    if routes.is_empty() {
        return Ok(());
    }
    let (view, silence) = (pd::cluster(call).await?, silence_ms(call));
    let is_alive = |store: &&StoreView| match store.silent_ms {
        Some(ms) => ms <= silence,
        // PD's leader is new, and the Store's first report may be on its way.
        None => {
            let node = store.info.node;
            node == call.state.parts.node.id || call.service().is_connected(node)
        }
    };
    let alive = view.stores.iter().filter(is_alive).map(|store| store.info.id).collect();
    for route in routes {
        mark_dead_in(route, &alive);
    }
    Ok(())
}

pub(crate) fn mark_dead_in(route: &mut RegionRoute, alive: &BTreeSet<StoreId>) {
    let peers = &route.region.peers;
    let has_majority = is_quorum(peers.iter().map(|it| (it.role, alive.contains(&it.store))));
    route.leader.take_if(|leader| !has_majority || !alive.contains(&leader.store));
    let is_down = |it: &&Peer| !alive.contains(&it.store) || route.down.contains(&it.id);
    route.down = peers.iter().filter(is_down).map(|it| it.id).collect();
}

async fn timestamps(call: Call) -> HandlerResult {
    let count = call.query.number("count", 1, u64::from(MAX_TIMESTAMPS))?.unwrap_or(1);
    let count = u32::try_from(count).unwrap_or(1);
    let last = pd::timestamps(&call, count).await?;
    ok(&TimestampsOut { ts: Decimal(last.get()), count })
}
