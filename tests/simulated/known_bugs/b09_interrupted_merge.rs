//! B9: a merge that is interrupted (tikv PR#7027, PR#9108, PR#4198, PR#15625).
//!
//! A merge spans two Raft groups. TiKV has both rolled back and committed one merge, removed a source
//! apart from installing its target's snapshot, and mixed up snapshots from before and after a merge.
//!
//! The tests crash or isolate each node after each step, race a cancellation with Seal, and let a
//! Store return that has missed a chain of merges and a split at the same key.
use crate::cluster::{SECOND, in_cluster, millis, plan, sleep};
use crate::ranges::{LAST, LEFT, MERGE_STEPS, RIGHT, boundary, under_raw_load};
use troupe_tests::sim::checkers::ranges::Step;
use troupe_tests::sim::world::World;
use troupe_types::NodeId;
use troupe_types::request::{AdminCommand, Consistency};

#[test]
fn a_merge_ends_although_any_node_fails_after_any_step() {
    for (seed, step) in (1_310..).zip(MERGE_STEPS) {
        under_raw_load(plan(seed), |cluster| async move {
            let world = &cluster.world;
            let failures =
                world.ids().into_iter().flat_map(|id| [(vec![id], true), (vec![id], false)]);
            for (nodes, crashes) in failures.chain([(world.ids(), true)]) {
                cluster.prepare_for(step).await;
                let (target, source) = cluster.split(&boundary()).await;
                cluster.lead(target, NodeId(1)).await;
                cluster.lead(source, NodeId(2)).await;
                cluster.reach(step).await;
                for node in &nodes {
                    if crashes { world.crash(*node, 0) } else { cluster.cut_off(*node) }
                }
                sleep(3 * SECOND).await;
                world.net.heal();
                nodes.iter().filter(|_| crashes).for_each(|node| world.start(*node));
                cluster.settle().await;
                let is_decided = matches!(step, Step::Seal | Step::Absorb);
                assert!(!is_decided || !cluster.is_boundary(&boundary()), "{step:?}, {nodes:?}");
            }
        });
    }
}

#[test]
fn a_merge_is_either_cancelled_or_completed() {
    under_raw_load(plan(1_314), |cluster| async move {
        for (step, delay) in
            MERGE_STEPS[..3].iter().flat_map(|step| [0, 2, 10].map(|ms| (*step, ms)))
        {
            cluster.prepare_for(step).await;
            let source = cluster.shape(&boundary()).id;
            cluster.reach(step).await;
            sleep(millis(delay)).await;
            if let Some(now) = Some(cluster.shape(&boundary())).filter(|now| now.id == source) {
                cluster.world.order(&now, AdminCommand::CancelMerge);
            }
            sleep(SECOND).await;
            cluster.settle().await;
            assert!(step != Step::Seal || !cluster.is_boundary(&boundary()), "Seal is final");
        }
        let changes = cluster.world.rows.watch().changes();
        assert!(changes.cancelled > 0 && changes.merges > 0, "both must occur: {changes:?}");
    });
}

#[test]
fn a_store_that_missed_a_merge_and_a_split_at_the_same_key_catches_up() {
    for needs_snapshots in [false, true] {
        in_cluster(plan(1_315), |cluster| async move {
            let (here, away) = (NodeId(1), NodeId(3));
            let (target, source) = cluster.split(&boundary()).await;
            cluster.lead(target, here).await;
            cluster.lead(source, here).await;
            cluster.put(here, RIGHT, 1).await;
            cluster.reach(Step::Seal).await;
            cluster.cut_off(away);
            cluster.merge(&boundary()).await;
            cluster.put(here, RIGHT, 2).await;
            let (_, child) = cluster.split(&boundary()).await;
            if needs_snapshots {
                cluster.outrun(away, LEFT).await;
                cluster.outrun(away, RIGHT).await;
            }
            cluster.put(here, RIGHT, 3).await;
            assert!(cluster.holds(away, source), "the Store must still have the old source");
            cluster.world.net.heal();
            cluster.converge().await;
            assert_eq!(cluster.probe(away, child).applied(RIGHT), 3);
        });
    }
}

#[test]
fn a_store_that_applies_a_chain_of_merges_late_survives_a_power_cut() {
    in_cluster(plan(1_316), |cluster| async move {
        let (world, here, slow) = (&cluster.world, NodeId(1), NodeId(3));
        let (first, second) = cluster.split(&boundary()).await;
        let (_, third) = cluster.split(&World::key(LAST)).await;
        for region in [first, second, third, troupe_types::SYSTEM_REGION] {
            cluster.lead(region, here).await;
        }
        cluster.converge().await;
        world.with_node(slow, |node| node.holds.hold("apply"));
        for key in [LAST, RIGHT] {
            cluster.put(here, key, 7).await;
            cluster.merge(&World::key(key)).await;
        }
        assert!(cluster.holds(slow, third), "the Store must lag behind both merges");
        world.ids().into_iter().for_each(|node| world.crash(node, 0));
        world.with_node(slow, |node| node.holds.release("apply"));
        world.ids().into_iter().for_each(|node| world.start(node));
        cluster.converge().await;
        for key in [LAST, RIGHT] {
            assert_eq!(cluster.probe(slow, first).applied(key), 7);
            assert_eq!(cluster.get(slow, key, (Consistency::Leader, 5 * SECOND)).await.unwrap(), 7);
        }
    });
}
