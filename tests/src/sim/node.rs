//! Runs the server's [`Node`] with one Store, on a simulated clock, disk and network.
use super::clock::SimClock;
use super::disk::Disk;
use super::env::{LifeParts, sim_env};
use super::gate::{Death, Gate};
use super::holds::Holds;
use super::net::{Net, millis};
use super::planted::Planted;
use super::rows::Rows;
use super::space;
use super::transport::{Endpoint, SimTransport, address, info};

pub use super::plan::Plan;
use std::future::Future;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use troupe_actors::node::{PdCaller, SharedDirectory};
use troupe_actors::replica::store::{StoreDisks, StoreHandle};
use troupe_actors::runtime::env::{Env, Power};
use troupe_node::node::{DataDirectory, Node, NodeParts, first_start};
use troupe_storage::engine::KvEngine;
use troupe_storage::failure::Ended;
use troupe_storage::raft_log::RaftLog;
use troupe_storage::region_state::{StoreIdent, read_store_ident};
use troupe_types::pd::{NodeInfo, PdReply, PdRequest};
use troupe_types::{ClusterId, NodeId, StoreId};

const CLUSTER: ClusterId = ClusterId(7);

/// One incarnation of a node, from start to crash.
pub struct Life {
    pub gate: Arc<Gate>,
    /// The node's only Store.
    pub store: StoreHandle,
    node: Node,
}

impl Deref for Life {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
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
    pub directory: SharedDirectory,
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
    /// Whether the node runs a build without support between Stores, at cluster version 0.
    pub is_outdated: bool,
    /// `None` while the node is down.
    pub life: Option<Life>,
}

impl SimNode {
    /// Creates a stopped node with empty disks. Snapshots are stored in `folder`.
    #[must_use]
    pub fn new(
        id: NodeId,
        plan: &Plan,
        (net, deaths, rows): (&Net, &UnboundedSender<Death>, &Arc<Rows>),
        folder: PathBuf,
    ) -> Self {
        let disk = Disk::new(id, net.log().clone(), rows.clone());
        disk.cold_views.store(plan.cold_views, Ordering::Relaxed);
        Self {
            id,
            store: StoreId(id.get()),
            disk,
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
            is_outdated: plan.outdated.contains(&id),
            life: None,
        }
    }

    fn disks(&self, engine: Arc<dyn KvEngine>, log: Arc<dyn RaftLog>) -> StoreDisks {
        // A nonexistent directory keeps the space reserve from using any real disk space.
        StoreDisks { folder: self.folder.join("no-such-folder"), engine, log }
    }

    /// Returns what the node says about itself.
    #[must_use]
    pub fn info(&self) -> NodeInfo {
        let current = info(self.id);
        if self.is_outdated { NodeInfo { version: "0.2.0".to_owned(), ..current } } else { current }
    }

    fn identity(&self) -> u64 {
        self.plan.seed.wrapping_mul(31).wrapping_add(self.id.get())
    }

    fn write_ident(&self) {
        let (node, store, identity) = (self.id, self.store, self.identity());
        let ident = StoreIdent { cluster: CLUSTER, node, store, identity, bootstrapped: false };
        first_start::write_ident(&*self.disk.engine, &ident).expect("in-memory writes succeed");
    }

    /// Makes this the first node of a cluster.
    pub fn found(&self) {
        self.write_ident();
        let disks = self.disks(self.disk.engine.clone(), self.disk.log.clone());
        first_start::create_system_region(&disks).expect("in-memory writes succeed");
    }

    /// Joins the cluster, retrying until PD assigns ids. These must match the ids on disk.
    pub fn join(&self) -> impl Future<Output = ()> + use<> {
        self.write_ident();
        let env = self.env(&self.gate());
        let client =
            first_start::joining_client(&env, self.transport(&env), self.seeds(), address(self.id));
        let node = NodeInfo { id: NodeId(0), ..self.info() };
        let request = PdRequest::Join { node, identities: vec![self.identity()] };
        let (expected, known) = ((self.id, vec![self.store]), self.directory.clone());
        async move {
            loop {
                let deadline = env.now().after(Duration::from_secs(5));
                match client.call(request.clone(), deadline).await {
                    Ok(PdReply::Joined { node, stores, directory, .. }) => {
                        assert_eq!((node, stores), expected, "ids are assigned in order");
                        return known.update(&directory);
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
            actor_threads: self.plan.apply_threads,
        })
    }

    fn transport(&self, env: &Env) -> Arc<SimTransport> {
        Arc::new(SimTransport {
            node: self.id,
            env: env.clone(),
            net: self.net.clone(),
            directory: self.directory.clone(),
            snapshot_transfer: self.plan.snapshot_transfer,
        })
    }

    /// Returns the addresses of the world's initial nodes.
    fn seeds(&self) -> Vec<String> {
        (1..=u64::from(self.plan.nodes)).map(|id| address(NodeId(id))).collect()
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
        // Only the list of nodes is kept in a file. The cluster version must come from the Store.
        let nodes = std::mem::take(&mut self.directory).load().to_list();
        self.directory.update(&nodes);
        // Some restarts are upgrades.
        self.is_outdated &= self.starts < 3;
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
        if self.directory.load().nodes.is_empty() {
            self.directory.update(&[(self.info(), vec![self.store])]);
        }
        let parts = NodeParts {
            env: env.clone(),
            info: self.info(),
            data: vec![self.mount(&env.power)],
            transport: self.transport(&env),
            directory: self.directory.clone(),
            seeds: self.seeds(),
            options: self.plan.node(self.id, self.is_outdated),
        };
        let node = Node::start(&parts).expect("the replicas and snapshots can be listed");
        let end = Endpoint {
            env,
            gate: gate.clone(),
            stores: node.stores.clone(),
            pd: Arc::new(node.pd.clone()),
            directory: self.directory.clone(),
            disk: self.disk.clone(),
        };
        self.net.plug_in(self.id, end);
        let store = node.stores.get(self.store).expect("the node has its Store").clone();
        Life { gate: gate.clone(), store, node }
    }

    fn mount(&self, power: &Power) -> DataDirectory {
        let disk = self.disk.mount(power);
        let ident = read_store_ident(&*disk).expect("the row decodes");
        let ident = ident.expect("the node has created or joined a cluster");
        let snapshot_folder = self.folder.join("snap");
        DataDirectory { ident, disks: self.disks(disk.clone(), disk), snapshot_folder }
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
