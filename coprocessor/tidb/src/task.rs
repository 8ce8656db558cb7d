//! One request to one Region. The caller feeds it rows, and takes its response at the end or in parts.
//!
//! The task cuts the rows into batches. The cost of a row is not known in advance: `SPACE(n)` may take
//! a nanosecond or fill megabytes. So a batch runs as a *trial* with a small budget, until an executor is
//! about to change its state. If a trial fails for any reason, the task goes on with single rows and lets
//! the batches grow again. That bounds the memory of a batch, and it means that only a row which the
//! result depends on can fail the request.
use crate::batch::MAX_ROWS;
use crate::codec::Row;
use crate::codec::request::{self, decode};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::{analyze, checksum, dag, tipb};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_types::Timestamp;

// The kinds of request.
const DAG: i64 = 103;
const ANALYZE: i64 = 104;
const CHECKSUM: i64 = 105;

/// Batches start small, and double while they are cheap.
const FIRST_BATCH_ROWS: usize = 32;
/// A batch ends with the row that brings it to this size.
const BATCH_BYTES: usize = 256 << 10;
/// [`Task::add`] returns after this much work, so that other requests get their turn.
const SLICE_WORK: usize = 2 << 20;
/// A page ends once its result has this size.
const PAGE_BYTES: usize = 4 << 20;
/// A longer request may take too long to compile for [`Task::quick`].
const MAX_QUICK_REQUEST_BYTES: usize = 4 << 10;

/// What a task needs to know besides its request.
#[derive(Clone, Copy, Debug)]
pub struct Environment {
    /// The snapshot's timestamp. It also supplies today's date, and seeds samples.
    pub read_ts: Timestamp,
    /// Maximum size of the result and of the state that leads to it.
    pub max_bytes: usize,
    /// If set, a DAG request may stop once it has this many rows.
    pub page_rows: Option<usize>,
    pub is_stream: bool,
}

/// The work of one kind of request.
pub(crate) trait Job: Send {
    fn add(&mut self, rows: &[Row<'_>], session: &mut Session) -> Result<()>;

    fn begin_lookup(&mut self, _: &mut Session) -> Result<BTreeSet<Vec<u8>>> {
        Ok(BTreeSet::new())
    }

    /// Returns the most rows that the next batch should have. A job that takes more than one must
    /// call [`Session::commit_batch`].
    fn wanted_rows(&self, _page_rows: Option<usize>) -> usize {
        1
    }

    /// Estimates the memory in use.
    fn bytes(&self) -> usize;

    /// Encodes the result for the rows since the last call.
    fn respond(&mut self, took: Duration, session: &mut Session) -> Result<Vec<u8>>;

    fn is_reverse(&self) -> bool {
        false
    }

    fn needs_values(&self) -> bool {
        true
    }

    /// Returns whether no further row can change the result.
    fn is_done(&self) -> bool {
        false
    }

    /// Returns the number of rows that a response would have now, if the job can respond in pages.
    fn pending_rows(&self) -> Option<usize> {
        None
    }
}

/// A request in progress.
pub struct Task {
    job: Box<dyn Job>,
    session: Session,
    /// The most rows that the next batch may have, judging by the cost of the last.
    batch_rows: usize,
}

impl Task {
    /// Compiles the `request` of a coprocessor call with the type `kind`.
    pub fn new(kind: i64, request: Bytes, environment: Environment) -> Result<Self> {
        let (dag, mode): (tipb::DagRequest, tipb::SqlMode) = match kind {
            DAG => (decode(request.clone(), request::DAG)?, Message::decode(request.clone())?),
            _ => Default::default(),
        };
        let mut session = Session::new(&dag, mode.sql_mode, environment)?;
        session.count_plan_bytes(request.len())?;
        let job: Box<dyn Job> = match kind {
            DAG => dag::job(&dag, &mut session)?,
            ANALYZE => analyze::job(decode(request, request::PLAIN)?, &mut session)?,
            CHECKSUM => Box::new(checksum::Checksum::new(decode(request, request::PLAIN)?)?),
            _ => return Err(Error::unsupported(format!("the request type {kind}"))),
        };
        Ok(Self { job, session, batch_rows: FIRST_BATCH_ROWS })
    }

    /// Like [`Self::new`], for a thread that has other work: no call of this task takes over a few
    /// milliseconds. Instead it fails, so its errors say nothing about the request. Its result, if it
    /// has one, is that of any task.
    #[must_use]
    pub fn quick(kind: i64, request: Bytes, environment: Environment) -> Option<Self> {
        if kind != DAG || request.len() > MAX_QUICK_REQUEST_BYTES {
            return None;
        }
        let mut task = Self::new(kind, request, environment).ok()?;
        task.session.is_quick = true;
        Some(task)
    }

    /// Sets the time for `SYSDATE`, and the seed for `UUID`, which must differ between tasks.
    /// By default, both come from the snapshot's timestamp.
    pub fn set_clock_and_seed(&mut self, unix_time: Duration, seed: u64) {
        (self.session.clock, self.session.seed) = (unix_time, seed);
    }

    /// Returns the timestamp at which all of the task's rows must be read.
    #[must_use]
    pub fn read_ts(&self) -> Timestamp {
        self.session.environment.read_ts
    }

    /// Returns whether the task wants its rows in descending order.
    #[must_use]
    pub fn is_reverse(&self) -> bool {
        self.job.is_reverse()
    }

    /// Returns whether the task reads more than keys.
    #[must_use]
    pub fn needs_values(&self) -> bool {
        self.job.needs_values()
    }

    /// Estimates the fewest rows that could complete the task.
    #[must_use]
    pub fn wanted_rows(&self) -> usize {
        self.job.wanted_rows(None)
    }

    /// Returns whether the task has used the time or a random number, so that another run may differ.
    #[must_use]
    pub fn is_volatile(&self) -> bool {
        self.session.is_volatile()
    }

    /// Returns whether no further row can change the result.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.job.is_done()
    }

    /// Returns whether it is time to respond with a part of the result.
    #[must_use]
    pub fn has_full_page(&self) -> bool {
        let Environment { page_rows, max_bytes, .. } = self.session.environment;
        page_rows.zip(self.job.pending_rows()).is_some_and(|(limit, rows)| {
            rows >= limit || self.job.bytes() >= PAGE_BYTES.min(max_bytes / 2)
        })
    }

    /// Estimates the memory in use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.session.plan_bytes + self.job.bytes()
    }

    /// Processes a prefix of `rows`, and returns its length. It stops once it is done, has a full page,
    /// or has worked for some milliseconds. It may take more rows from the iterator than it processes.
    pub fn add<'a>(&mut self, rows: impl IntoIterator<Item = Row<'a>>) -> Result<usize> {
        let (mut rows, mut taken) = (rows.into_iter().fuse(), Vec::new());
        let (mut count, mut work) = (0, 0);
        loop {
            let wanted = self.job.wanted_rows(self.session.environment.page_rows);
            let wanted = wanted.clamp(1, self.batch_rows);
            taken.extend(rows.by_ref().take(wanted.saturating_sub(taken.len())));
            if taken.is_empty() {
                return Ok(count);
            }
            let added = self.add_batch(&taken[..wanted.min(taken.len())])?;
            taken.drain(..added);
            (count, work) = (count + added, work + self.session.work);
            if count > 0 && (work >= SLICE_WORK || self.is_done() || self.has_full_page()) {
                return Ok(count);
            }
        }
    }

    /// Processes a prefix of `rows` as one batch. Returns its length, or 0 if the trial has failed.
    fn add_batch(&mut self, rows: &[Row<'_>]) -> Result<usize> {
        let (mut count, mut bytes) = (0, 0);
        while count < rows.len() && bytes < BATCH_BYTES {
            (count, bytes) = (count + 1, bytes + rows[count].bytes());
        }
        self.session.start_batch(count, bytes);
        if let Err(error) = self.job.add(&rows[..count], &mut self.session) {
            self.batch_rows = 1;
            return if self.session.undo_batch() { Ok(0) } else { Err(error) };
        }
        self.session.check_memory(self.job.bytes())?;
        let affordable = count * SLICE_WORK / self.session.work.max(1);
        self.batch_rows = affordable.clamp(1, MAX_ROWS.min(2 * self.batch_rows));
        Ok(count)
    }

    /// Returns the keys of the rows that an index lookup has found. Until the next response,
    /// [`Self::add`] takes any of those rows, and [`Self::is_done`] says when it has had enough.
    pub fn begin_lookup(&mut self) -> Result<BTreeSet<Vec<u8>>> {
        self.session.start_response();
        self.job.begin_lookup(&mut self.session)
    }

    /// Encodes the result for the rows since the last response. `took` is reported to `EXPLAIN ANALYZE`.
    pub fn respond(&mut self, took: Duration) -> Result<Vec<u8>> {
        self.session.start_response();
        self.job.respond(took, &mut self.session)
    }
}
