//! B23: a slow disk makes leases overlap (cockroach#131639, PR#62570, #36431).
//!
//! In CockroachDB, a stalled disk let a lease's expiry move back, so that two holders accepted writes,
//! and a merge carried a promise about the source's keys over to the target. In Troupe, a leader whose
//! disk lags sees a step late, and could keep a lease on keys that already have another owner.
//!
//! The test slows each node's disk by 0.5 to 5 s per write, while leaders are transferred and a Region
//! is split and merged. No key may be served at a lower version than before, or by two leaders.
use crate::cluster::{SECOND, millis, plan, sleep};
use crate::ranges::{boundary, under_raw_load};
use std::sync::atomic::Ordering;
use troupe_tests::sim::checkers::ranges::Step;
use troupe_types::request::AdminCommand;

#[test]
fn leases_on_a_key_never_overlap_or_go_back_on_slow_disks() {
    under_raw_load(plan(1_350), |cluster| async move {
        let world = &cluster.world;
        let steps = [Step::Split, Step::Freeze, Step::Seal, Step::Absorb];
        for (step, ms) in steps.into_iter().flat_map(|step| [(step, 500), (step, 5_000)]) {
            for slow in world.ids() {
                cluster.prepare_for(step).await;
                let disk = world.with_node(slow, |node| node.disk.clone());
                cluster.reach(step).await;
                disk.slow_ms.store(ms, Ordering::Relaxed);
                for turn in 0..6 {
                    sleep(millis(300)).await;
                    let region = cluster.shape(&boundary());
                    let to = region.peers[turn % region.peers.len()];
                    world.order(&region, AdminCommand::TransferLeader { to });
                }
                sleep(SECOND).await;
                disk.slow_ms.store(0, Ordering::Relaxed);
            }
        }
    });
}
