//! Troupe's performance goals, relative to a peer in the same run. Pure.
use crate::groups::Metric::{P50, P99, ServerCpu, Throughput};
use crate::groups::{Groups, Metric, Spread, Subject};
use crate::options::TargetName::{Etcd, Tikv, Troupe, TroupeBatch, TroupeGrpc};
use crate::options::Workload::{Get, Put, Transfer};
use crate::options::{TargetName, Workload};
use std::fmt::Write;

/// A goal for one metric, as a ratio of Troupe's value to the peer's.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Goal {
    target: TargetName,
    peer: TargetName,
    workload: Workload,
    clients: usize,
    metric: Metric,
    /// The threshold: a minimum if higher is better, otherwise a maximum.
    pub ratio: f64,
}

/// The goals apply to closed loops with 256-byte values.
pub const GOALS: [Goal; 13] = [
    goal(Troupe, (Put, 256), (Throughput, 3.0), Etcd),
    goal(Troupe, (Put, 256), (P99, 0.25), Etcd),
    goal(Troupe, (Get, 256), (Throughput, 4.0), Etcd),
    goal(Troupe, (Put, 1), (P50, 0.6), Etcd),
    goal(Troupe, (Put, 256), (ServerCpu, 1.0 / 3.0), Etcd),
    goal(Troupe, (Transfer, 64), (Throughput, 3.0), Etcd),
    goal(TroupeGrpc, (Put, 256), (Throughput, 2.5), Etcd),
    goal(TroupeGrpc, (Get, 256), (Throughput, 4.0), Etcd),
    // Batched puts have a first goal and a final one.
    goal(TroupeBatch, (Put, 256), (Throughput, 5.0), Etcd),
    goal(TroupeBatch, (Put, 256), (Throughput, 7.0), Etcd),
    goal(TroupeBatch, (Get, 256), (Throughput, 10.0), Etcd),
    goal(Troupe, (Put, 256), (Throughput, 3.0), Tikv),
    goal(Troupe, (Put, 256), (P99, 0.25), Tikv),
];

const VALUE_BYTES: usize = 256;

const fn goal(
    target: TargetName,
    (workload, clients): (Workload, usize),
    (metric, ratio): (Metric, f64),
    peer: TargetName,
) -> Goal {
    Goal { target, peer, workload, clients, metric, ratio }
}

/// Renders one line per measured goal, plus a note if TiKV has no result.
#[must_use]
pub fn goal_lines(groups: &Groups<'_>) -> String {
    let mut text = String::new();
    for goal in GOALS {
        let Some(Reached { ratio, met, .. }) = goal.reached(groups) else { continue };
        let (what, wanted, met) =
            (goal.title(), goal.wanted(), if met { "met" } else { "not met" });
        let _ = writeln!(text, "{what}, {VALUE_BYTES} B: {ratio:.2} ×; goal {wanted}: {met}");
    }
    if !groups.values().any(|targets| targets.contains_key(&Tikv)) {
        text.push_str("TiKV was not measured; that needs the target tikv and TIKV_PD=host:port\n");
    }
    text
}

/// How a run performed against a goal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Reached {
    pub troupe: Spread,
    pub peer: Spread,
    /// Troupe's median divided by the peer's.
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

    /// Evaluates the goal. Returns `None` if a measurement is missing or the peer's value is zero.
    #[must_use]
    pub fn reached(&self, groups: &Groups<'_>) -> Option<Reached> {
        let Self { workload, clients, metric, .. } = *self;
        let subject = Subject { value_bytes: VALUE_BYTES, rate: None, workload, clients };
        let targets = groups.get(&subject)?;
        let of = |target| Spread::of(metric, targets.get(&target)?);
        let (troupe, peer) = (of(self.target)?, of(self.peer)?);
        if peer.median <= 0.0 {
            return None;
        }
        let ratio = troupe.median / peer.median;
        let met = if metric.more_is_better() { ratio >= self.ratio } else { ratio <= self.ratio };
        Some(Reached { troupe, peer, ratio, met })
    }

    /// Describes the load and the metric, with its unit.
    #[must_use]
    pub fn title(&self) -> String {
        let (target, workload, clients) =
            (self.target.as_str(), self.workload.as_str(), self.clients);
        let plural = if clients == 1 { "" } else { "s" };
        format!("{target} {workload}, {clients} client{plural} ({})", self.metric.title())
    }

    /// Formats the threshold, such as `at least 3.00 × etcd`.
    #[must_use]
    pub fn wanted(&self) -> String {
        let word = if self.metric.more_is_better() { "at least" } else { "at most" };
        format!("{word} {:.2} × {}", self.ratio, self.peer.as_str())
    }
}

#[cfg(test)]
mod tests;
