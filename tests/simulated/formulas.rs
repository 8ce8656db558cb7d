//! Transfers whose sums and conditions the leaders evaluate.
use crate::cluster::{Cluster, SECOND, in_cluster, plan, sleep};
use crate::transactions::{key, under_load};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use troupe_tests::sim::net::CallVerdict;
use troupe_types::request::RegionBody;
use troupe_types::txn::TxnCommand;
use troupe_types::txn::session::{
    Comparison, Condition, OneShot, TxnCompare, TxnMode, TxnOp, TxnOpResult,
};
use troupe_types::version::Feature;
use troupe_types::{NodeId, ReadCommand};

fn has_formulas(body: &RegionBody) -> bool {
    let (RegionBody::Txn(command) | RegionBody::HintedTxn(command, _)) = body else { return false };
    matches!(&**command, TxnCommand::Prewrite(prewrite) if prewrite.has_formulas())
}

async fn wait_for_formulas(cluster: &Cluster) {
    let allows = |node| cluster.service(node).cluster_version().allows(Feature::Formulas);
    let is_ready = || cluster.world.up().into_iter().all(allows);
    cluster.until("the cluster version", 30 * SECOND, is_ready).await;
}

/// Moves 1 from key 0 to key 1, and returns the new balances unless key 0 is empty.
async fn transfer(cluster: &Cluster, node: NodeId) -> Vec<String> {
    let request = OneShot {
        conditions: vec![TxnCompare { key: key(0), condition: Condition::Int(Comparison::Ge, 1) }],
        then: vec![TxnOp::Add { key: key(0), by: -1 }, TxnOp::Add { key: key(1), by: 1 }],
        ..OneShot::default()
    };
    let done = cluster.once(node, request, 20 * SECOND).await.unwrap();
    let balance = |result: &TxnOpResult| match result {
        TxnOpResult::Value(Some(row)) => String::from_utf8_lossy(&row.value).into_owned(),
        other => panic!("{other:?}"),
    };
    // Let copies arrive, and the cleanup finish.
    sleep(2 * SECOND).await;
    done.results.iter().map(balance).collect()
}

#[test]
fn a_transfer_reads_nothing_and_adds_once() {
    in_cluster(plan(7_301), |cluster| async move {
        wait_for_formulas(&cluster).await;
        let leaders = [cluster.locate(&key(0)).await.1, cluster.locate(&key(1)).await.1];
        // Only calls to other nodes can be seen.
        let node = cluster.world.up().into_iter().find(|it| !leaders.contains(it)).unwrap();
        let then = vec![TxnOp::Add { key: key(0), by: 3 }, TxnOp::Add { key: key(1), by: 0 }];
        cluster.once(node, OneShot { then, ..OneShot::default() }, 20 * SECOND).await.unwrap();
        sleep(2 * SECOND).await;

        let cases = [
            (CallVerdict::Deliver, 2..=2, &["2", "1"][..]),
            // After a lost reply, the coordinator may ask followers too.
            (CallVerdict::LoseAnswer, 4..=8, &["1", "2"][..]),
            (CallVerdict::Repeat(vec![1, 500]), 2..=2, &["0", "3"][..]),
            (CallVerdict::Repeat(vec![1, 500]), 2..=2, &[][..]),
        ];
        for (verdict, prewrites, balances) in cases {
            let calls = Arc::new(Mutex::new(Vec::new()));
            let seen = calls.clone();
            cluster.world.net.judge_calls(move |request| {
                let mut seen = seen.lock().unwrap();
                match &request.body {
                    RegionBody::Read { command: ReadCommand::TxnGet { keys, .. }, .. }
                        if keys.contains(&key(0)) || keys.contains(&key(1)) =>
                    {
                        seen.push("read");
                    }
                    body if has_formulas(body) => {
                        seen.push("prewrite");
                        if seen.len() <= 2 {
                            return verdict.clone();
                        }
                    }
                    _ => {}
                }
                CallVerdict::Deliver
            });
            assert_eq!(transfer(&cluster, node).await, balances);
            let calls = calls.lock().unwrap().clone();
            assert!(prewrites.contains(&calls.len()) && !calls.contains(&"read"), "{calls:?}");
        }
        let (rows, _) = cluster.values(node, &[key(0), key(1)], None).await;
        let balances: Vec<_> = rows.into_iter().flatten().map(|(value, _)| value).collect();
        assert_eq!(balances, ["0", "3"]);
        assert_eq!(cluster.locks().await, 0);
    });
}

#[test]
fn the_bank_keeps_its_money_when_formulas_are_lost_or_repeated() {
    let counted = Arc::new(AtomicUsize::new(0));
    under_load(7_302, Some(TxnMode::Optimistic), |cluster| async move {
        let enough = counted.clone();
        cluster.world.net.judge_calls(move |request| {
            if !has_formulas(&request.body) {
                return CallVerdict::Deliver;
            }
            match counted.fetch_add(1, Ordering::Relaxed) % 3 {
                0 => CallVerdict::LoseAnswer,
                1 => CallVerdict::Repeat(vec![5, 300]),
                _ => CallVerdict::Deliver,
            }
        });
        let is_enough = || enough.load(Ordering::Relaxed) >= 20;
        cluster.until("transfers with formulas", 120 * SECOND, is_enough).await;
    });
}
