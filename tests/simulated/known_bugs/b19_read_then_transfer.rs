//! B19: after a leader change, an async commit lands below an earlier read (tikv#8468, tikv#8508).
//!
//! A leader tracks the largest timestamp it has served a read at, so that commits which choose their
//! own timestamp stay above it. A new leader does not know this value. If it accepts a prewrite
//! before querying the oracle, a snapshot that was already read can change.
//!
//! The test reads at the old leader, transfers leadership, and immediately prewrites a transaction
//! that began before the read. It repeats this with one-phase and async commits.
use crate::cluster::{SECOND, in_cluster, millis, plan, sleep};
use crate::transactions::{key, prewrite};
use troupe_types::NodeId;
use troupe_types::txn::Prewrite;

#[test]
fn b19_no_commit_below_what_was_read_before_the_transfer() {
    in_cluster(plan(1_219), |cluster| async move {
        let keys = [key(2)];
        for round in 0..20 {
            let start_ts = cluster.timestamp().await;
            let (before, read_ts) = cluster.values(NodeId(1), &keys, None).await;
            let (region, leader) = cluster.locate(&keys[0]).await;
            let to = NodeId(leader.get() % 3 + 1);
            let _ = cluster.transfer(region, leader, to).await;
            cluster
                .until("the other leader", 10 * SECOND, || cluster.holder(region) == Some(to))
                .await;
            let command = Prewrite {
                async_commit: Some(Vec::new()),
                try_one_pc: round % 2 == 0,
                ..prewrite(&keys, 0, start_ts)
            };
            let (min_commit_ts, one_pc) = cluster.prewritten(&keys[0], command).await;
            let commit_ts = min_commit_ts.max(one_pc);
            assert!(commit_ts > read_ts, "round {round}: {commit_ts} is not above {read_ts}");
            sleep(millis(200)).await;
            let (again, _) = cluster.values(to, &keys, Some(read_ts)).await;
            assert_eq!(again, before, "round {round}: the snapshot changed");
            let (now, _) = cluster.values(to, &keys, None).await;
            assert_eq!(now[0].as_ref().map(|(_, at)| *at), Some(commit_ts), "round {round}");
        }
    });
}
