//! A Store's disk work, run on its worker thread. A full disk postpones most chores; any other disk
//! failure aborts the process.
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, KvEngine};
use troupe_storage::failure;
use troupe_storage::region_state::{ApplyState, apply_key};
use troupe_types::{LogIndex, RegionId, codec};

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
        let row = or_fatal(engine.get_persisted(Cf::Raft, &apply_key(*region)))?;
        let state = codec::decode::<ApplyState>(&row);
        let state = state.map_err(|source| StorageError::Corrupt { what: "applied index", source });
        Some((*region, or_fatal(state).applied))
    };
    Some(regions.iter().filter_map(durable).collect())
}
