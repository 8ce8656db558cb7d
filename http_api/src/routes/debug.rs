//! `/v1/actors/{id}/recording` and `/v1/profile`: material for finding a bug or a bottleneck.
use super::live::{NODE, ask_one};
use super::{HandlerResult, ok, path_id};
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::node::RecordingOut;
use crate::operation::{Content, Operation, ParamType, READ, Reply, Verb, path, query};
use crate::profile::{ProfileError, ProfileKind};
use actix_web::http::header::ContentType;
use actix_web::{HttpRequest, HttpResponse, web};
use std::time::Duration;
use troupe_actors::runtime::observe::{Query, Report, Saved};
use troupe_types::Code;

const MAX_SECONDS: u64 = 60;

const PROFILE: Operation = Operation {
    verb: Verb::Post,
    tag: "node",
    params: &[
        query(
            "seconds",
            ParamType::Range(1, MAX_SECONDS),
            "How long to sample, up to 60. Default: 10.",
        ),
        query(
            "format",
            ParamType::Choice(&["top", "folded"]),
            "`top` lists the main functions, and `folded` every stack for a flame graph. Default: `top`.",
        ),
    ],
    replies: &[Reply { status: 200, about: "The profile.", content: Content::Text("text/plain") }],
    errors: &[Code::ServerBusy, Code::NotReady],
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Post,
        path: "/v1/actors/{id}/recording",
        name: "actor_recording",
        tag: "node",
        summary: "Save an actor's recording",
        about: "Writes the actor's last inputs to a file on its node, for `troupe debug replay`. The file may \
                contain keys and values, so it cannot be downloaded. A node keeps the last 16.",
        params: &[path("id", ParamType::Number, "Id of the actor on its node."), NODE],
        replies: &[Reply::json::<RecordingOut>(200, "The file was written.")],
        errors: &[Code::NotFound, Code::NotReady],
        curl: "curl -X POST localhost:20180/v1/actors/1/recording",
        route: || web::to(record),
        ..READ
    },
    Operation {
        path: "/v1/profile/cpu",
        name: "profile_cpu",
        summary: "Take a CPU profile",
        about: "Samples this node's process, and returns milliseconds of CPU time by function. Time in the kernel \
                and the C library is shown only as a total. A process takes one profile at a time.",
        curl: "curl -X POST 'localhost:20180/v1/profile/cpu?seconds=1'",
        route: || web::to(|call| profile(call, ProfileKind::Cpu)),
        ..PROFILE
    },
    Operation {
        path: "/v1/profile/heap",
        name: "profile_heap",
        summary: "Take a heap profile",
        about: "Samples this node's allocations, and returns the bytes that are still in use at the end, by \
                function. Older allocations and RocksDB's are not included. A process takes one profile at a time.",
        curl: "curl -X POST 'localhost:20180/v1/profile/heap?seconds=1'",
        route: || web::to(|call| profile(call, ProfileKind::Heap)),
        ..PROFILE
    },
];

async fn record(request: HttpRequest, call: Call) -> HandlerResult {
    let id = path_id(&request, "id", Code::NotFound)?;
    let (node, Report::Saved(Some(saved))) = ask_one(&call, Query::SaveRecording(id)).await? else {
        return Err(Problem::new(Code::NotFound, format!("there is no actor {id} on that node")));
    };
    let failed =
        |why| Problem::new(Code::NotReady, format!("node {node} cannot save the recording: {why}"));
    let Saved { actor, file, is_replayable } = saved.map_err(failed)?;
    ok(&RecordingOut { node: node.get(), actor, file, replayable: is_replayable })
}

async fn profile(call: Call, kind: ProfileKind) -> HandlerResult {
    let seconds = call.query.number("seconds", 1, MAX_SECONDS)?.unwrap_or(10);
    let (profiler, is_folded) =
        (call.state.parts.profiler, call.query.get("format") == Some("folded"));
    let busy = || {
        Problem::new(
            Code::ServerBusy,
            "another profile is being taken; try again when it has finished",
        )
    };
    let turn = call.state.profiles.clone().try_acquire_owned().map_err(|_| busy())?;
    let (done, result) = tokio::sync::oneshot::channel();
    let work = move || {
        let profile = profiler(kind, Duration::from_secs(seconds));
        let text =
            profile.map(|it| if is_folded { it.folded() } else { it.summary(kind, seconds) });
        drop(turn);
        let _ = done.send(text);
    };
    // A thread from the pool would hold up the node's shutdown. If none starts, `done` is dropped.
    let _ = std::thread::Builder::new().name("profile".to_owned()).spawn(work);
    match result.await.unwrap_or_else(|_| Err(ProfileError::Failed("its thread failed".to_owned())))
    {
        Ok(text) => Ok(HttpResponse::Ok().content_type(ContentType::plaintext()).body(text)),
        Err(ProfileError::Busy) => Err(busy()),
        Err(ProfileError::Failed(why)) => {
            Err(Problem::new(Code::NotReady, format!("cannot take a profile: {why}")))
        }
    }
}
