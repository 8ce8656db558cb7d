//! Replicas on an engine without a Store around them.
use crate::apply::executor::{Executor, Task};
use crate::ranges::Ranges;
use crate::store::find_replicas;
use std::sync::Arc;
use troupe_runtime::env::NoFaults;
use troupe_storage::engine::{Durability, KvEngine, WriteBatch};
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::region_state::initial_rows;
use troupe_types::{Generation, LogIndex, Region, StoreId};

/// Durably writes the rows of new, empty replicas of `regions` on `store`.
pub fn create_replicas(engine: &dyn KvEngine, store: StoreId, regions: &[Region]) {
    let rows = |region| initial_rows(region, region.peer_on(store).unwrap().id, false);
    let changes = regions.iter().flat_map(rows).collect();
    engine.write(WriteBatch { changes }, Durability::Synced).unwrap();
}

/// Returns the executor of Store 1 after a start on `engine`, with every replica in generation 1.
pub fn executor(engine: Arc<dyn KvEngine>) -> Executor {
    let found = find_replicas(&*engine).unwrap();
    let (log, ranges) = (Arc::new(MemoryRaftLog::new()), Ranges::new(found.ranges));
    let mut executor =
        Executor::new((engine, log), ranges, Arc::new(NoFaults), StoreId(1), Arc::default());
    let (generation, committed) = (Generation(1), LogIndex(0));
    let adopt = |region| Task::AdoptRegion { region, generation, committed };
    executor.run(found.replicas.into_iter().map(adopt).collect());
    executor
}
