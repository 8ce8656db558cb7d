//! Runs a query in rounds. Each round sends one task to each of the first few Regions that have
//! keys left, and merges the results.
//!
//! A task is an ordinary snapshot read that reports where it stopped. All tasks read at one timestamp,
//! and progress is kept as key ranges, so splits, merges and new leaders only change where the rest is sent.
mod core;
mod cost;

pub use cost::ScanCost;

use self::core::{Part, Parts};
use super::region_client::{Causes, Read, RegionClient, remaining_range};
use super::resolver::{LockResolver, ReadContext};
use super::{CallOptions, ServiceError};
use crate::client::access::Caller;
use crate::client::memory::{MemoryShare, SMALL};
use crate::runtime::env::Worker;
use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_coprocessor::{Merger, Plan, Profile, QueryError, Row};
use troupe_types::command::{QueryPage, QueryTask};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{Code, KeyRange, ReadCommand, ReadReply, RegionId, Timestamp, codec, to_millis};

/// The size of the rows that one call returns, unless a single row is larger.
const PAGE_BYTES: u64 = 1 << 20;
/// With two, one long sort does not hold up all other queries.
const MERGE_THREADS: usize = 2;
/// How long a round waits for Regions whose rows it does not need yet.
const READ_AHEAD_TIMEOUT: Duration = Duration::from_millis(500);
/// An estimate covers at most this many Regions, and is skipped if PD takes longer than this.
const ESTIMATE_REGIONS: u32 = 1000;
const ESTIMATE_TIMEOUT: Duration = Duration::from_millis(200);

/// A query in progress. It holds nothing on the Stores, so it can be dropped at any time.
pub struct Query {
    range: KeyRange,
    read_ts: Timestamp,
    plan: Bytes,
    max_cost: ScanCost,
    needs_estimate: bool,
    parts: Parts,
    /// Shared with the thread that merges. The query waits for that thread, so the lock is never contended.
    merger: Arc<Mutex<Merger>>,
    stats: Mutex<QueryStats>,
    /// Covers the merger and the outputs of tasks, but not the rows that have been returned.
    memory: Arc<MemoryShare>,
    _active: Arc<()>,
}

/// What a query has cost so far.
#[derive(Clone, Debug, Default)]
pub struct QueryStats {
    pub tasks: u64,
    pub regions: BTreeSet<RegionId>,
    /// Total size of the keys and values that the Stores have read.
    pub scanned_bytes: u64,
    /// Total size of the results that they have sent.
    pub received_bytes: u64,
    pub profile: Profile,
}

impl Query {
    /// Returns the range that the query reads.
    #[must_use]
    pub fn range(&self) -> &KeyRange {
        &self.range
    }

    /// Returns the timestamp of the snapshot.
    #[must_use]
    pub fn read_ts(&self) -> Timestamp {
        self.read_ts
    }

    /// Returns whether all rows have been returned.
    #[must_use]
    pub fn is_done(&self) -> bool {
        let merger = self.merger.lock();
        merger.is_complete() && !merger.has_rows()
    }

    /// Returns the number of rows that the merged tasks have scanned.
    #[must_use]
    pub fn scanned_rows(&self) -> u64 {
        self.merger.lock().profile().scanned_rows()
    }

    /// Returns what the query has cost so far.
    #[must_use]
    pub fn stats(&self) -> QueryStats {
        QueryStats { profile: self.merger.lock().profile().clone(), ..self.stats.lock().clone() }
    }

    /// Returns whether another round must run before rows are ready.
    fn needs_round(&self) -> bool {
        let merger = self.merger.lock();
        !merger.is_complete() && !merger.has_rows()
    }

    fn bytes(&self) -> u64 {
        self.merger.lock().bytes() + self.parts.output_bytes()
    }
}

/// What the tasks of a round need from their query.
#[derive(Clone, Copy)]
struct Shared<'a> {
    plan: &'a Bytes,
    stats: &'a Mutex<QueryStats>,
    memory: &'a Arc<MemoryShare>,
}

/// Runs the queries that this node has received.
pub(crate) struct Queries {
    client: Arc<RegionClient>,
    resolver: Arc<LockResolver>,
    /// Compiles, merges and sorts, which can take too long for a thread that serves other requests.
    worker: OnceLock<Arc<dyn Worker>>,
    /// Counts the queries in progress; each holds a clone.
    active: Arc<()>,
}

impl Queries {
    pub(super) fn new(client: &Arc<RegionClient>, resolver: &Arc<LockResolver>) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            resolver: resolver.clone(),
            worker: OnceLock::new(),
            active: Arc::default(),
        })
    }

    pub(super) async fn prepare(
        &self,
        range: KeyRange,
        plan: Plan,
        max_cost: ScanCost,
        context: ReadContext,
        options: &CallOptions,
    ) -> Result<Query, ServiceError> {
        let max_bytes = self.client.read_bytes;
        let compile = move || Ok((Merger::new(&plan, max_bytes)?, codec::encode(&plan)));
        let (merger, plan) = self.offload(options, compile).await?;
        Ok(Query {
            read_ts: context.ts(),
            parts: Parts::new(
                range.intersect(&KeyRange::txn_space()),
                context,
                merger.is_streaming(),
            ),
            range,
            plan: plan.into(),
            max_cost,
            needs_estimate: !merger.may_stop_early(),
            merger: Arc::new(Mutex::new(merger)),
            stats: Mutex::default(),
            memory: options.memory.dependent(),
            _active: self.active.clone(),
        })
    }

    pub(super) async fn next_rows(
        &self,
        query: &mut Query,
        options: &CallOptions,
    ) -> Result<Vec<Row>, ServiceError> {
        if query.needs_round() {
            self.pace(options).await?;
            self.run_tasks(query, options).await?;
            self.merge(query, options).await?;
            self.check_cost(query, options).await?;
        }
        let rows = query.merger.lock().take(PAGE_BYTES);
        query.memory.hold(query.bytes());
        Ok(rows)
    }

    /// Stops a query that has scanned too much, or is going to. One that ends in its first round never asks PD.
    async fn check_cost(
        &self,
        query: &mut Query,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        if query.merger.lock().is_complete() {
            return Ok(());
        }
        if std::mem::take(&mut query.needs_estimate) {
            let request =
                PdRequest::Regions { range: query.range.clone(), limit: ESTIMATE_REGIONS };
            let deadline = self.client.with_timeout(ESTIMATE_TIMEOUT, options).deadline;
            if let Ok(PdReply::Routes(routes)) = self.client.call_pd(request, deadline).await {
                ScanCost::estimate(&query.range, &routes)
                    .check(query.max_cost, "would scan an estimated")?;
            }
        }
        let rows = query.scanned_rows();
        ScanCost { rows, bytes: query.stats.lock().scanned_bytes }
            .check(query.max_cost, "has scanned")
    }

    /// Waits until the user is within its limit on bytes, which includes those that its queries scan.
    async fn pace(&self, options: &CallOptions) -> Result<(), ServiceError> {
        let Caller::User(account) = &options.caller else { return Ok(()) };
        let (now, env) = (self.client.now(), &self.client.env);
        let pause = account.pause(now);
        if pause.is_zero() {
            return Ok(());
        }
        let permit = account.start_pause().ok().filter(|_| now.after(pause) < options.deadline);
        if permit.is_none() {
            let detail =
                "the query scans more bytes than the user's limit allows before the timeout";
            let retry_after_ms = Some(to_millis(pause));
            return Err(ServiceError {
                retry_after_ms,
                ..ServiceError::new(Code::RateLimited, detail)
            });
        }
        env.spawner.sleep(pause).await;
        Ok(())
    }

    async fn run_tasks(
        &self,
        query: &mut Query,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.split_by_region(&mut query.parts, options).await;
        let held = query.bytes();
        let Query { parts, plan, stats, memory, .. } = query;
        let is_streaming = parts.is_streaming;
        // Otherwise a few dozen queries would reserve all the memory that other requests need.
        let fair_bytes = self.client.read_bytes / (Arc::strong_count(&self.active) as u64 - 1);
        let Some((first, others)) = parts.begin_round(fair_bytes) else { return Ok(()) };
        let bytes = held + first.allowance_bytes;
        // A request that has collected rows must not wait, because others may be waiting for that memory.
        let reserved = match options.memory.bytes() {
            ..=SMALL => memory.wait_for(bytes, &self.client.env, options.deadline).await,
            _ => memory.grow(bytes),
        };
        reserved.map_err(|full| ServiceError::new(Code::ServerBusy, full))?;
        let shared = Shared { plan, stats, memory };
        let others = others
            .into_iter()
            .take_while(|part| memory.try_grow(memory.bytes() + part.allowance_bytes));
        let run_other = async |part: &mut Part| {
            if !is_streaming {
                return self.run_task(part, shared, options).await;
            }
            // The query may reach its limit before this part, so an error or delay here must not fail or stall it.
            let options = &self.for_reading_ahead(options);
            part.is_deferred = self.run_task(part, shared, options).await.is_err();
            Ok(())
        };
        try_join(self.run_task(first, shared, options), try_join_all(others.map(run_other)))
            .await?;
        Ok(())
    }

    fn for_reading_ahead(&self, options: &CallOptions) -> CallOptions {
        let half = options.deadline.since(self.client.now()) / 2;
        self.client.with_timeout(READ_AHEAD_TIMEOUT.min(half), options)
    }

    /// Gives each of the first Regions a part of its own, as far as their routes are known in time.
    async fn split_by_region(&self, parts: &mut Parts, options: &CallOptions) {
        let (mut position, options) = (0, &self.for_reading_ahead(options));
        while let Some(part) = parts.get(position) {
            if let Some(rest) = &part.rest {
                let route =
                    self.client.route_or_wait(&rest.start, options, &mut Causes::default()).await;
                let Ok(route) = route else { return };
                parts.split(position, &route.region.range.end);
            }
            position += 1;
        }
    }

    /// Runs a task for the start of `part`. After an error, the part is still valid.
    async fn run_task(
        &self,
        part: &mut Part,
        Shared { plan, stats, memory }: Shared<'_>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let (mut causes, waits) = (Causes::default(), part.context.waits());
        while let Some(whole) = part.rest.clone() {
            if let Some(lock) = part.lock.take() {
                // Most locks are resolved at once. Only one that is not counts the query as waiting.
                let waiting = (part.context.waits() > waits).then(|| memory.wait_for_lock());
                let _waiting = waiting
                    .transpose()
                    .map_err(|full| ServiceError::new(Code::ServerBusy, full))?;
                self.resolver.unblock_read(&[*lock], &mut part.context, options).await?;
            }
            let route = self.client.route_or_wait(&whole.start, options, &mut causes).await?;
            let Some(range) = whole.intersect(&route.region.range) else { continue };
            let (view, max_bytes) = (part.context.view(), part.allowance_bytes);
            let task = QueryTask { range: range.clone(), view, plan: plan.clone(), max_bytes };
            let command = ReadCommand::Query(Box::new(task));
            match self.client.read(&range.start, &command, options, &mut causes).await? {
                // Without progress the round goes on, so that its deadline ends the wait for the lock.
                Read::Reply(ReadReply::Query(page), _)
                    if page.lock.as_ref().is_some_and(|lock| lock.key == range.start) =>
                {
                    part.lock = page.lock;
                }
                Read::Reply(ReadReply::Query(mut page), by) => {
                    self.record_cost(&page, by.region, stats, options);
                    let rest = remaining_range(&whole, &range, page.rest.take(), false);
                    part.record(*page, rest);
                    break;
                }
                Read::Reply(ReadReply::TooLong(bytes), _) if bytes > self.client.read_bytes => {
                    return Err(QueryError::out_of_memory(self.client.read_bytes).into());
                }
                // The next round reserves the memory.
                Read::Reply(ReadReply::TooLong(bytes), _) => {
                    part.allowance_bytes = bytes;
                    break;
                }
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) => part.lock = Some(lock),
                Read::Moved => {}
            }
        }
        Ok(())
    }

    fn record_cost(
        &self,
        page: &QueryPage,
        region: RegionId,
        stats: &Mutex<QueryStats>,
        options: &CallOptions,
    ) {
        if let Caller::User(account) = &options.caller {
            account.charge_bytes(page.scanned_bytes, self.client.now());
        }
        let mut stats = stats.lock();
        stats.tasks += 1;
        stats.regions.insert(region);
        stats.scanned_bytes += page.scanned_bytes;
        stats.received_bytes += page.output.len() as u64;
    }

    async fn merge(&self, query: &mut Query, options: &CallOptions) -> Result<(), ServiceError> {
        let outputs = query.parts.end_round();
        let (is_last, merger, clock) =
            (query.parts.is_empty(), query.merger.clone(), self.client.env.clock.clone());
        let memory = query.memory.clone();
        let merge = move || {
            // The job keeps its data even if the client has gone.
            let _memory = memory;
            let (mut merger, clock) = (merger.lock(), || clock.now());
            outputs.iter().try_for_each(|output| merger.add(output, &clock))?;
            if is_last {
                merger.finish(&clock);
            }
            Ok(())
        };
        self.offload(options, merge).await?;
        query.memory.hold(query.bytes());
        Ok(())
    }

    async fn offload<T: Send + 'static>(
        &self,
        options: &CallOptions,
        work: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let env = &self.client.env;
        let worker =
            self.worker.get_or_init(|| env.spawner.background_worker("merge", MERGE_THREADS));
        let (reply, result) = oneshot::channel();
        worker.run(Box::new(move || {
            if !reply.is_closed() {
                let _ = reply.send(work());
            }
        }));
        match env.within(options.deadline, result).await {
            Some(Ok(result)) => Ok(result?),
            Some(Err(_)) => {
                Err(ServiceError::new(Code::Internal, "the thread that merges queries crashed"))
            }
            None => Err(ServiceError::new(
                Code::DeadlineExceeded,
                "the deadline passed before the query was complete",
            )),
        }
    }
}
