//! Counts durations from any thread. [`troupe_types::report::histogram`] defines the buckets.
use crate::trace::micros;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
pub use troupe_types::report::histogram::Counts;
use troupe_types::report::histogram::{BUCKETS, bucket_of};

/// A histogram that any thread can add to.
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    sum_us: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { buckets: std::array::from_fn(|_| AtomicU64::new(0)), sum_us: AtomicU64::new(0) }
    }
}

impl Histogram {
    /// Counts one duration.
    #[inline]
    pub fn record(&self, took: Duration) {
        self.record_many(1, took);
    }

    /// Counts the same duration `times` times.
    #[inline]
    pub fn record_many(&self, times: u64, took: Duration) {
        let us = micros(took);
        self.buckets[bucket_of(us)].fetch_add(times, Relaxed);
        self.sum_us.fetch_add(us.saturating_mul(times), Relaxed);
    }

    /// Returns everything counted so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let buckets = self.buckets.iter().map(|count| count.load(Relaxed)).collect();
        Counts::new(buckets, self.sum_us.load(Relaxed))
    }
}
