//! Imports any number of JSON lines into either key space, using bounded memory.
//!
//! ```text
//! body ─► lines ─► rows ─► batch (512 rows or 1 MiB) ─► at most 8 writes and 8 MiB in flight ─► sum
//! ```
//! Rows before an invalid line are still written. The body is read only as fast as batches are
//! acknowledged. A batch waits if any of its keys is in flight in an earlier batch, so the last line
//! for a key wins. In the transactional space, each batch is one transaction.
use crate::error::{Problem, worst};
use crate::gate::answer::{PART_BYTES, offload};
use crate::gate::body::PacedBody;
use crate::gate::call::Call;
use crate::json::request::{ImportRow, Trailer};
use crate::json::strict::{from_json, shortened};
use crate::rows::imported;
use crate::space::Space;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::cell::Cell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_actors::client::memory::MemoryShare;
use troupe_types::access::{Level, Need};
use troupe_types::command::{RawChange, RawChecksum, RawRow};
use troupe_types::key::PREFIX_LEN;
use troupe_types::raw_value::value_hash;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Class, Code, UnixMillis};

const BATCH_ROWS: usize = 512;
/// A batch is sent once it reaches this size. A command holds 1 MiB, and the margin keeps the last row
/// from needing one of its own.
const BATCH_BYTES: usize = (1 << 20) - (64 << 10);
/// The closing line is kept until the body ends, and is not charged to the memory limit.
const MAX_TRAILER_BYTES: usize = 1 << 10;
/// Each pause ends a batch, and many small writes would slow other clients more than a few large ones.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of batches in flight.
pub const IN_FLIGHT: usize = 8;

/// Why an import ended early, and at which line.
#[derive(Debug)]
pub struct Stopped {
    pub problem: Problem,
    /// The 1-based line number. For a failed write, the first line of its batch.
    pub line: u64,
    /// True if the line was invalid or never arrived; false if a write failed.
    is_input: bool,
    /// Whether any rows were, or may have been, written.
    pub has_written: bool,
}

/// The result of an import that ran to completion.
#[derive(Clone, Copy, Debug)]
pub struct Finished {
    /// Rows skipped because they had already expired.
    pub expired: u64,
    /// Whether the rows matched the count and checksum in an export's closing line.
    pub verified: bool,
}

/// Splits a body into lines.
struct Lines {
    body: PacedBody,
    buffer: BytesMut,
    searched: usize,
    ended: bool,
    max: usize,
}

impl Lines {
    /// Returns the next line without its newline, or `None` at the end of the body. `rows` is the
    /// number of bytes still held for earlier lines.
    async fn next(&mut self, rows: usize) -> Result<Option<Bytes>, Problem> {
        loop {
            if let Some(at) = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n') {
                let end = self.searched + at;
                self.searched = 0;
                self.check(end)?;
                return Ok(Some(split_line(&mut self.buffer, end)));
            }
            self.searched = self.buffer.len();
            self.check(self.searched)?;
            if self.ended {
                let last = std::mem::take(&mut self.buffer);
                self.searched = 0;
                return Ok((!last.is_empty()).then(|| last.freeze()));
            }
            match self.body.reserve_and_read(self.buffer.len() + rows).await? {
                Some(part) => self.buffer.extend_from_slice(&part),
                None => self.ended = true,
            }
        }
    }

    fn check(&self, length: usize) -> Result<(), Problem> {
        if length > self.max {
            return Err(Problem::too_large("import_line_bytes", self.max as u64, length as u64));
        }
        Ok(())
    }
}

/// Removes the line whose newline is at `end`. What follows a long line is copied, or it would keep
/// the line's memory allocated without being charged for it.
fn split_line(buffer: &mut BytesMut, end: usize) -> Bytes {
    const LONG_LINE_BYTES: usize = 64 << 10;
    let line = buffer.split_to(end + 1).freeze().slice(..end);
    if end > LONG_LINE_BYTES.max(buffer.len()) {
        *buffer = BytesMut::from(&buffer[..]);
    }
    line
}

/// Rows that are written together.
#[derive(Default)]
struct Batch {
    rows: Vec<RawRow>,
    hashes: Vec<u64>,
    sum: RawChecksum,
    bytes: usize,
    first_line: u64,
}

struct BatchResult {
    written: u64,
    bytes: usize,
    failed: Option<ServiceError>,
    hashes: Vec<u64>,
    sum: RawChecksum,
    first_line: u64,
}

/// The number of rows written, and the error, if any.
type Written = (u64, Option<ServiceError>);

/// Returns a step that writes `row`, with its expiry converted to a TTL relative to `now`.
fn put(row: RawRow, now: UnixMillis) -> TxnOp {
    let left = |end: UnixMillis| end.get().saturating_sub(now.get()).max(1);
    TxnOp::Put { key: row.key, value: row.value, ttl_ms: row.expires_at.map(left) }
}

/// Runs all steps in one transaction, retrying until the deadline if the node is busy.
async fn commit(service: KvService, options: CallOptions, then: Vec<TxnOp>) -> Written {
    const BACKOFF: Duration = Duration::from_millis(100);
    let count = then.len() as u64;
    let request = OneShot { then, ..OneShot::default() };
    loop {
        match service.txn_once(request.clone(), &options).await {
            Ok(_) => return (count, None),
            Err(error)
                if error.code == Code::ServerBusy && service.env().now() < options.deadline =>
            {
                service.env().spawner.sleep(BACKOFF).await;
            }
            Err(error) => return (0, Some(error)),
        }
    }
}

/// An import in progress.
pub struct Import {
    call: Call,
    space: Space,
    lines: Lines,
    line: u64,
    batch: Batch,
    in_flight: FuturesUnordered<LocalBoxFuture<'static, BatchResult>>,
    bytes_in_flight: usize,
    keys_in_flight: HashSet<u64>,
    /// Covers every row in the body, including skipped ones.
    read: RawChecksum,
    expired: u64,
    trailer: Option<Trailer>,
    must_verify: bool,
    has_written: bool,
    /// Covers the acknowledged rows. Shared with the progress reporter.
    pub done: Rc<Cell<RawChecksum>>,
}

impl Import {
    /// Starts an import by reading the first line, so that a body in the wrong format gets an
    /// ordinary error response.
    pub async fn start(call: Call, space: Space, body: PacedBody) -> Result<Self, Problem> {
        let max = call.state.parts.config.limits.import_line.as_usize();
        let must_verify = call.query.switch("verify")?;
        // Rows are stamped, or skipped as expired, long before they are written.
        call.service().wait_for_clock(&call.options()).await?;
        if space == Space::Txn {
            // Refreshes the service's cluster time, which expiry is measured against.
            call.service().timestamp(&call.options()).await?;
        }
        let lines = Lines { body, buffer: BytesMut::new(), searched: 0, ended: false, max };
        let mut import = Self {
            call,
            space,
            lines,
            line: 0,
            batch: Batch::default(),
            in_flight: FuturesUnordered::new(),
            bytes_in_flight: 0,
            keys_in_flight: HashSet::new(),
            read: RawChecksum::default(),
            expired: 0,
            trailer: None,
            must_verify,
            has_written: false,
            done: Rc::default(),
        };
        let problem = import.read_line().await;
        problem.map_err(|stopped| stopped.problem.with("line", stopped.line))?;
        Ok(import)
    }

    /// Imports the remaining lines.
    ///
    /// # Errors
    /// Returns [`Stopped`] only once no writes are in flight, so that the row count is accurate.
    pub async fn run(&mut self) -> Result<Finished, Stopped> {
        let mut first = match self.work().await {
            Ok(finished) => return Ok(finished),
            Err(stopped) => stopped,
        };
        // Batches can fail in any order. Report the earliest, so all lines before it are written.
        while !self.in_flight.is_empty() {
            if let Err(other) = self.wait_for_one().await
                && other.line < first.line
            {
                first = other;
            }
        }
        Err(Stopped { has_written: self.has_written, ..first })
    }

    async fn work(&mut self) -> Result<Finished, Stopped> {
        let read = self.read_all().await;
        if read.as_ref().err().is_none_or(|stopped| stopped.is_input) {
            self.send().await?;
            self.drain().await?;
        }
        read?;
        // Pays the last debt, or the user's next request would be refused. The import has succeeded either way.
        self.lines.body.keep(0);
        let _ = self.call.pace().await;
        Ok(Finished { expired: self.expired, verified: self.check_trailer()? })
    }

    /// Reads until the end of the body or an invalid line, sending each batch as it fills.
    async fn read_all(&mut self) -> Result<(), Stopped> {
        while self.read_line().await? {
            // Skipped lines never fill a batch, so nothing else would yield to other connections.
            tokio::task::coop::consume_budget().await;
            if self.batch.rows.len() >= BATCH_ROWS || self.batch.bytes >= BATCH_BYTES {
                self.send().await?;
            }
            if self.call.pause() >= MIN_PAUSE {
                // A pause cannot be evicted, so it must hold next to no memory.
                self.send().await?;
                self.drain().await?;
                self.lines.body.keep(self.lines.buffer.len());
                self.call.pace().await.map_err(|problem| self.stopped(problem))?;
            }
        }
        Ok(())
    }

    /// Reads one line into the batch. Returns `false` at the end of the body.
    async fn read_line(&mut self) -> Result<bool, Stopped> {
        let read = self.next_line().await?;
        self.line += 1;
        let Some(line) = read.map_err(|problem| self.stopped(problem))? else { return Ok(false) };
        if line.iter().all(u8::is_ascii_whitespace) {
            let allowed = self.call.caller().check(Need::AnyKey(Level::Write));
            allowed.map_err(|error| self.stopped(error.into()))?;
            return Ok(true);
        }
        self.take(line).await.map_err(|problem| self.stopped(problem))?;
        Ok(true)
    }

    /// Waits for the next line while continuing to drive the writes in flight.
    async fn next_line(&mut self) -> Result<Result<Option<Bytes>, Problem>, Stopped> {
        loop {
            let answered = tokio::select! {
                biased;
                line = self.lines.next(self.batch.bytes) => return Ok(line),
                Some(answered) = self.in_flight.next() => answered,
            };
            self.note(answered)?;
        }
    }

    fn stopped(&self, problem: Problem) -> Stopped {
        Stopped { problem, line: self.line, is_input: true, has_written: self.has_written }
    }

    async fn take(&mut self, line: Bytes) -> Result<(), Problem> {
        if self.trailer.is_some() {
            let detail = "there is another line after the closing line of an export";
            return Err(Problem::new(Code::BadJson, detail));
        }
        let is_large = line.len() > PART_BYTES;
        let decode = move || Line::decode(&line);
        let line = if is_large { offload(&self.call, decode).await? } else { decode()? };
        let row = match line {
            Line::Row(row) => row,
            Line::Trailer(trailer) => {
                self.trailer = Some(trailer);
                return Ok(());
            }
        };
        let now = self.space.now(&self.call);
        let row = imported(&self.call, self.space, row, now)?;
        // The service checks again, but by then later batches may be on their way.
        self.call.caller().check(Need::Key(Level::Write, &row.key))?;
        self.read.add(&row.key[PREFIX_LEN..], &row.value);
        if row.expires_at.is_some_and(|end| end <= now) {
            self.expired += 1;
        } else {
            self.add(row);
        }
        Ok(())
    }

    fn add(&mut self, row: RawRow) {
        let batch = &mut self.batch;
        if batch.rows.is_empty() {
            batch.first_line = self.line;
        }
        batch.bytes += row.key.len() + row.value.len();
        batch.sum.add(&row.key[PREFIX_LEN..], &row.value);
        batch.hashes.push(value_hash(&row.key));
        batch.rows.push(row);
    }

    /// Starts writing the batch once there is capacity and none of its keys is in flight.
    async fn send(&mut self) -> Result<(), Stopped> {
        let batch = std::mem::take(&mut self.batch);
        if batch.rows.is_empty() {
            return Ok(());
        }
        if batch.hashes.iter().any(|hash| self.keys_in_flight.contains(hash)) {
            self.drain().await?;
        }
        // Limit bytes too: one large row can make a batch several times the usual size.
        while self.in_flight.len() >= IN_FLIGHT
            || self.bytes_in_flight > 0
                && self.bytes_in_flight + batch.bytes > IN_FLIGHT * BATCH_BYTES
        {
            self.wait_for_one().await?;
        }
        self.bytes_in_flight += batch.bytes;
        self.keys_in_flight.extend(&batch.hashes);
        let Batch { rows, hashes, sum, first_line, bytes } = batch;
        let write = self.write(rows, self.reserve_for_batch(bytes));
        self.in_flight.push(Box::pin(async move {
            let (written, failed) = write.await;
            BatchResult { written, bytes, failed, hashes, sum, first_line }
        }));
        Ok(())
    }

    /// Moves a batch's `bytes` from the body's memory share to a new one, which is held until the
    /// batch is written, across any retries.
    fn reserve_for_batch(&self, bytes: usize) -> Arc<MemoryShare> {
        self.lines.body.keep(self.lines.buffer.len());
        let memory = self.call.context.memory.sibling();
        memory.hold(bytes as u64);
        memory
    }

    fn write(
        &self,
        rows: Vec<RawRow>,
        memory: Arc<MemoryShare>,
    ) -> LocalBoxFuture<'static, Written> {
        let service = self.call.service().clone();
        let options = CallOptions { memory, ..self.call.options() };
        match self.space {
            Space::Raw => {
                let change = |row: RawRow| {
                    (row.key, RawChange::Put { value: row.value, expires_at: row.expires_at })
                };
                let changes = rows.into_iter().map(change).collect();
                Box::pin(async move {
                    let outcome = service.raw_write(changes, &options).await;
                    let failed = (!outcome.failed.is_empty()).then(|| worst(outcome.failed));
                    (outcome.written, failed)
                })
            }
            Space::Txn => {
                let now = self.space.now(&self.call);
                let steps = rows.into_iter().map(|row| put(row, now)).collect();
                Box::pin(commit(service, options, steps))
            }
        }
    }

    async fn drain(&mut self) -> Result<(), Stopped> {
        while !self.in_flight.is_empty() {
            self.wait_for_one().await?;
        }
        Ok(())
    }

    async fn wait_for_one(&mut self) -> Result<(), Stopped> {
        match self.in_flight.next().await {
            Some(answered) => self.note(answered),
            None => Ok(()),
        }
    }

    /// Records the result of a batch.
    fn note(&mut self, answered: BatchResult) -> Result<(), Stopped> {
        self.bytes_in_flight -= answered.bytes;
        for hash in &answered.hashes {
            self.keys_in_flight.remove(hash);
        }
        let failure = answered.failed.as_ref().map(|error| error.code.class());
        self.has_written |=
            answered.written > 0 || matches!(failure, None | Some(Class::Unknown | Class::Fatal));
        let mut done = self.done.get();
        let Some(failed) = answered.failed else {
            done.merge(&answered.sum);
            self.done.set(done);
            return Ok(());
        };
        done.rows += answered.written;
        self.done.set(done);
        let (problem, line) = (failed.into(), answered.first_line);
        Err(Stopped { problem, line, is_input: false, has_written: self.has_written })
    }

    /// Verifies the rows against the export's closing line. Returns `false` if there is no such
    /// line, as in a handwritten file.
    fn check_trailer(&self) -> Result<bool, Stopped> {
        let Some(trailer) = &self.trailer else {
            if !self.must_verify {
                return Ok(false);
            }
            let detail = "the closing line of the export is missing; the file may be truncated";
            return Err(self.stopped(Problem::new(Code::BadParameter, detail)));
        };
        let RawChecksum { rows, xor, .. } = self.read;
        let checksum = format!("{xor:016x}");
        if trailer.done && trailer.rows == rows && trailer.checksum == checksum {
            return Ok(true);
        }
        let detail = "the rows do not match the closing line of the export";
        let problem = Problem::new(Code::BadParameter, detail);
        Err(self.stopped(problem.with("rows", rows).with("checksum", checksum)))
    }
}

enum Line {
    Row(ImportRow),
    Trailer(Trailer),
}

impl Line {
    fn decode(line: &[u8]) -> Result<Self, Problem> {
        if line.starts_with(b"{\"done\":") {
            if line.len() > MAX_TRAILER_BYTES {
                let detail = "this line is too long to be the closing line of an export";
                return Err(Problem::new(Code::BadJson, detail));
            }
            return from_json(line).map(Self::Trailer);
        }
        if line.starts_with(b"{\"error\":") {
            return Err(unfinished(line));
        }
        let detail = match serde_json::from_slice(line) {
            Ok(IgnoredAny) => return from_json(line).map(Self::Row),
            Err(error) if error.is_eof() => {
                "the line ends in the middle of a row; the file may be truncated".to_owned()
            }
            Err(error) => format!("the line is not valid JSON at column {}", error.column()),
        };
        Err(Problem::new(Code::BadJson, detail))
    }
}

/// Converts the last line of a failed export into an error. Decodes only the reason, since arbitrary
/// JSON can take up a hundred times its size.
fn unfinished(line: &[u8]) -> Problem {
    #[derive(Deserialize)]
    struct Failure {
        error: Reason,
    }
    #[derive(Deserialize)]
    struct Reason {
        detail: String,
    }
    let failure = serde_json::from_slice::<Failure>(line);
    let why = shortened(failure.as_ref().map_or("no reason given", |it| &it.error.detail));
    let detail = format!("the file is incomplete, because its export failed: {why}");
    Problem::new(Code::BadParameter, detail)
}

#[cfg(test)]
mod tests;
