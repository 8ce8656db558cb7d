//! Counts the rows and the time of each executor, for `explain`.
use troupe_types::Moment;
pub use troupe_types::report::query::{Executor, Profile, Work};

/// Reads a monotonic clock.
pub(crate) type Clock<'a> = &'a dyn Fn() -> Moment;

/// Attributes the time between two laps to an executor.
pub(crate) struct Stopwatch<'a> {
    clock: Clock<'a>,
    last: Moment,
    pub(crate) profile: Profile,
}

impl<'a> Stopwatch<'a> {
    pub(crate) fn start(clock: Clock<'a>) -> Self {
        Self { clock, last: clock(), profile: Profile::default() }
    }

    pub(crate) fn lap(&mut self, executor: Executor, rows: usize) {
        let now = (self.clock)();
        self.profile.add(executor, rows as u64, now.since(self.last));
        self.last = now;
    }
}
