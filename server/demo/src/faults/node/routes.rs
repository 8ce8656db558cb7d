//! `/v1/faults`, which a node passes on to the demo, and the middleware that loses replies.
use super::{demo, seams, watch};
use crate::faults::api::{FaultBody, FaultOut, FaultsOut, Refusal, Request, TimelineOut};
use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::StatusCode;
use actix_web::middleware::{DefaultHeaders, Next, from_fn};
use actix_web::{HttpRequest, HttpResponse, Route, web};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::atomic::Ordering::Relaxed;
use troupe_http_api::Problem;
use troupe_http_api::gate::body::Body;
use troupe_http_api::gate::call::Call;
use troupe_http_api::json::reply::to_body;
use troupe_http_api::limits::connection::hang_up;
use troupe_http_api::operation::{
    Audience, BodyKind, Content, Operation, ParamType, READ, Reply, TXNS_COMMIT, Verb, path, schema,
};
use troupe_http_api::routes::HandlerResult;
use troupe_types::Code;

const FAULTS: Operation = Operation { path: "/v1/faults", tag: "faults", ..READ };

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Post,
        name: "faults_add",
        summary: "Break something",
        about: "Only the demo has this. The response comes once the fault is in effect, unless it brings down \
                the node that responds.",
        body: BodyKind::SmallJson,
        takes: Content::Json(schema::<FaultBody>),
        replies: &[Reply::json::<FaultOut>(201, "The fault.")],
        errors: &[Code::BadJson, Code::NotFound],
        curl: "curl localhost:20180/v1/faults -d '{\"kind\":\"pause\",\"node\":3,\"duration\":\"5s\"}'",
        writes: true,
        route: || web::to(add),
        ..FAULTS
    },
    Operation {
        name: "faults",
        summary: "List the active faults",
        about: "Any node of the demo knows them all.",
        replies: &[Reply::json::<FaultsOut>(200, "The faults, oldest first.")],
        curl: "curl localhost:20180/v1/faults",
        audience: Audience::Monitors,
        route: || web::to(|_: Call| pass_on::<FaultsOut>(StatusCode::OK, Request::List)),
        ..FAULTS
    },
    Operation {
        verb: Verb::Delete,
        name: "faults_undo_all",
        summary: "Undo all faults",
        about: "The response comes once the nodes that were down listen again. They may not be ready yet.",
        replies: &[Reply::json::<FaultsOut>(200, "The faults that have ended.")],
        curl: "curl -X DELETE localhost:20180/v1/faults",
        writes: true,
        route: || web::to(|_: Call| pass_on::<FaultsOut>(StatusCode::OK, Request::EndAll)),
        ..FAULTS
    },
    Operation {
        path: "/v1/faults/timeline",
        name: "faults_timeline",
        summary: "Get the last five minutes",
        about: "Returns the faults, crashes, elections and repairs, with the errors and latency of clients.",
        replies: &[Reply::json::<TimelineOut>(200, "The timeline.")],
        curl: "curl localhost:20180/v1/faults/timeline",
        audience: Audience::Monitors,
        route: || web::to(|_: Call| pass_on::<TimelineOut>(StatusCode::OK, Request::Timeline)),
        ..FAULTS
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/faults/{id}",
        name: "faults_undo",
        summary: "Undo a fault",
        about: "The response comes once a node that was down listens again. It may not be ready yet.",
        params: &[path("id", ParamType::Number, "Id of the fault.")],
        replies: &[Reply::json::<FaultOut>(200, "The fault, which has ended.")],
        errors: &[Code::NotFound],
        curl: "curl -X DELETE localhost:20180/v1/faults/1",
        writes: true,
        route: || web::to(undo),
        ..FAULTS
    },
];

async fn add(call: Call, body: Body) -> HandlerResult {
    pass_on::<FaultOut>(StatusCode::CREATED, Request::Add(call.json(body).await?)).await
}

async fn undo(request: HttpRequest, _call: Call) -> HandlerResult {
    let id = request.match_info().get("id").and_then(|it| it.parse().ok());
    let id =
        id.ok_or_else(|| Problem::bad_parameter("id", "`id` must be the number of a fault"))?;
    pass_on::<FaultOut>(StatusCode::OK, Request::End(id)).await
}

async fn pass_on<T: Serialize + DeserializeOwned>(
    status: StatusCode,
    request: Request,
) -> HandlerResult {
    let answer: Option<Result<T, Refusal>> = demo().call(request).await;
    match answer.ok_or_else(|| Problem::internal("the demo has not answered"))? {
        Ok(body) => {
            Ok(HttpResponse::build(status).content_type("application/json").body(to_body(&body)?))
        }
        Err(Refusal::Invalid(field, why)) => Err(Problem::bad_parameter(&field, why)),
        Err(Refusal::NotFound(why)) => Err(Problem::new(Code::NotFound, why)),
    }
}

pub(super) fn wrap(operation: &Operation, route: Route) -> Route {
    let Operation { name, path, writes, data, body, .. } = *operation;
    let is_step = path.starts_with("/v1/txns") && name != TXNS_COMMIT;
    // An import responds before it has written.
    if writes && data && !is_step && body != BodyKind::Lines && !path.ends_with("/keepalive") {
        route.wrap(from_fn(lose_reply))
    } else if name == "auth_whoami" {
        // The dashboard's first request. It tells the page that there are faults.
        route.wrap(DefaultHeaders::new().add(("kv-faults", FAULTS.path)))
    } else {
        route
    }
}

async fn lose_reply(
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, actix_web::Error> {
    let response = next.call(request).await?;
    let is_txn = response.request().path().starts_with("/v1/txn");
    let has_only_read = is_txn && !response.headers().contains_key("kv-version");
    if response.status().is_success()
        && !has_only_read
        && seams::conditions().may_lose_replies
        && demo().call(Request::Committed).await == Some(Ok::<_, Refusal>(true))
    {
        watch::LOST_REPLIES.fetch_add(1, Relaxed);
        hang_up(response.request());
    }
    Ok(response)
}
