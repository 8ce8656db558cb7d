//! The cluster's time: a clock that one wrong wall clock cannot move.
//!
//! A node's [`Clock::unix`] is this time, so whatever stamps or judges an expiry uses the same clock.
//! [`core`] has the rules, and the PD actor on each node fetches the other nodes' readings.
pub mod core;

use self::core::{Answer, Offset, TOLERANCE, Timekeeper, Voters, offset, shown};
use super::env::Clock;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;
use troupe_types::pd::clock::{ClockReading, ClockTrust, TimestampShift};
use troupe_types::{Moment, NodeId, UnixMillis};

/// Ends every message about a wrong clock.
pub const ADVICE: &str = "See docs/operating/accidents.md#a-clock-is-wrong";
/// A wall clock that is further than this from the cluster's time is reported.
pub const MAX_OFFSET_MS: u64 = 1000;
/// Attempts to read the wall clock without being descheduled.
const READ_ATTEMPTS: usize = 3;

/// Wraps a machine's clocks. Reading the time takes no lock.
pub struct ClusterClock {
    machine: Arc<dyn Clock>,
    keeper: Mutex<Timekeeper>,
    /// Copies of the keeper's last decision.
    time: AtomicI64,
    is_checked: AtomicBool,
    shift: ArcSwap<TimestampShift>,
}

/// How a node sees the clocks. Offsets are from the cluster's time, and positive if a clock is ahead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockStatus {
    pub trust: ClockTrust,
    pub own_offset_ms: i64,
    /// The other voters that have answered.
    pub offsets_ms: Vec<(NodeId, i64)>,
}

impl ClusterClock {
    /// Starts at the machine's wall clock.
    #[must_use]
    pub fn new(machine: Arc<dyn Clock>) -> Self {
        let wall = wall_of(&*machine);
        Self {
            machine,
            keeper: Mutex::new(Timekeeper::new(wall)),
            time: AtomicI64::new(wall),
            is_checked: AtomicBool::new(false),
            shift: ArcSwap::default(),
        }
    }

    /// Returns whether the time is more than this machine's own opinion.
    #[must_use]
    #[inline]
    pub fn is_checked(&self) -> bool {
        self.is_checked.load(Ordering::Acquire)
    }

    /// Returns the answer to another node's request.
    #[must_use]
    pub fn reading(&self, leads_pd: bool) -> ClockReading {
        let keeper = self.keeper.lock();
        ClockReading {
            wall_us: self.machine.unix_micros().cast_signed(),
            time_us: shown(keeper.time(), self.now()),
            trust: keeper.trust(),
            shift: leads_pd.then(|| self.shift()),
        }
    }

    /// Records the reading that `node` has just returned.
    pub fn hear(&self, node: NodeId, reading: ClockReading, asked: Moment) {
        if let Some(shift) = reading.shift {
            self.set_shift(shift);
        }
        self.keeper.lock().hear(node, Answer { reading, asked, received: self.now() });
    }

    /// See [`Timekeeper::lead`].
    pub fn lead(&self, recorded: UnixMillis) {
        let recorded_us = recorded.get().cast_signed().saturating_mul(1000);
        self.keeper.lock().lead(offset(recorded_us, self.now()));
    }

    /// Publishes the shift that PD's leader uses.
    pub fn set_shift(&self, shift: TimestampShift) {
        if shift != self.shift() {
            self.shift.store(Arc::new(shift));
        }
    }

    /// Corrects the time. If a checked time has jumped, returns by how many milliseconds.
    pub fn decide(&self, voters: Voters) -> Option<i64> {
        let mut keeper = self.keeper.lock();
        keeper.decide(self.now(), wall_of(&*self.machine), voters);
        let moved = keeper.time().saturating_sub(self.time.swap(keeper.time(), Ordering::Relaxed));
        let is_checked = keeper.trust() != ClockTrust::Unchecked;
        let was_checked = self.is_checked.swap(is_checked, Ordering::Release);
        (was_checked && moved.saturating_abs() > TOLERANCE).then_some(moved / 1000)
    }

    /// Returns how far each wall clock is from the time.
    #[must_use]
    pub fn status(&self) -> ClockStatus {
        let keeper = self.keeper.lock();
        let ahead_ms = |wall: Offset| wall.saturating_sub(keeper.time()) / 1000;
        ClockStatus {
            trust: keeper.trust(),
            own_offset_ms: ahead_ms(wall_of(&*self.machine)),
            offsets_ms: keeper.other_walls().map(|(node, wall)| (node, ahead_ms(wall))).collect(),
        }
    }

    fn millis(&self, time: Offset) -> UnixMillis {
        UnixMillis(shown(time, self.machine.now()).max(0).cast_unsigned() / 1000)
    }
}

/// A pause between reading the two clocks would look like a jump.
fn wall_of(machine: &dyn Clock) -> Offset {
    let read = |_| -> (Duration, Offset) {
        let before = machine.now();
        let wall = offset(machine.unix_micros().cast_signed(), before);
        (machine.now().since(before), wall)
    };
    (1..READ_ATTEMPTS).map(read).fold(read(0), Ord::min).1
}

impl Clock for ClusterClock {
    fn now(&self) -> Moment {
        self.machine.now()
    }

    fn unix(&self) -> UnixMillis {
        self.millis(self.time.load(Ordering::Relaxed))
    }

    fn unix_micros(&self) -> u64 {
        self.machine.unix_micros()
    }

    fn certain_unix(&self) -> Option<UnixMillis> {
        self.keeper.lock().certain_time().map(|time| self.millis(time))
    }

    fn shift(&self) -> TimestampShift {
        **self.shift.load()
    }

    fn cluster(&self) -> Option<&Self> {
        Some(self)
    }
}

#[cfg(test)]
mod tests;
