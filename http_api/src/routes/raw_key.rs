//! `/v1/raw/keys/{key}`: a single raw key. The body is the value, regardless of content type.
use super::kv_key::{KENC, KEY};
use super::operation::{
    Content, ENC, Operation, Param, ParamType, READ, Reply, Verb, header_like as head, query,
    schema,
};
use super::{HandlerResult, accepts, json_rows, json_with, served_by};
use crate::error::Problem;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::{Call, header_text};
use crate::json::bytes::{BytesOut, Enc};
use crate::json::reply::{Hex64, KeyWritten, RowOut};
use crate::rows::{expiry, key_in_path, mismatch, not_found, ttl_ms};
use actix_web::http::header::{self, HeaderMap, HeaderValue};
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_actors::kv_service::ServedBy;
use troupe_types::command::{RawChange, RawExpectation};
use troupe_types::key::raw_key;
use troupe_types::raw_value::value_hash;
use troupe_types::{Code, Key};

pub(super) const PATH: &str = "/v1/raw/keys/{key:.*}";
pub(super) const PATH_PREFIX: &str = "/v1/raw/keys/";

/// Matches `*` or an etag, optionally quoted.
const ETAG: &str = r#"^(\*|"?[0-9a-fA-F]{16}"?)$"#;
pub(super) const IF_MATCH: Param =
    head("If-Match", ETAG, "Require the value to have this etag or, with `*`, the key to exist.");

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Get,
        path: PATH,
        name: "raw_key_get",
        tag: "raw",
        summary: "Read a key",
        about: "Returns JSON unless `raw` or `Accept: application/octet-stream` selects the bare value. HEAD \
                returns only the headers.",
        params: &[
            KEY,
            KENC,
            query("raw", ParamType::Switch, "Return the bytes of the value instead of JSON."),
            ENC,
            head("If-None-Match", ETAG, "Return 304 if the value still has this etag."),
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
        data: true,
        route: || web::to(get),
        ..READ
    },
    Operation {
        verb: Verb::Put,
        path: PATH,
        name: "raw_key_put",
        tag: "raw",
        summary: "Write a key",
        about: "The body is the value, regardless of content type. The status is 200 even for a new key, because \
                an unconditional write does not read the key first. With `If-None-Match: *`, it is 201.",
        params: &[
            KEY,
            KENC,
            query("ttl", ParamType::Duration, "Time to live, e.g. `30s`."),
            IF_MATCH,
            head("If-None-Match", ETAG, "With `*`, write only if the key does not exist."),
        ],
        body: BodyKind::Value,
        takes: Content::Bytes,
        replies: &[
            Reply { status: 200, about: "Written.", content: Content::Json(schema::<KeyWritten>) },
            Reply {
                status: 201,
                about: "Written; the key is new.",
                content: Content::Json(schema::<KeyWritten>),
            },
        ],
        errors: &[Code::CasMismatch, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X PUT localhost:20180/v1/raw/keys/greeting -d 'hello, world'",
        writes: true,
        data: true,
        route: || web::to(put),
    },
    Operation {
        verb: Verb::Delete,
        path: PATH,
        name: "raw_key_delete",
        tag: "raw",
        summary: "Delete a key",
        about: "Succeeds even if the key does not exist.",
        params: &[KEY, KENC, IF_MATCH],
        replies: &[Reply {
            status: 200,
            about: "The key is now absent.",
            content: Content::Json(schema::<KeyWritten>),
        }],
        errors: &[Code::CasMismatch, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X DELETE localhost:20180/v1/raw/keys/greeting",
        writes: true,
        data: true,
        route: || web::to(delete),
        ..READ
    },
];

async fn get(request: HttpRequest, call: Call) -> HandlerResult {
    let (key, enc) = (key_in_path(&request, &call, PATH_PREFIX)?, call.enc()?);
    let raw = call.query.switch("raw")? || accepts(&request, "application/octet-stream");
    let known = read_etag(request.headers(), "if-none-match")?;
    let (row, by) = call.service().raw_get(raw_key(0, &key), &call.options()).await?;
    let row = row.ok_or_else(|| not_found(&key))?;
    let hash = value_hash(&row.value);
    let is_known = known.is_some_and(|known| known == Etag::Any || known == Etag::Hash(hash));
    let mut reply = if is_known { HttpResponse::NotModified() } else { HttpResponse::Ok() };
    reply.insert_header((header::ETAG, quoted(hash)));
    served_by(&mut reply, by);
    if is_known {
        return Ok(reply.finish());
    }
    if raw {
        reply.insert_header((header::CONTENT_TYPE, "application/octet-stream"));
        reply.insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
        return Ok(reply.body(row.value));
    }
    let now = call.state.parts.env.clock.unix();
    json_rows(&call, reply, row, move |row| RowOut::new(row, enc, false, now)).await
}

async fn put(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let key = key_in_path(&request, &call, PATH_PREFIX)?;
    let expires_at = call.query.get("ttl").map(ttl_ms).transpose()?;
    let expires_at = expires_at.map(|ttl| expiry(&call, ttl));
    let expect = condition(request.headers())?;
    let created = expect == Some(RawExpectation::Absent);
    let etag = value_hash(&body.0);
    let change = RawChange::Put { value: body.0, expires_at };
    let by = write(&call, (key.clone(), change), expect).await?;
    let mut reply = if created { HttpResponse::Created() } else { HttpResponse::Ok() };
    reply.insert_header((header::ETAG, quoted(etag)));
    written(reply, by, &KeyWritten { key: BytesOut::key(key, Enc::Auto), etag: Some(Hex64(etag)) })
}

async fn delete(request: HttpRequest, call: Call) -> HandlerResult {
    let key = key_in_path(&request, &call, PATH_PREFIX)?;
    let expect = condition(request.headers())?;
    let by = write(&call, (key.clone(), RawChange::Delete), expect).await?;
    let key = BytesOut::key(key, Enc::Auto);
    written(HttpResponse::Ok(), by, &KeyWritten { key, etag: None })
}

pub(super) fn written(
    mut reply: actix_web::HttpResponseBuilder,
    by: Option<ServedBy>,
    body: &KeyWritten,
) -> HandlerResult {
    if let Some(by) = by {
        served_by(&mut reply, by);
    }
    json_with(reply, body)
}

pub(super) async fn write(
    call: &Call,
    (key, change): (Key, RawChange),
    expect: Option<RawExpectation>,
) -> Result<Option<ServedBy>, Problem> {
    let (stored, options) = (raw_key(0, &key), call.options());
    let Some(expect) = expect else {
        let outcome = call.service().raw_write(vec![(stored, change)], &options).await;
        return match outcome.failed.into_iter().next() {
            Some((_, error)) => Err(error.into()),
            None => Ok(outcome.served_by),
        };
    };
    let service = call.service();
    let (succeeded, found, by) = match change {
        RawChange::Touch { expires_at } => {
            service.raw_touch(stored, expect, expires_at, &options).await?
        }
        change => service.raw_cas(stored, expect, change, 0, &options).await?,
    };
    let current = found.hash().map(|hash| format!("{hash:016x}"));
    if succeeded { Ok(Some(by)) } else { Err(mismatch(&key, "etag", current)) }
}

fn quoted(hash: u64) -> HeaderValue {
    HeaderValue::try_from(format!("\"{hash:016x}\"")).expect("invariant: hexadecimal digits")
}

/// The value of an `If-Match` or `If-None-Match` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Etag {
    Any,
    Hash(u64),
}

/// Parses a header that holds `*` or a single etag, optionally quoted.
fn read_etag(headers: &HeaderMap, name: &'static str) -> Result<Option<Etag>, Problem> {
    let Some(text) = header_text(headers, name)? else { return Ok(None) };
    if text.trim() == "*" {
        return Ok(Some(Etag::Any));
    }
    let bare = text.trim();
    let bare = bare.strip_prefix('"').and_then(|t| t.strip_suffix('"')).unwrap_or(bare);
    let digits = bare.len() == 16 && bare.bytes().all(|c| c.is_ascii_hexdigit());
    let hash = digits.then(|| u64::from_str_radix(bare, 16).ok()).flatten();
    hash.map(|hash| Some(Etag::Hash(hash))).ok_or_else(|| {
        let detail = format!("`{name}` must be * or one etag: 16 hexadecimal digits in quotes");
        Problem::bad_parameter(name, detail)
    })
}

pub(super) fn condition(headers: &HeaderMap) -> Result<Option<RawExpectation>, Problem> {
    let matches = read_etag(headers, "if-match")?;
    let differs = read_etag(headers, "if-none-match")?;
    match (matches, differs) {
        (None, None) => Ok(None),
        (Some(Etag::Any), None) => Ok(Some(RawExpectation::Present)),
        (Some(Etag::Hash(hash)), None) => Ok(Some(RawExpectation::Hash(hash))),
        (None, Some(Etag::Any)) => Ok(Some(RawExpectation::Absent)),
        (None, Some(Etag::Hash(hash))) => Ok(Some(RawExpectation::NotHash(hash))),
        (Some(_), Some(_)) => {
            let detail = "specify either If-Match or If-None-Match, not both";
            Err(Problem::bad_parameter("if-match", detail))
        }
    }
}
