//! B6: a read that is admitted before a split and served after it (tikv PR#1682, tikv#14699).
//!
//! A replica that has not applied a split still believes that it owns the child's keys. The child
//! elects a leader elsewhere and takes writes that the parent's log never shows, so neither the
//! parent's lease nor its read index proves that its copy of those keys is current.
//!
//! The tests block one node's apply thread, split, and overwrite a key at the child. Reads at that
//! node, with every consistency level, must fail or return the new value. If that node becomes the
//! parent's leader, a write that it accepts lands behind the split, and must have no effect.
use crate::cluster::{Cluster, SECOND, in_cluster, millis, plan, sleep};
use crate::ranges::{LEFT, RIGHT, boundary, next};
use troupe_tests::sim::world::World;
use troupe_types::request::{AdminCommand, Consistency};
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
pub fn a_follower_that_lags_behind_a_split_serves_no_key_of_the_child() {
    in_cluster(plan(1_307), |cluster| async move {
        let slow = NodeId(2);
        split_behind(&cluster, (NodeId(1), slow)).await;
        let read = cluster.get(slow, RIGHT, (Consistency::Follower, 5 * SECOND));
        let release = async {
            sleep(millis(100)).await;
            cluster.world.with_node(slow, |node| node.holds.release("apply"));
        };
        let value = tokio::join!(biased; read, release).0.unwrap();
        assert_eq!(value, 2, "a read with the parent's route is not linearizable");
        cluster.converge().await;
    });
}

#[test]
pub fn a_write_that_lands_behind_a_split_has_no_effect() {
    in_cluster(plan(1_305), |cluster| async move {
        let (old, slow) = (NodeId(1), NodeId(2));
        let parent = split_behind(&cluster, (old, slow)).await.id;
        cluster.wait_for_leader(parent).await;
        let transfer = AdminCommand::TransferLeader { to: cluster.peer(slow, parent) };
        cluster.world.order(&cluster.shape(&World::key(LEFT)), transfer);
        assert_eq!(cluster.wait_for_other_leader(parent, old).await, slow);
        // The new leader's own first entry must not count as the write.
        sleep(millis(50)).await;
        let logged = cluster.last_index(old, parent);
        let release = async {
            sleep(millis(200)).await;
            assert!(cluster.last_index(old, parent) > logged, "the write must be in the log");
            cluster.world.with_node(slow, |node| node.holds.release("apply"));
        };
        let (written, ()) =
            tokio::join!(biased; cluster.write_at(slow, parent, (LEFT, 1)), release);
        let is_rejected = matches!(written, Err(RegionError::EpochNotMatch { .. }));
        assert!(is_rejected, "entries with an old epoch took effect: {written:?}");
        cluster.converge().await;
        assert_eq!(cluster.probe(old, parent).applied(LEFT), 0);
    });
}
