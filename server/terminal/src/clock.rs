//! The real clock, for CLI commands. Nodes get their clock from their environment.
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Reads the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "CLI commands measure real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Returns wall-clock seconds since the Unix epoch; negative if the clock is set before it.
#[expect(clippy::disallowed_methods, reason = "`troupe doctor` checks the system clock")]
pub fn unix_seconds() -> f64 {
    match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => since.as_secs_f64(),
        Err(error) => -error.duration().as_secs_f64(),
    }
}
