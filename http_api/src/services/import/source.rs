//! Feeds the body of an import to the reader of files, which knows the formats.
use crate::error::Problem;
use crate::gate::answer::offload;
use crate::gate::body::PacedBody;
use crate::gate::call::Call;
use parking_lot::Mutex;
use std::sync::Arc;
use troupe_files::{Cause, Error, Format, Options, Reader, Step};
use troupe_types::Code;

pub(super) struct Source {
    body: PacedBody,
    /// Shared with the blocking pool during a long step.
    reader: Arc<Mutex<Reader>>,
    max: usize,
    /// How much of the file's expansion has counted towards the user's limit on bytes.
    billed: u64,
}

impl Source {
    pub(super) fn new(call: &Call, body: PacedBody) -> Result<Self, Problem> {
        let options = Options {
            key: call.query.get("key"),
            duplicates: call.query.get("duplicates"),
            encoding: call.query.get("encoding"),
            delimiter: call.query.get("delimiter"),
            decimal: call.query.get("decimal"),
            text: call.query.get("text"),
            columns: call.query.get("columns"),
            array: call.query.get("array"),
        };
        let max = call.state.parts.config.limits.import_line.as_usize();
        let settings = options.check(max).map_err(|error| problem(&error, max))?;
        Ok(Self { body, reader: Arc::new(Mutex::new(Reader::new(settings))), max, billed: 0 })
    }

    /// Takes the reader's next step. An error comes with its line, which may lie ahead of [`Self::line`].
    pub(super) async fn step(&mut self, call: &Call) -> Result<Step, (Problem, u64)> {
        let is_long = self.reader.lock().has_long_step();
        let step = if is_long {
            let reader = self.reader.clone();
            let step = offload(call, move || Ok(reader.lock().step())).await;
            step.map_err(|problem| (problem, self.line()))?
        } else {
            self.reader.lock().step()
        };
        self.bill(call);
        step.map_err(|error| (problem(&error, self.max), error.line))
    }

    /// The connection counts only the bytes that arrive, which would let gzip multiply a user's rate.
    fn bill(&mut self, call: &Call) {
        let added = self.reader.lock().added_bytes();
        if added > self.billed {
            call.caller().charge_bytes(added - self.billed, call.state.parts.env.now());
            self.billed = added;
        }
    }

    /// Waits until the user is within its limits on bytes.
    pub(super) async fn pace(&mut self, call: &Call) -> Result<(), Problem> {
        self.body.pause(call.pace()).await
    }

    pub(super) fn format(&self) -> Format {
        self.reader.lock().format()
    }

    pub(super) fn notes(&self) -> Vec<String> {
        self.reader.lock().notes().to_vec()
    }

    pub(super) fn line(&self) -> u64 {
        self.reader.lock().line()
    }

    /// Waits for the memory that the reader has come to need, and for the next chunk if it needs one.
    /// `rows` is the number of bytes still held for earlier lines. Cancel safe.
    pub(super) async fn feed(&mut self, needs_input: bool, rows: usize) -> Result<(), Problem> {
        let held = self.reader.lock().held_bytes() + rows;
        if !needs_input {
            return self.body.grow(held).await;
        }
        let chunk = self.body.reserve_and_read(held).await?;
        self.reader.lock().push(chunk);
        Ok(())
    }

    /// Charges the request only for what the reader holds.
    pub(super) fn charge(&self) {
        let held = self.reader.lock().held_bytes();
        self.body.keep(held);
    }

    /// Ends the charge, once the body has been read.
    pub(super) fn release(&self) {
        self.body.keep(0);
    }
}

/// Converts an error of a reader whose records may have `max` bytes.
pub(super) fn problem(error: &Error, max: usize) -> Problem {
    let detail = error.to_string();
    match error.cause {
        Cause::Json => Problem::new(Code::BadJson, detail),
        Cause::Content => Problem::new(Code::BadParameter, detail),
        Cause::Option(name) => Problem::bad_parameter(name, detail),
        Cause::LongRecord(bytes) => {
            let mut problem = Problem::too_large("import_line_bytes", max as u64, bytes);
            problem.detail.to_mut().extend(error.advice().into_iter().flat_map(|it| ["; ", it]));
            problem
        }
        Cause::Bomb => Problem::new(Code::TooLarge, detail).with("what", "compression_ratio"),
    }
}
