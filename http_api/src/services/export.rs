//! Streams a range as JSON lines, reading one page at a time as the client consumes them.
use crate::error::{Effect, Problem};
use crate::gate::answer;
use crate::gate::call::Call;
use crate::json::bytes::{BytesOut, Enc};
use crate::json::reply::{ExportEnd, ExportRow, Hex64, user_part};
use crate::json::txn::row::version;
use crate::services::scan::Scan;
use crate::services::space::{Page, Row};
use actix_web::HttpResponse;
use actix_web::http::header;
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use troupe_json::ndjson::{line, line_encoding, line_value};
use troupe_types::UnixMillis;
use troupe_types::command::RawChecksum;

// The earlier path of an item that has moved.
pub use troupe_json::ndjson::NDJSON;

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
pub async fn respond(call: Call, scan: Scan) -> Result<HttpResponse, Problem> {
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
