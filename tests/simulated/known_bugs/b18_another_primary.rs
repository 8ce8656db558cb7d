//! B18: a lock is resolved through a key that is no longer the primary (tidb#42937).
//!
//! A client locks a primary key, releases it, and continues with a new primary. A lock from the
//! first attempt arrives late or is left behind. A transaction that hits this lock checks the old
//! primary, finds nothing, and rolls the owner back even though it commits through its new primary.
//!
//! The test leaves such a lock behind, lets a writer hit it, and then commits through the new
//! primary. The whole transaction must be visible.
use crate::cluster::{SECOND, in_cluster, plan, sleep};
use crate::transactions::{key, lock, prewrite, put};
use troupe_tests::sim::plan::Plan;
use troupe_types::txn::session::{OneShot, TxnMode, TxnOp, TxnSettings};
use troupe_types::txn::{HeartBeat, PessimisticAction, Prewrite, TxnCommand, TxnReply};
use troupe_types::{NodeId, Timestamp};

#[test]
fn b18_the_old_primary_decides_nothing() {
    // The transaction has no coordinator to hold back the safe point.
    in_cluster(Plan { gc_life_time: 60 * SECOND, ..plan(1_218) }, |cluster| async move {
        let (old, new, other, left) = (key(0), key(1), key(2), key(3));
        let start_ts = cluster.timestamp().await;
        let is_locked = |answer| matches!(answer, Ok(TxnReply::Locked(_)));
        for key in [&old, &left] {
            let request = lock(key, &old, (start_ts, start_ts));
            assert!(is_locked(cluster.execute(key, request).await));
        }
        // The first attempt crashes here. The second releases the old primary.
        let give_up = TxnCommand::PessimisticRollback {
            keys: vec![old.clone()],
            start_ts,
            for_update_ts: start_ts,
        };
        assert_eq!(cluster.execute(&old, give_up).await, Ok(TxnReply::Done));
        let for_update_ts = cluster.timestamp().await;
        for key in [&new, &old, &other] {
            let request = lock(key, &new, (start_ts, for_update_ts));
            assert!(is_locked(cluster.execute(key, request).await));
        }
        let beat = HeartBeat {
            primary: new.clone(),
            start_ts,
            ttl_ms: 60_000,
            readers_wait_until: Timestamp::ZERO,
        };
        assert!(cluster.execute(&new, TxnCommand::HeartBeat(beat)).await.is_ok());
        sleep(5 * SECOND).await;
        // A writer hits the leftover lock and finds that the primary has changed.
        let op = TxnOp::Put { key: left.clone(), value: "other".into(), ttl_ms: None };
        let settings = TxnSettings {
            mode: TxnMode::Pessimistic,
            lock_wait_ms: Some(2_000),
            ..TxnSettings::default()
        };
        let request = OneShot { then: vec![op], settings, ..OneShot::default() };
        let wrote = cluster.once(NodeId(2), request, 10 * SECOND).await;
        assert!(wrote.is_ok(), "nothing holds that key: {wrote:?}");
        let keys = [new.clone(), old.clone(), other.clone()];
        for place in 0..keys.len() {
            let mut change = put(&keys[place], "new");
            change.pessimistic = PessimisticAction::Check;
            let command = Prewrite {
                mutations: vec![change],
                for_update_ts,
                lock_ttl_ms: 60_000,
                ..prewrite(&keys, place, start_ts)
            };
            cluster.prewritten(&keys[place], command).await;
        }
        let commit_ts = cluster.timestamp().await;
        let commit = TxnCommand::Commit { keys: vec![new.clone()], start_ts, commit_ts };
        assert_eq!(cluster.execute(&new, commit).await, Ok(TxnReply::Done));
        let (rows, _) = cluster.values(NodeId(3), &keys, None).await;
        assert!(
            rows.iter().all(|row| row.as_ref().is_some_and(|(_, at)| *at == commit_ts)),
            "{rows:?}"
        );
    });
}
