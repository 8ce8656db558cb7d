//! Splits, merges and overlapping snapshots on one Store. Region 7 holds `a` to `n`, and 8 the rest.
use super::*;
use crate::apply::install::{InstallError, Installation, install};
use crate::apply::{ApplyMessage, ApplyParts, shards};
use crate::ranges::{MapChange, Phase, change};
use crate::region_peer::core::storage::RANGE_STEP;
use crate::testing::{FaultyEngine, InjectedFailure};
use raft::eraftpb::HardState;
use std::pin::Pin;
use troupe_runtime::env::{Spawner, Worker, spread};
use troupe_runtime::registry::ActorId;
use troupe_runtime::testing::{InlineSpawner, InlineWorker, run, until};
use troupe_storage::StorageError;
use troupe_storage::raft_log::{LogBatch, RaftLog, RegionLogWrite};
use troupe_types::raft_message::SnapshotManifest;
use troupe_types::range_change::{Child, RangeChange};

fn step(index: u64, version: u64, change: RangeChange) -> Entry {
    let payload = EntryPayload::Range { epoch: RegionEpoch { conf_ver: 1, version }, change };
    let (data, context) = (codec::encode(&payload).into(), vec![RANGE_STEP].into());
    Entry { index, term: 6, data, context, ..Entry::default() }
}

/// Returns the step that splits off Region 9 at `g`.
fn split(index: u64) -> Entry {
    let peers = vec![PeerId(201), PeerId(202), PeerId(203)];
    let children = vec![Child { id: RegionId(9), start: "g".into(), peers }];
    step(index, 1, RangeChange::Split { children })
}

/// Returns the logs of the target and the source, which writes `x` before it is frozen.
fn merge() -> (Vec<Entry>, Vec<Entry>) {
    let expect = RangeChange::Expect { source: RegionId(8), epoch: RegionEpoch::INITIAL };
    let freeze = RangeChange::Freeze { target: RegionId(7), target_version: 2 };
    let (frozen, _) = change::apply(&region(8, "n", ""), &freeze, LogIndex(7));
    let (source, _) = change::apply(&frozen, &RangeChange::Seal, LogIndex(8));
    let of_target = vec![step(6, 1, expect), step(7, 2, RangeChange::Absorb { source })];
    (of_target, vec![entry(6, vec![put("x", "1")]), step(7, 1, freeze)])
}

impl Bench {
    fn apply(&mut self, region: u64, entries: Vec<Entry>) -> Vec<(u64, ApplyOutcome)> {
        outcomes(self.executor.run(vec![task(region, entries.into_iter().map(alone).collect())]))
    }

    fn store_log(&self, region: u64, entries: Vec<Entry>, commit: u64) {
        let hard_state = Some(HardState { term: 6, commit, ..HardState::default() });
        let write = RegionLogWrite {
            entries,
            hard_state,
            reset_to: Some((LogIndex(5), Term(5))),
            pledge: None,
        };
        self.log.append(LogBatch { regions: vec![(RegionId(region), write)] }).unwrap();
    }

    /// Describes the holders in key order, after checking them against the stored rows.
    fn holders(&self) -> String {
        let describe = |map: &crate::ranges::RangeMap| {
            let all = KeyRange::default();
            let holders = map.overlapping(&all).map(|holder| {
                let start = String::from_utf8_lossy(&holder.keys().start);
                let end = String::from_utf8_lossy(&holder.keys().end);
                format!("{}:{start}-{end}", holder.region.id)
            });
            holders.collect::<Vec<_>>().join(" ")
        };
        let stored = describe(&find_replicas(&*self.engine).unwrap().ranges);
        assert_eq!(describe(&self.ranges.lock()), stored);
        stored
    }

    /// Installs an empty snapshot of `region` at `version`.
    fn install(self, mut region: Region, version: u64) -> (Self, Result<(), InstallError>) {
        region.epoch.version = version;
        let folder = tempfile::tempdir().unwrap();
        let manifest =
            SnapshotManifest { region, index: LogIndex(50), term: Term(9), files: Vec::new() };
        let task = Installation { peer: PeerId(101), manifest, folder: folder.path().to_owned() };
        let result = install(&*self.engine, &SharedExecutor::new(self.executor), &task);
        (Self::on(self.engine, self.log), result)
    }
}

#[test]
fn a_split_is_one_batch_and_later_writes_by_the_old_version_fail() {
    let mut bench = Bench::new();
    let entries = vec![entry(6, vec![put("h", "1")]), split(7), entry(8, vec![put("b", "1")])];
    let outcomes = bench.apply(7, entries);
    let changed: Vec<_> = outcomes.iter().map(|(_, it)| it.range_change.is_some()).collect();
    assert_eq!(changed, [false, true, false]);
    assert_eq!(bench.engine.buffered_batches(), 3);
    assert_eq!(bench.holders(), "7:a-g 9:g-n 8:n-");
    assert!(bench.has("h") && !bench.has("b"));
    let created = MapChange::Created { region: RegionId(9), parent: Some(RegionId(7)) };
    assert_eq!(bench.ranges.lock().take_events(), [MapChange::Changed(RegionId(7)), created]);
    assert_eq!(bench.applied(9), LogIndex(5));
    bench.engine.crash();
    assert_eq!(bench.restarted().holders(), "7:a-n 8:n-");
}

#[test]
fn a_step_planned_for_another_epoch_has_no_effect() {
    let mut bench = Bench::new();
    let learner = PeerChange::AddLearner(Peer::learner(PeerId(104), StoreId(4)));
    bench.apply(7, vec![member_change(6, learner), step(7, 1, RangeChange::Cancel)]);
    assert_eq!((bench.applied(7), bench.ranges.lock().take_events()), (LogIndex(7), Vec::new()));
}

#[test]
fn a_child_that_was_already_removed_is_not_created_and_its_data_is_deleted() {
    let mut bench = Bench::new();
    let shared = SharedExecutor::new(executor(bench.engine.clone()));
    remove(&*bench.engine, &shared, RegionId(9), PeerId(201)).unwrap();
    bench.apply(7, vec![entry(6, vec![put("b", "1"), put("h", "1")]), split(7)]);
    assert_eq!(bench.holders(), "7:a-g 8:n-");
    assert!(bench.has("b") && !bench.has("h"));
}

#[test]
fn nothing_is_applied_after_a_replicas_own_removal() {
    let mut bench = Bench::new();
    let removal = member_change(6, PeerChange::Remove(seventh().peers[0]));
    bench.apply(7, vec![removal, entry(7, vec![put("b", "1")])]);
    let mut restarted = bench.restarted();
    restarted.apply(7, vec![entry(7, vec![put("b", "1")])]);
    assert_eq!((restarted.applied(7), restarted.has("b")), (LogIndex(6), false));
}

/// B9: the merge is atomic, and is repeated from the two logs after a crash.
#[test]
fn a_target_applies_the_rest_of_its_sources_log_before_it_absorbs_it() {
    let mut bench = Bench::new();
    let (of_target, of_source) = merge();
    bench.store_log(8, of_source.clone(), 7);
    for _ in 0..2 {
        assert_eq!((bench.holders().as_str(), bench.has("x")), ("7:a-n 8:n-", false));
        bench.apply(7, of_target.clone());
        assert_eq!((bench.holders().as_str(), bench.has("x")), ("7:a-", true));
        assert!(bench.ranges.lock().take_events().contains(&MapChange::Absorbed(RegionId(8))));
        // The source's actor may still be running, or restart.
        bench.adopt(8, 7);
        assert!(bench.apply(8, of_source.clone()).is_empty());
        bench.engine.crash();
        bench = bench.restarted();
    }
}

#[test]
fn removing_an_absorbed_source_leaves_the_targets_data() {
    let mut bench = Bench::new();
    let (of_target, of_source) = merge();
    bench.apply(8, of_source);
    bench.apply(7, of_target);
    remove(&*bench.engine, &SharedExecutor::new(bench.executor), RegionId(8), PeerId(101)).unwrap();
    assert!(bench.engine.get(Cf::Default, b"x").unwrap().is_some());
    let row = read_replica_state(&*bench.engine, RegionId(8)).unwrap();
    assert_eq!(row, Some(ReplicaState::Tombstone { peer: PeerId(101), merged: true }));
}

#[test]
fn a_target_halts_if_its_source_cannot_be_applied() {
    let uncommitted = |bench: &mut Bench| bench.store_log(8, merge().1, 6);
    let quarantined = |bench: &mut Bench| {
        bench.apply(8, merge().1);
        let (reason, reply) = (Some("broken".to_owned()), ReplyTo::channel().0);
        bench.executor.run(vec![Task::SetQuarantine { region: RegionId(8), reason, reply }]);
    };
    for prepare in [uncommitted, quarantined] {
        let mut bench = Bench::new();
        prepare(&mut bench);
        let (_, last) = bench.apply(7, merge().0).pop().unwrap();
        assert_eq!((last.halted, last.applied), (true, LogIndex(6)));
        assert_eq!(bench.holders(), "7:a-n 8:n-");
    }
}

#[test]
fn a_snapshot_deletes_what_its_region_and_the_displaced_ones_no_longer_hold() {
    for (end, expected, keeps_x) in [("g", "7:a-g 8:n-", true), ("p", "7:a-p", false)] {
        let mut bench = Bench::new();
        bench.apply(7, vec![entry(6, vec![put("h", "1")])]);
        bench.apply(8, vec![entry(6, vec![put("x", "1")])]);
        let (bench, result) = bench.install(region(7, "a", end), 5);
        result.unwrap();
        assert_eq!(bench.holders(), expected);
        assert_eq!((bench.has("h"), bench.has("x")), (false, keeps_x));
    }
}

/// Regression: a sealed source saw no left neighbour for a moment, and destroyed itself.
#[test]
fn another_thread_sees_no_gap_while_a_snapshot_displaces_a_replica() {
    for _ in 0..200 {
        let bench = Bench::new();
        let (ranges, key) = (bench.ranges.clone(), region(8, "n", "").range.start);
        let watcher = std::thread::spawn(move || {
            loop {
                let holder = ranges.lock().holder_of(&key).map(|holder| holder.region.id);
                if holder != Some(RegionId(8)) {
                    return holder;
                }
            }
        });
        bench.install(region(7, "a", ""), 5).1.unwrap();
        assert_eq!(watcher.join().unwrap(), Some(RegionId(7)));
    }
}

/// B8: Raft has accepted both snapshots, in either order.
#[test]
fn of_two_overlapping_snapshots_the_older_never_wins() {
    let (merged, older) = (region(7, "a", ""), region(8, "n", ""));
    let (bench, first) = Bench::new().install(merged.clone(), 5);
    let (bench, second) = bench.install(older.clone(), 2);
    assert!(first.is_ok() && matches!(second, Err(InstallError::Unusable(_))));
    assert_eq!(bench.holders(), "7:a-");

    let (bench, first) = Bench::new().install(older, 6);
    let (bench, second) = bench.install(merged, 5);
    assert!(first.is_ok() && matches!(second, Err(InstallError::Unusable(_))));
    assert_eq!(bench.holders(), "7:a-n 8:n-");
}

#[test]
fn a_replica_is_not_replaced_before_it_has_replayed_its_log() {
    let mut bench = Bench::new();
    bench.adopt(7, 7);
    let phase = |bench: &Bench| bench.ranges.lock().get(RegionId(7)).unwrap().phase;
    bench.apply(7, vec![entry(6, vec![put("b", "1")])]);
    assert_eq!(phase(&bench), Phase::Replaying);
    assert!(bench.ranges.lock().displaced_by(&seventh()).is_err());
    bench.apply(7, vec![split(7)]);
    assert_eq!(phase(&bench), Phase::Settled);
}

#[test]
fn first_replicas_are_created_once_and_only_where_their_keys_are_free() {
    let mut bench = Bench::on(Arc::default(), Arc::new(MemoryRaftLog::new()));
    let mut create = |regions: Vec<Region>| {
        let reply = ReplyTo::channel().0;
        bench.executor.run(vec![Task::CreateReplicas { regions, rows: Vec::new(), reply }]);
        bench.ranges.lock().take_events().len()
    };
    let elsewhere = Region { peers: vec![seventh().peers[1]], ..region(8, "n", "p") };
    assert_eq!(create(vec![seventh(), elsewhere]), 1);
    assert_eq!(create(vec![seventh(), region(9, "m", "")]), 0);
    bench.engine.crash();
    assert_eq!(bench.holders(), "7:a-n");
}

/// Regression: the apply thread blocked on the full disk with the lock held, so the installer thread
/// never got to the removal that would have freed space.
#[test]
fn the_installer_does_not_wait_for_an_apply_thread_that_is_blocked_by_a_full_disk() {
    let (bench, folder) = (Bench::new(), tempfile::tempdir().unwrap());
    let stall = InjectedFailure::Stall { until_gone: folder.path().to_owned() };
    let engine = FaultyEngine::new(bench.engine.clone(), 1, stall);
    let executor = SharedExecutor::new(bench.executor);
    let _blocked = executor.lock();
    std::thread::scope(|scope| {
        let removal = scope.spawn(|| remove(&engine, &executor, RegionId(7), PeerId(101)));
        while engine.space_checks() + engine.flushes() == 0 {
            std::thread::yield_now();
        }
        *engine.steps_left.lock().unwrap() = 0;
        assert!(matches!(removal.join().unwrap(), Err(StorageError::DiskFull)));
    });
    assert_eq!(engine.flushes(), 0, "checking for space needs no flush");
}

/// Found by the simulator: a single panic halted the replica.
#[test]
fn a_step_halts_its_replica_only_if_it_panics_twice() {
    for (panics, holders) in [(1, "7:a-g 9:g-n 8:n-"), (2, "7:a-n 8:n-")] {
        let mut bench = Bench::new();
        bench.poison.plant(FaultPoint::Apply, RegionId(7), panics);
        let outcomes = bench.apply(7, vec![split(6)]);
        assert_eq!((outcomes[0].1.halted, bench.holders().as_str()), (panics == 2, holders));
    }
}

/// Claims three actor threads, and runs everything on the caller's.
struct ThreeThreads(InlineSpawner);

impl Spawner for ThreeThreads {
    fn worker(&self, name: &str, threads: usize) -> Arc<dyn Worker> {
        self.0.worker(name, threads)
    }

    fn actor_threads(&self) -> usize {
        3
    }

    fn spawn_local(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        self.0.spawn_local(future);
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.0.sleep(duration)
    }
}

/// The source's shard may still hold the report of an earlier round, which its peer must get first.
#[test]
fn what_a_merge_applies_of_its_source_is_reported_through_the_sources_shard() {
    run(async |env| {
        let env = env.with(|it| it.spawner = Arc::new(ThreeThreads(InlineSpawner::default())));
        let (bench, (of_target, of_source)) = (Bench::new(), merge());
        bench.store_log(8, of_source, 7);
        let parts = ApplyParts {
            executor: bench.executor,
            engine: bench.engine.clone(),
            thread: Arc::new(InlineWorker::default()),
            lanes: 3,
            installer: Arc::new(InlineWorker::default()),
            router: Arc::default(),
            store: crate::testing::one_store::nowhere(),
            snapshots_in_use: Default::default(),
        };
        let apply = shards::start(&env, ActorId(0), "apply", parts);
        let entries = of_target.into_iter().map(alone).collect();
        assert!(apply.tell(ApplyMessage::Task(task(7, entries))).is_ok());
        let rounds = |region| {
            let name = format!("apply.{}", spread(region, 3));
            let entry = env.registry.list(0).into_iter().find(|it| *it.name == *name).unwrap();
            entry.recorder.lines().iter().filter(|line| line.contains("RoundDone")).count()
        };
        until("the target's round ends", || rounds(7) == 1).await;
        until("the source's shard hears of its two entries", || rounds(8) == 2).await;
        assert!(bench.engine.get(Cf::Default, b"x").unwrap().is_some());
    });
}
