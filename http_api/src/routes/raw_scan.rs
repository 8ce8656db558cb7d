//! `/v1/raw/scan`: reads a range in pages or, with `Accept: application/x-ndjson`, as a single
//! stream (an export).
use super::operation::{
    Content, ENC, Operation, Param, ParamType, READ, Reply, Verb, query, schema,
};
use super::{HandlerResult, accepts, json_rows};
use crate::export;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::Call;
use crate::json::bytes::{ENCODINGS, Enc, KEY_ENCODINGS};
use crate::json::lines::ExportLine;
use crate::json::reply::{PageOut, RowOut};
use crate::json::request::ScanBody;
use crate::json::strict::{in_range, not_one_of};
use crate::range::{Bounds, BoundsIn};
use crate::scan::{Row, Scan, ScanParams};
use crate::space::Space;
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_types::Code;

/// The media type of newline-delimited JSON.
pub const NDJSON: &str = "application/x-ndjson";

const ABOUT: &str = "Keys are sorted in byte order. A page has up to `limit` rows (default: 100), or fewer if \
                     they are large or slow to find. Use `next_cursor` to get the next page. Each page reads \
                     the current rows. \
                     With `Accept: application/x-ndjson`, the whole range is returned as a stream with one row \
                     per line, which `POST /v1/raw/import` accepts; the last line is \
                     `{\"done\":true,\"rows\":…,\"checksum\":…}`, or `{\"error\":{…}}` if the export failed.";

const ERRORS: &[Code] = &[
    Code::BadJson,
    Code::BadRange,
    Code::BadCursor,
    Code::BadEncoding,
    Code::TooLarge,
    Code::NotUtf8,
];

const REPLIES: &[Reply] = &[Reply {
    status: 200,
    about: "A page, or a stream of lines if the request accepts `application/x-ndjson`.",
    content: Content::OneOf(&[
        Content::Json(schema::<PageOut>),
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
        "cursor",
        ParamType::Text,
        "`next_cursor` of the previous page. The other parameters must stay the same.",
    ),
    ENC,
];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Get,
        path: "/v1/raw/scan",
        name: "raw_scan_get",
        tag: "raw",
        summary: "Read a range",
        about: ABOUT,
        params: PARAMS,
        replies: REPLIES,
        errors: ERRORS,
        curl: "curl 'localhost:20180/v1/raw/scan?prefix=user/&limit=10'",
        data: true,
        route: || web::to(by_query),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/raw/scan",
        name: "raw_scan_post",
        tag: "raw",
        summary: "Read a range",
        about: ABOUT,
        body: BodyKind::Json,
        takes: Content::Json(schema::<ScanBody>),
        replies: REPLIES,
        errors: ERRORS,
        curl: "curl localhost:20180/v1/raw/scan -d '{\"prefix\":\"user/\",\"limit\":10}'",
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
        at: None,
    };
    let scan = Scan::new(&call, Space::Raw, &Bounds::from_query(&call)?, asked).await?;
    answer(&request, call, scan).await
}

async fn by_body(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let body = call.json::<ScanBody>(body).await?;
    let enc = body
        .enc
        .as_deref()
        .map(|name| Enc::from_name(name).ok_or_else(|| not_one_of("enc", name, ENCODINGS)));
    let asked = ScanParams {
        reverse: body.reverse,
        keys_only: body.keys_only,
        cursor: body.cursor,
        limit: body.limit.map(|n| in_range("limit", Some(n), 1, u64::MAX)).transpose()?,
        enc: enc.transpose()?.unwrap_or_default(),
        at: None,
    };
    let bounds = BoundsIn { prefix: body.prefix, start: body.start, end: body.end };
    let scan = Scan::new(&call, Space::Raw, &Bounds::from_body(bounds)?, asked).await?;
    answer(&request, call, scan).await
}

async fn answer(request: &HttpRequest, call: Call, scan: Scan) -> HandlerResult {
    if accepts(request, NDJSON) {
        return export::answer(call, scan).await;
    }
    let page = scan.first_page(&call).await?;
    let (now, enc, keys_only) = (call.state.parts.env.clock.unix(), scan.enc, scan.keys_only());
    let next_cursor = page.next.map(|place| scan.cursor(&call, &place));
    let row = move |row: Row| RowOut::new(row.raw(), enc, keys_only, now);
    let show = move |rows: Vec<Row>| PageOut {
        items: rows.into_iter().map(row).collect(),
        next_cursor,
        stopped_by: page.stopped_by,
    };
    json_rows(&call, HttpResponse::Ok(), page.rows, show).await
}
