//! Troupe's performance goals, relative to etcd in the same run. Pure.
use crate::groups::{Groups, Metric, Spread, Subject};
use crate::options::{TargetName, Workload};
use std::fmt::Write;

/// A goal for one metric, as a ratio of Troupe's value to etcd's.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Goal {
    /// Description of the load.
    what: &'static str,
    target: TargetName,
    workload: Workload,
    clients: usize,
    metric: Metric,
    /// The threshold: a minimum if higher is better, otherwise a maximum.
    pub ratio: f64,
}

/// The goals for the JSON API. They apply to closed loops with 256-byte values.
pub const GOALS: [Goal; 6] = [
    goal("put, 256 clients", Workload::Put, 256, (Metric::Throughput, 3.0)),
    goal("put, 256 clients", Workload::Put, 256, (Metric::P99, 0.25)),
    goal("get, 256 clients", Workload::Get, 256, (Metric::Throughput, 4.0)),
    goal("put, 1 client", Workload::Put, 1, (Metric::P50, 0.6)),
    goal("put, 256 clients", Workload::Put, 256, (Metric::ServerCpu, 1.0 / 3.0)),
    goal("transfer, 64 clients", Workload::Transfer, 64, (Metric::Throughput, 3.0)),
];

/// The goals for TiKV's protocol, under the same conditions. Batched puts have a first and a final one.
pub const TIKV_GOALS: [Goal; 5] = [
    throughput("troupe-grpc put, 256 clients", TargetName::TroupeGrpc, Workload::Put, 2.5),
    throughput("troupe-grpc get, 256 clients", TargetName::TroupeGrpc, Workload::Get, 4.0),
    throughput("troupe-batch put, 256 clients", TargetName::TroupeBatch, Workload::Put, 5.0),
    throughput("troupe-batch put, 256 clients", TargetName::TroupeBatch, Workload::Put, 7.0),
    throughput("troupe-batch get, 256 clients", TargetName::TroupeBatch, Workload::Get, 10.0),
];

const VALUE_BYTES: usize = 256;

const fn goal(
    what: &'static str,
    workload: Workload,
    clients: usize,
    (metric, ratio): (Metric, f64),
) -> Goal {
    Goal { what, target: TargetName::Troupe, workload, clients, metric, ratio }
}

const fn throughput(
    what: &'static str,
    target: TargetName,
    workload: Workload,
    ratio: f64,
) -> Goal {
    Goal { what, target, workload, clients: 256, metric: Metric::Throughput, ratio }
}

/// Renders one line for each of the [`TIKV_GOALS`] that was measured.
#[must_use]
pub fn tikv_goals(groups: &Groups<'_>) -> String {
    let mut text = String::new();
    for goal in TIKV_GOALS {
        let Some(Reached { ratio, met, .. }) = goal.reached(groups) else { continue };
        let (what, wanted, met) = (goal.what, goal.wanted(), if met { "met" } else { "not met" });
        let _ = writeln!(text, "{what}, {VALUE_BYTES} B: {ratio:.2} × etcd; goal {wanted}: {met}");
    }
    text
}

/// How a run performed against a goal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Reached {
    pub troupe: Spread,
    pub etcd: Spread,
    /// Troupe's median divided by etcd's.
    pub ratio: f64,
    pub met: bool,
}

impl Goal {
    /// Returns whether this goal's workload was measured on its target.
    #[must_use]
    pub fn concerns(&self, groups: &Groups<'_>) -> bool {
        groups.iter().any(|(subject, targets)| {
            subject.workload == self.workload && targets.contains_key(&self.target)
        })
    }

    /// Evaluates the goal. Returns `None` if a measurement is missing or etcd's value is zero.
    #[must_use]
    pub fn reached(&self, groups: &Groups<'_>) -> Option<Reached> {
        let Self { workload, clients, metric, .. } = *self;
        let subject = Subject { value_bytes: VALUE_BYTES, rate: None, workload, clients };
        let targets = groups.get(&subject)?;
        let of = |target| Spread::of(metric, targets.get(&target)?);
        let (troupe, etcd) = (of(self.target)?, of(TargetName::Etcd)?);
        if etcd.median <= 0.0 {
            return None;
        }
        let ratio = troupe.median / etcd.median;
        let met = if metric.more_is_better() { ratio >= self.ratio } else { ratio <= self.ratio };
        Some(Reached { troupe, etcd, ratio, met })
    }

    /// Describes the load and the metric, with its unit.
    #[must_use]
    pub fn title(&self) -> String {
        format!("{} ({})", self.what, self.metric.title())
    }

    /// Formats the threshold, such as `at least 3.00 ×`.
    #[must_use]
    pub fn wanted(&self) -> String {
        let word = if self.metric.more_is_better() { "at least" } else { "at most" };
        format!("{word} {:.2} ×", self.ratio)
    }
}

#[cfg(test)]
mod tests;
