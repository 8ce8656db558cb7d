//! One request to one Region. The caller feeds it rows, and takes its response at the end or in parts.
use crate::codec::Row;
use crate::dag::Dag;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::{analyze, checksum, tipb};
use bytes::Bytes;
use prost::Message;
use std::time::Duration;
use troupe_types::Timestamp;

// The kinds of request.
const DAG: i64 = 103;
const ANALYZE: i64 = 104;
const CHECKSUM: i64 = 105;

const MAX_REQUEST_BYTES: usize = 2 << 20;
/// Estimated memory of a compiled column or expression node.
const PLAN_ITEM_BYTES: usize = 256;
/// [`Task::add`] returns after this much work, so that other requests get their turn.
const SLICE_WORK: usize = 2 << 20;
/// A page ends once its result has this size.
const PAGE_BYTES: usize = 4 << 20;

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
    fn add(&mut self, row: Row<'_>, session: &mut Session) -> Result<()>;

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
    request_bytes: usize,
}

impl Task {
    /// Compiles the `request` of a coprocessor call with the type `kind`.
    pub fn new(kind: i64, request: Bytes, environment: Environment) -> Result<Self> {
        let request_bytes = request.len();
        if request_bytes > MAX_REQUEST_BYTES {
            return Err(Error::too_costly(format!(
                "the request has {request_bytes} bytes, and the limit is {MAX_REQUEST_BYTES}"
            )));
        }
        let dag: tipb::DagRequest =
            if kind == DAG { Message::decode(request.clone())? } else { Default::default() };
        let mut session = Session::new(&dag, environment)?;
        let job: Box<dyn Job> = match kind {
            DAG => Box::new(Dag::new(dag, &mut session)?),
            ANALYZE => analyze::job(tipb::AnalyzeReq::decode(request)?, &mut session)?,
            CHECKSUM => Box::new(checksum::Checksum::new(Message::decode(request)?)?),
            _ => return Err(Error::unsupported(format!("the request type {kind}"))),
        };
        Ok(Self { job, session, request_bytes })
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
        self.request_bytes + self.session.plan_items * PLAN_ITEM_BYTES + self.job.bytes()
    }

    /// Processes a prefix of `rows`, and returns its length. It stops once it is done, has a full page,
    /// or has worked for some milliseconds.
    pub fn add<'a>(&mut self, rows: impl IntoIterator<Item = Row<'a>>) -> Result<usize> {
        let (mut count, mut work) = (0, 0);
        for row in rows {
            self.session.start_row();
            self.job.add(row, &mut self.session)?;
            self.session.check_memory(self.job.bytes())?;
            (count, work) = (count + 1, work + self.session.work);
            if work >= SLICE_WORK || self.is_done() || self.has_full_page() {
                break;
            }
        }
        Ok(count)
    }

    /// Encodes the result for the rows since the last response. `took` is reported to `EXPLAIN ANALYZE`.
    pub fn respond(&mut self, took: Duration) -> Result<Vec<u8>> {
        self.session.start_response();
        self.job.respond(took, &mut self.session)
    }
}
