//! A node is not called dispensable, and does not stop at once, while Regions need it.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::client::stop_check::{Cause, Outlook, StopCheck};
use troupe_node::node::leaving::{MAX_WAIT, wait_while_needed};
use troupe_tests::sim::filters::{FilterId, Verdict};
use troupe_tests::sim::node::Plan;
use troupe_types::{NodeId, RegionId, SYSTEM_REGION, StoreId};

async fn check(cluster: &Cluster, asked: NodeId, node: NodeId) -> StopCheck {
    let check = cluster
        .world
        .call(asked, 10 * SECOND, async |it, options| it.check_stop(node, options).await);
    check.await.unwrap().unwrap()
}

async fn until_safe(cluster: &Cluster, node: NodeId) {
    let is_safe = || async { check(cluster, node, node).await.is_safe() };
    cluster.world.until("a node can stop", 60 * SECOND, is_safe).await;
}

/// Returns how long `node` puts off its stop.
async fn waits(cluster: &Cluster, node: NodeId) -> Duration {
    let (service, gate) = cluster.world.door(node).unwrap();
    let stores = cluster.world.with_life(node, |life| life.stores.clone()).unwrap();
    let began = Instant::now();
    gate.gated(wait_while_needed(node, (&service, &stores), || ())).await;
    began.elapsed()
}

/// A Region whose follower has just restarted, lacks entries, and gets none while the filter is in place.
struct Lagging {
    region: RegionId,
    leader: NodeId,
    needed: NodeId,
    laggard: NodeId,
    filter: FilterId,
}

async fn restart_behind(cluster: &Cluster) -> Lagging {
    let region = cluster.region_of(KEY).await;
    let leader = cluster.wait_for_leader(region).await;
    let [needed, laggard] = cluster.others(leader)[..] else { panic!("there are three nodes") };
    until_safe(cluster, needed).await;
    cluster.world.crash(laggard, 0);
    for value in 0..60 {
        cluster.put(leader, KEY, value).await;
    }
    // The leader falls asleep, and its log is cut.
    sleep(20 * SECOND).await;
    assert_eq!(check(cluster, leader, needed).await.outlook, Outlook::Lasting);
    let filter = cluster.world.net.add_filter(move |seen| {
        let is_held = seen.region == region && [seen.link.0, seen.link.1].contains(&laggard);
        if is_held { Verdict::Drop } else { Verdict::Deliver }
    });
    cluster.world.start(laggard);
    Lagging { region, leader, needed, laggard, filter }
}

#[test]
fn a_node_is_needed_from_another_s_restart_until_that_has_caught_up() {
    for outdated in [vec![], vec![NodeId(1), NodeId(2), NodeId(3)]] {
        in_cluster(Plan { outdated, ..plan(8_501) }, |cluster| async move {
            let Lagging { region, leader, needed, laggard, filter } =
                restart_behind(&cluster).await;
            for round in 0..100 {
                if round == 50 {
                    let pd = cluster.wait_for_leader(SYSTEM_REGION).await;
                    let next = if pd == leader { needed } else { leader };
                    cluster.transfer(SYSTEM_REGION, pd, next).await.unwrap();
                }
                for asked in [leader, laggard] {
                    assert!(!check(&cluster, asked, needed).await.is_safe(), "round {round}");
                }
                sleep(millis(100)).await;
            }
            let [obstacle] = &check(&cluster, needed, needed).await.obstacles[..] else {
                panic!("one Region is behind")
            };
            let missing: Vec<_> = obstacle.missing.iter().map(|it| (it.node, it.cause)).collect();
            assert_eq!(
                (obstacle.regions.first, missing),
                (region, vec![(Some(laggard), Cause::Behind)])
            );
            assert!(
                check(&cluster, leader, laggard).await.is_safe(),
                "the laggard itself may stop"
            );
            cluster.world.net.remove_filter(filter);
            until_safe(&cluster, needed).await;
            assert!(cluster.probe(laggard, region).applied(KEY) > 0);
        });
    }
}

#[test]
fn a_check_wakes_no_replica() {
    in_cluster(plan(8_502), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let sleeps = || cluster.probes(region).iter().all(|it| it.view.is_asleep());
        cluster.until("the Region sleeps", 20 * SECOND, sleeps).await;
        let woken = cluster.world.net.add_filter(move |seen| {
            assert_ne!(seen.region, region, "a replica has woken");
            Verdict::Deliver
        });
        assert!(check(&cluster, NodeId(1), NodeId(2)).await.is_safe() && sleeps());
        cluster.world.net.remove_filter(woken);
    });
}

#[test]
fn a_stop_waits_for_a_lagging_replica_and_no_write_fails() {
    in_cluster(plan(8_503), |cluster| async move {
        let Lagging { leader, needed, laggard, filter, .. } = restart_behind(&cluster).await;
        sleep(3 * SECOND).await;
        let lags = cluster.world.call(leader, SECOND, async |it, options| it.lags(options).await);
        let lags: Vec<_> =
            lags.await.unwrap().unwrap().iter().map(|it| (it.store, it.regions.count)).collect();
        assert_eq!(lags, [(StoreId(laggard.get()), 1)]);
        let catch_up = async {
            sleep(10 * SECOND).await;
            cluster.world.net.remove_filter(filter);
        };
        let stop = async {
            assert!((10 * SECOND..20 * SECOND).contains(&waits(&cluster, needed).await));
            cluster.world.crash(needed, 0);
            cluster.try_put(leader, (KEY, 100), 5 * SECOND).await.unwrap();
        };
        tokio::join!(catch_up, stop);
    });
}

#[test]
fn a_stop_waits_for_a_bounded_time() {
    in_cluster(plan(8_504), |cluster| async move {
        let Lagging { needed, .. } = restart_behind(&cluster).await;
        sleep(3 * SECOND).await;
        assert!(waits(&cluster, needed).await.abs_diff(MAX_WAIT) < 10 * SECOND);
    });
}

#[test]
fn nodes_that_stop_together_know_of_each_other_and_do_not_wait() {
    in_cluster(plan(8_505), |cluster| async move {
        until_safe(&cluster, NodeId(2)).await;
        assert!(waits(&cluster, NodeId(1)).await < SECOND);
        let check = check(&cluster, NodeId(3), NodeId(2)).await;
        let first = check.obstacles[0].missing[0];
        assert!(check.obstacles[0].is_pd());
        assert_eq!((first.node, first.cause), (Some(NodeId(1)), Cause::Stopping));
        assert!(waits(&cluster, NodeId(2)).await < SECOND);
    });
    in_cluster(plan(8_506), |cluster| async move {
        restart_behind(&cluster).await;
        sleep(3 * SECOND).await;
        let all = cluster.world.ids().into_iter().map(|node| waits(&cluster, node));
        assert!(futures::future::join_all(all).await.iter().all(|it| *it < 4 * SECOND));
    });
}

#[test]
fn without_leaders_the_answer_is_not_yes() {
    in_cluster(plan(8_507), |cluster| async move {
        cluster.world.crash(NodeId(2), 0);
        cluster.world.crash(NodeId(3), 0);
        sleep(10 * SECOND).await;
        let check = check(&cluster, NodeId(1), NodeId(1)).await;
        assert!(check.unknown.is_some_and(|why| why.contains("node 2 and 1 more")));
        assert!(waits(&cluster, NodeId(1)).await < 3 * SECOND);
    });
}
