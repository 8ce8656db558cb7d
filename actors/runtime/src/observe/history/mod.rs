//! The last 24 hours of a node's figures, and the actor that samples them.
//!
//! Place: node → history, one per node. Always restarted after a crash. The samples belong to the
//! [`Observer`](super::Observer), so they outlive the actor, but not the process.
//!
//! A sample copies counters that the node keeps anyway, so requests pay nothing for it.
mod core;

pub use self::core::{Grid, KEPT_FOR, MAX_POINTS, Period, SAMPLE_INTERVAL};

use self::core::Rings;
use super::histogram::Counts;
use crate::cell::slot::MailboxSlot;
use crate::cell::{ActorBehavior, Cx};
use crate::env::Env;
use crate::registry::ActorId;
use crate::supervision::{ChildHandle, start_service};
use crate::trace::{IS_COMPILED_OUT, micros};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use troupe_types::{Moment, to_millis};

/// What the process may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub millicores: u64,
    pub memory_bytes: Option<u64>,
}

/// Returns the CPU time that the process has used, and its resident memory in bytes. Must not block.
pub type ReadUsage = fn() -> (Duration, u64);

/// A node's answer to [`Query::History`](super::Query::History).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHistory {
    pub uptime_ms: u64,
    pub capacity: Capacity,
    /// The last sample.
    pub latest: Period,
    /// One for each point of the grid, oldest first.
    pub points: Vec<Period>,
}

/// A node's samples. Empty until [`start`] is called.
#[derive(Default)]
pub struct History(Mutex<Option<Samples>>);

struct Samples {
    started: Moment,
    capacity: Capacity,
    rings: Rings,
}

impl History {
    pub(super) fn report(&self, grid: Grid, now: Moment) -> NodeHistory {
        let samples = self.0.lock();
        let Some(Samples { started, capacity, rings }) = &*samples else {
            return NodeHistory::default();
        };
        let uptime_ms = to_millis(now.since(*started));
        let (latest, points) = (rings.latest().clone(), rings.points(grid, uptime_ms));
        NodeHistory { uptime_ms, capacity: *capacity, latest, points }
    }
}

/// Starts the node's sampler under `parent`, on the caller's arbiter. The node's uptime counts from now.
#[must_use]
pub fn start(env: &Env, parent: ActorId, capacity: Capacity, usage: ReadUsage) -> ChildHandle {
    let sampler = Sampler { env: env.clone(), started: env.now(), usage };
    let rings = Rings::new(Period { covered_ms: 0, ..sampler.totals() });
    *env.observer.history.0.lock() = Some(Samples { started: sampler.started, capacity, rings });
    let name = (parent, "history".to_owned());
    start_service(env, name, MailboxSlot::empty(), move |_| sampler.clone())
}

/// The actor that adds a sample to the node's history every five seconds.
#[derive(Clone)]
pub struct Sampler {
    env: Env,
    started: Moment,
    usage: ReadUsage,
}

impl Sampler {
    fn uptime_ms(&self) -> u64 {
        to_millis(self.env.now().since(self.started))
    }

    fn totals(&self) -> Period {
        let observer = &self.env.observer;
        let (methods, (cpu, memory_bytes)) = (observer.methods.counts(), (self.usage)());
        Period {
            covered_ms: self.uptime_ms(),
            reads: observer.reads.counts(),
            writes: observer.writes.counts(),
            failures: observer.failures.load(Relaxed),
            tikv_calls: methods.iter().fold(Counts::default(), |sum, it| sum.plus(&it.latencies)),
            syncs: observer.syncs().into_iter().collect(),
            cpu_us: micros(cpu),
            memory_bytes,
        }
    }

    /// Waits for the end of the current slot, so that delays do not add up to a skipped one.
    fn sample_later(&self, cx: &mut Cx<'_, Self>) {
        if IS_COMPILED_OUT {
            return;
        }
        let interval_ms = to_millis(SAMPLE_INTERVAL);
        let rest = Duration::from_millis(interval_ms - self.uptime_ms() % interval_ms);
        cx.spawn(self.env.spawner.sleep(rest), |sampler, (), cx| {
            let totals = sampler.totals();
            if let Some(samples) = &mut *sampler.env.observer.history.0.lock() {
                samples.rings.record(totals);
            }
            sampler.sample_later(cx);
        });
    }
}

impl ActorBehavior for Sampler {
    const KIND: &'static str = "history";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.sample_later(cx);
    }
}

#[cfg(test)]
mod tests;
