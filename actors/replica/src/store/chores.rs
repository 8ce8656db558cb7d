//! A Store's disk work, run on its worker thread. A full disk postpones most chores; any other disk
//! failure aborts the process.
use troupe_storage::StorageError;
use troupe_storage::engine::KvEngine;
use troupe_storage::failure;
use troupe_storage::region_state::read_durable_apply_state;
use troupe_types::{LogIndex, RegionId};

/// Unwraps `result`, aborting the process on an error.
pub fn or_fatal<T>(result: Result<T, StorageError>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => failure::fatal(&error),
    }
}

/// Like [`or_fatal`], but returns `None` if the disk is full, so the chore can be retried later.
pub fn unless_full<T>(result: Result<T, StorageError>) -> Option<T> {
    match result {
        Err(StorageError::DiskFull) => None,
        other => Some(or_fatal(other)),
    }
}

/// Makes applied data durable and returns the durable applied index of each of `regions`, or `None`
/// if the disk is full.
pub fn durable_indexes(
    engine: &dyn KvEngine,
    regions: &[RegionId],
) -> Option<Vec<(RegionId, LogIndex)>> {
    unless_full(engine.make_durable())?;
    let durable = |region: &RegionId| {
        let state = or_fatal(read_durable_apply_state(engine, *region))?;
        Some((*region, state.applied))
    };
    Some(regions.iter().filter_map(durable).collect())
}
