//! Streams a range as JSON lines, reading one page at a time as the client consumes them.
use crate::error::{Effect, Problem};
use crate::gate::answer;
use crate::gate::call::Call;
use crate::json::bytes::{BytesOut, Enc, document};
use crate::json::reply::{ExportEnd, ExportRow, Hex64, to_json, user_part};
use crate::json::txn::row::version;
use crate::routes::HandlerResult;
use crate::scan::Scan;
use crate::space::{Page, Row};
use actix_web::HttpResponse;
use actix_web::http::header;
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use troupe_coprocessor::without_byte_order_mark;
use troupe_types::command::RawChecksum;
use troupe_types::{Key, UnixMillis};

/// The media type of newline-delimited JSON.
pub const NDJSON: &str = "application/x-ndjson";

/// Rows per page: enough to fill a frame, but few enough to respond quickly.
const PAGE_ROWS: u64 = 1000;
/// Bytes per page.
const PAGE_BYTES: u64 = 1 << 20;
/// Memory reserved before a page is read. A large page reserves more afterwards.
const PAGE_RESERVE_BYTES: u64 = 384 << 10;

/// Starts the export and returns the streaming response.
///
/// # Errors
/// Fails if the first page does. Later errors are reported in the last line of the stream.
pub async fn respond(call: Call, scan: Scan) -> HandlerResult {
    let mut export = Export { call, scan, sum: RawChecksum::default(), state: State::Reading };
    let first = export.next_lines().await?;
    let rest = stream::unfold(export, |mut export| async move {
        if matches!(export.state, State::Done) {
            return None;
        }
        let lines = match export.next_lines().await {
            Ok(lines) => lines,
            Err(problem) => export.broken(&problem),
        };
        Some((Ok(lines), export))
    });
    Ok(ndjson(stream::iter([Ok(first)]).chain(rest)))
}

/// Builds a response that streams `lines`.
pub fn ndjson(
    lines: impl Stream<Item = Result<Bytes, actix_web::Error>> + 'static,
) -> HttpResponse {
    HttpResponse::Ok()
        .insert_header((header::CONTENT_TYPE, NDJSON))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .streaming(lines)
}

enum State {
    Reading,
    Done,
}

/// An export in progress. `call` keeps the request counted by admission control.
struct Export {
    call: Call,
    scan: Scan,
    sum: RawChecksum,
    state: State,
}

impl Export {
    async fn next_lines(&mut self) -> Result<Bytes, Problem> {
        self.call.pace().await?;
        let page = self.next_page().await?;
        let shift_ms = self.scan.space.shift_ms(&self.call);
        let max_exact = self.call.state.parts.config.limits.import_line.as_usize() / 4;
        let (enc, keys_only) = (self.scan.enc, self.scan.keys_only());
        let (mut sum, shown) = (self.sum, RowFormat { enc, keys_only, shift_ms, max_exact });
        let make = move |rows: Vec<Row>| {
            let mut lines = Vec::with_capacity(rows.len() * 64);
            for row in rows {
                sum.add(&user_part(&row.key), &row.value);
                line(&mut lines, &shown.row(row))?;
            }
            Ok((lines, sum))
        };
        let (mut lines, sum) = answer::make(&self.call, page.rows, make).await?;
        self.sum = sum;
        let limit_left = self.scan.limit.is_none_or(|limit| self.sum.rows < limit);
        match page.next {
            // In the transactional space, every page is read at the first page's timestamp.
            Some(place) if limit_left => self.scan.place = place,
            Some(_) | None => {
                self.state = State::Done;
                let checksum = Hex64(self.sum.xor);
                line(
                    &mut lines,
                    &ExportEnd {
                        done: true,
                        rows: self.sum.rows,
                        checksum,
                        read_ts: version(page.read_ts),
                    },
                )?;
            }
        }
        // Copy to drop spare capacity, which would go unaccounted for while a slow client reads.
        Ok(Bytes::copy_from_slice(&lines))
    }

    async fn next_page(&self) -> Result<Page, Problem> {
        if self.sum.rows > 0 {
            // Without memory, the first page fails. Later pages wait, as the response has begun.
            answer::wait_for_memory(&self.call, PAGE_RESERVE_BYTES).await?;
        }
        let left = self.scan.limit.map_or(PAGE_ROWS, |limit| limit - self.sum.rows);
        self.scan.page(&self.call, left.min(PAGE_ROWS), PAGE_BYTES).await
    }

    fn broken(&mut self, problem: &Problem) -> Bytes {
        self.state = State::Done;
        error_line(problem, self.call.context.id, Effect::ReadOnly)
    }
}

/// How rows are rendered.
#[derive(Clone, Copy)]
struct RowFormat {
    enc: Enc,
    keys_only: bool,
    shift_ms: u64,
    /// A longer value that a line held twice could make it too long to import.
    max_exact: usize,
}

impl RowFormat {
    fn row(self, row: Row) -> ExportRow {
        let key = user_part(&row.key);
        let key_enc = line_encoding(self.enc, &key);
        let value = match row.value.len() <= self.max_exact {
            true => line_value(&key, &row.value, self.enc),
            false => BytesOut::value(&key, row.value.clone(), line_encoding(self.enc, &row.value)),
        };
        let is_exact = value.bytes.len() == row.value.len();
        ExportRow {
            exact: (!is_exact).then(|| String::from_utf8_lossy(&row.value).into_owned()),
            value: (!self.keys_only).then_some(value),
            key: BytesOut::key(key, key_enc),
            expires_at_ms: row.expires_at.map(|UnixMillis(ms)| ms.saturating_sub(self.shift_ms)),
        }
    }
}

/// Renders the value of the user key `key` for a line of a stream.
pub(crate) fn line_value(key: &Key, value: &Bytes, enc: Enc) -> BytesOut {
    let needs_joining = enc == Enc::Json && !round_trips_inline(value);
    match needs_joining.then(|| on_one_line(value)).flatten() {
        Some(json) => BytesOut::value(key, json.into(), Enc::Json),
        None => BytesOut::value(key, value.clone(), line_encoding(enc, value)),
    }
}

/// Returns the [`document`] in `value` without line breaks. That changes no meaning,
/// because strings have only escaped line breaks.
pub(crate) fn on_one_line(value: &[u8]) -> Option<String> {
    Some(document(value)?.get().replace(['\r', '\n'], ""))
}

/// Chooses an encoding in which `bytes` survive an export and import unchanged.
fn line_encoding(enc: Enc, bytes: &[u8]) -> Enc {
    match enc {
        Enc::Json if round_trips_inline(bytes) => Enc::JsonOrAuto,
        Enc::Json => Enc::Auto,
        Enc::Utf8 if has_long_escapes(bytes) => Enc::Auto,
        enc => enc,
    }
}

/// Returns whether `value` round-trips as inline JSON. A byte order mark and surrounding whitespace
/// would be lost, and a line break would end the line.
fn round_trips_inline(value: &[u8]) -> bool {
    without_byte_order_mark(value).trim_ascii().len() == value.len()
        && !value.iter().any(|byte| b"\r\n".contains(byte))
}

/// Returns whether `bytes` is text with many control characters. Each takes six bytes in a JSON
/// string (`\u0001`), so too many could push the line over `limits.import-line`.
fn has_long_escapes(bytes: &[u8]) -> bool {
    const MAX_LONG_ESCAPES: usize = 256;
    let is_long = |byte: &&u8| **byte < b' ' && !b"\x08\t\n\x0c\r".contains(byte);
    std::str::from_utf8(bytes).is_ok() && bytes.iter().filter(is_long).count() > MAX_LONG_ESCAPES
}

/// Appends `content` as one line.
pub(crate) fn line<T: serde::Serialize>(lines: &mut Vec<u8>, content: &T) -> Result<(), Problem> {
    // Serialise into a separate buffer, so that a failure does not leave half a line behind.
    lines.extend_from_slice(&to_json(content)?);
    lines.push(b'\n');
    Ok(())
}

/// Renders the last line of a stream that failed.
#[must_use]
pub fn error_line(problem: &Problem, request: u64, effect: Effect) -> Bytes {
    #[derive(serde::Serialize)]
    struct Broken<'a> {
        error: crate::error::Rendered<'a>,
    }
    let error = problem.render(&Hex64(request).to_string(), effect);
    let mut line = serde_json::to_vec(&Broken { error }).unwrap_or_default();
    line.push(b'\n');
    line.into()
}
