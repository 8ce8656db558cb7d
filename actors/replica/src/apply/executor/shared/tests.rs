//! Tests which rounds exclude each other.
use super::*;
use crate::ranges::{RangeMap, Ranges};
use troupe_runtime::env::NoFaults;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_types::{Generation, LogIndex, RegionId, StoreId};

/// Regression: a merge could run between another round and its report, and then report a later
/// index of its source first.
#[test]
fn no_exclusive_round_begins_before_the_others_have_reported() {
    let disks = (Arc::new(MemoryEngine::new()) as _, Arc::new(MemoryRaftLog::new()) as _);
    let (ranges, faults) = (Ranges::new(RangeMap::default()), Arc::new(NoFaults));
    let shared =
        SharedExecutor::new(Executor::new(disks, ranges, faults, StoreId(1), Arc::default()));
    let (region, generation) = (RegionId(7), Generation::default());
    let ordinary = Task::ApplyCommitted { region, generation, entries: Vec::new() };
    let exclusive = Task::AdoptRegion { region, generation, committed: LogIndex(0) };
    for (task, admits_others) in [(ordinary, true), (exclusive, false)] {
        shared.run(vec![task], |_| {
            assert!(shared.0.try_write().is_none());
            assert_eq!(shared.0.try_read().is_some(), admits_others);
        });
    }
}
