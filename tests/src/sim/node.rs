//! A simulated node with one Store, wired like a real node but using in-memory disks.
use super::clock::SimClock;
use super::disk::{Disk, Mounted};
use super::env::{LifeParts, sim_env};
use super::gate::{Death, Gate};
use super::holds::Holds;
use super::net::{Net, millis};
use super::planted::Planted;
use super::space;
use super::transport::{Endpoint, SimTransport, address};

pub use super::plan::Plan;
use super::plan::READ_BYTES;
use futures::future::BoxFuture;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use troupe_actors::env::{Env, Power};
use troupe_actors::gc::{self, GcHandle, GcParts};
use troupe_actors::kv_service::{KvService, ServiceParts};
use troupe_actors::lease_expirer::{self, ExpirerParts};
use troupe_actors::node::{LocalPd, PdCaller, SessionService, SharedDirectory};
use troupe_actors::pd_client::{PdClient, PdClientParts};
use troupe_actors::registry::ActorId;
use troupe_actors::snapshot::{self, SnapshotParts};
use troupe_actors::store::inbox::LocalStores;
use troupe_actors::store::{
    self, StoreDisks, StoreHandle, StoreSetup, create_system_region, find_replicas,
};
use troupe_actors::supervision::ChildHandle;
use troupe_actors::txn_session::{self, SessionOptions, Sessions, SessionsParts};
use troupe_pd_actor::{BootstrapPlan, PdHandle, PdParts};
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::failure::Ended;
use troupe_storage::raft_log::RaftLog;
use troupe_storage::region_state::{STORE_IDENT_KEY, StoreIdent, read_store_ident};
use troupe_types::pd::{NodeInfo, PdError, PdReply, PdRequest, PdResult};
use troupe_types::{
    ClusterId, KeyRange, Moment, NodeId, Peer, PeerId, Region, RegionEpoch, SYSTEM_REGION, StoreId,
    Timestamp, codec,
};

const CLUSTER: ClusterId = ClusterId(7);

/// Maximum number of open interactive transactions per node.
const OPEN_TXNS: usize = 64;

/// A late-bound PD handle. Breaks the start-up cycle between a node's PD and its Stores.
#[derive(Clone, Default)]
struct LatePd(Arc<OnceLock<PdHandle>>);

impl LocalPd for LatePd {
    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult> {
        match self.0.get() {
            Some(pd) => pd.call(request, deadline),
            None => Box::pin(async { Err(PdError::NotLeader { leader: None }) }),
        }
    }

    fn take_timestamp(&self) -> Option<Timestamp> {
        self.0.get()?.take_timestamp()
    }
}

/// One incarnation of a node, from start to crash.
pub struct Life {
    pub env: Env,
    pub gate: Arc<Gate>,
    pub store: StoreHandle,
    /// The node's Stores, as exposed to the network.
    pub stores: LocalStores,
    pub service: KvService,
    pub gc: GcHandle,
    _pd: PdHandle,
    _snapshots: ChildHandle,
    _sessions: Arc<Sessions>,
    _leases: ChildHandle,
}

/// A node and its disks.
pub struct SimNode {
    pub id: NodeId,
    /// The node's only Store, which has the same id as the node.
    pub store: StoreId,
    pub disk: Arc<Disk>,
    pub clock: Arc<SimClock>,
    /// Panics to inject into the node's actors.
    pub planted: Arc<Planted>,
    /// Disk threads that a test has blocked.
    pub holds: Arc<Holds>,
    /// The cluster directory. Survives restarts, like the file that a real node keeps.
    directory: SharedDirectory,
    /// Directory for snapshot files.
    folder: PathBuf,
    plan: Plan,
    net: Net,
    deaths: UnboundedSender<Death>,
    starts: u64,
    /// Number of consecutive starts that aborted during boot.
    pub failed_starts: u32,
    /// Whether a restart is already scheduled.
    pub is_start_planned: bool,
    /// `None` while the node is down.
    pub life: Option<Life>,
}

impl SimNode {
    /// Creates a stopped node with empty disks. Snapshots are stored in `folder`.
    #[must_use]
    pub fn new(
        id: NodeId,
        plan: &Plan,
        (net, deaths): (&Net, &UnboundedSender<Death>),
        folder: PathBuf,
    ) -> Self {
        Self {
            id,
            store: StoreId(id.get()),
            disk: Disk::new(id, net.log().clone()),
            clock: Arc::new(SimClock::new(net.log().start())),
            planted: Arc::default(),
            holds: Arc::default(),
            directory: SharedDirectory::default(),
            folder,
            plan: plan.clone(),
            net: net.clone(),
            deaths: deaths.clone(),
            starts: 0,
            failed_starts: 0,
            is_start_planned: false,
            life: None,
        }
    }

    fn disks(&self, engine: Arc<dyn KvEngine>, log: Arc<dyn RaftLog>) -> StoreDisks {
        // A nonexistent directory keeps the space reserve from using any real disk space.
        StoreDisks { folder: self.folder.join("no-such-folder"), engine, log }
    }

    fn info(&self) -> NodeInfo {
        NodeInfo {
            id: self.id,
            grpc_address: address(self.id),
            http_address: format!("node-{}:2", self.id),
            version: "simulated".to_owned(),
        }
    }

    fn identity(&self) -> u64 {
        self.plan.seed.wrapping_mul(31).wrapping_add(self.id.get())
    }

    fn write_ident(&self) {
        let (node, store, identity) = (self.id, self.store, self.identity());
        let ident = StoreIdent { cluster: CLUSTER, node, store, identity, bootstrapped: false };
        let put = Modify::Put(Cf::Raft, STORE_IDENT_KEY.into(), codec::encode(&ident).into());
        let written = self.disk.engine.write(WriteBatch { changes: vec![put] }, Durability::Synced);
        written.expect("in-memory writes succeed");
    }

    /// Makes this the first node of a cluster.
    pub fn found(&self) {
        self.write_ident();
        let region = Region {
            id: SYSTEM_REGION,
            range: KeyRange::system(),
            epoch: RegionEpoch::INITIAL,
            peers: vec![Peer::voter(PeerId(1), self.store)],
        };
        let disks = self.disks(self.disk.engine.clone(), self.disk.log.clone());
        let founded = create_system_region(&disks, self.store, &region);
        founded.expect("in-memory writes succeed");
    }

    /// Joins the cluster, retrying until PD assigns ids. These must match the ids on disk.
    pub fn join(&self) -> impl Future<Output = ()> + use<> {
        self.write_ident();
        let env = self.env(&self.gate());
        let (transport, local) = (Arc::new(self.transport(&env)), Arc::new(LatePd::default()));
        let asker = self.pd_client(&env, transport, local, &SharedDirectory::default());
        let node = NodeInfo { id: NodeId(0), ..self.info() };
        let request = PdRequest::Join { node, identities: vec![self.identity()] };
        let expected = (self.id, vec![self.store]);
        async move {
            loop {
                let deadline = env.now().after(Duration::from_secs(5));
                match asker.call(request.clone(), deadline).await {
                    Ok(PdReply::Joined { node, stores, .. }) => {
                        assert_eq!((node, stores), expected, "ids are assigned in order");
                        return;
                    }
                    Ok(other) => panic!("unexpected PD reply: {other:?}"),
                    Err(_) => tokio::time::sleep(millis(500)).await,
                }
            }
        }
    }

    fn gate(&self) -> Arc<Gate> {
        Gate::new(self.id, Power::default(), self.deaths.clone())
    }

    fn env(&self, gate: &Arc<Gate>) -> Env {
        sim_env(LifeParts {
            seed: self.plan.seed ^ (self.id.get() << 48) ^ (self.starts << 40),
            clock: self.clock.clone(),
            faults: self.planted.clone(),
            disk: self.disk.clone(),
            slow_job: self.plan.slow_job,
            holds: self.holds.clone(),
            gate: gate.clone(),
            cells: self.plan.cells(),
        })
    }

    fn transport(&self, env: &Env) -> SimTransport {
        SimTransport {
            node: self.id,
            env: env.clone(),
            net: self.net.clone(),
            snapshot_transfer: self.plan.snapshot_transfer,
        }
    }

    fn pd_client(
        &self,
        env: &Env,
        transport: Arc<SimTransport>,
        local: Arc<LatePd>,
        directory: &SharedDirectory,
    ) -> PdClient {
        let all = 1..=u64::from(self.plan.nodes);
        PdClient::new(PdClientParts {
            env: env.clone(),
            transport,
            local,
            directory: directory.clone(),
            bootstrap: all.map(|id| address(NodeId(id))).collect(),
            own_address: address(self.id),
        })
    }

    /// Limits the disk's free space to `bytes`, or removes the limit if `None`.
    pub fn set_room(&self, bytes: Option<u64>) {
        space::set_room(&self.folder, &self.disk.engine, bytes);
    }

    /// Returns the number of times the node has been started.
    #[must_use]
    pub fn starts(&self) -> u64 {
        self.starts
    }

    /// Starts the node from its disks. It must be down and have an identity. If it aborts during
    /// boot, it stays down.
    pub fn start(&mut self) {
        assert!(self.life.is_none(), "node {} is already up", self.id);
        self.starts += 1;
        let gate = self.gate();
        let born = gate.within(|| catch_unwind(AssertUnwindSafe(|| self.boot(&gate))));
        match born {
            Ok(life) => {
                self.life = Some(life);
                self.failed_starts = 0;
            }
            Err(payload) if payload.is::<Ended>() => {
                self.failed_starts += 1;
                self.net.unplug(self.id);
                self.disk.crash(0);
            }
            Err(payload) => resume_unwind(payload),
        }
    }

    fn boot(&self, gate: &Arc<Gate>) -> Life {
        let env = self.env(gate);
        let disk = self.disk.mount(&env.power);
        let ident = read_store_ident(&*disk).expect("the row decodes");
        let ident = ident.expect("the node has created or joined a cluster");
        let transport = Arc::new(self.transport(&env));
        let (late, directory) = (LatePd::default(), self.directory.clone());
        if directory.load().nodes.is_empty() {
            directory.update(&[(self.info(), vec![self.store])]);
        }
        let caller: Arc<dyn PdCaller> =
            Arc::new(self.pd_client(&env, transport.clone(), Arc::new(late.clone()), &directory));
        let (store, snapshots) = self.start_store(&env, (&disk, &ident), &directory, &caller);
        let stores = LocalStores::new([store.clone()]);
        let pd = troupe_pd_actor::start(
            PdParts {
                env: env.clone(),
                node: self.info(),
                system_stores: vec![self.store],
                regions: Arc::new(stores.clone()),
                directory: directory.clone(),
                options: self.plan.pd(),
                bootstrap: self.bootstrap(&ident),
            },
            ActorId(0),
        );
        let _ = late.0.set(pd.clone());
        let end = Endpoint {
            env: env.clone(),
            gate: gate.clone(),
            stores: stores.clone(),
            pd: Arc::new(pd.clone()),
            disk: self.disk.clone(),
        };
        self.net.plug_in(self.id, end);
        self.register(&env, &caller, ident.identity);
        let service = KvService::new(ServiceParts {
            env: env.clone(),
            local: Arc::new(stores.clone()),
            transport,
            pd: caller,
            directory,
            value_bytes: 6 << 20,
            read_bytes: READ_BYTES,
            in_flight_bytes: self.plan.memory_bytes,
        });
        let sessions = txn_session::start(
            SessionsParts {
                service: service.clone(),
                store: self.store,
                options: SessionOptions {
                    open: OPEN_TXNS,
                    idle: Duration::from_secs(30),
                    bytes: 1 << 20,
                    open_bytes: OPEN_TXNS << 20,
                },
            },
            ActorId(0),
        );
        let served: Arc<dyn SessionService> = sessions.clone();
        stores.serve_sessions(&served);
        let collector = GcParts {
            env: env.clone(),
            pd: Arc::new(pd.clone()),
            service: service.clone(),
            options: self.plan.gc(),
        };
        let gc = gc::start(collector, ActorId(0));
        let expirer =
            ExpirerParts { env: env.clone(), pd: Arc::new(pd.clone()), service: service.clone() };
        let leases = lease_expirer::start(expirer, ActorId(0));
        Life {
            env,
            gate: gate.clone(),
            store,
            stores,
            service,
            gc,
            _pd: pd,
            _snapshots: snapshots,
            _sessions: sessions,
            _leases: leases,
        }
    }

    fn start_store(
        &self,
        env: &Env,
        (disk, ident): (&Arc<Mounted>, &StoreIdent),
        directory: &SharedDirectory,
        pd: &Arc<dyn PdCaller>,
    ) -> (StoreHandle, ChildHandle) {
        let folder = self.folder.join("snap");
        let found = find_replicas(&**disk).expect("the rows decode");
        let left_over =
            snapshot::folders::left_over(&folder, &**disk).expect("list snapshot directory");
        left_over.iter().for_each(|folder| snapshot::folders::remove(folder));
        let parts = SnapshotParts {
            env: env.clone(),
            store: self.store,
            engine: disk.clone(),
            worker: env.spawner.worker("snap", 1),
            transport: Arc::new(self.transport(env)),
            folder: folder.clone(),
            options: self.plan.snapshots(),
        };
        let (handle, snapshots) = snapshot::start(parts, ActorId(0));
        let setup = StoreSetup {
            env: env.clone(),
            ident: ident.clone(),
            disks: self.disks(disk.clone(), disk.clone()),
            transport: Arc::new(self.transport(env)),
            directory: directory.clone(),
            pd: pd.clone(),
            snapshots: handle.port,
            snapshot_folder: folder,
            snapshots_in_use: handle.in_use,
            found,
            options: self.plan.store_options(),
        };
        (store::start(ActorId(0), &setup), snapshots)
    }

    /// Registers the node with PD, retrying until it succeeds.
    fn register(&self, env: &Env, pd: &Arc<dyn PdCaller>, identity: u64) {
        let stores = vec![(self.store, identity, Vec::new())];
        let request = PdRequest::Register { node: self.info(), stores };
        let (power, clock, pd) = (env.power.clone(), env.clock.clone(), pd.clone());
        env.spawner.spawn_local(Box::pin(async move {
            while power.is_on() {
                let deadline = clock.now().after(Duration::from_secs(5));
                if pd.call(request.clone(), deadline).await.is_ok() {
                    return;
                }
                tokio::time::sleep(millis(500)).await;
            }
        }));
    }

    fn bootstrap(&self, ident: &StoreIdent) -> Option<BootstrapPlan> {
        (self.id == NodeId(1)).then(|| BootstrapPlan {
            cluster: CLUSTER,
            name: "simulated".to_owned(),
            node: self.info(),
            stores: vec![(ident.store, ident.identity, Vec::new())],
            replicas: self.plan.replicas,
            pd_replicas: self.plan.replicas,
            bootstrap_stores: self.plan.nodes,
            bootstrap_regions: self.plan.regions,
            split_keys: Vec::new(),
        })
    }

    /// Returns whether the node has started and has not aborted.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.life.as_ref().is_some_and(|life| life.env.power.is_on())
    }

    /// Crashes the node. Its disks keep all durable data and the first `batches` buffered writes.
    pub fn crash(&mut self, batches: usize) {
        let Some(life) = self.life.take() else { return };
        self.net.unplug(self.id);
        life.env.power.cut();
        life.gate.open();
        self.disk.crash(batches);
    }
}
