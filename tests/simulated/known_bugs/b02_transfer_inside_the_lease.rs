//! B2: a leader transfer during the lease (tikv#1593, openraft#1749).
//!
//! A lease relies on voters rejecting other candidates for an election timeout. A transfer bypasses
//! that rule: its target campaigns immediately and can accept writes while the old leader's lease
//! is still valid. The old leader would serve stale data until the lease expired.
//!
//! The test transfers leadership 1,000 times while a writer increments a counter and every replica
//! gets a lease read each millisecond. A lease holder must never send `MsgTimeoutNow`, leases must
//! not overlap, and no read may miss an acknowledged write.
use crate::cluster::{Cluster, KEY, count_up, in_cluster, millis, plan, sleep};
use raft::eraftpb::MessageType;
use std::sync::{Arc, Mutex};
use troupe_tests::sim::filters::Verdict;
use troupe_types::{NodeId, RegionId};

const TRANSFERS: usize = 1_000;

/// Records, for each `MsgTimeoutNow`, whether its sender held a lease.
fn record_timeout_now(cluster: &Cluster, region: RegionId) -> Arc<Mutex<Vec<bool>>> {
    let orders: Arc<Mutex<Vec<bool>>> = Arc::default();
    let (noted, probes) = (orders.clone(), cluster.probes(region));
    cluster.world.net.add_filter(move |seen| {
        if seen.region == region && seen.is(MessageType::MsgTimeoutNow) {
            let sender = probes.iter().find(|probe| probe.node == seen.link.0);
            noted.lock().unwrap().push(sender.is_some_and(crate::cluster::Probe::has_lease));
        }
        Verdict::Deliver
    });
    orders
}

#[test]
fn a_leader_drops_its_lease_before_sending_timeout_now() {
    in_cluster(plan(1_201), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let orders = record_timeout_now(&cluster, region);
        let watch = cluster.watch(region, KEY);
        let writer = actix_rt::spawn(count_up(cluster.clone(), watch.clone(), region, millis(1)));
        let mut leaders = 0;
        while orders.lock().unwrap().len() < TRANSFERS {
            let Some(leader) = cluster.newest_leader(region) else {
                sleep(millis(1)).await;
                continue;
            };
            let to = NodeId(leader.get() % 3 + 1);
            let _ = cluster.transfer(region, leader, to).await;
            for _ in 0..10 {
                sleep(millis(3)).await;
                if cluster.newest_leader(region) == Some(to) {
                    leaders += 1;
                    // Long enough for a few writes, and hence for a lease.
                    sleep(millis(20)).await;
                    break;
                }
            }
        }
        writer.abort();
        watch.stop();
        let with_lease = orders.lock().unwrap().iter().filter(|had| **had).count();
        assert_eq!(with_lease, 0, "MsgTimeoutNow was sent under a lease");
        assert!(leaders > TRANSFERS / 2, "only {leaders} transfers succeeded");
        assert!(watch.acknowledged.get() > 500, "too few writes: {}", watch.acknowledged.get());
        assert!(watch.reads.get() > 500, "too few reads: {}", watch.reads.get());
        assert_eq!(cluster.world.net.rivals(), Vec::<String>::new());
    });
}
