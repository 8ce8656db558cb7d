//! A leader answers once a majority has synced an entry, even if its own sync is late.
mod protocol;

use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use crate::recovery::outage::Outage;
use crate::transactions::{key, lock};
use futures::future::join_all;
use std::time::Duration;
use tokio::time::Instant;
use troupe_storage::raft_log::RaftLog;
use troupe_storage::region_state::read_apply_state;
use troupe_tests::sim::node::Plan;
use troupe_types::pd::PdRequest;
use troupe_types::request::Consistency;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{NodeId, RegionId, SYSTEM_REGION};

/// Shorter than any timeout that moves a leader.
const STALL: Duration = Duration::from_millis(600);
const READ: (Consistency, Duration) = (Consistency::Linearizable, Duration::from_secs(10));

fn hold_log(cluster: &Cluster, node: NodeId) {
    cluster.world.with_node(node, |node| node.holds.hold("log"));
}

fn release_log(cluster: &Cluster, node: NodeId) {
    cluster.world.with_node(node, |node| node.holds.release("log"));
}

async fn move_leader(cluster: &Cluster, region: RegionId, to: NodeId) {
    let from = cluster.wait_for_leader(region).await;
    if from != to {
        cluster.transfer(region, from, to).await.unwrap();
    }
    cluster.until("the transfer", 10 * SECOND, || cluster.holder(region) == Some(to)).await;
}

/// Repeats `request` for the length of the stall, and checks that none waits for its end.
async fn repeat(what: &str, request: impl AsyncFn(u64)) {
    let (began, mut count) = (Instant::now(), 0);
    while began.elapsed() < STALL {
        count += 1;
        let waited = tokio::time::timeout(STALL / 2, request(count)).await;
        assert!(waited.is_ok(), "{what} {count} waits for the leader's disk");
    }
}

#[test]
fn writes_transactions_and_pd_go_on_during_one_slow_sync_of_their_leader() {
    in_cluster(Plan { log_memory: 1 << 20, ..plan(8_501) }, |cluster| async move {
        let (slow, client) = (NodeId(1), NodeId(2));
        let mut regions = vec![SYSTEM_REGION, cluster.region_of(KEY).await];
        regions.extend([cluster.locate(&key(0)).await.0, cluster.locate(&key(1)).await.0]);
        for region in &regions {
            move_leader(&cluster, *region, slow).await;
        }
        let transact = async |_: u64| {
            let then = vec![TxnOp::Add { key: key(0), by: -1 }, TxnOp::Add { key: key(1), by: 1 }];
            cluster.once(client, OneShot { then, ..OneShot::default() }, SECOND).await.unwrap();
        };
        // So many ids exceed the bound that PD has stored.
        let allocate = async |_: u64| {
            let (service, count) = (cluster.service(client), 5_000);
            let deadline = service.env().now().after(SECOND);
            service.pd(PdRequest::AllocateIds { count }, deadline).await.unwrap();
        };
        sleep(2 * SECOND).await;
        tokio::join!(transact(0), allocate(0), cluster.put(client, KEY, 0));

        hold_log(&cluster, slow);
        let cluster = &cluster;
        // Every fourth key lies in the same Region.
        let writers = (0..8).map(|writer| {
            repeat("put", async move |value| {
                cluster.try_put(client, (KEY + 4 * writer, value), SECOND).await.unwrap();
                assert_eq!(cluster.get(client, KEY + 4 * writer, READ).await, Ok(value));
            })
        });
        tokio::join!(join_all(writers), repeat("transaction", transact), repeat("id", allocate));
        assert!(regions.iter().all(|region| cluster.holder(*region) == Some(slow)));
        release_log(cluster, slow);
    });
}

/// Lets the leader of `region` acknowledge the values 1 to 5 without syncing them.
async fn write_ahead_of_the_log(cluster: &Cluster, region: RegionId) -> NodeId {
    let leader = cluster.wait_for_leader(region).await;
    hold_log(cluster, leader);
    for value in 1..=5 {
        cluster.write_at(leader, region, (KEY, value)).await.unwrap();
    }
    leader
}

fn is_engine_ahead(cluster: &Cluster, node: NodeId, region: RegionId) -> bool {
    let disk = cluster.world.with_node(node, |node| node.disk.clone());
    let applied = read_apply_state(&*disk.engine, region).unwrap().unwrap().applied;
    applied > disk.log.state(region).unwrap().unwrap().last_index
}

#[test]
fn no_write_is_lost_in_a_power_cut_whether_or_not_the_engine_has_passed_the_log() {
    for (flushed, is_everywhere) in [(0, false), (0, true), (usize::MAX, false), (usize::MAX, true)]
    {
        in_cluster(plan(8_502), |cluster| async move {
            let (world, region) = (&cluster.world, cluster.region_of(KEY).await);
            let leader = write_ahead_of_the_log(&cluster, region).await;
            let victims = if is_everywhere { world.ids() } else { vec![leader] };
            victims.iter().for_each(|node| world.crash(*node, flushed));
            release_log(&cluster, leader);
            assert_eq!(is_engine_ahead(&cluster, leader, region), flushed > 0);
            sleep(millis(100)).await;
            victims.iter().for_each(|node| world.start(*node));
            assert_eq!(cluster.get(leader, KEY, READ).await, Ok(5));

            cluster.put(leader, KEY, 6).await;
            sleep(2 * SECOND).await;
            move_leader(&cluster, region, leader).await;
            cluster.put(leader, KEY, 7).await;
            let is_on_all = || cluster.probes(region).iter().all(|it| it.applied(KEY) == 7);
            cluster.until("every replica to have the write", 10 * SECOND, is_on_all).await;
        });
    }
}

#[test]
fn a_sole_survivor_keeps_the_writes_that_only_its_engine_has() {
    in_cluster(plan(8_503), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let leader = write_ahead_of_the_log(&cluster, region).await;
        cluster.world.with_node(leader, |node| node.disk.engine.crash_keeping(usize::MAX));
        let outage = Outage::strike(&cluster, &[leader]);
        release_log(&cluster, leader);
        assert!(is_engine_ahead(&cluster, leader, region));
        outage.recover(&outage.plan()).await;
        assert_eq!(cluster.get(leader, KEY, READ).await, Ok(5));
    });
}

#[test]
fn a_leader_with_a_hung_disk_hands_over_its_in_memory_locks_at_once() {
    in_cluster(plan(8_504), |cluster| async move {
        let (locked, start) = (key(0), cluster.timestamp().await);
        cluster.execute(&locked, lock(&locked, &locked, (start, start))).await.unwrap();
        let (region, hung) = cluster.locate(&locked).await;
        let next = cluster.others(hung)[0];
        hold_log(&cluster, hung);
        let began = Instant::now();
        move_leader(&cluster, region, next).await;
        assert!(began.elapsed() < STALL / 2, "the transfer took {:?}", began.elapsed());
        assert_eq!(cluster.locks().await, 1);
        release_log(&cluster, hung);
    });
}
