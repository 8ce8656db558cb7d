//! `/v1/kv/{get,put,delete,import}`: batch operations on the transactional space.
use super::kv_key::{IDEMPOTENCY, TXN_ERRORS};
use super::operation::{Content, ENC, Operation, READ, Reply, Verb, schema};
use super::{HandlerResult, VERSION, decimal, json_rows, json_with, raw_import};
use crate::gate::body::{Body, BodyKind, BodyStream};
use crate::gate::call::Call;
use crate::json::lines::ImportLine;
use crate::json::reply::Decimal;
use crate::json::request::{ImportRow, KeysBody, PutBody};
use crate::json::txn::request::KvGetBody;
use crate::json::txn::row::{KvBatchDeleted, KvBatchWritten, KvItem, KvItems, RowStyle};
use crate::rows::{self, check_bytes, check_count, stored_keys};
use crate::space::Space;
use crate::txn::{idempotency, moment};
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Code, Key};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Post,
        path: "/v1/kv/get",
        name: "kv_batch_get",
        tag: "kv",
        summary: "Read several keys",
        about: "All keys are read from the same snapshot, `read_ts`. Results are in request order.",
        params: &[ENC],
        body: BodyKind::Json,
        takes: Content::Json(schema::<KvGetBody>),
        replies: &[Reply {
            status: 200,
            about: "A row or `missing` for each key.",
            content: Content::Json(schema::<KvItems>),
        }],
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
        data: true,
        route: || web::to(get),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/kv/put",
        name: "kv_batch_put",
        tag: "kv",
        summary: "Write several keys",
        about: "Atomic, even if the keys are in different Regions.",
        params: &[IDEMPOTENCY],
        body: BodyKind::Json,
        takes: Content::Json(schema::<PutBody>),
        replies: &[Reply {
            status: 200,
            about: "Written.",
            content: Content::Json(schema::<KvBatchWritten>),
        }],
        errors: TXN_ERRORS,
        curl: "curl localhost:20180/v1/kv/put -d \
               '{\"items\":[{\"key\":\"a\",\"value\":\"1\"},{\"key\":\"b\",\"value\":{\"json\":{\"n\":2}},\"ttl\":\"30s\"}]}'",
        writes: true,
        data: true,
        route: || web::to(put),
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/kv/delete",
        name: "kv_batch_delete",
        tag: "kv",
        summary: "Delete several keys",
        about: "Atomic. `keys` counts all keys that are now absent, including any that did not exist.",
        params: &[IDEMPOTENCY],
        body: BodyKind::Json,
        takes: Content::Json(schema::<KeysBody>),
        replies: &[Reply {
            status: 200,
            about: "Deleted.",
            content: Content::Json(schema::<KvBatchDeleted>),
        }],
        errors: TXN_ERRORS,
        curl: "curl localhost:20180/v1/kv/delete -d '{\"keys\":[\"a\",\"b\"]}'",
        writes: true,
        data: true,
        route: || web::to(delete),
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/kv/import",
        name: "kv_import",
        tag: "kv",
        summary: "Import rows",
        about: "Works like the raw import, and accepts exports from either key space. Rows are written \
                in transactions of up to 512 rows; the import as a whole is not atomic.",
        params: &[raw_import::VERIFY],
        body: BodyKind::Lines,
        takes: Content::Lines(schema::<ImportRow>),
        replies: &[Reply {
            status: 200,
            about: "Progress lines, followed by the result.",
            content: Content::Lines(schema::<ImportLine>),
        }],
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge, Code::PdUnavailable],
        curl: "curl -T rows.ndjson -X POST localhost:20180/v1/kv/import",
        writes: true,
        data: true,
        route: || web::to(import),
    },
];

async fn get(call: Call, body: Body) -> HandlerResult {
    let (enc, body) = (call.enc()?, call.json::<KvGetBody>(body).await?);
    let keys = stored_keys(&call, Space::Txn, body.keys)?;
    let options = call.options();
    let at = moment::optional(&call, "at", body.at.as_deref(), &options).await?;
    let (rows, read_ts) = call.service().txn_batch_get(keys.clone(), at, &options).await?;
    let style = RowStyle { enc, keys_only: false, now: call.service().cluster_time() };
    let item = move |(key, row): (Key, _)| KvItem::new(&key, row, style);
    let show = move |(keys, rows): (Vec<Key>, Vec<_>)| KvItems {
        items: keys.into_iter().zip(rows).map(item).collect(),
        read_ts: Decimal(read_ts.get()),
    };
    json_rows(&call, HttpResponse::Ok(), (keys, rows), show).await
}

async fn put(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let items = call.json::<PutBody>(body).await?.items;
    check_count(&call, items.len())?;
    let checked = items.into_iter().map(|item| rows::row(&call, Space::Txn, item));
    let checked = checked.collect::<Result<Vec<_>, _>>()?;
    check_bytes(&call, &checked)?;
    let written = checked.len();
    let put =
        |row: rows::CheckedRow| TxnOp::Put { key: row.key, value: row.value, ttl_ms: row.ttl_ms };
    let then = checked.into_iter().map(put).collect();
    let one = OneShot { then, idempotency, ..OneShot::default() };
    let at = call.service().txn_once(one, &call.options()).await?.commit_ts;
    let mut reply = HttpResponse::Ok();
    reply.insert_header((VERSION.clone(), decimal(at)));
    json_with(
        reply,
        &KvBatchWritten { written, version: Decimal(at.get()), committed_at: at.into() },
    )
}

async fn delete(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let keys = stored_keys(&call, Space::Txn, call.json::<KeysBody>(body).await?.keys)?;
    let count = keys.len();
    let then = keys.into_iter().map(|key| TxnOp::Delete { key }).collect();
    let one = OneShot { then, idempotency, ..OneShot::default() };
    let at = call.service().txn_once(one, &call.options()).await?.commit_ts;
    let mut reply = HttpResponse::Ok();
    reply.insert_header((VERSION.clone(), decimal(at)));
    json_with(
        reply,
        &KvBatchDeleted { keys: count, version: Decimal(at.get()), committed_at: at.into() },
    )
}

async fn import(call: Call, body: BodyStream) -> HandlerResult {
    raw_import::answer(call, Space::Txn, body).await
}
