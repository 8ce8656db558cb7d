//! Drives one request for one Region. Between the steps of its [`Work`], the request waits here for
//! a place in a lane, for memory and for locks, so that it never waits on a worker.
use super::lanes::{Lanes, Place};
use super::work::{Lookup, Progress, Work};
use super::{DAG, Stop, busy};
use crate::proto::coprocessor::{self, Request, Response};
use crate::tikv::context::{RegionCall, target_of};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::memory::MemoryShare;
use troupe_tidb::{Environment, Task, is_single_row};
use troupe_types::key::{PREFIX_LEN, successor};
use troupe_types::{Footprint, KeyRange, Moment};

const STREAM_MESSAGE_ROWS: usize = 1024;
/// The result of a user with limits may take this part of `limits.in-flight-bytes`. With its copy
/// and a batch, it then fits in the user's quarter.
const LIMITED_USER_DIVISOR: usize = 10;

/// A request in progress, after a step.
pub(super) struct Execution<'a> {
    call: &'a RegionCall,
    work: Work,
    progress: Progress,
    /// Separate from the call's share, which may not wait for a lock once it is large.
    memory: Arc<MemoryShare>,
    /// The keys that no response has covered yet, as the client knows them.
    rest: coprocessor::KeyRange,
}

/// Returns the Region's part of each range.
pub(super) fn stored_ranges(
    call: &RegionCall,
    request: &Request,
) -> Result<Vec<KeyRange>, ServiceError> {
    // TiDB puts a constant of any length into a bound. Bytes beyond the longest key change nothing.
    let longest = PREFIX_LEN + call.shared().parts.config.limits.key.as_usize() + 1;
    let cut = |bound: &Bytes| bound.slice(..bound.len().min(longest));
    let mut ranges = Vec::with_capacity(request.ranges.len());
    for range in &request.ranges {
        let Some(mut range) = call.range(cut(&range.start), cut(&range.end), false)? else {
            continue;
        };
        // TiDB sends thousands of these after it has read an index, and a single key needs no scan.
        if is_single_row(&range.start, &range.end) {
            range.end = successor(&range.start);
        }
        ranges.push(range);
    }
    Ok(ranges)
}

/// Runs a step of the work that `prepare` returns, and waits until its memory is accounted for.
async fn run_step(
    call: &RegionCall,
    memory: &Arc<MemoryShare>,
    prepare: impl FnOnce() -> Result<Work, Stop> + Send + 'static,
) -> Result<(Work, Progress), Stop> {
    let (held, env, options) = (memory.clone(), call.shared().env(), &call.options);
    let step = move || {
        // The job keeps its data even if the client has gone.
        let (_held, mut work) = (held, prepare()?);
        let progress = work.step();
        Ok::<_, Stop>((work, progress))
    };
    let (work, progress) = call.service().run_pushed_down(0, options, step).await??;
    options.caller.charge_bytes(work.scanned_bytes as u64, env.now());
    let progress = progress?;
    memory.wait_for(work.bytes(&progress), env, options.deadline).await.map_err(busy)?;
    Ok((work, progress))
}

impl<'a> Execution<'a> {
    /// Starts a request, and runs it until it has a response.
    pub(super) async fn run(
        call: &'a RegionCall,
        request: &Request,
        is_stream: bool,
    ) -> Result<Self, Stop> {
        let (lanes, arrived) = (Lanes::of(call), call.shared().env().now());
        let mut short = Place::wait_for(&lanes.short, call).await?;
        let mut this = Self::start(call, request, is_stream, arrived, &mut short).await?;
        while this.is_paused() && this.work.is_short() {
            this = this.step(&mut short).await?;
        }
        if !this.is_paused() {
            return Ok(this);
        }
        drop(short);
        if let Some(mut long) = Place::if_free(&lanes.long) {
            return this.finish_page(&mut long).await;
        }
        drop(this);
        let mut long = Place::wait_for(&lanes.long, call).await?;
        let this = Self::start(call, request, is_stream, arrived, &mut long).await?;
        this.finish_page(&mut long).await
    }

    /// Takes a snapshot, compiles the request and runs its first step. That completes most requests.
    async fn start(
        call: &'a RegionCall,
        request: &Request,
        is_stream: bool,
        arrived: Moment,
        place: &mut Place<'_>,
    ) -> Result<Self, Stop> {
        let (ranges, memory) = (stored_ranges(call, request)?, call.options.memory.sibling());
        let range_bytes = ranges.footprint() as usize;
        let open = Box::pin(call.open_scan(ranges, request.start_ts));
        let scan = place.during(call, &memory, open).await?;
        let budget = call.shared().parts.config.limits.in_flight_bytes.as_usize();
        let page_rows = if is_stream { STREAM_MESSAGE_ROWS } else { request.paging_size as usize };
        let environment = Environment {
            read_ts: scan.ts(),
            max_bytes: memory
                .allow_unpaged()
                .map_or(budget / LIMITED_USER_DIVISOR, |it| it as usize),
            page_rows: Some(page_rows).filter(|it| *it > 0),
            is_stream,
        };
        let (kind, plan, seed) = (request.tp, request.data.clone(), call.service().random());
        let (prefix, clock) = (call.view().stored(Bytes::new()), call.shared().env().clock.clone());
        // The client files a result under its own timestamp, so that must be the one of the scan.
        let may_cache = kind == DAG && !is_stream && request.start_ts == scan.ts().get();
        let cached =
            (request.is_cache_enabled && may_cache).then_some(request.cache_if_match_version);
        let region = target_of(&call.context).region;
        let compile = move || {
            let version = cached.and_then(|_| scan.version(region));
            if let Some(version) = version.filter(|_| version == cached) {
                return Err(Stop::Cached(version));
            }
            let mut task = Task::new(kind, plan, environment)?;
            task.set_clock_and_seed(Duration::from_millis(clock.unix().get()), seed);
            let mut work = Work::new(task, scan, prefix.len(), clock, arrived);
            (work.version, work.range_bytes) = (version, range_bytes);
            Ok(work)
        };
        let (work, progress) = run_step(call, &memory, compile).await?;
        let rest = coprocessor::KeyRange {
            start: request.ranges.first().map(|it| it.start.clone()).unwrap_or_default(),
            end: request.ranges.last().map(|it| it.end.clone()).unwrap_or_default(),
        };
        Ok(Self { call, work, progress, memory, rest })
    }

    fn is_paused(&self) -> bool {
        matches!(self.progress, Progress::Paused)
    }

    async fn step(self, place: &mut Place<'_>) -> Result<Self, Stop> {
        let Self { call, mut work, memory, rest, .. } = self;
        if let Some(Lookup::Wanted(keys)) = &work.lookup {
            let keys = keys.iter().filter_map(|key| call.key(Bytes::copy_from_slice(key)).ok());
            let ranges = keys.map(|key| KeyRange::new(key.clone(), successor(&key))).collect();
            let open = Box::pin(call.open_scan(ranges, work.task.read_ts().get()));
            let rows = place.during(call, &memory, open).await?.start(false, false);
            work.lookup = Some(Lookup::Reading(rows.into()));
        } else if work.is_blocked() {
            let unblock = Box::pin(call.service().unblock_local_scan(work.scan, &call.options));
            work.scan = place.during(call, &memory, unblock).await?;
        }
        let (work, progress) = run_step(call, &memory, move || Ok(work)).await?;
        Ok(Self { call, work, progress, memory, rest })
    }

    async fn finish_page(mut self, place: &mut Place<'_>) -> Result<Self, Stop> {
        while self.is_paused() {
            self = self.step(place).await?;
        }
        Ok(self)
    }

    /// Runs until the next response of a stream.
    pub(super) async fn resume(self) -> Result<Self, Stop> {
        let lanes = Lanes::of(self.call);
        let mut long = Place::wait_for(&lanes.long, self.call).await?;
        self.finish_page(&mut long).await
    }

    /// Returns the response with the keys that it covers, and the execution if more responses follow.
    pub(super) fn respond(mut self) -> (Response, Option<Self>) {
        let mut covered = self.rest.clone();
        let response = match std::mem::replace(&mut self.progress, Progress::Paused) {
            Progress::Done(last) => return (Response { range: Some(covered), ..last }, None),
            Progress::Page(response) => response,
            Progress::Paused => unreachable!("`run` and `resume` return with a response"),
        };
        let position = Bytes::copy_from_slice(self.work.position());
        if self.work.is_reverse() {
            (covered.start, self.rest.end) = (position.clone(), position);
        } else {
            (covered.end, self.rest.start) = (successor(&position), successor(&position));
        }
        // A new share passes on the turn, which must not wait for a slow client.
        self.memory = self.memory.sibling();
        self.memory.allow_unpaged();
        self.memory.hold(self.work.bytes(&self.progress));
        (Response { range: Some(covered), ..response }, Some(self))
    }
}
