//! `/v1/operators`: running and recent changes to Regions.
use super::pages::{LIMIT, limit};
use super::{HandlerResult, json_offloaded, json_with, ok, path_id};
use crate::error::Problem;
use crate::gate::call::{Call, read_duration};
use crate::json::operators::{OperatorOut, OperatorsOut, STATE_NAMES, state_from_name};
use crate::operation::{Operation, Param, ParamType, READ, Reply, Verb, path, query};
use crate::services::pd;
use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, web};
use std::time::Duration;
use troupe_config::units::duration;
use troupe_types::pd::schedule::{OperatorFilter, OperatorRecord, ScheduleReply, ScheduleRequest};
use troupe_types::pd::{OperatorRequest, OperatorState, OperatorView};
use troupe_types::{Code, RegionId};

/// How often to poll PD while waiting for an operator.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const OPERATOR: Param = path("id", ParamType::Number, "Id of the operator.");

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/operators",
        name: "operators",
        tag: "regions",
        summary: "List operators",
        about: "Lists running and recent changes to Regions, newest first. The Placement Driver remembers \
                the last 1000 that have ended. Long split keys are truncated.",
        params: &[
            query("region", ParamType::Number, "Only operators for this Region."),
            query("state", ParamType::Choice(STATE_NAMES), "Only operators in this state."),
            query(
                "since",
                ParamType::Number,
                "Only operators that started after the one with this id.",
            ),
            LIMIT,
        ],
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
        params: &[OPERATOR],
        replies: &[Reply::json::<OperatorOut>(200, "The operator.")],
        errors: &[Code::PdUnavailable, Code::NotFound],
        curl: "curl localhost:20180/v1/operators/17",
        route: || web::to(one),
        ..READ
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/operators/{id}",
        name: "operator_cancel",
        tag: "regions",
        summary: "Cancel an operator",
        about: "Completed steps stay in effect. Balancing leaves the Region alone for `schedule.cooldown`, \
                and then any learner that is left over is removed. Does nothing if the operator has ended.",
        params: &[OPERATOR],
        replies: &[Reply::json::<OperatorOut>(200, "The operator, which has ended.")],
        errors: &[Code::PdUnavailable, Code::NotFound],
        curl: "curl -X DELETE localhost:20180/v1/operators/17",
        writes: true,
        route: || web::to(cancel),
        ..READ
    },
];

async fn records(call: &Call, request: ScheduleRequest) -> Result<Vec<OperatorRecord>, Problem> {
    let ScheduleReply::Operators(records) = pd::schedule(call, request).await? else {
        return Err(pd::other());
    };
    Ok(records)
}

pub(super) async fn list(call: Call) -> HandlerResult {
    let filter = OperatorFilter {
        id: None,
        region: call.query.number("region", 0, u64::MAX)?.map(RegionId),
        state: call.query.choice("state", STATE_NAMES, state_from_name)?,
        after: call.query.number("since", 0, u64::MAX)?.unwrap_or(0),
        limit: limit(&call)?,
    };
    let found = records(&call, ScheduleRequest::Operators(filter)).await?;
    let show = move || OperatorsOut { items: found.into_iter().map(OperatorOut::from).collect() };
    json_offloaded(&call, show).await
}

async fn one(request: HttpRequest, call: Call) -> HandlerResult {
    let id = path_id(&request, "id", Code::NotFound)?;
    let filter = OperatorFilter { id: Some(id), limit: 1, ..OperatorFilter::default() };
    let found = records(&call, ScheduleRequest::Operators(filter)).await?.pop();
    let missing = || Problem::new(Code::NotFound, format!("there is no operator {id}"));
    ok(&OperatorOut::from(found.ok_or_else(missing)?))
}

async fn cancel(request: HttpRequest, call: Call) -> HandlerResult {
    let id = path_id(&request, "id", Code::NotFound)?;
    let found = records(&call, ScheduleRequest::CancelOperator { id }).await?.pop();
    ok(&OperatorOut::from(found.ok_or_else(pd::other)?))
}

/// Responds with the operator that `request` would create.
pub async fn planned(call: &Call, region: RegionId, request: OperatorRequest) -> HandlerResult {
    let found = records(call, ScheduleRequest::PlanOperator { region, request }).await?.pop();
    ok(&OperatorOut {
        state: "planned",
        ..OperatorOut::from(&found.ok_or_else(pd::other)?.operator)
    })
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
