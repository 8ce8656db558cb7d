//! The engine snapshots that Apply took at check entries, until a checker asks for their checksums.
//!
//! Hashing starts only on request, so an entry that is replayed after a restart, or applied long
//! after its check gave up, costs no scan.
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use troupe_storage::engine::KvSnapshot;
use troupe_types::{LogIndex, RegionId};

/// Maximum number of snapshots, each of which keeps the engine from freeing overwritten data.
pub(super) const MAX_PINS: usize = 8;

/// A Store's pinned snapshots, oldest first.
#[derive(Default)]
pub struct PinnedSnapshots(Mutex<VecDeque<Pin>>);

struct Pin {
    entry: (RegionId, LogIndex),
    snapshot: Arc<dyn KvSnapshot>,
    has_been_swept: bool,
}

impl PinnedSnapshots {
    /// Keeps `snapshot`, in which `region` has applied exactly the entries up to `index`. Drops the
    /// oldest snapshot if there are too many.
    pub fn pin(&self, region: RegionId, index: LogIndex, snapshot: Arc<dyn KvSnapshot>) {
        let mut pins = self.0.lock();
        if pins.len() == MAX_PINS {
            pins.pop_front();
        }
        pins.push_back(Pin { entry: (region, index), snapshot, has_been_swept: false });
    }

    /// Removes and returns the snapshot of the entry at `index`.
    pub fn take(&self, region: RegionId, index: LogIndex) -> Option<Arc<dyn KvSnapshot>> {
        let mut pins = self.0.lock();
        let at = pins.iter().position(|pin| pin.entry == (region, index))?;
        pins.remove(at).map(|pin| pin.snapshot)
    }

    /// Drops the snapshots that were already there at the previous call.
    pub(super) fn sweep(&self) {
        self.0.lock().retain_mut(|pin| !std::mem::replace(&mut pin.has_been_swept, true));
    }
}

impl std::fmt::Debug for PinnedSnapshots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.lock().iter().map(|pin| pin.entry)).finish()
    }
}
