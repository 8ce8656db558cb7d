//! `/v1/kv/scan`: reads a range of the transactional space from one snapshot, paged or streamed.
use super::operation::{
    Content, ENC, Operation, Param, ParamType, READ, Reply, Verb, query, schema,
};
use super::raw_scan::NDJSON;
use super::{HandlerResult, READ_TS, accepts, decimal, json_rows};
use crate::export;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::Call;
use crate::json::bytes::{ENCODINGS, Enc, KEY_ENCODINGS};
use crate::json::lines::ExportLine;
use crate::json::reply::Decimal;
use crate::json::strict::{in_range, not_one_of};
use crate::json::txn::request::KvScanBody;
use crate::json::txn::row::{KvPage, KvRow, RowStyle};
use crate::json::txn::when::When;
use crate::range::{Bounds, BoundsIn};
use crate::scan::{Row, Scan, ScanParams};
use crate::space::Space;
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_types::Code;

const ABOUT: &str = "Keys are sorted in byte order. All pages read the same snapshot, `read_ts`; \
                     once it is older than the safe point (`GET /v1/gc`), the status is 410. With `Accept: \
                     application/x-ndjson`, the whole range is returned as a stream with one row per line, which \
                     an import accepts; the last line is \
                     `{\"done\":true,\"rows\":…,\"checksum\":…,\"read_ts\":…}`, or `{\"error\":{…}}` if the \
                     export failed.";

const ERRORS: &[Code] = &[
    Code::BadJson,
    Code::BadRange,
    Code::BadCursor,
    Code::BadEncoding,
    Code::TooLarge,
    Code::NotUtf8,
    Code::LockWaitTimeout,
    Code::SnapshotGone,
    Code::PdUnavailable,
];

const REPLIES: &[Reply] = &[Reply {
    status: 200,
    about: "A page, or a stream of lines if the request accepts `application/x-ndjson`.",
    content: Content::OneOf(&[
        Content::Json(schema::<KvPage>),
        Content::Lines(schema::<ExportLine>),
    ]),
}];

const PARAMS: &[Param] = &[
    query("prefix", ParamType::Text, "Only keys with this prefix."),
    query("start", ParamType::Text, "Start of the range, inclusive."),
    query("end", ParamType::Text, "End of the range, exclusive."),
    query("kenc", ParamType::Choice(KEY_ENCODINGS), "Encoding of the keys, if not UTF-8."),
    query("limit", ParamType::Number, "Maximum number of rows."),
    query("reverse", ParamType::Switch, "Scan in descending key order."),
    query("keys_only", ParamType::Switch, "Return keys without values."),
    query(
        "at",
        ParamType::Time,
        "Time to read at: a timestamp, an RFC 3339 time, or an age such as `-5s`. Default: now.",
    ),
    query(
        "cursor",
        ParamType::Text,
        "`next_cursor` of the previous page. The other parameters must stay the same.",
    ),
    ENC,
];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Get,
        path: "/v1/kv/scan",
        name: "kv_scan_get",
        tag: "kv",
        summary: "Read a range",
        about: ABOUT,
        params: PARAMS,
        replies: REPLIES,
        errors: ERRORS,
        curl: "curl 'localhost:20180/v1/kv/scan?prefix=user/&limit=2'",
        data: true,
        route: || web::to(by_query),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/kv/scan",
        name: "kv_scan_post",
        tag: "kv",
        summary: "Read a range",
        about: ABOUT,
        body: BodyKind::Json,
        takes: Content::Json(schema::<KvScanBody>),
        replies: REPLIES,
        errors: ERRORS,
        curl: "curl localhost:20180/v1/kv/scan -d '{\"prefix\":\"user/\",\"at\":\"-5s\"}'",
        data: true,
        route: || web::to(by_body),
        ..READ
    },
];

async fn by_query(request: HttpRequest, call: Call) -> HandlerResult {
    let asked = ScanParams {
        reverse: call.query.switch("reverse")?,
        keys_only: call.query.switch("keys_only")?,
        cursor: call.query.get("cursor").map(str::to_owned),
        limit: call.query.number("limit", 1, u64::MAX)?,
        enc: call.enc()?,
        at: call.query.get("at").map(|text| When::parse("at", text)).transpose()?,
    };
    let bounds = Bounds::from_query(&call)?;
    let scan = Scan::new(&call, Space::Txn, &bounds, asked).await?;
    answer(&request, call, scan).await
}

async fn by_body(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let body = call.json::<KvScanBody>(body).await?;
    let named = |name: &str| Enc::from_name(name).ok_or_else(|| not_one_of("enc", name, ENCODINGS));
    let asked = ScanParams {
        reverse: body.reverse,
        keys_only: body.keys_only,
        cursor: body.cursor,
        limit: body.limit.map(|n| in_range("limit", Some(n), 1, u64::MAX)).transpose()?,
        enc: body.enc.as_deref().map(named).transpose()?.unwrap_or_default(),
        at: body.at.as_deref().map(|text| When::parse("at", text)).transpose()?,
    };
    let bounds = BoundsIn { prefix: body.prefix, start: body.start, end: body.end };
    let bounds = Bounds::from_body(bounds)?;
    let scan = Scan::new(&call, Space::Txn, &bounds, asked).await?;
    answer(&request, call, scan).await
}

async fn answer(request: &HttpRequest, call: Call, scan: Scan) -> HandlerResult {
    if accepts(request, NDJSON) {
        return export::answer(call, scan).await;
    }
    let page = scan.first_page(&call).await?;
    let now = call.service().cluster_time();
    let style = RowStyle { enc: scan.enc, keys_only: scan.keys_only(), now };
    let mut reply = HttpResponse::Ok();
    reply.insert_header((READ_TS.clone(), decimal(page.read_ts)));
    let next_cursor = page.next.map(|place| scan.cursor(&call, &place));
    let (read_ts, stopped_by) = (Decimal(page.read_ts.get()), page.stopped_by);
    let show = move |rows: Vec<Row>| KvPage {
        items: rows.into_iter().map(|row| KvRow::new(row.txn(), style)).collect(),
        read_ts,
        next_cursor,
        stopped_by,
    };
    json_rows(&call, reply, page.rows, show).await
}
