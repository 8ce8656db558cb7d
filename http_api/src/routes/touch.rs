//! Updates the TTL of keys without changing their values.
use super::operation::{Content, Operation, Param, ParamType, READ, Reply, Verb, query, schema};
use super::raw_batch::{status, worst};
use super::{HandlerResult, json, kv_key, ok, raw_key};
use crate::error::Problem;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::Call;
use crate::json::bytes::{BytesOut, Enc};
use crate::json::reply::{Decimal, FailedKey, KeyWritten, TouchedOut, user_part};
use crate::json::request::{KvTouchBody, TouchBody};
use crate::json::txn::row::KvWritten;
use crate::rows::{expiry, key_in_path, new_ttl_ms, not_found, stored_keys};
use crate::space::Space;
use crate::txn::idempotency;
use crate::txn::steps::leased;
use actix_web::{HttpRequest, HttpResponse, web};
use std::collections::BTreeSet;
use troupe_types::command::{RawChange, RawExpectation};
use troupe_types::txn::session::{OneShot, TxnOp, TxnOpResult};
use troupe_types::{Code, Key};

const TTL: Param = query(
    "ttl",
    ParamType::Text,
    "New time to live, measured from now, e.g. `30s`, or `none` for no expiry. Required.",
);
const LEASE: Param = query(
    "lease",
    ParamType::Text,
    "Id of a lease. The row is deleted along with the lease. If omitted, the row is detached from any lease.",
);

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Patch,
        path: kv_key::PATH,
        name: "kv_key_touch",
        tag: "kv",
        summary: "Set the time to live of a key",
        about: "The value is kept and need not be sent. The key gets a new version, as with any other write.",
        params: &[kv_key::KEY, kv_key::KENC, TTL, LEASE, kv_key::IF_MATCH, kv_key::IDEMPOTENCY],
        replies: &[Reply {
            status: 200,
            about: "Set.",
            content: Content::Json(schema::<KvWritten>),
        }],
        errors: kv_key::TOUCH_ERRORS,
        curl: "curl -X PATCH 'localhost:20180/v1/kv/keys/session/42?ttl=30m'",
        writes: true,
        data: true,
        route: || web::to(kv_key_touch),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/kv/touch",
        name: "kv_touch",
        tag: "kv",
        summary: "Set the time to live of several keys",
        about: "Atomic. Keys that do not exist are listed as `missing` and are not created.",
        params: &[kv_key::IDEMPOTENCY],
        body: BodyKind::Json,
        takes: Content::Json(schema::<KvTouchBody>),
        replies: &[Reply {
            status: 200,
            about: "Set.",
            content: Content::Json(schema::<TouchedOut>),
        }],
        errors: kv_key::TXN_ERRORS,
        curl: "curl localhost:20180/v1/kv/touch -d '{\"keys\":[\"a\",\"b\"],\"ttl\":\"30m\"}'",
        writes: true,
        data: true,
        route: || web::to(kv_touch),
    },
    Operation {
        verb: Verb::Patch,
        path: raw_key::PATH,
        name: "raw_key_touch",
        tag: "raw",
        summary: "Set the time to live of a key",
        about: "The value is kept and need not be sent. The change is atomic.",
        params: &[kv_key::KEY, kv_key::KENC, TTL, raw_key::IF_MATCH],
        replies: &[Reply {
            status: 200,
            about: "Set.",
            content: Content::Json(schema::<KeyWritten>),
        }],
        errors: &[Code::KeyNotFound, Code::CasMismatch, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X PATCH 'localhost:20180/v1/raw/keys/greeting?ttl=30m'",
        writes: true,
        data: true,
        route: || web::to(raw_key_touch),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/raw/touch",
        name: "raw_touch",
        tag: "raw",
        summary: "Set the time to live of several keys",
        about: "Each key is updated separately. Keys that do not exist are listed as `missing`. This rewrites the \
                values. One request can rewrite at most `read_bytes` (see `/v1/limits`) of values above 64 KiB; \
                further keys fail with `TOO_LARGE`.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<TouchBody>),
        replies: &[
            Reply { status: 200, about: "Set.", content: Content::Json(schema::<TouchedOut>) },
            Reply {
                status: 207,
                about: "Some keys failed.",
                content: Content::Json(schema::<TouchedOut>),
            },
        ],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/touch -d '{\"keys\":[\"a\",\"b\"],\"ttl\":\"none\"}'",
        writes: true,
        data: true,
        route: || web::to(raw_touch),
        ..READ
    },
];

fn ttl_in_query(call: &Call) -> Result<Option<u64>, Problem> {
    let text = call.query.get("ttl").ok_or_else(|| {
        Problem::bad_parameter("ttl", "`ttl` is missing: give a duration such as 30s, or `none`")
    })?;
    new_ttl_ms(text)
}

async fn kv_key_touch(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call, kv_key::PATH_PREFIX)?;
    let (stored, ttl_ms) = (Space::Txn.key(&key), ttl_in_query(&call)?);
    let idempotency = idempotency::of_request(&request, b"")?;
    let condition = kv_key::condition(request.headers())?;
    let touch = TxnOp::Touch { key: stored.clone(), ttl_ms };
    let then = vec![leased(touch, call.query.get("lease"))?];
    let one = OneShot { then, idempotency, ..kv_key::conditional(stored, condition) };
    let outcome = kv_key::write(&call, &key, one).await?;
    if outcome.results == [TxnOpResult::Value(None)] {
        return Err(not_found(&key));
    }
    kv_key::written(HttpResponse::Ok(), key, outcome.commit_ts)
}

async fn kv_touch(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let KvTouchBody { keys, ttl, lease } = call.json(body).await?;
    let (keys, ttl_ms) = (distinct(stored_keys(&call, Space::Txn, keys)?), new_ttl_ms(&ttl)?);
    let touch = |key: &Key| leased(TxnOp::Touch { key: key.clone(), ttl_ms }, lease.as_deref());
    let then = keys.iter().map(touch).collect::<Result<_, _>>()?;
    let one = OneShot { then, idempotency, ..OneShot::default() };
    let outcome = call.service().txn_once(one, &call.options()).await?;
    let results = keys.iter().zip(&outcome.results);
    let missing = results.filter(|(_, result)| **result == TxnOpResult::Value(None));
    let missing: Vec<BytesOut> = missing.map(|(key, _)| shown(key)).collect();
    let touched = keys.len() - missing.len();
    let version = (touched > 0).then_some(Decimal(outcome.commit_ts.get()));
    let committed_at = (touched > 0).then(|| outcome.commit_ts.into());
    ok(&TouchedOut { touched, missing, version, committed_at, failed: Vec::new() })
}

async fn raw_key_touch(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call, raw_key::PATH_PREFIX)?;
    let expires_at = ttl_in_query(&call)?.map(|ttl_ms| expiry(&call, ttl_ms));
    let condition = raw_key::condition(request.headers())?;
    let expect = condition.clone().unwrap_or(RawExpectation::Present);
    let change = (key.clone(), RawChange::Touch { expires_at });
    let by = raw_key::write(&call, change, Some(expect)).await;
    let by = by.map_err(|problem| match (problem.code, &condition) {
        (Code::CasMismatch, None) => not_found(&key),
        _ => problem,
    })?;
    let key = BytesOut::key(key, Enc::Auto);
    raw_key::written(HttpResponse::Ok(), by, &KeyWritten { key, etag: None })
}

async fn raw_touch(call: Call, body: Body) -> HandlerResult {
    let TouchBody { keys, ttl } = call.json(body).await?;
    let keys = distinct(stored_keys(&call, Space::Raw, keys)?);
    let expires_at = new_ttl_ms(&ttl)?.map(|ttl_ms| expiry(&call, ttl_ms));
    let (mut touched, mut missing, mut failed) = (0, Vec::new(), Vec::new());
    for (key, outcome) in call.service().raw_touch_many(keys, expires_at, &call.options()).await {
        match outcome {
            Ok(true) => touched += 1,
            Ok(false) => missing.push(shown(&key)),
            Err(error) => failed.push((key, error)),
        }
    }
    if touched == 0 && missing.is_empty() {
        return Err(worst(failed).into());
    }
    let failed: Vec<FailedKey> = failed.into_iter().map(FailedKey::new).collect();
    json(
        status(&failed),
        &TouchedOut { touched, missing, version: None, committed_at: None, failed },
    )
}

/// Removes duplicates, so that each key is written only once.
fn distinct(mut keys: Vec<Key>) -> Vec<Key> {
    let mut seen = BTreeSet::new();
    keys.retain(|key| seen.insert(key.clone()));
    keys
}

fn shown(key: &Key) -> BytesOut {
    BytesOut::key(user_part(key), Enc::Auto)
}
