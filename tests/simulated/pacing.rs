//! Bulk writes wait for engines and for other clients, and nothing else does.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use crate::transactions::key;
use std::sync::atomic::Ordering::Relaxed;
use tokio::time::Instant;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Code, NodeId};

/// Returns how many writes of 50 ms begin within two seconds.
async fn turns(cluster: &Cluster, node: NodeId) -> Result<u32, Code> {
    let (began, service, mut count) = (Instant::now(), cluster.service(node), 0);
    while began.elapsed() < 2 * SECOND {
        let options = cluster.options(node, 20 * SECOND);
        let _turn = service.bulk_turn(&key(0), &options).await.map_err(|it| it.code)?;
        sleep(millis(50)).await;
        count += 1;
    }
    Ok(count)
}

#[test]
fn debt_on_a_majority_stops_bulk_writes_and_nothing_else() {
    in_cluster(plan(1), |cluster| async move {
        let (_, leader) = cluster.locate(&key(0)).await;
        let followers = cluster.others(leader);
        let set_debt =
            |node, debt| cluster.world.with_node(node, |it| it.disk.debt.store(debt, Relaxed));
        set_debt(followers[0], 99);
        assert!(turns(&cluster, leader).await.unwrap() >= 30);
        set_debt(followers[1], 74);
        assert!((5..=12).contains(&turns(&cluster, leader).await.unwrap()));
        set_debt(followers[1], 80);
        assert_eq!(turns(&cluster, leader).await, Err(Code::ServerBusy));
        let then = vec![TxnOp::Delete { key: key(0) }, TxnOp::Delete { key: key(1) }];
        cluster.once(leader, OneShot { then, ..OneShot::default() }, SECOND).await.unwrap();
        cluster.try_put(leader, (KEY, 1), SECOND).await.unwrap();
        set_debt(followers[1], 0);
        cluster.world.hold(followers[0], true);
        assert!(turns(&cluster, leader).await.unwrap() >= 25, "a silent follower");
        cluster.world.hold(followers[0], false);
    });
}

#[test]
fn the_clients_of_another_node_slow_bulk_writes() {
    in_cluster(plan(1), |cluster| async move {
        let busy = cluster.service(NodeId(2));
        // Returns the turns in the last two of thirty seconds.
        let beside = async |latency| {
            let clients = async {
                for _ in 0..310 {
                    (0..50).for_each(|_| busy.env().observer.reads.record(latency));
                    sleep(millis(100)).await;
                }
            };
            let load = async {
                for _ in 0..14 {
                    turns(&cluster, NodeId(1)).await.unwrap();
                }
                turns(&cluster, NodeId(1)).await.unwrap()
            };
            tokio::join!(load, clients).0
        };
        assert!(beside(millis(30)).await >= 30, "the clients are within their budget");
        // At a quarter of the time, a write begins every 200 ms.
        assert!((9..=11).contains(&beside(millis(60)).await));
        sleep(15 * SECOND).await;
        assert!(turns(&cluster, NodeId(1)).await.unwrap() >= 30);
    });
}
