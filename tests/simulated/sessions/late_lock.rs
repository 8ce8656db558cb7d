//! A duplicate lock request arrives after the lock was lost and another transaction wrote the key.
use super::talk::{k, options, pessimistic, plan, put, text};
use crate::cluster::{SECOND, in_cluster, millis, sleep};
use troupe_tests::sim::net::CallVerdict;
use troupe_types::NodeId;
use troupe_types::request::RegionBody;
use troupe_types::txn::TxnCommand;
use troupe_types::txn::session::{OneShot, TxnOp};

#[test]
fn a_late_copy_of_a_lock_request_loses_no_update() {
    in_cluster(plan(77), |cluster| async move {
        let key = "zz";
        let once = |text: &str| OneShot { then: vec![put(key, text)], ..OneShot::default() };
        let service = cluster.service(NodeId(1));
        service.txn_once(once("old"), &options(&service, 10 * SECOND)).await.unwrap();
        let old_leader = cluster.leader_of(&k(key)).await;
        let others = cluster.others(old_leader);
        let (gateway, third) = (others[0], others[1]);
        let region = cluster.world.shape_of(&k(key)).unwrap().id;
        let wanted = k(key);
        let mut copies = 0;
        cluster.world.net.judge_calls(move |request| match &request.body {
            RegionBody::Txn(command) => match &**command {
                TxnCommand::PessimisticLock(lock)
                    if copies == 0 && lock.keys.iter().any(|(key, _)| *key == wanted) =>
                {
                    copies += 1;
                    CallVerdict::Repeat(vec![12_000])
                }
                _ => CallVerdict::Deliver,
            },
            _ => CallVerdict::Deliver,
        });
        let id = cluster.begin_for(gateway, pessimistic(), 60_000).await;
        let read = TxnOp::Get { key: k(key), for_update: true, keys_only: false };
        let rows = cluster.ops(gateway, id, vec![read]).await.unwrap();
        assert_eq!(text(&rows[0]).as_deref(), Some("old"));
        let asked = tokio::time::Instant::now();
        // Partition the leader briefly. It held the lock only in memory, so the lock is lost.
        cluster.cut_off(old_leader);
        cluster.wait_for_other_leader(region, old_leader).await;
        let service = cluster.service(third);
        service.txn_once(once("acknowledged"), &options(&service, 8 * SECOND)).await.unwrap();
        cluster.world.net.heal();
        sleep(SECOND).await;
        for _ in 0..50 {
            let holder = cluster.holder(region);
            if holder == Some(old_leader) {
                break;
            }
            if let Some(holder) = holder {
                let _ = cluster.transfer(region, holder, old_leader).await;
            }
            sleep(millis(200)).await;
        }
        assert!(asked.elapsed() < 12 * SECOND);
        tokio::time::sleep_until(asked + 13 * SECOND).await;
        // The transaction may be rejected at either step.
        let _ = cluster.ops(gateway, id, vec![put(key, "old, changed")]).await;
        let _ = cluster.commit(gateway, id).await;
        let now = cluster.value(gateway, key).await;
        assert_eq!(now.as_deref(), Some("acknowledged"), "an acknowledged update was lost");
    });
}
