//! Snapshots that a Store lends to a caller on the same node. These types never cross the network.
use std::sync::Arc;
use troupe_storage::engine::KvSnapshot;
use troupe_types::pd::drops::DroppedKeys;
use troupe_types::request::RegionTarget;
use troupe_types::txn::{LockInfo, ReadView, TxnError};
use troupe_types::{KeyRange, LogIndex, RegionError, RegionId, StoreId};

/// Asks for a snapshot from which `view` can read `range`.
#[derive(Clone, Debug)]
pub struct SnapshotRequest {
    pub store: StoreId,
    pub target: RegionTarget,
    pub range: KeyRange,
    pub view: ReadView,
    pub freshness: Freshness,
    /// Whether locks above the view's timestamp block the read too.
    pub rejects_newer: bool,
}

/// How a replica knows that it has everything that a view can see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    Leader,
    /// It has applied the index that the leader has returned for the view.
    Applied(LogIndex),
    /// Its resolved timestamp has reached the view's.
    Resolved,
}

/// Why a replica lends no snapshot, or why a snapshot can no longer be trusted.
#[derive(Debug)]
pub enum SnapshotRefusal {
    Region(RegionError),
    /// The timestamp is in the future, or below the safe point.
    Timestamp(Box<TxnError>),
    /// See [`Freshness::Resolved`].
    Unresolved,
}

impl From<RegionError> for SnapshotRefusal {
    fn from(error: RegionError) -> Self {
        Self::Region(error)
    }
}

/// A Region's data. It stays valid if the Region splits, moves or gets a new leader.
pub struct LentSnapshot {
    pub data: Arc<dyn KvSnapshot>,
    /// The blocking locks that were still being written, in key order.
    pub unwritten_locks: Vec<LockInfo>,
    pub lender: Box<dyn Lender>,
}

/// The replica behind a [`LentSnapshot`].
pub trait Lender: Send + Sync {
    /// Must succeed after rows are read and before they are used: garbage collection ignores snapshots.
    fn check(&self) -> Result<(), SnapshotRefusal>;

    /// Returns the keys that the snapshot lacks because of a drop. A read must fail once it reaches one.
    fn dropped(&self) -> Option<&DroppedKeys> {
        None
    }

    fn region(&self) -> RegionId;

    /// Counts a batch of `bytes` towards the Region's load. `ends` are its first and last key.
    fn record(&self, ends: Option<[&[u8]; 2]>, bytes: u64);
}
