//! Runs a plan over the start of a range, until it reaches a limit or a lock. The gateway sends
//! another task for the rest, so a long query holds no thread or snapshot for long.
pub use crate::cache::DataVersion;

use crate::cache::{Cache, CacheKey, Entry};
use crate::columns::PackedBatch;
use crate::error::{Fault, QueryError};
use crate::expr::Columns;
use crate::notice::Observations;
use crate::page::{Window, append};
use crate::partial::TaskOutput;
use crate::plan::Plan;
use crate::profile::{Clock, Executor, Profile, Stopwatch};
use crate::program::{Decoded, Program};
use crate::user_code::ModulesByName;
use crate::wasm::ModuleCache;
use bytes::Bytes;
use std::time::Duration;
use troupe_storage::StorageError;
use troupe_storage::engine::KvSnapshot;
use troupe_storage::mvcc::batch::{BATCH_ROWS, Batch, RowRef};
use troupe_types::command::{QueryPage, QueryTask};
use troupe_types::txn::LockInfo;
use troupe_types::{Key, KeyRange, Moment, ReadReply, Timestamp, codec};

/// A batch that fails or returns too much is retried in this many parts.
const RETRY_PARTS: usize = 8;
/// A task stops after this long, so that the tasks of other queries get their turn.
const TIME_SLICE: Duration = Duration::from_millis(50);
/// Bounds a task even if the clock stands still, as it does in the simulator.
const MAX_SCANS: usize = 64;
/// A result is cached only if it is this many times smaller than the rows that were read for it.
const CACHE_RATIO: u64 = 2;
pub(crate) const RESULT_CACHE_BYTES: usize = 16 << 20;
const COLUMN_CACHE_BYTES: usize = 64 << 20;

/// Executes the tasks of one Store.
pub struct Coprocessor {
    modules: ModuleCache,
    results: Cache<QueryPage>,
    columns: Cache<PackedBatch>,
}

impl Default for Coprocessor {
    fn default() -> Self {
        Self {
            modules: ModuleCache::default(),
            results: Cache::new(RESULT_CACHE_BYTES),
            columns: Cache::new(COLUMN_CACHE_BYTES),
        }
    }
}

impl Coprocessor {
    /// Frees the cached results and columns. Compiled modules stay, because running queries need them.
    pub fn clear_caches(&self) {
        self.results.clear();
        self.columns.clear();
    }

    /// Executes `task`, using the caches if the `version` of `snapshot` is known. Returns [`ReadReply::Query`],
    /// [`ReadReply::ModuleMissing`], or [`ReadReply::TooLong`] if the result for the first row does not fit.
    pub fn run(
        &self,
        snapshot: &dyn KvSnapshot,
        version: Option<DataVersion>,
        task: &QueryTask,
        clock: &dyn Fn() -> Moment,
    ) -> Result<ReadReply, StorageError> {
        let plan = decode_plan(&task.plan).map_err(|_| QueryError::malformed("the plan"));
        let is_cacheable =
            task.keys.is_none() && plan.as_ref().is_ok_and(|(it, _)| !it.skips_cache);
        let version = version.filter(|_| is_cacheable);
        let key = version.map(|version| CacheKey {
            version,
            range: task.range.clone(),
            plan: task.plan.clone(),
        });
        if let Some(cached) = key.as_ref().and_then(|key| self.results.get(key, task.view.ts))
            && cached.value.memory_bytes <= task.max_bytes
        {
            return Ok(ReadReply::Query(Box::new(cached.value.clone())));
        }
        // A scan would evict the blocks that other requests need.
        let uncached = snapshot.uncached().filter(|_| task.keys.is_none());
        let mut runner = TaskRunner::new(task, clock);
        match plan.and_then(|(plan, window)| self.compile(&plan, window, task)) {
            Ok(Some(program)) => {
                let uses_columns = program.reads_only_fields() && !task.calls_modules;
                runner.columns = version.filter(|_| uses_columns).map(|it| (&self.columns, it));
                runner.run(uncached.as_deref().unwrap_or(snapshot), &program)?;
            }
            Ok(None) => return Ok(ReadReply::ModuleMissing),
            Err(error) => runner.output.failure = Some(error),
        }
        if let Some(bytes) =
            runner.rejected_bytes.filter(|_| runner.rest.as_ref() == Some(&task.range))
        {
            return Ok(ReadReply::TooLong(bytes));
        }
        let page = runner.page();
        let is_small = page.output.len() as u64 * CACHE_RATIO <= page.scanned_bytes;
        if let Some(key) = key.filter(|_| is_small && !page.has_failed) {
            self.results.insert(key, runner.into_cache_entry());
        }
        Ok(ReadReply::Query(Box::new(page)))
    }

    /// Returns whether a module of `task` [serves a penalty](crate::wasm::Module::serve_penalty).
    pub fn serve_penalty(&self, task: &QueryTask) -> bool {
        // A thread with the lowest priority must not hold the compiler's lock. `run` reports any error.
        task.code.iter().for_each(|code| drop(self.modules.compile(code)));
        codec::decode::<Plan>(&task.plan).is_ok_and(|plan| {
            plan.modules.values().filter_map(|it| self.modules.get(it)).any(|it| it.serve_penalty())
        })
    }

    /// Returns `None` if a module is neither in the task nor in the cache.
    fn compile(
        &self,
        plan: &Plan,
        window: Option<Window>,
        task: &QueryTask,
    ) -> Result<Option<Program>, QueryError> {
        let sent = task.code.iter().map(|code| self.modules.compile(code));
        let sent: Vec<_> = sent.collect::<Result<_, _>>()?;
        let modules = plan.modules.iter().map(|(name, digest)| {
            let module = sent.iter().find(|it| it.digest() == *digest).cloned();
            Some((name.clone(), module.or_else(|| self.modules.get(digest))?))
        });
        let Some(modules) = modules.collect::<Option<ModulesByName>>() else { return Ok(None) };
        let mut program = Program::compile(plan, modules)?;
        if let Some(window) = window {
            window.apply(&mut program.layout);
        }
        Ok(Some(program))
    }
}

fn decode_plan(encoded: &[u8]) -> Result<(Plan, Option<Window>), codec::CodecError> {
    let (plan, mut rest) = codec::decode_first(encoded)?;
    Ok((plan, if rest.is_empty() { None } else { Some(codec::take(&mut rest)?) }))
}

struct TaskRunner<'a> {
    task: &'a QueryTask,
    clock: Clock<'a>,
    /// The column cache and the version of the snapshot, if this task can use them.
    columns: Option<(&'a Cache<PackedBatch>, DataVersion)>,
    output: TaskOutput,
    observed: Observations,
    /// The range after the rows that `output` covers.
    rest: Option<KeyRange>,
    lock: Option<Box<LockInfo>>,
    scanned_bytes: u64,
    skipped_rows: u64,
    /// See [`Batch::same_until`].
    same_until: Timestamp,
    /// The size of the result that did not fit.
    rejected_bytes: Option<u64>,
    /// Shrinks after a retry.
    batch_rows: usize,
}

impl<'a> TaskRunner<'a> {
    fn new(task: &'a QueryTask, clock: Clock<'a>) -> Self {
        Self {
            task,
            clock,
            columns: None,
            output: TaskOutput::default(),
            observed: Observations::default(),
            rest: Some(task.range.clone()),
            lock: None,
            scanned_bytes: 0,
            skipped_rows: 0,
            same_until: Timestamp::MAX,
            rejected_bytes: None,
            batch_rows: BATCH_ROWS,
        }
    }

    fn run(&mut self, snapshot: &dyn KvSnapshot, program: &Program) -> Result<(), StorageError> {
        let until = (self.clock)().after(TIME_SLICE);
        let mut batch = Batch::new(snapshot, &self.task.view, !program.needs_values());
        for _ in 0..MAX_SCANS {
            let Some(range) = self.rest.clone() else { break };
            let cache =
                self.columns.filter(|_| self.batch_rows == BATCH_ROWS).map(|(cache, version)| {
                    (cache, CacheKey { version, range: range.clone(), plan: Bytes::new() })
                });
            let cached = cache.as_ref().and_then(|(cache, key)| cache.get(key, self.task.view.ts));
            let is_added = cached.as_ref().is_some_and(|it| self.add_cached(it, program));
            if !is_added {
                self.fill(&mut batch, &range)?;
                let (rows, mut inputs) = (batch.rows(), Columns::default());
                if let Some(next) = rows.get(self.process(&rows, program, until, &mut inputs)) {
                    self.advance(Some(next.key.to_vec().into()));
                    break;
                }
                let is_reusable =
                    self.batch_rows == BATCH_ROWS && batch.same_until > self.task.view.ts;
                if let Some((cache, key)) = cache.filter(|_| is_reusable) {
                    cache.insert(key, self.pack(&batch, program, &inputs, cached.as_deref()));
                }
                self.advance(batch.next.take());
                self.lock = batch.lock.take();
            }
            if self.lock.is_some() || self.should_stop(program, until) {
                break;
            }
        }
        Ok(())
    }

    fn advance(&mut self, next: Option<Key>) {
        self.rest = next.map(|next| KeyRange::new(next, self.task.range.end.clone()));
    }

    /// Adds a whole batch from the cache. Returns false if it lacks a field or has to be retried in parts.
    fn add_cached(&mut self, cached: &Entry<PackedBatch>, program: &Program) -> bool {
        let mut watch = Stopwatch::start(self.clock);
        let (batch, rows) = (&cached.value, cached.value.rows());
        if !rows.is_empty() {
            let Some(inputs) = batch.columns(&program.inputs) else { return false };
            // `explain` counts only the documents that were parsed.
            watch.lap(Executor::Decode, 0);
            if self
                .add_batch(&Decoded { scanned_rows: rows.len(), rows, inputs }, program, watch)
                .is_err()
            {
                return false;
            }
        }
        self.scanned_bytes += batch.scanned_bytes;
        self.skipped_rows += batch.skipped_rows;
        self.same_until = self.same_until.min(cached.valid.end);
        self.advance(batch.next.clone());
        true
    }

    fn pack(
        &self,
        batch: &Batch<'_>,
        program: &Program,
        inputs: &Columns,
        earlier: Option<&Entry<PackedBatch>>,
    ) -> Entry<PackedBatch> {
        let mut value = PackedBatch::new(&batch.rows(), batch.next.clone(), batch.skipped);
        value.add(&program.inputs, inputs);
        if let Some(earlier) = earlier {
            value.inherit(&earlier.value);
        }
        Entry { bytes: value.bytes(), value, valid: self.task.view.ts..batch.same_until }
    }

    fn fill(&mut self, batch: &mut Batch<'_>, range: &KeyRange) -> Result<(), StorageError> {
        let began = (self.clock)();
        match &self.task.keys {
            Some(keys) => batch.look_up(keys.iter().filter(|key| range.contains(key)))?,
            None => batch.scan(range)?,
        }
        self.output.profile.add(Executor::Scan, 0, (self.clock)().since(began));
        self.skipped_rows += batch.skipped;
        self.same_until = self.same_until.min(batch.same_until);
        Ok(())
    }

    /// Adds a prefix of `rows` to the result, and returns its length. Sets `inputs` if it decodes all rows at once.
    ///
    /// Retrying in ever smaller batches finds the exact row that fails or is too large. Whether a
    /// query fails thus depends on its rows alone, and not on how they are batched.
    fn process(
        &mut self,
        rows: &[RowRef<'_>],
        program: &Program,
        until: Moment,
        inputs: &mut Columns,
    ) -> usize {
        let mut done = 0;
        while let Some(batch) = rows[done..].chunks(self.batch_rows).next() {
            if done > 0 && self.should_stop(program, until) {
                break;
            }
            let mut watch = Stopwatch::start(self.clock);
            let decoded = program.decode(batch, &mut watch);
            match self.add_batch(&decoded, program, watch) {
                Ok(()) => {
                    done += batch.len();
                    self.scanned_bytes += batch.iter().map(RowRef::bytes).sum::<u64>();
                    if batch.len() == rows.len() {
                        *inputs = decoded.inputs;
                    }
                }
                Err(Rejected::Full(bytes)) if batch.len() == 1 || self.output.partial.len() > 0 => {
                    self.rejected_bytes = Some(bytes);
                    break;
                }
                Err(Rejected::Fault(fault)) if batch.len() == 1 => {
                    self.output.failure = Some(fault.at(batch[0].user_key()));
                    break;
                }
                Err(_) => self.batch_rows = batch.len().div_ceil(RETRY_PARTS),
            }
        }
        done
    }

    fn add_batch(
        &mut self,
        batch: &Decoded<'_>,
        program: &Program,
        mut watch: Stopwatch<'_>,
    ) -> Result<(), Rejected> {
        let (partial, observed) = program.run(batch, &mut watch).map_err(Rejected::Fault)?;
        if self.output.partial.bytes() + self.output.partial.growth(&partial) > self.task.max_bytes
        {
            return Err(Rejected::Full(partial.bytes()));
        }
        let merged = self.output.partial.merge(partial, &program.layout);
        merged.expect("invariant: both results are from one program");
        self.observed.merge(observed);
        self.output.profile.merge(watch.profile);
        self.output.profile.add(Executor::Scan, batch.scanned_rows as u64, Duration::ZERO);
        Ok(())
    }

    fn should_stop(&self, Program { layout, .. }: &Program, until: Moment) -> bool {
        (layout.is_streaming() && self.output.partial.len() >= layout.limit)
            || (self.clock)() >= until
    }

    fn page(&self) -> QueryPage {
        let mut encoded = codec::encode(&self.output);
        let observed_bytes = codec::encoded_bytes(&self.observed);
        // Appending alone would double the capacity.
        encoded.reserve_exact(observed_bytes);
        append(&self.observed, &mut encoded);
        let encoded = encoded.into_boxed_slice();
        QueryPage {
            memory_bytes: self.output.partial.bytes().max(encoded.len() as u64),
            output: encoded.into(),
            is_full: self.rejected_bytes.is_some(),
            has_failed: self.output.failure.is_some(),
            scanned_bytes: self.scanned_bytes,
            skipped_rows: self.skipped_rows,
            is_cached: false,
            rest: self.rest.clone(),
            lock: self.lock.clone(),
        }
    }

    fn into_cache_entry(mut self) -> Entry<QueryPage> {
        self.output.profile = Profile::default();
        let value = QueryPage { scanned_bytes: 0, skipped_rows: 0, is_cached: true, ..self.page() };
        let rest_bytes = value.rest.as_ref().map_or(0, |it| it.start.len() + it.end.len());
        Entry {
            bytes: value.output.len() + rest_bytes,
            value,
            valid: self.task.view.ts..self.same_until,
        }
    }
}

/// Why a batch was not added to the result.
enum Rejected {
    Fault(Fault),
    /// Its result has this size, which does not fit.
    Full(u64),
}
