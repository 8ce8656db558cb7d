//! TiDB's pushed-down requests. The node that the client has chosen reads the Region page by page,
//! as it does for `KvScan`, and runs a [`Task`] over each page on another thread. ADR 28 explains why.
pub(crate) mod lanes;
mod reader;

use super::context::{RegionCall, check_count};
use super::failure::{Failure, Fallible};
use super::run;
use crate::exchange::Exchange;
use crate::proto::coprocessor::{self, ExecDetails, Request, Response, ScanDetail};
use crate::proto::kvrpcpb::KvPair;
use bytes::Bytes;
use lanes::{Lanes, Place};
use reader::{Reader, bytes_of};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::memory::MemoryShare;
use troupe_tidb::{Environment, Error, Row, Task};
use troupe_types::key::successor;
use troupe_types::{Code, Moment, Timestamp};

const STREAM_MESSAGE_ROWS: usize = 1024;
/// What a request may do in the short lane. Three steps read up to 672 rows.
const SHORT_STEPS: usize = 3;
const SHORT_TASK_BYTES: usize = 1 << 20;

/// A response, and whether it is the last.
type Ready = (Response, bool);

fn busy(detail: String) -> ServiceError {
    ServiceError::new(Code::ServerBusy, detail)
}

/// Why a request ends early.
enum Stop {
    /// With a response that reports a lock or an SQL error.
    Respond(Box<Response>),
    Fail(ServiceError),
}

impl From<ServiceError> for Stop {
    fn from(error: ServiceError) -> Self {
        Self::Fail(error)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(code, detail) => Self::Fail(ServiceError::new(code, detail)),
            Error::Sql(..) => Self::Respond(
                Response { data: error.response().into(), ..Default::default() }.into(),
            ),
        }
    }
}

impl Stop {
    fn into_result(self) -> Result<Response, ServiceError> {
        match self {
            Self::Respond(response) => Ok(*response),
            Self::Fail(error) => Err(error),
        }
    }
}

/// The part of a request that moves to another thread for each step.
struct Work {
    task: Task,
    /// Rows that the task has not seen yet.
    unseen: VecDeque<KvPair>,
    /// The last key that it has seen.
    position: Bytes,
    /// The rows that it has seen since the last response.
    seen: ScanDetail,
    /// Separate from the share for reading, which may not wait for a lock once it is large.
    memory: Arc<MemoryShare>,
}

impl Work {
    /// Feeds the task for a short time. Returns a response once there is one.
    fn step(&mut self, has_read_all: bool, took: Duration) -> Result<Option<Ready>, Stop> {
        if let Some(lock) = self.unseen.front_mut().and_then(|it| it.error.take()) {
            return Err(Stop::Respond(Response::with_key_error(*lock).into()));
        }
        let rows = self.unseen.iter().take_while(|it| it.error.is_none());
        let count = self.task.add(rows.map(|it| Row {
            key: &it.key,
            value: &it.value,
            commit_ts: it.commit_ts,
        }))?;
        for pair in self.unseen.drain(..count) {
            self.seen.processed_versions += 1;
            self.seen.processed_versions_size += bytes_of([&pair]) as u64;
            self.position = pair.key;
        }
        self.reserve(0)?;
        let is_last = self.task.is_done() || (has_read_all && self.unseen.is_empty());
        if !is_last && !self.task.has_full_page() {
            return Ok(None);
        }
        let data = self.task.respond(took)?;
        self.reserve(data.len())?;
        let exec_details_v2 =
            Some(ExecDetails { scan_detail_v2: Some(std::mem::take(&mut self.seen)) });
        Ok(Some((Response { data: data.into(), exec_details_v2, ..Default::default() }, is_last)))
    }

    /// Returns whether the last step has finished its page or reached a lock, and left a small result.
    fn is_cheap(&self) -> bool {
        self.unseen.front().is_none_or(|it| it.error.is_some())
            && self.task.bytes() <= SHORT_TASK_BYTES
    }

    /// Encoding a response needs a second copy.
    fn reserve(&self, response_bytes: usize) -> Result<(), ServiceError> {
        let bytes = 2 * (self.task.bytes() + response_bytes);
        self.memory.resize(bytes as u64).map_err(busy)
    }
}

/// TiDB does not page everything, so a result may be as large as fits with a copy and a page of rows.
/// A user with limits has to fit into a quarter of the budget, or its reads would be refused.
fn max_result_bytes(call: &RegionCall) -> usize {
    let budget = call.shared().parts.config.limits.in_flight_bytes.as_usize();
    match &call.options.caller {
        Caller::User(account) if account.is_limited() => budget / 10,
        _ => budget / 3,
    }
}

/// A request in progress.
struct Execution<'a> {
    call: &'a RegionCall,
    reader: Reader,
    work: Option<Work>,
    /// The keys that no response has covered yet, as the client knows them.
    rest: coprocessor::KeyRange,
    began: Moment,
}

impl<'a> Execution<'a> {
    async fn start(call: &'a RegionCall, request: Request, is_stream: bool) -> Result<Self, Stop> {
        let Request { tp, data, ranges, start_ts, paging_size, .. } = request;
        check_count(ranges.len())?;
        let rest = coprocessor::KeyRange {
            start: ranges.first().map(|it| it.start.clone()).unwrap_or_default(),
            end: ranges.last().map(|it| it.end.clone()).unwrap_or_default(),
        };
        let ranges =
            ranges.into_iter().filter_map(|it| call.range(it.start, it.end, false).transpose());
        let ranges = ranges.collect::<Result<VecDeque<_>, _>>()?;
        // All pages must come from one snapshot.
        let ts = match Timestamp(start_ts) {
            Timestamp::MAX => call.service().timestamp(&call.options).await?,
            ts => ts,
        };
        let environment = Environment {
            read_ts: ts,
            max_bytes: max_result_bytes(call),
            page_rows: if is_stream {
                Some(STREAM_MESSAGE_ROWS)
            } else {
                Some(paging_size as usize).filter(|it| *it > 0)
            },
            is_stream,
        };
        let began = call.shared().env().now();
        let memory = call.options.memory.sibling();
        let compile = move || {
            let task = Task::new(tp, data, environment)?;
            let work = Work {
                task,
                unseen: VecDeque::new(),
                position: Bytes::new(),
                seen: ScanDetail::default(),
                memory,
            };
            work.reserve(0)?;
            Ok::<_, Stop>(work)
        };
        let work = call.service().run_pushed_down(0, &call.options, compile).await??;
        let reader = Reader::new(ranges, ts, &work.task);
        Ok(Self { call, reader, work: Some(work), rest, began })
    }

    /// Starts a request, and runs it until its first response.
    async fn first(
        call: &'a RegionCall,
        request: Request,
        is_stream: bool,
    ) -> Result<(Self, Ready), Stop> {
        let lanes = Lanes::of(call);
        let mut short = Place::wait_for(&lanes.short, call).await?;
        let mut execution = Self::start(call, request.clone(), is_stream).await?;
        for _ in 0..SHORT_STEPS {
            match execution.step(&mut short).await? {
                Some(ready) => return Ok((execution, ready)),
                None if execution.work.as_ref().is_some_and(Work::is_cheap) => {}
                None => break,
            }
        }
        drop(short);
        let mut long = match Place::if_free(&lanes.long) {
            Some(place) => place,
            None => {
                drop(execution);
                call.options.memory.hold(0);
                let place = Place::wait_for(&lanes.long, call).await?;
                execution = Self::start(call, request, is_stream).await?;
                place
            }
        };
        let ready = execution.next(&mut long).await?;
        Ok((execution, ready))
    }

    async fn next(&mut self, place: &mut Place<'_>) -> Result<Ready, Stop> {
        loop {
            if let Some(ready) = self.step(place).await? {
                return Ok(ready);
            }
        }
    }

    async fn step(&mut self, place: &mut Place<'_>) -> Result<Option<Ready>, Stop> {
        let (mut work, mut scanned_bytes) =
            (self.work.take().expect("invariant: no step has failed"), 0);
        if work.unseen.is_empty() {
            let pairs = place.during(self.call, self.reader.read(self.call)).await?;
            (scanned_bytes, work.unseen) = (bytes_of(&pairs) as u64, pairs.into());
        }
        let (has_read_all, took) =
            (self.reader.has_read_all(), self.call.shared().env().now().since(self.began));
        let step = move || work.step(has_read_all, took).map(|ready| (work, ready));
        let (work, ready) =
            self.call.service().run_pushed_down(scanned_bytes, &self.call.options, step).await??;
        let position = &self.work.insert(work).position.clone();
        Ok(ready.map(|(response, is_last)| {
            let range = if is_last { self.rest.clone() } else { self.cover(position) };
            (Response { range: Some(range), ..response }, is_last)
        }))
    }

    /// Takes the keys up to and including `position` out of `rest`.
    fn cover(&mut self, position: &Bytes) -> coprocessor::KeyRange {
        let mut covered = self.rest.clone();
        if self.reader.is_reverse {
            (covered.start, self.rest.end) = (position.clone(), position.clone());
        } else {
            (covered.end, self.rest.start) = (successor(position), successor(position));
        }
        covered
    }
}

pub(super) async fn unary(call: &RegionCall, request: Request) -> Result<Response, ServiceError> {
    match Execution::first(call, request, false).await {
        // A range tells the client to ask for the rest.
        Ok((_, (response, is_last))) => {
            Ok(Response { range: response.range.clone().filter(|_| !is_last), ..response })
        }
        Err(stop) => stop.into_result(),
    }
}

pub(super) async fn stream(exchange: &mut Exchange) -> Result<(), Status> {
    let (request, memory) = exchange.request::<Request>().await?;
    let call = exchange.client.begin(Some(memory));
    exchange.close_input();
    exchange.start_stream();
    let send_all_but_last = async |call: &RegionCall, request| {
        let last = async {
            let (mut execution, (mut response, mut is_last)) =
                Execution::first(call, request, true).await?;
            let lanes = Lanes::of(call);
            while !is_last && exchange.send(&response).await.is_ok() {
                drop(response);
                execution.work.as_ref().map(|it| it.reserve(0)).transpose()?;
                let mut long = Place::wait_for(&lanes.long, call).await?;
                (response, is_last) = execution.next(&mut long).await?;
            }
            Ok(response)
        };
        last.await.or_else(Stop::into_result)
    };
    let last: Response =
        run(call, request, send_all_but_last).await.or_else(Failure::into_response)?;
    exchange.send(&last).await
}
