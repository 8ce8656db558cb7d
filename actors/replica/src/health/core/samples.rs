//! Tells a delay that lasts from a hiccup.
use super::INTERVAL;
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::Moment;

/// A delay has lasted if this many samples of the last `WINDOW` had it. They need not be in a row,
/// so a fault that comes and goes is noticed too.
const LASTING: usize = 6;
pub(super) const WINDOW: Duration = INTERVAL.saturating_mul(24);
/// A delay is familiar sooner and for longer than it lasts. If all Stores become slow or fast at
/// once, none is then found to be slower than the others.
const FAMILIAR: usize = 3;
const KEPT: usize = 30;

/// The latest samples of one kind of delay, oldest first.
#[derive(Debug, Default)]
pub(super) struct Samples(VecDeque<(Moment, Duration)>);

fn nth_longest(n: usize, delays: impl Iterator<Item = Duration>) -> Duration {
    let mut delays: Vec<_> = delays.collect();
    delays.sort_unstable();
    delays.into_iter().nth_back(n - 1).unwrap_or_default()
}

impl Samples {
    pub(super) fn add(&mut self, delay: Duration, now: Moment) {
        if self.0.len() == KEPT {
            self.0.pop_front();
        }
        self.0.push_back((now, delay));
    }

    /// Returns the longest delay that has lasted.
    pub(super) fn lasting(&self, now: Moment) -> Duration {
        let recent = self.0.iter().filter(|(at, _)| now.since(*at) < WINDOW);
        nth_longest(LASTING, recent.map(|(_, delay)| *delay))
    }

    /// Returns the longest familiar delay. It does not fade without new samples: a Store that has
    /// given its work away must not look faster than the one that took it.
    pub(super) fn familiar(&self) -> Duration {
        nth_longest(FAMILIAR, self.0.iter().map(|(_, delay)| *delay))
    }

    pub(super) fn latest(&self) -> Duration {
        self.0.back().map_or(Duration::ZERO, |(_, delay)| *delay)
    }

    pub(super) fn longest(&self) -> Duration {
        nth_longest(1, self.0.iter().map(|(_, delay)| *delay))
    }
}
