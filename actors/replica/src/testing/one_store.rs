//! A complete Store that holds the only replica of its Regions, with a fake PD.
use crate::region_peer::core::CoreOptions;
use crate::split_check::SplitOptions;
use crate::store::core::ChoreTimes;
use crate::store::{self, StoreDisks, StoreHandle, StoreOptions, StoreSetup, find_replicas};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_runtime::cell::{Message, Port};
use troupe_runtime::env::Env;
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::Policy;
use troupe_runtime::testing::until;
use troupe_storage::region_state::StoreIdent;
use troupe_transport::node::{PdCaller, SharedDirectory};
use troupe_transport::testing::FakeTransport;
use troupe_types::pd::{
    ClusterView, Expulsion, NodeInfo, OperatorRequest, PdError, PdReply, PdRequest, PdResult,
    RegionReport, StoreInstructions, StoreView,
};
use troupe_types::txn::gc::GcState;
use troupe_types::{
    ClusterId, KeyRange, Moment, NodeId, Peer, PeerId, Region, RegionEpoch, RegionId,
    SYSTEM_REGION, StoreId, Timestamp,
};

pub const STORE: StoreId = StoreId(1);

/// Capacity of the Store's disk in bytes.
pub const DISK: u64 = 1 << 40;

pub const SPLIT_KEYS: u64 = 1000;

thread_local! {
    /// Free bytes on the disk.
    pub static FREE: Cell<u64> = const { Cell::new(DISK) };
}

/// A Store's replica count and its orphans.
pub type Heartbeat = (u64, Vec<(RegionId, Peer)>);

/// A PD that issues timestamps unless `is_deaf` is set.
#[derive(Default)]
pub struct FakePd {
    pub clock: AtomicU64,
    pub is_deaf: AtomicBool,
    pub gc: Mutex<GcState>,
    /// Makes requests for the safe points fail.
    pub hides_gc: AtomicBool,
    /// The expulsion that PD returns for heartbeats. If `None`, heartbeats fail.
    pub expels: Mutex<Option<Expulsion>>,
    /// The heartbeats that PD responded to.
    pub heartbeats: Mutex<Vec<Heartbeat>>,
    /// The latest report of each Region.
    pub reports: Mutex<BTreeMap<RegionId, RegionReport>>,
    /// The Stores in PD's view of the cluster.
    pub stores: Mutex<Vec<StoreView>>,
    /// The operators that PD was asked for. It runs none of them.
    pub operators: Mutex<Vec<(RegionId, OperatorRequest)>>,
}

impl PdCaller for FakePd {
    fn call(&self, request: PdRequest, _: Moment) -> BoxFuture<'static, PdResult> {
        let answer = match request {
            PdRequest::Timestamps { count } if !self.is_deaf.load(Ordering::SeqCst) => {
                let last = Timestamp(self.clock.fetch_add(1, Ordering::SeqCst) + 1);
                Ok(PdReply::Timestamps { last, count })
            }
            PdRequest::GcState if !self.hides_gc.load(Ordering::SeqCst) => {
                Ok(PdReply::Gc(self.gc.lock().unwrap().clone()))
            }
            PdRequest::StoreHeartbeat { stats, orphans, .. }
                if self.expels.lock().unwrap().is_some() =>
            {
                self.heartbeats
                    .lock()
                    .unwrap()
                    .push((stats.regions, orphans.iter().map(|it| (it.region, it.peer)).collect()));
                let destroy = self.expels.lock().unwrap().iter().cloned().collect();
                let instructions = StoreInstructions { destroy, ..StoreInstructions::default() };
                Ok(PdReply::StoreHeartbeat(instructions))
            }
            PdRequest::RegionHeartbeat { reports } => {
                self.reports
                    .lock()
                    .unwrap()
                    .extend(reports.into_iter().map(|it| (it.region.id, it)));
                Ok(PdReply::RegionHeartbeat(Vec::new()))
            }
            PdRequest::Cluster => Ok(PdReply::Cluster(Box::new(ClusterView {
                cluster: ClusterId(1),
                name: String::new(),
                pd_leader: NodeId(1),
                bootstrapped: true,
                replicas: 1,
                nodes: Vec::new(),
                stores: self.stores.lock().unwrap().clone(),
                regions: 1,
                pd_replicas: 1,
            }))),
            PdRequest::AddOperator { region, request } => {
                self.operators.lock().unwrap().push((region, request));
                Err(PdError::Unavailable { why: "not in this test".to_owned() })
            }
            _ => Err(PdError::Unavailable { why: "not in this test".to_owned() }),
        };
        std::future::ready(answer).boxed()
    }
}

/// Returns the options of replicas that never sleep.
pub fn core_options() -> CoreOptions {
    CoreOptions {
        tick: Duration::from_millis(100),
        heartbeat_ticks: 2,
        election_ticks: 10,
        lease: Duration::from_secs(9),
        max_entry_bytes: 8 << 20,
        max_message_bytes: 1 << 20,
        max_inflight_messages: 256,
        max_uncommitted_bytes: 64 << 20,
        batch_commands: 256,
        batch_bytes: 1 << 20,
        batch_wait: Duration::from_millis(20),
        proposals: 4096,
        log_keep_entries: 1024,
        log_keep_bytes: 1 << 20,
        log_after_snapshot: 1 << 30,
        log_memory: 1 << 20,
        down_after: Duration::from_secs(60),
        report_interval: Duration::from_secs(60),
        sleep_after: Duration::MAX,
    }
}

/// Returns options under which most chores do not come due during a test.
pub fn store_options() -> StoreOptions {
    let long = Duration::from_secs(1000);
    let times = ChoreTimes {
        tick: Duration::from_millis(100),
        heartbeat: Duration::from_secs(10),
        cut_logs: long,
        purge_log: long,
        check_health: long,
        collect: Duration::from_millis(100),
    };
    StoreOptions {
        raw_history: false,
        health_period: Some(long),
        core: core_options(),
        times,
        policy: Policy::default(),
        storm_min: 20,
        orphan_after: long,
        max_waking: crate::store::wake::MAX_WAKING,
        space_of: |_| Some((DISK, FREE.get())),
        reserve_bytes: 8192,
        apply_threads: 1,
        read_threads: 1,
        txn_threads: 1,
        safe_point_trust: Duration::from_secs(60),
        check_interval: Duration::ZERO,
        collect: crate::store::collector::CollectOptions {
            min_interval: Duration::from_millis(1),
            max_interval: long,
        },
        split: SplitOptions { keys: SPLIT_KEYS, ..SplitOptions::NEVER },
        support: Duration::from_secs(1),
    }
}

/// Returns a Region whose only replica is on [`STORE`].
pub fn shape(id: RegionId, range: KeyRange) -> Region {
    let peers = vec![Peer::voter(PeerId(100 + id.get()), STORE)];
    Region { id, range, epoch: RegionEpoch::INITIAL, peers, merge: troupe_types::Merge::None }
}

/// Returns a port that discards messages. A single replica needs no snapshots.
#[allow(clippy::result_large_err, reason = "a port returns the rejected message")]
pub fn nowhere<M: Message>() -> Port<M> {
    Port::from_fn(|_, _| Ok(()))
}

/// Returns a directory of one node, which has [`STORE`].
pub fn directory() -> SharedDirectory {
    let node = NodeInfo {
        id: NodeId(1),
        grpc_address: "here:1".to_owned(),
        http_address: "here:2".to_owned(),
        version: String::new(),
    };
    let directory = SharedDirectory::default();
    directory.update(&[(node, vec![STORE])]);
    directory
}

/// Starts a Store from the contents of `disks`.
pub fn start_store(
    env: &Env,
    disks: StoreDisks,
    pd: &Arc<FakePd>,
    transport: &Arc<FakeTransport>,
) -> StoreHandle {
    let found = find_replicas(&*disks.engine).unwrap();
    let setup = StoreSetup {
        env: env.clone(),
        ident: StoreIdent {
            cluster: ClusterId(1),
            node: NodeId(1),
            store: STORE,
            identity: 1,
            bootstrapped: true,
        },
        transport: transport.clone(),
        directory: directory(),
        pd: pd.clone(),
        snapshots: nowhere(),
        snapshot_folder: disks.folder.join("snap"),
        disks,
        snapshots_in_use: crate::snapshot::folders::FoldersInUse::default(),
        found,
        options: store_options(),
    };
    store::start(ActorId(0), &setup)
}

/// Waits until `store` can serve the system Region and `region`.
pub async fn until_led(env: &Env, store: &StoreHandle, region: RegionId) {
    let (router, safe) = (store.router.clone(), store.safe_point.clone());
    let leads = |region| {
        let delegate = router.get(region).and_then(|peer| peer.view.delegate());
        delegate.is_some_and(|delegate| delegate.may_serve)
    };
    until("the Store leads", || leads(region) && leads(SYSTEM_REGION)).await;
    until("the safe point is known", || safe.is_trusted(env.now())).await;
}
