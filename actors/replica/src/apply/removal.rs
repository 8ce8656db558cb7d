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
    let mut executor = executor.lock_unless_full(engine)?;
    let (held, ranges) = (executor.begin_removal(region, peer), executor.ranges().clone());
    drop(executor);
    let Some((keys, tombstone)) = held else { return engine.make_durable() };
    engine.remove_range(&keys.data_range(), tombstone)?;
    ranges.lock().remove(region);
    Ok(())
}
