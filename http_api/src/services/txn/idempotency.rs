//! `Idempotency-Key`, which makes a request take effect only once, however often it is retried.
use crate::error::Problem;
use crate::gate::call::header_text;
use crate::operation::IDEMPOTENCY_KEY;
use actix_web::http::header::{HeaderMap, HeaderName};
use actix_web::{HttpRequest, web};
use bytes::BufMut;
use percent_encoding::percent_decode_str;
use troupe_types::raw_value::value_hash;
use troupe_types::txn::session::Idempotency;

// The earlier path of an item that has moved.
pub use crate::operation::IDEMPOTENCY_KEY as NAME;

const MAX_KEY_LEN: usize = 255;
/// Parameters that change how a request is served or rendered, but not what it does.
const IGNORED_PARAMS: &[&str] = &["timeout", "trace", "consistency", "enc", "wait"];
/// Headers that change what a request does.
const FINGERPRINTED_HEADERS: &[&str] = &["if-match", "if-none-match"];

/// Returns the request's idempotency key and fingerprint, if it has a key.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn of_request(request: &HttpRequest, body: &[u8]) -> Result<Option<Idempotency>, Problem> {
    let Some(text) = header_text(request.headers(), IDEMPOTENCY_KEY)? else { return Ok(None) };
    let text = text.trim();
    let key = text.strip_prefix('"').and_then(|t| t.strip_suffix('"')).unwrap_or(text);
    if !(1..=MAX_KEY_LEN).contains(&key.len()) || key.contains('"') {
        let detail = "Idempotency-Key must be 1 to 255 characters long, optionally in quotes";
        return Err(Problem::bad_parameter(IDEMPOTENCY_KEY, detail));
    }
    Ok(Some(Idempotency { key: key.to_owned(), fingerprint: fingerprint(request, body) }))
}

/// Hashes what the request does. Every attempt has the same fingerprint, even if its timeout
/// differs or a proxy has re-encoded its URL.
fn fingerprint(request: &HttpRequest, body: &[u8]) -> u64 {
    let mut asked = Vec::with_capacity(body.len() + 128);
    let mut add = |part: &[u8]| {
        asked.put_u64(part.len() as u64);
        asked.put_slice(part);
    };
    add(request.method().as_str().as_bytes());
    add(&Vec::from_iter(percent_decode_str(request.uri().path())));
    add(parameters(request).as_bytes());
    FINGERPRINTED_HEADERS.iter().for_each(|name| add(header_bytes(request.headers(), name)));
    add(body);
    value_hash(&asked)
}

/// Returns the parameters that change what the request does, decoded and sorted.
fn parameters(request: &HttpRequest) -> String {
    let all = web::Query::<Vec<(String, String)>>::from_query(request.query_string());
    // The gate has already rejected any query that cannot be decoded.
    let mut all = all.map(web::Query::into_inner).unwrap_or_default();
    all.retain(|(name, _)| !IGNORED_PARAMS.contains(&name.as_str()));
    all.sort_unstable();
    let all = all.into_iter().map(|(name, value)| format!("{name}={value}"));
    all.collect::<Vec<_>>().join("&")
}

fn header_bytes<'a>(headers: &'a HeaderMap, name: &'static str) -> &'a [u8] {
    headers.get(HeaderName::from_static(name)).map_or(b"", |value| value.as_bytes())
}
