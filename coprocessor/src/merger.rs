//! Combines the outputs of tasks into the rows of the result.
use crate::error::{Fault, QueryError};
use crate::expr::Fuel;
use crate::index::Position;
use crate::notice::{Notice, Observations, Watch};
use crate::page::Window;
use crate::partial::{Partial, TaskOutput};
use crate::plan::{Layout, Plan};
use crate::profile::{Executor, Profile, Stopwatch};
use crate::program::Program;
use crate::user_code::{ModulesByName, Step};
use crate::value::{Row, row_bytes};
use std::collections::VecDeque;
use troupe_types::{Moment, codec};

/// The gateway's half of a query.
#[derive(Debug)]
pub struct Merger {
    layout: Layout,
    max_bytes: u64,
    /// What is known so far of a result that is sorted or grouped.
    partial: Partial,
    /// Final rows that have not been taken, and their size.
    ready: VecDeque<Row>,
    ready_bytes: u64,
    /// How many more rows may become ready. Zero once the result is complete.
    wanted: usize,
    /// How many rows to drop, because they were returned on earlier pages or before starting over.
    repeated: usize,
    profile: Profile,
    watches: Vec<Watch>,
    observed: Observations,
}

impl Merger {
    /// Starts a query that may use `max_bytes` of memory for sorting and grouping.
    ///
    /// # Errors
    /// `PLAN_INVALID`.
    pub fn new(plan: &Plan, modules: ModulesByName, max_bytes: u64) -> Result<Self, QueryError> {
        let Program { layout, watches, .. } = Program::compile(plan, modules)?;
        Ok(Self {
            wanted: layout.limit,
            repeated: 0,
            layout,
            max_bytes,
            partial: Partial::default(),
            ready: VecDeque::new(),
            ready_bytes: 0,
            profile: Profile::default(),
            watches,
            observed: Observations::default(),
        })
    }

    /// Returns only `wanted` rows, after the first `skipped`.
    pub(crate) fn skip(&mut self, skipped: u64, wanted: u64) {
        let [skipped, wanted] = [skipped, wanted].map(|it| it.try_into().unwrap_or(usize::MAX));
        self.layout.limit = usize::saturating_add(skipped, wanted);
        (self.repeated, self.wanted) = (skipped, self.layout.limit - skipped);
    }

    /// Returns only the rows in `window`, and keeps the columns that only serve for sorting.
    pub(crate) fn narrow(&mut self, window: Window) {
        window.apply(&mut self.layout);
        (self.layout.width, self.wanted) = (self.layout.expressions.len(), self.layout.limit);
    }

    /// Returns the notices about the rows that the added outputs cover.
    #[must_use]
    pub fn notices(&self) -> Vec<Notice> {
        self.observed.notices(&self.watches)
    }

    /// Returns whether rows become ready as outputs are added. If so, outputs must be added in key order.
    #[must_use]
    pub fn is_streaming(&self) -> bool {
        self.layout.is_streaming()
    }

    /// Returns whether the query may be complete before it has scanned its whole range.
    #[must_use]
    pub fn may_stop_early(&self) -> bool {
        self.is_streaming() && self.layout.limit < usize::MAX
    }

    /// Returns whether further outputs would change nothing.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.wanted == 0
    }

    /// Returns the memory in use.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.partial.bytes() + self.ready_bytes
    }

    /// Returns the work of all tasks and of the merger.
    #[must_use]
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    /// Adds the output of a task.
    ///
    /// # Errors
    /// The task's failure, or `PLAN_TOO_COSTLY` if the result has grown too large.
    pub fn add(&mut self, output: &[u8], clock: &dyn Fn() -> Moment) -> Result<(), QueryError> {
        let mut watch = Stopwatch::start(clock);
        let (TaskOutput { mut partial, profile, failure }, mut rest) = codec::decode_first(output)
            .map_err(|_| QueryError::malformed("the output of a task"))?;
        // An older Store reports no observations, and knows no pages.
        let observed = codec::take(&mut rest);
        self.observed.merge(observed.unwrap_or_else(|_| Observations::unknown(&self.watches)));
        partial.drop_earlier_pages(&self.layout);
        self.profile.merge(profile);
        if self.is_streaming() {
            watch.lap(Executor::Merge, self.release(partial)?);
        } else {
            self.partial.merge(partial, &self.layout)?;
            self.partial
                .call_modules(Step::Merge, &self.layout, &Fuel::for_groups())
                .map_err(Fault::in_aggregate)?;
            watch.lap(Executor::Merge, 0);
        }
        self.profile.merge(watch.profile);
        if self.is_out_of_memory() {
            return Err(QueryError::out_of_memory(self.max_bytes));
        }
        failure.filter(|_| !self.is_complete()).map_or(Ok(()), Err)
    }

    /// Returns whether the rows or groups that are not final exceed the memory limit.
    #[must_use]
    pub fn is_out_of_memory(&self) -> bool {
        self.partial.bytes() > self.max_bytes
    }

    /// Forgets all outputs, so that the query can read its rows another way. Rows that are final are not repeated.
    pub fn start_over(&mut self) {
        (self.partial, self.repeated) = (Partial::default(), self.layout.limit - self.wanted);
        self.observed = Observations::default();
    }

    /// Completes the rows or groups that sort before `position`. The outputs for all index entries up to
    /// there must have been added.
    ///
    /// # Errors
    /// `QUERY_FAILED` if a module's aggregate fails.
    pub fn finish_before(
        &mut self,
        position: &Position,
        clock: &dyn Fn() -> Moment,
    ) -> Result<(), QueryError> {
        let mut watch = Stopwatch::start(clock);
        let (column, _) =
            self.layout.first_order().expect("invariant: only a sorted plan has positions");
        let passed = self.partial.split_off(|row| position.has_passed(&row[column]));
        let executor = if self.layout.functions.is_some() {
            Executor::StreamAggregate
        } else {
            Executor::Merge
        };
        watch.lap(executor, self.release(passed)?);
        self.profile.merge(watch.profile);
        Ok(())
    }

    /// Completes the result after the last output. Fails like [`Merger::finish_before`].
    pub fn finish(&mut self, clock: &dyn Fn() -> Moment) -> Result<(), QueryError> {
        let (mut watch, partial) = (Stopwatch::start(clock), std::mem::take(&mut self.partial));
        watch.lap(Executor::Merge, self.release(partial)?);
        self.profile.merge(watch.profile);
        self.wanted = 0;
        Ok(())
    }

    /// Makes the rows of `partial` ready, and returns their number.
    fn release(&mut self, partial: Partial) -> Result<usize, QueryError> {
        let mut rows = partial.finish(&self.layout).map_err(Fault::in_aggregate)?;
        self.repeated -= rows.drain(..self.repeated.min(rows.len())).len();
        rows.truncate(self.wanted);
        let (count, bytes) = (rows.len(), rows.iter().map(row_bytes).sum::<u64>());
        // A module's results can be larger than its states.
        if bytes > self.max_bytes {
            return Err(QueryError::out_of_memory(self.max_bytes));
        }
        self.wanted -= count;
        self.ready_bytes += bytes;
        self.ready.extend(rows);
        Ok(count)
    }

    /// Returns whether there are rows to take.
    #[must_use]
    pub fn has_rows(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Removes the next rows that are ready. Only the last may exceed `max_bytes`.
    pub fn take(&mut self, max_bytes: u64) -> Vec<Row> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while bytes < max_bytes
            && let Some(row) = self.ready.pop_front()
        {
            bytes += row_bytes(&row);
            rows.push(row);
        }
        self.ready_bytes -= bytes;
        rows
    }
}
