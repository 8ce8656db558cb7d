//! Removes the data of a replica that has left its group. This blocks on the disk, so it runs on
//! the installer thread and delays only that Region's work.
use super::executor::SharedExecutor;
use troupe_storage::StorageError;
use troupe_storage::engine::KvEngine;
use troupe_types::{PeerId, RegionId};

/// Removes the data of replica `peer` of `region` and writes a tombstone. Both are made durable,
/// because the Raft log is deleted next and a replica must never come back without its log.
///
/// Only keys that the replica still holds are deleted: its neighbour may have absorbed it.
///
/// # Errors
/// [`StorageError::DiskFull`]: try again later. Anything else is fatal for the Store.
pub fn remove(
    engine: &dyn KvEngine,
    executor: &SharedExecutor,
    region: RegionId,
    peer: PeerId,
) -> Result<(), StorageError> {
    remove_all(engine, executor, &[(region, peer)])
}

/// Like [`remove`], for replicas of different Regions, which share the sync.
pub(super) fn remove_all(
    engine: &dyn KvEngine,
    executor: &SharedExecutor,
    replicas: &[(RegionId, PeerId)],
) -> Result<(), StorageError> {
    if replicas.is_empty() {
        return Ok(());
    }
    let mut executor = executor.lock_unless_full(engine)?;
    let (mut regions, mut keys, mut tombstones) = (Vec::new(), Vec::new(), Vec::new());
    for &(region, peer) in replicas {
        if let Some((held, tombstone)) = executor.begin_removal(region, peer) {
            regions.push(region);
            keys.push(held.data_range());
            tombstones.push(tombstone);
        }
    }
    let ranges = executor.ranges().clone();
    drop(executor);
    // The removal of the others makes the tombstones of replicas without data durable too.
    if regions.is_empty() {
        return engine.make_durable();
    }
    engine.remove_ranges(keys.into_iter().zip(tombstones).collect())?;
    for region in regions {
        ranges.lock().remove(region);
    }
    Ok(())
}
