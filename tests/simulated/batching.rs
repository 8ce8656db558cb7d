//! Writes that share entries, commands and messages.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use crate::transactions::{key, prewrite};
use futures::future::{join, join_all};
use troupe_tests::sim::node::Plan;
use troupe_types::command::RawChange;
use troupe_types::key::raw_key;
use troupe_types::txn::TxnCommand;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Key, NodeId};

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

/// Returns how many messages the actors of these `kinds` have handled on all nodes.
fn handled(cluster: &Cluster, kinds: &[&str]) -> u64 {
    let totals =
        cluster.world.up().into_iter().flat_map(|it| cluster.service(it).env().registry.totals());
    totals.filter(|(kind, _)| kinds.contains(kind)).map(|(_, it)| it.handled).sum()
}

/// The simulated network has no link actors. They gather too, and would add a few messages to each wave.
#[test]
fn a_put_among_many_regions_takes_few_messages() {
    const REGIONS: u8 = 40;
    const WAVES: u64 = 20;
    let plan = Plan {
        regions: REGIONS.into(),
        sleep_after: 3600 * SECOND,
        log_memory: 8 << 20,
        ..plan(4_102)
    };
    in_cluster(plan, |cluster| async move {
        let put = async |number: u8| {
            let key = raw_key(0, &[u8::try_from(u32::from(number) * 256 / 40 + 3).unwrap()]);
            let change = RawChange::Put { value: "v".into(), expires_at: None };
            let (service, options) =
                (cluster.service(NodeId(1)), cluster.options(NodeId(1), 5 * SECOND));
            assert_eq!(service.raw_write(vec![(key, change)], &options).await.written, 1);
        };
        // Fills the gateway's cache.
        join_all((0..REGIONS).map(put)).await;
        sleep(5 * SECOND).await;
        let count = || handled(&cluster, &["region_peer", "log_writer", "apply"]);
        let (before, ()) = (count(), sleep(millis(300 * WAVES)).await);
        let (idle, before) = (count() - before, count());
        for _ in 0..WAVES {
            join(join_all((0..REGIONS).map(put)), sleep(millis(300))).await;
        }
        // The Regions of the other space get half of the ticks.
        let (messages, puts) = (count() - before - idle / 2, WAVES * u64::from(REGIONS));
        assert!((6 * puts..14 * puts).contains(&messages), "{messages} messages for {puts} puts");
    });
}

#[test]
fn concurrent_transactions_share_the_commands_of_their_second_phase() {
    in_cluster(plan(4_103), |cluster| async move {
        let transact = async |number: u8| {
            let put = |region| TxnOp::Put {
                key: key_in(region, number),
                value: "v".into(),
                ttl_ms: None,
            };
            let request = OneShot { then: vec![put(0), put(3)], ..OneShot::default() };
            cluster.once(NodeId(1), request, 5 * SECOND).await.unwrap();
        };
        transact(0).await;
        sleep(SECOND).await;
        let before = handled(&cluster, &["txn_scheduler"]);
        join_all((1..=32).map(transact)).await;
        sleep(millis(200)).await;
        // Each command is submitted and reported, so separate commits would take eight.
        let messages = handled(&cluster, &["txn_scheduler"]) - before;
        assert!((4 * 32..6 * 32).contains(&messages), "{messages} messages");
        assert_eq!(cluster.locks().await, 0);
    });
}
