//! Lets consecutive commands of a Region share one snapshot.
//!
//! All commands of a batch hold their latches before the first one runs, so their keys do not change
//! between that command's snapshot and their own turn. They had also arrived by then, so a lease that
//! covers the snapshot confirms their results too.
use super::{Executor, LeaderSnapshot};
use crate::router::PeerHandle;
use crate::txn_scheduler::core::Tenure;
use troupe_types::RegionError;

/// The latest snapshot of a batch. It must not serve a command that was started after the batch.
#[derive(Default)]
pub(in crate::txn_scheduler) struct BatchSnapshot(Option<LeaderSnapshot>);

impl BatchSnapshot {
    /// Returns a snapshot that was taken while the replica served in `tenure`.
    pub(super) fn get(
        &mut self,
        executor: &Executor,
        handle: PeerHandle,
        tenure: Tenure,
    ) -> Result<LeaderSnapshot, RegionError> {
        let fits = |it: &LeaderSnapshot| it.handle.region == handle.region && it.tenure == tenure;
        let leader = match self.0.take().filter(fits) {
            Some(leader) => leader,
            None => executor.snapshot(handle, tenure)?,
        };
        Ok(self.0.insert(leader).clone())
    }
}
