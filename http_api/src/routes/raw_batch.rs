//! `/v1/raw/{get,put,delete,cas}`: batch operations and compare-and-swap on the raw space.
use super::operation::{Content, ENC, Operation, READ, Reply, Verb, schema};
use super::{HandlerResult, json, json_rows, served_by};
use crate::error::Problem;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::Call;
use crate::json::bytes::{BytesIn, BytesOut};
use crate::json::reply::{
    DeletedOut, FailedKey, ItemOut, ItemsOut, RowOut, SwappedOut, WrittenOut, user_part,
};
use crate::json::request::{CasBody, Expect, KeysBody, PutBody};
use crate::rows::{
    CheckedRow, check_bytes, check_count, expiry, row, stored_key, stored_keys, ttl_ms, value,
};
use crate::space::Space;
use actix_web::http::StatusCode;
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use troupe_actors::kv_service::{ServiceError, WriteOutcome};
use troupe_types::command::{Found, RawChange, RawExpectation, SMALL_VALUE};
use troupe_types::{Class, Code, Key};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Post,
        path: "/v1/raw/get",
        name: "raw_batch_get",
        tag: "raw",
        summary: "Read several keys",
        about: "Results are in request order. The keys may be read at different times.",
        params: &[ENC],
        body: BodyKind::Json,
        takes: Content::Json(schema::<KeysBody>),
        replies: &[Reply {
            status: 200,
            about: "A row or `missing` for each key.",
            content: Content::Json(schema::<ItemsOut>),
        }],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge, Code::NotUtf8],
        curl: "curl localhost:20180/v1/raw/get -d '{\"keys\":[\"a\",{\"hex\":\"00ff\"}]}'",
        data: true,
        route: || web::to(get),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/raw/put",
        name: "raw_batch_put",
        tag: "raw",
        summary: "Write several keys",
        about: "Atomic only within each Region, and only up to 1 MB and 1,024 keys there. \
                If some Regions fail, the status is 207 and the response lists \
                their keys. If all fail, it is an error.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<PutBody>),
        replies: &[
            Reply { status: 200, about: "Written.", content: Content::Json(schema::<WrittenOut>) },
            Reply {
                status: 207,
                about: "Some keys failed.",
                content: Content::Json(schema::<WrittenOut>),
            },
        ],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/put -d \
               '{\"items\":[{\"key\":\"a\",\"value\":\"1\"},{\"key\":\"b\",\"value\":{\"json\":{\"n\":2}},\"ttl\":\"30s\"}]}'",
        writes: true,
        data: true,
        route: || web::to(put),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/raw/delete",
        name: "raw_batch_delete",
        tag: "raw",
        summary: "Delete several keys",
        about: "Atomic only within each Region, like the batch put. `keys` counts all keys that are now \
                absent, including any that did not exist.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<KeysBody>),
        replies: &[
            Reply { status: 200, about: "Deleted.", content: Content::Json(schema::<DeletedOut>) },
            Reply {
                status: 207,
                about: "Some keys failed.",
                content: Content::Json(schema::<DeletedOut>),
            },
        ],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/delete -d '{\"keys\":[\"a\",\"b\"]}'",
        writes: true,
        data: true,
        route: || web::to(delete),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/raw/cas",
        name: "raw_cas",
        tag: "raw",
        summary: "Compare and swap",
        about: "Changes a key only if it matches `expect`. Otherwise, the status is still 200 and `succeeded` \
                is false.",
        params: &[ENC],
        body: BodyKind::Json,
        takes: Content::Json(schema::<CasBody>),
        replies: &[Reply {
            status: 200,
            about: "Whether the key was changed, and its previous value.",
            content: Content::Json(schema::<SwappedOut>),
        }],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/cas -d \
               '{\"key\":\"lock\",\"expect\":{\"absent\":true},\"put\":\"me\",\"ttl\":\"30s\"}'",
        writes: true,
        data: true,
        route: || web::to(cas),
    },
];

async fn get(call: Call, body: Body) -> HandlerResult {
    let enc = call.enc()?;
    let keys = stored_keys(&call, Space::Raw, call.json::<KeysBody>(body).await?.keys)?;
    let rows = call.service().raw_batch_get(keys.clone(), &call.options()).await?;
    let now = call.state.parts.env.clock.unix();
    let item = move |(key, row): (Key, _)| match row {
        Some(row) => ItemOut::Found(RowOut::new(row, enc, false, now)),
        None => ItemOut::Missing { key: BytesOut::key(user_part(&key), enc), missing: true },
    };
    let show = move |(keys, rows): (Vec<Key>, Vec<_>)| ItemsOut {
        items: keys.into_iter().zip(rows).map(item).collect(),
    };
    json_rows(&call, HttpResponse::Ok(), (keys, rows), show).await
}

async fn put(call: Call, body: Body) -> HandlerResult {
    let items = call.json::<PutBody>(body).await?.items;
    check_count(&call, items.len())?;
    let checked = items.into_iter().map(|item| row(&call, Space::Raw, item));
    let checked = checked.collect::<Result<Vec<_>, _>>()?;
    check_bytes(&call, &checked)?;
    let changes = checked.into_iter().map(|row| put_change(&call, row)).collect();
    let outcome = call.service().raw_write(changes, &call.options()).await;
    batch_reply(outcome, |written, failed| json(status(&failed), &WrittenOut { written, failed }))
}

async fn delete(call: Call, body: Body) -> HandlerResult {
    let keys = stored_keys(&call, Space::Raw, call.json::<KeysBody>(body).await?.keys)?;
    let changes = keys.into_iter().map(|key| (key, RawChange::Delete)).collect();
    let outcome = call.service().raw_write(changes, &call.options()).await;
    batch_reply(outcome, |keys, failed| json(status(&failed), &DeletedOut { keys, failed }))
}

pub(crate) fn status(failed: &[FailedKey]) -> StatusCode {
    if failed.is_empty() { StatusCode::OK } else { StatusCode::MULTI_STATUS }
}

/// Returns an error if every key failed; otherwise reports both successes and failures.
pub(crate) fn batch_reply(
    outcome: WriteOutcome,
    show: impl FnOnce(u64, Vec<FailedKey>) -> HandlerResult,
) -> HandlerResult {
    if outcome.written == 0 && !outcome.failed.is_empty() {
        return Err(worst(outcome.failed).into());
    }
    show(outcome.written, outcome.failed.into_iter().map(FailedKey::new).collect())
}

/// Picks the error with the weakest guarantee: if any outcome is unknown, so is the batch's.
pub(crate) fn worst(mut failed: Vec<(Key, ServiceError)>) -> ServiceError {
    let is_unknown = |code: Code| matches!(code.class(), Class::Unknown | Class::Fatal);
    let unknown = failed.iter().position(|(_, error)| is_unknown(error.code));
    failed.swap_remove(unknown.unwrap_or(0)).1
}

async fn cas(call: Call, body: Body) -> HandlerResult {
    let (enc, body) = (call.enc()?.or_auto(), call.json::<CasBody>(body).await?);
    let (expect, change) =
        (expectation(&call, body.expect)?, cas_change(&call, &body.ttl, (body.put, body.delete))?);
    let key = stored_key(&call, Space::Raw, body.key)?;
    let options = call.options();
    let mut most = SMALL_VALUE.max(expect.value_bytes() as u64);
    let (succeeded, found, by) = loop {
        let (key, expect, change) = (key.clone(), expect.clone(), change.clone());
        match call.service().raw_cas(key, expect, change, most, &options).await? {
            (_, Found::TooLong(bytes), _) => most = bytes,
            swapped => break swapped,
        }
    };
    let (value, mut reply) = (found.value(), HttpResponse::Ok());
    served_by(&mut reply, by);
    let show = move |value: Option<Bytes>| SwappedOut {
        succeeded,
        previous: value.map(|value| BytesOut::value(&user_part(&key), value, enc)),
    };
    json_rows(&call, reply, value, show).await
}

fn expectation(call: &Call, expect: Expect) -> Result<RawExpectation, Problem> {
    match (expect.absent, expect.present, expect.value) {
        (true, false, None) => Ok(RawExpectation::Absent),
        (false, true, None) => Ok(RawExpectation::Present),
        (false, false, Some(expected)) => Ok(RawExpectation::Equals(value(call, expected)?)),
        _ => {
            let detail = "`expect` must be {\"absent\":true}, {\"present\":true} or {\"value\":…}";
            Err(Problem::bad_parameter("expect", detail))
        }
    }
}

fn cas_change(
    call: &Call,
    ttl: &Option<String>,
    (put, delete): (Option<BytesIn>, bool),
) -> Result<RawChange, Problem> {
    match (put, delete, ttl) {
        (Some(new), false, ttl) => {
            let ttl = ttl.as_deref().map(ttl_ms).transpose()?;
            let expires_at = ttl.map(|ttl| expiry(call, ttl));
            Ok(RawChange::Put { value: value(call, new)?, expires_at })
        }
        (None, true, None) => Ok(RawChange::Delete),
        (None, true, Some(_)) => {
            Err(Problem::bad_parameter("ttl", "`ttl` applies only to `put`; omit it with `delete`"))
        }
        (Some(_), true, _) | (None, false, _) => {
            let detail = "specify either `put` with the new value, or \"delete\":true";
            Err(Problem::bad_parameter("put", detail))
        }
    }
}

fn put_change(call: &Call, row: CheckedRow) -> (Key, RawChange) {
    let expires_at = row.ttl_ms.map(|ttl| expiry(call, ttl));
    (row.key, RawChange::Put { value: row.value, expires_at })
}
