//! B17: a pessimistic lock request that arrives after the commit (tidb#43540, tikv#14551).
//!
//! A duplicated or delayed lock request can arrive after its transaction has committed and released
//! its locks. If it locks the key again, nothing releases that lock, and a repeated prewrite that
//! finds it assumes the key was locked all along.
//!
//! The test runs only pessimistic transactions and redelivers each lock request between 100 ms and
//! several seconds later, while leaders change. No lock may remain and no list may be corrupted.
use crate::cluster::{SECOND, in_cluster, plan, sleep};
use crate::transactions::{key, lock, prewrite, put, under_load};
use troupe_tests::sim::net::CallVerdict;
use troupe_types::request::RegionBody;
use troupe_types::txn::session::TxnMode;
use troupe_types::txn::{PessimisticAction, Prewrite, TxnCommand, TxnReply};
use troupe_types::{NodeId, Timestamp};

#[test]
fn b17_a_lock_request_after_the_commit_leaves_no_lock() {
    in_cluster(plan(1_217), |cluster| async move {
        let keys = [key(0), key(1)];
        let start_ts = cluster.timestamp().await;
        let requests: Vec<TxnCommand> =
            keys.iter().map(|key| lock(key, &keys[0], (start_ts, start_ts))).collect();
        for (key, request) in keys.iter().zip(&requests) {
            let answer = cluster.execute(key, request.clone()).await;
            assert!(matches!(answer, Ok(TxnReply::Locked(_))), "{answer:?}");
        }
        for place in 0..2 {
            let mut change = put(&keys[place], "new");
            change.pessimistic = PessimisticAction::Check;
            let command = Prewrite {
                mutations: vec![change],
                for_update_ts: start_ts,
                lock_ttl_ms: 10_000,
                ..prewrite(&keys, place, start_ts)
            };
            cluster.prewritten(&keys[place], command).await;
        }
        let commit_ts = cluster.timestamp().await;
        for key in &keys {
            let commit = TxnCommand::Commit { keys: vec![key.clone()], start_ts, commit_ts };
            assert_eq!(cluster.execute(key, commit).await, Ok(TxnReply::Done));
        }
        for (key, request) in keys.iter().zip(requests) {
            // Whatever the reply, the key must stay unlocked.
            let _ = cluster.execute(key, request).await;
        }
        assert_eq!(cluster.locks().await, 0);
        let (rows, _) = cluster.values(NodeId(2), &keys, None).await;
        let commits: Vec<Timestamp> = rows.into_iter().flatten().map(|(_, at)| at).collect();
        assert_eq!(commits, [commit_ts, commit_ts]);
    });
}

#[test]
fn b17_duplicate_lock_requests_are_harmless() {
    let mut turn = 0_u64;
    let verdict = under_load(1_717, Some(TxnMode::Pessimistic), |cluster| async move {
        cluster.world.net.judge_calls(move |request| match &request.body {
            RegionBody::Txn(command) if matches!(**command, TxnCommand::PessimisticLock(_)) => {
                turn += 1;
                CallVerdict::Repeat(vec![100 + turn * 977 % 8_000])
            }
            _ => CallVerdict::Deliver,
        });
        for _ in 0..10 {
            sleep(2 * SECOND).await;
            let (region, leader) = cluster.locate(&key(0)).await;
            let to = NodeId(leader.get() % 3 + 1);
            // A rejected transfer is harmless.
            let _ = cluster.transfer(region, leader, to).await;
        }
    });
    assert!(verdict.lists.counted > 30, "{}", verdict.lists.counted);
}
