//! Reads a replica's state rows for threads that must not wait for the disk.
use std::sync::Arc;
use tokio::sync::oneshot;
use troupe_runtime::cell::ReplyTo;
use troupe_runtime::env::Worker;
use troupe_storage::StorageError;
use troupe_storage::engine::KvSnapshot;
use troupe_storage::region_state::{ApplyState, ReplicaState, apply_state_in, replica_state_in};
use troupe_types::RegionId;

/// A replica's state and its applied index, as far as they exist.
pub(crate) type Rows = Result<(Option<ReplicaState>, Option<ApplyState>), StorageError>;

fn read(view: &dyn KvSnapshot, region: RegionId) -> Rows {
    Ok((replica_state_in(view, region)?, apply_state_in(view, region)?))
}

/// Returns the rows of `region`, or `None` if they are not in memory.
pub(crate) fn cached(view: &dyn KvSnapshot, region: RegionId) -> Option<Rows> {
    let rows = read(view.in_memory().as_deref().unwrap_or(view), region);
    (!matches!(rows, Err(StorageError::NotInMemory))).then_some(rows)
}

/// Reads the rows of `region` on `pool`, which also caches them. Holds `permit` until then.
pub(crate) fn fetch(
    view: Arc<dyn KvSnapshot>,
    region: RegionId,
    pool: &dyn Worker,
    permit: impl Send + 'static,
) -> oneshot::Receiver<Rows> {
    let (reply, rows) = ReplyTo::channel();
    pool.run(Box::new(move || {
        let _permit = permit;
        reply.send(read(&*view, region));
    }));
    rows
}
