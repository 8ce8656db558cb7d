//! Sleeping Regions in a whole simulated cluster: what they cost, and what wakes them.
use crate::cluster::{Cluster, KEY, SECOND, change, in_cluster, millis, plan, sleep};
use crate::transactions::{key, prewrite};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_actors::replica::region_peer::core::sleep::{Sleeper, Slot};
use troupe_actors::replica::store::StoreMessage;
use troupe_actors::runtime::cell::ReplyTo;
use troupe_actors::runtime::env::FaultPoint;
use troupe_tests::sim::filters::Verdict;
use troupe_tests::sim::net::CallVerdict;
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::World;
use troupe_types::key::txn_key;
use troupe_types::pd::{OperatorRequest, PdRequest};
use troupe_types::request::{Consistency, RegionBody, RegionReply};
use troupe_types::txn::TxnCommand;
use troupe_types::txn::gc::Coverage;
use troupe_types::{
    KeyRange, Moment, NodeId, Region, RegionError, RegionId, SYSTEM_REGION, StoreId, Timestamp,
};

impl Cluster {
    /// Returns the data Regions whose replica on `node` is awake.
    pub fn awake_on(&self, node: NodeId) -> Vec<RegionId> {
        let awake = self.world.with_life(node, |life| life.store.router.awake());
        let regions = awake.into_iter().flatten().map(|handle| handle.region);
        regions.filter(|region| *region != SYSTEM_REGION).collect()
    }

    pub fn is_asleep(&self) -> bool {
        self.world.up().into_iter().all(|node| self.awake_on(node).is_empty())
    }

    /// Counts the Raft messages of data Regions from now on.
    fn count_messages(&self) -> Arc<AtomicU64> {
        let count = Arc::new(AtomicU64::new(0));
        let counter = count.clone();
        self.world.net.add_filter(move |seen| {
            counter.fetch_add(u64::from(seen.region != SYSTEM_REGION), Ordering::Relaxed);
            Verdict::Deliver
        });
        count
    }

    fn awake_leaders(&self) -> usize {
        let awake = |node| self.world.with_life(node, |life| life.store.router.awake());
        let awake = self.world.up().into_iter().filter_map(awake).flatten();
        awake.filter(|handle| handle.is_leader()).count()
    }

    /// Writes to every Region for raw keys.
    pub async fn write_to_all(&self, node: NodeId) {
        let is_raw = |region: &Region| KeyRange::raw_space().contains(&region.range.start);
        let regions = self.world.shapes().into_values().filter(is_raw);
        let key = |region: Region| [&region.range.start[..], b"\0\0\0\0"].concat().into();
        let changes: Vec<_> = regions.map(|region| (key(region), change(1))).collect();
        let options = self.options(node, 60 * SECOND);
        let failed = self.service(node).raw_write(changes, &options).await.failed;
        assert!(failed.is_empty(), "{failed:?}");
    }

    /// Asks PD for an operator.
    pub async fn operate(&self, region: RegionId, request: OperatorRequest) {
        let service = self.service(NodeId(1));
        let deadline = service.env().now().after(5 * SECOND);
        service.pd(PdRequest::AddOperator { region, request }, deadline).await.unwrap();
    }

    async fn read(&self, node: NodeId) -> u64 {
        self.get(node, KEY, (Consistency::Leader, 10 * SECOND)).await.unwrap()
    }
}

/// Runs `test` once every Region sleeps, with the Region of [`KEY`] and its leader. The key holds 1.
fn asleep<F: Future<Output = ()>>(
    seed: u64,
    test: impl FnOnce(Rc<Cluster>, RegionId, NodeId) -> F,
) {
    let plan = Plan { check_interval: 3600 * SECOND, ..plan(seed) };
    in_cluster(plan, |cluster| async move {
        cluster.put(NodeId(1), KEY, 1).await;
        // Lets the first surveys and the first flush pass.
        sleep(10 * SECOND).await;
        cluster.until("sleep", 10 * SECOND, || cluster.is_asleep()).await;
        let region = cluster.region_of(KEY).await;
        let leader = cluster.wait_for_leader(region).await;
        test(cluster, region, leader).await;
    });
}

#[test]
fn idle_regions_send_nothing_and_a_read_wakes_nobody() {
    asleep(1, |cluster, _, leader| async move {
        let messages = cluster.count_messages();
        sleep(60 * SECOND).await;
        assert_eq!(cluster.read(leader).await, 1);
        assert!(cluster.is_asleep());
        assert_eq!(messages.load(Ordering::Relaxed), 0);
    });
}

/// A round is a message to each follower, and its answer.
#[test]
fn writes_with_short_pauses_need_only_one_last_round_of_heartbeats() {
    // A tick that coincides with a write can add a round.
    for (writes, rounds) in [(1, 2..=2), (20, 21..=22)] {
        asleep(1, |cluster, region, leader| async move {
            let messages = cluster.count_messages();
            for value in 0..writes {
                cluster.write_at(leader, region, (KEY, 2 + value)).await.unwrap();
                sleep(millis(70)).await;
            }
            cluster.until("sleep", 5 * SECOND, || cluster.is_asleep()).await;
            let messages = messages.load(Ordering::Relaxed);
            assert!(rounds.contains(&messages.div_ceil(4)), "{messages}");
            assert!(cluster.probes(region).iter().all(|it| it.applied(KEY) == 1 + writes));
        });
    }
}

/// Regression test: these rows were read on the actors' thread, where a hung disk stopped the node.
#[test]
fn rows_that_are_not_cached_are_read_on_the_pool() {
    asleep(1, |cluster, region, leader| async move {
        cluster.world.with_node(leader, |node| {
            node.disk.cold_views.store(1, Ordering::Relaxed);
            node.holds.hold("get");
            node.holds.hold("wake");
        });
        // With its rows, the replica would answer at once that it has resolved no timestamp.
        let keys = vec![World::key(KEY)];
        let command = troupe_types::ReadCommand::RawGet { keys, max_bytes: 100 };
        let consistency = Consistency::Stale { at: Timestamp(1), oldest: Timestamp(1) };
        let stale =
            cluster.serve(leader, (region, RegionBody::Read { command, consistency }), SECOND);
        assert_eq!(stale.await, Err(RegionError::DeadlineExceeded));
        let status = || cluster.serve(leader, (region, RegionBody::Status), SECOND);
        assert_eq!(status().await, Err(RegionError::DeadlineExceeded), "it has not woken yet");
        cluster.world.with_node(leader, |node| node.holds.release("wake"));
        assert!(status().await.is_ok());
    });
}

#[test]
fn a_write_wakes_only_its_region_and_needs_no_election() {
    asleep(2, |cluster, region, leader| async move {
        let term = || cluster.probe(leader, region).view.delegate().unwrap().term;
        let before = term();
        cluster.write_at(leader, region, (KEY, 2)).await.unwrap();
        assert_eq!((cluster.awake_on(leader), term()), (vec![region], before));
        cluster.until("sleep", 5 * SECOND, || cluster.is_asleep()).await;
        assert!(cluster.probes(region).iter().all(|probe| probe.applied(KEY) == 2));
    });
}

#[test]
fn a_dead_leader_is_replaced_without_a_client_and_catches_up_when_it_returns() {
    asleep(3, |cluster, region, leader| async move {
        cluster.world.crash(leader, 0);
        let next = cluster.wait_for_other_leader(region, leader).await;
        cluster.put(next, KEY, 2).await;
        cluster.until("sleep without it", 20 * SECOND, || cluster.is_asleep()).await;
        cluster.world.start(leader);
        let replicas = || cluster.world.claims().iter().filter(|it| it.region == region).count();
        cluster.until("its start", 10 * SECOND, || replicas() == 3).await;
        let is_current = || cluster.probe(leader, region).applied(KEY) == 2;
        cluster.until("it to catch up", 10 * SECOND, is_current).await;
    });
}

#[test]
fn a_restart_of_everything_brings_every_leader_back() {
    asleep(4, |cluster, region, _| async move {
        let leaders = || cluster.world.claims().iter().filter(|claim| claim.has_lease).count();
        let before = leaders();
        cluster.world.ids().into_iter().for_each(|node| cluster.world.crash(node, 0));
        cluster.world.ids().into_iter().for_each(|node| cluster.world.start(node));
        cluster.until("every leader", 20 * SECOND, || leaders() == before).await;
        assert_eq!(cluster.read(cluster.wait_for_leader(region).await).await, 1);
    });
}

#[test]
fn a_transactional_command_wakes_a_follower() {
    asleep(5, |cluster, _, _| async move {
        let key = txn_key(0, b"a");
        let region = cluster.world.shape_of(&key).unwrap().id;
        let follower = cluster.others(cluster.wait_for_leader(region).await)[0];
        let command = TxnCommand::Rollback { keys: vec![key], start_ts: Timestamp::compose(1, 0) };
        let reply = cluster.serve(follower, (region, RegionBody::Txn(Box::new(command))), SECOND);
        assert!(matches!(reply.await, Err(RegionError::NotLeader { .. })));
        let is_awake = || cluster.awake_on(follower).contains(&region);
        cluster.until("it to wake", millis(100), is_awake).await;
    });
}

#[test]
fn an_operator_wakes_its_region() {
    asleep(6, |cluster, region, leader| async move {
        let next = cluster.others(leader)[0];
        cluster
            .operate(region, OperatorRequest::TransferLeader { store: StoreId(next.get()) })
            .await;
        cluster.until("the transfer", SECOND, || cluster.holder(region) == Some(next)).await;
    });
}

#[test]
fn garbage_collection_resolves_old_locks_without_asking_each_region() {
    asleep(7, |cluster, _, _| async move {
        let asked = Arc::new(AtomicU64::new(0));
        let counter = asked.clone();
        cluster.world.net.judge_calls(move |request| {
            let is_per_region = matches!(request.body, RegionBody::LastLocks { .. });
            counter.fetch_add(u64::from(is_per_region), Ordering::Relaxed);
            CallVerdict::Deliver
        });
        let (keys, start_ts) = ([key(0), key(1), key(2), key(3)], cluster.timestamp().await);
        for (place, key) in keys.iter().enumerate() {
            cluster.prewritten(key, prewrite(&keys, place, start_ts)).await;
        }
        assert_eq!(cluster.locks().await, 4);
        sleep(20 * SECOND).await;
        assert_eq!((cluster.locks().await, asked.load(Ordering::Relaxed)), (0, 0));
    });
}

#[test]
fn a_store_without_support_tells_garbage_collection_nothing() {
    asleep(8, |cluster, _, _| async move {
        let (region, leader) = cluster.locate(&key(0)).await;
        let clear = async || {
            let safe_point = cluster.world.with_life(leader, |life| life.store.safe_point.get());
            let body = RegionBody::StoreLocks { safe_point: safe_point.unwrap() };
            match cluster.serve(leader, (region, body), SECOND).await {
                Ok(RegionReply::StoreLocks { clear, .. }) => clear,
                other => panic!("unexpected reply: {other:?}"),
            }
        };
        assert_ne!(clear().await, Coverage::default());
        cluster.cut_off(leader);
        cluster.wait_for_other_leader(region, leader).await;
        assert!(!cluster.awake_on(leader).contains(&region));
        assert_eq!(clear().await, Coverage::default());
    });
}

/// Expects that `fault`, which gets the leader's node and the others, keeps a former leader asleep.
fn keeps_a_former_leader_asleep(fault: fn(&World, NodeId, Vec<NodeId>)) {
    asleep(9, |cluster, region, leader| async move {
        let delegate = cluster.probe(leader, region).view.delegate().unwrap();
        let role = Sleeper::Stored { since: Moment(0), has_led: true, must_replay: false };
        let slot = Slot { role, last_used: Moment(0), cut: None };
        let must_wake = || {
            let view = cluster.world.with_life(leader, |life| life.store.support_view.load_full());
            slot.alarm(&delegate, StoreId(leader.get()), &view.unwrap()).is_some()
        };
        assert!(must_wake());
        fault(&cluster.world, leader, cluster.others(leader));
        cluster.until("it to notice", 10 * SECOND, || !must_wake()).await;
    });
}

#[test]
fn a_former_leader_does_not_wake_without_a_majority() {
    keeps_a_former_leader_asleep(|world, _, others| {
        others.into_iter().for_each(|node| world.crash(node, 0));
    });
}

/// Regression: a Store that could not write counted itself towards a majority.
#[test]
fn a_former_leader_does_not_wake_if_its_log_is_stuck() {
    keeps_a_former_leader_asleep(|world, leader, others| {
        world.crash(others[0], 0);
        world.with_node(leader, |node| node.holds.hold("log"));
    });
}

#[test]
fn a_replica_that_crashes_as_it_wakes_restarts_alone() {
    asleep(10, |cluster, region, leader| async move {
        let generation = || {
            let handle = cluster.world.with_life(leader, |life| life.store.router.get(region));
            handle.flatten().map(|handle| handle.generation)
        };
        let before = generation();
        cluster.world.with_node(leader, |node| node.planted.plan(FaultPoint::PeerStep, region, 1));
        assert!(cluster.write_at(leader, region, (KEY, 2)).await.is_err());
        cluster.until("the restart", SECOND, || generation() > before).await;
        cluster.put(leader, KEY, 3).await;
        assert_eq!(cluster.awake_on(leader), [region]);
        cluster.until("sleep", 10 * SECOND, || cluster.is_asleep()).await;
    });
}

/// Crashes the leader of [`KEY`]. Its restart waits for the write of 2 to be applied.
async fn stop_leader(cluster: &Cluster, region: RegionId, leader: NodeId) {
    cluster.world.with_node(leader, |node| node.holds.hold("apply"));
    assert!(cluster.try_put(leader, (KEY, 2), SECOND).await.is_err());
    cluster.world.with_node(leader, |node| node.planted.plan(FaultPoint::PeerTick, region, 1));
}

#[test]
fn a_leader_that_cannot_restart_is_replaced_without_a_client() {
    asleep(11, |cluster, region, leader| async move {
        stop_leader(&cluster, region, leader).await;
        let next = cluster.wait_for_other_leader(region, leader).await;
        assert_eq!(cluster.read(next).await, 2);
    });
}

/// Regression: gateways asked only the stopped leader, so its followers never had doubts.
#[test]
fn a_leader_that_cannot_restart_is_replaced_when_a_client_needs_it() {
    asleep(11, |cluster, region, leader| async move {
        // The Store's notices are addressed to no replica.
        cluster.world.net.add_filter(|seen| match seen.to.id.get() {
            0 => Verdict::Drop,
            _ => Verdict::Deliver,
        });
        stop_leader(&cluster, region, leader).await;
        let others = cluster.others(leader);
        let are_asleep = || others.iter().all(|node| cluster.awake_on(*node).is_empty());
        cluster.until("the followers to sleep", 10 * SECOND, are_asleep).await;
        assert_eq!(cluster.read(others[0]).await, 2);
    });
}

/// Regression: such leaders kept their places in the wake queue for ten minutes.
#[test]
fn a_new_leader_owes_no_snapshot_once_the_old_one_has_caught_up() {
    asleep(12, |cluster, region, leader| async move {
        cluster.world.crash(leader, 0);
        let next = cluster.wait_for_other_leader(region, leader).await;
        cluster.until("sleep without it", 20 * SECOND, || cluster.is_asleep()).await;
        let view = cluster.probe(next, region).view;
        cluster.world.start(leader);
        let follows = || {
            let handle = cluster.world.with_life(leader, |life| life.store.router.get(region));
            handle.flatten().is_some_and(|it| it.knows_leader() && !it.is_leader())
        };
        cluster.until("it to follow", 10 * SECOND, || follows() && cluster.is_asleep()).await;
        assert!(!view.owes_entries.load(Ordering::Relaxed));
    });
}

/// Regression: PD's requests for reports woke them all, and each stayed awake until its snapshot was
/// sent.
#[test]
fn leaders_that_owe_a_snapshot_sleep_until_their_turn() {
    let plan = Plan {
        regions: 40,
        max_waking: 2,
        log_keep_entries: 0,
        snapshot_transfer: 4 * SECOND,
        max_concurrent_snapshots: 1,
        ..plan(14)
    };
    in_cluster(plan, |cluster| async move {
        let (world, returning) = (&cluster.world, NodeId(3));
        let behind = || world.left_behind().unwrap().len();
        world.crash(returning, 0);
        cluster.write_to_all(NodeId(1)).await;
        cluster.until("sleep", 20 * SECOND, || behind() >= 40 && cluster.is_asleep()).await;
        world.start(returning);
        sleep(5 * SECOND).await;
        cluster.until("most leaders to sleep", 10 * SECOND, || cluster.awake_leaders() < 15).await;
        assert!(behind() > 25);
        cluster.until("it to catch up", 180 * SECOND, || behind() == 0).await;
    });
}

/// Regression: a replica stayed in memory for several ticks after each election.
#[test]
fn an_unused_replica_goes_back_to_sleep_without_a_tick() {
    asleep(13, |cluster, region, leader| async move {
        cluster.status(leader, region).await;
        sleep(millis(1)).await;
        assert!(cluster.is_asleep());
    });
}

#[test]
fn a_stopping_store_hands_over_its_sleeping_leaders() {
    asleep(17, |cluster, region, leader| async move {
        let store = cluster.world.with_life(leader, |life| life.store.clone()).unwrap();
        let began = tokio::time::Instant::now();
        let (reply, stopped) = ReplyTo::channel();
        assert!(store.mailbox.tell(StoreMessage::StopStore { within: 10 * SECOND, reply }).is_ok());
        stopped.await.unwrap();
        cluster.wait_for_other_leader(region, leader).await;
        assert!(began.elapsed() < SECOND / 2, "it waited for support to expire");
    });
}
