//! Counts the requests of TiKV's protocol by method.
use super::histogram::{Counts, Histogram};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// What a client is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Ok,
    /// No effect. The client tries again, perhaps at another node.
    RegionError,
    /// A lock, a conflict or a bad request.
    KeyError,
    /// The request may have taken effect.
    Unknown,
}

impl Outcome {
    /// Returns the name used in metrics and in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::RegionError => "region_error",
            Self::KeyError => "key_error",
            Self::Unknown => "unknown",
        }
    }
}

const OUTCOMES: [Outcome; 4] =
    [Outcome::Ok, Outcome::RegionError, Outcome::KeyError, Outcome::Unknown];

/// The counters of one method.
#[derive(Default)]
pub struct MethodCounters {
    latencies: Histogram,
    outcomes: [AtomicU64; OUTCOMES.len()],
}

impl MethodCounters {
    /// Counts `requests` that were served together.
    #[inline]
    pub fn record(&self, requests: u64, took: Duration, outcome: Outcome) {
        self.latencies.record_many(requests, took);
        self.outcomes[outcome as usize].fetch_add(requests, Relaxed);
    }
}

/// What a method has counted so far.
#[derive(Clone, Debug)]
pub struct MethodCounts {
    pub method: &'static str,
    pub latencies: Counts,
    pub outcomes: [(Outcome, u64); OUTCOMES.len()],
}

/// The counters of all methods.
#[derive(Default)]
pub struct Methods {
    by_name: Mutex<BTreeMap<&'static str, Arc<MethodCounters>>>,
    /// Calls that were not admitted, and so reached no method.
    pub refused: AtomicU64,
}

impl Methods {
    /// Returns the counters of `method`. Keep them, because this takes a lock.
    #[must_use]
    pub fn counters(&self, method: &'static str) -> Arc<MethodCounters> {
        self.by_name.lock().entry(method).or_default().clone()
    }

    /// Returns the counts of the methods that have been called, by name.
    #[must_use]
    pub fn counts(&self) -> Vec<MethodCounts> {
        let read = |(&method, counters): (&&'static str, &Arc<MethodCounters>)| {
            let outcomes = OUTCOMES.map(|it| (it, counters.outcomes[it as usize].load(Relaxed)));
            MethodCounts { method, latencies: counters.latencies.counts(), outcomes }
        };
        self.by_name.lock().iter().map(read).filter(|it| it.latencies.total() > 0).collect()
    }
}
