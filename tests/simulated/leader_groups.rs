//! Real Stores sample real transactions, and PD gathers their leaders. `placement/groups.rs` tests the policy.
use crate::cluster::{Cluster, SECOND, in_cluster, millis, plan, sleep};
use crate::transactions::key;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use troupe_tests::sim::node::Plan;
use troupe_types::pd::schedule::sharing::CpuPressure;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest, Scheduler};
use troupe_types::pd::{OperatorRequest, PdReply, PdRequest};
use troupe_types::range_change::SplitCause;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{NodeId, SYSTEM_REGION};

const KEYS: u8 = 8;
const GATEWAY: NodeId = NodeId(2);

/// Returns the nodes that lead the accounts, or nothing while one has no leader.
fn leaders(cluster: &Cluster) -> BTreeSet<NodeId> {
    let leader = |number| cluster.newest_leader(cluster.world.shape_of(&key(number))?.id);
    (0..KEYS).map(leader).collect::<Option<_>>().unwrap_or_default()
}

async fn until_led_from(cluster: &Cluster, nodes: usize, within: Duration) {
    let what = format!("leaders on {nodes} nodes");
    cluster.until(&what, within, || leaders(cluster).len() == nodes).await;
}

/// Runs `act` while a client moves amounts between the accounts, and then checks their sum.
async fn with_transfers(cluster: &Cluster, act: impl Future<Output = ()>) {
    let is_over = Cell::new(false);
    let transfers = async {
        let pairs = (1..KEYS).flat_map(|gap| (0..KEYS).map(move |it| (it, (it + gap) % KEYS)));
        for (from, to) in pairs.cycle().take_while(|_| !is_over.get()) {
            let then =
                vec![TxnOp::Add { key: key(from), by: -1 }, TxnOp::Add { key: key(to), by: 1 }];
            let _ = cluster.once(GATEWAY, OneShot { then, ..OneShot::default() }, 5 * SECOND).await;
            sleep(millis(50)).await;
        }
    };
    futures::join!(transfers, async {
        act.await;
        is_over.set(true);
    });
    let (rows, _) = cluster.values(GATEWAY, &Vec::from_iter((0..KEYS).map(key)), None).await;
    assert_eq!(
        rows.into_iter()
            .map(|it| String::from_utf8_lossy(&it.unwrap().0).parse::<i64>().unwrap())
            .sum::<i64>(),
        0
    );
}

async fn assert_stays(cluster: &Cluster, seconds: u32) {
    let before = leaders(cluster);
    for _ in 0..seconds * 5 {
        sleep(millis(200)).await;
        assert!(leaders(cluster).is_subset(&before), "{before:?}, then {:?}", leaders(cluster));
    }
}

#[test]
fn leaders_gather_stay_through_a_split_and_a_failover_and_part_on_a_saturated_store() {
    in_cluster(Plan { balances: true, ..plan(8_901) }, |cluster| async move {
        let saturated = Arc::new(AtomicU64::new(0));
        for node in cluster.world.ids() {
            let saturated = saturated.clone();
            let gauge = Arc::new(move || {
                let own_percent =
                    if saturated.load(Ordering::Relaxed) == node.get() { 95 } else { 10 };
                CpuPressure { own_percent, ..CpuPressure::default() }
            });
            cluster.world.with_life(node, |life| life.store.split_check.set_pressure_gauge(gauge));
        }
        sleep(10 * SECOND).await;
        assert!(leaders(&cluster).len() > 1);
        with_transfers(&cluster, async {
            until_led_from(&cluster, 1, 30 * SECOND).await;
            let (region, home) = cluster.locate(&key(4)).await;
            let request = OperatorRequest::Split { keys: vec![key(4)], cause: SplitCause::Client };
            cluster
                .world
                .ask_pd(GATEWAY, PdRequest::AddOperator { region, request })
                .await
                .unwrap();
            assert_stays(&cluster, 25).await;
            assert!(cluster.is_boundary(&key(4)));

            let pd = cluster.wait_for_leader(SYSTEM_REGION).await;
            cluster.lead(SYSTEM_REGION, cluster.others(pd)[0]).await;
            assert_stays(&cluster, 15).await;

            saturated.store(home.get(), Ordering::Relaxed);
            until_led_from(&cluster, 2, 30 * SECOND).await;
        })
        .await;
    });
}

#[test]
fn the_scheduler_waits_until_the_last_node_is_upgraded() {
    let old = NodeId(1);
    in_cluster(Plan { balances: true, outdated: vec![old], ..plan(8_902) }, |cluster| async move {
        let scheduler = Scheduler::GroupLeaders;
        let ask =
            async |request: ScheduleRequest| cluster.world.ask_pd(GATEWAY, request.into()).await;
        let is_listed = async || match ask(ScheduleRequest::Schedulers).await {
            Some(PdReply::Schedule(ScheduleReply::Schedulers(all))) => {
                all.iter().any(|it| it.scheduler == scheduler)
            }
            other => panic!("unexpected {other:?}"),
        };
        with_transfers(&cluster, async {
            sleep(25 * SECOND).await;
            assert!(leaders(&cluster).len() > 1 && !is_listed().await);
            assert_eq!(
                ask(ScheduleRequest::SwitchScheduler { scheduler, is_on: false }).await,
                None
            );
            cluster.world.crash(old, 0);
            cluster.world.with_node(old, |node| node.is_outdated = false);
            cluster.world.start(old);
            sleep(15 * SECOND).await;
            until_led_from(&cluster, 1, 30 * SECOND).await;
            assert!(is_listed().await);
        })
        .await;
    });
}
