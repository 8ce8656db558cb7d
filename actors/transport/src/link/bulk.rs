//! Decides which Regions use the link for bulk to a far node. Pure.
//!
//! On a slow link, megabytes of one Region would hold up the small entries and heartbeats of all others for
//! seconds. A connection of their own leaves them only the network's queue in common.
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::{Moment, RegionId};

/// A message of this size takes 13 ms at 20 Mbit/s.
pub const BULK_BYTES: usize = 32 << 10;
/// By then, a Region's large messages have most likely arrived. Raft sends again what is overtaken.
const QUIET: Duration = Duration::from_secs(10);

/// When each Region has last sent a large message to one node.
#[derive(Debug, Default)]
pub struct BulkRegions {
    latest: BTreeMap<RegionId, Moment>,
    next_sweep: Moment,
}

impl BulkRegions {
    /// Returns whether a message of `bytes` takes the link for bulk. The Region's later messages follow it,
    /// so that they stay in order.
    pub fn is_bulk(&mut self, region: RegionId, bytes: usize, now: Moment) -> bool {
        if now >= self.next_sweep {
            self.latest.retain(|_, at| now.since(*at) < QUIET);
            self.next_sweep = now.after(QUIET / 10);
        }
        if bytes >= BULK_BYTES {
            self.latest.insert(region, now);
        }
        self.latest.contains_key(&region)
    }
}

#[cfg(test)]
mod tests;
