//! World configuration: the numbers of nodes, Regions and replicas, and the limits of all actors.
use super::live::Case;
use super::net::millis;
use super::reshape::Reshaping;
use super::space::space_of;
use std::time::Duration;
use troupe_actors::client::background::gc::GcOptions;
use troupe_actors::client::kv_service::RowLimits;
use troupe_actors::client::txn_session::SessionOptions;
use troupe_actors::replica::region_peer::core::CoreOptions;
use troupe_actors::replica::snapshot::SnapshotOptions;
use troupe_actors::replica::split_check::SplitOptions;
use troupe_actors::replica::store::StoreOptions;
use troupe_actors::replica::store::collector::CollectOptions;
use troupe_actors::replica::store::core::ChoreTimes;
use troupe_actors::replica::store::space::SpaceOf;
use troupe_actors::replica::store::wake::MAX_WAKING;
use troupe_actors::runtime::env::{CellOptions, Rng, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_actors::runtime::supervision::Policy;
use troupe_node::node::{NewCluster, NodeOptions};
use troupe_pd_actor::PdOptions;
use troupe_pd_actor::core::MergeLimits;
use troupe_types::NodeId;

/// Raft tick interval. Other timings derive from it, as in a real node's fast profile.
pub const TICK: Duration = Duration::from_millis(100);
/// Ticks without a leader before an election.
pub const ELECTION_TICKS: u64 = 10;
/// Length of a leader's lease.
pub const LEASE: Duration = Duration::from_millis(800);

/// How long support lasts.
pub const SUPPORT: Duration = Duration::from_secs(1);

/// Downtime after which PD replaces a replica, in worlds that can lose replicas permanently.
const REPLACE_DOWN_AFTER: Duration = Duration::from_secs(10);
/// So short that it cannot hide schedulers that undo each other's work.
const COOLDOWN: Duration = Duration::from_secs(3);
/// How long a Store trusts the last safe point it received: a few heartbeat intervals.
const TRUST: Duration = Duration::from_secs(4);

/// Maximum number of open interactive transactions per node.
const OPEN_TXNS: usize = 64;

/// Maximum bytes that one request may read.
pub const READ_BYTES: u64 = 16 << 20;
/// Enough for one large read at a time, including a third extra for base64.
const LITTLE_MEMORY: u64 = READ_BYTES / 3 * 4 + (1 << 20);

/// Limits that the workloads exceed within seconds.
const EAGER_SPLITS: SplitOptions = SplitOptions {
    bytes: 512 << 10,
    keys: 100,
    requests: 20,
    load_for: Duration::from_secs(1),
    ..SplitOptions::NEVER
};
/// Limits that many neighbours stay below, but that do not undo a split by size at once.
const EAGER_MERGES: MergeLimits = MergeLimits {
    bytes: 128 << 10,
    keys: 25,
    requests: 15,
    traffic: u64::MAX,
    after: Duration::from_secs(2),
};

/// Configuration shared by all nodes in a world.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// Initial number of data Regions.
    pub regions: u32,
    /// Initial number of nodes.
    pub nodes: u32,
    /// Replicas per Region.
    pub replicas: u32,
    /// Log entries retained for slow replicas. Lower values cause more snapshots.
    pub log_keep_entries: u64,
    /// Log bytes retained for slow replicas.
    pub log_keep_bytes: u64,
    /// One in this many disk jobs is slow; 0 disables slow jobs.
    pub slow_job: u64,
    /// One in this many views of the engine misses the cache; 0 disables misses.
    pub cold_views: u64,
    /// Number of restarts allowed before a replica is quarantined.
    pub restarts: u32,
    /// The node whose replicas may be permanently quarantined or halted, one at a time. If set, no
    /// panics are injected on other nodes, because a Region could lose its quorum.
    pub ailing: Option<NodeId>,
    /// Backoff before the first restart.
    pub restart_after: Duration,
    /// Mailbox capacity.
    pub mailbox_messages: usize,
    /// Messages that an actor handles before yielding.
    pub yield_after_messages: u32,
    /// Maximum commands per log entry.
    pub batch_commands: usize,
    /// Maximum size of an append message.
    pub max_message_bytes: u64,
    /// Append messages in flight to one replica.
    pub max_inflight_messages: usize,
    /// Writes in flight in one Region.
    pub proposals: usize,
    /// Bytes of entries that the replicas of a Store hold in memory.
    pub log_memory: u64,
    /// Concurrency limit for generating snapshots, and for sending them.
    pub max_concurrent_snapshots: usize,
    /// Maximum clock drift in either direction, in parts per million.
    pub drift_ppm: u64,
    /// How long superseded versions are retained.
    pub gc_life_time: Duration,
    /// The value of `limits.read-bytes`.
    pub read_bytes: u64,
    /// How often the replicas of each Region compare checksums; zero means never.
    pub check_interval: Duration,
    /// Number of clients that write to a few keys of one Region, to keep many entries in flight.
    pub crowd: u32,
    /// Multiplies the pauses between each client's requests.
    pub pause_factor: u32,
    /// Minimum size of a raw value.
    pub value_bytes: usize,
    /// Memory budget shared by all requests on a node.
    pub memory_bytes: u64,
    /// Reports disk capacity and free space for a node's directory.
    pub space_of: SpaceOf,
    /// Free space that a Store requires, in addition to a reserve of the same size.
    pub reserve_bytes: u64,
    /// Maximum duration of a snapshot transfer.
    pub snapshot_transfer: Duration,
    /// Age at which an unused received snapshot is removed.
    pub keep_received: Duration,
    /// Whether disks occasionally run low on space.
    pub has_full_disks: bool,
    pub reshaping: Reshaping,
    /// How long a replica must be idle before it sleeps.
    pub sleep_after: Duration,
    /// Number of sleeping replicas that a Store wakes at a time.
    pub max_waking: usize,
    /// Number of lanes in which a Store applies entries, and of shards of its Apply and scheduler.
    pub apply_threads: usize,
    /// The nodes that run a build without support between Stores.
    pub outdated: Vec<NodeId>,
    /// Whether PD balances, its rules and weights change at random, and Stores resolve timestamps.
    pub balances: bool,
    /// Whether one coordinator is cut off for a long time, in the middle of a commit.
    pub strands: bool,
    /// Whether clients build, query and drop secondary indexes.
    pub indexes: bool,
    /// Whether the clients' keys get a home with local timestamps, so that less is checked of their order.
    pub has_local_timestamps: bool,
    /// Whether a client ingests files.
    pub ingests: bool,
    /// Whether the cluster keeps the history of raw keys.
    pub has_history: bool,
    /// Whether replicas write tapes, which takes time and changes no event.
    pub records: bool,
    /// Whether nodes check each other for copied and rolled-back disks.
    pub has_guards: bool,
    /// The case of a liveness run. Its nodes have the server's defaults instead of the limits above.
    pub live: Option<Case>,
}

impl Plan {
    /// Returns a plan with three nodes, four data Regions, and logs short enough to force snapshots.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        Self {
            seed,
            regions: 4,
            nodes: 3,
            replicas: 3,
            log_keep_entries: 20,
            log_keep_bytes: 1 << 20,
            slow_job: 200,
            cold_views: 0,
            restarts: 3,
            ailing: None,
            restart_after: Policy::default().backoff_min,
            mailbox_messages: CellOptions::default().mailbox_messages,
            yield_after_messages: CellOptions::default().yield_after_messages,
            batch_commands: 8,
            max_message_bytes: 1 << 20,
            max_inflight_messages: 256,
            proposals: 1024,
            log_memory: 16 << 10,
            max_concurrent_snapshots: 2,
            drift_ppm: DRIFT_PPM,
            gc_life_time: Duration::from_secs(5),
            read_bytes: READ_BYTES,
            check_interval: Duration::ZERO,
            crowd: 0,
            pause_factor: 1,
            value_bytes: 0,
            space_of,
            reserve_bytes: 0,
            memory_bytes: 256 << 20,
            snapshot_transfer: Duration::ZERO,
            keep_received: SnapshotOptions::default().keep_received,
            has_full_disks: false,
            reshaping: Reshaping::NONE,
            sleep_after: millis(300),
            max_waking: MAX_WAKING,
            apply_threads: 1,
            outdated: Vec::new(),
            balances: false,
            strands: false,
            indexes: false,
            has_local_timestamps: false,
            ingests: false,
            has_history: false,
            records: true,
            has_guards: false,
            live: None,
        }
    }

    /// Like [`Plan::of_seed`], but with randomised limits that can be very small. One seed in five
    /// uses five nodes, and half of the seeds use clock freezes instead of large drift. Replica
    /// restarts are unlimited unless `ailing` is set.
    #[must_use]
    pub fn wild(seed: u64) -> Self {
        let mut rng = SeededRngs::new(seed).rng("plan");
        let plain = Self::of_seed(seed);
        let rng = &mut *rng;
        let ailing = (rng.between(0, 5) == 0).then(|| NodeId(rng.between(1, 4)));
        Self {
            nodes: if rng.between(0, 5) == 0 { 5 } else { 3 },
            log_keep_entries: one_of(rng, &[20, 20, 5, 2, 1]),
            slow_job: one_of(rng, &[200, 200, 50, 0]),
            restarts: if ailing.is_some() { plain.restarts } else { u32::MAX },
            ailing,
            restart_after: one_of(rng, &[plain.restart_after, millis(10), millis(1)]),
            mailbox_messages: one_of(rng, &[plain.mailbox_messages, 64, 8, 2]),
            yield_after_messages: one_of(rng, &[plain.yield_after_messages, 64, 4, 1]),
            batch_commands: one_of(rng, &[8, 8, 2, 1]),
            max_message_bytes: one_of(rng, &[1 << 20, 1 << 20, 512, 1]),
            max_inflight_messages: one_of(rng, &[256, 256, 2, 1]),
            proposals: one_of(rng, &[1024, 1024, 8, 2]),
            log_memory: one_of(rng, &[16 << 10, 256 << 10, 256, 1]),
            max_concurrent_snapshots: one_of(rng, &[2, 2, 1]),
            drift_ppm: one_of(rng, &[DRIFT_PPM, DRIFT_WITH_FREEZES_PPM]),
            crowd: one_of(rng, &[0, 0, 8, 24]),
            value_bytes: one_of(rng, &[0, 0, 300, 5_000]),
            keep_received: one_of(rng, &[plain.keep_received, Duration::from_secs(5)]),
            snapshot_transfer: one_of(rng, &[Duration::ZERO, millis(300), millis(6_000)]),
            log_keep_bytes: one_of(rng, &[1 << 20, 1 << 20, 4 << 10, 256]),
            has_full_disks: one_of(rng, &[false, false, true]),
            memory_bytes: one_of(
                rng,
                &[plain.memory_bytes, plain.memory_bytes, plain.memory_bytes, LITTLE_MEMORY],
            ),
            reshaping: Reshaping::draw(rng),
            check_interval: Duration::from_secs(one_of(rng, &[3, 10, 30])),
            sleep_after: one_of(rng, &[plain.sleep_after, Duration::ZERO, millis(2_000)]),
            outdated: (1..=one_of(rng, &[0, 0, 0, 0, 0, 1, 2, 3])).map(NodeId).collect(),
            apply_threads: one_of(rng, &[1, 3]),
            max_waking: one_of(rng, &[MAX_WAKING, 2]),
            cold_views: one_of(rng, &[0, 7, 2]),
            ..plain
        }
    }

    /// Reduces the load so far that most replicas are asleep when a fault strikes.
    #[must_use]
    pub fn mostly_idle(self) -> Self {
        let Reshaping { pause_ms, .. } = self.reshaping;
        Self {
            crowd: 0,
            pause_factor: 20,
            sleep_after: self.sleep_after.min(millis(300)),
            check_interval: self.check_interval * 3,
            reshaping: Reshaping { pause_ms: pause_ms * 20, prelude: SUPPORT, ..self.reshaping },
            ..self
        }
    }

    /// Keeps the history of all keys, for long enough that a watcher outlasts most faults. Leaves out the
    /// heaviest loads, so that more seeds fit in the same time.
    #[must_use]
    pub fn watched(self) -> Self {
        Self {
            has_history: true,
            gc_life_time: self.gc_life_time * 3,
            crowd: 0,
            value_bytes: self.value_bytes.min(300),
            memory_bytes: Self::of_seed(0).memory_bytes,
            ..self
        }
    }

    /// Returns whether memory is tight enough to delay or reject large requests. If so, the
    /// workload also exhausts it periodically.
    #[must_use]
    pub fn has_little_memory(&self) -> bool {
        self.memory_bytes == LITTLE_MEMORY
    }

    /// Returns the minimum size of a list. Reading several large lists counts as a large read.
    #[must_use]
    pub fn list_bytes(&self) -> usize {
        if self.has_little_memory() { 140_000 } else { 0 }
    }

    /// Returns whether clocks may freeze for [`FREEZE_MS`]. If so, they drift less.
    #[must_use]
    pub fn has_freezes(&self) -> bool {
        self.drift_ppm == DRIFT_WITH_FREEZES_PPM
    }

    pub(super) fn cells(&self) -> CellOptions {
        CellOptions {
            mailbox_messages: self.mailbox_messages,
            yield_after_messages: self.yield_after_messages,
            recorder_inputs: 32,
            recorder_bytes: if self.records { 64 << 20 } else { 0 },
            ..CellOptions::default()
        }
    }

    pub(super) fn node(&self, id: NodeId, is_outdated: bool) -> NodeOptions {
        if let Some(case) = &self.live {
            return case.node_options(self);
        }
        NodeOptions {
            store: StoreOptions {
                support: if is_outdated { Duration::ZERO } else { SUPPORT },
                ..self.store()
            },
            snapshots: self.snapshots(),
            pd: self.pd(),
            sessions: SessionOptions {
                open: OPEN_TXNS,
                idle: Duration::from_secs(30),
                bytes: 1 << 20,
                open_bytes: OPEN_TXNS << 20,
            },
            gc: self.gc(),
            resolve_interval: self.balances.then_some(millis(400)),
            read_bytes: self.read_bytes,
            row_limits: RowLimits { key_bytes: 8 << 10, value_bytes: 6 << 20, batch_keys: 1024 },
            in_flight_bytes: self.memory_bytes,
            register_retry: millis(500),
            labels: self
                .balances
                .then(|| ("zone".to_owned(), format!("z{}", id.get() % 3)))
                .into_iter()
                .collect(),
            new_cluster: NewCluster {
                name: "simulated".to_owned(),
                replicas: self.replicas,
                pd_replicas: self.replicas,
                stores: self.nodes,
                regions: self.regions,
                settings: Default::default(),
            },
        }
    }

    fn snapshots(&self) -> SnapshotOptions {
        SnapshotOptions {
            generating: self.max_concurrent_snapshots,
            sending: self.max_concurrent_snapshots,
            keep_received: self.keep_received,
            cleanup_interval: (self.keep_received / 5)
                .min(SnapshotOptions::default().cleanup_interval),
            ..SnapshotOptions::default()
        }
    }

    /// Returns the options of a replica.
    #[must_use]
    pub fn core(&self) -> CoreOptions {
        CoreOptions {
            tick: TICK,
            heartbeat_ticks: 2,
            election_ticks: ELECTION_TICKS,
            lease: LEASE,
            max_entry_bytes: 8 << 20,
            max_message_bytes: self.max_message_bytes,
            max_inflight_messages: self.max_inflight_messages,
            max_uncommitted_bytes: 64 << 20,
            batch_commands: self.batch_commands,
            batch_bytes: 1 << 20,
            batch_wait: Duration::from_millis(20),
            proposals: self.proposals,
            log_keep_entries: self.log_keep_entries,
            log_keep_bytes: self.log_keep_bytes,
            log_after_snapshot: 1 << 30,
            log_memory: self.log_memory,
            down_after: Duration::from_secs(30),
            report_interval: Duration::from_secs(5),
            sleep_after: self.sleep_after,
        }
    }

    fn store(&self) -> StoreOptions {
        let times = ChoreTimes {
            tick: TICK,
            heartbeat: Duration::from_secs(1),
            cut_logs: Duration::from_secs(2),
            purge_log: Duration::from_secs(10),
            check_health: Duration::from_secs(5),
            collect: millis(500),
        };
        StoreOptions {
            core: self.core(),
            times,
            support: SUPPORT,
            // Scripts restart a node again and again, and then make it lead. Liveness runs have the default.
            health_period: Some(Duration::ZERO),
            policy: Policy {
                restarts: self.restarts,
                backoff_min: self.restart_after,
                ..Policy::default()
            },
            storm_min: 20,
            raw_history: self.has_history,
            orphan_after: TICK * 50,
            max_waking: self.max_waking,
            space_of: self.space_of,
            reserve_bytes: self.reserve_bytes,
            apply_threads: self.apply_threads,
            read_threads: 1,
            txn_threads: 1,
            safe_point_trust: TRUST,
            check_interval: self.check_interval,
            collect: CollectOptions {
                min_interval: millis(100),
                max_interval: Duration::from_secs(10),
            },
            split: if self.reshaping.is_automatic { EAGER_SPLITS } else { SplitOptions::NEVER },
        }
    }

    pub(super) fn pd(&self) -> PdOptions {
        let mut options = PdOptions::for_tick(TICK);
        // A deposed leader must still have timestamps left when its successor begins.
        options.tso_window = Duration::from_secs(3);
        options.schedule.cooldown = options.learner_grace;
        if self.ailing.is_some() || self.has_full_disks {
            options.schedule.replace_down_after = REPLACE_DOWN_AFTER;
        }
        if self.balances {
            let schedule = &mut options.schedule;
            (schedule.balance, schedule.hot_requests) = (true, 10);
            schedule.snapshot_interval = TICK;
            (schedule.cooldown, schedule.slow_recovery) = (COOLDOWN, COOLDOWN);
        }
        PdOptions { auto_merge: self.reshaping.is_automatic.then_some(EAGER_MERGES), ..options }
    }

    fn gc(&self) -> GcOptions {
        GcOptions {
            interval: Duration::from_secs(1),
            life_time: self.gc_life_time,
            trust: TRUST,
            sweep_steps: 2,
        }
    }
}

/// Maximum drift. Keeps the rates of any two clocks within the permitted 10 %.
const DRIFT_PPM: u64 = 45_000;
/// Maximum drift when clocks can also freeze.
const DRIFT_WITH_FREEZES_PPM: u64 = 15_000;
/// Range of monotonic clock freezes. With drift and at most one freeze per lease, a clock still
/// loses less than 10 % of the time between two votes.
pub const FREEZE_MS: (u64, u64) = (5, 40);

/// Returns one of `choices` at random.
pub fn one_of<T: Copy>(rng: &mut dyn Rng, choices: &[T]) -> T {
    choices[usize::try_from(rng.between(0, choices.len() as u64)).unwrap()]
}

/// Returns a random duration between `low` and `high` lease periods.
#[must_use]
pub(super) fn leases(rng: &mut dyn Rng, low: u64, high: u64) -> Duration {
    let lease = u64::try_from(LEASE.as_millis()).unwrap();
    millis(rng.between(low * lease, high * lease))
}
