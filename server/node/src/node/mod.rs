//! Assembles a node from its ports. The server, the demo and the simulator all use [`Node::start`],
//! so the simulator tests the wiring that ships.
//!
//! ```text
//! Stores ─► PD ─► registration ─► KvService ─► sessions ─► GC ─► indexer ─► lease expiry
//! ```
//! The caller supplies the environment, the disks and the outgoing transport, then routes incoming
//! traffic to the started node: other nodes to `stores` and `pd`, clients to `service`.
//! [`boot`](crate::boot) does this with real disks and sockets.
mod cloned;
pub mod first_start;
pub mod guard;
mod late_pd;
pub mod leaving;
mod parts;
pub mod recovery;
mod removal;

pub(crate) use late_pd::LatePd;
pub use parts::{DataDirectory, NewCluster, NodeOptions, NodeParts};

use removal::RemovalWatch;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use troupe_actors::client::background::gc::{self, GcHandle, GcParts};
use troupe_actors::client::background::indexer;
use troupe_actors::client::background::lease_expirer::{self, ExpirerParts};
use troupe_actors::client::background::watches;
use troupe_actors::client::kv_service::{KvService, ServiceParts};
use troupe_actors::client::pd_client::{PdClient, PdClientParts};
use troupe_actors::client::txn_session::{self, SessionsParts};
use troupe_actors::node::{PdCaller, SessionService};
use troupe_actors::replica::snapshot::{self, SnapshotParts};
use troupe_actors::replica::store::inbox::LocalStores;
use troupe_actors::replica::store::{self, StoreHandle, StoreMessage, StoreSetup, find_replicas};
use troupe_actors::resolved::{self, ResolvedParts};
use troupe_actors::runtime::cell::ReplyTo;
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::registry::ActorId;
use troupe_actors::runtime::supervision::ChildHandle;
use troupe_actors::transport::relay::{self, PathfinderParts};
use troupe_pd_actor::{BootstrapPlan, PdHandle, PdParts};
use troupe_storage::StorageError;
use troupe_types::pd::{PdRequest, StoreRegistration};
use troupe_types::{ClusterId, NodeId, StoreId};

/// The parent of a node's top-level actors.
pub(crate) const ROOT: ActorId = ActorId(0);

/// Timeout for one attempt to register with PD.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

/// A running node. Lives on the arbiter that started it.
pub struct Node {
    pub env: Env,
    pub stores: LocalStores,
    pub service: KvService,
    /// Reaches the PD leader, wherever it runs.
    pub pd_client: Arc<dyn PdCaller>,
    /// Set once PD knows this node and its Stores.
    pub registered: Arc<AtomicBool>,
    pub gc: GcHandle,
    /// This node's PD actor, which serves only while it leads.
    pub pd: PdHandle,
    /// The cluster id that `troupe clone` gave this node, if any. A recovery does not change it.
    pub cloned: Option<ClusterId>,
    removed: Arc<OnceLock<StoreId>>,
    snapshots: Vec<ChildHandle>,
    /// The Stores hold only a weak reference.
    _sessions: Arc<dyn SessionService>,
    indexer: ChildHandle,
    leases: ChildHandle,
    watches: ChildHandle,
    paths: Option<ChildHandle>,
    resolved: Option<ChildHandle>,
}

impl Node {
    /// Starts the node's actors on the caller's arbiter.
    ///
    /// # Errors
    /// Fails if a Store's replicas or snapshots cannot be listed.
    pub fn start(parts: &NodeParts) -> Result<Self, StorageError> {
        let NodeParts { env, transport, directory, options, .. } = parts;
        let late_pd = Arc::new(LatePd::default());
        let pd_client: Arc<dyn PdCaller> = Arc::new(PdClient::new(PdClientParts {
            env: env.clone(),
            transport: transport.clone(),
            local: late_pd.clone(),
            directory: directory.clone(),
            bootstrap: parts.seeds.clone(),
            own_address: parts.info.grpc_address.clone(),
        }));
        let names = parts.data.iter().find_map(|data| data.clone_name().transpose());
        let (clone_name, removed) = (names.transpose()?, Arc::new(OnceLock::new()));
        let cloned = parts.data.iter().find_map(|data| data.clone_id().transpose()).transpose()?;
        let watched: Arc<dyn PdCaller> =
            Arc::new(RemovalWatch { pd: pd_client.clone(), removed: removed.clone() });
        let started = parts.data.iter().map(|data| start_store(parts, data, &watched));
        let (stores, snapshots): (Vec<_>, Vec<_>) = started.collect::<Result<_, _>>()?;
        let stores = LocalStores::new(stores);
        let pd = start_pd(parts, &stores, clone_name);
        late_pd.fill(pd.clone());
        let registered = register(parts, pd_client.clone());

        let service = KvService::new(ServiceParts {
            env: env.clone(),
            local: Arc::new(stores.clone()),
            transport: transport.clone(),
            pd: pd_client.clone(),
            directory: directory.clone(),
            read_bytes: options.read_bytes,
            row_limits: options.row_limits,
            in_flight_bytes: options.in_flight_bytes,
        });
        let sessions = start_sessions(parts, &service, &stores);
        let local_pd = Arc::new(pd.clone());
        let gc = GcParts {
            env: env.clone(),
            pd: local_pd.clone(),
            service: service.clone(),
            options: options.gc,
        };
        let gc = gc::start(gc, ROOT);
        let indexer = indexer::start(service.clone(), local_pd.clone(), ROOT);
        let leases = ExpirerParts { env: env.clone(), pd: local_pd, service: service.clone() };
        let leases = lease_expirer::start(leases, ROOT);
        let resolved = options.resolve_interval.map(|interval| {
            resolved::start(
                ResolvedParts { service: service.clone(), stores: stores.clone(), interval },
                ROOT,
            )
        });
        Ok(Self {
            watches: watches::start(service.clone(), ROOT),
            paths: parts.options.store.health_period.map(|_| start_paths(parts)),
            env: env.clone(),
            stores,
            service,
            pd_client,
            registered,
            gc,
            pd,
            cloned,
            removed,
            snapshots,
            _sessions: sessions,
            indexer,
            leases,
            resolved,
        })
    }

    /// Transfers leadership away, then stops the node's actors.
    ///
    /// `close_clients` runs during the transfers. `close_peers` runs after them, because a transfer
    /// needs messages from other nodes.
    pub async fn stop(
        self,
        timeout: Duration,
        close_clients: impl Future<Output = ()>,
        close_peers: impl Future<Output = ()>,
    ) {
        // A request that is cut off later would have an unknown outcome.
        self.env.timeout(timeout / 2, self.service.stop_serving_far_gateways()).await;
        let stop_store = |store: &StoreHandle| {
            let (reply, stopped) = ReplyTo::channel();
            store.mailbox.tell(StoreMessage::StopStore { within: timeout / 2, reply }).ok()?;
            Some(stopped)
        };
        let stopping: Vec<_> = self.stores.iter().filter_map(stop_store).collect();
        close_clients.await;
        for stopped in stopping {
            tokio::select! {
                _ = stopped => {}
                () = self.env.spawner.sleep(timeout) => {}
            }
        }
        self.gc.stop();
        self.indexer.stop();
        self.leases.stop();
        self.watches.stop();
        self.resolved.iter().for_each(ChildHandle::stop);
        self.pd.stop();
        close_peers.await;
        self.paths.iter().for_each(ChildHandle::stop);
        self.snapshots.iter().for_each(ChildHandle::stop);
    }
}

/// Starts a Store and its snapshot actor.
fn start_store(
    parts: &NodeParts,
    data: &DataDirectory,
    pd: &Arc<dyn PdCaller>,
) -> Result<(StoreHandle, ChildHandle), StorageError> {
    let (env, engine) = (&parts.env, &data.disks.engine);
    recovery::check_not_interrupted(&**engine)?;
    let found = find_replicas(&**engine)?;
    let left_over = snapshot::folders::left_over(&data.snapshot_folder, &**engine)?;
    if !left_over.is_empty() {
        // Remove them on a single background thread, because deletion is throttled per thread.
        env.spawner.worker("discard", 1).run(Box::new(move || {
            left_over.iter().for_each(|folder| snapshot::folders::remove(folder));
        }));
    }
    let snapshots = SnapshotParts {
        env: env.clone(),
        store: data.ident.store,
        engine: engine.clone(),
        worker: env
            .spawner
            .worker(&format!("s{}-snap", data.ident.store), parts.options.store.apply_threads),
        transport: parts.transport.clone(),
        folder: data.snapshot_folder.clone(),
        options: parts.options.snapshots,
    };
    let (snapshots, child) = snapshot::start(snapshots, ROOT);
    let setup = StoreSetup {
        env: env.clone(),
        ident: data.ident.clone(),
        disks: data.disks.clone(),
        transport: parts.transport.clone(),
        directory: parts.directory.clone(),
        pd: pd.clone(),
        snapshots: snapshots.port,
        snapshot_folder: data.snapshot_folder.clone(),
        snapshots_in_use: snapshots.in_use,
        found,
        options: parts.options.store,
    };
    Ok((store::start(ROOT, &setup), child))
}

fn start_paths(parts: &NodeParts) -> ChildHandle {
    let parts = PathfinderParts {
        env: parts.env.clone(),
        node: parts.info.id,
        transport: parts.transport.clone(),
        directory: parts.directory.clone(),
    };
    relay::start(parts, ROOT)
}

fn start_pd(parts: &NodeParts, stores: &LocalStores, clone_name: Option<String>) -> PdHandle {
    let pd = PdParts {
        env: parts.env.clone(),
        node: parts.info.clone(),
        system_stores: parts.data.iter().map(|data| data.ident.store).collect(),
        regions: Arc::new(stores.clone()),
        transport: parts.transport.clone(),
        directory: parts.directory.clone(),
        options: parts.options.pd.clone(),
        bootstrap: bootstrap_plan(parts, clone_name),
    };
    troupe_pd_actor::start(pd, ROOT)
}

/// Returns PD's initial state on the node that created the cluster, and on those of a clone.
/// Harmless on later starts.
fn bootstrap_plan(parts: &NodeParts, clone_name: Option<String>) -> Option<BootstrapPlan> {
    let new = &parts.options.new_cluster;
    let cluster = parts.data.first()?.ident.cluster;
    (parts.info.id == NodeId(1) || clone_name.is_some()).then(|| BootstrapPlan {
        cluster,
        name: clone_name.unwrap_or_else(|| new.name.clone()),
        node: parts.info.clone(),
        stores: registrations(parts),
        replicas: new.replicas,
        pd_replicas: new.pd_replicas,
        bootstrap_stores: new.stores,
        bootstrap_regions: new.regions,
        split_keys: Vec::new(),
        settings: new.settings.clone(),
    })
}

fn registrations(parts: &NodeParts) -> Vec<StoreRegistration> {
    let idents = parts.data.iter().map(|data| &data.ident);
    idents.map(|ident| (ident.store, ident.identity, parts.options.labels.clone())).collect()
}

/// Registers the node with PD in the background. The returned flag is set once that succeeds.
fn register(parts: &NodeParts, pd: Arc<dyn PdCaller>) -> Arc<AtomicBool> {
    let request = PdRequest::Register { node: parts.info.clone(), stores: registrations(parts) };
    let registered = Arc::new(AtomicBool::new(false));
    let (power, clock) = (parts.env.power.clone(), parts.env.clock.clone());
    let (done, retry) = (registered.clone(), parts.options.register_retry);
    parts.env.spawner.spawn_local(Box::pin(async move {
        while power.is_on() {
            match pd.call(request.clone(), clock.now().after(REGISTER_TIMEOUT)).await {
                Ok(_) => return done.store(true, Ordering::Relaxed),
                Err(error) => tracing::info!(%error, "PD has not registered this node"),
            }
            tokio::time::sleep(retry).await;
        }
    }));
    registered
}

fn start_sessions(
    parts: &NodeParts,
    service: &KvService,
    stores: &LocalStores,
) -> Arc<dyn SessionService> {
    // A transaction's id identifies its node by one of the node's Stores.
    let store = stores.iter().next().expect("invariant: a node has a Store").id;
    let parts = SessionsParts { service: service.clone(), store, options: parts.options.sessions };
    let sessions: Arc<dyn SessionService> = txn_session::start(parts, ROOT);
    stores.serve_sessions(&sessions);
    sessions
}
