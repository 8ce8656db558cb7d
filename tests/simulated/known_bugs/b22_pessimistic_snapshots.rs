//! B22: a pessimistic transaction sees half of another's commit (anomalies that Jepsen's 2019
//! list-append test found in TiDB 2.1 and 3.0).
//!
//! Retrying a transaction without its client's knowledge, or reading its keys at different
//! timestamps, causes lost updates and read skew.
//!
//! The test runs list-append with one-shot and interactive pessimistic transactions while leaders
//! change and commands are dropped, delayed and duplicated. The history must contain no cycle.
use crate::cluster::{SECOND, sleep};
use crate::transactions::{key, under_load};
use troupe_tests::sim::net::NetConditions;
use troupe_types::NodeId;
use troupe_types::txn::session::TxnMode;

#[test]
fn b22_no_cycle_among_pessimistic_transactions() {
    let mut counted = 0;
    for seed in [1_722, 1_723, 1_724] {
        let verdict = under_load(seed, Some(TxnMode::Pessimistic), |cluster| async move {
            let weather =
                NetConditions { lost: 30, doubled: 60, late: 60, stray: 100, delay_ms: (0, 20) };
            cluster.world.net.set_conditions(weather);
            for round in 0..8 {
                sleep(2 * SECOND).await;
                let (region, leader) = cluster.locate(&key(round % 4)).await;
                let to = NodeId(leader.get() % 3 + 1);
                // A rejected transfer is harmless.
                let _ = cluster.transfer(region, leader, to).await;
            }
            cluster.world.net.set_conditions(NetConditions::CALM);
        });
        counted += verdict.lists.counted;
    }
    assert!(counted > 150, "{counted} transactions were compared");
}
