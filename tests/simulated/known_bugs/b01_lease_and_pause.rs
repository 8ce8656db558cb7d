//! B1: a leader relies on an expired lease (tikv#964, etcd#20418).
//!
//! A leader serves lease reads without contacting other replicas. After a process pause or machine
//! suspend it may trust a lease that expired long ago, although the other replicas have since
//! elected a new leader and accepted writes. It would then serve stale values.
//!
//! The first test pauses and isolates a leader for two to five lease periods, writes elsewhere, and
//! reads as soon as it resumes. The second reads continuously with clock drift near the allowed
//! limit. `actors/replica/src/router/tests.rs` pauses a reader between its two lease checks.
use crate::cluster::{Cluster, KEY, LEASE, SECOND, in_cluster, millis, plan, sleep};
use std::rc::Rc;
use tokio::time::Instant;
use troupe_types::request::Consistency;

async fn sleep_through(cluster: &Rc<Cluster>, round: u32) {
    let region = cluster.region_of(KEY).await;
    let leader = cluster.wait_for_leader(region).await;
    let probe = cluster.probe(leader, region);
    cluster.put(leader, KEY, u64::from(2 * round + 1)).await;
    assert_eq!(probe.lease_read(KEY), Some(u64::from(2 * round + 1)));

    let stopped_at = Instant::now();
    cluster.world.hold(leader, true);
    cluster.cut_off(leader);
    let next = cluster.wait_for_other_leader(region, leader).await;
    let newer = u64::from(2 * round + 2);
    let written = cluster.write_at(next, region, (KEY, newer)).await;
    assert!(written.is_ok(), "{written:?}");
    let asleep = LEASE * (2 + round);
    sleep(asleep.saturating_sub(stopped_at.elapsed())).await;

    cluster.world.net.heal();
    cluster.world.hold(leader, false);
    assert_eq!(probe.lease_read(KEY), None, "slept {asleep:?}: the lease has expired");
    let read = cluster.get(leader, KEY, (Consistency::Leader, 5 * SECOND)).await;
    assert_eq!(read, Ok(newer), "slept {asleep:?}, round {round}");
}

#[test]
fn a_paused_leader_serves_no_stale_read_after_resuming() {
    for seed in 1_101..=1_106 {
        in_cluster(plan(seed), |cluster| async move {
            for round in 0..4 {
                sleep_through(&cluster, round).await;
            }
        });
    }
}

/// The leader's clock runs 4% slow and the others 4% fast: 8% apart, where 10% is allowed.
#[test]
fn a_slow_clock_does_not_stretch_a_lease_into_the_next_leaders_time() {
    for seed in 1_111..=1_116 {
        in_cluster(plan(seed), |cluster| async move {
            let region = cluster.region_of(KEY).await;
            let mut value = 0;
            let watch = cluster.watch(region, KEY);
            for _ in 0..3 {
                let leader = cluster.wait_for_leader(region).await;
                cluster.world.with_node(leader, |node| node.clock.set_drift(-40_000));
                for other in cluster.others(leader) {
                    cluster.world.with_node(other, |node| node.clock.set_drift(40_000));
                }
                cluster.cut_off(leader);
                let next = cluster.wait_for_other_leader(region, leader).await;
                for _ in 0..20 {
                    value += 1;
                    let written = cluster.write_at(next, region, (KEY, value)).await;
                    assert!(written.is_ok(), "{written:?}");
                    watch.acknowledged.set(value);
                    sleep(millis(10)).await;
                }
                cluster.world.net.heal();
            }
            assert!(watch.reads.get() > 1_000, "too few lease reads were served");
            watch.stop();
        });
    }
}
