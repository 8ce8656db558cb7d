//! B6: a read that is admitted before a split and served after it (tikv PR#1682, tikv#14699).
//!
//! A replica that has not applied a split still believes that it owns the child's keys. The child
//! elects a leader elsewhere and takes writes that the parent's log never shows, so neither the
//! parent's lease nor its read index proves that its copy of those keys is current.
//!
//! The tests block one node's apply thread, split, and overwrite a key at the child. Reads at that
//! node, with every consistency level, must fail or return the new value.
use super::cluster::{Cluster, SECOND, in_cluster, millis, plan, sleep};
use super::ranges::{RIGHT, boundary, next};
use troupe_types::request::Consistency;
use troupe_types::{NodeId, Region, RegionError, SYSTEM_REGION};

/// Splits while the apply thread of `slow` hangs, and changes the child's key from 1 to 2. Returns
/// the parent as `slow` still sees it.
async fn split_behind(cluster: &Cluster, (leader, slow): (NodeId, NodeId)) -> Region {
    let parent = cluster.shape(&boundary());
    cluster.lead(parent.id, leader).await;
    cluster.lead(SYSTEM_REGION, next(slow)).await;
    cluster.put(slow, RIGHT, 1).await;
    let has_applied = || cluster.probe(slow, parent.id).applied(RIGHT) == 1;
    cluster.until("the first value", SECOND, has_applied).await;
    let split = cluster.split_command(&boundary()).await;
    cluster.world.with_node(slow, |node| node.holds.hold("apply"));
    cluster.world.order(&parent, split);
    cluster.until("the split", 5 * SECOND, || cluster.is_boundary(&boundary())).await;
    let child = cluster.shape(&boundary()).id;
    let written = cluster.write_at(cluster.wait_for_leader(child).await, child, (RIGHT, 2)).await;
    assert!(written.is_ok(), "{written:?}");
    assert!(has_applied() && !cluster.holds(slow, child), "the node must lag behind the split");
    parent
}

#[test]
fn a_leader_that_lags_behind_its_split_serves_no_key_of_the_child() {
    in_cluster(plan(1_306), |cluster| async move {
        let leader = NodeId(1);
        let parent = split_behind(&cluster, (leader, leader)).await;
        assert_eq!(cluster.probe(leader, parent.id).lease_read(RIGHT), None);
        let reads = [Consistency::Leader, Consistency::Linearizable]
            .map(|level| actix_rt::spawn(cluster.read_as(leader, &parent, (RIGHT, level))));
        sleep(millis(200)).await;
        cluster.world.with_node(leader, |node| node.holds.release("apply"));
        for read in reads {
            let read = read.await.unwrap();
            assert!(matches!(read, Err(RegionError::EpochNotMatch { .. })), "{read:?}");
        }
        cluster.converge().await;
    });
}

#[test]
fn a_follower_that_lags_behind_a_split_serves_no_key_of_the_child() {
    in_cluster(plan(1_307), |cluster| async move {
        let slow = NodeId(2);
        split_behind(&cluster, (NodeId(1), slow)).await;
        let read = cluster.get(slow, RIGHT, (Consistency::Follower, 5 * SECOND));
        let release = async {
            sleep(millis(100)).await;
            cluster.world.with_node(slow, |node| node.holds.release("apply"));
        };
        assert_eq!(tokio::join!(biased; read, release).0.unwrap(), 2);
        cluster.converge().await;
    });
}
