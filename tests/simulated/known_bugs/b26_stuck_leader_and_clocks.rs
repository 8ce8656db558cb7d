//! B26: a leader stuck in a sync, and wall-clock jumps (etcd#15247, tikv#11937, tikv#13082).
//!
//! *Stuck leader.* A leader whose disk hangs keeps sending heartbeats from memory, so no follower
//! campaigns and no write completes. Lease reads stay correct, but the Region is unavailable for
//! writes. In Troupe, a leader that is the only replica to trail its log for an election timeout
//! gives up its lease and then transfers leadership.
//!
//! *Clocks.* If PD's clock jumps back an hour, PD must neither repeat a timestamp nor stall for an
//! hour. Compare-and-swap judges expiry by the time recorded in the entry, so that replicas agree
//! even if their clocks are an hour apart or one replays its log much later.
use crate::cluster::{Cluster, KEY, SECOND, count_up, in_cluster, millis, plan, sleep};
use std::collections::BTreeSet;
use troupe_tests::sim::world::World;
use troupe_types::command::{RawChange, RawExpectation, SMALL_VALUE};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{NodeId, SYSTEM_REGION, Timestamp, UnixMillis};

const HOUR_MS: i64 = 3_600_000;

#[test]
fn a_leader_stuck_in_a_sync_transfers_leadership_and_serves_no_stale_read() {
    for seed in 2_601..=2_604 {
        in_cluster(plan(seed), |cluster| async move {
            let region = cluster.region_of(KEY).await;
            let watch = cluster.watch(region, KEY);
            let writer =
                actix_rt::spawn(count_up(cluster.clone(), watch.clone(), region, millis(5)));
            sleep(SECOND).await;
            let stuck = cluster.wait_for_leader(region).await;
            let holds = cluster.world.with_node(stuck, |node| node.holds.clone());
            holds.hold("log");
            let next = cluster.wait_for_other_leader(region, stuck).await;
            assert_ne!(next, stuck);
            let before = watch.acknowledged.get();
            // The last write sent to the stuck leader times out after five seconds.
            let goes_on = || watch.acknowledged.get() > before + 20;
            cluster.until("writes to resume", 10 * SECOND, goes_on).await;
            assert!(!cluster.probe(stuck, region).has_lease());
            holds.release("log");
            sleep(SECOND).await;
            writer.abort();
            let has_converged = || {
                let replicas = &cluster.world.replicas()[&region];
                replicas.len() == 3 && replicas.iter().all(|one| one.data == replicas[0].data)
            };
            cluster.until("the stuck replica to catch up", 10 * SECOND, has_converged).await;
            watch.stop();
            assert!(watch.reads.get() > 1_000, "only {} lease reads", watch.reads.get());
        });
    }
}

/// Stalls that are shorter than an election timeout, and too rare to be a sickness, move nothing.
#[test]
fn a_short_stall_moves_no_leader() {
    in_cluster(plan(2_611), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let leader = cluster.wait_for_leader(region).await;
        let holds = cluster.world.with_node(leader, |node| node.holds.clone());
        for value in 1..=5 {
            holds.hold("log");
            let writing = {
                let cluster = cluster.clone();
                actix_rt::spawn(async move { cluster.write_at(leader, region, (KEY, value)).await })
            };
            sleep(millis(700)).await;
            holds.release("log");
            assert!(writing.await.unwrap().is_ok());
            sleep(6 * SECOND).await;
        }
        assert_eq!(cluster.newest_leader(region), Some(leader));
    });
}

/// Requests timestamps, retrying until it succeeds.
async fn draw(cluster: &Cluster, node: NodeId) -> Timestamp {
    let service = cluster.service(node);
    for _ in 0..40 {
        let deadline = service.env().now().after(SECOND);
        match service.pd(PdRequest::Timestamps { count: 3 }, deadline).await {
            Ok(PdReply::Timestamps { last, .. }) => return last,
            Ok(other) => panic!("unexpected reply from PD: {other:?}"),
            Err(_) => sleep(millis(100)).await,
        }
    }
    panic!("no timestamps through node {node}");
}

#[test]
fn timestamps_grow_and_keep_coming_when_pds_clock_steps_back_an_hour() {
    for seed in 2_621..=2_624 {
        in_cluster(plan(seed), |cluster| async move {
            let mut last = draw(&cluster, NodeId(1)).await;
            let mut drawn = 0;
            for round in 0_u64..6 {
                let pd = cluster.wait_for_leader(SYSTEM_REGION).await;
                match round % 3 {
                    0 => {
                        // PD ignores a single clock.
                        let before = cluster.unix(pd).get();
                        for node in cluster.world.ids() {
                            cluster.world.with_node(node, |node| node.clock.step_unix(-HOUR_MS));
                        }
                        let is_back = || cluster.unix(pd).get() + 60_000 < before;
                        cluster.until("PD's time to go back", 30 * SECOND, is_back).await;
                    }
                    1 => {
                        let next = cluster.others(pd)[0];
                        cluster.world.with_node(next, |node| node.clock.step_unix(-HOUR_MS));
                        let _ = cluster.transfer(SYSTEM_REGION, pd, next).await;
                    }
                    _ => {
                        cluster.world.crash(pd, 0);
                        sleep(SECOND).await;
                        cluster.world.start(pd);
                    }
                }
                for _ in 0..10 {
                    let node = NodeId(drawn % 3 + 1);
                    let now = draw(&cluster, node).await;
                    assert!(now > last, "seed {seed}, round {round}: {now:?} <= {last:?}");
                    last = now;
                    drawn += 1;
                    sleep(millis(20)).await;
                }
            }
        });
    }
}

/// Inserts a row if absent, with a five-second TTL by the clock of `node`. Returns the old value.
async fn swap(cluster: &Cluster, node: NodeId, value: u64) -> Option<bytes::Bytes> {
    let (service, gate) = cluster.world.door(node).expect("the node is up");
    for _ in 0..40 {
        let expires_at = Some(UnixMillis(cluster.unix(node).get() + 5_000));
        let change = RawChange::Put { value: value.to_string().into(), expires_at };
        let options = cluster.options(node, 2 * SECOND);
        let expect = RawExpectation::Absent;
        let swapped = service.raw_cas(World::key(KEY), expect, change, SMALL_VALUE, &options);
        match gate.gated(swapped).await {
            Ok((_, found, _)) => return found.value(),
            Err(_) => sleep(millis(100)).await,
        }
    }
    panic!("compare-and-swap through node {node} never succeeded");
}

#[test]
fn replicas_whose_clocks_are_an_hour_apart_agree_on_what_has_expired() {
    in_cluster(plan(2_631), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        for (node, ms) in [(1, -HOUR_MS), (2, 0), (3, HOUR_MS)] {
            cluster.world.with_node(NodeId(node), |node| node.clock.step_unix(ms));
        }
        assert_eq!(swap(&cluster, NodeId(2), 1).await, None);
        let seen = swap(&cluster, NodeId(2), 2).await;
        assert_eq!(seen.as_deref(), Some(&b"1"[..]), "the row has not expired yet");
        let seen = swap(&cluster, NodeId(3), 3).await;
        assert_eq!(seen.as_deref(), Some(&b"1"[..]), "node 3's clock does not count");
        sleep(6 * SECOND).await;
        assert_eq!(swap(&cluster, NodeId(1), 3).await, None, "nor does node 1's");
        sleep(6 * SECOND).await;
        // Each node loses its unflushed data and replays its log, an hour later by its clock.
        for node in cluster.world.ids() {
            cluster.world.crash(node, 0);
            cluster.world.with_node(node, |node| node.clock.step_unix(HOUR_MS));
        }
        for node in cluster.world.ids() {
            cluster.world.start(node);
        }
        cluster.wait_for_leader(region).await;
        let has_converged = || {
            let replicas = &cluster.world.replicas()[&region];
            replicas.len() == 3 && replicas.iter().all(|one| one.data == replicas[0].data)
        };
        cluster.until("the replicas to converge", 10 * SECOND, has_converged).await;
        // The row is on every replica, or on none if it has expired by PD's clock.
        let probes = cluster.probes(region);
        let rows = || probes.iter().map(|probe| probe.applied(KEY)).collect::<BTreeSet<_>>();
        cluster.until("the same row everywhere", 10 * SECOND, || rows().len() == 1).await;
        assert!(rows().is_subset(&BTreeSet::from([0, 3])), "{:?}", rows());
    });
}

/// Regression: expired rows were hidden from readers but stayed on disk forever.
#[test]
fn rows_that_have_expired_are_deleted_from_every_disk() {
    in_cluster(plan(2_641), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let leader = cluster.wait_for_leader(region).await;
        let (service, gate) = cluster.world.door(leader).expect("the node is up");
        let write = async |numbers: std::ops::Range<u32>, lives_for: Option<u64>| {
            // Every fourth key lies in the same Region.
            let keys = numbers.map(|number| World::key(KEY + 4 * number));
            let expires_at = lives_for.map(|ms| UnixMillis(cluster.unix(leader).get() + ms));
            let change = RawChange::Put { value: "1".into(), expires_at };
            let changes = keys.map(|key| (key, change.clone())).collect();
            let options = cluster.options(leader, 5 * SECOND);
            let outcome = gate.gated(service.raw_write(changes, &options)).await;
            assert!(outcome.failed.is_empty(), "{:?}", outcome.failed.first());
        };
        write(0..600, Some(5_000)).await;
        write(600..610, None).await;
        // Overwrite some rows before they expire and some after.
        write(0..10, None).await;
        sleep(30 * SECOND).await;
        write(10..20, Some(3_600_000)).await;
        let probes = cluster.probes(region);
        let rows = |probe: &crate::cluster::Probe| {
            (0..610).filter(|number| probe.applied(KEY + 4 * number) == 1).collect::<Vec<u32>>()
        };
        assert!(
            probes.iter().all(|probe| rows(probe).len() == 610),
            "expired rows are kept for a while"
        );
        let expected: Vec<u32> = (0..20).chain(600..610).collect();
        let are_gone = || probes.iter().all(|probe| rows(probe) == expected);
        cluster.until("the rows to be deleted", 300 * SECOND, are_gone).await;
        sleep(300 * SECOND).await;
        assert!(are_gone());
    });
}
