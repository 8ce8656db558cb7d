//! Estimates the memory used by rows and other items, for request memory limits.
//!
//! Per-item overhead is included, because thousands of nearly empty rows can still exhaust memory.
//! An item's JSON form is no larger than its footprint, apart from the encoding of its bytes.
use crate::command::RawRow;
use crate::key::{Key, KeyRange};
use crate::pd::RegionRoute;
use crate::txn::deadlock::{DeadlockRecord, LockWait, WaitEdge};
use crate::txn::session::{OneShotOutcome, TxnOpResult};
use crate::txn::{LockInfo, MvccHistory, MvccVersion, TxnRow};

/// Per-item overhead in addition to the key and value. A row is an 88-byte struct, and its key is a
/// separate allocation.
pub const ITEM_BYTES: u64 = 128;

/// A value whose memory use can be estimated.
pub trait Footprint {
    /// Returns the estimated memory use in bytes.
    fn footprint(&self) -> u64;
}

impl<T: Footprint> Footprint for [T] {
    fn footprint(&self) -> u64 {
        self.iter().map(T::footprint).sum()
    }
}

impl<T: Footprint> Footprint for Vec<T> {
    fn footprint(&self) -> u64 {
        self.as_slice().footprint()
    }
}

impl<T: Footprint> Footprint for Option<T> {
    fn footprint(&self) -> u64 {
        self.as_ref().map_or(0, T::footprint)
    }
}

impl<A: Footprint, B: Footprint> Footprint for (A, B) {
    fn footprint(&self) -> u64 {
        self.0.footprint() + self.1.footprint()
    }
}

/// Counts a standalone key or value as one item.
impl Footprint for Key {
    fn footprint(&self) -> u64 {
        self.len() as u64 + ITEM_BYTES
    }
}

impl Footprint for KeyRange {
    fn footprint(&self) -> u64 {
        (self.start.len() + self.end.len()) as u64 + ITEM_BYTES
    }
}

impl Footprint for RawRow {
    fn footprint(&self) -> u64 {
        self.key.footprint() + self.value.len() as u64
    }
}

impl Footprint for TxnRow {
    fn footprint(&self) -> u64 {
        self.key.footprint() + self.value.len() as u64
    }
}

impl Footprint for TxnOpResult {
    fn footprint(&self) -> u64 {
        match self {
            Self::Done | Self::Value(None) => ITEM_BYTES,
            Self::Value(Some(row)) => row.footprint(),
            Self::Rows { rows, rest } => ITEM_BYTES + rows.footprint() + rest.footprint(),
            Self::Taken { rows, next, .. } => ITEM_BYTES + rows.footprint() + next.footprint(),
        }
    }
}

impl Footprint for OneShotOutcome {
    fn footprint(&self) -> u64 {
        self.results.footprint()
    }
}

impl Footprint for LockInfo {
    fn footprint(&self) -> u64 {
        self.key.footprint() + self.primary.footprint() + self.secondaries.footprint()
    }
}

impl Footprint for MvccVersion {
    fn footprint(&self) -> u64 {
        ITEM_BYTES + self.value.as_ref().map_or(0, |value| value.len() as u64)
    }
}

impl Footprint for MvccHistory {
    fn footprint(&self) -> u64 {
        self.key.footprint() + self.lock.footprint() + self.versions.footprint()
    }
}

impl Footprint for WaitEdge {
    fn footprint(&self) -> u64 {
        self.key.footprint()
    }
}

impl Footprint for LockWait {
    fn footprint(&self) -> u64 {
        self.edge.footprint()
    }
}

impl Footprint for DeadlockRecord {
    fn footprint(&self) -> u64 {
        ITEM_BYTES + self.cycle.footprint()
    }
}

impl Footprint for RegionRoute {
    fn footprint(&self) -> u64 {
        self.region.range.footprint() + (1 + self.region.peers.len() as u64) * ITEM_BYTES
    }
}

#[cfg(test)]
mod tests;
