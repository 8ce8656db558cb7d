//! What nodes tell each other about the time, and how timestamps relate to dates.
use crate::ids::UnixMillis;
use serde::{Deserialize, Serialize};

/// How well a node knows the cluster's time, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClockTrust {
    /// The node has just started, and has only its own wall clock.
    Unchecked,
    /// No majority of the clocks has agreed since the cluster started.
    Guessed,
    /// A majority has agreed, and monotonic clocks have kept the time since.
    Confirmed,
}

/// A node's clocks, in microseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    /// The machine's wall clock.
    pub wall_us: i64,
    /// The cluster's time, as this node keeps it.
    pub time_us: i64,
    pub trust: ClockTrust,
    /// Set only by PD's leader.
    pub shift: Option<TimestampShift>,
}

/// How far timestamps run ahead of the cluster's time. They cannot follow when that is set back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimestampShift {
    /// 0 unless the time has been set back.
    pub ms: u64,
    /// When PD found the timestamps ahead. It cannot tell when they got there.
    pub since: UnixMillis,
}

impl TimestampShift {
    /// Returns the date at which the physical part of timestamps is `ms`.
    #[must_use]
    pub fn date_of(self, UnixMillis(ms): UnixMillis) -> UnixMillis {
        UnixMillis(if ms <= self.since.get() { ms } else { ms.saturating_sub(self.ms) })
    }

    /// Returns the physical part of the timestamps issued at `date`, or `None` if that is unknown.
    #[must_use]
    pub fn physical_at(self, date: UnixMillis) -> Option<UnixMillis> {
        (date >= self.since).then(|| UnixMillis(date.get().saturating_add(self.ms)))
    }
}
