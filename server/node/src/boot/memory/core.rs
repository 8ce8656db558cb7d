//! Decides what a node gives up as it nears `node.memory`. Pure.
//!
//! ```text
//! 0 ──────────────────────── 75% ───────── 85% ───────── 92% ──────── 100%
//!    the caches take what      they shrink    writers       and then
//!    they are configured for                  are slowed    refused
//! ```
//! The rest is for sockets and the page cache, which a container counts too.
use std::time::Duration;
use troupe_actors::runtime::observe::memory::Pressure;

const SHRINK_PERCENT: u64 = 75;
const SLOW_PERCENT: u64 = 85;
const REFUSE_PERCENT: u64 = 92;
/// With less, every read would have to load its index and filter again.
const MIN_CACHE_PERCENT: u64 = 4;
/// A request takes about this many times the bytes that it declares, for copies and the allocator's waste.
const REQUEST_FACTOR: u64 = 3;

/// The sizes that a node is configured for, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) limit: u64,
    /// The block caches of all Stores together.
    pub(super) caches: u64,
}

/// A measurement, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    /// Includes the other two.
    pub(super) total: u64,
    pub(super) caches: u64,
    pub(super) requests: u64,
}

impl Budget {
    const fn share(self, percent: u64) -> u64 {
        self.limit / 100 * percent
    }

    /// Returns whether the caches have to give way.
    pub(super) const fn is_tight(self, total: u64) -> bool {
        total > self.share(SHRINK_PERCENT)
    }

    /// Returns the size of the caches: what everything else leaves them.
    pub(super) fn caches(self, usage: Usage) -> u64 {
        let left = (self.share(SHRINK_PERCENT) + usage.caches).saturating_sub(usage.total);
        left.max(self.share(MIN_CACHE_PERCENT)).min(self.caches)
    }

    /// Returns how much all requests may hold, such that they cannot reach the limit before the next measurement.
    pub(super) const fn requests(self, usage: Usage) -> u64 {
        let room = self.share(REFUSE_PERCENT).saturating_add(usage.requests * REQUEST_FACTOR);
        room.saturating_sub(usage.total) / REQUEST_FACTOR
    }

    pub(super) const fn pressure(self, total: u64) -> Pressure {
        if total > self.share(REFUSE_PERCENT) {
            Pressure::Refusing
        } else if total > self.share(SLOW_PERCENT) {
            Pressure::Slowing
        } else {
            Pressure::None
        }
    }

    /// Returns the time until the next measurement: as long as it takes to use up half of the
    /// remaining memory at a gigabyte a second.
    pub(super) fn pause(self, total: u64) -> Duration {
        let pause = Duration::from_nanos(self.share(SLOW_PERCENT).saturating_sub(total) / 2);
        pause.clamp(Duration::from_millis(20), Duration::from_secs(1))
    }
}
