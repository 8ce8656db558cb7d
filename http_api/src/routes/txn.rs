//! `/v1/txn`: single-request transactions.
use super::params::{ENC, IDEMPOTENCY};
use super::{HandlerResult, READ_TS, VERSION, decimal, json_rows};
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::txn::outcome::{TxnOut, wrote};
use crate::json::txn::request::TxnBody;
use crate::json::txn::row::RowStyle;
use crate::operation::{Audience, BodyKind, Content, Operation, Reply, Verb, schema};
use crate::services::txn::idempotency;
use crate::services::txn::settings::SettingsIn;
use crate::services::txn::steps::{Steps, check_size, conditions};
use actix_web::http::header::HeaderName;
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_types::Code;
use troupe_types::txn::session::OneShot;

/// An alias of `Kv-Version`, or of `Kv-Read-Ts` if a transaction changed nothing.
pub(super) static COMMIT_TS: HeaderName = HeaderName::from_static("kv-commit-ts");

/// Codes that any transaction may fail with.
pub(super) const TXN_ERRORS: &[Code] = &[
    Code::BadJson,
    Code::BadEncoding,
    Code::BadRange,
    Code::BadCursor,
    Code::TooLarge,
    Code::NotUtf8,
    Code::WriteConflict,
    Code::Deadlock,
    Code::LockWaitTimeout,
    Code::AlreadyExists,
    Code::AssertionFailed,
    Code::CasMismatch,
    Code::KeyNotFound,
    Code::CommitTsExpired,
    Code::TxnRolledBack,
    Code::NotAnInteger,
    Code::IdempotentInProgress,
    Code::IdempotencyMismatch,
    Code::TxnOutcomeUnknown,
    Code::LeaseNotFound,
    Code::PdUnavailable,
];

pub const OPERATIONS: &[Operation] = &[Operation {
    verb: Verb::Post,
    path: "/v1/txn",
    name: "txn",
    tag: "txn",
    summary: "Run a transaction in one request",
    about: "Runs the steps in `then` if all conditions in `if` hold, and otherwise those in `else`; `succeeded` \
            says which. Later steps see the changes of earlier ones. The transaction is atomic, even if its keys \
            are in different Regions. After a write conflict or a deadlock, the server retries until the \
            deadline. Requests for a busy key wait in line, and are served oldest first. They wait up to \
            `lock_wait` for locks.",
    params: &[ENC, IDEMPOTENCY],
    body: BodyKind::Json,
    takes: Content::Json(schema::<TxnBody>),
    replies: &[Reply::json::<TxnOut>(200, "Committed.")],
    errors: TXN_ERRORS,
    curl: "curl localhost:20180/v1/txn -H 'Idempotency-Key: \"pay-8812\"' -d \
           '{\"if\":[{\"key\":\"acct/a\",\"value\":{\"ge_int\":100}},{\"key\":\"acct/b\",\"exists\":true}],\
           \"then\":[{\"add\":{\"key\":\"acct/a\",\"by\":-100}},{\"add\":{\"key\":\"acct/b\",\"by\":100}}],\
           \"else\":[{\"get\":{\"key\":\"acct/a\"}}],\"mode\":\"pessimistic\"}'",
    writes: true,
    data: true,
    audience: Audience::Users,
    route: || web::to(run),
}];

async fn run(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let (enc, body) = (call.enc()?.or_auto(), call.json::<TxnBody>(body).await?);
    let TxnBody { mode, isolation, commit, lock_wait, .. } = body;
    let settings = SettingsIn { mode, isolation, commit, lock_wait }.read()?;
    let conditions = conditions(&call, body.conditions)?;
    let (then, otherwise) = (Steps::read(&call, body.then)?, Steps::read(&call, body.otherwise)?);
    check_size(&call, &conditions, &[&then, &otherwise])?;
    let one =
        OneShot { conditions, then: then.ops, otherwise: otherwise.ops, settings, idempotency };
    let outcome = call.service().txn_once(one, &call.options()).await?;
    let asked = if outcome.succeeded { then.asked } else { otherwise.asked };
    let mut reply = HttpResponse::Ok();
    let moment = if wrote(&outcome) { &VERSION } else { &READ_TS };
    let commit_ts = decimal(outcome.commit_ts);
    reply.insert_header((moment.clone(), commit_ts.clone()));
    reply.insert_header((COMMIT_TS.clone(), commit_ts));
    let style = RowStyle { enc, keys_only: false, now: call.service().cluster_time() };
    let shift = call.shift();
    let show = move |outcome| {
        let shown = TxnOut::new(outcome, &asked, style);
        TxnOut { committed_at: shown.committed_at.map(|at| at.dated(shift)), ..shown }
    };
    json_rows(&call, reply, outcome, show).await
}
