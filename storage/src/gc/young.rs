//! Counts the records that may become garbage at a later safe point, without any further write.

/// A histogram of records by how far the safe point must advance before they may be garbage.
/// Bucket `i` holds waits of `2^i` to `2^(i+1)` milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct YoungRecords([u64; 64]);

impl Default for YoungRecords {
    fn default() -> Self {
        Self([0; 64])
    }
}

impl YoungRecords {
    /// Counts a record that must wait `ms`.
    pub fn add(&mut self, ms: u64) {
        self.0[bucket(ms)] += 1;
    }

    /// Combines each bucket with that of `other`.
    pub fn merge(&mut self, other: &Self, combine: fn(u64, u64) -> u64) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own = combine(*own, other));
    }

    /// Returns how many records have waited long enough after `ms`, or more than half as long.
    #[must_use]
    pub fn due_after(&self, ms: u64) -> u64 {
        self.0[..=bucket(ms)].iter().sum()
    }
}

fn bucket(ms: u64) -> usize {
    ms.max(1).ilog2() as usize
}
