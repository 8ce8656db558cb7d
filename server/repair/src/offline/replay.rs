//! Applies the entries that are only in a stopped Store's Raft log, with the code that a node uses.
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use troupe_actors::replica::apply::executor::{Executor, SharedExecutor, Task};
use troupe_actors::replica::apply::install::{Installation, install};
use troupe_actors::replica::ranges::{MapChange, Ranges};
use troupe_actors::replica::region_peer::core::CommittedEntry;
use troupe_actors::replica::store::recovery::recover;
use troupe_actors::replica::store::{StoreDisks, find_replicas};
use troupe_actors::runtime::env::NoFaults;
use troupe_node::node::DataDirectory;
use troupe_storage::StorageError;
use troupe_storage::error::with_causes;
use troupe_storage::region_state::read_apply_state;
use troupe_types::{Generation, LogIndex, RegionId};

/// Maximum size of the entries that are read at a time.
pub(crate) const BATCH_BYTES: u64 = 4 << 20;

/// The outcome of [`replay_until`].
#[derive(Debug, Default)]
pub struct Replayed {
    /// The number of entries that were applied beyond the stored commit index, if any.
    pub unconfirmed: BTreeMap<RegionId, u64>,
    /// The replicas that could not reach the end, and why.
    pub stuck: BTreeMap<RegionId, String>,
}

/// Durably finishes the installation of snapshots, and applies each Region's log up to the index that
/// `last` returns, whether or not that is committed. Does not change the logs.
pub fn replay_until(
    data: &DataDirectory,
    last: &dyn Fn(RegionId) -> LogIndex,
) -> Result<Replayed, StorageError> {
    let StoreDisks { engine, log, .. } = &data.disks;
    let found = find_replicas(&**engine)?;
    let (ranges, disks) = (Ranges::new(found.ranges), (engine.clone(), log.clone()));
    let (faults, store) = (Arc::new(NoFaults), data.ident.store);
    let executor = Executor::new(disks, ranges.clone(), faults, store, Arc::default());
    let (executor, mut replayed) = (SharedExecutor::new(executor), Replayed::default());
    let quarantined = found.quarantined.iter().map(|it| (it.0, "it is in quarantine".to_owned()));
    replayed.stuck.extend(quarantined);
    // Snapshots come first, because a merge needs the data of its source.
    for region in &found.replicas {
        if let Err(why) = attempt(|| finish_snapshot(data, &executor, *region)) {
            replayed.stuck.insert(*region, why);
        }
    }
    let mut queue = VecDeque::from(found.replicas);
    while let Some(region) = queue.pop_front() {
        if replayed.stuck.contains_key(&region) || ranges.lock().get(region).is_none() {
            continue;
        }
        match attempt(|| apply_log(data, &executor, region, last(region))) {
            Ok(0) => {}
            Ok(count) => _ = replayed.unconfirmed.insert(region, count),
            Err(why) => _ = replayed.stuck.insert(region, why),
        }
        for event in ranges.lock().take_events() {
            if let MapChange::Created { region, .. } = event {
                queue.push_back(region);
            }
        }
    }
    engine.make_durable()?;
    Ok(replayed)
}

/// Confines a failure to one replica.
fn attempt<T>(work: impl FnOnce() -> Result<T, Box<dyn Error>>) -> Result<T, String> {
    let outcome = catch_unwind(AssertUnwindSafe(work)).map_err(|_| "its data cannot be read")?;
    outcome.map_err(|error| with_causes(&*error))
}

fn finish_snapshot(
    data: &DataDirectory,
    executor: &SharedExecutor,
    region: RegionId,
) -> Result<(), Box<dyn Error>> {
    let engine = &*data.disks.engine;
    match Installation::unfinished(engine, region, &data.snapshot_folder)? {
        Some(task) => Ok(install(engine, executor, &task)?),
        None => Ok(()),
    }
}

/// Returns the number of entries that it applied beyond the stored commit index.
fn apply_log(
    data: &DataDirectory,
    executor: &SharedExecutor,
    region: RegionId,
    last: LogIndex,
) -> Result<u64, Box<dyn Error>> {
    let (engine, log) = (&*data.disks.engine, &*data.disks.log);
    let state = recover(region, (data.ident.store, None), engine, log)?.state;
    let (generation, committed) = (Generation::default(), LogIndex(state.hard_state.commit));
    let last = last.min(state.last_index);
    executor.lock().run(vec![Task::AdoptRegion { region, generation, committed }]);
    let (mut applied, mut batch_bytes) = (state.applied, BATCH_BYTES);
    while applied < last {
        let entries = match log.entries(region, applied.next(), last.next(), batch_bytes) {
            // Go on one entry at a time, up to the damaged one.
            Err(_) if batch_bytes > 0 => {
                batch_bytes = 0;
                continue;
            }
            read => read?.into_iter(),
        };
        let entries = entries.map(|entry| CommittedEntry { entry, waiters: Vec::new() }).collect();
        executor.lock().run(vec![Task::ApplyCommitted { region, generation, entries }]);
        let progress = read_apply_state(engine, region)?.ok_or("it has no applied index")?;
        if let Some(halt) = progress.halted {
            return Err(format!("entry {} cannot be applied: {}", halt.index, halt.message).into());
        }
        // A replica applies nothing after its own removal.
        if std::mem::replace(&mut applied, progress.applied) == progress.applied {
            break;
        }
    }
    Ok(applied.get().saturating_sub(committed.get()))
}
