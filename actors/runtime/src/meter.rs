//! A rate limiter that allows debt, because the size of a request is known only afterwards.
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use troupe_types::Moment;

/// Tracks the use of a budget that refills steadily (the generic cell rate algorithm).
#[derive(Debug)]
pub struct Meter {
    per_second: u64,
    /// How much unused time can be saved up.
    burst: Duration,
    /// When everything charged so far is paid for.
    paid_at: AtomicU64,
}

impl Meter {
    /// Creates a meter with a full budget. `per_second` must not be 0.
    #[must_use]
    pub fn new(per_second: u64, burst: Duration) -> Self {
        Self { per_second, burst, paid_at: AtomicU64::new(0) }
    }

    /// Returns how long it takes until the budget is out of debt.
    #[must_use]
    #[inline]
    pub fn wait(&self, now: Moment) -> Duration {
        Moment(self.paid_at.load(Ordering::Relaxed)).since(now).saturating_sub(self.burst)
    }

    /// Charges one unit, unless the budget is in debt.
    #[inline]
    pub fn take(&self, now: Moment) -> bool {
        let has_budget = self.wait(now).is_zero();
        if has_budget {
            self.charge(1, now);
        }
        has_budget
    }

    /// Charges `amount`, even if that puts the budget into debt.
    #[inline]
    pub fn charge(&self, amount: u64, now: Moment) {
        self.change(|paid_at| paid_at.max(now.0).saturating_add(self.nanos(amount)));
    }

    /// Takes back a charge.
    pub fn refund(&self, amount: u64) {
        self.change(|paid_at| paid_at.saturating_sub(self.nanos(amount)));
    }

    /// Returns whether everything charged so far is paid for.
    pub fn is_full(&self, now: Moment) -> bool {
        self.paid_at.load(Ordering::Relaxed) <= now.0
    }

    #[inline]
    fn nanos(&self, amount: u64) -> u64 {
        amount.saturating_mul(1_000_000_000).div_ceil(self.per_second)
    }

    fn change(&self, change: impl Fn(u64) -> u64) {
        let _ =
            self.paid_at.try_update(Ordering::Relaxed, Ordering::Relaxed, |it| Some(change(it)));
    }
}
