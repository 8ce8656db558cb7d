//! When to restart, how long to wait, when to give up. Pure.
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::Moment;

/// A child's restart limit and backoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Maximum number of restarts within `window`.
    pub restarts: u32,
    /// How long a crash counts towards the limit.
    pub window: Duration,
    /// Delay before the first restart. Doubles with each further restart in the window.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// How long a crash counts towards a storm among the actor's siblings.
    pub storm_window: Duration,
}

impl Default for Policy {
    /// 3 restarts in 10 minutes, after 100 ms, 200 ms, 400 ms.
    fn default() -> Self {
        Self {
            restarts: 3,
            window: Duration::from_secs(600),
            storm_window: Duration::from_secs(60),
            backoff_min: Duration::from_millis(100),
            backoff_max: Duration::from_secs(30),
        }
    }
}

impl Policy {
    /// Returns a policy that never gives up.
    #[must_use]
    pub fn endless() -> Self {
        let (restarts, window) = (u32::MAX, Duration::from_secs(60));
        Self { restarts, window, backoff_max: Duration::from_secs(10), ..Self::default() }
    }
}

/// What to do after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Restart after this delay.
    RestartAfter(Duration),
    /// The restart limit is exceeded.
    GiveUp,
}

/// Counts the crashes of one child.
#[derive(Clone, Debug)]
pub struct RestartPolicy {
    policy: Policy,
    crashes: VecDeque<Moment>,
}

impl RestartPolicy {
    /// Creates a counter with no recorded crashes.
    #[must_use]
    pub fn new(policy: Policy) -> Self {
        Self { policy, crashes: VecDeque::new() }
    }

    /// Records a crash. `jitter` is a random number, used to add up to 25% to the delay.
    pub fn on_crash(&mut self, now: Moment, jitter: u64) -> Decision {
        while self.crashes.front().is_some_and(|at| now.since(*at) > self.policy.window) {
            self.crashes.pop_front();
        }
        self.crashes.push_back(now);
        let crashes = u32::try_from(self.crashes.len()).unwrap_or(u32::MAX);
        if crashes > self.policy.restarts {
            return Decision::GiveUp;
        }
        let wait = self.policy.backoff_min.saturating_mul(1 << (crashes - 1).min(16));
        let wait = wait.min(self.policy.backoff_max);
        let spread = u64::try_from(wait.as_nanos() / 4).unwrap_or(u64::MAX).max(1);
        Decision::RestartAfter(wait + Duration::from_nanos(jitter % spread))
    }
}

/// Detects many children of a Store crashing together, which points to a common cause.
#[derive(Clone, Debug)]
pub struct CrashRateMeter {
    window: Duration,
    minimum: usize,
    crashes: VecDeque<Moment>,
}

impl CrashRateMeter {
    /// Creates a meter that reports a storm when the crashes within `window` exceed both `minimum`
    /// and 1% of the children.
    #[must_use]
    pub fn new(minimum: usize, window: Duration) -> Self {
        Self { window, minimum, crashes: VecDeque::new() }
    }

    /// Records a crash of one of `children` and returns whether there is a storm.
    pub fn on_crash(&mut self, now: Moment, children: usize) -> bool {
        while self.crashes.front().is_some_and(|at| now.since(*at) > self.window) {
            self.crashes.pop_front();
        }
        self.crashes.push_back(now);
        self.crashes.len() > self.minimum.max(children / 100)
    }
}
