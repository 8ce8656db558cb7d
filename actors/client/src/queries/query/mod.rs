//! Runs a query in rounds. Each round sends one task to each of the first few Regions that have
//! keys left, and merges the results.
//!
//! A task is an ordinary snapshot read that reports where it stopped. All tasks read at one timestamp,
//! and progress is kept as key ranges, so splits, merges and new leaders only change where the rest is sent.
//!
//! With an index, the query alternates between reading some entries and running rounds for their documents.
mod core;
mod cost;
mod index;
mod size;
mod tasks;

pub use cost::ScanCost;

use self::core::Parts;
use self::index::Indexes;
use self::size::Sizes;
use crate::access::Caller;
use crate::memory::MemoryShare;
use crate::offload::{FairOffload, Offload};
use crate::queries::indexes::CatalogCache;
use crate::queries::modules::Modules;
use crate::routing::RegionClient;
use crate::transactions::reader::SnapshotReader;
use crate::transactions::resolver::LockResolver;
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use troupe_coprocessor::index::IndexScan;
use troupe_coprocessor::wasm::Digest;
use troupe_coprocessor::{
    Bookmark, Merger, ModulesByName, Notice, Page, Pager, Plan, Profile, QueryError, Row,
};
use troupe_runtime::env::Priority;
use troupe_types::pd::{PdReply, PdRequest, RegionRoute};
use troupe_types::report::query::QueryReport;
use troupe_types::{Code, KeyRange, RegionId, Timestamp, codec, to_millis};

/// The size of the rows that one call returns, unless a single row is larger.
const PAGE_BYTES: u64 = 1 << 20;
/// With two, one long sort does not hold up all other queries.
const MERGE_THREADS: usize = 2;
/// There is one for each core, but on a small machine, a slow step must not hold up all others.
const MIN_PUSH_DOWN_THREADS: usize = 4;
/// An estimate covers at most this many Regions, and is skipped if PD takes longer than this.
const ESTIMATE_REGIONS: u32 = 1000;
const ESTIMATE_TIMEOUT: Duration = Duration::from_millis(200);

/// A query in progress. It holds nothing on the Stores, so it can be dropped at any time.
pub struct Query {
    range: KeyRange,
    read_ts: Timestamp,
    plan: Bytes,
    modules: ModulesByName,
    indexes: Indexes,
    pager: Option<Pager>,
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
    /// The name of the index in use.
    pub index: Option<String>,
    pub modules: BTreeMap<String, Digest>,
    pub tasks: u64,
    pub cached_tasks: u64,
    /// See [`troupe_types::command::QueryPage::skipped_rows`].
    pub skipped_rows: u64,
    pub regions: BTreeSet<RegionId>,
    /// Total size of the keys and values that the Stores have read.
    pub scanned_bytes: u64,
    /// Total size of the results that they have sent.
    pub received_bytes: u64,
    pub profile: Profile,
}

impl From<QueryStats> for QueryReport {
    fn from(stats: QueryStats) -> Self {
        let modules = stats.modules.into_iter().map(|(name, digest)| (name, digest.to_string()));
        Self {
            index: stats.index,
            modules: modules.collect(),
            tasks: stats.tasks,
            cached_tasks: stats.cached_tasks,
            regions: stats.regions.len() as u64,
            scanned_bytes: stats.scanned_bytes,
            received_bytes: stats.received_bytes,
            profile: stats.profile,
        }
    }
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

    /// Returns where the page after the rows so far starts, if the query is for a page and more may follow.
    #[must_use]
    pub fn next_page(&self) -> Option<&Bookmark> {
        self.pager.as_ref()?.next(self.is_done())
    }

    /// Returns the notices about the rows that have been read so far.
    #[must_use]
    pub fn notices(&self) -> Vec<Notice> {
        self.merger.lock().notices()
    }

    /// Returns the number of rows that the merged tasks have scanned.
    #[must_use]
    pub fn scanned_rows(&self) -> u64 {
        self.merger.lock().profile().scanned_rows()
    }

    /// Returns what the query has cost so far.
    #[must_use]
    pub fn stats(&self) -> QueryStats {
        let mut stats = self.stats.lock().clone();
        stats.index = self.indexes.current.as_ref().map(|it| it.index.definition.name.clone());
        stats.profile.merge(self.merger.lock().profile().clone());
        stats
    }

    /// Returns the range without the keys of earlier pages.
    fn rest(&self) -> &KeyRange {
        self.pager.as_ref().map_or(&self.range, Pager::rest)
    }

    fn is_complete(&self) -> bool {
        self.merger.lock().is_complete()
    }

    /// Returns whether another round must run before rows are ready.
    fn needs_round(&self) -> bool {
        let merger = self.merger.lock();
        !merger.is_complete() && !merger.has_rows()
    }

    fn bytes(&self) -> u64 {
        self.merger.lock().bytes() + self.parts.bytes() + self.indexes.bytes()
    }
}

/// Runs the queries that this node has received.
pub(crate) struct Queries {
    client: Arc<RegionClient>,
    resolver: Arc<LockResolver>,
    reader: Arc<SnapshotReader>,
    catalog: Arc<CatalogCache>,
    modules: Arc<Modules>,
    sizes: Sizes,
    /// Compiles, merges and sorts.
    merge_threads: Offload,
    /// The same for queries that call modules, which thus delay only each other.
    module_threads: Offload,
    /// The same for modules that have recently trapped.
    penalty_threads: Offload,
    /// For TiDB's requests.
    pub(crate) push_down_threads: FairOffload,
    /// Counts the queries in progress; each holds a clone.
    active: Arc<()>,
}

impl Queries {
    pub(crate) fn new(
        client: &Arc<RegionClient>,
        resolver: &Arc<LockResolver>,
        reader: &Arc<SnapshotReader>,
        catalog: &Arc<CatalogCache>,
        modules: &Arc<Modules>,
    ) -> Arc<Self> {
        let threads = client.env.spawner.cores().max(MIN_PUSH_DOWN_THREADS);
        Arc::new(Self {
            client: client.clone(),
            resolver: resolver.clone(),
            reader: reader.clone(),
            catalog: catalog.clone(),
            modules: modules.clone(),
            sizes: Sizes::default(),
            merge_threads: Offload::new(Priority::Low, "merge", MERGE_THREADS),
            module_threads: Offload::new(Priority::Low, "merge-wasm", MERGE_THREADS),
            penalty_threads: Offload::new(Priority::Idle, "merge-penalty", MERGE_THREADS),
            push_down_threads: FairOffload::new(Priority::Low, "push-down", threads),
            active: Arc::default(),
        })
    }

    pub(crate) async fn prepare(
        &self,
        range: KeyRange,
        mut plan: Plan,
        page: Option<Page>,
        max_cost: ScanCost,
        read_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Query, ServiceError> {
        let mut modules = ModulesByName::new();
        for name in plan.module_names()? {
            modules.insert(name.to_owned(), self.modules.load(name, read_ts, options).await?);
        }
        plan.modules =
            modules.iter().map(|(name, module)| (name.clone(), module.digest())).collect();
        let stats = QueryStats { modules: plan.modules.clone(), ..QueryStats::default() };
        let indexes = self.readable_indexes(&plan.index, &range, read_ts, options).await?;
        let (keys, called, max_bytes) = (range.clone(), modules.clone(), self.client.read_bytes);
        let compile = move || {
            let pager = page.map(|page| Pager::new(&mut plan, &keys, page)).transpose()?;
            let mut scans = IndexScan::choose(&mut plan, &keys, &indexes)?;
            let mut merger = Merger::new(&plan, called, max_bytes)?;
            let encoded = match &pager {
                Some(pager) => pager.seek(&plan, &mut merger, &mut scans),
                None => codec::encode(&plan),
            };
            Ok((pager, scans, merger, encoded))
        };
        let (pager, scans, merger, plan) = self.offload(&modules, options, compile).await?;
        Ok(Query {
            range,
            read_ts,
            plan: plan.into(),
            modules,
            indexes: Indexes::new(scans),
            pager,
            max_cost,
            needs_estimate: false,
            parts: Parts::new(merger.is_streaming()),
            merger: Arc::new(Mutex::new(merger)),
            stats: Mutex::new(stats),
            memory: options.memory.dependent(),
            _active: self.active.clone(),
        })
    }

    pub(crate) async fn next_rows(
        &self,
        query: &mut Query,
        options: &CallOptions,
    ) -> Result<Vec<Row>, ServiceError> {
        if query.needs_round() {
            self.pace(options).await?;
            if query.parts.is_empty() {
                self.add_parts(query, options).await?;
            }
            self.run_tasks(query, options).await?;
            self.merge(query, options).await.or_else(|error| query.start_over_in_order(error))?;
            self.check_cost(query, options).await?;
        }
        let mut rows = query.merger.lock().take(PAGE_BYTES);
        if let Some(pager) = &mut query.pager {
            pager.trim(&mut rows);
        }
        query.memory.hold(query.bytes());
        Ok(rows)
    }

    /// Stops a query that has scanned too much, or is going to. One that ends in its first round never asks PD.
    async fn check_cost(
        &self,
        query: &mut Query,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        if query.is_complete() {
            return Ok(());
        }
        if std::mem::take(&mut query.needs_estimate) {
            let routes = self.routes(query.range.clone(), options).await;
            ScanCost::estimate(&query.range, &routes)
                .check(query.max_cost, "would scan an estimated")?;
        }
        let stats = query.stats.lock();
        ScanCost { rows: query.scanned_rows() + stats.skipped_rows, bytes: stats.scanned_bytes }
            .check(query.max_cost, "has scanned")
    }

    /// Returns the first Regions of `range` with their sizes, or none if PD is slow.
    async fn routes(&self, range: KeyRange, options: &CallOptions) -> Vec<RegionRoute> {
        let request = PdRequest::Regions { range, limit: ESTIMATE_REGIONS };
        let deadline = self.client.with_timeout(ESTIMATE_TIMEOUT, options).deadline;
        match self.client.call_pd(request, deadline).await {
            Ok(PdReply::Routes(routes)) => routes,
            Ok(_) | Err(_) => Vec::new(),
        }
    }

    /// Waits until the user is within its limit on bytes, which includes those that its queries scan.
    pub(crate) async fn pace(&self, options: &CallOptions) -> Result<(), ServiceError> {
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

    async fn merge(&self, query: &mut Query, options: &CallOptions) -> Result<(), ServiceError> {
        let outputs = query.parts.end_round();
        let (is_last, position) = match &query.indexes.current {
            _ if !query.parts.is_empty() => (false, None),
            Some(scan) => (scan.ranges.is_empty(), scan.position.clone()),
            None => (true, None),
        };
        let (merger, memory, clock) =
            (query.merger.clone(), query.memory.clone(), self.client.env.clock.clone());
        let merge = move || {
            // The job keeps its data even if the client has gone.
            let _memory = memory;
            let (mut merger, clock) = (merger.lock(), || clock.now());
            outputs.iter().try_for_each(|output| merger.add(output, &clock))?;
            match position {
                _ if is_last => merger.finish(&clock),
                Some(position) => merger.finish_before(&position, &clock),
                None => Ok(()),
            }
        };
        self.offload(&query.modules, options, merge).await?;
        query.memory.hold(query.bytes());
        Ok(())
    }

    async fn offload<T: Send + 'static>(
        &self,
        modules: &ModulesByName,
        options: &CallOptions,
        work: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let threads = if modules.is_empty() {
            &self.merge_threads
        } else if modules.values().any(|it| it.serve_penalty()) {
            &self.penalty_threads
        } else {
            &self.module_threads
        };
        Ok(threads.run(&self.client.env, options.deadline, work).await??)
    }
}
