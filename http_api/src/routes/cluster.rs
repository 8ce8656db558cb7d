//! `/v1/cluster`, `/v1/stores`, `/v1/ts`: the cluster as the Placement Driver sees it.
use super::operation::{
    Content, Operation, Param, ParamType, READ, Reply, Verb, path, query, schema,
};
use super::{HandlerResult, json, ok, path_id};
use crate::error::Problem;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::Call;
use crate::json::cluster::{ClusterOut, StoreChanged, StoreOut, StoresOut, TimestampsOut};
use crate::json::reply::Decimal;
use crate::json::request::StorePatch;
use crate::json::strict::not_one_of;
use crate::pd;
use actix_web::http::StatusCode;
use actix_web::{HttpRequest, web};
use troupe_types::pd::{MAX_TIMESTAMPS, PdRequest};
use troupe_types::{Code, StoreId};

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
        route: || web::to(store),
        ..READ
    },
    Operation {
        verb: Verb::Patch,
        path: "/v1/stores/{id}",
        name: "store_drain",
        tag: "cluster",
        summary: "Drain a Store, or stop draining it",
        about: "`{\"state\":\"leaving\"}` moves all its replicas to other Stores; GET shows how many are left. \
                The request is rejected if too few nodes would remain for a Region's replicas. `{\"state\":\"up\"}` \
                lets the Store accept replicas again.",
        params: &[STORE],
        body: BodyKind::Json,
        takes: Content::Json(schema::<StorePatch>),
        replies: &[Reply::json::<StoreChanged>(202, "The change has started.")],
        errors: &[Code::PdUnavailable, Code::StoreNotFound, Code::OperatorConflict, Code::BadJson],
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
        about: "The Store must have been drained and hold no replicas. Its id is never reused.",
        params: &[STORE],
        replies: &[Reply::json::<StoreChanged>(200, "Removed.")],
        errors: &[Code::PdUnavailable, Code::StoreNotFound, Code::StoreNotEmpty],
        curl: "curl -X DELETE localhost:20180/v1/stores/4",
        writes: true,
        route: || web::to(remove),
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
        route: || web::to(timestamps),
        ..READ
    },
];

async fn cluster(call: Call) -> HandlerResult {
    ok(&ClusterOut::from(&pd::cluster(&call).await?))
}

/// Returns how long a Store may go without reporting and still count as alive.
fn silence_ms(call: &Call) -> u64 {
    let silence = call.state.parts.config.pd.store_silent_after;
    u64::try_from(silence.as_millis()).unwrap_or(u64::MAX)
}

async fn stores(call: Call) -> HandlerResult {
    let (view, silence) = (pd::cluster(&call).await?, silence_ms(&call));
    ok(&StoresOut { items: view.stores.iter().map(|s| StoreOut::new(s, silence)).collect() })
}

async fn store(request: HttpRequest, call: Call) -> HandlerResult {
    let id = store_id(&request)?;
    let view = pd::cluster(&call).await?;
    let store = view.stores.iter().find(|store| store.info.id == id);
    let missing = || {
        let detail = format!("there is no Store {id}");
        Problem::new(Code::StoreNotFound, detail).with("store", id.get())
    };
    ok(&StoreOut::new(store.ok_or_else(missing)?, silence_ms(&call)))
}

fn store_id(request: &HttpRequest) -> Result<StoreId, Problem> {
    path_id(request, "id", Code::StoreNotFound).map(StoreId)
}

async fn patch(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let store = store_id(&request)?;
    let (state, change) = match call.json::<StorePatch>(body).await?.state.as_str() {
        "leaving" => ("leaving", PdRequest::DrainStore { store }),
        "up" => ("up", PdRequest::UndrainStore { store }),
        other => return Err(not_one_of("state", other, &["leaving", "up"])),
    };
    pd::command(&call, change).await?;
    json(StatusCode::ACCEPTED, &StoreChanged { id: store.get(), state })
}

async fn remove(request: HttpRequest, call: Call) -> HandlerResult {
    let store = store_id(&request)?;
    pd::command(&call, PdRequest::RemoveStore { store }).await?;
    ok(&StoreChanged { id: store.get(), state: "removed" })
}

async fn timestamps(call: Call) -> HandlerResult {
    let count = call.query.number("count", 1, u64::from(MAX_TIMESTAMPS))?.unwrap_or(1);
    let count = u32::try_from(count).unwrap_or(1);
    let last = pd::timestamps(&call, count).await?;
    ok(&TimestampsOut { ts: Decimal(last.get()), count })
}
