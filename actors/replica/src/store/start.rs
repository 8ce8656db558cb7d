//! Starts a Store: finds its replicas, then starts its actors in order.
use super::collector::CollectOptions;
use super::core::ChoreTimes;
use super::core::governor::Governor;
use super::dropped::DroppedRanges;
use super::inbox::WeakStores;
use super::oracle_time::OracleTime;
use super::safe_point::TxnSafePoint;
use super::serve::QueryPools;
use super::space::{DiskSpace, SpaceOf};
use super::{Store, chores, recovery};
use crate::apply::executor::{ApplyShared, Executor};
use crate::apply::{Apply, ApplyParts};
use crate::changes::{Findings, RawWrites, Stamper};
use crate::consistency::{self, CheckerHandle, CheckerParts};
use crate::deadlock::{DetectorClient, DetectorHost};
use crate::health::{Health, HealthParts, Meters};
use crate::log_writer::{LogMessage, LogWriter};
use crate::ranges::{Holder, Phase, RangeMap, Ranges};
use crate::region_peer::core::CoreOptions;
use crate::resolved::Resolved;
use crate::router::Router;
use crate::snapshot::SnapshotMessage;
use crate::snapshot::folders::FoldersInUse;
use crate::split_check::{self, SplitCheckHandle, SplitCheckParts, SplitOptions};
use crate::support::{SharedSupport, Support, SupportMessage, SupportParts};
use crate::txn_scheduler;
use crate::txn_scheduler::{
    ConcurrencyManager, SchedulerHandle, SchedulerMessage, SchedulerOptions, SchedulerParts,
};
use arc_swap::ArcSwap;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::Semaphore;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Mailbox, Port};
use troupe_runtime::env::{Env, Priority, Worker};
use troupe_runtime::registry::ActorId;
use troupe_runtime::shard::thread_beside_main;
use troupe_runtime::supervision::start_service;
use troupe_runtime::supervision::{
    Policy, start_essential, start_essential_as, start_essential_at,
};
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, Durability, KvEngine, WriteBatch};
use troupe_storage::raft_log::RaftLog;
use troupe_storage::read::Lengths;
use troupe_storage::region_state::{ReplicaState, StoreIdent, initial_rows, read_cluster_version};
use troupe_transport::Transport;
use troupe_transport::node::{PdCaller, SharedDirectory};
use troupe_types::pd::StoreStats;
use troupe_types::version::Feature;
use troupe_types::{ClusterId, KeyRange, PeerId, RegionEpoch, RegionId, StoreId, codec};

/// Maximum checksums queued or running on a Store, since scans queue behind them.
const MAX_CHECKSUMS: usize = 4;
/// Maximum total bytes that the reads in one queue may return. Further reads are rejected as busy.
const QUEUED_READ_BYTES: usize = 1 << 30;

/// A Store's limits and timeouts.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    pub core: CoreOptions,
    pub times: ChoreTimes,
    /// How long other Stores' support lasts. Zero makes the Store act as a build without support.
    pub support: Duration,
    /// The time within which a second outage counts as flapping; see [`crate::health`]. With `None`,
    /// the Store's health is not judged.
    pub health_period: Option<Duration>,
    /// How often a replica may crash and be restarted.
    pub policy: Policy,
    /// The process aborts if the replica crashes within the storm window exceed both this number and
    /// 1% of the replicas.
    pub storm_min: usize,
    /// How long a replica may be leaderless before the Store checks its membership with PD.
    pub orphan_after: Duration,
    /// The number of places in the [wake queue](super::wake).
    pub max_waking: usize,
    /// Measures the disk's capacity and free space.
    pub space_of: SpaceOf,
    /// Size of the reserve file, which is released when the disk fills up.
    pub reserve_bytes: u64,
    /// Number of threads that apply entries, and also of those that generate snapshots.
    pub apply_threads: usize,
    /// Number of scan threads, and also of point read threads.
    pub read_threads: usize,
    /// Number of threads for transactional commands.
    pub txn_threads: usize,
    /// How long a transaction safe point from PD is trusted. Must be the same on all nodes.
    pub safe_point_trust: Duration,
    /// How often the replicas of each Region compare checksums; zero means never.
    pub check_interval: Duration,
    pub collect: CollectOptions,
    pub split: SplitOptions,
    /// Whether raw writes record what they replace. Must be the same on all nodes.
    pub raw_history: bool,
}

/// Garbage collection statistics since the Store started.
#[derive(Debug, Default)]
pub struct GcStats {
    /// Completed runs.
    pub runs: AtomicU64,
    /// Records removed.
    pub records: AtomicU64,
}

/// Replicas found on disk.
#[derive(Clone, Debug, Default)]
pub struct StoredReplicas {
    /// Replicas to start.
    pub replicas: Vec<RegionId>,
    /// Quarantined replicas and their last known epochs.
    pub quarantined: Vec<(RegionId, (PeerId, RegionEpoch))>,
    /// The keys that they hold.
    pub ranges: RangeMap,
}

/// A Store's data directory, engine and Raft log.
#[derive(Clone)]
pub struct StoreDisks {
    pub folder: PathBuf,
    pub engine: Arc<dyn KvEngine>,
    pub log: Arc<dyn RaftLog>,
}

/// The dependencies that a node provides to a Store.
pub struct StoreSetup {
    pub env: Env,
    pub ident: StoreIdent,
    pub disks: StoreDisks,
    pub transport: Arc<dyn Transport>,
    /// The cluster's nodes.
    pub directory: SharedDirectory,
    pub pd: Arc<dyn PdCaller>,
    pub snapshots: Port<SnapshotMessage>,
    pub snapshot_folder: PathBuf,
    /// Received snapshots that cleanup must not remove.
    pub snapshots_in_use: FoldersInUse,
    /// From [`find_replicas`].
    pub found: StoredReplicas,
    pub options: StoreOptions,
}

/// Dependencies of the Store actor.
pub struct StoreParts {
    pub(super) env: Env,
    pub(super) ident: StoreIdent,
    pub(super) engine: Arc<dyn KvEngine>,
    pub(super) log: Arc<dyn RaftLog>,
    pub(super) space: Arc<DiskSpace>,
    pub(super) meters: Arc<Meters>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) directory: SharedDirectory,
    pub(super) pd: Arc<dyn PdCaller>,
    pub(super) snapshots: Port<SnapshotMessage>,
    pub(super) snapshot_folder: PathBuf,
    pub(super) log_writer: Mailbox<LogWriter>,
    pub(super) apply: Mailbox<Apply>,
    pub(super) scheduler: Port<SchedulerMessage>,
    pub(super) split_check: SplitCheckHandle,
    pub(super) raw_writes: RawWrites,
    pub(super) safe_point: TxnSafePoint,
    pub(super) oracle_time: Arc<OracleTime>,
    pub(super) router: Arc<Router>,
    pub(super) ranges: Ranges,
    pub(super) chores: Arc<dyn Worker>,
    pub(super) gc_worker: Arc<dyn Worker>,
    pub(super) wake_reads: Arc<dyn Worker>,
    pub(super) garbage: Arc<GcStats>,
    pub(super) apply_shared: Arc<ApplyShared>,
    pub(super) reads: Arc<AtomicU64>,
    pub(super) health: Arc<ArcSwap<Vec<(&'static str, u64)>>>,
    pub(super) governor: Arc<parking_lot::Mutex<Governor>>,
    pub(super) stats: Arc<ArcSwap<StoreStats>>,
    pub(super) support: Port<SupportMessage>,
    pub(super) support_view: SharedSupport,
    /// The replicas to start, and the quarantined ones; see [`StoredReplicas`].
    pub(super) replicas: Vec<RegionId>,
    pub(super) quarantined: Vec<(RegionId, (PeerId, RegionEpoch))>,
    pub(super) options: StoreOptions,
}

/// A handle for making requests to a running Store. Cheap to clone.
#[derive(Clone)]
pub struct StoreHandle {
    pub id: StoreId,
    pub cluster: ClusterId,
    pub mailbox: Mailbox<Store>,
    pub router: Arc<Router>,
    pub ranges: Ranges,
    pub engine: Arc<dyn KvEngine>,
    pub log: Arc<dyn RaftLog>,
    /// Runs scans.
    pub read_pool: Arc<dyn Worker>,
    /// One permit for each checksum that may be queued or run at the same time.
    pub checksums: Arc<Semaphore>,
    /// Runs scans of the history, which would delay the scans on `read_pool`.
    pub history_scans: Arc<dyn Worker>,
    /// Admits one scan for the changes of a range at a time. Waiting scans can then time out.
    pub range_list_turn: Arc<Semaphore>,
    /// Admits one diff, page of raw rows, or scan of a single key at a time.
    pub other_scan_turn: Arc<Semaphore>,
    /// What those scans have found.
    pub(crate) scanned: Arc<parking_lot::Mutex<Findings>>,
    /// Runs the tasks of queries.
    pub(crate) queries: Arc<QueryPools>,
    /// Runs point reads that may wait for the disk.
    pub point_reads: Arc<dyn Worker>,
    /// Budget for the total bytes that the reads queued for `read_pool` may return.
    pub scan_budget: Arc<Semaphore>,
    /// The equivalent budget for `point_reads`.
    pub point_read_budget: Arc<Semaphore>,
    /// Lengths of values that did not fit in a response.
    pub lengths: Arc<Lengths>,
    pub env: Env,
    pub snapshot_folder: PathBuf,
    pub space: Arc<DiskSpace>,
    /// The lower bound on the timestamps that the Store serves.
    pub safe_point: TxnSafePoint,
    /// The upper bound on the timestamps that the Store serves.
    pub oracle_time: Arc<OracleTime>,
    /// Executes transactional commands.
    pub scheduler: SchedulerHandle,
    pub split_check: SplitCheckHandle,
    pub support: Port<SupportMessage>,
    pub support_view: SharedSupport,
    pub checker: CheckerHandle,
    pub resolved: Arc<Resolved>,
    pub raw_writes: RawWrites,
    /// Coordinates readers with committing transactions.
    pub concurrency: Arc<ConcurrencyManager>,
    /// The wait-for graph, used while this Store leads the system Region.
    pub deadlocks: Arc<DetectorHost>,
    /// All Stores of the node, once they are started.
    pub siblings: WeakStores,
    /// The Stores that an administrator has given up since this one started. The node shuts them out.
    pub given_up: Arc<parking_lot::Mutex<BTreeSet<StoreId>>>,
    /// Number of reads served.
    pub reads: Arc<AtomicU64>,
    pub apply_shared: Arc<ApplyShared>,
    pub garbage: Arc<GcStats>,
    /// Sets the pace of bulk writes.
    pub governor: Arc<parking_lot::Mutex<Governor>>,
    /// The engine's latest health statistics.
    pub health: Arc<ArcSwap<Vec<(&'static str, u64)>>>,
    /// The statistics in the latest heartbeat to PD.
    pub stats: Arc<ArcSwap<StoreStats>>,
}

/// Finds the replicas on disk.
///
/// # Errors
/// Fails on a disk error, or if the rows are invalid.
pub fn find_replicas(engine: &dyn KvEngine) -> Result<StoredReplicas, StorageError> {
    let mut rows = Vec::new();
    let range = KeyRange::prefix(b"R");
    engine.snapshot().scan(Cf::Raft, &range, false, &mut |key, value| {
        // Every merge leaves a tombstone, so they may far outnumber the replicas.
        let state = codec::decode::<ReplicaState>(value);
        if !matches!(state, Ok(ReplicaState::Tombstone { .. })) {
            rows.push((key.to_vec(), state));
        }
        ControlFlow::Continue(())
    })?;
    let mut found = StoredReplicas::default();
    for (key, state) in rows {
        let region = key.get(1..9).and_then(|id| id.try_into().ok()).map(u64::from_be_bytes);
        let region = RegionId(region.ok_or_else(|| StorageError::Inconsistent {
            detail: format!("invalid replica state key {key:?}"),
        })?);
        let state =
            state.map_err(|source| StorageError::Corrupt { what: "replica state", source })?;
        let holder = match state {
            ReplicaState::Normal { region: descriptor, .. } => {
                found.replicas.push(region);
                Holder::new(descriptor, Phase::Replaying)
            }
            // An unfinished installation is completed before the replica starts (see `PeerSpec`).
            ReplicaState::Applying { manifest, held, .. } => {
                found.replicas.push(region);
                Holder::installing(manifest.region, held)
            }
            ReplicaState::Quarantined { peer, region: descriptor, .. } => {
                found.quarantined.push((region, (peer, descriptor.epoch)));
                Holder::new(descriptor, Phase::Settled)
            }
            ReplicaState::Tombstone { .. } => continue,
        };
        if let Some(other) = found.ranges.overlapping(holder.keys()).next() {
            let detail = format!("regions {region} and {} hold the same keys", other.region.id);
            return Err(StorageError::Inconsistent { detail });
        }
        found.ranges.insert(holder);
    }
    Ok(found)
}

/// Starts the Store's actors under `parent`. Must be called on the main thread.
pub fn start(parent: ActorId, setup: &StoreSetup) -> StoreHandle {
    let StoreSetup { env, ident, disks, options, .. } = setup;
    let name = |part: &str| format!("store-{}/{part}", ident.store);
    let thread = |part: &str, threads: usize| {
        env.spawner.worker(&format!("s{}-{part}", ident.store), threads)
    };
    let for_disk = |part: &str, cores: usize| {
        env.spawner.disk_worker(Priority::Normal, &format!("s{}-{part}", ident.store), cores)
    };
    let beside_main = |offset: u64| thread_beside_main(&*env.spawner, ident.store.get() + offset);
    let own = format!("store-{}", ident.store);
    let entry = env.registry.register(Store::KIND, own, parent, env.cells.recorder_inputs);
    let router = Arc::new(Router::default());
    let space = DiskSpace::new(disks.folder.clone(), options.space_of, options.reserve_bytes);
    let space = Arc::new(space);
    // Check the disk now, or the replicas would initially report plenty of free space.
    space.measure(chores::or_fatal(disks.engine.adapt_to_disk()));
    let version = chores::or_fatal(read_cluster_version(&*disks.engine));
    let dropped = DroppedRanges::unknown(version.allows(Feature::DropTimes));
    let apply_shared = Arc::new(ApplyShared { dropped, ..ApplyShared::default() });
    let (log, engine) = (disks.log.clone(), disks.engine.clone());
    let (log_thread, meters) = (thread("log", 1), Arc::<Meters>::default());
    let log_writer =
        start_essential_at(env, (entry.id, beside_main(0)), name("log-writer"), |me| {
            LogWriter::new(
                me,
                log,
                log_thread.clone(),
                router.clone(),
                (space.clone(), meters.log.clone()),
            )
        });
    // Sent before any replica starts, so that it cannot remove the log of a new one.
    for region in
        chores::or_fatal(recovery::logs_of_destroyed(&*engine, &*disks.log, &setup.found.ranges))
    {
        let sent = log_writer.tell(LogMessage::ForgetLog(region));
        assert!(sent.is_ok(), "the log writer has just been started");
    }
    let (faults, ranges) = (env.faults.clone(), Ranges::new(setup.found.ranges.clone()));
    let both = (engine.clone(), disks.log.clone());
    let apply = |store: &Mailbox<Store>| ApplyParts {
        executor: Executor::new(both, ranges.clone(), faults, ident.store, apply_shared.clone()),
        store: store.port(),
        engine,
        thread: meters.engine.attach(env, thread("apply", options.apply_threads)),
        lanes: options.apply_threads,
        installer: thread("install", 1),
        router: router.clone(),
        snapshots_in_use: setup.snapshots_in_use.clone(),
    };
    let reads = Arc::new(AtomicU64::new(0));
    let governor = Arc::new(parking_lot::Mutex::new(Governor::new(env.now())));
    let health = Arc::new(ArcSwap::from_pointee(chores::or_fatal(disks.engine.health())));
    let stats = Arc::<ArcSwap<StoreStats>>::default();
    let safe_point = TxnSafePoint::unknown(options.safe_point_trust);
    let oracle_time = Arc::new(OracleTime::new(env.clone(), setup.pd.clone()));
    let garbage = Arc::new(GcStats::default());
    let concurrency = Arc::new(ConcurrencyManager::default());
    let siblings = WeakStores::default();
    let (transport, directory) = (setup.transport.clone(), setup.directory.clone());
    let detector = DetectorClient::new(env.clone(), transport, directory, siblings.clone());
    let scheduler = SchedulerParts {
        env: env.clone(),
        store: ident.store,
        router: router.clone(),
        engine: disks.engine.clone(),
        pd: setup.pd.clone(),
        detector: Arc::new(detector),
        concurrency: concurrency.clone(),
        space: space.clone(),
        safe_point: safe_point.clone(),
        execute: troupe_storage::txn::execute,
        worker: meters.reads.attach(env, for_disk("txn", options.txn_threads)),
        threads: options.txn_threads,
        options: SchedulerOptions { commit_wait: options.core.batch_wait, ..Default::default() },
        policy: options.policy,
    };
    let scheduler = txn_scheduler::start(scheduler, entry.id);
    let store_slot = MailboxSlot::empty();
    let split_check = SplitCheckParts {
        env: env.clone(),
        store: ident.store,
        router: router.clone(),
        engine: disks.engine.clone(),
        pd: setup.pd.clone(),
        reports: store_slot.port(),
        worker: thread("survey", 1),
        options: options.split,
    };
    let split_check = split_check::start(split_check, entry.id);
    split_check.report_sharing(setup.directory.clone());
    let checker = CheckerParts {
        env: env.clone(),
        store: ident.store,
        router: router.clone(),
        siblings: siblings.clone(),
        transport: setup.transport.clone(),
        pd: setup.pd.clone(),
        apply: apply_shared.clone(),
        interval: options.check_interval,
        heartbeat_interval: options.core.heartbeat_interval(),
    };
    let checker = consistency::start(checker, entry.id);
    let mut raw_writes = RawWrites::default();
    raw_writes.stamper = options.raw_history.then(|| {
        start_essential_at(env, (entry.id, beside_main(1)), name("stamper"), |_| {
            Stamper::new(setup.pd.clone(), raw_writes.flights.clone())
        })
    });
    let support_view = SharedSupport::default();
    let support = |store: &Mailbox<Store>| SupportParts {
        me: ident.store,
        length: options.support,
        log: disks.log.clone(),
        log_thread: meters.log.attach(env, log_thread),
        ranges: ranges.clone(),
        space: space.clone(),
        transport: setup.transport.clone(),
        directory: setup.directory.clone(),
        shared: support_view.clone(),
        store: store.port(),
    };
    let parts = |apply, support| StoreParts {
        env: env.clone(),
        ident: ident.clone(),
        engine: disks.engine.clone(),
        log: disks.log.clone(),
        space: space.clone(),
        meters: meters.clone(),
        transport: setup.transport.clone(),
        directory: setup.directory.clone(),
        pd: setup.pd.clone(),
        snapshots: setup.snapshots.clone(),
        snapshot_folder: setup.snapshot_folder.clone(),
        log_writer,
        apply,
        scheduler: scheduler.port.clone(),
        split_check: split_check.clone(),
        safe_point: safe_point.clone(),
        oracle_time: oracle_time.clone(),
        raw_writes: raw_writes.clone(),
        router: router.clone(),
        ranges: ranges.clone(),
        chores: thread("chores", 1),
        gc_worker: thread("gc", 1),
        wake_reads: thread("wake", options.read_threads),
        garbage: garbage.clone(),
        apply_shared: apply_shared.clone(),
        reads: reads.clone(),
        health: health.clone(),
        governor: governor.clone(),
        stats: stats.clone(),
        support,
        support_view: support_view.clone(),
        replicas: setup.found.replicas.clone(),
        quarantined: setup.found.quarantined.clone(),
        options: *options,
    };
    let id = entry.id;
    let mut support_port = None;
    let mailbox = start_essential_as(env, entry, |store| {
        store_slot.install(store);
        let apply = crate::apply::shards::start(env, id, &name("apply"), apply(store));
        let support = |_: &_| Support::new(support(store), env.now());
        let support = start_essential(env, id, name("support"), support).port();
        Store::new(store, parts(apply, support_port.insert(support).clone()))
    });
    let support = support_port.expect("invariant: the Store has been built");
    if let Some(period) = options.health_period {
        let judge = HealthParts {
            me: ident.store,
            period,
            meters: meters.clone(),
            engine: disks.engine.clone(),
            reader: meters.test_reads.attach(env, thread("test-read", 1)),
            ranges: ranges.clone(),
            transport: setup.transport.clone(),
            directory: setup.directory.clone(),
            support: support.clone(),
            store: mailbox.port(),
        };
        let own_env = env.clone();
        let judge = move |_| Health::new(&own_env, judge.clone());
        start_service(env, (id, name("health")), MailboxSlot::empty(), judge);
    }
    StoreHandle {
        id: ident.store,
        cluster: ident.cluster,
        mailbox,
        router,
        ranges,
        engine: disks.engine.clone(),
        log: disks.log.clone(),
        read_pool: for_disk("read", options.read_threads),
        checksums: Arc::new(Semaphore::new(MAX_CHECKSUMS)),
        history_scans: thread("history", 1),
        range_list_turn: Arc::new(Semaphore::new(1)),
        other_scan_turn: Arc::new(Semaphore::new(1)),
        scanned: Arc::default(),
        queries: Arc::new(QueryPools::new(env, ident.store, options.read_threads)),
        point_reads: meters.reads.attach(env, for_disk("get", options.read_threads)),
        scan_budget: Arc::new(Semaphore::new(QUEUED_READ_BYTES)),
        point_read_budget: Arc::new(Semaphore::new(QUEUED_READ_BYTES)),
        lengths: Arc::default(),
        env: env.clone(),
        snapshot_folder: setup.snapshot_folder.clone(),
        space,
        safe_point,
        oracle_time,
        scheduler,
        split_check,
        support,
        support_view,
        checker,
        resolved: Arc::new(Resolved::new(env.rngs.rng(&name("resolved")).next_u64())),
        concurrency,
        raw_writes,
        deadlocks: Arc::default(),
        siblings,
        given_up: Arc::default(),
        reads,
        apply_shared,
        garbage,
        health,
        governor,
        stats,
    }
}

/// Creates the system Region's first replica on the first Store of a new cluster.
pub fn create_system_region(
    disks: &StoreDisks,
    store: StoreId,
    region: &troupe_types::Region,
) -> Result<(), StorageError> {
    let is_new = recovery::replica_state(&*disks.engine, region.id)?.is_none();
    let Some(peer) = region.peer_on(store).filter(|_| is_new) else { return Ok(()) };
    let changes = initial_rows(region, peer.id, false).to_vec();
    disks.engine.write(WriteBatch { changes }, Durability::Synced)
}
