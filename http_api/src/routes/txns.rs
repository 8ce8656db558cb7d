//! `/v1/txns`: interactive transactions. Each is owned by the node that began it; other nodes
//! forward requests to the owner.
use super::params::{ENC, IDEMPOTENCY};
use super::txn::COMMIT_TS;
use super::{HandlerResult, VERSION, decimal, json_rows, json_with, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::{Call, read_duration};
use crate::json::reply::Decimal;
use crate::json::txn::id;
use crate::json::txn::outcome::{OpsOut, SessionOut, SessionsOut, steps_out};
use crate::json::txn::request::{BeginBody, OpsBody};
use crate::json::txn::row::RowStyle;
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, READ, Reply, TXNS_COMMIT, TXNS_OPS,
    Verb, path, schema,
};
use crate::services::txn::idempotency;
use crate::services::txn::settings::SettingsIn;
use crate::services::txn::steps::{Steps, check_size};
use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_config::units::duration;
use troupe_types::txn::session::{SessionReply, SessionRequest, SessionState, TxnId};
use troupe_types::{Code, Timestamp, to_millis};

// Earlier paths of items that have moved.
pub use crate::operation::{TXNS_COMMIT as COMMIT, TXNS_OPS as OPS};

const ID: Param =
    path("id", ParamType::Like("^tx_[0-9]+-[0-9]+-[0-9a-z]+$"), "Id of the transaction.");
const STATE: &[Reply] = &[Reply::json::<SessionOut>(200, "State of the transaction.")];
const GONE: &[Code] = &[
    Code::TxnNotFound,
    Code::TxnExpired,
    Code::TxnRolledBack,
    Code::TxnCommitted,
    Code::TxnOutcomeUnknown,
    Code::PdUnavailable,
];

const COMMIT_ERRORS: &[Code] = &[
    Code::TxnNotFound,
    Code::TxnExpired,
    Code::TxnRolledBack,
    Code::WriteConflict,
    Code::Deadlock,
    Code::LockWaitTimeout,
    Code::AlreadyExists,
    Code::AssertionFailed,
    Code::CommitTsExpired,
    Code::IdempotentInProgress,
    Code::IdempotencyMismatch,
    Code::TxnOutcomeUnknown,
    Code::LeaseNotFound,
    Code::SnapshotGone,
    Code::PdUnavailable,
];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Post,
        path: "/v1/txns",
        name: "txns_begin",
        tag: "txn",
        summary: "Begin an interactive transaction",
        about: "The transaction is rolled back if it is idle for `ttl`, or for only `txn_idle_ms` (see \
                `GET /v1/limits`) if other transactions need the capacity. `Location` contains its URL.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<BeginBody>),
        replies: &[Reply::json::<SessionOut>(201, "The transaction is open.")],
        errors: &[Code::BadJson, Code::PdUnavailable, Code::ServerBusy, Code::TxnOutcomeUnknown],
        curl: "curl localhost:20180/v1/txns -d '{\"mode\":\"optimistic\",\"ttl\":\"30s\"}'",
        writes: true,
        data: true,
        audience: Audience::Users,
        route: || web::to(begin),
        ..READ
    },
    Operation {
        path: "/v1/txns",
        name: "txns_list",
        tag: "txn",
        summary: "List open interactive transactions",
        about: "Lists the open transactions that this node owns.",
        replies: &[Reply::json::<SessionsOut>(200, "Open transactions.")],
        curl: "curl localhost:20180/v1/txns",
        route: || web::to(list),
        ..READ
    },
    Operation {
        path: "/v1/txns/{id}",
        name: "txns_status",
        tag: "txn",
        summary: "Get the state of a transaction",
        about: "If the node that owned the transaction is gone, the state comes from its commit record.",
        params: &[ID],
        replies: STATE,
        errors: GONE,
        curl: "curl localhost:20180/v1/txns/tx_2-455930120-9fk3",
        data: true,
        audience: Audience::Users,
        route: || web::to(status),
        ..READ
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/txns/{id}",
        name: "txns_rollback",
        tag: "txn",
        summary: "Roll back a transaction",
        about: "Safe to retry. An administrator may also roll back the transactions of other users.",
        params: &[ID],
        replies: STATE,
        errors: GONE,
        curl: "curl -X DELETE localhost:20180/v1/txns/tx_2-455930120-9fk3",
        writes: true,
        data: true,
        audience: Audience::Users,
        route: || web::to(rollback),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/txns/{id}/ops",
        name: TXNS_OPS,
        tag: "txn",
        summary: "Run steps in a transaction",
        about: "Steps run in order, and each sees the effects of those before it. Writes take effect on commit. \
                If the response is lost, do not resend the steps: roll back and begin a new transaction.",
        params: &[ID, ENC],
        body: BodyKind::Json,
        takes: Content::Json(schema::<OpsBody>),
        replies: &[Reply::json::<OpsOut>(200, "One result for each step.")],
        errors: &[
            Code::BadJson,
            Code::BadEncoding,
            Code::BadRange,
            Code::BadCursor,
            Code::TooLarge,
            Code::NotUtf8,
            Code::NotAnInteger,
            Code::AssertionFailed,
            Code::CasMismatch,
            Code::KeyNotFound,
            Code::NotSupported,
            Code::WriteConflict,
            Code::Deadlock,
            Code::LockWaitTimeout,
            Code::AlreadyExists,
            Code::TxnNotFound,
            Code::LeaseNotFound,
            Code::TxnExpired,
            Code::TxnRolledBack,
            Code::TxnCommitted,
            Code::TxnOutcomeUnknown,
            Code::SnapshotGone,
            Code::PdUnavailable,
        ],
        curl: "curl localhost:20180/v1/txns/tx_2-455930120-9fk3/ops -d \
               '{\"ops\":[{\"get\":{\"key\":\"a\"}},{\"put\":{\"key\":\"b\",\"value\":\"1\"}},\
               {\"lock\":{\"keys\":[\"c\"],\"wait\":\"1s\"}}]}'",
        writes: true,
        data: true,
        audience: Audience::Users,
        route: || web::to(ops),
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/txns/{id}/commit",
        name: TXNS_COMMIT,
        tag: "txn",
        summary: "Commit a transaction",
        about: "Safe to retry: the transaction commits only once.",
        params: &[ID, IDEMPOTENCY],
        replies: STATE,
        errors: COMMIT_ERRORS,
        curl: "curl -X POST localhost:20180/v1/txns/tx_2-455930120-9fk3/commit",
        writes: true,
        data: true,
        audience: Audience::Users,
        route: || web::to(commit),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/txns/{id}/keepalive",
        name: "txns_keepalive",
        tag: "txn",
        summary: "Keep a transaction open",
        about: "Resets the transaction's idle timer.",
        params: &[ID],
        replies: STATE,
        errors: GONE,
        curl: "curl -X POST localhost:20180/v1/txns/tx_2-455930120-9fk3/keepalive",
        writes: true,
        data: true,
        audience: Audience::Users,
        route: || web::to(keepalive),
        ..READ
    },
];

fn id_of(request: &HttpRequest) -> Result<TxnId, Problem> {
    id::parse(request.match_info().get("id").unwrap_or_default())
}

fn other() -> Problem {
    Problem::internal("unexpected reply from the transaction's owner")
}

async fn ask(call: &Call, request: SessionRequest) -> Result<SessionState, Problem> {
    match call.service().session(request, &call.options()).await? {
        SessionReply::State(state) => Ok(state),
        SessionReply::Results(_)
        | SessionReply::Open(_)
        | SessionReply::Waits(_)
        | SessionReply::Whole(_) => Err(other()),
    }
}

async fn begin(call: Call, body: Body) -> HandlerResult {
    let body = call.json::<BeginBody>(body).await?;
    let BeginBody { mode, isolation, commit, lock_wait, ttl } = body;
    let settings = SettingsIn { mode, isolation, commit, lock_wait }.read()?;
    let limits = &call.state.parts.config.limits;
    let idle = match ttl {
        Some(text) => read_duration("ttl", &text)?,
        None => limits.txn_idle,
    };
    if idle > limits.txn_idle_max {
        let max = duration::to_text(limits.txn_idle_max);
        let detail = format!("`ttl` must be at most {max}");
        return Err(Problem::bad_parameter("ttl", detail).with("max", max));
    }
    let idle_ms = to_millis(idle).max(1);
    let state = ask(&call, SessionRequest::Begin { settings, idle_ms }).await?;
    let mut reply = HttpResponse::Created();
    reply.insert_header((header::LOCATION, format!("/v1/txns/{}", id::format(&state.id))));
    json_with(reply, &describe(&call, &state))
}

fn describe(call: &Call, state: &SessionState) -> SessionOut {
    let shown = SessionOut::from(state);
    SessionOut { committed_at: shown.committed_at.map(|at| at.dated(call.shift())), ..shown }
}

pub(super) async fn list(call: Call) -> HandlerResult {
    match call.service().session(SessionRequest::List, &call.options()).await? {
        SessionReply::Open(open) => ok(&SessionsOut {
            node: call.state.parts.node.id.get(),
            items: open.iter().map(SessionOut::from).collect(),
        }),
        SessionReply::State(_)
        | SessionReply::Results(_)
        | SessionReply::Waits(_)
        | SessionReply::Whole(_) => Err(other()),
    }
}

async fn status(request: HttpRequest, call: Call) -> HandlerResult {
    let id = id_of(&request)?;
    ok(&describe(&call, &ask(&call, SessionRequest::Status { id }).await?))
}

async fn rollback(request: HttpRequest, call: Call) -> HandlerResult {
    let id = id_of(&request)?;
    ok(&describe(&call, &ask(&call, SessionRequest::Rollback { id }).await?))
}

async fn keepalive(request: HttpRequest, call: Call) -> HandlerResult {
    let id = id_of(&request)?;
    ok(&describe(&call, &ask(&call, SessionRequest::KeepAlive { id }).await?))
}

async fn ops(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let (id, enc) = (id_of(&request)?, call.enc()?.or_auto());
    let steps = Steps::read(&call, call.json::<OpsBody>(body).await?.ops)?;
    check_size(&call, &[], &[&steps])?;
    let request = SessionRequest::Ops { id, ops: steps.ops };
    match call.service().session(request, &call.options()).await? {
        SessionReply::Results(results) => {
            let style = RowStyle { enc, keys_only: false, now: call.service().cluster_time() };
            let show = move |results| OpsOut { results: steps_out(&steps.asked, results, style) };
            json_rows(&call, HttpResponse::Ok(), results, show).await
        }
        SessionReply::State(_)
        | SessionReply::Open(_)
        | SessionReply::Waits(_)
        | SessionReply::Whole(_) => Err(other()),
    }
}

async fn commit(request: HttpRequest, call: Call) -> HandlerResult {
    let id = id_of(&request)?;
    let idempotency = idempotency::of_request(&request, b"")?;
    let state = ask(&call, SessionRequest::Commit { id, idempotency }).await;
    let state = state.map_err(|problem| match problem.code {
        // The client can still learn the outcome from the owner or the primary key.
        Code::TxnOutcomeUnknown => {
            problem.with("status_url", format!("/v1/txns/{}", id::format(&id)))
        }
        _ => problem,
    })?;
    let (mut reply, shown) = (HttpResponse::Ok(), describe(&call, &state));
    if let Some(Decimal(version)) = shown.version {
        reply.insert_header((VERSION.clone(), decimal(Timestamp(version))));
    }
    if let Some(Decimal(at)) = shown.commit_ts {
        reply.insert_header((COMMIT_TS.clone(), decimal(Timestamp(at))));
    }
    json_with(reply, &shown)
}
