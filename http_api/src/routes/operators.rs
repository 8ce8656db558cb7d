//! `/v1/operators`: running and recent changes to Regions.
use super::operation::{Operation, ParamType, READ, Reply, path, query};
use super::{HandlerResult, json_offloaded, json_with, ok, path_id};
use crate::error::Problem;
use crate::gate::call::{Call, read_duration};
use crate::json::cluster::{OperatorOut, OperatorsOut};
use crate::pd;
use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, web};
use std::time::Duration;
use troupe_config::units::duration;
use troupe_types::pd::{OperatorState, OperatorView};
use troupe_types::{Code, RegionId};

/// How often to poll PD while waiting for an operator.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/operators",
        name: "operators",
        tag: "regions",
        summary: "List operators",
        about: "Lists running and recent changes to Regions, newest first. Long split keys are truncated.",
        params: &[query("region", ParamType::Number, "Only operators for this Region.")],
        replies: &[Reply::json::<OperatorsOut>(200, "The operators.")],
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/operators",
        route: || web::to(list),
        ..READ
    },
    Operation {
        path: "/v1/operators/{id}",
        name: "operator",
        tag: "regions",
        summary: "Get an operator",
        about: "Returns the operator's state and the progress of each step.",
        params: &[path("id", ParamType::Number, "Id of the operator.")],
        replies: &[Reply::json::<OperatorOut>(200, "The operator.")],
        errors: &[Code::PdUnavailable, Code::NotFound],
        curl: "curl localhost:20180/v1/operators/17",
        route: || web::to(one),
        ..READ
    },
];

async fn list(call: Call) -> HandlerResult {
    let region = call.query.number("region", 0, u64::MAX)?.map(RegionId);
    let mut all = pd::operators(&call).await?;
    all.retain(|view| region.is_none_or(|region| view.region == region));
    let show = move || OperatorsOut { items: all.iter().map(OperatorOut::from).collect() };
    json_offloaded(&call, show).await
}

async fn one(request: HttpRequest, call: Call) -> HandlerResult {
    let id = path_id(&request, "id", Code::NotFound)?;
    let found = pd::operator(&call, id).await?;
    let missing = || Problem::new(Code::NotFound, format!("there is no operator {id}"));
    ok(&OperatorOut::from(&found.ok_or_else(missing)?))
}

/// Parses `wait`: how long to wait for the operator to finish.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn wait_of(call: &Call) -> Result<Duration, Problem> {
    let Some(text) = call.query.get("wait") else { return Ok(Duration::ZERO) };
    let (wait, max) = (read_duration("wait", text)?, call.state.parts.config.limits.deadline_max);
    if wait > max {
        let detail = format!("`wait` must be at most {}", duration::to_text(max));
        return Err(Problem::bad_parameter("wait", detail));
    }
    Ok(wait)
}

/// Waits up to `wait` for a new operator to finish, then responds. If polling PD fails, the response
/// has the last known state rather than an error, because the operator has been created.
pub async fn added(call: &Call, mut operator: OperatorView, wait: Duration) -> HandlerResult {
    let env = &call.state.parts.env;
    let until = env.now().after(wait);
    while operator.state == OperatorState::Running && env.now() < until {
        env.spawner.sleep(POLL_INTERVAL.min(until.since(env.now()))).await;
        match pd::operator(call, operator.id).await {
            Ok(Some(latest)) => operator = latest,
            Ok(None) => {
                let reason = "PD no longer knows the operator; its leader may have changed";
                (operator.state, operator.reason) = (OperatorState::Unknown, Some(reason.into()));
            }
            Err(_) => {}
        }
    }
    let mut reply = match operator.state {
        OperatorState::Running => HttpResponse::Accepted(),
        _ => HttpResponse::Ok(),
    };
    reply.insert_header((header::LOCATION, format!("/v1/operators/{}", operator.id)));
    json_with(reply, &OperatorOut::from(&operator))
}
