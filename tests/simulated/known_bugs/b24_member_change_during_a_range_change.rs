//! B24 with splits and merges: a membership change beside a step.
//!
//! A child copies its parent's members, and a merge needs both Regions on the same Stores. A
//! membership change that overlaps either could give a child members that its replicas disagree on,
//! or give the target a replica on a Store that never had the source's data.
//!
//! The tests remove a replica of either Region right after each step, race a removal with a split,
//! and crash PD's leader in the middle of a merge that it ordered.
use crate::cluster::{SECOND, millis, plan, sleep};
use crate::ranges::{LEFT, MERGE_STEPS, RIGHT, boundary, next, under_raw_load};
use troupe_tests::sim::checkers::ranges::Step;
use troupe_tests::sim::world::World;
use troupe_types::pd::{OperatorRequest, PdRequest};
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::{NodeId, SYSTEM_REGION};

#[test]
fn a_removal_beside_any_step_of_a_merge_loses_no_data() {
    under_raw_load(plan(1_360), |cluster| async move {
        for (step, key) in MERGE_STEPS.into_iter().flat_map(|step| [(step, LEFT), (step, RIGHT)]) {
            cluster.prepare_for(step).await;
            let leader = cluster.wait_for_leader(cluster.shape(&World::key(key)).id).await;
            cluster.reach(step).await;
            sleep(millis(1)).await;
            let region = cluster.shape(&World::key(key));
            let changes = vec![PeerChange::Remove(cluster.peer(next(leader), region.id))];
            cluster.world.order(&region, AdminCommand::ChangePeers { changes });
            sleep(SECOND).await;
        }
    });
}

#[test]
fn a_removal_that_races_a_split_leaves_both_regions_whole() {
    under_raw_load(plan(1_361), |cluster| async move {
        for round in 0..8 {
            cluster.prepare_for(Step::Split).await;
            let region = cluster.shape(&boundary());
            let follower = next(cluster.wait_for_leader(region.id).await);
            let changes = vec![PeerChange::Remove(cluster.peer(follower, region.id))];
            let split = cluster.split_command(&boundary()).await;
            let mut commands = [split, AdminCommand::ChangePeers { changes }];
            commands.rotate_left(usize::from(round % 2 == 1));
            for command in commands {
                cluster.world.order(&cluster.shape(&region.range.start), command);
                sleep(millis(round / 2 * 4)).await;
            }
            sleep(SECOND).await;
            cluster.split(&boundary()).await;
        }
    });
}

#[test]
fn a_merge_ends_although_pd_loses_its_leader_after_expect() {
    under_raw_load(plan(1_362), |cluster| async move {
        let (region, source) = cluster.split(&boundary()).await;
        let expects = cluster.step(Step::Expect);
        let merge = PdRequest::AddOperator { region, request: OperatorRequest::Merge { source } };
        let is_added = || async { cluster.world.ask_pd(NodeId(1), merge.clone()).await.is_some() };
        cluster.world.until("PD to accept the merge", 10 * SECOND, is_added).await;
        let pd = cluster.wait_for_leader(SYSTEM_REGION).await;
        expects.await;
        cluster.world.crash(pd, 0);
        cluster.wait_for_other_leader(SYSTEM_REGION, pd).await;
        sleep(4 * SECOND).await;
        cluster.world.start(pd);
        cluster.settle().await;
        let changes = cluster.world.rows.watch().changes();
        assert_eq!(changes.merges + changes.cancelled, 1, "{changes:?}");
    });
}
