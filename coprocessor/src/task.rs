//! Runs a plan over the start of a range, until it reaches a limit or a lock. The gateway sends
//! another task for the rest, so a long query holds no thread or snapshot for long.
use crate::error::{Fault, QueryError};
use crate::expr::user_key;
use crate::partial::TaskOutput;
use crate::plan::Plan;
use crate::profile::{Clock, Executor, Stopwatch};
use crate::program::Program;
use std::time::Duration;
use troupe_storage::StorageError;
use troupe_storage::engine::KvSnapshot;
use troupe_storage::mvcc::scan::{Scan, scan};
use troupe_types::command::{QueryPage, QueryTask};
use troupe_types::txn::{LockInfo, TxnRow};
use troupe_types::{KeyRange, Moment, ReadReply, codec};

/// Maximum size of a batch. A larger row is a batch of its own.
const BATCH_ROWS: u32 = 1024;
const BATCH_BYTES: u64 = 256 << 10;
/// A batch that fails or returns too much is retried in this many parts.
const RETRY_PARTS: usize = 8;
/// A task stops after this long, so that the tasks of other queries get their turn.
const TIME_SLICE: Duration = Duration::from_millis(50);
/// Bounds a task even if the clock stands still, as it does in the simulator.
const MAX_SCANS: usize = 64;

/// Executes `task`. Returns [`ReadReply::Query`], or [`ReadReply::TooLong`] if the result for the
/// first row does not fit.
pub fn run(
    snapshot: &dyn KvSnapshot,
    task: &QueryTask,
    clock: &dyn Fn() -> Moment,
) -> Result<ReadReply, StorageError> {
    let plan = codec::decode::<Plan>(&task.plan).map_err(|_| QueryError::malformed("the plan"));
    let mut runner = TaskRunner::new(task, clock);
    match plan.and_then(|plan| Program::compile(&plan)) {
        Ok(program) => runner.run(snapshot.uncached().as_deref().unwrap_or(snapshot), &program)?,
        Err(error) => runner.output.failure = Some(error),
    }
    Ok(runner.into_reply())
}

struct TaskRunner<'a> {
    task: &'a QueryTask,
    clock: Clock<'a>,
    output: TaskOutput,
    /// The range after the rows that `output` covers.
    rest: Option<KeyRange>,
    lock: Option<Box<LockInfo>>,
    scanned_bytes: u64,
    /// The size of the result that did not fit.
    rejected_bytes: Option<u64>,
    /// Shrinks after a retry.
    batch_rows: usize,
}

/// The rows of one scan.
struct Page {
    rows: Vec<TxnRow>,
    rest: Option<KeyRange>,
    lock: Option<Box<LockInfo>>,
}

impl<'a> TaskRunner<'a> {
    fn new(task: &'a QueryTask, clock: Clock<'a>) -> Self {
        Self {
            task,
            clock,
            output: TaskOutput::default(),
            rest: Some(task.range.clone()),
            lock: None,
            scanned_bytes: 0,
            rejected_bytes: None,
            batch_rows: BATCH_ROWS as usize,
        }
    }

    fn run(&mut self, snapshot: &dyn KvSnapshot, program: &Program) -> Result<(), StorageError> {
        let until = (self.clock)().after(TIME_SLICE);
        for _ in 0..MAX_SCANS {
            let Some(range) = self.rest.clone() else { break };
            let page = self.scan(snapshot, &range, program)?;
            let done = self.process(&page.rows, program, until);
            if let Some(next) = page.rows.get(done) {
                self.rest = Some(KeyRange::new(next.key.clone(), range.end));
                break;
            }
            (self.rest, self.lock) = (page.rest, page.lock);
            if self.lock.is_some() || self.should_stop(program, until) {
                break;
            }
        }
        Ok(())
    }

    fn scan(
        &mut self,
        snapshot: &dyn KvSnapshot,
        range: &KeyRange,
        program: &Program,
    ) -> Result<Page, StorageError> {
        let mut watch = Stopwatch::start(self.clock);
        let (view, keys_only) = (&self.task.view, !program.needs_values());
        let mut request = Scan {
            range,
            view,
            limit: BATCH_ROWS,
            max_bytes: BATCH_BYTES,
            reverse: false,
            keys_only,
        };
        loop {
            match scan(snapshot, &request)? {
                ReadReply::TooLong(bytes) => (request.limit, request.max_bytes) = (1, bytes),
                ReadReply::TxnRows { rows, rest, lock } => {
                    watch.lap(Executor::Scan, 0);
                    self.output.profile.merge(watch.profile);
                    return Ok(Page { rows, rest, lock });
                }
                _ => unreachable!("a scan returns rows or a length"),
            }
        }
    }

    /// Adds a prefix of `rows` to the result, and returns its length.
    ///
    /// Retrying in ever smaller batches finds the exact row that fails or is too large. Whether a
    /// query fails thus depends on its rows alone, and not on how they are batched.
    fn process(&mut self, rows: &[TxnRow], program: &Program, until: Moment) -> usize {
        let mut done = 0;
        while let Some(batch) = rows[done..].chunks(self.batch_rows).next() {
            if done > 0 && self.should_stop(program, until) {
                break;
            }
            match self.add_batch(batch, program) {
                Ok(()) => done += batch.len(),
                Err(Rejected::Full(bytes)) if batch.len() == 1 || self.output.partial.len() > 0 => {
                    self.rejected_bytes = Some(bytes);
                    break;
                }
                Err(Rejected::Fault(fault)) if batch.len() == 1 => {
                    self.output.failure = Some(fault.at(user_key(&batch[0])));
                    break;
                }
                Err(_) => self.batch_rows = batch.len().div_ceil(RETRY_PARTS),
            }
        }
        done
    }

    fn add_batch(&mut self, batch: &[TxnRow], program: &Program) -> Result<(), Rejected> {
        let mut watch = Stopwatch::start(self.clock);
        let partial = program.run(batch, &mut watch).map_err(Rejected::Fault)?;
        if self.output.partial.bytes() + self.output.partial.growth(&partial) > self.task.max_bytes
        {
            return Err(Rejected::Full(partial.bytes()));
        }
        let merged = self.output.partial.merge(partial, &program.layout);
        merged.expect("invariant: both results are from one program");
        self.output.profile.merge(watch.profile);
        self.output.profile.add(Executor::Scan, batch.len() as u64, Duration::ZERO);
        self.scanned_bytes +=
            batch.iter().map(|row| (user_key(row).len() + row.value.len()) as u64).sum::<u64>();
        Ok(())
    }

    fn should_stop(&self, Program { layout, .. }: &Program, until: Moment) -> bool {
        (layout.is_streaming() && self.output.partial.len() >= layout.limit)
            || (self.clock)() >= until
    }

    fn into_reply(self) -> ReadReply {
        let Self { output, rest, lock, scanned_bytes, rejected_bytes, .. } = self;
        if let Some(bytes) = rejected_bytes.filter(|_| rest.as_ref() == Some(&self.task.range)) {
            return ReadReply::TooLong(bytes);
        }
        let encoded = codec::encode(&output);
        ReadReply::Query(Box::new(QueryPage {
            memory_bytes: output.partial.bytes().max(encoded.len() as u64),
            output: encoded.into(),
            is_full: rejected_bytes.is_some(),
            scanned_bytes,
            has_failed: output.failure.is_some(),
            rest,
            lock,
        }))
    }
}

/// Why a batch was not added to the result.
enum Rejected {
    Fault(Fault),
    /// Its result has this size, which does not fit.
    Full(u64),
}
