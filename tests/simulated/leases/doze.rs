//! Replicas that are awake but idle, and get only some of their ticks.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use std::future::Future;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use troupe_tests::sim::node::Plan;
use troupe_types::{NodeId, RegionId};

/// Runs `test` with the Region of [`KEY`] and its leader, which rests but never sleeps.
fn resting<F: Future<Output = ()>>(test: impl FnOnce(Rc<Cluster>, RegionId, NodeId) -> F) {
    let plan = Plan { check_interval: 3600 * SECOND, sleep_after: Duration::MAX, ..plan(1) };
    in_cluster(plan, |cluster| async move {
        cluster.put(NodeId(1), KEY, 1).await;
        sleep(10 * SECOND).await;
        let region = cluster.region_of(KEY).await;
        let leader = cluster.wait_for_leader(region).await;
        test(cluster, region, leader).await;
    });
}

fn messages_handled(cluster: &Cluster, region: RegionId) -> u64 {
    let handle = |node| cluster.world.with_life(node, |life| life.store.router.get(region));
    let handles = cluster.world.up().into_iter().filter_map(handle).flatten();
    handles.map(|it| it.mailbox.entry().handled.load(Ordering::Relaxed)).sum()
}

#[test]
fn resting_replicas_get_few_ticks() {
    resting(|cluster, region, _| async move {
        let before = messages_handled(&cluster, region);
        sleep(5 * SECOND).await;
        let handled = messages_handled(&cluster, region) - before;
        assert!((20..60).contains(&handled), "{handled} messages in the time of 150 ticks");
    });
}

#[test]
fn followers_learn_of_a_commit_within_a_heartbeat_interval() {
    resting(|cluster, region, leader| async move {
        for value in 2..8 {
            cluster.write_at(leader, region, (KEY, value)).await.unwrap();
            sleep(millis(250)).await;
            assert!(cluster.probes(region).iter().all(|it| it.applied(KEY) == value));
            sleep(millis(70 * value)).await;
        }
    });
}

#[test]
fn a_leader_that_is_cut_off_steps_down_and_is_replaced() {
    resting(|cluster, region, leader| async move {
        cluster.cut_off(leader);
        cluster.wait_for_other_leader(region, leader).await;
        let old = cluster.world.with_life(leader, |life| life.store.router.get(region));
        let old = old.flatten().unwrap();
        cluster.until("the old leader to step down", 5 * SECOND, || !old.is_leader()).await;
    });
}
