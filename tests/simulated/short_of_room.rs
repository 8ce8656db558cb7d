//! Followers' disks fill up: their Stores detect it, and leaders act on the reports.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, plan, sleep};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use troupe_actors::client::kv_service::CallOptions;
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::World;
use troupe_types::command::RawChange;
use troupe_types::raft_message::Room;
use troupe_types::request::{Consistency, RegionBody, RegionResult};
use troupe_types::{NodeId, RegionError, RegionId, StoreId, WriteCommand};

const DISK: u64 = 1 << 40;
pub(crate) const RESERVE_BYTES: u64 = 1 << 20;
/// Larger than the limit for an append message.
const VALUE_BYTES: usize = 60_000;

thread_local! {
    /// Free bytes per node. Nodes not listed have an empty disk.
    static FREE: RefCell<BTreeMap<NodeId, u64>> = const { RefCell::new(BTreeMap::new()) };
}

pub(crate) fn space_of(folder: &Path) -> Option<(u64, u64)> {
    let free = FREE.with_borrow(|free| {
        let of = |node: &&NodeId| folder.parent().unwrap().ends_with(format!("node-{node}"));
        free.keys().find(of).map_or(DISK, |node| free[node])
    });
    Some((DISK, free))
}

/// Sets the free space on `node`, then waits for its Store and the other nodes to notice.
pub(crate) async fn set_free(cluster: &Cluster, node: NodeId, bytes: u64, room: Room) {
    FREE.with_borrow_mut(|free| free.insert(node, bytes));
    let seen = || cluster.world.with_life(node, |life| life.store.space.room()) == Some(room);
    cluster.until("the Store to check its disk", 20 * SECOND, seen).await;
    sleep(SECOND).await;
}

fn put(value: u64) -> RawChange {
    RawChange::Put { value: format!("{value:0>VALUE_BYTES$}").into(), expires_at: None }
}

async fn write(
    cluster: &Cluster,
    (leader, region): (NodeId, RegionId),
    change: RawChange,
) -> RegionResult {
    let changes = vec![(World::key(KEY), change)];
    let body = RegionBody::Write(WriteCommand::RawWrite { changes });
    cluster.serve(leader, (region, body), 5 * SECOND).await
}

/// The leader's unit tests fake followers' free space, so they would pass even if no message
/// carried the measured value.
#[test]
fn leaders_respect_their_followers_free_space() {
    for seed in 1_551..=1_554 {
        let max_message_bytes = VALUE_BYTES as u64 / 2;
        let reserve_bytes = RESERVE_BYTES;
        let plan = Plan { max_message_bytes, space_of, reserve_bytes, ..plan(seed) };
        in_cluster(plan, |cluster| async move {
            let region = cluster.region_of(KEY).await;
            let leader = cluster.wait_for_leader(region).await;
            let [near, far] = cluster.others(leader)[..] else { panic!("three nodes") };
            let write = |change| write(&cluster, (leader, region), change);
            write(put(1)).await.unwrap();
            let far_has = |value| cluster.probe(far, region).applied(KEY) == value;
            cluster.until("the value to replicate", SECOND, || far_has(1)).await;
            cluster.cut_off(far);
            for value in 2..=9 {
                write(put(value)).await.unwrap();
            }

            set_free(&cluster, near, 0, Room::Exhausted).await;
            set_free(&cluster, far, 0, Room::Exhausted).await;
            let full = RegionError::DiskFull { store: StoreId(near.get()) };
            assert_eq!(write(put(10)).await, Err(full), "no majority has space");
            write(RawChange::Delete).await.expect("deletes are still accepted");
            cluster.world.net.heal();
            sleep(5 * SECOND).await;
            assert!(far_has(1), "the follower has no space to catch up");

            set_free(&cluster, far, RESERVE_BYTES / 2, Room::Short).await;
            cluster.until("the follower to reach the delete", 5 * SECOND, || far_has(0)).await;
            assert!(write(put(11)).await.is_err(), "there is no space for new values yet");
            set_free(&cluster, near, DISK, Room::Enough).await;
            write(put(12)).await.expect("a majority has space");
        });
        FREE.take();
    }
}

/// Regression: the read waited until its deadline for the local replica, which gets no values.
#[test]
fn a_follower_read_skips_a_replica_that_is_low_on_space() {
    let plan = Plan { space_of, reserve_bytes: RESERVE_BYTES, ..plan(1_555) };
    in_cluster(plan, |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let leader = cluster.wait_for_leader(region).await;
        let low = cluster.others(leader)[0];
        set_free(&cluster, low, RESERVE_BYTES / 2, Room::Short).await;
        sleep(5 * SECOND).await;
        for value in 1..=3 {
            write(&cluster, (leader, region), put(value)).await.unwrap();
        }
        let o = CallOptions { consistency: Consistency::Follower, ..cluster.options(low, SECOND) };
        let (row, by) = cluster.service(low).raw_get(World::key(KEY), &o).await.unwrap();
        assert!(row.unwrap().value.ends_with(b"3"));
        assert_ne!(by.store, StoreId(low.get()));
    });
    FREE.take();
}
