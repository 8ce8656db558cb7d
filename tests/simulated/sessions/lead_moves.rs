//! Leader transfers while transactions are open.
use super::talk::{k, pessimistic, plan, put};
use crate::cluster::{Cluster, SECOND, in_cluster, sleep};
use troupe_types::txn::session::{SessionPhase, TxnOp, TxnSettings};
use troupe_types::{Code, NodeId};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);

/// Transfers leadership of `key`'s Region to another node.
async fn move_lead(cluster: &Cluster, key: &str) {
    let region = cluster.world.shape_of(&k(key)).expect("the key has a Region").id;
    let from = cluster.wait_for_leader(region).await;
    let to = NodeId(from.get() % 3 + 1);
    cluster.transfer(region, from, to).await.expect("the transfer is accepted");
    cluster.until("the new leader", 10 * SECOND, || cluster.holder(region) == Some(to)).await;
}

/// A leader holds pessimistic locks in memory. They must carry over to the next leader; otherwise
/// another transaction could change the keys and the commit would be rejected.
#[test]
fn locks_outlive_a_change_of_leader() {
    in_cluster(plan(3_020), |cluster| async move {
        for round in 0..5 {
            let id = cluster.begin(N1, pessimistic()).await;
            cluster.ops(N1, id, vec![put("a", "mine"), put("z", "mine")]).await.unwrap();
            for key in ["a", "z"] {
                move_lead(&cluster, key).await;
                let settings = TxnSettings { lock_wait_ms: Some(0), ..pessimistic() };
                let other = cluster.begin(N2, settings).await;
                let lock = vec![TxnOp::Lock { keys: vec![k(key)], wait_ms: None }];
                let refused = cluster.ops(N2, other, lock).await;
                assert_eq!(refused, Err(Code::LockWaitTimeout), "round {round}, key {key}");
                cluster.rollback(N2, other).await.unwrap();
            }
            sleep(5 * SECOND).await;
            let ended = cluster.commit(N1, id).await;
            assert!(matches!(ended, Ok(SessionPhase::Committed { .. })), "{ended:?}");
        }
    });
}
