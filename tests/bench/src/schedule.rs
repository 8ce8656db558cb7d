//! Schedules open-loop requests at a fixed rate, independent of the server. Pure.
//!
//! Latency is measured from the scheduled time, not from when a client became free. A server that
//! stalls for a second is therefore charged for every request that should have run in that second,
//! which avoids coordinated omission.

const SECOND: u64 = 1_000_000_000;

/// Evenly spaced arrivals. Times are nanoseconds since the schedule's start.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    per_second: u32,
}

impl Schedule {
    /// Creates a schedule with `per_second` arrivals per second. Panics if it is zero.
    #[must_use]
    pub fn new(per_second: u32) -> Self {
        assert!(per_second > 0, "the rate must be positive");
        Self { per_second }
    }

    /// Returns when arrival `number` is due. Arrival 0 is due at time 0.
    #[must_use]
    pub fn at(self, number: u64) -> u64 {
        let at = u128::from(number) * u128::from(SECOND) / u128::from(self.per_second);
        u64::try_from(at).unwrap_or(u64::MAX)
    }

    /// Returns how many arrivals are due at or before `time`.
    #[must_use]
    pub fn due(self, time: u64) -> u64 {
        let spaces = u128::from(time) * u128::from(self.per_second);
        // Count an arrival that falls within this nanosecond, because `at` rounds down.
        let due = (spaces + u128::from(self.per_second) - 1) / u128::from(SECOND) + 1;
        u64::try_from(due).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests;
