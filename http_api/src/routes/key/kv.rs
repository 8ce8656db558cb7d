//! Writes a transactional key. Each write is a transaction of its own.
use super::{new_ttl, put_reply, ttl};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::bytes::{BytesOut, Enc};
use crate::json::reply::Decimal;
use crate::json::txn::patch::KvPatched;
use crate::json::txn::row::KvWritten;
use crate::json::txn::when::WallTime;
use crate::routes::txn::COMMIT_TS;
use crate::routes::{HandlerResult, VERSION, decimal, json_rows, json_with};
use crate::services::precondition::Precondition;
use crate::services::rows::{key_in_path, mismatch, new_ttl_ms, not_found};
use crate::services::space::Space;
use crate::services::txn::steps::{Steps, check_size, leased};
use crate::services::txn::{idempotency, patch};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use troupe_types::txn::patch::Patch;
use troupe_types::txn::session::{
    Condition, Idempotency, OneShot, OneShotOutcome, TxnCompare, TxnOp, TxnOpResult,
};
use troupe_types::{Key, Timestamp};

pub(super) async fn kv_put(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let body = crate::services::rows::unquoted(&request, body)?;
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

pub(super) async fn kv_delete(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call)?;
    let stored = Space::Txn.key(&call, &key);
    let idempotency = idempotency::of_request(&request, b"")?;
    let condition = Precondition::of_write(Space::Txn, &request)?;
    let then = vec![TxnOp::Delete { key: stored.clone() }];
    let outcome = kv_write(&call, &key, guarded(stored, condition, then, idempotency)).await?;
    kv_reply(&call, HttpResponse::Ok(), key, outcome.commit_ts)
}

pub(super) async fn kv_patch(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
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
