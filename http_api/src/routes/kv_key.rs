//! `/v1/kv/keys/{key}`: a single key in the transactional space. Each write is its own transaction.
use super::operation::{
    Content, ENC, Operation, Param, ParamType, READ, Reply, Verb, header_like as head, path, query,
    schema,
};
use super::{HandlerResult, READ_TS, VERSION, accepts, decimal, json_rows, json_with, served_by};
use crate::error::Problem;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::{Call, header_text};
use crate::json::bytes::{BytesOut, Enc, KEY_ENCODINGS};
use crate::json::reply::Decimal;
use crate::json::txn::numbers::digits;
use crate::json::txn::row::{KvRow, KvWritten, RowStyle};
use crate::rows::{key_in_path, mismatch, not_found, ttl_ms};
use crate::space::Space;
use crate::txn::steps::leased;
use crate::txn::{idempotency, moment};
use actix_web::http::header::{self, HeaderMap, HeaderValue};
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_types::txn::session::{
    Comparison, Condition, OneShot, OneShotOutcome, TxnCompare, TxnOp, TxnOpResult,
};
use troupe_types::{Code, Key, Timestamp};

pub(super) const PATH: &str = "/v1/kv/keys/{key:.*}";
pub(super) const PATH_PREFIX: &str = "/v1/kv/keys/";

pub(super) const KEY: Param =
    path("key", ParamType::Text, "The key, percent-encoded UTF-8. `/` need not be encoded.");
pub(super) const KENC: Param = query(
    "kenc",
    ParamType::Choice(KEY_ENCODINGS),
    "Encoding of the key, if not percent-encoded UTF-8.",
);
/// Matches `*` or a version, optionally quoted.
const VERSION_PATTERN: &str = r#"^(\*|"?[0-9]{1,20}"?)$"#;
/// Matches an idempotency key, optionally quoted.
const IDEMPOTENCY_KEY_PATTERN: &str = r#"^("[!#-~]{1,255}"|[!#-~]{1,255})$"#;
pub(super) const IF_MATCH: Param = head(
    "If-Match",
    VERSION_PATTERN,
    "Require the key to have this version or, with `*`, to exist.",
);
/// Listed by the operations that deduplicate retries.
pub(super) const IDEMPOTENCY: Param = head(
    "Idempotency-Key",
    IDEMPOTENCY_KEY_PATTERN,
    "Makes the request take effect only once, even if it is retried with the same key within 24 hours.",
);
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
    Code::CommitTsExpired,
    Code::TxnRolledBack,
    Code::NotAnInteger,
    Code::IdempotentInProgress,
    Code::IdempotencyMismatch,
    Code::TxnOutcomeUnknown,
    Code::LeaseNotFound,
    Code::PdUnavailable,
];
const WRITE_ERRORS: &[Code] = &[
    Code::CasMismatch,
    Code::LeaseNotFound,
    Code::BadEncoding,
    Code::TooLarge,
    Code::WriteConflict,
    Code::LockWaitTimeout,
    Code::IdempotentInProgress,
    Code::IdempotencyMismatch,
    Code::TxnOutcomeUnknown,
    Code::PdUnavailable,
];

/// The write errors, plus `KEY_NOT_FOUND` because the key must exist.
pub(super) const TOUCH_ERRORS: &[Code] = &[
    Code::KeyNotFound,
    Code::CasMismatch,
    Code::LeaseNotFound,
    Code::BadEncoding,
    Code::TooLarge,
    Code::WriteConflict,
    Code::LockWaitTimeout,
    Code::IdempotentInProgress,
    Code::IdempotencyMismatch,
    Code::TxnOutcomeUnknown,
    Code::PdUnavailable,
];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Get,
        path: PATH,
        name: "kv_key_get",
        tag: "kv",
        summary: "Read a key",
        about: "Returns the current value, or the value as of `at`. The response is JSON unless `raw` or \
                `Accept: application/octet-stream` selects the bare value. HEAD returns only the headers. \
                `ETag` is the version.",
        params: &[
            KEY,
            KENC,
            query(
                "at",
                ParamType::Time,
                "Time to read at: a timestamp, an RFC 3339 time, or an age such as `-5s`.",
            ),
            query("raw", ParamType::Switch, "Return the bytes of the value instead of JSON."),
            ENC,
            head("If-None-Match", VERSION_PATTERN, "Return 304 if the key still has this version."),
        ],
        replies: &[
            Reply {
                status: 200,
                about: "The row, or only its value.",
                content: Content::OneOf(&[Content::Json(schema::<KvRow>), Content::Bytes]),
            },
            Reply {
                status: 304,
                about: "The key still has this version.",
                content: Content::Nothing,
            },
        ],
        errors: &[
            Code::KeyNotFound,
            Code::NotUtf8,
            Code::BadEncoding,
            Code::TooLarge,
            Code::LockWaitTimeout,
            Code::SnapshotGone,
            Code::PdUnavailable,
        ],
        curl: "curl 'localhost:20180/v1/kv/keys/user/42?enc=json'",
        data: true,
        route: || web::to(get),
        ..READ
    },
    Operation {
        verb: Verb::Put,
        path: PATH,
        name: "kv_key_put",
        tag: "kv",
        summary: "Write a key",
        about: "The body is the value, regardless of content type. The status is 200 even for a new key, because \
                an unconditional write does not read the key first. With `created` or `If-None-Match: *`, \
                a new key returns 201.",
        params: &[
            KEY,
            KENC,
            query("ttl", ParamType::Duration, "Time to live, e.g. `30s`."),
            query(
                "lease",
                ParamType::Text,
                "Id of a lease. The row is deleted along with the lease.",
            ),
            query("created", ParamType::Switch, "Return 201 if the key is new. This costs a read."),
            IF_MATCH,
            head(
                "If-None-Match",
                VERSION_PATTERN,
                "With `*`, write only if the key does not exist.",
            ),
            IDEMPOTENCY,
        ],
        body: BodyKind::Value,
        takes: Content::Bytes,
        replies: &[
            Reply { status: 200, about: "Written.", content: Content::Json(schema::<KvWritten>) },
            Reply {
                status: 201,
                about: "Written; the key is new.",
                content: Content::Json(schema::<KvWritten>),
            },
        ],
        errors: WRITE_ERRORS,
        curl: "curl -X PUT localhost:20180/v1/kv/keys/user/42 -d '{\"name\":\"Ada\"}'",
        writes: true,
        data: true,
        route: || web::to(put),
    },
    Operation {
        verb: Verb::Delete,
        path: PATH,
        name: "kv_key_delete",
        tag: "kv",
        summary: "Delete a key",
        about: "Succeeds even if the key does not exist. `version` is the commit timestamp of the deletion.",
        params: &[KEY, KENC, IF_MATCH, IDEMPOTENCY],
        replies: &[Reply {
            status: 200,
            about: "The key is now absent.",
            content: Content::Json(schema::<KvWritten>),
        }],
        errors: WRITE_ERRORS,
        curl: "curl -X DELETE localhost:20180/v1/kv/keys/user/42",
        writes: true,
        data: true,
        route: || web::to(delete),
        ..READ
    },
];

async fn get(request: HttpRequest, call: Call) -> HandlerResult {
    let (key, enc) = (key_in_path(&request, &call, PATH_PREFIX)?, call.enc()?);
    let raw = call.query.switch("raw")? || accepts(&request, "application/octet-stream");
    let known = read_version(request.headers(), "if-none-match")?;
    let options = call.options();
    let at = moment::optional(&call, "at", call.query.get("at"), &options).await?;
    let (row, by) = call.service().txn_get(Space::Txn.key(&key), at, &options).await?;
    let row = row.ok_or_else(|| not_found(&key))?;
    let is_known = known.is_some_and(|known| known.is(row.commit_ts));
    let mut reply = if is_known { HttpResponse::NotModified() } else { HttpResponse::Ok() };
    reply.insert_header((header::ETAG, quoted(row.commit_ts)));
    served_by(&mut reply, by);
    if let Some(at) = at {
        reply.insert_header((READ_TS.clone(), decimal(at)));
    }
    if is_known {
        return Ok(reply.finish());
    }
    if raw {
        reply.insert_header((header::CONTENT_TYPE, "application/octet-stream"));
        reply.insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
        return Ok(reply.body(row.value));
    }
    let style = RowStyle { enc, keys_only: false, now: call.service().cluster_time() };
    let (read_ts, committed_at) = (at.map(|at| Decimal(at.get())), Some(row.commit_ts.into()));
    let show = move |row| KvRow { read_ts, committed_at, ..KvRow::new(row, style) };
    json_rows(&call, reply, row, show).await
}

async fn put(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let key = key_in_path(&request, &call, PATH_PREFIX)?;
    let stored = Space::Txn.key(&key);
    let ttl_ms = call.query.get("ttl").map(ttl_ms).transpose()?;
    let look = call.query.switch("created")?;
    let condition = condition(request.headers())?;
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let put = TxnOp::Put { key: stored.clone(), value: body.0, ttl_ms };
    let mut then = vec![leased(put, call.query.get("lease"))?];
    if look {
        then.insert(0, TxnOp::Get { key: stored.clone(), for_update: false, keys_only: true });
    }
    let created = condition == Some(Condition::Exists(false));
    let one = OneShot { then, idempotency, ..conditional(stored, condition) };
    let outcome = write(&call, &key, one).await?;
    let created = created || (look && found_version(&outcome).is_none());
    let mut reply = if created { HttpResponse::Created() } else { HttpResponse::Ok() };
    reply.insert_header((header::ETAG, quoted(outcome.commit_ts)));
    written(reply, key, outcome.commit_ts)
}

async fn delete(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call, PATH_PREFIX)?;
    let stored = Space::Txn.key(&key);
    let idempotency = idempotency::of_request(&request, b"")?;
    let then = vec![TxnOp::Delete { key: stored.clone() }];
    let one = OneShot { then, idempotency, ..conditional(stored, condition(request.headers())?) };
    let outcome = write(&call, &key, one).await?;
    written(HttpResponse::Ok(), key, outcome.commit_ts)
}

pub(super) fn written(
    mut reply: actix_web::HttpResponseBuilder,
    key: Key,
    at: Timestamp,
) -> HandlerResult {
    reply.insert_header((VERSION.clone(), decimal(at)));
    let (key, version) = (BytesOut::key(key, Enc::Auto), Decimal(at.get()));
    json_with(reply, &KvWritten { key, version, committed_at: at.into() })
}

/// Returns the version read by the first step, a `get`, or `None` if the key does not exist.
fn found_version(outcome: &OneShotOutcome) -> Option<Timestamp> {
    match outcome.results.first() {
        Some(TxnOpResult::Value(Some(row))) => Some(row.commit_ts),
        _ => None,
    }
}

/// Builds a transaction guarded by `condition`, which reads the current version if that fails.
pub(super) fn conditional(key: Key, condition: Option<Condition>) -> OneShot {
    let Some(condition) = condition else { return OneShot::default() };
    let otherwise = vec![TxnOp::Get { key: key.clone(), for_update: false, keys_only: true }];
    OneShot { conditions: vec![TxnCompare { key, condition }], otherwise, ..OneShot::default() }
}

/// Runs `one`, reporting a failed condition as a mismatch on `key`.
pub(super) async fn write(call: &Call, key: &Key, one: OneShot) -> Result<OneShotOutcome, Problem> {
    let outcome = call.service().txn_once(one, &call.options()).await?;
    if outcome.succeeded {
        return Ok(outcome);
    }
    let current = found_version(&outcome).map(|version| version.to_string());
    Err(mismatch(key, "version", current))
}

fn quoted(version: Timestamp) -> HeaderValue {
    HeaderValue::try_from(format!("\"{version}\"")).expect("invariant: decimal digits")
}

/// The value of an `If-Match` or `If-None-Match` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VersionMatch {
    Any,
    Version(Timestamp),
}

impl VersionMatch {
    fn is(self, version: Timestamp) -> bool {
        self == Self::Any || self == Self::Version(version)
    }
}

/// Parses a header that holds `*` or a single version, optionally quoted.
fn read_version(headers: &HeaderMap, name: &'static str) -> Result<Option<VersionMatch>, Problem> {
    let Some(text) = header_text(headers, name)? else { return Ok(None) };
    let bare = text.trim();
    if bare == "*" {
        return Ok(Some(VersionMatch::Any));
    }
    let bare = bare.strip_prefix('"').and_then(|t| t.strip_suffix('"')).unwrap_or(bare);
    let version = digits(bare).filter(|version| *version > 0);
    version.map(|version| Some(VersionMatch::Version(Timestamp(version)))).ok_or_else(|| {
        let detail = format!("`{name}` must be * or one version: a decimal number in quotes");
        Problem::bad_parameter(name, detail)
    })
}

pub(super) fn condition(headers: &HeaderMap) -> Result<Option<Condition>, Problem> {
    let matches = read_version(headers, "if-match")?;
    let differs = read_version(headers, "if-none-match")?;
    match (matches, differs) {
        (None, None) => Ok(None),
        (Some(VersionMatch::Any), None) => Ok(Some(Condition::Exists(true))),
        (Some(VersionMatch::Version(at)), None) => Ok(Some(Condition::Version(Comparison::Eq, at))),
        (None, Some(VersionMatch::Any)) => Ok(Some(Condition::Exists(false))),
        (None, Some(VersionMatch::Version(at))) => Ok(Some(Condition::Version(Comparison::Ne, at))),
        (Some(_), Some(_)) => {
            let detail = "specify either If-Match or If-None-Match, not both";
            Err(Problem::bad_parameter("if-match", detail))
        }
    }
}
