//! `/v1/{kv,raw}/{get,put,delete,touch}`: operations on several keys.
//!
//! A transactional batch is one transaction. A raw batch is split by Region and can fail in part,
//! in which case the response lists the keys that failed.
use super::params::{ENC, IDEMPOTENCY, MAX_STALENESS};
use super::txn::COMMIT_TS;
use super::txn::TXN_ERRORS;
use super::{HandlerResult, VERSION, decimal, json, json_rows, json_with};
use crate::error::{Problem, worst};
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::bytes::{BytesOut, Enc};
use crate::json::reply::{
    Decimal, DeletedOut, FailedKey, ItemsOut, TouchedOut, WrittenOut, user_part,
};
use crate::json::request::{KeysBody, KvTouchBody, PutBody, TouchBody};
use crate::json::txn::request::KvGetBody;
use crate::json::txn::row::{KvBatchDeleted, KvBatchWritten, KvItems, RowStyle};
use crate::json::txn::when::WallTime;
use crate::operation::{Audience, BodyKind, Content, Operation, READ, Reply, Verb, schema};
use crate::services::rows::{CheckedRow, checked_rows, expiry, new_ttl_ms, stored_keys};
use crate::services::space::Space;
use crate::services::txn::steps::leased;
use crate::services::txn::{idempotency, moment};
use actix_web::http::StatusCode;
use actix_web::{HttpRequest, HttpResponse, web};
use serde::Serialize;
use std::collections::BTreeSet;
use troupe_actors::client::kv_service::WriteOutcome;
use troupe_types::command::RawChange;
use troupe_types::txn::session::{Idempotency, OneShot, OneShotOutcome, TxnOp, TxnOpResult};
use troupe_types::{Code, Key, Timestamp};

const GET: Operation = Operation {
    verb: Verb::Post,
    summary: "Read several keys",
    params: &[ENC, MAX_STALENESS],
    body: BodyKind::Json,
    data: true,
    audience: Audience::Users,
    route: || web::to(get),
    ..READ
};
const PUT: Operation = Operation {
    verb: Verb::Post,
    summary: "Write several keys",
    body: BodyKind::Json,
    takes: Content::Json(schema::<PutBody>),
    writes: true,
    data: true,
    audience: Audience::Users,
    route: || web::to(put),
    ..READ
};
const DELETE: Operation = Operation {
    verb: Verb::Post,
    summary: "Delete several keys",
    body: BodyKind::Json,
    takes: Content::Json(schema::<KeysBody>),
    writes: true,
    data: true,
    audience: Audience::Users,
    route: || web::to(delete),
    ..READ
};
const TOUCH: Operation = Operation {
    verb: Verb::Post,
    summary: "Set the time to live of several keys",
    body: BodyKind::Json,
    writes: true,
    data: true,
    audience: Audience::Users,
    route: || web::to(touch),
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/kv/get",
        name: "kv_batch_get",
        tag: "kv",
        about: "All keys are read from the same snapshot, `read_ts`. Results are in request order.",
        takes: Content::Json(schema::<KvGetBody>),
        replies: &[Reply::json::<KvItems>(200, "A row or `missing` for each key.")],
        errors: &[
            Code::BadJson,
            Code::BadEncoding,
            Code::TooLarge,
            Code::NotUtf8,
            Code::LockWaitTimeout,
            Code::SnapshotGone,
            Code::PdUnavailable,
        ],
        curl: "curl localhost:20180/v1/kv/get -d '{\"keys\":[\"a\",\"b\"],\"at\":\"-5s\"}'",
        ..GET
    },
    Operation {
        path: "/v1/raw/get",
        name: "raw_batch_get",
        tag: "raw",
        about: "Results are in request order. The keys may be read at different times.",
        takes: Content::Json(schema::<KeysBody>),
        replies: &[Reply::json::<ItemsOut>(200, "A row or `missing` for each key.")],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge, Code::NotUtf8],
        curl: "curl localhost:20180/v1/raw/get -d '{\"keys\":[\"a\",{\"hex\":\"00ff\"}]}'",
        ..GET
    },
    Operation {
        path: "/v1/kv/put",
        name: "kv_batch_put",
        tag: "kv",
        about: "Atomic, even if the keys are in different Regions.",
        params: &[IDEMPOTENCY],
        replies: &[Reply::json::<KvBatchWritten>(200, "Written.")],
        errors: TXN_ERRORS,
        curl: "curl localhost:20180/v1/kv/put -d \
               '{\"items\":[{\"key\":\"a\",\"value\":\"1\"},{\"key\":\"b\",\"value\":{\"json\":{\"n\":2}},\"ttl\":\"30s\"}]}'",
        ..PUT
    },
    Operation {
        path: "/v1/raw/put",
        name: "raw_batch_put",
        tag: "raw",
        about: "Atomic only within each Region, and only up to 1 MB and 1,024 keys per Region. If some Regions \
                fail, the status is 207 and the response lists their keys. If all fail, the response is an error.",
        replies: &[
            Reply::json::<WrittenOut>(200, "Written."),
            Reply::json::<WrittenOut>(207, "Some keys failed."),
        ],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/put -d \
               '{\"items\":[{\"key\":\"a\",\"value\":\"1\"},{\"key\":\"b\",\"value\":{\"json\":{\"n\":2}},\"ttl\":\"30s\"}]}'",
        ..PUT
    },
    Operation {
        path: "/v1/kv/delete",
        name: "kv_batch_delete",
        tag: "kv",
        about: "Atomic. `keys` counts all keys that are now absent, including any that did not exist.",
        params: &[IDEMPOTENCY],
        replies: &[Reply::json::<KvBatchDeleted>(200, "Deleted.")],
        errors: TXN_ERRORS,
        curl: "curl localhost:20180/v1/kv/delete -d '{\"keys\":[\"a\",\"b\"]}'",
        ..DELETE
    },
    Operation {
        path: "/v1/raw/delete",
        name: "raw_batch_delete",
        tag: "raw",
        about: "Atomic only within each Region, like the batch put. `keys` counts all keys that are now \
                absent, including any that did not exist.",
        replies: &[
            Reply::json::<DeletedOut>(200, "Deleted."),
            Reply::json::<DeletedOut>(207, "Some keys failed."),
        ],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/delete -d '{\"keys\":[\"a\",\"b\"]}'",
        ..DELETE
    },
    Operation {
        path: "/v1/kv/touch",
        name: "kv_touch",
        tag: "kv",
        about: "Atomic. Keys that do not exist are listed as `missing` and are not created.",
        params: &[IDEMPOTENCY],
        takes: Content::Json(schema::<KvTouchBody>),
        replies: &[Reply::json::<TouchedOut>(200, "Updated.")],
        errors: TXN_ERRORS,
        curl: "curl localhost:20180/v1/kv/touch -d '{\"keys\":[\"a\",\"b\"],\"ttl\":\"30m\"}'",
        ..TOUCH
    },
    Operation {
        path: "/v1/raw/touch",
        name: "raw_touch",
        tag: "raw",
        about: "Each key is updated separately. Keys that do not exist are listed as `missing`. This rewrites the \
                values. One request can rewrite at most `read_bytes` (see `/v1/limits`) of values above 64 KiB; \
                further keys fail with `TOO_LARGE`.",
        takes: Content::Json(schema::<TouchBody>),
        replies: &[
            Reply::json::<TouchedOut>(200, "Updated."),
            Reply::json::<TouchedOut>(207, "Some keys failed."),
        ],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/touch -d '{\"keys\":[\"a\",\"b\"],\"ttl\":\"none\"}'",
        ..TOUCH
    },
];

async fn get(space: Space, call: Call, body: Body) -> HandlerResult {
    let enc = call.enc()?;
    let body = space.json::<KeysBody, KvGetBody>(&call, body).await?;
    let (keys, options) = (stored_keys(&call, space, body.keys)?, call.options());
    let style = || RowStyle { enc, keys_only: false, now: space.now(&call) };
    match space {
        Space::Raw => {
            let read =
                async |_, options| call.service().raw_batch_get(keys.clone(), &options).await;
            let (rows, _) = call.read_at(None, read).await?;
            let style = style();
            let show = move |(keys, rows): (Vec<Key>, _)| ItemsOut::new(&keys, rows, style);
            json_rows(&call, HttpResponse::Ok(), (keys, rows), show).await
        }
        Space::Txn => {
            let at = moment::optional(&call, "at", body.at.as_deref(), &options).await?;
            let read =
                async |at, options| call.service().txn_batch_get(keys.clone(), at, &options).await;
            let ((rows, read_ts), _) = call.read_at(at, read).await?;
            let style = style();
            let show = move |(keys, rows): (Vec<Key>, _)| KvItems::new(&keys, rows, read_ts, style);
            json_rows(&call, HttpResponse::Ok(), (keys, rows), show).await
        }
    }
}

async fn put(request: HttpRequest, space: Space, call: Call, body: Body) -> HandlerResult {
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let rows = checked_rows(&call, space, call.json::<PutBody>(body).await?.items)?;
    match space {
        Space::Raw => {
            let put = |CheckedRow { key, value, ttl_ms }| {
                (key, RawChange::Put { value, expires_at: ttl_ms.map(|ttl| expiry(&call, ttl)) })
            };
            let changes = rows.into_iter().map(put).collect();
            let outcome = call.service().raw_write(changes, &call.options()).await;
            partial_reply(outcome, |written, failed| WrittenOut { written, failed })
        }
        Space::Txn => {
            let put = |CheckedRow { key, value, ttl_ms }| TxnOp::Put { key, value, ttl_ms };
            let (written, steps) = (rows.len(), rows.into_iter().map(put).collect());
            let at = commit(&call, steps, idempotency).await?.commit_ts;
            let (version, committed_at) =
                (Decimal(at.get()), WallTime::from(at).dated(call.shift()));
            commit_reply(at, &KvBatchWritten { written, version, committed_at, commit_ts: version })
        }
    }
}

async fn delete(request: HttpRequest, space: Space, call: Call, body: Body) -> HandlerResult {
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let keys = stored_keys(&call, space, call.json::<KeysBody>(body).await?.keys)?;
    match space {
        Space::Raw => {
            let changes = keys.into_iter().map(|key| (key, RawChange::Delete)).collect();
            let outcome = call.service().raw_write(changes, &call.options()).await;
            partial_reply(outcome, |keys, failed| DeletedOut { keys, failed, deleted: keys })
        }
        Space::Txn => {
            let count = keys.len();
            let steps = keys.into_iter().map(|key| TxnOp::Delete { key }).collect();
            let at = commit(&call, steps, idempotency).await?.commit_ts;
            let (version, committed_at) =
                (Decimal(at.get()), WallTime::from(at).dated(call.shift()));
            let (keys, deleted, commit_ts) = (count, count, version);
            commit_reply(at, &KvBatchDeleted { keys, version, committed_at, commit_ts, deleted })
        }
    }
}

async fn touch(request: HttpRequest, space: Space, call: Call, body: Body) -> HandlerResult {
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let KvTouchBody { keys, ttl, lease } = space.json::<TouchBody, _>(&call, body).await?;
    let (keys, ttl_ms) = (distinct(stored_keys(&call, space, keys)?), new_ttl_ms(&ttl)?);
    let reply = match space {
        Space::Raw => raw_touch(&call, keys, ttl_ms).await?,
        Space::Txn => {
            let touch =
                |key: &Key| leased(TxnOp::Touch { key: key.clone(), ttl_ms }, lease.as_deref());
            let steps = keys.iter().map(touch).collect::<Result<_, _>>()?;
            kv_touched(&call, &keys, &commit(&call, steps, idempotency).await?)
        }
    };
    json(status(&reply.failed), &reply)
}

async fn raw_touch(
    call: &Call,
    keys: Vec<Key>,
    ttl_ms: Option<u64>,
) -> Result<TouchedOut, Problem> {
    let expires_at = ttl_ms.map(|ttl_ms| expiry(call, ttl_ms));
    let (mut touched, mut missing, mut failed) = (0, Vec::new(), Vec::new());
    for (key, outcome) in call.service().raw_touch_many(keys, expires_at, &call.options()).await {
        match outcome {
            Ok(true) => touched += 1,
            Ok(false) => missing.push(key_out(&key)),
            Err(error) => failed.push((key, error)),
        }
    }
    if touched == 0 && missing.is_empty() {
        return Err(worst(failed).into());
    }
    let failed = failed.into_iter().map(FailedKey::new).collect();
    Ok(TouchedOut { touched, missing, version: None, committed_at: None, failed })
}

/// Renders the outcome of a transaction that has one touch step for each of `keys`.
fn kv_touched(call: &Call, keys: &[Key], outcome: &OneShotOutcome) -> TouchedOut {
    let results = keys.iter().zip(&outcome.results);
    let missing = results.filter(|(_, result)| **result == TxnOpResult::Value(None));
    let missing: Vec<BytesOut> = missing.map(|(key, _)| key_out(key)).collect();
    let touched = keys.len() - missing.len();
    let version = (touched > 0).then_some(Decimal(outcome.commit_ts.get()));
    let committed_at = (touched > 0).then(|| WallTime::from(outcome.commit_ts).dated(call.shift()));
    TouchedOut { touched, missing, version, committed_at, failed: Vec::new() }
}

/// Removes duplicates, so that each key is written only once.
fn distinct(mut keys: Vec<Key>) -> Vec<Key> {
    let mut seen = BTreeSet::new();
    keys.retain(|key| seen.insert(key.clone()));
    keys
}

fn key_out(key: &Key) -> BytesOut {
    BytesOut::key(user_part(key), Enc::Auto)
}

/// Runs the steps `then` as one transaction.
async fn commit(
    call: &Call,
    then: Vec<TxnOp>,
    idempotency: Option<Idempotency>,
) -> Result<OneShotOutcome, Problem> {
    let txn = OneShot { then, idempotency, ..OneShot::default() };
    Ok(call.service().txn_once(txn, &call.options()).await?)
}

fn commit_reply(at: Timestamp, body: &impl Serialize) -> HandlerResult {
    let mut reply = HttpResponse::Ok();
    let version = decimal(at);
    reply
        .insert_header((VERSION.clone(), version.clone()))
        .insert_header((COMMIT_TS.clone(), version));
    json_with(reply, body)
}

/// Responds to a write that can fail in part: with an error if all of it failed, and otherwise with
/// `show(written, failed)`.
pub(super) fn partial_reply<T: Serialize>(
    outcome: WriteOutcome,
    show: impl FnOnce(u64, Vec<FailedKey>) -> T,
) -> HandlerResult {
    if outcome.written == 0 && !outcome.failed.is_empty() {
        return Err(worst(outcome.failed).into());
    }
    let failed: Vec<FailedKey> = outcome.failed.into_iter().map(FailedKey::new).collect();
    json(status(&failed), &show(outcome.written, failed))
}

fn status(failed: &[FailedKey]) -> StatusCode {
    if failed.is_empty() { StatusCode::OK } else { StatusCode::MULTI_STATUS }
}
