//! Lanes: timestamps that PD leaves to single nodes, for homes with local timestamps. ADR 38 has the rules.
use crate::ids::{TIMESTAMP_LOGICAL_BITS, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Number of nodes that can have a lane at once.
pub const LANES: u64 = 1 << u8::BITS;
/// The lanes begin at this logical counter. PD's largest batch fits below it.
pub const FIRST_LANE: u64 = 1 << 16;
/// Until its grants end, PD takes at most this long to advance by a millisecond.
pub const PD_PACE: Duration = Duration::from_millis(2);
/// [`PD_PACE`] as a node must assume it, whose clock may be 10% faster.
pub const NODE_PACE: Duration = Duration::from_micros(2500);

const _: () = assert!(super::MAX_TIMESTAMP_BATCH as u64 <= FIRST_LANE);

impl Timestamp {
    /// Returns whether a node may have taken this from its lane. While there are no lanes, a very busy
    /// PD issues such timestamps too.
    #[must_use]
    pub const fn is_in_lane(self) -> bool {
        self.logical() >= FIRST_LANE && self.get() != Self::MAX.get()
    }
}

/// The timestamps of one lane, between `from` and the millisecond `until_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaneGrant {
    pub lane: u8,
    /// Issued by PD for this grant.
    pub from: Timestamp,
    pub until_ms: u64,
}

impl LaneGrant {
    /// Returns the grant's first timestamp above `ts`, if it has one.
    #[must_use]
    pub fn after(&self, ts: Timestamp) -> Option<Timestamp> {
        let (ts, lane) = (ts.max(self.from), u64::from(self.lane));
        let logical = ((ts.logical() + 1).max(FIRST_LANE) - lane).next_multiple_of(LANES) + lane;
        let (ms, logical) = match logical < 1 << TIMESTAMP_LOGICAL_BITS {
            true => (ts.physical_ms(), logical),
            false => (ts.physical_ms() + 1, FIRST_LANE + lane),
        };
        (ms < self.until_ms).then(|| Timestamp::compose(ms, logical))
    }
}

#[cfg(test)]
mod tests;
