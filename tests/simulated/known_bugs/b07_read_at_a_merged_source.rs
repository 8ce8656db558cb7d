//! B7: a lease read at a Region that has been merged away (tikv#8034).
//!
//! The source's leader can miss the end of a merge. If it still trusted its lease, it would serve
//! keys that the target has overwritten since.
//!
//! The first test pauses or isolates the source's leader as soon as it has applied Freeze or Seal,
//! overwrites a key through the other nodes, and reads at the old leader the moment it runs again.
//! The second one writes to a sealed source, whose later entries no other Store would wait for.
use crate::cluster::{SECOND, in_cluster, millis, plan, sleep};
use crate::ranges::{RIGHT, boundary};
use troupe_tests::sim::checkers::ranges::Step;
use troupe_tests::sim::filters::Verdict;
use troupe_types::request::Consistency;
use troupe_types::{NodeId, RegionError, SYSTEM_REGION};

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

#[test]
pub fn a_sealed_source_takes_no_write() {
    in_cluster(plan(1_304), |cluster| async move {
        let old = NodeId(1);
        let (target, source) = cluster.split(&boundary()).await;
        cluster.lead(source, old).await;
        let sealed = cluster.step(Step::Seal);
        cluster.reach(Step::Freeze).await;
        // The target cannot commit Absorb, so the source stays.
        let stalled = cluster.world.net.add_filter(move |seen| match seen.region == target {
            true => Verdict::Drop,
            false => Verdict::Deliver,
        });
        sealed.await;
        sleep(millis(100)).await;
        let written = cluster.write_at(old, source, (RIGHT, 1)).await;
        let is_refused = matches!(written, Err(RegionError::NotReady { .. }));
        assert!(is_refused, "a frozen Region takes no write: {written:?}");
        cluster.world.net.remove_filter(stalled);
        cluster.converge().await;
        assert_eq!(cluster.probe(old, target).applied(RIGHT), 0);
    });
}
