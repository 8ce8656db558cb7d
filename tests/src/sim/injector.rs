//! Injects faults for a period, records them, and then heals the cluster.
use super::faults::{Draw, Fault, Kind, pick};
use super::log::Place;
use super::net::{NetConditions, millis};
use super::planted::Planted;
use super::world::World;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::runtime::env::{FaultPoint, Rngs};
use troupe_types::pd::{OperatorRequest, PdReply, PdRequest};
use troupe_types::{KeyRange, NodeId, Peer, Region, RegionId, StoreId};

/// Timeout for requests sent as part of a fault.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between freezes of the same monotonic clock.
const MIN_FREEZE_INTERVAL: Duration = Duration::from_secs(2);

/// A record of the faults injected so far.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Each fault's virtual time in milliseconds, and its description.
    pub lines: Vec<(u64, String)>,
    /// Fault counts by kind.
    pub counts: BTreeMap<&'static str, u64>,
    /// Replicas that a manual operator was to add on the node where replicas fail permanently.
    pub added_on_ailing_node: Vec<(RegionId, StoreId)>,
}

/// Injects the faults for one run.
pub struct FaultInjector {
    world: Rc<World>,
    ledger: RefCell<Ledger>,
    is_over: Cell<bool>,
    has_joined: Cell<bool>,
    /// The Store being drained.
    leaving: Cell<Option<StoreId>>,
    frozen: RefCell<BTreeMap<NodeId, Instant>>,
}

impl FaultInjector {
    /// Creates an injector and spawns a task that restarts any node that aborts.
    #[must_use]
    pub fn new(world: &Rc<World>) -> Rc<Self> {
        let injector = Rc::new(Self {
            world: world.clone(),
            ledger: RefCell::default(),
            is_over: Cell::new(false),
            has_joined: Cell::new(false),
            leaving: Cell::new(None),
            frozen: RefCell::default(),
        });
        actix_rt::spawn(injector.clone().restart_aborted());
        injector
    }

    /// Returns the faults injected so far.
    pub fn ledger(&self) -> std::cell::Ref<'_, Ledger> {
        self.ledger.borrow()
    }

    /// Returns whether the faults have been healed for good.
    pub(super) fn is_over(&self) -> bool {
        self.is_over.get()
    }

    /// Logs and counts a fault that has just been injected.
    pub(super) fn record(&self, kind: &'static str, line: String) {
        self.world.log.note(Place::World, format_args!("fault: {line}"));
        self.count(kind, line);
    }

    fn count(&self, kind: &'static str, line: String) {
        let mut ledger = self.ledger.borrow_mut();
        *ledger.counts.entry(kind).or_default() += 1;
        ledger.lines.push((self.world.log.now_ms(), line));
    }

    /// Treats each abort as a crash: discards unsynced data and schedules a restart.
    async fn restart_aborted(self: Rc<Self>) {
        let mut rng = self.world.rngs.rng("undertaker");
        let mut deaths = self.world.take_deaths();
        while let Some((node, reason)) = deaths.recv().await {
            self.world.log.note(node, format_args!("process aborts: {reason}"));
            self.count("process: ended from within", format!("node {node} aborts: {reason}"));
            self.world.crash(node, usize::try_from(rng.between(0, 4)).unwrap());
            self.world.plan_start(node, millis(rng.between(50, 3_000)));
        }
    }

    /// Injects faults for `duration`, favouring the kinds in `likes`. Then heals them and waits
    /// until all nodes are up.
    pub async fn run(self: &Rc<Self>, duration: Duration, likes: &[Kind]) {
        let world = &self.world;
        let mut draw = Draw::new(world.rngs.rng("faults"), likes);
        if world.plan.has_full_disks {
            actix_rt::spawn(self.clone().fill_disks());
        }
        let end = Instant::now() + duration;
        while Instant::now() < end {
            tokio::time::sleep(millis(draw.between(50, 1_800))).await;
            if let Some(fault) = draw.next(world) {
                self.apply(fault, &mut draw);
            }
        }
        self.heal().await;
    }

    /// Heals all faults for good, and waits until all nodes are up.
    pub(super) async fn heal(&self) {
        let world = &self.world;
        self.is_over.set(true);
        world.net.heal();
        world.net.set_conditions(NetConditions::CALM);
        for id in world.ids() {
            world.hold(id, false);
            world.with_node(id, |node| {
                node.planted.clear();
                node.disk.mend();
                node.holds.release_all();
                node.set_room(None);
            });
        }
        let is_up = || std::future::ready(world.up() == world.ids());
        world.until("all nodes to be up", Duration::from_secs(30), is_up).await;
        world.log.note(Place::World, format_args!("all faults are healed"));
    }

    fn apply(self: &Rc<Self>, fault: Fault, draw: &mut Draw) {
        let (kind, line) = (fault.kind(), fault.to_string());
        if self.begin(fault, draw) {
            self.record(kind, line);
        }
    }

    /// Starts `fault`. Returns `false` if it does not currently apply.
    fn begin(self: &Rc<Self>, fault: Fault, draw: &mut Draw) -> bool {
        let world = &self.world;
        match fault {
            Fault::Isolate(node) => self.cut_between(&[node], None),
            Fault::Split(nodes) => self.cut_between(&nodes, None),
            Fault::Bridge(bridge, nodes) => self.cut_between(&nodes, Some(bridge)),
            Fault::OneWay(from, to) => world.net.cut((from, to)),
            Fault::ReceiveOnly(node, other) => {
                for one in world.ids().into_iter().filter(|one| *one != node) {
                    world.net.cut((node, one));
                    if one != other {
                        world.net.cut((one, node));
                    }
                }
            }
            Fault::Part(one, other) => {
                world.net.cut((one, other));
                world.net.cut((other, one));
            }
            Fault::Flap(one, other, time) => self.flap((one, other), time, draw),
            Fault::Heal => world.net.heal(),
            Fault::NetConditions(weather) => world.net.set_conditions(weather),
            Fault::Crash(node) => return self.crash(node, draw),
            Fault::PowerCut => {
                for node in world.ids() {
                    self.crash(node, draw);
                }
            }
            Fault::Hold(node, time) => {
                world.hold(node, true);
                self.later(time, move |world| world.hold(node, false));
            }
            Fault::Panic(node, point, region) => {
                return world.with_node(node, |node| plant(&node.planted, point, region));
            }
            Fault::LoseReplica(node, point, region) => {
                return self.lose_replica(node, point, region);
            }
            Fault::DiskFault(node, mishap, after) => {
                world.with_node(node, |node| node.disk.plan(mishap, after));
            }
            Fault::CorruptSnapshot(node) => {
                world.with_node(node, |node| node.disk.spoil_next_snapshot());
            }
            Fault::FullDisk(node, time) => {
                world.with_node(node, |node| node.disk.log.set_disk_full(true));
                self.later(time, move |world| {
                    world.with_node(node, |node| node.disk.log.set_disk_full(false));
                });
            }
            Fault::SlowDisk(node, extra, time) => {
                let ms = u64::try_from(extra.as_millis()).unwrap();
                world.with_node(node, |node| node.disk.slow_ms.store(ms, Ordering::Relaxed));
                self.later(time, move |world| {
                    world.with_node(node, |node| node.disk.slow_ms.store(0, Ordering::Relaxed));
                });
            }
            Fault::StuckDisk(node, time) => {
                world.with_node(node, |node| node.holds.hold("log"));
                self.later(time, move |world| {
                    world.with_node(node, |node| node.holds.release("log"))
                });
            }
            Fault::Drift(node, ppm) => world.with_node(node, |node| node.clock.set_drift(ppm)),
            Fault::Freeze(node, time) => return self.freeze(node, time),
            Fault::StepAll(ms) => {
                for node in world.ids() {
                    world.with_node(node, |node| node.clock.step_unix(ms));
                }
            }
            Fault::Step(node, ms) => world.with_node(node, |node| node.clock.step_unix(ms)),
            Fault::FreezeWall(node, time) => {
                world.with_node(node, |node| node.clock.freeze_unix(time));
            }
            Fault::Transfer(region, to) => return self.transfer(&region, to),
            Fault::Comeback(region) => return world.replace_leader_briefly(&region),
            Fault::Operator(region, request) => {
                if let OperatorRequest::AddPeer { store: to } | OperatorRequest::MovePeer { to, .. } =
                    request
                    && world.plan.ailing.is_some_and(|node| to.get() == node.get())
                {
                    self.ledger.borrow_mut().added_on_ailing_node.push((region, to));
                }
                return self.ask_pd(PdRequest::AddOperator { region, request });
            }
            Fault::Join => return self.join(),
            Fault::Drain(store) => return self.drain(store),
        }
        true
    }

    pub(super) fn later(&self, time: Duration, act: impl FnOnce(&World) + 'static) {
        let world = self.world.clone();
        actix_rt::spawn(async move {
            tokio::time::sleep(time).await;
            act(&world);
        });
    }

    /// Randomly sets and lifts free space limits on disks until the fault phase ends.
    async fn fill_disks(self: Rc<Self>) {
        let mut rng = self.world.rngs.rng("room on disks");
        loop {
            tokio::time::sleep(millis(rng.between(500, 8_000))).await;
            if self.is_over.get() {
                return;
            }
            let ids = self.world.ids();
            let node = ids[pick(&mut *rng, ids.len())];
            let bytes = [None, Some(0), Some(rng.between(0, 64 << 10))][pick(&mut *rng, 3)];
            self.world.with_node(node, |node| node.set_room(bytes));
            let line = format!("free space on node {node} is limited to {bytes:?} bytes");
            self.record("disk: little room for snapshots", line);
        }
    }

    /// Partitions `nodes` from all other nodes except `bridge`.
    fn cut_between(&self, nodes: &[NodeId], bridge: Option<NodeId>) {
        for other in self.world.ids() {
            if nodes.contains(&other) || bridge == Some(other) {
                continue;
            }
            for node in nodes {
                self.world.net.cut((*node, other));
                self.world.net.cut((other, *node));
            }
        }
    }

    fn flap(self: &Rc<Self>, (one, other): (NodeId, NodeId), time: Duration, draw: &mut Draw) {
        let (pause, end) = (millis(draw.between(20, 600)), Instant::now() + time);
        let injector = self.clone();
        actix_rt::spawn(async move {
            let net = &injector.world.net;
            while Instant::now() < end && !injector.is_over.get() {
                net.cut((one, other));
                net.cut((other, one));
                tokio::time::sleep(pause).await;
                net.mend((one, other));
                net.mend((other, one));
                tokio::time::sleep(pause).await;
            }
        });
    }

    /// Crashes a running node and schedules its restart.
    fn crash(&self, node: NodeId, draw: &mut Draw) -> bool {
        if !self.world.up().contains(&node) {
            return false;
        }
        self.world.crash(node, usize::try_from(draw.between(0, 4)).unwrap());
        self.world.plan_start(node, millis(draw.between(50, 5_000)));
        true
    }

    fn freeze(&self, node: NodeId, time: Duration) -> bool {
        let now = Instant::now();
        let mut frozen = self.frozen.borrow_mut();
        if frozen.get(&node).is_some_and(|at| now < *at + MIN_FREEZE_INTERVAL) {
            return false;
        }
        frozen.insert(node, now);
        self.world.with_node(node, |node| node.clock.freeze(time));
        true
    }

    fn transfer(&self, region: &Region, to: Peer) -> bool {
        let leader = self.world.leader_of(region.id);
        leader.is_some_and(|leader| self.world.request_leader_transfer(&leader, region, to))
    }

    /// Makes a replica panic until it is quarantined, or halted if it panics while applying. Does
    /// nothing if another replica is already out of service.
    fn lose_replica(&self, node: NodeId, point: FaultPoint, region: RegionId) -> bool {
        let is_one_lost = !self.world.out_of_service().is_empty();
        let panics = match point {
            // After the first panic, the entry is retried on its own.
            FaultPoint::Apply => 2,
            _ => self.world.plan.restarts + 1,
        };
        self.world.with_node(node, |node| {
            let may_lose = !is_one_lost && node.planted.left() == 0;
            if may_lose {
                node.planted.plan(point, region, panics);
            }
            may_lose
        })
    }

    pub(super) fn ask_pd(&self, request: PdRequest) -> bool {
        let Some(node) = self.world.up().first().copied() else { return false };
        let Some((service, _)) = self.world.door(node) else { return false };
        let deadline = service.env().now().after(TIMEOUT);
        let what = format!("{request:?}");
        self.world.run_inside(node, what, async move { service.pd(request, deadline).await });
        true
    }

    fn join(self: &Rc<Self>) -> bool {
        if self.has_joined.replace(true) {
            return false;
        }
        let id = self.world.add_node();
        let joining = self.world.with_node(id, |node| node.join());
        let world = self.world.clone();
        world.with_node(id, |node| node.is_start_planned = true);
        actix_rt::spawn(async move {
            joining.await;
            world.with_node(id, |node| node.is_start_planned = false);
            world.start(id);
        });
        true
    }

    /// Drains at most one Store per run, and only if another node can take its replicas.
    fn drain(&self, store: StoreId) -> bool {
        let is_enough = self.world.ids().len() > self.world.plan.replicas as usize;
        if !is_enough || self.leaving.get().is_some() {
            return false;
        }
        self.leaving.set(Some(store));
        self.ask_pd(PdRequest::DrainStore { store })
    }

    /// Finishes draining the leaving Store and removes its node. Call after all faults are healed.
    pub async fn finish_leaving(&self, within: Duration) {
        let Some(store) = self.leaving.get() else { return };
        let world = &self.world;
        let is_done = |request| async { matches!(self.ask(request).await, Ok(PdReply::Done)) };
        // The original request may have been lost.
        let drain = || is_done(PdRequest::DrainStore { store });
        world.until("PD to drain a store", within, drain).await;
        let remove = || async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            is_done(PdRequest::RemoveStore { store }).await
        };
        world.until("the store to be empty", within, remove).await;
        world.log.note(NodeId(store.get()), format_args!("has left the cluster"));
        world.forget_node(NodeId(store.get()));
    }

    async fn ask(&self, request: PdRequest) -> Result<PdReply, ServiceError> {
        let (service, gate) = self.world.door(self.world.up()[0]).expect("the node is up");
        let deadline = service.env().now().after(TIMEOUT);
        gate.gated(service.pd(request, deadline)).await
    }

    /// Logs PD's state and any out-of-service replicas, for a violation report.
    pub async fn note_plans(&self) {
        for (node, line) in self.world.out_of_service() {
            self.world.log.note(node, format_args!("out of service: {line}"));
        }
        let everything = PdRequest::Regions { range: KeyRange::default(), limit: 1_000 };
        for request in [PdRequest::Cluster, PdRequest::Operators, everything] {
            let reply = self.ask(request).await;
            let lines = match reply {
                Ok(PdReply::Operators(all)) => all.iter().map(|one| format!("{one:?}")).collect(),
                Ok(PdReply::Routes(all)) => all.iter().map(|one| format!("{one:?}")).collect(),
                Ok(PdReply::Cluster(view)) => {
                    view.stores.iter().map(|one| format!("{one:?}")).collect()
                }
                other => vec![format!("{other:?}")],
            };
            for line in lines {
                self.world.log.note(Place::World, format_args!("PD: {line}"));
            }
        }
    }
}

/// Schedules one panic, unless it could be the second on the same entry and halt the replica.
fn plant(planted: &Planted, point: FaultPoint, region: RegionId) -> bool {
    if point == FaultPoint::Apply && planted.left() > 0 {
        return false;
    }
    planted.plan(point, region, 1);
    true
}
