//! `/v1/{kv,raw}/scan`: reads a range in pages or, with `Accept: application/x-ndjson`, as a single
//! stream (an export).
use super::params::{ENC, END, KEYS_ONLY, MAX_STALENESS, PREFIX, QUERY_KENC, START};
use super::{HandlerResult, READ_TS, accepts, decimal, json_rows};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::bytes::{BytesIn, BytesOut, ENCODINGS, Enc};
use crate::json::lines::ExportLine;
use crate::json::reply::{Decimal, PageOut, RowOut, user_part};
use crate::json::request::ScanBody;
use crate::json::strict::{in_range, not_one_of};
use crate::json::txn::request::KvScanBody;
use crate::json::txn::row::{KvPage, KvRow, RowStyle};
use crate::json::txn::when::When;
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, query, schema,
};
use crate::services::export;
use crate::services::range::{Bounds, BoundsIn};
use crate::services::scan::{Scan, ScanParams};
use crate::services::space::{Row, Space};
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_actors::client::kv_service::StoppedBy;
use troupe_json::ndjson::NDJSON;
use troupe_types::{Code, Key};

const LIMIT: Param = query("limit", ParamType::Number, "Maximum number of rows.");
const REVERSE: Param = query("reverse", ParamType::Switch, "Scan in descending key order.");
const DELIMITER: Param = query(
    "delimiter",
    ParamType::Text,
    "Group the keys that have this after the prefix into `folders`, e.g. `/`. Folders count towards `limit`.",
);
const AT: Param = query(
    "at",
    ParamType::Time,
    "Time to read at: a timestamp, an RFC 3339 time, or an age such as `-5s`. Default: now.",
);
const CURSOR: Param = query(
    "cursor",
    ParamType::Text,
    "`next_cursor` of the previous page. The other parameters must stay the same.",
);

const KV_ABOUT: &str = "Keys are sorted in byte order. All pages read the same snapshot, `read_ts`; \
                        if it falls behind the safe point (`GET /v1/gc`), the status is 410. With `Accept: \
                        application/x-ndjson`, the whole range is returned as a stream with one row per line, which \
                        an import accepts; the last line is \
                        `{\"done\":true,\"rows\":…,\"checksum\":…,\"read_ts\":…}`, or `{\"error\":{…}}` if the \
                        export failed.";
const KV_ERRORS: &[Code] = &[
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
const KV_REPLIES: &[Reply] = &[Reply {
    status: 200,
    about: "A page, or a stream of lines if the request accepts `application/x-ndjson`.",
    content: Content::OneOf(&[
        Content::Json(schema::<KvPage>),
        Content::Lines(schema::<ExportLine>),
    ]),
}];

const RAW_ABOUT: &str = "Keys are sorted in byte order. A page has up to `limit` rows (default: 100), or fewer if \
                         they are large or slow to find. Use `next_cursor` to get the next page. Each page reads \
                         the current rows. \
                         With `Accept: application/x-ndjson`, the whole range is returned as a stream with one row \
                         per line, which `POST /v1/raw/import` accepts; the last line is \
                         `{\"done\":true,\"rows\":…,\"checksum\":…}`, or `{\"error\":{…}}` if the export failed.";
const RAW_ERRORS: &[Code] = &[
    Code::BadJson,
    Code::BadRange,
    Code::BadCursor,
    Code::BadEncoding,
    Code::TooLarge,
    Code::NotUtf8,
];
const RAW_REPLIES: &[Reply] = &[Reply {
    status: 200,
    about: "A page, or a stream of lines if the request accepts `application/x-ndjson`.",
    content: Content::OneOf(&[
        Content::Json(schema::<PageOut>),
        Content::Lines(schema::<ExportLine>),
    ]),
}];

const GET: Operation = Operation {
    summary: "Read a range",
    data: true,
    audience: Audience::Users,
    route: || web::to(by_query),
    ..READ
};
const POST: Operation = Operation {
    verb: Verb::Post,
    summary: "Read a range",
    params: &[MAX_STALENESS],
    body: BodyKind::Json,
    data: true,
    audience: Audience::Users,
    route: || web::to(by_body),
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/kv/scan",
        name: "kv_scan_get",
        tag: "kv",
        about: KV_ABOUT,
        params: &[
            PREFIX,
            START,
            END,
            QUERY_KENC,
            LIMIT,
            REVERSE,
            KEYS_ONLY,
            DELIMITER,
            AT,
            CURSOR,
            ENC,
            MAX_STALENESS,
        ],
        replies: KV_REPLIES,
        errors: KV_ERRORS,
        curl: "curl 'localhost:20180/v1/kv/scan?prefix=user/&limit=2'",
        ..GET
    },
    Operation {
        path: "/v1/raw/scan",
        name: "raw_scan_get",
        tag: "raw",
        about: RAW_ABOUT,
        params: &[
            PREFIX,
            START,
            END,
            QUERY_KENC,
            LIMIT,
            REVERSE,
            KEYS_ONLY,
            DELIMITER,
            CURSOR,
            ENC,
            MAX_STALENESS,
        ],
        replies: RAW_REPLIES,
        errors: RAW_ERRORS,
        curl: "curl 'localhost:20180/v1/raw/scan?prefix=user/&limit=10'",
        ..GET
    },
    Operation {
        path: "/v1/kv/scan",
        name: "kv_scan_post",
        tag: "kv",
        about: KV_ABOUT,
        takes: Content::Json(schema::<KvScanBody>),
        replies: KV_REPLIES,
        errors: KV_ERRORS,
        curl: "curl localhost:20180/v1/kv/scan -d '{\"prefix\":\"user/\",\"at\":\"-5s\"}'",
        ..POST
    },
    Operation {
        path: "/v1/raw/scan",
        name: "raw_scan_post",
        tag: "raw",
        about: RAW_ABOUT,
        takes: Content::Json(schema::<ScanBody>),
        replies: RAW_REPLIES,
        errors: RAW_ERRORS,
        curl: "curl localhost:20180/v1/raw/scan -d '{\"prefix\":\"user/\",\"limit\":10}'",
        ..POST
    },
];

async fn by_query(request: HttpRequest, space: Space, call: Call) -> HandlerResult {
    let params = ScanParams {
        reverse: call.query.switch("reverse")?,
        keys_only: call.query.switch("keys_only")?,
        cursor: call.query.get("cursor").map(str::to_owned),
        limit: call.query.number("limit", 1, u64::MAX)?,
        enc: call.enc()?,
        at: call.query.get("at").map(|text| When::parse("at", text)).transpose()?,
    };
    let (bounds, delimiter) = (Bounds::from_query(&call)?, call.query_key("delimiter")?);
    let scan = Scan::by_delimiter(&call, space, &bounds, params, delimiter).await?;
    respond(&request, call, scan).await
}

async fn by_body(request: HttpRequest, space: Space, call: Call, body: Body) -> HandlerResult {
    let body = space.json::<ScanBody, KvScanBody>(&call, body).await?;
    let enc = |name: &str| Enc::from_name(name).ok_or_else(|| not_one_of("enc", name, ENCODINGS));
    let params = ScanParams {
        reverse: body.reverse,
        keys_only: body.keys_only,
        cursor: body.cursor,
        limit: body.limit.map(|n| in_range("limit", Some(n), 1, u64::MAX)).transpose()?,
        enc: body.enc.as_deref().map(enc).transpose()?.unwrap_or_default(),
        at: body.at.as_deref().map(|text| When::parse("at", text)).transpose()?,
    };
    let bounds = BoundsIn { prefix: body.prefix, start: body.start, end: body.end };
    let (bounds, delimiter) =
        (Bounds::from_body(bounds)?, body.delimiter.map(BytesIn::key).transpose()?);
    let scan = Scan::by_delimiter(&call, space, &bounds, params, delimiter).await?;
    respond(&request, call, scan).await
}

async fn respond(request: &HttpRequest, call: Call, scan: Scan) -> HandlerResult {
    if accepts(request, NDJSON) {
        if scan.folders.is_some() {
            let detail = "an export has no folders; omit `delimiter`, or ask for pages of JSON";
            return Err(Problem::bad_parameter("delimiter", detail));
        }
        return export::respond(call, scan).await;
    }
    let (page, folders) = scan.first_listing(&call).await?;
    let show_folder = |folder: &Key| BytesOut::key(user_part(folder), scan.enc);
    let folders: Option<Vec<_>> = folders.map(|all| all.iter().map(show_folder).collect());
    let style = RowStyle { enc: scan.enc, keys_only: scan.keys_only(), now: scan.space.now(&call) };
    let next_cursor = page.next.map(|place| scan.cursor(&call, &place));
    let (mut reply, stopped_by) = (HttpResponse::Ok(), reason(page.stopped_by));
    match scan.space {
        Space::Raw => {
            let show = move |rows: Vec<Row>| PageOut {
                items: rows.into_iter().map(|row| RowOut::new(row.raw(), style)).collect(),
                folders,
                next_cursor,
                stopped_by,
            };
            json_rows(&call, reply, page.rows, show).await
        }
        Space::Txn => {
            reply.insert_header((READ_TS.clone(), decimal(page.read_ts)));
            let show = move |rows: Vec<Row>| KvPage {
                items: rows.into_iter().map(|row| KvRow::new(row.txn(), style)).collect(),
                read_ts: Decimal(page.read_ts.get()),
                folders,
                next_cursor,
                stopped_by,
            };
            json_rows(&call, reply, page.rows, show).await
        }
    }
}

fn reason(stopped_by: StoppedBy) -> &'static str {
    match stopped_by {
        StoppedBy::End => "end",
        StoppedBy::Limit => "limit",
        StoppedBy::Bytes => "bytes",
        StoppedBy::Time => "time",
    }
}
