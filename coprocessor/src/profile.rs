//! Counts the rows and the time of each executor, for `explain`.
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::Moment;

/// A stage of a query, in the order of execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Executor {
    /// Reads index entries on the gateway.
    IndexScan,
    Scan,
    Sample,
    Decode,
    Filter,
    Project,
    Aggregate,
    TopN,
    /// Combines the results of tasks on the gateway.
    Merge,
    /// Completes groups on the gateway as an index scan passes them.
    StreamAggregate,
}

/// The work of one executor, summed over all tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    /// The number of rows or groups that it passed on.
    pub rows: u64,
    pub time: Duration,
}

/// The work of each executor that has run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile(pub BTreeMap<Executor, Work>);

impl Profile {
    /// Returns the number of rows that the tasks have scanned.
    #[must_use]
    pub fn scanned_rows(&self) -> u64 {
        self.0.get(&Executor::Scan).map_or(0, |work| work.rows)
    }

    /// Adds to the work of `executor`.
    pub fn add(&mut self, executor: Executor, rows: u64, time: Duration) {
        let work = self.0.entry(executor).or_default();
        work.rows += rows;
        work.time += time;
    }

    /// Adds all the work in `other`.
    pub fn merge(&mut self, other: Self) {
        for (executor, Work { rows, time }) in other.0 {
            self.add(executor, rows, time);
        }
    }
}

/// Reads a monotonic clock.
pub(crate) type Clock<'a> = &'a dyn Fn() -> Moment;

/// Attributes the time between two laps to an executor.
pub(crate) struct Stopwatch<'a> {
    clock: Clock<'a>,
    last: Moment,
    pub(crate) profile: Profile,
}

impl<'a> Stopwatch<'a> {
    pub(crate) fn start(clock: Clock<'a>) -> Self {
        Self { clock, last: clock(), profile: Profile::default() }
    }

    pub(crate) fn lap(&mut self, executor: Executor, rows: usize) {
        let now = (self.clock)();
        self.profile.add(executor, rows as u64, now.since(self.last));
        self.last = now;
    }
}
