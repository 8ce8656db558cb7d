//! `/v1/jobs`: follows and controls backups, restores, feeds and flashbacks.
use super::{HandlerResult, ok};
use crate::gate::call::Call;
use crate::json::describe_job::foreign;
use crate::json::jobs::{JobOut, JobsOut};
use crate::operation::{Operation, Param, ParamType, READ, Reply, Verb, path, query};
use actix_web::{HttpRequest, web};
use troupe_actors::client::kv_service::ServiceError;
use troupe_jobs::{Action, Job};
use troupe_types::Code;

const NAME: Param = path("name", ParamType::Like("^[A-Za-z0-9_.-]+$"), "Name of the job.");
const ONE_JOB: Operation = Operation {
    path: "/v1/jobs/{name}",
    tag: "jobs",
    params: &[NAME],
    replies: &[Reply::json::<JobOut>(200, "The job.")],
    errors: &[Code::JobNotFound, Code::PdUnavailable],
    ..READ
};
const CHANGE: Operation = Operation {
    verb: Verb::Post,
    errors: &[Code::JobNotFound, Code::JobConflict, Code::PdUnavailable, Code::TxnOutcomeUnknown],
    writes: true,
    ..ONE_JOB
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/jobs",
        name: "jobs_list",
        tag: "jobs",
        summary: "List jobs",
        about: "Lists backups, restores, feeds and flashbacks, and the changefeeds and log backups that TiCDC, TiKV-CDC and BR run. Beyond 128 jobs, the oldest ones that are done are forgotten.",
        replies: &[Reply::json::<JobsOut>(200, "The jobs.")],
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/jobs",
        route: || web::to(list),
        ..READ
    },
    Operation {
        name: "jobs_get",
        summary: "Get a job",
        about: "Returns the job's state, progress and lag.",
        curl: "curl localhost:20180/v1/jobs/monday",
        route: || web::to(get),
        ..ONE_JOB
    },
    Operation {
        path: "/v1/jobs/{name}/pause",
        name: "jobs_pause",
        summary: "Pause a job",
        about: "Returns once the job has stopped writing. The versions that it needs are kept for `jobs.hold`.",
        curl: "curl -X POST localhost:20180/v1/jobs/monday/pause",
        route: || web::to(|request, call| control(request, call, Action::Pause)),
        ..CHANGE
    },
    Operation {
        path: "/v1/jobs/{name}/resume",
        name: "jobs_resume",
        summary: "Resume a job",
        about: "Continues a paused or failed job from its checkpoint.",
        params: &[
            NAME,
            query(
                "here",
                ParamType::Switch,
                "Move the job to this node. For a restore or flashback, its previous node must have been stopped.",
            ),
        ],
        curl: "curl -X POST localhost:20180/v1/jobs/monday/resume",
        route: || web::to(resume),
        ..CHANGE
    },
    Operation {
        path: "/v1/jobs/{name}/finish",
        name: "jobs_finish",
        summary: "Finish a feed or continuous backup",
        about: "The job is `done` once it has copied every change that was acknowledged before this request.",
        curl: "curl -X POST localhost:20180/v1/jobs/monday/finish",
        route: || web::to(|request, call| control(request, call, Action::Finish)),
        ..CHANGE
    },
    Operation {
        verb: Verb::Delete,
        name: "jobs_delete",
        summary: "Delete a job",
        about: "Pauses the job, waits until it has stopped writing, and removes it and its barrier. The files and keys that it has written remain. After an unknown outcome, the job may be paused; repeat the request.",
        curl: "curl -X DELETE localhost:20180/v1/jobs/monday",
        route: || web::to(remove),
        ..CHANGE
    },
];

fn name_of(request: &HttpRequest) -> &str {
    request.match_info().get("name").unwrap_or_default()
}

pub(super) fn describe(call: &Call, job: Job) -> JobOut {
    dated(call, JobOut::new(job, &call.state.parts.jobs, call.service().cluster_time()))
}

fn dated(call: &Call, mut shown: JobOut) -> JobOut {
    for point in shown.resolved.iter_mut().chain([&mut shown.created]) {
        point.time = point.time.dated(call.shift());
    }
    shown
}

async fn list(call: Call) -> HandlerResult {
    let (jobs, options) = (&call.state.parts.jobs, call.options());
    let (own, others) = tokio::try_join!(jobs.list(&options), jobs.list_foreign(&options))?;
    let now = call.service().cluster_time();
    let others = others.into_iter().map(|job| dated(&call, foreign(job, now)));
    ok(&JobsOut { items: own.into_iter().map(|job| describe(&call, job)).chain(others).collect() })
}

/// Fails if another program runs the job called `name`.
async fn check_own(name: &str, call: &Call) -> Result<(), ServiceError> {
    let Some(job) = call.state.parts.jobs.get_foreign(name, &call.options()).await? else {
        return Ok(());
    };
    let detail = format!("cannot change job {name}: {}", job.program.control);
    Err(ServiceError::new(Code::JobConflict, detail))
}

async fn get(request: HttpRequest, call: Call) -> HandlerResult {
    let (jobs, options) = (&call.state.parts.jobs, call.options());
    if let Some(job) = jobs.get_foreign(name_of(&request), &options).await? {
        return ok(&dated(&call, foreign(job, call.service().cluster_time())));
    }
    let job = jobs.get(name_of(&request), &options).await?;
    let details = jobs.details(&job, &options).await?;
    ok(&describe(&call, job).with_details(details))
}

async fn control(request: HttpRequest, call: Call, action: Action) -> HandlerResult {
    check_own(name_of(&request), &call).await?;
    ok(&describe(
        &call,
        call.state.parts.jobs.control(name_of(&request), action, &call.options()).await?,
    ))
}

async fn resume(request: HttpRequest, call: Call) -> HandlerResult {
    let here = call.query.switch("here")?;
    control(request, call, Action::Resume { here }).await
}

async fn remove(request: HttpRequest, call: Call) -> HandlerResult {
    check_own(name_of(&request), &call).await?;
    let job = call.state.parts.jobs.delete(name_of(&request), &call.options()).await?;
    ok(&JobOut { state: "deleted", ..describe(&call, job) })
}
