//! Interactive transactions on a node with several actor threads.
use super::talk::{plan, put};
use crate::cluster::{SECOND, in_cluster, millis, sleep};
use std::collections::BTreeSet;
use troupe_tests::sim::node::Plan;
use troupe_types::txn::session::{SessionReply, SessionRequest, TxnSettings};
use troupe_types::{Code, NodeId};

const SHARDS: usize = 3;
/// The simulator's `limits.txn-open`.
const LIMIT: usize = 64;

#[test]
fn shards_share_the_limit_the_list_and_eviction() {
    in_cluster(Plan { apply_threads: SHARDS, ..plan(1) }, |cluster| async move {
        let (node, settings, idle_ms) = (NodeId(1), TxnSettings::default(), 300_000);
        let mut ids = Vec::new();
        for _ in 0..LIMIT {
            ids.push(cluster.begin_for(node, settings, idle_ms).await);
            sleep(millis(1)).await;
        }
        let used: BTreeSet<_> = ids.iter().map(|id| id.shard()).collect();
        assert_eq!(used.len(), SHARDS);
        let listed = cluster.session(node, SessionRequest::List).await.unwrap();
        assert!(matches!(&listed, SessionReply::Open(all) if all.len() == LIMIT), "{listed:?}");
        for _ in 0..SHARDS {
            let begin = SessionRequest::Begin { settings, idle_ms };
            assert_eq!(cluster.state_after(node, begin).await.err(), Some(Code::ServerBusy));
        }

        for id in ids.split_off(LIMIT - SHARDS) {
            cluster.ops(node, id, vec![put("a", "1")]).await.unwrap();
            cluster.rollback(node, id).await.unwrap();
            cluster.begin_for(node, settings, idle_ms).await;
        }

        sleep(31 * SECOND).await;
        for idlest in &ids[..SHARDS] {
            cluster.begin_for(node, settings, idle_ms).await;
            let late = cluster.ops(node, *idlest, Vec::new()).await;
            assert_eq!(late.err(), Some(Code::TxnExpired));
        }
        cluster.commit(node, ids[SHARDS]).await.unwrap();
    });
}
