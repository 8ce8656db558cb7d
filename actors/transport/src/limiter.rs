//! A pure token bucket for limiting bandwidth.
use std::time::Duration;
use troupe_types::Moment;

/// A bucket that refills at `rate` tokens per second and holds a quarter of a second's worth. One
/// token is one byte.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    rate: u64,
    /// The time up to which all tokens are spent; may be in the future.
    spent_until: Moment,
}

/// The maximum refill time that an idle bucket accumulates.
const BURST: Duration = Duration::from_millis(250);

impl TokenBucket {
    /// Creates a full bucket. `rate` is in bytes per second; 0 means unlimited.
    #[must_use]
    pub fn new(rate: u64, now: Moment) -> Self {
        Self { rate, spent_until: before(now, BURST) }
    }

    /// Reserves `bytes` and returns how long to wait before using them. Callers are served in order.
    pub fn take(&mut self, now: Moment, bytes: u64) -> Duration {
        if self.rate == 0 {
            return Duration::ZERO;
        }
        let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(self.rate);
        let cost = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        self.spent_until = self.spent_until.max(before(now, BURST)).after(cost);
        self.spent_until.since(now)
    }
}

fn before(now: Moment, duration: Duration) -> Moment {
    Moment(now.0.saturating_sub(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests;
