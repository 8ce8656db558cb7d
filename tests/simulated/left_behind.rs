//! A replica needs entries that its leader has truncated, but is quarantined or has no space for a
//! snapshot, so it would lag forever. These tests check in a simulated cluster that PD replaces it.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, plan, sleep};
use crate::ranges::{RIGHT, boundary, next};
use std::time::Duration;
use troupe_actors::runtime::env::FaultPoint;
use troupe_storage::engine::KvEngine;
use troupe_storage::region_state::read_replica_state;
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::World;
use troupe_types::command::RawChange;
use troupe_types::pd::schedule::{ScheduleRequest, Scheduler};
use troupe_types::pd::{OperatorRequest, PdRequest};
use troupe_types::{NodeId, Peer, RegionId, StoreId};

/// Writes a 200-byte value for each of `numbers`, all in one Region.
async fn fill(cluster: &Cluster, node: NodeId, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let put = RawChange::Put { value: vec![b'v'; 200].into(), expires_at: None };
        let changes = vec![(World::key(KEY + 4 * number), put)];
        let options = cluster.options(node, 5 * SECOND);
        let (service, gate) = cluster.world.door(node).unwrap();
        let outcome = gate.gated(service.raw_write(changes, &options)).await;
        assert!(outcome.failed.is_empty(), "{:?}", outcome.failed);
    }
}

/// Leaves a replica needing a snapshot, with space for only three quarters of it.
async fn leave_behind(cluster: &Cluster) -> (RegionId, Peer) {
    let world = &cluster.world;
    let region = cluster.region_of(KEY).await;
    let leader = cluster.wait_for_leader(region).await;
    fill(cluster, leader, 0..100).await;
    let shape = world.shapes().remove(&region).unwrap();
    let old = *shape.peers.iter().find(|peer| peer.store != StoreId(leader.get())).unwrap();
    let node = NodeId(old.store.get());
    world.with_node(node, |node| node.set_room(Some(0)));
    // Let PD learn the Region's size, and the leader that the disk is full.
    sleep(10 * SECOND).await;
    cluster.cut_off(node);
    fill(cluster, leader, 100..130).await;
    let is_behind = || world.left_behind().is_some_and(|all| all.contains(&(region, old.store)));
    cluster.until("the log to be truncated", 20 * SECOND, is_behind).await;
    let range = shape.range.data_range();
    let bytes = world.with_node(leader, |node| node.disk.engine.approximate_bytes(&range));
    world.with_node(node, |node| node.set_room(Some(bytes / 4 * 3)));
    world.net.heal();
    (region, old)
}

/// Waits until `old` has been replaced, and returns the Stores that then hold the Region.
async fn until_replaced(cluster: &Cluster, region: RegionId, old: Peer) -> Vec<StoreId> {
    let world = &cluster.world;
    let is_replaced = || {
        let shape = world.shapes().remove(&region);
        shape.is_some_and(|shape| shape.peer(old.id).is_none()) && world.is_placed()
    };
    cluster.until("another replica", 120 * SECOND, is_replaced).await;
    world.shapes()[&region].peers.iter().map(|peer| peer.store).collect()
}

#[test]
fn a_replica_without_room_moves_to_a_store_that_has_it() {
    let plan = Plan { nodes: 4, has_full_disks: true, ..plan(1_501) };
    in_cluster(plan, |cluster| async move {
        let (region, old) = leave_behind(&cluster).await;
        let stores = until_replaced(&cluster, region, old).await;
        assert!(!stores.contains(&old.store), "{stores:?}");
    });
}

/// With three nodes, no other Store can take the replica.
#[test]
fn a_replica_without_space_is_rebuilt_in_place() {
    in_cluster(Plan { has_full_disks: true, ..plan(1_502) }, |cluster| async move {
        let (region, old) = leave_behind(&cluster).await;
        let stores = until_replaced(&cluster, region, old).await;
        assert!(stores.contains(&old.store), "{stores:?}");
    });
}

/// Regression: PD waited for the child's new replica, which waited for the parent's keys to be removed.
#[test]
fn a_quarantined_parent_is_rebuilt_while_a_replica_of_its_child_is_arriving() {
    // The panics are planted at a tick, and a replica that sleeps gets none.
    let plan = Plan { has_full_disks: true, sleep_after: Duration::MAX, ..plan(1_503) };
    in_cluster(plan, |cluster| async move {
        let (world, node, store) = (&cluster.world, NodeId(3), StoreId(3));
        let ask = async |request: PdRequest| {
            let is_accepted = || async { world.ask_pd(NodeId(1), request.clone()).await.is_some() };
            world.until("PD to accept", 60 * SECOND, is_accepted).await;
        };
        let repair = |is_on| {
            ask(ScheduleRequest::SwitchScheduler { scheduler: Scheduler::MissingReplicas, is_on }
                .into())
        };
        repair(false).await;
        let parent = cluster.region_of(KEY).await;
        let old = cluster.peer(node, parent);
        world.with_node(node, |node| node.planted.plan(FaultPoint::PeerTick, parent, 4));
        let is_out = || world.with_node(node, |node| node.planted.left() == 0);
        cluster.until("the quarantine", 30 * SECOND, is_out).await;
        let (_, region) = cluster.split(&World::key(RIGHT)).await;
        for value in 0..600 {
            cluster.put(NodeId(1), KEY, value).await;
        }
        for request in [OperatorRequest::RemovePeer { store }, OperatorRequest::AddPeer { store }] {
            ask(PdRequest::AddOperator { region, request }).await;
        }
        repair(true).await;
        until_replaced(&cluster, parent, old).await;
        cluster.converge().await;
    });
}

/// A crash undoes a split, and the parent halts before it can repeat it. Returns the node, the child,
/// which sleeps, and its lost replica.
async fn lose_child(cluster: &Cluster, has_led: bool) -> (NodeId, RegionId, Peer) {
    let world = &cluster.world;
    let leader = cluster.wait_for_leader(cluster.region_of(KEY).await).await;
    let node = if has_led { leader } else { next(leader) };
    // The thread that flushes the engine, and passes reports on to PD.
    world.with_node(node, |node| node.holds.hold("chores"));
    let (parent, child) = cluster.split(&boundary()).await;
    cluster.put(leader, RIGHT, 1).await;
    sleep(SECOND).await;
    assert_eq!(cluster.probe(node, child).applied(RIGHT), 1);
    assert_eq!(cluster.wait_for_leader(child).await, leader);
    assert!(cluster.probes(child).iter().all(|it| it.view.is_asleep()));
    assert_eq!(cluster.region_of(RIGHT).await, if has_led { parent } else { child });
    let old = cluster.peer(node, child);
    world.crash(node, 0);
    assert!(!cluster.holds(node, child), "the crash must undo the split");
    world.with_node(node, |node| {
        node.holds.release_all();
        node.planted.plan(FaultPoint::Apply, parent, 2);
    });
    world.start(node);
    (node, child, old)
}

#[test]
fn a_child_that_gets_no_requests_replaces_a_lost_replica() {
    for has_led in [false, true] {
        let plan = Plan { has_full_disks: true, check_interval: 3600 * SECOND, ..plan(1_504) };
        in_cluster(plan, |cluster| async move {
            let (node, child, old) = lose_child(&cluster, has_led).await;
            until_replaced(&cluster, child, old).await;
            cluster.converge().await;
            assert_eq!(cluster.probe(node, child).applied(RIGHT), 1);
        });
    }
}

/// The child has acknowledged entries, so it must come back with a new id, although no other Store is free.
#[test]
fn a_child_that_is_lost_to_an_undone_split_is_rebuilt_in_place() {
    for (has_led, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        in_cluster(Plan { has_full_disks: true, ..plan(1_504) }, |cluster| async move {
            let world = &cluster.world;
            let (node, child, old) = lose_child(&cluster, has_led).await;
            cluster.put(next(node), RIGHT, 2).await;

            let row = || world.with_node(node, |it| read_replica_state(&*it.disk.engine, child));
            let has_ended = || row().unwrap().is_some_and(|row| row.has_ended(old.id));
            cluster.until("the child's tombstone", 120 * SECOND, has_ended).await;
            if restarts {
                sleep(5 * SECOND).await;
                world.crash(node, 0);
                world.start(node);
            }
            assert!(until_replaced(&cluster, child, old).await.contains(&old.store));
            cluster.converge().await;
            assert_eq!(cluster.probe(node, child).applied(RIGHT), 2);
            let halted = || world.with_life(node, |life| life.store.stats.load().halted);
            cluster.until("the Store to be healthy", 5 * SECOND, || halted() == Some(0)).await;
        });
    }
}
