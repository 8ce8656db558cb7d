//! Clusters with many Regions, in which only a few replicas may be awake at a time.
use super::cluster::{Cluster, SECOND, in_cluster, millis, plan, sleep};
use std::future::{Future, ready};
use std::rc::Rc;
use troupe_tests::sim::checkers::state::have_converged;
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::{World, simulate};
use troupe_types::{NodeId, Peer};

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
    many_asleep(20, 5, |cluster| async move {
        let (world, dead) = (&cluster.world, [NodeId(4), NodeId(5)]);
        let is_dead = |peer: &&Peer| dead.contains(&NodeId(peer.store.get()));
        let shapes = world.shapes().into_values();
        let lost = shapes.filter(|it| it.peers.iter().filter(is_dead).count() == 2).count();
        dead.into_iter().for_each(|node| world.crash(node, 0));
        sleep(30 * SECOND).await;
        let awake: usize = world.up().into_iter().map(|node| cluster.awake_on(node).len()).sum();
        // Garbage collection waits for one of them.
        assert!(lost > 10 && awake <= 2, "{awake} of {lost} are awake");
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
