//! B20: a retried prewrite chooses a second commit timestamp (tikv#10600, tikv#12369).
//!
//! A one-phase or async commit takes effect with its prewrite. If the reply is lost, another client
//! may resolve and commit the transaction before the retry. The retry must return the same
//! timestamp and change nothing.
//!
//! The first test drops the replies to each transaction's first prewrites while readers resolve the
//! locks they hit. The second resends a prewrite after a reader has committed the transaction.
use crate::cluster::{SECOND, in_cluster, plan, sleep};
use crate::transactions::{key, prewrite, under_load};
use std::collections::BTreeMap;
use troupe_tests::sim::net::CallVerdict;
use troupe_types::request::RegionBody;
use troupe_types::txn::{Prewrite, TxnCommand};
use troupe_types::{NodeId, Timestamp};

#[test]
fn b20_lost_prewrite_replies_are_harmless() {
    let verdict = under_load(1_620, None, |cluster| async move {
        let mut seen: BTreeMap<Timestamp, u32> = BTreeMap::new();
        cluster.world.net.judge_calls(move |request| match &request.body {
            RegionBody::Txn(command) if matches!(**command, TxnCommand::Prewrite(_)) => {
                let times = seen.entry(command.start_ts().unwrap_or_default()).or_default();
                *times += 1;
                if *times < 3 { CallVerdict::LoseAnswer } else { CallVerdict::Deliver }
            }
            _ => CallVerdict::Deliver,
        });
        sleep(20 * SECOND).await;
    });
    assert!(verdict.lists.counted > 50, "{}", verdict.lists.counted);
}

#[test]
fn b20_a_retried_prewrite_returns_the_original_commit_timestamp() {
    in_cluster(plan(1_220), |cluster| async move {
        let keys = [key(0), key(1)];
        let start_ts = cluster.timestamp().await;
        let first = Prewrite { async_commit: Some(vec![key(1)]), ..prewrite(&keys, 0, start_ts) };
        let second = Prewrite { async_commit: Some(Vec::new()), ..prewrite(&keys, 1, start_ts) };
        let (one, _) = cluster.prewritten(&keys[0], first.clone()).await;
        let (two, _) = cluster.prewritten(&keys[1], second.clone()).await;
        let commit_ts = one.max(two);
        sleep(SECOND).await;
        // To readers, the transaction's client appears to be dead.
        let (rows, _) = cluster.values(NodeId(3), &keys, None).await;
        let commits: Vec<Timestamp> = rows.into_iter().flatten().map(|(_, at)| at).collect();
        assert_eq!(commits, [commit_ts, commit_ts]);
        for (key, command) in [(&keys[0], first), (&keys[1], second)] {
            let (again, _) = cluster.prewritten(key, command).await;
            assert_eq!(again, commit_ts, "a retry returns the original commit timestamp");
        }
        assert_eq!(cluster.locks().await, 0);
    });
}
