//! Creates, controls and inspects a simulated cluster.
use super::checkers::logs::{self, LogView};
use super::checkers::order::Claim;
use super::checkers::state::{self, Replica};
use super::gate::{self, Death, Gate};
use super::log::EventLog;
use super::net::{Net, millis};
use super::node::{Life, Plan, SimNode};
use super::rows::Rows;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_actors::runtime::env::{Clock, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_storage::engine::KvEngine;
use troupe_storage::failure::intercept_abort;
use troupe_storage::region_state::{ReplicaState, read_apply_state, read_replica_state};
use troupe_types::key::raw_key;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::Consistency;
use troupe_types::{
    Key, KeyRange, NodeId, PeerRole, Region, RegionId, SYSTEM_REGION, StoreId, TraceTags,
};

/// Raw keys whose numbers are congruent modulo this value start out in the same Region.
pub const REGIONS: u32 = 4;

/// Virtual time allowed for a new cluster to become ready.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// A simulated cluster. Valid only within one call to [`simulate`].
pub struct World {
    pub log: Arc<EventLog>,
    pub net: Net,
    pub plan: Plan,
    pub rows: Arc<Rows>,
    /// RNGs for everything outside the nodes.
    pub rngs: SeededRngs,
    /// The node, if any, that the crowd is flooding with requests.
    pub rushed: Cell<Option<NodeId>>,
    /// Clients send nothing before this time.
    pub quiet_until: Cell<Instant>,
    nodes: RefCell<BTreeMap<NodeId, SimNode>>,
    deaths: (UnboundedSender<Death>, Mutex<Option<UnboundedReceiver<Death>>>),
    folder: tempfile::TempDir,
}

/// Runs `work` on one thread with paused time.
pub fn simulate<T>(work: impl Future<Output = T>) -> T {
    let runner = actix::System::with_tokio_rt(|| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().start_paused(true).build().expect("a runtime starts")
    });
    intercept_abort(gate::end_current);
    runner.block_on(work)
}

impl World {
    /// Creates a world of stopped nodes with empty disks.
    #[must_use]
    pub fn new(plan: Plan, is_printing: bool) -> Self {
        let start = Instant::now();
        let log = Arc::new(EventLog::new(start, is_printing));
        let rngs = SeededRngs::new(plan.seed);
        let net = Net::new(rngs.rng("network"), log.clone());
        let folder = tempfile::tempdir().expect("create temporary directory");
        let (tell, told) = unbounded_channel();
        let deaths = (tell, Mutex::new(Some(told)));
        let nodes = RefCell::default();
        actix_rt::spawn(net.clone().run());
        let (rushed, quiet_until) = (Cell::default(), Cell::new(start));
        let rows = Rows::new(log.clone());
        let world = Self { log, net, plan, rows, rngs, rushed, quiet_until, nodes, deaths, folder };
        for _ in 0..world.plan.nodes {
            let _ = world.add_node();
        }
        world
    }

    /// Adds a stopped node with empty disks.
    pub fn add_node(&self) -> NodeId {
        let mut nodes = self.nodes.borrow_mut();
        let id = nodes.last_key_value().map_or(NodeId(1), |(last, _)| last.next());
        let path = self.folder.path().join(format!("node-{id}"));
        std::fs::create_dir_all(path.join("snap")).expect("create snapshot directory");
        let node = SimNode::new(id, &self.plan, (&self.net, &self.deaths.0, &self.rows), path);
        nodes.insert(id, node);
        id
    }

    /// Takes the receiver on which node aborts are reported.
    ///
    /// # Panics
    /// Panics if called twice.
    pub fn take_deaths(&self) -> UnboundedReceiver<Death> {
        self.deaths.1.lock().unwrap().take().expect("the receiver is taken only once")
    }

    /// Creates the cluster on node 1, joins the other nodes, and waits until all Regions are ready.
    pub async fn found(&self) {
        for id in self.ids() {
            if id == NodeId(1) {
                self.with_node(id, |node| node.found());
            } else {
                let joining = self.with_node(id, |node| node.join());
                joining.await;
            }
            self.start(id);
        }
        self.until("the cluster to be ready", STARTUP_TIMEOUT, || self.is_complete()).await;
    }

    /// Returns the ids of all nodes.
    #[must_use]
    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.borrow().keys().copied().collect()
    }

    /// Returns the ids of the nodes that are up.
    #[must_use]
    pub fn up(&self) -> Vec<NodeId> {
        let nodes = self.nodes.borrow();
        nodes.values().filter(|node| node.is_up()).map(|node| node.id).collect()
    }

    /// Calls `act` with a node.
    pub fn with_node<T>(&self, id: NodeId, act: impl FnOnce(&mut SimNode) -> T) -> T {
        act(self.nodes.borrow_mut().get_mut(&id).expect("a node of this world"))
    }

    /// Calls `act` with a node's current incarnation. Returns `None` if the node is down.
    pub fn with_life<T>(&self, id: NodeId, act: impl FnOnce(&Life) -> T) -> Option<T> {
        let nodes = self.nodes.borrow();
        nodes.get(&id).filter(|node| node.is_up()).and_then(|node| node.life.as_ref()).map(act)
    }

    /// Removes a node that has permanently left the cluster.
    pub fn forget_node(&self, id: NodeId) {
        self.crash(id, 0);
        self.nodes.borrow_mut().remove(&id);
    }

    /// Returns a node's service, or `None` if the node is down.
    #[must_use]
    pub fn service(&self, id: NodeId) -> Option<KvService> {
        self.with_life(id, |life| life.service.clone())
    }

    /// Returns a running node's service and the gate through which client calls must run.
    #[must_use]
    pub fn door(&self, id: NodeId) -> Option<(KvService, Arc<Gate>)> {
        self.with_life(id, |life| (life.service.clone(), life.gate.clone()))
    }

    /// Makes a request through a node. Returns `None` if the node is down, or crashes before it replies.
    pub async fn call<T>(
        &self,
        id: NodeId,
        timeout: Duration,
        request: impl AsyncFnOnce(&KvService, &CallOptions) -> T,
    ) -> Option<T> {
        let (service, gate) = self.door(id)?;
        let options = self.options(&service, timeout);
        tokio::select! {
            biased;
            () = service.env().power.until_cut() => None,
            reply = gate.gated(request(&service, &options)) => Some(reply),
        }
    }

    /// Starts a node that is down.
    pub fn start(&self, id: NodeId) {
        self.log.note(id, format_args!("starts"));
        self.with_node(id, SimNode::start);
        if self.plan.has_guards {
            self.start_guard(id);
        }
    }

    /// Schedules a stopped node to start after `wait`, unless a start is already scheduled.
    pub fn plan_start(self: &Rc<Self>, id: NodeId, wait: Duration) {
        if self.with_node(id, |node| std::mem::replace(&mut node.is_start_planned, true)) {
            return;
        }
        let world = self.clone();
        actix_rt::spawn(async move {
            tokio::time::sleep(wait).await;
            world.with_node(id, |node| node.is_start_planned = false);
            world.start(id);
        });
    }

    /// Pauses or resumes a node, like `SIGSTOP` and `SIGCONT`.
    pub fn hold(&self, id: NodeId, is_held: bool) {
        let Some((_, gate)) = self.door(id) else { return };
        if is_held {
            gate.shut();
        } else {
            gate.open();
            self.net.release(id);
        }
    }

    /// Cuts or mends all links to and from a node.
    pub fn set_isolated(&self, id: NodeId, is_isolated: bool) {
        let others = self.ids().into_iter().filter(|other| *other != id);
        for link in others.flat_map(|other| [(id, other), (other, id)]) {
            match is_isolated {
                true => self.net.cut(link),
                false => self.net.mend(link),
            }
        }
    }

    /// Cuts a node off for `duration`, whatever other faults heal. Messages under way get 10 ms to arrive.
    pub async fn isolate_for(&self, id: NodeId, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            tokio::time::sleep(millis(10)).await;
            self.set_isolated(id, true);
        }
        self.set_isolated(id, false);
    }

    /// Crashes a node; its engine keeps the first `batches` of its buffered writes.
    pub fn crash(&self, id: NodeId, batches: usize) {
        self.log.note(id, format_args!("crashes; {batches} buffered writes survive"));
        self.with_node(id, |node| node.crash(batches));
        self.net.release(id);
    }

    /// Waits between two requests of a client, for `pause` at the normal load.
    pub async fn pause(&self, pause: Duration) {
        tokio::time::sleep(pause * self.plan.pause_factor).await;
        if Instant::now() < self.quiet_until.get() {
            tokio::time::sleep_until(self.quiet_until.get() + pause).await;
        }
    }

    /// Polls `is_so` until it returns true. Panics after `within`.
    pub async fn until<F: Future<Output = bool>>(
        &self,
        what: &str,
        within: Duration,
        is_so: impl Fn() -> F,
    ) {
        let deadline = Instant::now() + within;
        while !is_so().await {
            assert!(Instant::now() < deadline, "waited {within:?} of virtual time for {what}");
            tokio::time::sleep(millis(20)).await;
        }
    }

    /// Returns whether all Regions have a leader and a full set of voters.
    async fn is_complete(&self) -> bool {
        let Some(service) = self.service(NodeId(1)) else { return false };
        let deadline = service.env().now().after(Duration::from_secs(2));
        let range = KeyRange::raw_space();
        let asked = service.pd(PdRequest::Regions { range, limit: 1000 }, deadline).await;
        let Ok(PdReply::Routes(routes)) = asked else { return false };
        let nodes = self.plan.replicas as usize;
        let is_whole = |region: &troupe_types::Region| {
            region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count() == nodes
        };
        if routes.len() != self.plan.regions as usize {
            return false;
        }
        let options = self.options(&service, Duration::from_secs(2));
        let system = service.status(SYSTEM_REGION, StoreId(1), &options).await;
        let regions = routes.iter().map(|route| &route.region);
        system.is_ok_and(|status| is_whole(&status.region))
            && regions.into_iter().all(is_whole)
            && self.all_have_leaders()
    }

    fn all_have_leaders(&self) -> bool {
        let claims = self.claims();
        let nodes = self.plan.replicas as usize;
        let regions: BTreeSet<RegionId> = claims.iter().map(|claim| claim.region).collect();
        regions.len() == 2 * self.plan.regions as usize + 1
            && regions.iter().all(|region| {
                let of_it: Vec<_> = claims.iter().filter(|c| c.region == *region).collect();
                of_it.len() == nodes && of_it.iter().any(|claim| claim.has_lease)
            })
    }

    /// Returns options for a call through `service` with the given timeout.
    #[must_use]
    pub fn options(&self, service: &KvService, patience: Duration) -> CallOptions {
        CallOptions {
            deadline: service.env().now().after(patience),
            consistency: Consistency::Leader,
            tags: TraceTags::NONE,
            memory: service.memory().share(),
            caller: Caller::Trusted,
        }
    }

    /// Returns each running replica's view of its own role.
    #[must_use]
    pub fn claims(&self) -> Vec<Claim> {
        let nodes = self.nodes.borrow();
        let up = nodes.values().filter(|node| node.is_up());
        let lives = up.filter_map(|node| Some((node, node.life.as_ref()?)));
        let claims = lives.flat_map(|(node, life)| {
            let now = node.clock.now();
            life.store.router.list_with(|handle| {
                let delegate = handle.view.delegate()?;
                let leads = delegate.leader.is_some_and(|leader| leader.id == handle.peer.id);
                let has_lease = handle.view.leads(now);
                let (peer, store, term) = (handle.peer.id, node.store, delegate.term);
                Some(Claim { region: handle.region, peer, store, term, leads, has_lease })
            })
        });
        claims.collect()
    }

    /// Summarises all replicas that have data, including those on nodes that are down.
    #[must_use]
    pub fn replicas(&self) -> BTreeMap<RegionId, Vec<Replica>> {
        let nodes = self.nodes.borrow();
        let engines: Vec<(StoreId, &dyn KvEngine)> =
            nodes.values().map(|node| (node.store, &*node.disk.engine as &dyn KvEngine)).collect();
        state::replicas(&engines)
    }

    /// Returns each Region's descriptor according to its leaseholder.
    #[must_use]
    pub fn shapes(&self) -> BTreeMap<RegionId, Region> {
        let nodes = self.nodes.borrow();
        let mut shapes = BTreeMap::new();
        for node in nodes.values().filter(|node| node.is_up()) {
            let Some(life) = &node.life else { continue };
            let now = node.clock.now();
            shapes.extend(life.store.router.list_with(|handle| {
                let delegate = handle.view.leads(now).then(|| handle.view.delegate())??;
                Some((handle.region, Region::clone(&delegate.region)))
            }));
        }
        shapes
    }

    /// Returns the newest descriptor that any replica has for the Region containing `key`.
    #[must_use]
    pub fn shape_of(&self, key: &Key) -> Option<Region> {
        self.newest_shape(|shape| shape.range.contains(key))
    }

    /// Returns the newest of the running replicas' descriptors that satisfy `is_wanted`.
    pub(super) fn newest_shape(&self, is_wanted: impl Fn(&Region) -> bool) -> Option<Region> {
        let nodes = self.nodes.borrow();
        let lives = nodes.values().filter(|node| node.is_up()).filter_map(|n| n.life.as_ref());
        let delegates = lives.flat_map(|life| life.store.router.list_with(|it| it.view.delegate()));
        let wanted = delegates.filter(|d| !d.region.peers.is_empty() && is_wanted(&d.region));
        let newest = wanted.max_by_key(|d| (d.region.epoch.version, d.region.epoch.conf_ver));
        newest.map(|delegate| Region::clone(&delegate.region))
    }

    /// Returns the nodes that repeatedly fail to start.
    #[must_use]
    pub fn unbootable(&self) -> Vec<NodeId> {
        /// More failures than injected disk faults can explain.
        const FAILED_STARTS: u32 = 4;
        let nodes = self.nodes.borrow();
        nodes.values().filter(|n| n.failed_starts >= FAILED_STARTS).map(|node| node.id).collect()
    }

    /// Returns the replicas that need entries their leader has already truncated, or `None` while
    /// an aborted node has yet to lose its unsynced writes.
    #[must_use]
    pub fn left_behind(&self) -> Option<Vec<(RegionId, StoreId)>> {
        let logs = self.logs()?;
        let mut behind = Vec::new();
        for leader in self.claims().into_iter().filter(|claim| claim.has_lease) {
            let of_region: Vec<_> = logs.iter().filter(|l| l.region.id == leader.region).collect();
            let Some(led) = of_region.iter().find(|log| log.store == leader.store) else {
                continue;
            };
            let first = led.log.truncated.0;
            for peer in &led.region.peers {
                let log = of_region.iter().find(|log| log.peer == peer.id);
                if log.is_none_or(|log| log.log.last_index < first) {
                    behind.push((leader.region, peer.store));
                }
            }
        }
        Some(behind)
    }

    /// Returns the quarantined and halted replicas, with the reasons.
    #[must_use]
    pub fn out_of_service(&self) -> Vec<(NodeId, String)> {
        let mut found = Vec::new();
        for (id, node) in self.nodes.borrow().iter() {
            for region in state::regions(&*node.disk.engine) {
                let state = read_replica_state(&*node.disk.engine, region).unwrap();
                if let Some(ReplicaState::Quarantined { reason, .. }) = state {
                    found.push((*id, format!("region {region} is in quarantine: {reason}")));
                }
                let applied = read_apply_state(&*node.disk.engine, region).unwrap();
                if let Some(halt) = applied.and_then(|applied| applied.halted) {
                    found.push((*id, format!("region {region} is halted: {halt:?}")));
                }
            }
        }
        found
    }

    /// Returns the replicas that are out of service on nodes where no fault aims at that.
    #[must_use]
    pub fn halted_without_cause(&self) -> Vec<(NodeId, String)> {
        let mut found = self.out_of_service();
        found.retain(|(node, _)| self.plan.ailing != Some(*node));
        found
    }

    /// Returns the Raft logs of all replicas that have data, including those on nodes that are
    /// down. Returns `None` while an aborted node has yet to lose its unsynced writes.
    #[must_use]
    pub fn logs(&self) -> Option<Vec<LogView>> {
        let nodes = self.nodes.borrow();
        let is_dying = |node: &SimNode| node.life.as_ref().is_some_and(|l| !l.env.power.is_on());
        if nodes.values().any(is_dying) {
            return None;
        }
        let of_node = |node: &SimNode| {
            let life = 2 * node.starts() + u64::from(node.life.is_none());
            logs::views(node.store, life, &*node.disk.engine, &*node.disk.log)
        };
        Some(nodes.values().flat_map(of_node).collect())
    }

    /// Encodes workload key `number`. Consecutive numbers start out in different Regions.
    #[must_use]
    pub fn key(number: u32) -> Key {
        const FIRST_BYTES: [u8; REGIONS as usize] = [0x30, 0x41, 0x7a, 0xc3];
        let first = FIRST_BYTES[(number % REGIONS) as usize];
        raw_key(0, &[&[first][..], format!("-{number}").as_bytes()].concat())
    }

    /// Stops all nodes so that none of their tasks keep running.
    pub async fn end(&self) {
        for id in self.ids() {
            self.with_node(id, |node| {
                node.is_start_planned = true;
                node.crash(0);
            });
        }
        tokio::time::sleep(millis(10)).await;
    }
}
