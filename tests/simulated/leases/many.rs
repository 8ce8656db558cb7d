//! Clusters with many Regions, in which only a few replicas may be awake at a time.
use crate::cluster::{Cluster, SECOND, in_cluster, millis, plan, sleep};
use raft::eraftpb::MessageType::MsgTimeoutNow;
use std::future::{Future, ready};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use troupe_actors::replica::store::StoreMessage;
use troupe_actors::runtime::cell::ReplyTo;
use troupe_tests::sim::checkers::state::have_converged;
use troupe_tests::sim::filters::Verdict;
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::{World, simulate};
use troupe_types::pd::{OperatorRequest, PdReply, PdRequest, RegionRoute};
use troupe_types::request::{AdminCommand, RegionBody};
use troupe_types::{KeyRange, LogIndex, NodeId, Peer, RegionId, SYSTEM_REGION, StoreId};

/// Regression: until their next heartbeats, one Store woke Region after Region in vain.
#[test]
fn all_stores_create_the_initial_regions_as_soon_as_one_campaigns() {
    simulate(async {
        let world = World::new(Plan { regions: 40, ..plan(18) }, false);
        let has_regions =
            |node: &NodeId| world.with_life(*node, |life| life.store.router.count()) > Some(1);
        let stores = || world.ids().into_iter().filter(has_regions).count();
        let watch = async {
            world.until("one Store", 10 * SECOND, || ready(stores() > 0)).await;
            world.until("the others", SECOND / 4, || ready(stores() == 3)).await;
        };
        tokio::join!(world.found(), watch);
        world.end().await;
    });
}

/// Runs `test` once 80 Regions on `nodes` nodes sleep. A Store wakes two at a time.
fn many_asleep<F: Future<Output = ()>>(seed: u64, nodes: u32, test: impl FnOnce(Rc<Cluster>) -> F) {
    let plan = Plan { nodes, regions: 40, max_waking: 2, ..plan(seed) };
    in_cluster(plan, |cluster| async move {
        sleep(10 * SECOND).await;
        cluster.until("sleep", 30 * SECOND, || cluster.is_asleep()).await;
        test(cluster).await;
    });
}

/// Regression: a follower that still named its dead leader gave up its place at once.
#[test]
fn few_followers_wake_while_the_withdrawal_of_support_is_not_durable() {
    many_asleep(19, 3, |cluster| async move {
        let (world, survivors) = (&cluster.world, [NodeId(1), NodeId(2)]);
        world.crash(NodeId(3), 0);
        sleep(millis(700)).await;
        survivors.iter().for_each(|id| world.with_node(*id, |node| node.holds.hold("log")));
        sleep(millis(900)).await;
        let awake = cluster.awake_on(NodeId(1)).len();
        assert!((1..12).contains(&awake), "{awake} are awake");
        survivors.iter().for_each(|id| world.with_node(*id, |node| node.holds.release_all()));
    });
}

/// Regression: PD asked them for reports, and they stayed awake until the outage ended.
#[test]
fn leaders_without_a_majority_are_left_asleep() {
    many_asleep(25, 5, |cluster| async move {
        let (world, dead) = (&cluster.world, [NodeId(4), NodeId(5)]);
        let is_dead = |peer: &&Peer| dead.contains(&NodeId(peer.store.get()));
        let shapes = world.shapes().into_values();
        let lost = shapes.filter(|it| it.peers.iter().filter(is_dead).count() == 2).count();
        dead.into_iter().for_each(|node| world.crash(node, 0));
        sleep(30 * SECOND).await;
        let awake: usize = world.up().into_iter().map(|node| cluster.awake_on(node).len()).sum();
        // Garbage collection waits for one of them.
        assert!(lost > 10 && awake <= 2, "{awake} of {lost} are awake");
        let (service, range) = (cluster.service(NodeId(1)), KeyRange::default());
        let deadline = service.env().now().after(SECOND);
        let reply = service.pd(PdRequest::Regions { range, limit: 100 }, deadline).await;
        let Ok(PdReply::Routes(routes)) = reply else { panic!("unexpected reply: {reply:?}") };
        let reported = routes.iter().filter(|route| route.down.len() == 2).count();
        let has_live_leader = |route: &&RegionRoute| route.leader.is_some_and(|it| !is_dead(&&it));
        let is_lost = |it: &&RegionRoute| it.region.peers.iter().filter(is_dead).count() == 2;
        let led = routes.iter().filter(is_lost).filter(has_live_leader).count();
        assert!(led > 2 && reported == led, "{reported} of {led} are reported");
    });
}

/// Regression: each election woke its replica there, which could not store the new term.
#[test]
fn a_store_with_a_stuck_log_leaves_its_replicas_asleep() {
    many_asleep(21, 3, |cluster| async move {
        let (world, stuck) = (&cluster.world, NodeId(3));
        let leaders = || world.claims().iter().filter(|claim| claim.has_lease).count();
        let before = leaders();
        world.with_node(stuck, |node| node.holds.hold("log"));
        sleep(10 * SECOND).await;
        assert_eq!(leaders(), before);
        // Garbage collection may have asked one of them.
        assert!(cluster.awake_on(stuck).len() <= 1, "{:?}", cluster.awake_on(stuck));
        world.with_node(stuck, |node| node.holds.release_all());
        let is_level = || have_converged(&world.replicas()) && cluster.is_asleep();
        cluster.until("it to catch up", 10 * SECOND, is_level).await;
    });
}

impl Cluster {
    /// Returns the data Regions whose replica on `node` leads, or those whose replica does not.
    fn regions_on(&self, node: NodeId, is_leader: bool) -> Vec<RegionId> {
        let all = self.world.with_life(node, |life| life.store.router.list()).unwrap();
        let chosen = all.into_iter().filter(|(_, handle)| handle.is_leader() == is_leader);
        chosen.map(|(region, _)| region).filter(|region| *region != SYSTEM_REGION).collect()
    }

    /// Returns how many messages each replica of a data Region on `node` has handled.
    fn handled_on(&self, node: NodeId) -> Vec<u64> {
        let all = self.world.with_life(node, |life| life.store.router.list()).unwrap();
        let data = all.into_iter().filter(|(region, _)| *region != SYSTEM_REGION);
        data.map(|(_, handle)| handle.mailbox.entry().handled.load(Relaxed)).collect()
    }
}

fn count_changed(before: &[u64], after: &[u64]) -> usize {
    before.iter().zip(after).filter(|(before, after)| before != after).count()
}

/// Regression: it was woken for every request, and could not fall asleep again.
#[test]
fn a_request_for_a_report_wakes_no_replica_on_a_stuck_store() {
    many_asleep(22, 3, |cluster| async move {
        let stuck = NodeId(3);
        let region = *cluster.regions_on(stuck, true).last().unwrap();
        cluster.world.with_node(stuck, |node| node.holds.hold("log"));
        cluster.wait_for_other_leader(region, stuck).await;
        let report = (region, RegionBody::Admin(AdminCommand::Report));
        assert!(cluster.serve(stuck, report, SECOND).await.is_err());
        assert!(!cluster.awake_on(stuck).contains(&region));
        cluster.world.with_node(stuck, |node| node.holds.release_all());
    });
}

#[test]
fn a_purge_of_the_log_wakes_only_a_few_replicas() {
    many_asleep(23, 3, |cluster| async move {
        let node = NodeId(1);
        let disk = cluster.world.with_node(node, |node| node.disk.clone());
        let pinning = cluster.regions_on(node, false).into_iter().map(|it| (it, LogIndex(0)));
        *disk.pinning.lock().unwrap() = pinning.collect();
        let before = cluster.handled_on(node);
        cluster.until("the purge", 11 * SECOND, || disk.pinning.lock().unwrap().is_empty()).await;
        sleep(SECOND).await;
        assert_eq!(count_changed(&before, &cluster.handled_on(node)), 2);
    });
}

#[test]
fn replicas_are_ticked_and_their_logs_are_cut_in_turns() {
    let plan = Plan { nodes: 1, replicas: 1, regions: 800, sleep_after: 3600 * SECOND, ..plan(27) };
    in_cluster(plan, |cluster| async move {
        let node = NodeId(1);
        cluster
            .until("leaders", 20 * SECOND, || cluster.regions_on(node, true).len() == 1600)
            .await;
        cluster.write_to_all(node).await;
        let first = cluster.handled_on(node);
        let mut last = first.clone();
        // Long enough for a flush.
        for _ in 0..2500 {
            sleep(millis(1)).await;
            let before = std::mem::replace(&mut last, cluster.handled_on(node));
            assert!(count_changed(&before, &last) <= 2 * 256);
        }
        // A replica that dozes gets a tick every half election timeout.
        let ticked = first.iter().zip(&last).filter(|(first, last)| *last - *first >= 4).count();
        assert!(ticked >= 800, "only {ticked} replicas kept getting ticks");
    });
}

/// Regression: it searched for sleeping leaders only once.
#[test]
fn a_stopping_store_also_hands_over_the_leaders_that_it_gains() {
    many_asleep(25, 3, |cluster| async move {
        let (stopping, other) = (NodeId(3), NodeId(1));
        let (slow, gained) =
            (cluster.regions_on(stopping, true)[0], cluster.regions_on(other, true)[0]);
        // A transfer that does not finish keeps the Store running.
        cluster.world.net.add_filter(move |seen| {
            match seen.region == slow && seen.is(MsgTimeoutNow) {
                true => Verdict::Drop,
                false => Verdict::Deliver,
            }
        });
        let store = cluster.world.with_life(stopping, |life| life.store.clone()).unwrap();
        let (reply, _stopped) = ReplyTo::channel();
        assert!(store.mailbox.tell(StoreMessage::StopStore { within: 10 * SECOND, reply }).is_ok());
        // Just after one of its checks, so that the new leader is asleep before the next.
        sleep(millis(302)).await;
        cluster.transfer(gained, other, stopping).await.unwrap();
        let leader = || cluster.newest_leader(gained);
        let sleeps = || leader() == Some(stopping) && !cluster.awake_on(stopping).contains(&gained);
        cluster.until("the new leader to sleep", SECOND, sleeps).await;
        cluster
            .until("the hand-over", 2 * SECOND, || leader().is_some_and(|it| it != stopping))
            .await;
    });
}

/// Regression: the new replica had to wait until the audit had reached the old one.
#[test]
fn a_sleeping_replica_that_blocks_a_newer_region_is_audited_first() {
    let plan = Plan { nodes: 4, regions: 300, ..plan(26) };
    in_cluster(plan, |cluster| async move {
        let (world, node, store) = (&cluster.world, NodeId(4), StoreId(4));
        sleep(10 * SECOND).await;
        cluster.until("sleep", 30 * SECOND, || cluster.is_asleep()).await;
        let parent = *cluster.regions_on(node, false).last().unwrap();
        let shape = |region| world.shapes().remove(&region).unwrap();
        let key = [&shape(parent).range.start[..], b"\0\0\0\0"].concat().into();
        let spare = (1..4).map(StoreId).find(|it| shape(parent).peer_on(*it).is_none()).unwrap();
        world.crash(node, 0);
        cluster.operate(parent, OperatorRequest::MovePeer { from: store, to: spare }).await;
        cluster.until("the move", 20 * SECOND, || shape(parent).peer_on(store).is_none()).await;
        let (_, child) = cluster.split(&key).await;
        world.start(node);
        sleep(2 * SECOND).await;
        assert!(cluster.holds(node, parent));
        cluster.operate(child, OperatorRequest::MovePeer { from: spare, to: store }).await;
        cluster.until("the new replica", 3 * SECOND, || cluster.holds(node, child)).await;
    });
}
