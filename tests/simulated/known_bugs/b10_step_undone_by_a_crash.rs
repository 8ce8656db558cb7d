//! B10 with splits and merges: the log is ahead of the engine (tikv#12618, tikv#12470).
//!
//! A step changes rows in the engine, which a crash may undo, while the logs keep everything. A child
//! then has a log but no row, and must not start afresh: it has voted and acknowledged entries. A
//! source is back although it was absorbed, and its target needs its log to absorb it again.
//!
//! The tests crash nodes before their engines flush a step, and restart one without its peers or with
//! a blocked apply thread.
use crate::cluster::{SECOND, in_cluster, millis, plan, sleep};
use crate::ranges::{LEFT, RIGHT, boundary};
use troupe_storage::engine::KvEngine;
use troupe_storage::raft_log::RaftLog;
use troupe_tests::sim::checkers::ranges::Step;
use troupe_types::NodeId;
use troupe_types::request::Consistency;

const READ: (Consistency, std::time::Duration) = (Consistency::Leader, SECOND.saturating_mul(10));

#[test]
fn a_child_whose_split_was_undone_keeps_its_log_and_vote() {
    for alone in (1..=3).map(NodeId) {
        in_cluster(plan(1_320), |cluster| async move {
            let world = &cluster.world;
            // The thread that flushes the engine.
            world.ids().into_iter().for_each(|id| world.with_node(id, |n| n.holds.hold("chores")));
            let (_, child) = cluster.split(&boundary()).await;
            cluster.put(alone, RIGHT, 1).await;
            let has_applied =
                || cluster.holds(alone, child) && cluster.probe(alone, child).applied(RIGHT) == 1;
            cluster.until("the write to arrive", SECOND, has_applied).await;
            let log = world.with_node(alone, |node| node.disk.log.clone());
            for id in world.ids() {
                world.crash(id, 0);
                world.with_node(id, |node| node.holds.release("chores"));
            }
            let before = log.state(child).unwrap().expect("the child has a log");
            assert!(!cluster.holds(alone, child), "the crash must undo the split");

            world.start(alone);
            cluster
                .until("the split without a leader", SECOND, || cluster.holds(alone, child))
                .await;
            let runs = || world.claims().iter().any(|claim| claim.region == child);
            cluster.until("the child to start", SECOND, runs).await;
            assert_eq!(cluster.status(alone, child).await.last_index, before.last_index);
            let after = log.state(child).unwrap().unwrap().hard_state;
            let (term, vote) = (before.hard_state.term, before.hard_state.vote);
            // A former leader campaigns at once, and so votes for itself again.
            let has_led = before.pledge.is_some_and(|it| it.leader == cluster.peer(alone, child));
            assert_eq!((after.term, after.vote), (term + u64::from(has_led), vote));
            cluster.others(alone).into_iter().for_each(|node| world.start(node));
            cluster.converge().await;
            assert_eq!(cluster.get(alone, RIGHT, READ).await.unwrap(), 1);
        });
    }
}

#[test]
pub fn a_message_for_a_child_waits_until_its_split_is_applied_again() {
    in_cluster(plan(1_322), |cluster| async move {
        let (world, slow) = (&cluster.world, NodeId(3));
        world.with_node(slow, |node| node.holds.hold("chores"));
        let (_, child) = cluster.split(&boundary()).await;
        // A follower persists a commit index along with later entries.
        for value in 1..=5 {
            cluster.put(NodeId(1), RIGHT, value).await;
            sleep(millis(20)).await;
        }
        world.ids().into_iter().for_each(|node| world.crash(node, 0));
        assert!(!cluster.holds(slow, child), "the crash must undo the split");
        let holds = world.with_node(slow, |node| node.holds.clone());
        holds.release_all();
        holds.hold("apply");
        world.ids().into_iter().for_each(|node| world.start(node));
        cluster.wait_for_leader(child).await;
        sleep(SECOND).await;
        holds.release_all();
        let is_back = || cluster.holds(slow, child);
        cluster.until("a replica to survive its undone split", 5 * SECOND, is_back).await;
        cluster.converge().await;
        assert_eq!(cluster.probe(slow, child).applied(RIGHT), 5);
    });
}

#[test]
fn a_source_keeps_its_log_until_its_merge_is_durable() {
    in_cluster(plan(1_321), |cluster| async move {
        let world = &cluster.world;
        let (_, source) = cluster.split(&boundary()).await;
        cluster.converge().await;
        for id in world.ids() {
            world.with_node(id, |node| node.disk.engine.make_durable().unwrap());
            world.with_node(id, |node| node.holds.hold("chores"));
        }
        cluster.put(NodeId(1), RIGHT, 1).await;
        cluster.reach(Step::Absorb).await;
        let is_absorbed = || world.ids().into_iter().all(|id| !cluster.holds(id, source));
        cluster.until("all Stores to absorb the source", SECOND, is_absorbed).await;
        // Anything that the merge sent to the log writer is durable before this write is.
        cluster.put(NodeId(1), LEFT, 1).await;
        for id in world.ids() {
            world.crash(id, 0);
            world.with_node(id, |node| node.holds.release("chores"));
            assert!(cluster.holds(id, source), "the crash must undo the merge on node {id}");
            assert!(cluster.last_index(id, source).is_some(), "node {id} lost the source's log");
        }
        world.ids().into_iter().for_each(|node| world.start(node));
        cluster.converge().await;
        assert!(!cluster.is_boundary(&boundary()));
        assert_eq!(cluster.get(NodeId(1), RIGHT, READ).await.unwrap(), 1);
    });
}
