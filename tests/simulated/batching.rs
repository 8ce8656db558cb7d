//! Writes that wait in order to share an entry of their Region.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use crate::transactions::{key, prewrite};
use troupe_types::Key;
use troupe_types::txn::TxnCommand;
use troupe_types::txn::session::{OneShot, TxnOp};

/// Regression: if no message arrived, the writes waited until the next tick.
#[test]
fn writes_do_not_wait_long_for_an_entry_that_is_lost() {
    // At least one of these falls between two ticks.
    for offset in [0, 50] {
        in_cluster(plan(4_100), |cluster| async move {
            let region = cluster.region_of(KEY).await;
            let leader = cluster.wait_for_leader(region).await;
            cluster.put(leader, KEY, 1).await;
            sleep(millis(offset)).await;
            let before = cluster.status(leader, region).await.last_index.get();
            cluster.cut_off(leader);
            for value in 2..5 {
                let cluster = cluster.clone();
                actix_rt::spawn(
                    async move { cluster.write_at(leader, region, (KEY, value)).await },
                );
                sleep(millis(2)).await;
            }
            let entries = async || cluster.status(leader, region).await.last_index.get() - before;
            assert_eq!(entries().await, 2);
            sleep(millis(25)).await;
            assert_eq!(entries().await, 3);
        });
    }
}

const TRANSACTIONS: u8 = 10;

/// Returns a key in the same Region as `key(region)`.
fn key_in(region: u8, number: u8) -> Key {
    [&key(region)[..], &[number]].concat().into()
}

/// Prewrites two transactions in the Region of `key(0)` as concurrent clients would: the older one last.
async fn prewrite_out_of_order(cluster: &Cluster) {
    let (older, newer) = (cluster.timestamp().await, cluster.timestamp().await);
    for (number, start_ts) in [(100, newer), (101, older)] {
        let key = key_in(0, number);
        cluster.prewritten(&key, prewrite(std::slice::from_ref(&key), 0, start_ts)).await;
        let rollback = TxnCommand::Rollback { keys: vec![key.clone()], start_ts };
        cluster.execute(&key, rollback).await.unwrap();
    }
}

/// Runs transactions over two Regions, one after another. Returns how many entries they took in the first.
async fn entries_of_transactions(cluster: &Cluster, first: u8) -> u64 {
    let (region, leader) = cluster.locate(&key(0)).await;
    let (gateway, before) = (cluster.others(leader)[0], cluster.status(leader, region).await);
    for number in first..first + TRANSACTIONS {
        let put =
            |region| TxnOp::Put { key: key_in(region, number), value: "v".into(), ttl_ms: None };
        let request = OneShot { then: vec![put(0), put(3)], ..OneShot::default() };
        cluster.once(gateway, request, 5 * SECOND).await.unwrap();
        // Otherwise the commit could share the next prewrite's entry by chance.
        sleep(millis(5)).await;
    }
    sleep(millis(200)).await;
    assert_eq!(cluster.locks().await, 0);
    cluster.status(leader, region).await.last_index.get() - before.last_index.get()
}

#[test]
fn background_commits_share_the_next_entry_unless_their_client_is_alone() {
    in_cluster(plan(4_101), |cluster| async move {
        // Fills the gateway's caches.
        entries_of_transactions(&cluster, 0).await;
        sleep(2 * SECOND).await;
        let alone = entries_of_transactions(&cluster, 20).await;
        prewrite_out_of_order(&cluster).await;
        let shared = entries_of_transactions(&cluster, 40).await;
        let count = u64::from(TRANSACTIONS);
        assert!(alone >= 2 * count - 2 && shared <= count + 3, "{alone} and {shared} entries");
    });
}
