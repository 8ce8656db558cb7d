//! Latencies and counts of one measurement. Pure.
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// Longer latencies are clamped to this.
const MAX_LATENCY_NS: u64 = 120_000_000_000;

/// Accumulates the latencies and errors that clients observe.
#[derive(Clone, Debug)]
pub struct Recorder {
    latency: Histogram<u64>,
    /// Requests completed in the window, including failed ones.
    pub operations: u64,
    /// How many of `operations` failed.
    pub errors: u64,
    /// The message of the first error.
    pub first_error: Option<String>,
}

/// Latencies in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    pub mean: f64,
    pub p50: f64,
    pub p95: f64,
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
    pub max: f64,
}

impl Default for Recorder {
    fn default() -> Self {
        let latency = Histogram::new_with_bounds(1, MAX_LATENCY_NS, 3);
        let latency = latency.expect("invariant: the bounds support three significant digits");
        Self { latency, operations: 0, errors: 0, first_error: None }
    }
}

impl Recorder {
    /// Records the latency of a request.
    pub fn took(&mut self, nanoseconds: u64) {
        self.latency.saturating_record(nanoseconds.clamp(1, MAX_LATENCY_NS));
    }

    /// Records a failed request.
    pub fn failed(&mut self, why: impl FnOnce() -> String) {
        self.errors += 1;
        self.first_error.get_or_insert_with(why);
    }

    /// Merges in the measurements of other clients.
    pub fn merge(&mut self, other: &Self) {
        self.latency.add(&other.latency).expect("invariant: equal bounds");
        self.operations += other.operations;
        self.errors += other.errors;
        if self.first_error.is_none() {
            self.first_error.clone_from(&other.first_error);
        }
    }

    /// Summarises the recorded latencies.
    #[must_use]
    pub fn latency(&self) -> Latency {
        let at = |quantile| microseconds(self.latency.value_at_quantile(quantile));
        if self.latency.is_empty() {
            return Latency::default();
        }
        Latency {
            mean: (self.latency.mean() / 100.0).round() / 10.0,
            p50: at(0.50),
            p95: at(0.95),
            p99: at(0.99),
            p999: at(0.999),
            max: microseconds(self.latency.max()),
        }
    }
}

/// Converts to microseconds with one decimal; the histogram keeps only three significant digits.
#[expect(clippy::cast_precision_loss, reason = "two minutes in nanoseconds fit")]
fn microseconds(nanoseconds: u64) -> f64 {
    (nanoseconds as f64 / 100.0).round() / 10.0
}

#[cfg(test)]
mod tests;
