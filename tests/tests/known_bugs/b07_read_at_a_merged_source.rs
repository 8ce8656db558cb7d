//! B7: a lease read at a Region that has been merged away (tikv#8034).
//!
//! The source's leader can miss the end of a merge. If it still trusted its lease, it would serve
//! keys that the target has overwritten since.
//!
//! The test pauses or isolates the source's leader as soon as it has applied Freeze or Seal,
//! overwrites a key through the other nodes, and reads at the old leader the moment it runs again.
use super::cluster::{SECOND, in_cluster, plan};
use super::ranges::{RIGHT, boundary};
use troupe_tests::sim::checkers::ranges::Step;
use troupe_types::request::Consistency;
use troupe_types::{NodeId, SYSTEM_REGION};

#[test]
fn the_old_leader_of_a_source_serves_no_stale_read() {
    let (old, other) = (NodeId(1), NodeId(2));
    for (step, is_paused) in
        [Step::Freeze, Step::Seal].into_iter().flat_map(|s| [(s, true), (s, false)])
    {
        in_cluster(plan(1_308), |cluster| async move {
            let (target, source) = cluster.split(&boundary()).await;
            for (region, node) in [(source, old), (target, other), (SYSTEM_REGION, other)] {
                cluster.lead(region, node).await;
            }
            cluster.put(other, RIGHT, 1).await;
            let (before, probe) = (cluster.shape(&boundary()), cluster.probe(old, source));
            cluster.reach(step).await;
            cluster.cut_off(old);
            cluster.world.hold(old, is_paused);
            cluster.put(other, RIGHT, 2).await;
            if step == Step::Seal {
                assert!(!cluster.is_boundary(&boundary()), "a sealed source takes no write");
            }
            assert!(cluster.holds(old, source), "the old leader must miss the end of the merge");
            let latest = probe.view.delegate().expect("the replica runs").region.clone();
            let reads = [&before, &latest].map(|shape| {
                let read = cluster.read_as(old, shape, (RIGHT, Consistency::Leader));
                actix_rt::spawn(tokio::time::timeout(SECOND, read))
            });
            cluster.world.hold(old, false);
            for read in reads {
                let read = read.await.unwrap();
                assert!(!matches!(read, Ok(Ok(_))), "after {step:?}: {read:?}");
            }
            cluster.world.net.heal();
            cluster.converge().await;
        });
    }
}
