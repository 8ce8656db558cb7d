//! Which Region holds which keys, and how that changes. `docs/internals/regions.md` describes the protocol.
//!
//! | file | subject |
//! |---|---|
//! | [`change`] | what each step of a split or merge does to a Region's descriptor |
//! | `map.rs` | the ranges that the replicas on one Store hold |
//!
//! Leaders propose the steps in `region_peer/core/ranges.rs`, Apply carries them out in
//! `apply/executor/ranges.rs`, and the Store starts and stops replicas in `store/actor/ranges.rs`.
mod map;

pub use map::{Holder, Neighbours, Phase, RangeMap};
pub use troupe_storage::range_change as change;

use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use troupe_types::RegionId;

/// A Store's [`RangeMap`]. Only Apply changes it.
#[derive(Clone, Debug, Default)]
pub struct Ranges(Arc<Mutex<RangeMap>>);

impl Ranges {
    /// Shares `map` between threads.
    #[must_use]
    pub fn new(map: RangeMap) -> Self {
        Self(Arc::new(Mutex::new(map)))
    }

    /// Locks the map. Never hold the lock during disk work.
    pub fn lock(&self) -> MutexGuard<'_, RangeMap> {
        self.0.lock()
    }
}

/// A change to the [`RangeMap`] that the Store must act on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MapChange {
    /// A replica was created by a split of `parent`, or as one of the cluster's first.
    Created { region: RegionId, parent: Option<RegionId> },
    /// A replica applied a step of a split or merge, or installed a snapshot.
    Changed(RegionId),
    /// A replica's keys were taken over by its left neighbour. That may not be durable yet.
    Absorbed(RegionId),
}

#[cfg(test)]
mod tests;
