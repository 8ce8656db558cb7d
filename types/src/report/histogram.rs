//! Durations, counted in four buckets for each doubling, so that a quantile is off by at most 13%.
use serde::{Deserialize, Serialize};

/// Enough for two minutes.
pub const BUCKETS: usize = 104;

/// Returns the bucket that counts a duration of `us` microseconds.
#[inline]
#[must_use]
pub fn bucket_of(us: u64) -> usize {
    let shift = us.max(4).ilog2() - 2;
    usize::try_from(u64::from(shift) * 4 + (us >> shift))
        .map_or(BUCKETS - 1, |it| it.min(BUCKETS - 1))
}

/// Returns the fewest microseconds that count towards `bucket`.
fn start_of(bucket: usize) -> u64 {
    let shift = (bucket / 4).saturating_sub(1);
    ((bucket - shift * 4) as u64) << shift
}

/// The contents of a histogram at one time, or a sum or difference of those.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    buckets: Vec<u64>,
    pub sum_us: u64,
}

impl Counts {
    /// Takes the count of each bucket, and the sum of all durations.
    #[must_use]
    pub fn new(buckets: Vec<u64>, sum_us: u64) -> Self {
        Self { buckets, sum_us }
    }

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
