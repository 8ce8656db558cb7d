//! B11 with splits and merges: a step arrives while a snapshot is being applied (tikv PR#1287).
//!
//! A split that is applied before the snapshot ahead of it hands stale data to the child, and the
//! snapshot then overwrites the child's keys. A snapshot that skips a split or merge must leave
//! exactly the keys of its own range.
//!
//! The test lets a lagging replica accept a snapshot while its apply thread is blocked, splits before
//! or after that, and crashes the node in half of the runs. B9 covers snapshots that skip a merge.
use crate::cluster::{SECOND, in_cluster, plan};
use crate::ranges::{LEFT, RIGHT, boundary};
use troupe_types::NodeId;

fn catch_up(is_split_skipped: bool, crashes: bool) {
    in_cluster(plan(1_330), |cluster| async move {
        let (world, here, slow) = (&cluster.world, NodeId(1), NodeId(3));
        let parent = cluster.shape(&boundary()).id;
        cluster.lead(parent, here).await;
        cluster.put(here, RIGHT, 1).await;
        cluster.cut_off(slow);
        if is_split_skipped {
            cluster.split(&boundary()).await;
        }
        cluster.outrun(slow, LEFT).await;
        let first = cluster.status(cluster.wait_for_leader(parent).await, parent).await.first_index;
        world.with_node(slow, |node| node.holds.hold("apply"));
        world.net.heal();
        let has_accepted = || async { cluster.status(slow, parent).await.last_index >= first };
        world.until("the snapshot to be accepted", 10 * SECOND, has_accepted).await;

        let (_, child) = cluster.split(&boundary()).await;
        cluster.put(here, LEFT, 2).await;
        cluster.put(here, RIGHT, 2).await;
        assert_eq!(cluster.last_index(slow, child), None, "the child started before its parent");
        if crashes {
            world.crash(slow, 0);
            world.start(slow);
        }
        world.with_node(slow, |node| node.holds.release("apply"));
        cluster.converge().await;
        let probe = cluster.probe(slow, child);
        assert_eq!((probe.applied(LEFT), probe.applied(RIGHT)), (2, 2));
    });
}

#[test]
fn a_split_waits_for_the_snapshot_ahead_of_it() {
    catch_up(false, false);
    catch_up(false, true);
}

#[test]
fn a_child_waits_for_the_snapshot_that_shrinks_its_parent() {
    catch_up(true, false);
    catch_up(true, true);
}
