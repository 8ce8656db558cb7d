//! Simulated free disk space. It affects only snapshots: the in-memory disks accept all writes.
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use troupe_storage::engine::KvEngine;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_types::KeyRange;
use troupe_types::pd::MIN_FREE_BYTES_TO_INSTALL;

/// Size of each disk. A snapshot must leave [`MIN_FREE_BYTES_TO_INSTALL`] bytes of it free.
const CAPACITY: u64 = 4 << 30;

/// A disk with limited free space.
struct LimitedDisk {
    engine: Arc<MemoryEngine>,
    /// Maximum bytes that the engine may hold.
    limit: u64,
}

/// Disks with limited free space, keyed by node directory.
static LIMITED_DISKS: Mutex<BTreeMap<PathBuf, LimitedDisk>> = Mutex::new(BTreeMap::new());

fn held(engine: &MemoryEngine) -> u64 {
    engine.approximate_bytes(&KeyRange::default())
}

/// Returns the total and free bytes of the simulated disk that holds `folder`.
#[must_use]
pub fn space_of(folder: &Path) -> Option<(u64, u64)> {
    let all = LIMITED_DISKS.lock().unwrap();
    let little = folder.parent().and_then(|node| all.get(node));
    let free = |disk: &LimitedDisk| {
        MIN_FREE_BYTES_TO_INSTALL + disk.limit.saturating_sub(held(&disk.engine))
    };
    Some((CAPACITY, little.map_or(CAPACITY, free)))
}

/// Limits free space to `bytes` for the node in directory `node`, or removes the limit if `None`.
pub(super) fn set_room(node: &Path, engine: &Arc<MemoryEngine>, bytes: Option<u64>) {
    let little =
        bytes.map(|bytes| LimitedDisk { engine: engine.clone(), limit: held(engine) + bytes });
    let mut all = LIMITED_DISKS.lock().unwrap();
    match little {
        Some(little) => all.insert(node.to_owned(), little),
        None => all.remove(node),
    };
}
