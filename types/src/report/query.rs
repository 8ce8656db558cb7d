//! What a query has cost and noticed, and the modules that it can call.
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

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

/// What a [`Notice`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NoticeKind {
    NotJson,
    MissingField,
    TypeMismatch,
}

/// Something surprising about the rows that a query has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub kind: NoticeKind,
    /// The first key, the field or the expression, shortened if it is long.
    pub subject: String,
    /// The number of values that are not JSON.
    pub count: Option<u64>,
    pub message: String,
}

/// What a query has cost. Made from the service layer's `QueryStats`.
#[derive(Clone, Debug)]
pub struct QueryReport {
    pub index: Option<String>,
    /// The digest of each module that was called.
    pub modules: BTreeMap<String, String>,
    pub tasks: u64,
    pub cached_tasks: u64,
    pub regions: u64,
    pub scanned_bytes: u64,
    pub received_bytes: u64,
    pub profile: Profile,
}

/// A WebAssembly module. Made from the service layer's `ModuleInfo`.
#[derive(Clone, Debug)]
pub struct ModuleReport {
    pub name: String,
    pub digest: String,
    pub size: u64,
    pub functions: Vec<String>,
}
