//! Tests of snapshot installation: crashes, damaged files, a full disk, and the progress of other
//! Regions in the meantime.
use super::*;
use crate::apply::install::{InstallError, Installation};
use crate::apply::{Apply, ApplyMessage, ApplyParts};
use crate::router::Router;
use crate::snapshot::folders::FoldersInUse;
use crate::store::recovery::recover;
use crate::testing::{FaultyEngine, InjectedFailure};
use troupe_runtime::cell::{Mailbox, Port};
use troupe_runtime::env::{Env, Worker};
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::start_essential;
use troupe_runtime::testing::{InlineWorker, run, until};
use troupe_storage::engine::{Durability, Modify, WriteBatch};
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_types::raft_message::SnapshotManifest;

/// Installs a snapshot in a process that has just started on `engine`.
fn install(engine: Arc<dyn KvEngine>, task: &Installation) -> Result<(), InstallError> {
    let executor = SharedExecutor::new(executor(engine.clone()));
    crate::apply::install::install(&*engine, &executor, task)
}

/// Writes a snapshot containing row `b` to `folder`.
fn snapshot_of_b(folder: &std::path::Path) -> SnapshotManifest {
    snapshot_of(seventh(), "b", folder)
}

fn snapshot_of(region: Region, row: &'static str, folder: &std::path::Path) -> SnapshotManifest {
    let source = MemoryEngine::new();
    let put = Modify::Put(Cf::Default, row.into(), "new".into());
    source.write(WriteBatch { changes: vec![put] }, Durability::Synced).unwrap();
    let exported = source.export(&*source.snapshot(), &region.range, folder).unwrap();
    for (n, file) in exported.iter().enumerate() {
        std::fs::rename(&file.path, folder.join(n.to_string())).unwrap();
    }
    let files = exported.into_iter().map(|file| file.meta).collect();
    SnapshotManifest { region, index: LogIndex(50), term: Term(9), files }
}

/// A replica with the old row `c`, and a snapshot for it that holds `b`.
struct Scene {
    bench: Bench,
    folder: tempfile::TempDir,
    task: Installation,
}

impl Scene {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let files = folder.path().join("recv-7-50-0");
        std::fs::create_dir(&files).unwrap();
        let manifest = snapshot_of_b(&files);
        let mut bench = Bench::new();
        bench.executor.run(vec![task(7, vec![alone(entry(6, vec![put("c", "old")]))])]);
        bench.engine.make_durable().unwrap();
        let task = Installation { peer: PeerId(101), manifest, folder: files };
        Self { bench, folder, task }
    }

    fn failing(&self, steps: u32, then: InjectedFailure) -> FaultyEngine {
        FaultyEngine::new(self.bench.engine.clone(), steps, then)
    }

    /// Runs the installation with a power cut after `steps` steps.
    fn install_cut_short(&self, steps: u32) {
        let failing = self.failing(steps, InjectedFailure::PowerCut);
        let install = || install(Arc::new(failing), &self.task);
        let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(install));
        assert_eq!(ended.is_ok(), steps == 3);
        self.bench.engine.crash();
    }

    /// Returns the installation that a restarted replica would have to finish.
    fn unfinished(&self) -> Option<Installation> {
        Installation::unfinished(&*self.bench.engine, RegionId(7), self.folder.path()).unwrap()
    }

    fn damage_files(&self) {
        std::fs::write(self.task.folder.join("0"), "damaged").unwrap();
    }

    fn has_old_data(&self) -> bool {
        let is_normal = self.unfinished().is_none();
        is_normal && self.bench.has("c") && self.bench.applied(7) == LogIndex(6)
    }
}

/// B9: after a power cut at any step, the next incarnation either has the old state or completes
/// the installation.
#[test]
fn an_interrupted_installation_completes_before_the_replica_restarts() {
    for steps in 0..=3 {
        let scene = Scene::new();
        scene.install_cut_short(steps);
        if steps == 0 {
            assert!(scene.has_old_data());
            continue;
        }
        let unfinished = scene.unfinished();
        assert_eq!(unfinished.is_some(), steps < 3);
        if let Some(task) = unfinished {
            install(scene.bench.engine.clone(), &task).unwrap();
        }
        let bench = &scene.bench;
        assert!(bench.has("b") && !bench.has("c"), "after {steps} steps");
        assert_eq!(bench.applied(7), LogIndex(50));
        let row = read_replica_state(&*bench.engine, RegionId(7)).unwrap();
        assert_eq!(row, Some(ReplicaState::Normal { peer: PeerId(101), region: seventh() }));
        assert!(!scene.task.folder.exists(), "the snapshot files are removed");
    }
}

/// Regression: the files were checked only after the old data had been invalidated, so the process
/// aborted, then and on every restart.
#[test]
fn damaged_or_missing_files_cost_nothing_but_the_snapshot() {
    let damaged = Scene::new();
    damaged.damage_files();
    let missing = Scene::new();
    std::fs::remove_dir_all(&missing.task.folder).unwrap();
    for scene in [damaged, missing] {
        let refused = install(scene.bench.engine.clone(), &scene.task);
        assert!(matches!(refused, Err(InstallError::Unusable(_))), "{refused:?}");
        assert!(scene.has_old_data());
        scene.bench.engine.crash();
        assert!(scene.has_old_data());
    }
}

#[test]
fn a_half_installed_replica_with_lost_files_never_starts() {
    for steps in 1..3 {
        let scene = Scene::new();
        scene.install_cut_short(steps);
        scene.damage_files();
        let task = scene.unfinished().unwrap();
        let refused = install(scene.bench.engine.clone(), &task);
        assert!(matches!(refused, Err(InstallError::Unusable(_))), "{refused:?}");
        let log = MemoryRaftLog::new();
        let found = recover(RegionId(7), (StoreId(1), None), &*scene.bench.engine, &log);
        assert!(found.is_err(), "{found:?}");
        assert!(scene.unfinished().is_some(), "a later restart can retry");
    }
}

/// Regression: a full disk aborted the process mid-installation, and again on every restart.
#[test]
fn a_full_disk_interrupts_an_installation_without_aborting() {
    for steps in 0..3 {
        let scene = Scene::new();
        let interrupted =
            install(Arc::new(scene.failing(steps, InjectedFailure::DiskFull)), &scene.task);
        assert!(matches!(interrupted, Err(InstallError::DiskFull)), "{interrupted:?}");
        install(scene.bench.engine.clone(), &scene.task).unwrap();
        assert!(scene.bench.has("b") && !scene.bench.has("c"));
    }
}

fn start_apply(env: &Env, engine: Arc<dyn KvEngine>, installer: Arc<dyn Worker>) -> Mailbox<Apply> {
    let parts = ApplyParts {
        lanes: 1,
        executor: executor(engine.clone()),
        store: Port::from_fn(|_, _| Ok(())),
        engine,
        thread: Arc::new(InlineWorker::default()),
        installer,
        router: Arc::new(Router::default()),
        snapshots_in_use: FoldersInUse::default(),
    };
    start_essential(env, ActorId(0), "apply".to_owned(), |me| Apply::new(me, parts))
}

fn install_message(installation: Installation) -> ApplyMessage {
    ApplyMessage::InstallSnapshot {
        generation: Generation(1),
        installation: Box::new(installation),
    }
}

fn apply_one(apply: &Mailbox<Apply>, region: u64, entry: Entry) -> Answer {
    let (one, mut answers) = waited(entry, 1);
    let message = ApplyMessage::Task(Task::ApplyCommitted {
        region: RegionId(region),
        generation: Generation(1),
        entries: vec![one],
    });
    assert!(apply.tell(message).is_ok());
    answers.remove(0)
}

/// Regression: the disk filled up after the `Applying` row was written. PD moved the replica away,
/// but the removal waited for the installation, so the disk stayed full.
#[test]
fn an_installation_waiting_for_space_is_abandoned_when_its_replica_is_removed() {
    run(async |env| {
        let scene = Scene::new();
        let installer = InlineWorker::stalled();
        // The `Applying` row is written, but the data does not fit.
        let engine = Arc::new(scene.failing(1, InjectedFailure::DiskFull));
        let apply = start_apply(&env, engine.clone(), installer.clone());
        let installation = scene.task.clone();
        let message = install_message(installation);
        assert!(apply.tell(message).is_ok());
        until("the installation starts", || installer.queued() == 1).await;
        installer.run_queued();
        let (reply, destroyed) = ReplyTo::channel();
        let (region, peer) = (RegionId(7), PeerId(101));
        assert!(apply.tell(ApplyMessage::DestroyData { region, peer, reply }).is_ok());
        // Free enough space for a tombstone.
        *engine.steps_left.lock().unwrap() = 10;
        until("file and data removal are queued", || installer.queued() == 2).await;
        installer.run_queued();
        let minute = std::time::Duration::from_secs(60);
        assert_eq!(tokio::time::timeout(minute, destroyed).await, Ok(Ok(())));
        assert!(!scene.task.folder.exists());
        assert!(!scene.bench.has("b") && !scene.bench.has("c"));
        let row = read_replica_state(&*scene.bench.engine, region).unwrap();
        assert_eq!(row, Some(ReplicaState::Tombstone { peer, merged: false }));
    });
}

/// Regression: RocksDB blocks writes after a flush hits a full disk. The retry began with a write
/// and blocked in it, so the pending replica removal, which would have freed space, never ran.
#[test]
fn an_installation_never_blocks_in_a_write_on_a_full_disk() {
    run(async |env| {
        let scene = Scene::new();
        let stalled = InjectedFailure::Stall { until_gone: scene.task.folder.clone() };
        let engine = Arc::new(scene.failing(1, stalled));
        let apply = start_apply(&env, engine.clone(), Arc::new(InlineWorker::default()));
        let installation = scene.task.clone();
        let message = install_message(installation);
        assert!(apply.tell(message).is_ok());
        until("the installation is retried", || engine.refusals() > 1).await;
        let (reply, destroyed) = ReplyTo::channel();
        let (region, peer) = (RegionId(7), PeerId(101));
        assert!(apply.tell(ApplyMessage::DestroyData { region, peer, reply }).is_ok());
        let minute = std::time::Duration::from_secs(60);
        assert_eq!(tokio::time::timeout(minute, destroyed).await, Ok(Ok(())));
        let row = read_replica_state(&*scene.bench.engine, region).unwrap();
        assert_eq!(row, Some(ReplicaState::Tombstone { peer, merged: false }));
    });
}

/// Regression: all files were re-read every second while the disk was full.
#[test]
fn files_are_checked_once_while_an_installation_waits_for_space() {
    run(async |env| {
        let scene = Scene::new();
        let installer = InlineWorker::stalled();
        let engine = Arc::new(scene.failing(1, InjectedFailure::DiskFull));
        let apply = start_apply(&env, engine.clone(), installer.clone());
        let installation = scene.task.clone();
        let message = install_message(installation);
        assert!(apply.tell(message).is_ok());
        until("the installation starts", || installer.queued() == 1).await;
        installer.run_queued();
        until("the installation is retried", || installer.queued() == 1).await;
        // The engine accepts this file, but verification would reject it.
        std::fs::write(scene.task.folder.join("0"), "").unwrap();
        *engine.steps_left.lock().unwrap() = 10;
        installer.run_queued();
        until("the snapshot is installed", || scene.unfinished().is_none()).await;
        assert_eq!(scene.bench.applied(7), LogIndex(50));
    });
}

#[test]
fn other_regions_write_while_a_snapshot_is_installed() {
    run(async |env| {
        let scene = Scene::new();
        let installer = InlineWorker::stalled();
        let apply = start_apply(&env, scene.bench.engine.clone(), installer.clone());
        let installation = scene.task.clone();
        let message = install_message(installation);
        assert!(apply.tell(message).is_ok());
        let (reply, mut fenced) = ReplyTo::channel();
        assert!(apply.tell(ApplyMessage::FenceApply { region: RegionId(7), reply }).is_ok());
        until("the installation starts", || installer.queued() == 1).await;
        for index in 6..10 {
            let written = apply_one(&apply, 8, entry(index, vec![put("x", "1")])).await;
            assert_eq!(written, Ok(done()));
        }
        // A later entry waits for the snapshot, and so does the replica's next incarnation.
        let mut later = apply_one(&apply, 7, entry(51, vec![put("d", "1")]));
        assert_eq!(apply_one(&apply, 8, entry(10, vec![put("x", "1")])).await, Ok(done()));
        assert!(later.try_recv().is_err() && fenced.try_recv().is_err());
        installer.run_queued();
        assert_eq!(later.await, Ok(done()));
        assert_eq!(fenced.await, Ok(()));
        assert!(scene.bench.has("b") && scene.bench.has("d") && !scene.bench.has("c"));
    });
}

/// Regression: removing a replica blocked the apply thread on an engine flush, so draining a Store
/// stalled the writes of all Regions once per replica.
#[test]
fn other_regions_write_while_a_replica_is_removed() {
    run(async |env| {
        let scene = Scene::new();
        let installer = InlineWorker::stalled();
        let apply = start_apply(&env, scene.bench.engine.clone(), installer.clone());
        let (reply, mut removed) = ReplyTo::channel();
        let (region, peer) = (RegionId(7), PeerId(101));
        assert!(apply.tell(ApplyMessage::DestroyData { region, peer, reply }).is_ok());
        until("the removal starts", || installer.queued() == 1).await;
        assert_eq!(apply_one(&apply, 8, entry(6, vec![put("x", "1")])).await, Ok(done()));
        let late = apply_one(&apply, 7, entry(7, vec![put("d", "1")]));
        assert!(removed.try_recv().is_err() && scene.bench.has("c"));
        installer.run_queued();
        assert_eq!(removed.await, Ok(()));
        assert!(late.await.is_err(), "a removed replica applies nothing");
        assert!(scene.bench.has("x") && !scene.bench.has("c") && !scene.bench.has("d"));
    });
}

/// Regression: the retry found a tombstone, which has no range, and so left the files in place.
#[test]
fn a_removal_that_found_the_disk_full_still_frees_the_files() {
    run(async |env| {
        let scene = Scene::new();
        let engine = Arc::new(scene.failing(0, InjectedFailure::DiskFull));
        let apply = start_apply(&env, engine.clone(), Arc::new(InlineWorker::default()));
        let (reply, removed) = ReplyTo::channel();
        let (region, peer) = (RegionId(7), PeerId(101));
        assert!(apply.tell(ApplyMessage::DestroyData { region, peer, reply }).is_ok());
        until("the removal is retried", || engine.refusals() > 1).await;
        *engine.steps_left.lock().unwrap() = 10;
        assert_eq!(removed.await, Ok(()));
        assert!(!scene.bench.has("c"));
        assert_eq!(engine.freed(), [seventh().range.data_range()]);
    });
}

/// Installs snapshots of one row each on an empty Store. Returns the rows that it has after a power cut,
/// and the number of flushes.
fn install_together(snapshots: Vec<(Region, &'static str)>) -> (Vec<&'static str>, u32) {
    let (parent, disk) = (tempfile::tempdir().unwrap(), Arc::new(MemoryEngine::new()));
    let engine = Arc::new(FaultyEngine::new(disk.clone(), u32::MAX, InjectedFailure::PowerCut));
    let task = |(region, row): &(Region, &'static str)| {
        let folder = parent.path().join(row);
        std::fs::create_dir(&folder).unwrap();
        Installation {
            peer: PeerId(101),
            manifest: snapshot_of(region.clone(), row, &folder),
            folder,
        }
    };
    let tasks: Vec<_> = snapshots.iter().map(task).collect();
    let tasks: Vec<_> = tasks.iter().map(|task| (task, false)).collect();
    let executor = SharedExecutor::new(executor(engine.clone()));
    let results = crate::apply::install::install_all(&*engine, &executor, &tasks);
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    disk.crash();
    let rows = snapshots.iter().map(|(_, row)| *row);
    (
        rows.filter(|row| disk.get(Cf::Default, row.as_bytes()).unwrap().is_some()).collect(),
        engine.flushes(),
    )
}

#[test]
fn snapshots_share_their_flushes_unless_one_displaces_another() {
    let apart =
        vec![(region(7, "a", "n"), "b"), (region(8, "n", "t"), "p"), (region(9, "t", "z"), "u")];
    assert_eq!(install_together(apart), (vec!["b", "p", "u"], 2));
    let mut merged = region(7, "a", "t");
    merged.epoch.version += 1;
    assert_eq!(install_together(vec![(region(8, "n", "t"), "p"), (merged, "b")]), (vec!["b"], 4));
}
