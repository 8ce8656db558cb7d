//! `/v1/{kv,raw}/keys/{key}`: a single key. The body is the value; see [`crate::rows::unquoted`].
//!
//! Both spaces share the handler for reads. Writes have one handler per space: a raw write is a
//! single command to a Region, whereas a transactional write is a transaction of its own.
use super::operation::{
    Audience, Content, Operation, Param, ParamType, READ, Reply, Verb, header_like, path, query,
    schema,
};
use super::params::{ENC, IDEMPOTENCY, KENC, MAX_STALENESS};
use super::txn::COMMIT_TS;
use super::{HandlerResult, READ_TS, VERSION, accepts, decimal, json_rows, json_with, served_by};
use crate::error::Problem;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::Call;
use crate::json::bytes::{BytesOut, Enc};
use crate::json::reply::{Decimal, Hex64, KeyWritten, RowOut};
use crate::json::txn::patch::{KvPatched, PatchBody};
use crate::json::txn::row::{KvRow, KvWritten, RowStyle};
use crate::json::txn::when::WallTime;
use crate::precondition::Precondition;
use crate::rows::{expiry, key_in_path, mismatch, new_ttl_ms, not_found, ttl_ms};
use crate::space::{Row, Space};
use crate::txn::steps::{Steps, check_size, leased};
use crate::txn::{idempotency, moment, patch};
use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, web};
use troupe_actors::client::kv_service::ServedBy;
use troupe_types::command::{RawChange, RawExpectation};
use troupe_types::raw_value::value_hash;
use troupe_types::txn::patch::Patch;
use troupe_types::txn::session::{
    Condition, Idempotency, OneShot, OneShotOutcome, TxnCompare, TxnOp, TxnOpResult,
};
use troupe_types::{Code, Key, Timestamp};

const KV_PATH: &str = "/v1/kv/keys/{key:.*}";
const RAW_PATH: &str = "/v1/raw/keys/{key:.*}";

const KEY: Param =
    path("key", ParamType::Text, "The key, percent-encoded UTF-8. `/` need not be encoded.");
const BARE: Param =
    query("raw", ParamType::Switch, "Return the bytes of the value instead of JSON.");
const TTL: Param = query("ttl", ParamType::Duration, "Time to live, e.g. `30s`.");
const NEW_TTL: Param = query(
    "ttl",
    ParamType::Text,
    "New time to live, measured from now, e.g. `30s`, or `none` for no expiry. Required.",
);
const NEW_LEASE: Param = query(
    "lease",
    ParamType::Text,
    "Id of a lease. The row is deleted along with the lease. If omitted, the row is detached from any lease.",
);

/// Matches `*` or a version, optionally quoted.
const VERSION_PATTERN: &str = r#"^(\*|"?[0-9]{1,20}"?)$"#;
const KV_IF_MATCH: Param = header_like(
    "If-Match",
    VERSION_PATTERN,
    "Require the key to have this version or, with `*`, to exist.",
);
/// Matches `*` or an etag, optionally quoted.
const HASH_PATTERN: &str = r#"^(\*|"?[0-9a-fA-F]{16}"?)$"#;
const RAW_IF_MATCH: Param = header_like(
    "If-Match",
    HASH_PATTERN,
    "Require the value to have this etag or, with `*`, the key to exist.",
);

const KV_WRITE_ERRORS: &[Code] = &[
    Code::AlreadyExists,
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
/// The write errors, plus those of a key that is missing or does not fit the patch.
const KV_PATCH_ERRORS: &[Code] = &[
    Code::BadJson,
    Code::KeyNotFound,
    Code::AssertionFailed,
    Code::AlreadyExists,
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

const GET: Operation = Operation {
    summary: "Read a key",
    data: true,
    audience: Audience::Users,
    route: || web::to(get),
    ..READ
};
const PUT: Operation = Operation {
    verb: Verb::Put,
    summary: "Write a key",
    body: BodyKind::Value,
    takes: Content::OneOf(&[Content::Bytes, Content::Text(crate::rows::QUOTED_TEXT)]),
    writes: true,
    data: true,
    audience: Audience::Users,
    ..READ
};
const DELETE: Operation = Operation {
    verb: Verb::Delete,
    summary: "Delete a key",
    writes: true,
    data: true,
    audience: Audience::Users,
    ..READ
};
const TOUCH: Operation = Operation {
    verb: Verb::Patch,
    summary: "Set the time to live of a key",
    writes: true,
    data: true,
    audience: Audience::Users,
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: KV_PATH,
        name: "kv_key_get",
        tag: "kv",
        about: "Returns the current value, or the value as of `at`. The response is JSON unless `raw` or \
                `Accept: application/octet-stream` selects the bare value. HEAD returns only the headers. \
                `ETag` is the version.",
        params: &[
            MAX_STALENESS,
            KEY,
            KENC,
            query(
                "at",
                ParamType::Time,
                "Time to read at: a timestamp, an RFC 3339 time, or an age such as `-5s`.",
            ),
            BARE,
            ENC,
            header_like(
                "If-None-Match",
                VERSION_PATTERN,
                "Return 304 if the key still has this version.",
            ),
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
        ..GET
    },
    Operation {
        path: RAW_PATH,
        name: "raw_key_get",
        tag: "raw",
        about: "Returns JSON unless `raw` or `Accept: application/octet-stream` selects the bare value. HEAD \
                returns only the headers.",
        params: &[
            MAX_STALENESS,
            KEY,
            KENC,
            BARE,
            ENC,
            header_like(
                "If-None-Match",
                HASH_PATTERN,
                "Return 304 if the value still has this etag.",
            ),
        ],
        replies: &[
            Reply {
                status: 200,
                about: "The row, or only its value.",
                content: Content::OneOf(&[Content::Json(schema::<RowOut>), Content::Bytes]),
            },
            Reply {
                status: 304,
                about: "The value still has this etag.",
                content: Content::Nothing,
            },
        ],
        errors: &[Code::KeyNotFound, Code::NotUtf8, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/keys/greeting",
        ..GET
    },
    Operation {
        path: KV_PATH,
        name: "kv_key_put",
        tag: "kv",
        about: "The body is the value, unless its type is `application/vnd.troupe.text+json`: then it is the value \
                as a JSON string. The status is 200 even for a new key, because \
                an unconditional write does not read the key first. With `created` or `If-None-Match: *`, \
                a new key returns 201. A client that sends every body as JSON stores a string with its quotes; \
                give openapi-fetch `bodySerializer: (body) => body`.",
        params: &[
            KEY,
            KENC,
            TTL,
            query(
                "lease",
                ParamType::Text,
                "Id of a lease. The row is deleted along with the lease.",
            ),
            query("created", ParamType::Switch, "Return 201 if the key is new. This costs a read."),
            KV_IF_MATCH,
            header_like(
                "If-None-Match",
                VERSION_PATTERN,
                "With `*`, write only if the key does not exist.",
            ),
            IDEMPOTENCY,
        ],
        replies: &[
            Reply::json::<KvWritten>(200, "Written."),
            Reply::json::<KvWritten>(201, "Written; the key is new."),
        ],
        errors: KV_WRITE_ERRORS,
        curl: "curl -X PUT localhost:20180/v1/kv/keys/user/42 -d '{\"name\":\"Ada\"}'",
        route: || web::to(kv_put),
        ..PUT
    },
    Operation {
        path: RAW_PATH,
        name: "raw_key_put",
        tag: "raw",
        about: "The body is the value, unless its type is `application/vnd.troupe.text+json`: then it is the value \
                as a JSON string. The status is 200 even for a new key, because \
                an unconditional write does not read the key first. With `If-None-Match: *`, it is 201.",
        params: &[
            KEY,
            KENC,
            TTL,
            RAW_IF_MATCH,
            header_like(
                "If-None-Match",
                HASH_PATTERN,
                "With `*`, write only if the key does not exist.",
            ),
        ],
        replies: &[
            Reply::json::<KeyWritten>(200, "Written."),
            Reply::json::<KeyWritten>(201, "Written; the key is new."),
        ],
        errors: &[Code::CasMismatch, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X PUT localhost:20180/v1/raw/keys/greeting -d 'hello, world'",
        route: || web::to(raw_put),
        ..PUT
    },
    Operation {
        path: KV_PATH,
        name: "kv_key_delete",
        tag: "kv",
        about: "Succeeds even if the key does not exist. `version` is the commit timestamp of the deletion.",
        params: &[KEY, KENC, KV_IF_MATCH, IDEMPOTENCY],
        replies: &[Reply::json::<KvWritten>(200, "The key is now absent.")],
        errors: KV_WRITE_ERRORS,
        curl: "curl -X DELETE localhost:20180/v1/kv/keys/user/42",
        route: || web::to(kv_delete),
        ..DELETE
    },
    Operation {
        path: RAW_PATH,
        name: "raw_key_delete",
        tag: "raw",
        about: "Succeeds even if the key does not exist.",
        params: &[KEY, KENC, RAW_IF_MATCH],
        replies: &[Reply::json::<KeyWritten>(200, "The key is now absent.")],
        errors: &[Code::CasMismatch, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X DELETE localhost:20180/v1/raw/keys/greeting",
        route: || web::to(raw_delete),
        ..DELETE
    },
    Operation {
        path: KV_PATH,
        name: "kv_key_touch",
        tag: "kv",
        summary: "Change fields of a document, or the time to live of a key",
        about: "An object in the body is a JSON Merge Patch (RFC 7396). An array is a JSON Patch (RFC 6902), which \
                may also `increment` numbers and `test` them with comparisons. The change is atomic, and the server \
                retries conflicts. Other fields keep their exact text. A failed `test` gives 412; a value that is \
                not JSON, a missing field or a wrong type gives 409. Without a body, only `ttl` is set. \
                The key gets a new version, as with any other write.",
        params: &[
            KEY,
            KENC,
            Param {
                about: "New time to live, measured from now, e.g. `30s`, or `none` for no expiry. Required \
                        without a body. By default, a patch keeps the expiry.",
                ..NEW_TTL
            },
            NEW_LEASE,
            query("create", ParamType::Switch, "Patch a missing key as if it were `{}`."),
            query("keys_only", ParamType::Switch, "Do not return the new document."),
            ENC,
            KV_IF_MATCH,
            IDEMPOTENCY,
        ],
        body: BodyKind::Value,
        takes: Content::Json(schema::<PatchBody>),
        replies: &[Reply::json::<KvPatched>(200, "Updated.")],
        errors: KV_PATCH_ERRORS,
        curl: "curl -X PATCH 'localhost:20180/v1/kv/keys/user/42?create' -d '{\"city\":\"London\"}'",
        route: || web::to(kv_patch),
        ..TOUCH
    },
    Operation {
        path: RAW_PATH,
        name: "raw_key_touch",
        tag: "raw",
        about: "The value is kept and need not be sent. The change is atomic.",
        params: &[KEY, KENC, NEW_TTL, RAW_IF_MATCH],
        replies: &[Reply::json::<KeyWritten>(200, "Updated.")],
        errors: &[Code::KeyNotFound, Code::CasMismatch, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X PATCH 'localhost:20180/v1/raw/keys/greeting?ttl=30m'",
        route: || web::to(raw_touch),
        ..TOUCH
    },
];

async fn get(request: HttpRequest, space: Space, call: Call) -> HandlerResult {
    let (key, enc) = (key_in_path(&request, &call)?, call.enc()?);
    let is_bare = call.query.switch("raw")? || accepts(&request, "application/octet-stream");
    let precondition = Precondition::of_read(space, &request)?;
    let options = call.options();
    let at = moment::optional(&call, "at", call.query.get("at"), &options).await?;
    let read = async |at, options| space.get(&call, &key, at, &options).await;
    let ((row, by), at) = call.read_at(at, read).await?;
    let (row, at) = (row.ok_or_else(|| not_found(&key))?, at.filter(|_| space == Space::Txn));
    let etag = space.etag(&row);
    let is_modified = precondition.is_none_or(|precondition| precondition.holds_for(etag));
    let mut reply = if is_modified { HttpResponse::Ok() } else { HttpResponse::NotModified() };
    reply.insert_header((header::ETAG, space.etag_header(etag)));
    served_by(&mut reply, by);
    if let Some(at) = at {
        reply.insert_header((READ_TS.clone(), decimal(at)));
    }
    if !is_modified {
        return Ok(reply.finish());
    }
    if is_bare {
        reply.insert_header((header::CONTENT_TYPE, "application/octet-stream"));
        reply.insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
        return Ok(reply.body(row.value));
    }
    let style = RowStyle { enc, keys_only: false, now: space.now(&call) };
    match space {
        Space::Raw => json_rows(&call, reply, row, move |row| RowOut::new(row.raw(), style)).await,
        Space::Txn => {
            let (read_ts, committed_at) = (
                at.map(|at| Decimal(at.get())),
                Some(WallTime::from(row.version).dated(call.shift())),
            );
            let show =
                move |row: Row| KvRow { read_ts, committed_at, ..KvRow::new(row.txn(), style) };
            json_rows(&call, reply, row, show).await
        }
    }
}

async fn raw_put(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let body = crate::rows::unquoted(&request, body)?;
    let key = key_in_path(&request, &call)?;
    let expires_at = ttl(&call)?.map(|ttl_ms| expiry(&call, ttl_ms));
    let expect = Precondition::of_write(Space::Raw, &request)?;
    let (is_new, etag) = (expect == Some(RawExpectation::Absent), value_hash(&body.0));
    let by = raw_write(&call, &key, RawChange::Put { value: body.0, expires_at }, expect).await?;
    raw_reply(put_reply(Space::Raw, is_new, etag), key, by, Some(etag))
}

async fn raw_delete(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call)?;
    let expect = Precondition::of_write(Space::Raw, &request)?;
    let by = raw_write(&call, &key, RawChange::Delete, expect).await?;
    raw_reply(HttpResponse::Ok(), key, by, None)
}

async fn raw_touch(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call)?;
    let expires_at = new_ttl(&call)?.map(|ttl_ms| expiry(&call, ttl_ms));
    let expect = Precondition::of_write(Space::Raw, &request)?;
    let is_conditional = expect.is_some();
    let expect = expect.or(Some(RawExpectation::Present));
    match raw_write(&call, &key, RawChange::Touch { expires_at }, expect).await {
        Err(problem) if problem.code == Code::CasMismatch && !is_conditional => {
            Err(not_found(&key))
        }
        by => raw_reply(HttpResponse::Ok(), key, by?, None),
    }
}

/// Applies `change` to the user key `key`, reporting a failed `expect` as a mismatch.
async fn raw_write(
    call: &Call,
    key: &Key,
    change: RawChange,
    expect: Option<RawExpectation>,
) -> Result<Option<ServedBy>, Problem> {
    let (service, stored, options) = (call.service(), Space::Raw.key(call, key), call.options());
    let Some(expect) = expect else {
        let outcome = service.raw_write(vec![(stored, change)], &options).await;
        return match outcome.failed.into_iter().next() {
            Some((_, error)) => Err(error.into()),
            None => Ok(outcome.served_by),
        };
    };
    let (succeeded, found, by) = match change {
        RawChange::Touch { expires_at } => {
            service.raw_touch(stored, expect, expires_at, &options).await?
        }
        change => service.raw_cas(stored, expect, change, 0, &options).await?,
    };
    if succeeded { Ok(Some(by)) } else { Err(mismatch(key, "etag", found.hash().map(Hex64))) }
}

fn raw_reply(
    mut reply: HttpResponseBuilder,
    key: Key,
    by: Option<ServedBy>,
    etag: Option<u64>,
) -> HandlerResult {
    if let Some(by) = by {
        served_by(&mut reply, by);
    }
    json_with(reply, &KeyWritten { key: BytesOut::key(key, Enc::Auto), etag: etag.map(Hex64) })
}

async fn kv_put(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let body = crate::rows::unquoted(&request, body)?;
    let key = key_in_path(&request, &call)?;
    let (stored, ttl_ms) = (Space::Txn.key(&call, &key), ttl(&call)?);
    let reads_first = call.query.switch("created")?;
    let condition = Precondition::of_write(Space::Txn, &request)?;
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let put = TxnOp::Put { key: stored.clone(), value: body.0, ttl_ms };
    let mut then = vec![leased(put, call.query.get("lease"))?];
    if reads_first {
        then.insert(0, get_version(stored.clone()));
    }
    let is_insert = condition == Some(Condition::Exists(false));
    let outcome = kv_write(&call, &key, guarded(stored, condition, then, idempotency)).await?;
    let is_new = is_insert || (reads_first && found_version(&outcome).is_none());
    kv_reply(&call, put_reply(Space::Txn, is_new, outcome.commit_ts.get()), key, outcome.commit_ts)
}

async fn kv_delete(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call)?;
    let stored = Space::Txn.key(&call, &key);
    let idempotency = idempotency::of_request(&request, b"")?;
    let condition = Precondition::of_write(Space::Txn, &request)?;
    let then = vec![TxnOp::Delete { key: stored.clone() }];
    let outcome = kv_write(&call, &key, guarded(stored, condition, then, idempotency)).await?;
    kv_reply(&call, HttpResponse::Ok(), key, outcome.commit_ts)
}

async fn kv_patch(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let (ttl, create) = (call.query.get("ttl"), call.query.switch("create")?);
    // Many HTTP libraries send `{}` when there is nothing to send.
    match body.0.trim_ascii() {
        b"" if create || ttl.is_none() => {
            let detail =
                "give fields or operations in the body, or only a `ttl` such as 30s or `none`";
            return Err(Problem::bad_parameter(if create { "body" } else { "ttl" }, detail));
        }
        b"" | b"{}" if ttl.is_some() && !create => return kv_touch(request, call).await,
        _ => {}
    }
    let key = key_in_path(&request, &call)?;
    let (stored, ttl_ms) = (Space::Txn.key(&call, &key), ttl.map(new_ttl_ms).transpose()?);
    let (enc, keys_only) = (call.enc()?.or_auto(), call.query.switch("keys_only")?);
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let condition = Precondition::of_write(Space::Txn, &request)?;
    let patch = Patch { ops: patch::of_body(&request, &call, body).await?, create };
    let ops = std::iter::once(TxnOp::Patch { key: stored.clone(), patch, keys_only })
        .chain(ttl_ms.map(|ttl_ms| TxnOp::Touch { key: stored.clone(), ttl_ms }))
        .map(|op| leased(op, call.query.get("lease")));
    let then = Steps { ops: ops.collect::<Result<_, _>>()?, asked: Vec::new() };
    check_size(&call, &[], &[&then])?;
    let outcome = kv_write(&call, &key, guarded(stored, condition, then.ops, idempotency)).await?;
    let (at, shift) = (outcome.commit_ts, call.shift());
    let mut reply = put_reply(Space::Txn, false, at.get());
    insert_version(&mut reply, at);
    let show = move |outcome: OneShotOutcome| KvPatched {
        value: match outcome.results.into_iter().next() {
            Some(TxnOpResult::Value(Some(row))) if !keys_only => {
                Some(BytesOut::value(&key, row.value, enc))
            }
            _ => None,
        },
        key: BytesOut::key(key, enc),
        version: Decimal(at.get()),
        committed_at: WallTime::from(at).dated(shift),
    };
    json_rows(&call, reply, outcome, show).await
}

async fn kv_touch(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call)?;
    let (stored, ttl_ms) = (Space::Txn.key(&call, &key), new_ttl(&call)?);
    let idempotency = idempotency::of_request(&request, b"")?;
    let condition = Precondition::of_write(Space::Txn, &request)?;
    let then = vec![leased(TxnOp::Touch { key: stored.clone(), ttl_ms }, call.query.get("lease"))?];
    let outcome = kv_write(&call, &key, guarded(stored, condition, then, idempotency)).await?;
    if outcome.results == [TxnOpResult::Value(None)] {
        return Err(not_found(&key));
    }
    kv_reply(&call, HttpResponse::Ok(), key, outcome.commit_ts)
}

/// Builds a transaction that runs `then` if `condition` holds for the stored key `key`, and
/// otherwise reads the key's version.
fn guarded(
    key: Key,
    condition: Option<Condition>,
    then: Vec<TxnOp>,
    idempotency: Option<Idempotency>,
) -> OneShot {
    let txn = OneShot { then, idempotency, ..OneShot::default() };
    let Some(condition) = condition else { return txn };
    let otherwise = vec![get_version(key.clone())];
    OneShot { conditions: vec![TxnCompare { key, condition }], otherwise, ..txn }
}

fn get_version(key: Key) -> TxnOp {
    TxnOp::Get { key, for_update: false, keys_only: true }
}

/// Returns the version that a first step of [`get_version`] found, if the key exists.
fn found_version(outcome: &OneShotOutcome) -> Option<Timestamp> {
    match outcome.results.first() {
        Some(TxnOpResult::Value(Some(row))) => Some(row.commit_ts),
        _ => None,
    }
}

/// Runs `txn`, reporting a failed condition as a mismatch on the user key `key`.
async fn kv_write(call: &Call, key: &Key, txn: OneShot) -> Result<OneShotOutcome, Problem> {
    let outcome = call.service().txn_once(txn, &call.options()).await?;
    if outcome.succeeded {
        Ok(outcome)
    } else {
        Err(mismatch(key, "version", found_version(&outcome)))
    }
}

fn insert_version(reply: &mut HttpResponseBuilder, at: Timestamp) {
    let version = decimal(at);
    reply
        .insert_header((VERSION.clone(), version.clone()))
        .insert_header((COMMIT_TS.clone(), version));
}

fn kv_reply(call: &Call, mut reply: HttpResponseBuilder, key: Key, at: Timestamp) -> HandlerResult {
    insert_version(&mut reply, at);
    let (key, version) = (BytesOut::key(key, Enc::Auto), Decimal(at.get()));
    json_with(
        reply,
        &KvWritten { key, version, committed_at: WallTime::from(at).dated(call.shift()) },
    )
}

/// Parses the optional `ttl` of a put.
fn ttl(call: &Call) -> Result<Option<u64>, Problem> {
    call.query.get("ttl").map(ttl_ms).transpose()
}

/// Parses the required `ttl` of a touch. `None` means no expiry.
fn new_ttl(call: &Call) -> Result<Option<u64>, Problem> {
    let text = call.query.get("ttl").ok_or_else(|| {
        Problem::bad_parameter("ttl", "`ttl` is missing: give a duration such as 30s, or `none`")
    })?;
    new_ttl_ms(text)
}

fn put_reply(space: Space, is_new: bool, etag: u64) -> HttpResponseBuilder {
    let mut reply = if is_new { HttpResponse::Created() } else { HttpResponse::Ok() };
    reply.insert_header((header::ETAG, space.etag_header(etag)));
    reply
}
