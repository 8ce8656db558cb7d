//! A panic in one Region stays in that Region. Runs a cluster of real cells on paused time and
//! injects panics into the actors of chosen nodes. All times are virtual.
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::client::kv_service::KvService;
use troupe_actors::node::RegionService;
use troupe_actors::replica::region_peer::PeerMessage;
use troupe_actors::runtime::env::FaultPoint;
use troupe_actors::runtime::registry::{ActorEntry, ActorState};
use troupe_storage::region_state::{ReplicaState, read_apply_state, read_replica_state};
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::planted::Planted;
use troupe_tests::sim::world::{World, simulate};
use troupe_types::command::RawChange;
use troupe_types::error::UnknownReason;
use troupe_types::pd::schedule::{ScheduleRequest, Scheduler};
use troupe_types::pd::{OperatorRequest, PdReply, PdRequest};
use troupe_types::request::{
    AdminCommand, PeerChange, RegionBody, RegionRequest, RegionResult, RegionTarget,
};
use troupe_types::{
    Class, Code, Key, Moment, NodeId, Peer, PeerRole, Region, RegionError, RegionId, StoreId,
    WriteCommand,
};

/// This key and the three in `NEIGHBOURS` lie in four different Regions.
const VICTIM: u32 = 0;
const NEIGHBOURS: [u32; 3] = [1, 2, 3];
const SECOND: Duration = Duration::from_secs(1);

struct Cluster {
    world: World,
    planted: BTreeMap<NodeId, Arc<Planted>>,
}

/// Runs `test` on a bootstrapped three-node cluster.
fn in_cluster<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(std::rc::Rc<Cluster>) -> F) {
    simulate(async {
        // Most panics are planted at a tick, and a replica that sleeps gets none.
        let plan = Plan { slow_job: 0, sleep_after: Duration::MAX, ..Plan::of_seed(seed) };
        let world = World::new(plan, false);
        let mut planted = BTreeMap::new();
        for id in world.ids() {
            planted.insert(id, world.with_node(id, |node| node.planted.clone()));
        }
        world.found().await;
        let cluster = std::rc::Rc::new(Cluster { world, planted });
        test(cluster.clone()).await;
        cluster.world.end().await;
    });
}

fn change(text: &str) -> RawChange {
    RawChange::Put { value: text.to_owned().into(), expires_at: None }
}

impl Cluster {
    fn service(&self, node: NodeId) -> KvService {
        self.world.service(node).expect("the node is up")
    }

    async fn region_of(&self, key: u32) -> RegionId {
        let service = self.service(NodeId(1));
        let deadline = service.env().now().after(SECOND);
        let request = PdRequest::RegionByKey { key: World::key(key) };
        match service.pd(request, deadline).await {
            Ok(PdReply::Routes(routes)) => routes[0].region.id,
            other => panic!("unexpected reply from PD: {other:?}"),
        }
    }

    fn leader_of(&self, region: RegionId) -> Option<NodeId> {
        let claims = self.world.claims();
        let leader = claims.iter().find(|claim| claim.region == region && claim.has_lease);
        leader.map(|claim| NodeId(claim.store.get()))
    }

    async fn wait_for_leader(&self, region: RegionId) -> NodeId {
        self.until("a leader", 5 * SECOND, || self.leader_of(region).is_some()).await;
        self.leader_of(region).expect("just seen")
    }

    async fn until(&self, what: &str, within: Duration, is_so: impl Fn() -> bool) {
        self.world.until(what, within, || std::future::ready(is_so())).await;
    }

    /// Retries a write through `node` until it is acknowledged. Returns the time taken.
    async fn put(&self, node: NodeId, key: u32) -> Duration {
        let began = Instant::now();
        let service = self.service(node);
        loop {
            let options = self.world.options(&service, 10 * SECOND);
            let changes = vec![(World::key(key), change("value"))];
            let outcome = service.raw_write(changes, &options).await;
            match outcome.failed.first() {
                None => return began.elapsed(),
                // The crash interrupted this write. Writing the same value again is safe.
                Some((_, error)) if error.code.class() == Class::Unknown => {}
                Some((_, error)) => panic!("key {key}: {error}"),
            }
        }
    }

    fn entry(&self, node: NodeId, region: RegionId) -> Arc<ActorEntry> {
        let name = format!("store-{node}/region-{region}");
        let entries = self.world.with_life(node, |life| life.env.registry.list(usize::MAX));
        let found = entries.into_iter().flatten().find(|entry| *entry.name == name);
        found.expect("the replica is in the registry")
    }

    fn verdicts(&self, node: NodeId) -> Vec<(String, &'static str)> {
        let records = self.world.with_life(node, |life| life.env.registry.restarts());
        let records = records.into_iter().flatten();
        records.map(|record| (record.name, record.verdict)).collect()
    }

    /// Lets the replica handle the messages that wait for its next input, so that no fault hits them.
    async fn take_deferred(&self, node: NodeId, region: RegionId) {
        tokio::time::sleep(SECOND / 20).await;
        self.serve(node, region, RegionBody::Status).await.expect("the replica runs");
    }

    async fn serve(&self, node: NodeId, region: RegionId, body: RegionBody) -> RegionResult {
        let (stores, epoch, deadline) = self
            .world
            .with_life(node, |life| {
                let handle = life.store.router.get(region).expect("the replica runs");
                let epoch = handle.view.delegate().expect("a published delegate").region.epoch;
                (life.stores.clone(), epoch, life.env.now().after(5 * SECOND))
            })
            .expect("the node is up");
        let target = RegionTarget { region, epoch };
        let store = StoreId(node.get());
        stores.serve(RegionRequest { store, target, body }, deadline).await
    }

    fn write(key: Key) -> RegionBody {
        RegionBody::Write(WriteCommand::RawWrite { changes: vec![(key, change("direct"))] })
    }
}

/// Measures the latency of writes to other Regions while `act` runs.
async fn neighbour_latencies<T>(
    cluster: &std::rc::Rc<Cluster>,
    act: impl Future<Output = T>,
) -> (T, Vec<Duration>) {
    let times = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
    let tasks: Vec<_> = NEIGHBOURS
        .into_iter()
        .map(|key| {
            let (cluster, times) = (cluster.clone(), times.clone());
            actix_rt::spawn(async move {
                loop {
                    let took = cluster.put(NodeId(1), key).await;
                    times.borrow_mut().push(took);
                    tokio::time::sleep(Duration::from_millis(7)).await;
                }
            })
        })
        .collect();
    let result = act.await;
    tasks.iter().for_each(|task| task.abort());
    let mut times = times.borrow().clone();
    times.sort();
    (result, times)
}

fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    sorted[(sorted.len() - 1) * percent / 100]
}

#[test]
fn a_panic_pauses_only_its_region_for_less_than_a_second() {
    in_cluster(11, |cluster| async move {
        let region = cluster.region_of(VICTIM).await;
        let (_, quiet) = neighbour_latencies(&cluster, tokio::time::sleep(3 * SECOND)).await;
        let points = [FaultPoint::PeerStep, FaultPoint::PeerFlush, FaultPoint::PeerTick];
        let mut crashes = BTreeMap::<NodeId, u64>::new();
        for point in points {
            let leader = cluster.wait_for_leader(region).await;
            cluster.planted[&leader].plan(point, region, 1);
            let back = async {
                // An idle leader gets no messages.
                let _ = cluster.serve(leader, region, RegionBody::Status).await;
                cluster.until("the panic", SECOND, || cluster.planted[&leader].left() == 0).await;
                let took = cluster.put(NodeId(1), VICTIM).await;
                tokio::time::sleep(2 * SECOND).await;
                took
            };
            let (took, disturbed) = neighbour_latencies(&cluster, back).await;
            assert!(took < SECOND, "{point:?}: served again after {took:?}");
            assert!(disturbed.len() > 100, "the neighbours were written to");
            for percent in [50, 99] {
                let (before, while_down) =
                    (percentile(&quiet, percent), percentile(&disturbed, percent));
                let allowed = before + before / 2 + Duration::from_millis(2);
                assert!(
                    while_down <= allowed,
                    "{point:?}: the neighbours' p{percent} rose from {before:?} to {while_down:?}"
                );
            }
            let restarts = crashes.entry(leader).or_default();
            *restarts += 1;
            let entry = cluster.entry(leader, region);
            assert_eq!((entry.state(), entry.restarts()), (ActorState::Running, *restarts));
        }
        let name = |node| format!("store-{node}/region-{region}");
        for node in cluster.world.ids() {
            let expected = crashes.get(&node).copied().unwrap_or(0);
            let verdicts = cluster.verdicts(node);
            assert_eq!(verdicts.len() as u64, expected, "{verdicts:?}");
            assert!(verdicts.iter().all(|record| *record == (name(node), "restart")));
        }
    });
}

#[test]
fn the_fourth_panic_quarantines_the_replica_until_it_is_released() {
    in_cluster(12, |cluster| async move {
        let region = cluster.region_of(VICTIM).await;
        let sick = cluster.wait_for_leader(region).await;
        cluster.quarantine(sick, region).await;
        assert_eq!(cluster.entry(sick, region).restarts(), 3);
        let verdicts: Vec<_> = cluster.verdicts(sick).into_iter().map(|(_, what)| what).collect();
        assert_eq!(verdicts, ["restart", "restart", "restart", "quarantine"]);

        let took = cluster.put(sick, VICTIM).await;
        assert!(took < 10 * SECOND, "two of three replicas serve after {took:?}");
        assert_ne!(cluster.wait_for_leader(region).await, sick);
        for key in NEIGHBOURS {
            assert!(cluster.put(sick, key).await < SECOND, "other Regions keep serving");
        }

        cluster.world.crash(sick, 0);
        cluster.world.start(sick);
        tokio::time::sleep(3 * SECOND).await;
        let runs = || cluster.world.with_life(sick, |life| life.store.router.get(region).is_some());
        assert_eq!(runs(), Some(false), "a quarantine outlives the process");

        let service = cluster.service(sick);
        let options = cluster.world.options(&service, 5 * SECOND);
        let released = service.release(region, StoreId(sick.get()), false, &options).await;
        assert_eq!(released, Ok(()));
        cluster.until("the replica to run", SECOND, || runs() == Some(true)).await;
        let has_converged = || {
            let replicas = &cluster.world.replicas()[&region];
            replicas.len() == 3 && replicas.iter().all(|one| one.data == replicas[0].data)
        };
        cluster.until("the replica to catch up", 10 * SECOND, has_converged).await;
    });
}

/// Regression: the release spent all its time waiting for PD, which could not return without it.
#[test]
fn the_system_region_is_released_while_pd_is_down() {
    in_cluster(12, |cluster| async move {
        for node in cluster.world.ids() {
            cluster.quarantine(node, troupe_types::SYSTEM_REGION).await;
        }
        for node in cluster.world.ids() {
            cluster.world.crash(node, 0);
            cluster.world.start(node);
        }
        let runs = |node| cluster.world.service(node).is_some();
        cluster
            .until("the nodes to start", 10 * SECOND, || cluster.world.ids().into_iter().all(runs))
            .await;
        for node in cluster.world.ids() {
            let (service, store) = (cluster.service(node), StoreId(node.get()));
            let options = cluster.world.options(&service, 5 * SECOND);
            assert_eq!(
                service.release(troupe_types::SYSTEM_REGION, store, false, &options).await,
                Ok(())
            );
        }
        assert!(cluster.put(NodeId(1), VICTIM).await < 20 * SECOND);
    });
}

impl Cluster {
    async fn quarantine(&self, node: NodeId, region: RegionId) {
        self.planted[&node].plan(FaultPoint::PeerTick, region, 4);
        // The replica's state is persisted after the actor has stopped.
        let row =
            || self.world.with_node(node, |node| read_replica_state(&*node.disk.engine, region));
        let is_out = || matches!(row(), Ok(Some(ReplicaState::Quarantined { .. })));
        self.until("the quarantine", 30 * SECOND, is_out).await;
    }

    /// Requests an operator and returns whether PD accepted it.
    async fn order(&self, region: RegionId, request: OperatorRequest) -> bool {
        let service = self.service(NodeId(1));
        let deadline = service.env().now().after(SECOND);
        service.pd(PdRequest::AddOperator { region, request }, deadline).await.is_ok()
    }

    fn shape(&self, region: RegionId) -> Option<Region> {
        self.world.shapes().remove(&region)
    }
}

/// Regression: a quarantined replica blocked its replacement. Messages for the new replica were
/// dropped, leaving the Region with two voters.
#[test]
fn a_quarantined_replica_makes_way_for_its_successor() {
    in_cluster(17, |cluster| async move {
        let region = cluster.region_of(VICTIM).await;
        let sick = cluster.wait_for_leader(region).await;
        let store = StoreId(sick.get());
        let old = cluster.shape(region).and_then(|shape| shape.peer_on(store)).expect("a member");
        cluster.quarantine(sick, region).await;
        // After a restart, only the persisted state of the old replica remains.
        cluster.world.crash(sick, 0);
        cluster.world.start(sick);

        // PD rejects the removal until the replica is reported down, then adds a replacement.
        let began = Instant::now();
        while !cluster.order(region, OperatorRequest::RemovePeer { store }).await {
            assert!(began.elapsed() < 60 * SECOND, "the replica was never reported down");
            tokio::time::sleep(SECOND).await;
        }
        let is_replaced = || {
            let peer = cluster.shape(region).and_then(|shape| shape.peer_on(store));
            peer.is_some_and(|peer| peer.id != old.id && peer.role == PeerRole::Voter)
        };
        cluster.until("the successor to vote", 60 * SECOND, is_replaced).await;
        cluster.put(NodeId(1), VICTIM).await;
        let has_converged = || {
            let replicas = &cluster.world.replicas()[&region];
            replicas.len() == 3 && replicas.iter().all(|one| one.data == replicas[0].data)
        };
        cluster.until("the successor to catch up", 10 * SECOND, has_converged).await;

        let service = cluster.service(sick);
        let options = cluster.world.options(&service, 5 * SECOND);
        let released = service.release(region, store, false, &options).await;
        assert!(released.is_err(), "the old replica is gone");
        assert_eq!(cluster.world.out_of_service(), []);
        assert!(is_replaced());
    });
}

/// Regression: two threads wrote the replica's state. Apply, still processing a membership change,
/// overwrote the quarantine.
#[test]
fn a_quarantine_survives_a_concurrent_membership_change() {
    in_cluster(18, |cluster| async move {
        let region = cluster.region_of(VICTIM).await;
        let leader = cluster.wait_for_leader(region).await;
        let sick = cluster.world.ids().into_iter().find(|node| *node != leader).expect("three");
        let other = cluster.world.ids().into_iter().find(|node| ![leader, sick].contains(node));
        let other = StoreId(other.expect("three").get());
        cluster.planted[&sick].plan(FaultPoint::PeerTick, region, 3);
        let is_back = || {
            let entry = cluster.entry(sick, region);
            (entry.restarts(), entry.state()) == (3, ActorState::Running)
        };
        cluster.until("three restarts", 30 * SECOND, is_back).await;
        tokio::time::sleep(2 * SECOND).await;

        // PD would promote the learner again.
        let off = ScheduleRequest::SwitchScheduler {
            scheduler: Scheduler::MissingReplicas,
            is_on: false,
        };
        cluster.world.ask_pd(leader, off.into()).await.expect("PD is up");
        let holds = cluster.world.with_node(sick, |node| node.holds.clone());
        holds.hold("apply");
        let peer = cluster.shape(region).and_then(|shape| shape.peer_on(other)).expect("a member");
        let demote = PeerChange::AddLearner(Peer::learner(peer.id, peer.store));
        let command = AdminCommand::ChangePeers { changes: vec![demote] };
        let changed = cluster.serve(leader, region, RegionBody::Admin(command)).await;
        assert!(changed.is_ok(), "{changed:?}");
        // The next heartbeat tells the followers that the change is committed.
        tokio::time::sleep(SECOND).await;
        cluster.planted[&sick].plan(FaultPoint::PeerTick, region, 1);
        let is_out = || cluster.entry(sick, region).state() == ActorState::Quarantined;
        cluster.until("the quarantine", 5 * SECOND, is_out).await;
        tokio::time::sleep(SECOND).await;
        holds.release("apply");
        tokio::time::sleep(SECOND).await;

        let row = cluster.world.with_node(sick, |node| {
            read_replica_state(&*node.disk.engine, region).expect("the row decodes")
        });
        let Some(ReplicaState::Quarantined { region: shape, .. }) = row else {
            panic!("the quarantine is lost: {row:?}")
        };
        assert_eq!(shape.peer(peer.id).map(|peer| peer.role), Some(PeerRole::Learner));
    });
}

#[test]
fn a_bad_entry_halts_only_its_region_until_a_restart_applies_it() {
    in_cluster(13, |cluster| async move {
        let region = cluster.region_of(VICTIM).await;
        cluster.wait_for_leader(region).await;
        // Fail the batch and then the single entry, on every replica, as a real bad entry would.
        for planted in cluster.planted.values() {
            planted.plan(FaultPoint::Apply, region, 2);
        }
        let service = cluster.service(NodeId(1));
        let options = cluster.world.options(&service, 3 * SECOND);
        let changes = vec![(World::key(VICTIM), change("poison"))];
        let outcome = service.raw_write(changes, &options).await;
        let (_, error) = outcome.failed.first().expect("a write that was not applied");
        assert_eq!(error.code.class(), Class::Unknown, "it is in the log: {error}");
        let halts = || -> Vec<_> {
            let of = |id| {
                cluster
                    .world
                    .with_node(id, |node| read_apply_state(&*node.disk.engine, region).unwrap())
            };
            let states = cluster.world.ids().into_iter().filter_map(of);
            states.filter_map(|state| state.halted).map(|halt| halt.index).collect()
        };
        cluster.until("all replicas to halt", 5 * SECOND, || halts().len() == 3).await;
        assert!(halts().windows(2).all(|pair| pair[0] == pair[1]), "{:?}", halts());
        check_halted(&cluster, region).await;

        let restart_all = || {
            for id in cluster.world.ids() {
                cluster.world.crash(id, 0);
            }
            for id in cluster.world.ids() {
                cluster.world.start(id);
            }
        };
        // The fault persists, so retrying the entry halts the Region again.
        for planted in cluster.planted.values() {
            planted.plan(FaultPoint::Apply, region, 2);
        }
        restart_all();
        for key in NEIGHBOURS {
            cluster.put(NodeId(2), key).await;
        }
        let is_tried = || cluster.planted.values().all(|planted| planted.left() == 0);
        cluster.until("the entry to be tried again", 10 * SECOND, is_tried).await;
        tokio::time::sleep(SECOND).await;
        check_halted(&cluster, region).await;

        // Restart without the fault, as if after an upgrade.
        restart_all();
        cluster.put(NodeId(1), VICTIM).await;
        cluster.until("all replicas to apply it", 5 * SECOND, || halts().is_empty()).await;
    });
}

/// Checks that every replica and the service return a clear error, and that other Regions serve.
async fn check_halted(cluster: &Cluster, region: RegionId) {
    for id in cluster.world.ids() {
        let answer = cluster.serve(id, region, Cluster::write(World::key(VICTIM))).await;
        let store = StoreId(id.get());
        assert_eq!(answer, Err(RegionError::RegionHalted { region, store }));
    }
    let service = cluster.service(NodeId(1));
    let options = cluster.world.options(&service, 2 * SECOND);
    let read = service.raw_get(World::key(VICTIM), &options).await;
    assert_eq!(read.expect_err("it is halted").code, Code::RegionUnavailable);
    for key in NEIGHBOURS {
        assert!(cluster.put(NodeId(1), key).await < SECOND);
    }
}

#[test]
fn a_write_in_a_crashed_replica_has_an_unknown_outcome() {
    in_cluster(14, |cluster| async move {
        let region = cluster.region_of(VICTIM).await;
        for point in [FaultPoint::PeerStep, FaultPoint::PeerFlush] {
            let leader = cluster.wait_for_leader(region).await;
            cluster.take_deferred(leader, region).await;
            cluster.planted[&leader].plan(point, region, 1);
            let answer = cluster.serve(leader, region, Cluster::write(World::key(VICTIM))).await;
            let why = UnknownReason::ActorCrashed;
            assert_eq!(answer, Err(RegionError::OutcomeUnknown { why }), "{point:?}");
            assert_eq!(cluster.planted[&leader].left(), 0);
        }
    });
}

/// Regression: a write that waited in the mailbox of an absorbed replica had an unknown outcome.
#[test]
fn a_write_that_a_replica_never_read_had_no_effect() {
    in_cluster(14, |cluster| async move {
        let region = cluster.region_of(VICTIM).await;
        let leader = cluster.wait_for_leader(region).await;
        cluster.take_deferred(leader, region).await;
        cluster.planted[&leader].plan(FaultPoint::PeerStep, region, 1);
        let write = || cluster.serve(leader, region, Cluster::write(World::key(VICTIM)));
        let (read, queued) = tokio::join!(write(), write());
        assert_eq!(read, Err(RegionError::OutcomeUnknown { why: UnknownReason::ActorCrashed }));
        assert_eq!(queued, Err(RegionError::StaleCommand));
    });
}

#[test]
fn a_message_for_an_earlier_incarnation_is_ignored() {
    in_cluster(15, |cluster| async move {
        let region = cluster.region_of(VICTIM).await;
        let node = cluster.wait_for_leader(region).await;
        let handle =
            || cluster.world.with_life(node, |life| life.store.router.get(region)).flatten();
        let old = handle().expect("the replica is running").generation;
        cluster.planted[&node].plan(FaultPoint::PeerTick, region, 1);
        let is_new = || handle().is_some_and(|handle| handle.generation > old);
        cluster.until("the restart", 5 * SECOND, is_new).await;
        let tell = |generation| {
            let router = cluster.world.with_life(node, |life| life.store.router.clone());
            assert!(handle().is_some(), "the replica is running");
            let message = PeerMessage::EntriesPersisted { number: 1 << 40 };
            router.expect("the node is up").complete(region, generation, message);
        };
        tell(old);
        cluster.put(NodeId(1), VICTIM).await;
        tokio::time::sleep(2 * SECOND).await;
        assert_eq!(cluster.entry(node, region).restarts(), 1, "the late message did nothing");

        // With the current generation, the same impossible message is accepted and causes a crash.
        tell(handle().expect("the replica is running").generation);
        cluster.put(NodeId(1), VICTIM).await;
        let has_crashed = || cluster.entry(node, region).restarts() == 2;
        cluster.until("the crash", 5 * SECOND, has_crashed).await;
    });
}

#[test]
fn a_dead_leader_serves_no_read() {
    in_cluster(16, |cluster| async move {
        let region = cluster.region_of(VICTIM).await;
        let leader = cluster.wait_for_leader(region).await;
        let view = cluster
            .world
            .with_life(leader, |life| life.store.router.get(region).expect("it runs").view);
        let view = view.expect("the node is up");
        let now =
            || cluster.world.with_life(leader, |life| life.env.now()).unwrap_or(Moment::NEVER);
        assert!(view.leads(now()));
        cluster.planted[&leader].plan(FaultPoint::PeerTick, region, 1);
        let has_crashed = || cluster.planted[&leader].left() == 0;
        let began = Instant::now();
        while !has_crashed() {
            assert!(began.elapsed() < SECOND, "the replica got no tick");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(!view.leads(now()), "the crash revoked the lease");
        assert!(view.delegate().is_none());
    });
}
