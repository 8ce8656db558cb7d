//! `/v1/schedulers`: the Placement Driver's schedulers and checkers.
use super::{HandlerResult, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::{Call, read_duration};
use crate::json::operators::{SchedulerBody, SchedulerOut, SchedulersOut};
use crate::json::strict::shortened;
use crate::operation::{
    BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, path, query, schema,
};
use crate::services::pd;
use actix_web::{HttpRequest, web};
use std::time::Duration;
use troupe_types::Code;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest, Scheduler};

const MAX_PAUSE: Duration = Duration::from_secs(30 * 86_400);

const NAME: Param = path(
    "name",
    ParamType::Like("^[a-z-]{1,64}$"),
    "Name of the scheduler, e.g. `balance-regions`.",
);

const ONE: Operation = Operation {
    path: "/v1/schedulers/{name}",
    tag: "placement",
    params: &[NAME],
    replies: &[Reply::json::<SchedulerOut>(200, "The scheduler.")],
    errors: &[Code::PdUnavailable, Code::NotFound, Code::NotSupported],
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/schedulers",
        name: "schedulers",
        tag: "placement",
        summary: "List schedulers and checkers",
        about: "Each says why it did or did not act. Their limits are the `schedule` keys of `/v1/config`.",
        replies: &[Reply::json::<SchedulersOut>(200, "The schedulers.")],
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/schedulers",
        route: || web::to(list),
        ..READ
    },
    Operation {
        name: "scheduler",
        summary: "Get a scheduler",
        about: "Returns its state, and why it did or did not act.",
        curl: "curl localhost:20180/v1/schedulers/balance-regions",
        route: || web::to(show),
        ..ONE
    },
    Operation {
        verb: Verb::Put,
        name: "scheduler_put",
        summary: "Switch a scheduler on or off",
        about: "Its running operators continue. The switch outlasts restarts.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<SchedulerBody>),
        errors: &[Code::PdUnavailable, Code::NotFound, Code::NotSupported, Code::BadJson],
        curl: "curl -X PUT localhost:20180/v1/schedulers/balance-regions -d '{\"enabled\":true}'",
        writes: true,
        route: || web::to(switch),
        ..ONE
    },
    Operation {
        verb: Verb::Delete,
        name: "scheduler_delete",
        summary: "Switch a scheduler off",
        about: "The same as PUT with `{\"enabled\":false}`.",
        curl: "curl -X DELETE localhost:20180/v1/schedulers/balance-regions",
        writes: true,
        route: || web::to(switch_off),
        ..ONE
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/schedulers/{name}/pause",
        name: "scheduler_pause",
        summary: "Pause a scheduler",
        about: "It resumes by itself, or when it is switched on. A scheduler that is off stays off.",
        params: &[
            NAME,
            query("for", ParamType::Duration, "Length of the pause, at most `30d`. Required."),
        ],
        curl: "curl -X POST 'localhost:20180/v1/schedulers/balance-regions/pause?for=10m'",
        writes: true,
        route: || web::to(pause),
        ..ONE
    },
];

fn scheduler(request: &HttpRequest) -> Result<Scheduler, Problem> {
    let name = request.match_info().get("name").unwrap_or_default();
    Scheduler::from_name(name).ok_or_else(|| {
        let known = Scheduler::ALL.map(Scheduler::name).join(", ");
        Problem::new(
            Code::NotFound,
            format!("there is no scheduler `{}`; choose from {known}", shortened(name)),
        )
    })
}

async fn all_after(call: &Call, request: ScheduleRequest) -> Result<Vec<SchedulerOut>, Problem> {
    let ScheduleReply::Schedulers(views) = pd::schedule(call, request).await? else {
        return Err(pd::other());
    };
    Ok(views.into_iter().map(SchedulerOut::from).collect())
}

async fn one_after(call: &Call, scheduler: Scheduler, request: ScheduleRequest) -> HandlerResult {
    if !scheduler.exists_at(call.service().cluster_version()) {
        let detail = format!("`{}` starts once every node has been upgraded", scheduler.name());
        return Err(Problem::new(Code::NotSupported, detail));
    }
    let found = all_after(call, request).await?.into_iter().find(|it| it.name == scheduler.name());
    ok(&found.ok_or_else(pd::other)?)
}

pub(super) async fn list(call: Call) -> HandlerResult {
    ok(&SchedulersOut { items: all_after(&call, ScheduleRequest::Schedulers).await? })
}

async fn show(request: HttpRequest, call: Call) -> HandlerResult {
    one_after(&call, scheduler(&request)?, ScheduleRequest::Schedulers).await
}

async fn switch(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let scheduler = scheduler(&request)?;
    let is_on = call.json::<SchedulerBody>(body).await?.enabled;
    one_after(&call, scheduler, ScheduleRequest::SwitchScheduler { scheduler, is_on }).await
}

async fn switch_off(request: HttpRequest, call: Call) -> HandlerResult {
    let scheduler = scheduler(&request)?;
    one_after(&call, scheduler, ScheduleRequest::SwitchScheduler { scheduler, is_on: false }).await
}

async fn pause(request: HttpRequest, call: Call) -> HandlerResult {
    let scheduler = scheduler(&request)?;
    let length = call.query.get("for").map(|text| read_duration("for", text)).transpose()?;
    let Some(length) = length.filter(|length| *length <= MAX_PAUSE) else {
        return Err(Problem::bad_parameter(
            "for",
            "`for` must be a duration of at most 30d, e.g. `10m`",
        ));
    };
    one_after(&call, scheduler, ScheduleRequest::PauseScheduler { scheduler, length }).await
}
