//! Simulated clocks: tokio's paused time scaled by a per-node rate, which also applies to timers.
//! The monotonic clock can freeze briefly; the wall clock can freeze or jump.
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::runtime::env::Clock;
use troupe_types::{Moment, UnixMillis};

/// Initial monotonic time, large enough that subtracting a few seconds never underflows.
const OFFSET: Duration = Duration::from_secs(3600);
/// Initial wall-clock time, in 2026.
const UNIX_START_MS: u64 = 1_780_000_000_000;

/// A node's monotonic and wall clocks. Invariant: `now` never decreases, whatever the drift.
pub struct SimClock {
    start: Instant,
    pace: Mutex<Pace>,
}

struct Pace {
    /// True time at which this rate was set.
    since: Duration,
    /// Monotonic clock reading at `since`.
    shown: u64,
    /// Drift in parts per million; positive is fast.
    ppm: i64,
    unix_ahead_ms: i64,
    /// True time until which the monotonic clock stays at `shown`.
    frozen_until: Duration,
    /// The frozen wall-clock reading, and the true time at which it unfreezes.
    unix_frozen: Option<(u64, Duration)>,
}

impl SimClock {
    /// Creates a clock with no drift, starting at `start`.
    #[must_use]
    pub fn new(start: Instant) -> Self {
        let shown = Moment(0).after(OFFSET).0;
        let pace = Pace {
            since: Duration::ZERO,
            shown,
            ppm: 0,
            unix_ahead_ms: 0,
            frozen_until: Duration::ZERO,
            unix_frozen: None,
        };
        Self { start, pace: Mutex::new(pace) }
    }

    /// Sets the drift in parts per million: positive is fast, negative is slow.
    pub fn set_drift(&self, ppm: i64) {
        let shown = self.now().0;
        let mut pace = self.pace.lock().unwrap();
        *pace = Pace { since: self.start.elapsed(), shown, ppm, ..*pace };
    }

    /// Freezes the monotonic clock for `duration`. It then resumes from the same reading.
    pub fn freeze(&self, duration: Duration) {
        let (shown, now) = (self.now().0, self.start.elapsed());
        let mut pace = self.pace.lock().unwrap();
        let until = pace.frozen_until.max(now + duration);
        *pace = Pace { since: now, shown, frozen_until: until, ..*pace };
    }

    /// Freezes the wall clock for `duration`. It then catches up.
    pub fn freeze_unix(&self, duration: Duration) {
        let (shown, until) = (self.unix().0, self.start.elapsed() + duration);
        self.pace.lock().unwrap().unix_frozen = Some((shown, until));
    }

    /// Converts a duration on this clock to true time.
    #[must_use]
    pub fn true_time(&self, duration: Duration) -> Duration {
        let ppm = self.pace.lock().unwrap().ppm;
        let pace = u64::try_from(1_000_000 + ppm).expect("no clock runs backwards");
        let nanos = duration.as_nanos() * 1_000_000 / u128::from(pace);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Steps the wall clock by `ms` milliseconds. The monotonic clock does not step.
    pub fn step_unix(&self, ms: i64) {
        self.pace.lock().unwrap().unix_ahead_ms += ms;
    }
}

impl Clock for SimClock {
    fn now(&self) -> Moment {
        let pace = self.pace.lock().unwrap();
        let since = pace.since.max(pace.frozen_until);
        let gone = i128::try_from(self.start.elapsed().saturating_sub(since).as_nanos()).unwrap();
        let shown = i128::from(pace.shown) + gone + gone * i128::from(pace.ppm) / 1_000_000;
        Moment(u64::try_from(shown).unwrap())
    }

    fn unix_micros(&self) -> u64 {
        let part = u64::from(self.start.elapsed().subsec_micros() % 1000);
        self.unix().get() * 1000 + part
    }

    fn unix(&self) -> UnixMillis {
        let now = self.start.elapsed();
        let pace = self.pace.lock().unwrap();
        if let Some((shown, _)) = pace.unix_frozen.filter(|(_, until)| now < *until) {
            return UnixMillis(shown);
        }
        let elapsed = u64::try_from(now.as_millis()).unwrap();
        UnixMillis((UNIX_START_MS + elapsed).saturating_add_signed(pace.unix_ahead_ms))
    }
}

#[cfg(test)]
mod tests;
