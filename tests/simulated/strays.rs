//! Copied, rolled-back and wiped disks in a simulated cluster.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, plan, sleep};
use troupe_node::node::guard::Stray;
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::run::{RunOptions, run};
use troupe_types::request::Consistency;
use troupe_types::{NodeId, StoreId};

fn guarded(seed: u64) -> Plan {
    Plan { has_guards: true, ..plan(seed) }
}

async fn read(cluster: &Cluster, node: NodeId) -> Option<u64> {
    cluster.get(node, KEY, (Consistency::Leader, 10 * SECOND)).await.ok()
}

async fn until_stopped(cluster: &Cluster, node: NodeId) -> Stray {
    cluster.until("the stray to stop", 10 * SECOND, || cluster.world.verdict(node).is_some()).await;
    cluster.world.verdict(node).unwrap()
}

/// Without guards, the old image and the node that missed the write form a majority, and lose it.
#[test]
fn an_old_image_cannot_vote_a_write_away() {
    for has_guards in [true, false] {
        in_cluster(Plan { has_guards, ..plan(3_101) }, |cluster| async move {
            let (world, region) = (&cluster.world, cluster.region_of(KEY).await);
            let leader = cluster.wait_for_leader(region).await;
            let [stray, behind] = cluster.others(leader)[..] else { panic!("three nodes") };
            cluster.put(leader, KEY, 1).await;
            sleep(SECOND).await;
            let image = world.image(stray);
            sleep(2 * SECOND).await;
            world.crash(behind, 0);
            cluster.put(leader, KEY, 2).await;
            world.crash(leader, 0);
            world.roll_back(stray, &image);
            world.start(stray);
            world.start(behind);
            sleep(5 * SECOND).await;
            assert_eq!(read(&cluster, behind).await, (!has_guards).then_some(1));
            if has_guards {
                assert_eq!(
                    world.verdict(stray),
                    Some(Stray::RolledBack { store: StoreId(stray.get()) })
                );
                world.start(leader);
                assert_eq!(read(&cluster, behind).await, Some(2));
            }
        });
    }
}

#[test]
fn a_rollback_is_noticed_while_regions_sleep_and_is_remembered() {
    for stray in [1, 2, 3].map(NodeId) {
        in_cluster(guarded(3_102), |cluster| async move {
            let (world, other) = (&cluster.world, cluster.others(stray)[0]);
            let image = world.image(stray);
            cluster.put(other, KEY, 1).await;
            sleep(5 * SECOND).await;
            world.roll_back(stray, &image);
            world.start(stray);
            let verdict = until_stopped(&cluster, stray).await;
            assert_eq!(read(&cluster, other).await, Some(1));
            world.crash(stray, 0);
            world.set_isolated(stray, true);
            world.start(stray);
            assert_eq!(until_stopped(&cluster, stray).await, verdict);
        });
    }
}

#[test]
fn raft_exposes_an_image_that_has_every_beat() {
    in_cluster(guarded(3_103), |cluster| async move {
        let (world, region) = (&cluster.world, cluster.region_of(KEY).await);
        let leader = cluster.wait_for_leader(region).await;
        let stray = cluster.others(leader)[0];
        world.with_node(stray, |node| node.holds.hold("lineage"));
        let image = world.image(stray);
        cluster.put(leader, KEY, 1).await;
        sleep(SECOND).await;
        world.roll_back(stray, &image);
        world.with_node(stray, |node| node.holds.release("lineage"));
        world.start(stray);
        cluster.put(leader, KEY, 2).await;
        let verdict = until_stopped(&cluster, stray).await;
        assert!(matches!(verdict, Stray::RolledBack { .. }));
        // Only the leader knows what is missing, so the stray must remember it.
        world.crash(stray, 0);
        world.crash(leader, 0);
        world.start(stray);
        assert_eq!(until_stopped(&cluster, stray).await, verdict);
    });
}

#[test]
fn a_copy_is_refused_however_fresh_it_is() {
    in_cluster(guarded(3_104), |cluster| async move {
        let (world, original) = (&cluster.world, NodeId(2));
        for age in [0, 2] {
            let image = world.image(original);
            sleep(age * SECOND).await;
            assert!(matches!(world.start_copy(original, image).await, Err(Stray::Copied { .. })));
        }
        cluster.put(original, KEY, 1).await;
        assert_eq!(world.up(), world.ids());
    });
}

#[test]
fn a_second_cluster_gives_way_to_the_first() {
    in_cluster(guarded(3_105), |cluster| async move {
        cluster.put(NodeId(2), KEY, 1).await;
        cluster.world.wipe_first_node();
        cluster.world.start(NodeId(1));
        assert!(matches!(until_stopped(&cluster, NodeId(1)).await, Stray::Wiped { .. }));
        assert_eq!(read(&cluster, NodeId(2)).await, Some(1));
    });
}

/// A run fails if a node stays down.
#[test]
fn random_faults_make_no_node_a_stray() {
    for options in [RunOptions::mostly_idle(5), RunOptions::mostly_idle(6)] {
        let report = run(RunOptions { has_guards: true, ..options });
        assert!(!report.faults.is_empty());
    }
}
