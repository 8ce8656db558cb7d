//! Decodes the keys, values and batches in requests and checks them against the limits.
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::{Call, read_duration};
use crate::json::bytes::{BytesIn, display_key, percent_decode};
use crate::json::request::{ImportRow, RowIn};
use crate::operation::ResourceOps;
use crate::services::space::Space;
use actix_web::{HttpMessage, HttpRequest};
use bytes::Bytes;
use std::time::Duration;
use troupe_json::ndjson::on_one_line;
use troupe_types::command::RawRow;
use troupe_types::{Code, Key, UnixMillis, to_millis};

/// The media type of a value that is sent as a JSON string. Generated clients can send a string only as JSON,
/// and `application/json` is stored as it is, quotes included.
pub const QUOTED_TEXT: &str = "application/vnd.troupe.text+json";

/// The maximum TTL: 100 years.
const TTL_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// A decoded and validated row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedRow {
    /// Stored key.
    pub key: Key,
    pub value: Bytes,
    /// Measured from now; at least 1.
    pub ttl_ms: Option<u64>,
}

/// Decodes and validates the rows of a batch.
///
/// # Errors
/// `BAD_ENCODING`, `BAD_PARAMETER`, `TOO_LARGE`.
pub fn checked_rows(
    call: &Call,
    space: Space,
    rows: Vec<RowIn>,
) -> Result<Vec<CheckedRow>, Problem> {
    check_count(call, rows.len())?;
    let check = |row: RowIn| {
        Ok(CheckedRow {
            ttl_ms: row.ttl.as_deref().map(ttl_ms).transpose()?,
            key: stored_key(call, space, row.key)?,
            value: value(call, row.value)?,
        })
    };
    let rows = rows.into_iter().map(check).collect::<Result<Vec<_>, Problem>>()?;
    let bytes = rows.iter().map(|row| row.key.len() + row.value.len()).sum::<usize>() as u64;
    let limit = call.state.parts.config.limits.batch_bytes.bytes();
    if bytes > limit { Err(Problem::too_large("batch_bytes", limit, bytes)) } else { Ok(rows) }
}

/// Decodes and validates an imported row. A TTL is measured from `now`.
///
/// # Errors
/// `BAD_ENCODING`, `BAD_PARAMETER`, `TOO_LARGE`.
pub fn imported(
    call: &Call,
    space: Space,
    row: ImportRow,
    now: UnixMillis,
) -> Result<RawRow, Problem> {
    let after = |ttl_ms: u64| UnixMillis(now.get().saturating_add(ttl_ms));
    let expires_at = match (row.ttl.as_deref(), row.expires_at_ms) {
        (None, end) => end.map(|ms| UnixMillis(ms.saturating_add(space.shift_ms(call)))),
        (Some(ttl), None) => Some(after(ttl_ms(ttl)?)),
        (Some(_), Some(_)) => {
            let detail = "a row may have `ttl` or `expires_at_ms`, not both";
            return Err(Problem::bad_parameter("ttl", detail));
        }
    };
    // TiKV's clients can set a slightly longer TTL, and clocks differ.
    let latest = after(to_millis(TTL_MAX + TTL_MAX / 50));
    if expires_at.is_some_and(|end| end > latest) {
        return Err(Problem::bad_parameter(
            "expires_at_ms",
            "`expires_at_ms` must be within the next 100 years",
        ));
    }
    // They can also write the empty key, and an export that holds it must be accepted.
    let key = row.key.key()?;
    call.check_key_size(&key)?;
    let given = match (row.value, row.exact) {
        (BytesIn::Json(json), Some(exact))
            if on_one_line(exact.as_bytes()).as_ref() == Some(&json) =>
        {
            BytesIn::Text(exact)
        }
        (given, _) => given,
    };
    Ok(RawRow { key: space.key(call, &key), value: value(call, given)?, expires_at })
}

/// Returns the value in the body of a PUT: the body itself, unless its type is [`QUOTED_TEXT`].
///
/// # Errors
/// `BAD_ENCODING`.
pub fn unquoted(request: &HttpRequest, body: Body) -> Result<Body, Problem> {
    if !request.content_type().eq_ignore_ascii_case(QUOTED_TEXT) {
        return Ok(body);
    }
    let text = serde_json::from_slice::<String>(&body.0).map_err(|_| {
        let detail = format!("a body of type {QUOTED_TEXT} must be one JSON string");
        Problem::new(Code::BadEncoding, detail)
    })?;
    Ok(Body(text.into()))
}

/// Converts a key from a request body to a stored key.
///
/// # Errors
/// `BAD_ENCODING`, `BAD_PARAMETER`, `TOO_LARGE`.
pub fn stored_key(call: &Call, space: Space, key: BytesIn) -> Result<Key, Problem> {
    let key = key.key()?;
    call.check_key(&key)?;
    Ok(space.key(call, &key))
}

/// Converts the keys of a batch to stored keys.
///
/// # Errors
/// As [`stored_key`]; also if the batch is empty or has too many keys.
pub fn stored_keys(call: &Call, space: Space, keys: Vec<BytesIn>) -> Result<Vec<Key>, Problem> {
    check_count(call, keys.len())?;
    keys.into_iter().map(|key| stored_key(call, space, key)).collect()
}

/// Decodes the user key in the path of a route that ends in `{key:.*}`.
///
/// # Errors
/// `BAD_ENCODING`, `BAD_PARAMETER`, `TOO_LARGE`.
pub fn key_in_path(request: &HttpRequest, call: &Call) -> Result<Key, Problem> {
    // Use the original path, because the router decodes some escapes in its copy.
    let prefix = ResourceOps::of(request).path().trim_end_matches("{key:.*}");
    let path = request.uri().path().strip_prefix(prefix);
    let path = path.ok_or_else(|| {
        Problem::new(Code::NotFound, "do not percent-encode the path before the key")
    })?;
    let key = call.key_enc()?.decode(percent_decode(path.as_bytes())?)?;
    call.check_key(&key)?;
    Ok(key)
}

/// Returns the error for a user key that does not exist.
#[must_use]
pub fn not_found(key: &Key) -> Problem {
    Problem::new(Code::KeyNotFound, format!("key {} does not exist", display_key(key)))
}

/// Returns the error for a failed precondition. `tag` is "version" or "etag", and `current` is the
/// key's current one.
#[must_use]
pub fn mismatch(key: &Key, tag: &str, current: Option<impl ToString>) -> Problem {
    let (key, current) = (display_key(key), current.map(|current| current.to_string()));
    let detail = match &current {
        Some(current) => format!("key {key} exists with {tag} {current}, so the condition failed"),
        None => format!("key {key} does not exist"),
    };
    let current = current.unwrap_or_else(|| "none".to_owned());
    Problem::new(Code::CasMismatch, detail).with("current", current)
}

/// Decodes a value from a request body and checks its size.
///
/// # Errors
/// `BAD_ENCODING`, `TOO_LARGE`.
pub fn value(call: &Call, value: BytesIn) -> Result<Bytes, Problem> {
    let value = value.value()?;
    let (limit, actual) = (call.state.parts.config.limits.value.bytes(), value.len() as u64);
    if actual > limit { Err(Problem::too_large("value_bytes", limit, actual)) } else { Ok(value) }
}

/// Parses a TTL as milliseconds; at least 1.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn ttl_ms(text: &str) -> Result<u64, Problem> {
    let ttl = read_duration("ttl", text)?;
    if ttl > TTL_MAX {
        return Err(Problem::bad_parameter("ttl", "`ttl` must be at most 100 years"));
    }
    Ok(to_millis(ttl).max(1))
}

/// Parses a replacement TTL as milliseconds. `none`, meaning no expiry, yields `None`.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn new_ttl_ms(text: &str) -> Result<Option<u64>, Problem> {
    if text == "none" { Ok(None) } else { ttl_ms(text).map(Some) }
}

/// Returns the expiry time for a TTL that starts now.
#[must_use]
pub fn expiry(call: &Call, ttl_ms: u64) -> UnixMillis {
    UnixMillis(call.state.parts.env.clock.unix().get().saturating_add(ttl_ms))
}

fn check_count(call: &Call, count: usize) -> Result<(), Problem> {
    let limit = call.state.parts.config.limits.batch_keys;
    match count {
        0 => Err(Problem::new(Code::BadParameter, "the batch is empty; it needs at least one key")),
        count if count > limit => Err(Problem::too_large("batch_keys", limit as u64, count as u64)),
        _ => Ok(()),
    }
}
