//! Counts durations in buckets, four for each doubling, so that a quantile is off by at most 13%.
use crate::trace::micros;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Enough for two minutes.
const BUCKETS: usize = 104;

#[inline]
fn bucket_of(us: u64) -> usize {
    let shift = us.max(4).ilog2() - 2;
    usize::try_from(u64::from(shift) * 4 + (us >> shift))
        .map_or(BUCKETS - 1, |it| it.min(BUCKETS - 1))
}

/// Returns the fewest microseconds that count towards `bucket`.
fn start_of(bucket: usize) -> u64 {
    let shift = (bucket / 4).saturating_sub(1);
    ((bucket - shift * 4) as u64) << shift
}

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
        Counts { buckets, sum_us: self.sum_us.load(Relaxed) }
    }
}

/// The contents of a [`Histogram`] at one time, or a sum or difference of those.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    buckets: Vec<u64>,
    pub sum_us: u64,
}

impl Counts {
    fn combine(&self, other: &Self, both: fn(u64, u64) -> u64) -> Self {
        let at = |counts: &Self, bucket: usize| counts.buckets.get(bucket).copied().unwrap_or(0);
        let combined = |bucket| both(at(self, bucket), at(other, bucket));
        // A node's history keeps thousands of these, so the empty buckets at the end are left out.
        let longer = self.buckets.len().max(other.buckets.len()).min(BUCKETS);
        let len = (0..longer).rposition(|bucket| combined(bucket) > 0).map_or(0, |last| last + 1);
        let buckets = (0..len).map(combined);
        Self { buckets: buckets.collect(), sum_us: both(self.sum_us, other.sum_us) }
    }

    /// Returns what was counted after `earlier`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    /// Returns what was counted in either.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// Returns the number of durations.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.below(u64::MAX)
    }

    /// Returns the number of durations shorter than `us`. Exact if `us` is a power of two.
    #[must_use]
    pub fn below(&self, us: u64) -> u64 {
        let buckets = self.buckets.iter().take(BUCKETS).enumerate();
        buckets.filter(|(at, _)| start_of(*at) < us).fold(0, |sum, (_, it)| sum.saturating_add(*it))
    }

    /// Returns the duration in microseconds that `percent` of all do not exceed, unless there are none.
    #[must_use]
    pub fn percentile_us(&self, percent: u64) -> Option<u64> {
        let mut left = self.total().saturating_mul(percent).div_ceil(100).max(1);
        let bucket = self.buckets.iter().take(BUCKETS).position(|count| {
            left = left.saturating_sub(*count);
            left == 0
        })?;
        Some(start_of(bucket).midpoint(start_of(bucket + 1)))
    }
}
