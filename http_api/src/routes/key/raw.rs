//! Writes a raw key, with a single command to its Region.
use super::{new_ttl, put_reply, ttl};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::bytes::{BytesOut, Enc};
use crate::json::reply::{Hex64, KeyWritten};
use crate::routes::{HandlerResult, json_with, served_by};
use crate::services::precondition::Precondition;
use crate::services::rows::{expiry, key_in_path, mismatch, not_found};
use crate::services::space::Space;
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use troupe_actors::client::kv_service::ServedBy;
use troupe_types::command::{RawChange, RawExpectation};
use troupe_types::raw_value::value_hash;
use troupe_types::{Code, Key};

pub(super) async fn raw_put(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let body = crate::services::rows::unquoted(&request, body)?;
    let key = key_in_path(&request, &call)?;
    let expires_at = ttl(&call)?.map(|ttl_ms| expiry(&call, ttl_ms));
    let expect = Precondition::of_write(Space::Raw, &request)?;
    let (is_new, etag) = (expect == Some(RawExpectation::Absent), value_hash(&body.0));
    let by = raw_write(&call, &key, RawChange::Put { value: body.0, expires_at }, expect).await?;
    raw_reply(put_reply(Space::Raw, is_new, etag), key, by, Some(etag))
}

pub(super) async fn raw_delete(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call)?;
    let expect = Precondition::of_write(Space::Raw, &request)?;
    let by = raw_write(&call, &key, RawChange::Delete, expect).await?;
    raw_reply(HttpResponse::Ok(), key, by, None)
}

pub(super) async fn raw_touch(request: HttpRequest, call: Call) -> HandlerResult {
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
