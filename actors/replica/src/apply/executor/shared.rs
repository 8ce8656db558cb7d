//! Lets several threads apply entries at once.
//!
//! Ordinary entries touch only their own Region's keys and state, so a round of them borrows that
//! state and runs beside other such rounds. Everything else may involve other Regions, and runs alone.
use super::{Executor, RegionOutcome, Task, ingest, is_special};
use crate::region_peer::Waiter;
use crate::region_peer::core::CommittedEntry;
use parking_lot::{MappedRwLockWriteGuard, Mutex, RwLock, RwLockWriteGuard};
use std::sync::Arc;
use std::time::Duration;
use troupe_storage::StorageError;
use troupe_storage::engine::KvEngine;
use troupe_types::{Generation, RegionId};

/// The executor, as shared by the apply threads and the installer thread.
#[derive(Clone)]
pub struct SharedExecutor(Arc<RwLock<Mutex<Executor>>>);

/// Exclusive access to the executor.
pub type Exclusive<'a> = MappedRwLockWriteGuard<'a, Executor>;

fn is_ordinary(task: &Task) -> bool {
    let Task::ApplyCommitted { entries, .. } = task else { return false };
    !entries.iter().any(|committed| is_special(&committed.entry))
}

impl SharedExecutor {
    /// Shares `executor` between threads.
    #[must_use]
    pub fn new(executor: Executor) -> Self {
        Self(Arc::new(RwLock::new(Mutex::new(executor))))
    }

    /// Runs one round. Rounds that run at the same time must have no Region in common. A merge applies
    /// entries of its source too, so `report` is called before such a round can begin.
    pub fn run(&self, tasks: Vec<Task>, report: impl FnOnce(Vec<RegionOutcome>)) {
        if !tasks.iter().all(is_ordinary) {
            let mut all = self.lock();
            return report(all.run(tasks));
        }
        let shared = self.0.read();
        let mut part = shared.lock().lend(tasks.iter().map(Task::region));
        let done = part.run(tasks);
        shared.lock().regions.extend(part.regions);
        report(done);
    }

    /// Like [`Self::run`], for one entry with files. Splits and merges do not wait while they are staged.
    pub(crate) fn ingest(
        &self,
        (region, generation): (RegionId, Generation),
        committed: CommittedEntry<Waiter>,
        report: impl FnOnce(Vec<RegionOutcome>),
    ) {
        let Executor { engine, shared, .. } = self.0.read().lock().lend([]);
        let staged = ingest::stage(&*engine, &shared, &committed.entry);
        let all = self.0.read();
        let (mut part, mut done) = (all.lock().lend([region]), Vec::new());
        part.apply_staged((region, generation), committed, staged, &mut done);
        all.lock().regions.extend(part.regions);
        report(done);
    }

    /// Waits until no other thread uses the executor. Only for the apply threads.
    pub fn lock(&self) -> Exclusive<'_> {
        RwLockWriteGuard::map(self.0.write(), Mutex::get_mut)
    }

    /// Waits until the executor is free, or fails if the disk is full. On a full disk a write blocks,
    /// and an apply thread with it. The installer thread must not block, because its next job may
    /// free the space.
    pub fn lock_unless_full(&self, engine: &dyn KvEngine) -> Result<Exclusive<'_>, StorageError> {
        loop {
            engine.check_free_space()?;
            if let Some(executor) = self.0.try_write_for(Duration::from_secs(1)) {
                return Ok(RwLockWriteGuard::map(executor, Mutex::get_mut));
            }
        }
    }
}

impl Executor {
    /// Moves `regions` to an executor of their own.
    fn lend(&mut self, regions: impl IntoIterator<Item = RegionId>) -> Self {
        let disks = (self.engine.clone(), self.log.clone());
        let (ranges, faults) = (self.ranges.clone(), self.faults.clone());
        let mut part = Self::new(disks, ranges, faults, self.store, self.shared.clone());
        part.regions.extend(regions.into_iter().filter_map(|id| self.regions.remove_entry(&id)));
        part
    }
}

#[cfg(test)]
mod tests;
