//! `/v1/gc`: the safe points and barriers that control garbage collection.
use super::{HandlerResult, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::{Call, read_duration};
use crate::json::reply::Decimal;
use crate::json::txn::locks::GcOut;
use crate::json::txn::request::{BarrierBody, GcBody};
use crate::json::txn::when::When;
use crate::operation::{
    BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, path, schema,
};
use crate::services::pd;
use crate::services::txn::moment;
use actix_web::{HttpRequest, web};
use troupe_types::pd::PdRequest;
use troupe_types::txn::gc::GcBarrier;
use troupe_types::{Code, UnixMillis, to_millis};

const SERVICE: Param = path(
    "service",
    ParamType::Like("^[A-Za-z0-9._-]{1,64}$"),
    "Name of the service. Each service has one barrier.",
);
const MAX_NAME_LEN: usize = 64;
const STATE: &[Reply] = &[Reply::json::<GcOut>(200, "Safe points and barriers.")];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/gc",
        name: "gc",
        tag: "gc",
        summary: "Get safe points and barriers",
        about: "Reads before `txn_safe_point` are rejected. Versions that were replaced before `gc_safe_point` \
                may have been garbage-collected.",
        replies: STATE,
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/gc",
        route: || web::to(show),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/gc",
        name: "gc_advance",
        tag: "gc",
        summary: "Advance the safe point",
        about: "Allows versions replaced before this time to be garbage-collected, unless a barrier protects \
                them. The safe point never moves backwards. Collection begins once every Store has the new safe \
                point and no older locks remain.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<GcBody>),
        replies: STATE,
        errors: &[Code::BadJson, Code::PdUnavailable],
        curl: "curl localhost:20180/v1/gc -d '{\"safe_point\":\"-10m\"}'",
        writes: true,
        route: || web::to(advance),
        ..READ
    },
    Operation {
        verb: Verb::Put,
        path: "/v1/gc/barriers/{service}",
        name: "gc_barrier_put",
        tag: "gc",
        summary: "Keep old versions",
        about: "Sets a barrier: versions from `at` onwards are kept until `ttl` elapses or the barrier is \
                removed. It also holds the collectors and range drops of TiKV's clients. Rejected if `at` is before the safe point.",
        params: &[SERVICE],
        body: BodyKind::Json,
        takes: Content::Json(schema::<BarrierBody>),
        replies: STATE,
        errors: &[Code::BadJson, Code::SnapshotGone, Code::PdUnavailable],
        curl: "curl -X PUT localhost:20180/v1/gc/barriers/backup -d '{\"at\":\"-1m\",\"ttl\":\"1h\"}'",
        writes: true,
        route: || web::to(keep),
        ..READ
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/gc/barriers/{service}",
        name: "gc_barrier_delete",
        tag: "gc",
        summary: "Remove a barrier",
        about: "Succeeds even if there is no such barrier.",
        params: &[SERVICE],
        replies: STATE,
        errors: &[Code::PdUnavailable],
        curl: "curl -X DELETE localhost:20180/v1/gc/barriers/backup",
        writes: true,
        route: || web::to(release),
        ..READ
    },
];

fn describe(call: &Call, state: impl Into<GcOut>) -> GcOut {
    let mut shown: GcOut = state.into();
    for end in shown.barriers.iter_mut().filter_map(|it| it.expires_at_ms.as_mut()) {
        *end = call.shift().date_of(UnixMillis(*end)).get();
    }
    shown
}

async fn show(call: Call) -> HandlerResult {
    ok(&describe(&call, pd::gc(&call, PdRequest::GcState).await?))
}

async fn advance(call: Call, body: Body) -> HandlerResult {
    let text = call.json::<GcBody>(body).await?.safe_point;
    let when = When::parse("safe_point", &text)?;
    let options = call.options();
    let target = moment::resolve(&call, "safe_point", when, &options).await?;
    if target > call.service().timestamp(&options).await? {
        let detail = "`safe_point` must be in the past";
        return Err(Problem::bad_parameter("safe_point", detail));
    }
    let state = pd::gc(&call, PdRequest::AdvanceTxnSafePoint { target }).await?;
    ok(&GcOut { requested: Some(Decimal(target.get())), ..describe(&call, state) })
}

async fn keep(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let service = service_of(&request)?;
    if service.starts_with(GcBarrier::JOB_PREFIX) {
        return Err(Problem::bad_parameter("service", "names that start with `job.` are reserved"));
    }
    let body = call.json::<BarrierBody>(body).await?;
    let when = When::parse("at", &body.at)?;
    let ttl = body
        .ttl
        .as_deref()
        .map_or(Ok(call.state.parts.config.jobs.hold), |ttl| read_duration("ttl", ttl))?;
    let ts = moment::resolve(&call, "at", when, &call.options()).await?;
    // PD expires barriers by the oracle's clock, which may be far from this node's.
    let now = call.service().timestamp(&call.options()).await?.physical_ms();
    let expires_at = Some(UnixMillis(now.saturating_add(to_millis(ttl))));
    let barrier = GcBarrier { service, ts, expires_at };
    let set = pd::gc(&call, PdRequest::SetGcBarrier(barrier)).await;
    // The safe point never moves back, so the same request can never succeed.
    let refused =
        |problem: Problem| Problem { is_final: problem.code == Code::SnapshotGone, ..problem };
    ok(&describe(&call, set.map_err(refused)?))
}

async fn release(request: HttpRequest, call: Call) -> HandlerResult {
    let service = service_of(&request)?;
    ok(&describe(&call, pd::gc(&call, PdRequest::RemoveGcBarrier { service }).await?))
}

fn service_of(request: &HttpRequest) -> Result<String, Problem> {
    let name = request.match_info().get("service").unwrap_or_default();
    let plain = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_' | b'.');
    if (1..=MAX_NAME_LEN).contains(&name.len()) && name.bytes().all(plain) {
        return Ok(name.to_owned());
    }
    let detail = "a service name must consist of 1 to 64 letters, digits, `-`, `_` or `.`";
    Err(Problem::bad_parameter("service", detail))
}
