//! B2 with splits and merges: a leader transfer in the middle of a range change.
//!
//! A transfer and a new child both start an election without waiting for an election timeout. Either
//! could give a key a second leaseholder, and a merge could stall because the new leader does not
//! carry it on.
//!
//! The tests request a transfer within milliseconds of a split, in either order, and transfer each
//! leader after each step of a merge. No two leases may cover a key, and every merge must end.
use crate::cluster::{millis, plan, sleep};
use crate::ranges::{LEFT, MERGE_STEPS, RIGHT, boundary, next, under_raw_load};
use troupe_tests::sim::checkers::ranges::Step;
use troupe_tests::sim::world::World;
use troupe_types::request::AdminCommand;

#[test]
fn a_transfer_that_races_a_split_creates_no_second_lease() {
    under_raw_load(plan(1_302), |cluster| async move {
        for round in 0..16 {
            let region = cluster.shape(&boundary());
            let leader = cluster.wait_for_leader(region.id).await;
            let to = cluster.peer(next(leader), region.id);
            let split = cluster.split_command(&boundary()).await;
            let mut commands = [split, AdminCommand::TransferLeader { to }];
            commands.rotate_left(usize::from(round % 2 == 1));
            for command in commands {
                cluster.world.order(&cluster.shape(&region.range.start), command);
                sleep(millis(round / 2 * 2)).await;
            }
            cluster.split(&boundary()).await;
            cluster.prepare_for(Step::Split).await;
        }
    });
}

#[test]
fn a_merge_ends_although_either_leader_is_transferred_after_any_step() {
    under_raw_load(plan(1_303), |cluster| async move {
        for (step, key) in MERGE_STEPS.into_iter().flat_map(|step| [(step, LEFT), (step, RIGHT)]) {
            cluster.prepare_for(step).await;
            let region = cluster.shape(&World::key(key));
            let to = cluster.peer(next(cluster.wait_for_leader(region.id).await), region.id);
            cluster.reach(step).await;
            sleep(millis(1)).await;
            cluster
                .world
                .order(&cluster.shape(&World::key(key)), AdminCommand::TransferLeader { to });
        }
    });
}
