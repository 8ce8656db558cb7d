//! Imports a file of any size into either key space, using bounded memory.
//!
//! ```text
//! body ─► file ─► rows ─► batch (512 rows or 1 MiB) ─┬─ in order ──┬─┬─► ordinary write ─────────┬─► sum
//!                                                    └─► sorter ───┘ └─► run (4 MiB), ingested ──┘
//! ```
//! Rows before an invalid line are still written. The body is read only as fast as its rows are
//! acknowledged or sorted. `source` turns any format into rows, and `sorter` puts them in order with a `pile`.
//! `writer` decides when and how a batch is written, and `batch` and `run` do it. `resume` says how far it has come.
mod batch;
mod pile;
mod preview;
mod resume;
mod run;
mod sorter;
mod source;
mod writer;

use self::batch::Batch;
use self::preview::Preview;
use self::resume::{Earlier, Mark, Point};
use self::sorter::Sorter;
use self::source::Source;
use self::writer::Writer;
use crate::error::Problem;
use crate::gate::answer::{PART_BYTES, offload};
use crate::gate::body::PacedBody;
use crate::gate::call::Call;
use crate::json::bytes::BytesIn;
use crate::json::request::{ImportRow, Trailer};
use crate::json::strict::{from_json, shortened};
use crate::services::rows::imported;
use crate::services::space::Space;
use bytes::Bytes;
use serde::Deserialize;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use troupe_files::{Format, Mended, Step, mend_row};
use troupe_types::access::{Level, Need};
use troupe_types::command::RawChecksum;
use troupe_types::key::PREFIX_LEN;
use troupe_types::raw_value::value_hash;
use troupe_types::{Code, codec};

/// The closing line is kept until the body ends, and is not charged to the memory limit.
const MAX_TRAILER_BYTES: usize = 1 << 10;
/// Each pause ends a batch, and many small writes would slow other clients more than a few large ones.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// The thread's other connections wait while this much is parsed.
const YIELD_BYTES: u64 = 32 << 10;
/// Maximum number of batches in flight.
pub const IN_FLIGHT: usize = 8;

/// Why an import ended early, and at which line.
#[derive(Debug)]
pub struct Stopped {
    pub problem: Problem,
    /// The 1-based line number. For a failed write, the first line of its batch, or of the rows that
    /// were sorted with it.
    pub line: u64,
    /// True if the line was invalid or never arrived; false if a write failed.
    pub(crate) is_input: bool,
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

/// What an import found in its file.
pub(crate) struct Summary {
    pub(crate) format: Format,
    /// What the user should know about how the file was read.
    pub(crate) notes: Vec<String>,
    /// Present after a dry run.
    pub(crate) preview: Option<Preview>,
}

/// How far an import has come, apart from its sum.
#[derive(Default)]
pub(crate) struct Status {
    /// The number of rows that wait to be sorted.
    pub(crate) sorting: u64,
    written: Option<Point>,
}

impl Status {
    /// Returns the token with which another request can continue, once something is written.
    pub(crate) fn token(&self) -> Option<String> {
        self.written.as_ref().map(Point::token)
    }

    fn reach(&mut self, point: Point) {
        // A resumed import keeps its token until it has checked all the rows that it skips.
        if self.written.as_ref().is_none_or(|it| it.read.rows <= point.read.rows) {
            self.written = Some(point);
        }
    }
}

/// An import in progress.
pub struct Import {
    call: Rc<Call>,
    space: Space,
    source: Source,
    /// Goes before every key.
    prefix: Bytes,
    /// Takes the rows of a dry run.
    preview: Option<Preview>,
    line: u64,
    batch: Batch,
    sorter: Sorter,
    writer: Writer,
    /// Covers every row in the body, including skipped ones.
    read: RawChecksum,
    mark: Mark,
    earlier: Option<Earlier>,
    expired: u64,
    trailer: Option<Trailer>,
    must_verify: bool,
    /// Covers the acknowledged rows. Shared with the progress reporter.
    pub done: Rc<Cell<RawChecksum>>,
}

impl Import {
    /// Starts an import by reading the first line, so that a body in the wrong format gets an
    /// ordinary error response.
    pub async fn start(call: Call, space: Space, body: PacedBody) -> Result<Self, Problem> {
        let source = Source::new(&call, body)?;
        let prefix = call.key_enc()?.decode(call.query.get("prefix").unwrap_or_default().into())?;
        let preview = call.query.switch("dry_run")?.then(Preview::default);
        let must_verify = call.query.switch("verify")?;
        let resumed = call.query.get("resume").map(Point::parse).transpose()?;
        let target = codec::encode(&(call.state.parts.cluster, space.key(&call, &prefix)));
        // Rows are stamped, or skipped as expired, long before they are written.
        call.service().wait_for_clock(&call.options()).await?;
        if space == Space::Txn {
            // Refreshes the service's cluster time, which expiry is measured against.
            call.service().timestamp(&call.options()).await?;
        }
        let (call, done) = (Rc::new(call), Rc::default());
        let writer = Writer::new(call.clone(), space, Rc::clone(&done));
        writer.status.borrow_mut().written.clone_from(&resumed);
        let mut import = Self {
            sorter: Sorter::new(call.clone(), resumed.as_ref().map_or(0, |it| it.complete)),
            writer,
            call,
            space,
            source,
            prefix,
            preview,
            line: 0,
            batch: Batch::default(),
            read: RawChecksum::default(),
            mark: Mark::start(value_hash(&target)),
            earlier: resumed.map(Earlier::new),
            expired: 0,
            trailer: None,
            must_verify,
            done,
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
        let mut stopped = match self.work().await {
            Ok(finished) => return Ok(finished),
            Err(stopped) => self.writer.stop(stopped).await,
        };
        let is_other_file = self.earlier.as_ref().is_some_and(|it| it.is_other_file);
        if let Some(token) = self.writer.status.borrow().token().filter(|_| !is_other_file) {
            stopped.problem = stopped.problem.with("resume", token);
        }
        Err(stopped)
    }

    /// Returns the status, for the progress reporter.
    pub(crate) fn status(&self) -> Rc<RefCell<Status>> {
        self.writer.status.clone()
    }

    /// Ends the import, and frees its buffers.
    pub(crate) fn into_summary(self) -> Summary {
        let mut notes = self.source.notes();
        notes.extend(self.sorter.note);
        Summary { format: self.source.format(), notes, preview: self.preview }
    }

    async fn work(&mut self) -> Result<Finished, Stopped> {
        let read = self.read_all().await;
        if let Some(earlier) = &mut self.earlier {
            // The skipped rows may not be those that were written, so nothing is known about any line.
            let problem = read.map_or_else(|stopped| stopped.problem, |()| earlier.reject());
            return Err(Stopped { line: 1, is_input: false, ..self.stopped(problem) });
        }
        if read.as_ref().err().is_none_or(|stopped| stopped.is_input) {
            self.send().await?;
            self.sorter.flush(&mut self.writer).await?;
            self.writer.flush().await?;
        }
        // A fault can lie ahead of the last row that was read, but all lines before `line` must be written.
        read.map_err(|stopped| Stopped { line: stopped.line.min(self.source.line()), ..stopped })?;
        // Pays the last debt, or the user's next request would be refused. The import has succeeded either way.
        self.source.release();
        let _ = self.call.pace().await;
        Ok(Finished { expired: self.expired, verified: self.check_trailer()? })
    }

    /// Reads until the end of the body or an invalid line, sending each batch as it fills.
    async fn read_all(&mut self) -> Result<(), Stopped> {
        let mut yielded_at = self.read.bytes;
        while self.read_line().await? {
            // Skipped lines never fill a batch, so nothing else would yield to other connections.
            tokio::task::coop::consume_budget().await;
            if self.read.bytes >= yielded_at + YIELD_BYTES {
                yielded_at = self.read.bytes;
                tokio::task::yield_now().await;
            }
            if self.batch.is_full() {
                self.send().await?;
            }
            if self.call.pause() >= MIN_PAUSE {
                // A pause can be long, so it holds as little memory as possible.
                self.send().await?;
                self.sorter.rest(&mut self.writer).await?;
                self.writer.flush().await?;
                self.source.charge();
                let paced = self.source.pace(&self.call).await;
                paced.map_err(|problem| self.stopped(problem))?;
            }
        }
        Ok(())
    }

    /// Reads one record into the batch, or skips blank lines. Returns `false` at the end of the body.
    async fn read_line(&mut self) -> Result<bool, Stopped> {
        loop {
            let step = self.source.step(&self.call).await;
            let step = step.map_err(|(problem, line)| Stopped { line, ..self.stopped(problem) })?;
            self.line = if let Step::Row { line, .. } = step { line } else { self.source.line() };
            match step {
                Step::Row { json, .. } => {
                    if json.len() > PART_BYTES && self.source.format() != Format::Rows {
                        // A converted row can be much longer than the record that was charged.
                        self.feed(false, json.len()).await?;
                    }
                    self.take(json).await.map_err(|problem| self.stopped(problem))?;
                    return Ok(true);
                }
                Step::Skipped => {
                    let allowed = self.call.caller().check(Need::AnyKey(Level::Write));
                    allowed.map_err(|error| self.stopped(error.into()))?;
                    return Ok(true);
                }
                Step::Working | Step::NeedsInput => self.feed(step == Step::NeedsInput, 0).await?,
                Step::End => return Ok(false),
            }
        }
    }

    /// Waits for memory or the next chunk while continuing to drive the writes in flight.
    /// `row` is the size of a row that is not in the batch yet.
    async fn feed(&mut self, needs_input: bool, row: usize) -> Result<(), Stopped> {
        if !needs_input {
            // One chunk of gzip can be the work of many.
            tokio::task::yield_now().await;
        }
        loop {
            tokio::select! {
                biased;
                fed = self.source.feed(needs_input, self.batch.bytes + row) => {
                    return fed.map_err(|problem| self.stopped(problem));
                }
                event = self.writer.next_event() => self.writer.handle(event).await?,
                () = self.sorter.expired() => self.sorter.flush(&mut self.writer).await?,
            }
        }
    }

    fn stopped(&self, problem: Problem) -> Stopped {
        Stopped { problem, line: self.line, is_input: true, has_written: self.writer.has_written }
    }

    async fn take(&mut self, line: Bytes) -> Result<(), Problem> {
        if self.trailer.is_some() {
            let detail = "there is another line after the closing line of an export";
            return Err(Problem::new(Code::BadJson, detail));
        }
        let (is_large, number) = (line.len() > PART_BYTES, self.line);
        let decode = move || Line::decode(&line, number);
        let line = if is_large { offload(&self.call, decode).await? } else { decode()? };
        let row = match line {
            Line::Row(row) => row,
            Line::Trailer(trailer) => {
                self.trailer = Some(trailer);
                return Ok(());
            }
        };
        let now = self.space.now(&self.call);
        let row = imported(&self.call, self.space, self.prefixed(row)?, now)?;
        // The service checks again, but by then later batches may be on their way.
        self.call.caller().check(Need::Key(Level::Write, &row.key))?;
        self.read.add(&row.key[PREFIX_LEN + self.prefix.len()..], &row.value);
        self.mark.advance(&self.read);
        if row.expires_at.is_some_and(|end| end <= now) {
            self.expired += 1;
        } else if let Some(preview) = &mut self.preview {
            preview.add(row);
        } else if !self.earlier.as_mut().is_some_and(|it| it.skips(&row, self.mark)) {
            self.batch.add(row, self.line);
        }
        self.check_earlier()
    }

    /// Accepts the work of an earlier attempt, once the file has reached the point of its token.
    fn check_earlier(&mut self) -> Result<(), Problem> {
        let Some(earlier) = &mut self.earlier else { return Ok(()) };
        if earlier.point.read == self.mark {
            self.writer.count(&earlier.skipped);
            self.earlier = None;
        } else if earlier.point.read.rows <= self.mark.rows {
            return Err(earlier.reject());
        }
        Ok(())
    }

    fn prefixed(&self, row: ImportRow) -> Result<ImportRow, Problem> {
        if self.prefix.is_empty() {
            return Ok(row);
        }
        let key = row.key.key()?;
        self.call.check_key_size(&key)?;
        Ok(ImportRow {
            key: BytesIn::Hex(hex::encode([&self.prefix[..], &key[..]].concat())),
            ..row
        })
    }

    /// Hands the batch to the sorter, which takes over the charge for its memory.
    async fn send(&mut self) -> Result<(), Stopped> {
        self.source.charge();
        let batch = Batch { completes: Point::at(self.mark), ..std::mem::take(&mut self.batch) };
        self.sorter.push(batch, &mut self.writer).await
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
    fn decode(line: &[u8], number: u64) -> Result<Self, Problem> {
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
        let mend = |problem: Problem| match mend_row(line, number) {
            Ok(Mended::Row(row)) => from_json(row.as_bytes()),
            Ok(Mended::Advice(advice)) => {
                let stop = if problem.detail.ends_with('?') { "" } else { "." };
                let detail = format!("line {number}: {}{stop} {advice}", problem.detail);
                Err(Problem { detail: detail.into(), ..problem })
            }
            Ok(Mended::Nothing) => Err(problem),
            Err(error) => Err(source::problem(&error, line.len())),
        };
        from_json(line).or_else(mend).map(Self::Row)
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
