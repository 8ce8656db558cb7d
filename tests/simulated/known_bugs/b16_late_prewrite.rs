//! B16: a prewrite that arrives after its rollback (tikv#921, tikv#7364).
//!
//! A delayed prewrite can arrive after its transaction was rolled back. If no rollback record
//! remains, it locks the key forever. Worse, the coordinator may treat the lock as success and commit
//! half of the transaction. Pruning must therefore keep any rollback record such a request could hit.
//!
//! In the first test, a reader rolls back an expired transaction before its other half arrives. The
//! second redelivers every transaction command, some twice, up to six seconds later.
use crate::cluster::{SECOND, in_cluster, plan, sleep};
use crate::transactions::{key, prewrite, under_load};
use troupe_tests::sim::net::CallVerdict;
use troupe_types::NodeId;
use troupe_types::request::RegionBody;
use troupe_types::txn::{Prewrite, TxnCommand};

#[test]
fn b16_a_prewrite_after_the_rollback_leaves_no_lock() {
    in_cluster(plan(1_216), |cluster| async move {
        let keys = [key(0), key(1)];
        for secondaries in [None, Some(vec![key(1)])] {
            let start_ts = cluster.timestamp().await;
            let first =
                Prewrite { async_commit: secondaries.clone(), ..prewrite(&keys, 0, start_ts) };
            let second = Prewrite {
                async_commit: secondaries.map(|_| Vec::new()),
                ..prewrite(&keys, 1, start_ts)
            };
            cluster.prewritten(&keys[0], first.clone()).await;
            sleep(SECOND).await;
            // The lock has expired, so the reader rolls the transaction back.
            let (rows, _) = cluster.values(NodeId(2), &keys, None).await;
            assert_eq!(rows, [None, None]);
            sleep(SECOND).await;
            for (key, late) in [(&keys[0], first), (&keys[1], second)] {
                let answer = cluster.execute(key, TxnCommand::Prewrite(late.clone())).await;
                let is_primary = *key == late.primary;
                let may_lock = late.async_commit.is_none() && !is_primary;
                assert!(answer.is_err() || may_lock, "{answer:?} to {late:?}");
            }
            // In two-phase commit a secondary may still get locked, but its primary voids the lock.
            let (rows, _) = cluster.values(NodeId(3), &keys, None).await;
            assert_eq!(rows, [None, None]);
            sleep(SECOND).await;
            assert_eq!(cluster.locks().await, 0);
        }
    });
}

/// Regression (the later seeds): duplicates of prewrites whose lock wait had failed committed
/// transactions that their clients believed had failed.
#[test]
fn b16_duplicate_commands_are_harmless() {
    for seed in [1_616, 1_700, 1_703, 1_710] {
        let mut turn = 0_u64;
        let verdict = under_load(seed, None, |cluster| async move {
            cluster.world.net.judge_calls(move |request| match &request.body {
                RegionBody::Txn(_) | RegionBody::HintedTxn(..) => {
                    turn += 1;
                    CallVerdict::Repeat(vec![turn * 7 % 50, turn * 811 % 6_000])
                }
                _ => CallVerdict::Deliver,
            });
            sleep(20 * SECOND).await;
        });
        assert!(verdict.lists.counted > 50, "{}", verdict.lists.counted);
    }
}
