//! Tests automatic placement when disks are full.
use super::operators::{Group, cluster, views};
use super::placement::{begin_move, data, send_heartbeats, settle, settle_after};
use super::*;
use std::collections::BTreeSet;
use troupe_types::PeerRole;
use troupe_types::key::raw_key;
use troupe_types::pd::OperatorRequest;
use troupe_types::pd::schedule::{ScheduleReply, StoreHealth};

pub(super) fn full_disk() -> StoreStats {
    StoreStats { capacity_bytes: 1 << 40, available_bytes: 1 << 20, ..StoreStats::default() }
}

/// A new PD leader does not yet know how full the disks are.
#[test]
fn a_store_gets_no_replica_until_it_reports_its_disk_space() {
    let mut pd = cluster(4);
    let mut group = data(10, &[1, 2], 1);
    group.report(&mut pd);
    assert!(views(&mut pd).is_empty());
    send_heartbeats(&mut pd, 3..=3);
    group.report(&mut pd);
    let request = OperatorRequest::AddPeer { store: StoreId(3) };
    assert_eq!(views(&mut pd)[0].request, request);
}

/// Regression: the learner waited for its snapshot until the operator timed out, and the next
/// operator chose the same learner.
#[test]
fn a_store_without_room_gets_no_replica() {
    let mut pd = cluster(5);
    let available_bytes = 2 << 30;
    pd.stats.insert(StoreId(3), StoreStats { available_bytes, ..full_disk() });
    pd.stats.insert(StoreId(4), full_disk());
    let learner = Peer::learner(PeerId(999), StoreId(4));
    let mut groups = [data(10, &[1, 2], 1)];
    groups[0].bytes = 4 << 30;
    groups[0].region.peers.push(learner);
    groups[0].pending = vec![learner.id];
    settle(&mut pd, &mut groups);
    settle_after(61, &mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 5]);
}

/// A learner that has all the data needs no more space.
#[test]
fn a_learner_that_has_caught_up_is_used_although_its_disk_is_full() {
    let mut pd = cluster(5);
    pd.stats.insert(StoreId(4), full_disk());
    let mut groups = [data(10, &[1, 2], 1)];
    groups[0].region.peers.push(Peer::learner(PeerId(999), StoreId(4)));
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 4]);
}

/// Regression: the leader had no space to create a snapshot, so no replica could ever be replaced.
#[test]
fn leadership_moves_to_a_store_with_space_for_a_snapshot() {
    let mut pd = cluster(4);
    let little = StoreStats { available_bytes: 2 << 30, ..full_disk() };
    pd.stats.extend([(StoreId(1), little), (StoreId(2), little)]);
    send_heartbeats(&mut pd, 1..=4);
    let learner = Peer::learner(PeerId(999), StoreId(4));
    let mut group = data(10, &[1, 2, 3], 1);
    group.bytes = 4 << 30;
    group.full = vec![StoreId(1), StoreId(2)];
    group.region.peers.push(learner);
    group.pending = vec![learner.id];
    // This holds even if the new leader's Store is being drained.
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    group.report(&mut pd);
    group.report(&mut pd);
    assert_eq!(group.leader, StoreId(3));
    group.pending.clear();
    settle(&mut pd, std::slice::from_mut(&mut group));
    assert_eq!(group.stores(), [1, 2, 4]);
}

#[test]
fn leadership_stays_if_no_store_has_space_for_a_snapshot() {
    let mut pd = cluster(4);
    for store in 1..=3 {
        pd.stats.insert(StoreId(store), full_disk());
    }
    send_heartbeats(&mut pd, 1..=4);
    let mut group = data(10, &[1, 2, 3], 1);
    group.full = vec![StoreId(1)];
    group.pending = vec![group.region.peer_on(StoreId(3)).unwrap().id];
    assert_eq!(group.report(&mut pd), None);
}

/// Regression: PD chose the Store with the fewest leaders, which had just shed its own.
#[test]
fn a_store_with_a_full_disk_is_the_last_to_lead() {
    let mut pd = cluster(4);
    pd.stats.extend([(StoreId(1), full_disk()), (StoreId(4), full_disk())]);
    let mut groups = [data(10, &[1, 2, 3], 2), data(11, &[1, 2, 3], 3)];
    settle(&mut pd, &mut groups);
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    settle(&mut pd, &mut groups);
    assert_eq!(groups[1].leader, StoreId(2));
}

/// Regression: several moves to one Store fitted individually but not together. The last snapshot
/// was rejected, and the next operator chose the same Store again.
#[test]
fn a_move_that_timed_out_goes_to_another_store() {
    let mut pd = cluster(5);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    let late = begin_move(&mut pd, &mut groups[0], 5);
    groups[0].pending = vec![late.id];
    groups[0].bytes = 4 << 30;
    let available_bytes = 2 << 30;
    pd.stats.insert(late.store, StoreStats { available_bytes, ..full_disk() });
    send_heartbeats(&mut pd, 1..=5);
    groups[0].report(&mut pd);
    settle_after(601, &mut pd, &mut groups);
    settle_after(61, &mut pd, &mut groups);
    settle_after(61, &mut pd, &mut groups);
    let other = if late.store == StoreId(4) { 5 } else { 4 };
    assert_eq!(groups[0].stores(), [1, 2, other]);
}

/// Regression: each timeout restarted the whole transfer on another Store.
#[test]
fn a_large_snapshot_that_arrives_slowly_is_not_sent_to_others_too() {
    let mut pd = cluster(5);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    for _ in 0..200 {
        send_heartbeats(&mut pd, 1..=5);
        groups[0].report(&mut pd);
        let learners = groups[0].region.peers.iter().filter(|p| p.role == PeerRole::Learner);
        groups[0].pending = learners.map(|peer| peer.id).collect();
        assert!(groups[0].pending.len() <= 1);
        pd.pass(Duration::from_secs(10));
        pd.tick(true);
    }
    groups[0].pending.clear();
    settle(&mut pd, &mut groups);
    assert!(!groups[0].stores().contains(&3));
}

/// The snapshot has already claimed its space. Requiring that much again would abort every transfer
/// that outlasts an operator.
#[test]
fn a_long_snapshot_transfer_is_not_abandoned() {
    let mut pd = cluster(4);
    let available_bytes = 2 << 30;
    pd.stats.insert(StoreId(4), StoreStats { available_bytes, ..full_disk() });
    let mut groups = [data(10, &[1, 2, 3], 1)];
    groups[0].bytes = 60 << 30;
    let learner = Peer::learner(PeerId(999), StoreId(4));
    groups[0].region.peers.push(learner);
    groups[0].pending = vec![learner.id];
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    for _ in 0..200 {
        send_heartbeats(&mut pd, 1..=4);
        groups[0].report(&mut pd);
        pd.pass(Duration::from_secs(10));
        pd.tick(true);
    }
    groups[0].pending.clear();
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 4]);
    assert!(groups[0].region.peer(learner.id).is_some(), "the learner was kept");
}

/// A halted replica still has a vote and the log, so it is removed only if it can be replaced.
#[test]
fn a_halted_replica_stays_if_its_full_disk_could_not_take_it_again() {
    let mut pd = cluster(3);
    pd.stats.insert(StoreId(3), full_disk());
    let mut groups = [data(10, &[1, 2, 3], 1)];
    let old = pd.halt(&groups[0].region, 3);
    groups[0].down = vec![old];
    settle(&mut pd, &mut groups);
    settle_after(1801, &mut pd, &mut groups);
    assert!(groups[0].region.peer(old).is_some());
}

/// Regression: the replica was removed for an in-place rebuild, but a draining Store takes none.
#[test]
fn a_halted_replica_on_a_draining_store_stays_until_it_can_move() {
    let mut pd = cluster(4);
    pd.stats.insert(StoreId(4), full_disk());
    let mut groups = [data(10, &[1, 2, 3], 1)];
    groups[0].down = vec![pd.halt(&groups[0].region, 3)];
    settle(&mut pd, &mut groups);
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    settle_after(1801, &mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
    pd.stats.remove(&StoreId(4));
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 4]);
}

/// Waiting for the learner would leave the Region without a third voter until space is freed.
#[test]
fn a_learner_without_space_does_not_block_rebuilding_a_halted_replica() {
    let mut pd = cluster(4);
    pd.stats.insert(StoreId(4), full_disk());
    let learner = Peer::learner(PeerId(999), StoreId(4));
    let mut groups = [data(10, &[1, 2, 3], 1)];
    groups[0].region.peers.push(learner);
    groups[0].pending = vec![learner.id];
    let old = pd.halt(&groups[0].region, 3);
    groups[0].down = vec![old];
    settle(&mut pd, &mut groups);
    settle_after(1801, &mut pd, &mut groups);
    let new = groups[0].region.peer_on(StoreId(3)).unwrap();
    assert_ne!(new.id, old);
    assert_eq!(new.role, PeerRole::Voter);
}

const GIB: u64 = 1 << 30;

/// Returns a 1 TiB disk with `gib` GiB free. An incoming snapshot must leave 1 GiB free.
fn free(gib: u64) -> StoreStats {
    StoreStats { available_bytes: gib * GIB, ..full_disk() }
}

/// Returns a 4 GiB Region on Stores 1 to 3 whose replica on Store 3 fell behind on a full disk. The
/// replica now needs a snapshot, and the Region has since grown by 1 GiB.
fn left_behind(pd: &mut Bench) -> Group {
    let mut group = data(10, &[1, 2, 3], 1);
    group.bytes = 4 * GIB;
    settle(pd, std::slice::from_mut(&mut group));
    let old = group.region.peer_on(StoreId(3)).unwrap().id;
    (group.down, group.without_room, group.pending) = (vec![old], vec![old], vec![old]);
    group.bytes = 5 * GIB;
    group
}

fn voters(group: &Group) -> BTreeSet<u64> {
    let voters = group.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    voters.map(|peer| peer.store.get()).collect()
}

/// Regression: the replica lagged until it was moved manually.
#[test]
fn a_replica_without_space_for_its_snapshot_moves_to_another_store() {
    let mut pd = cluster(4);
    pd.stats.extend([(StoreId(3), free(2)), (StoreId(4), free(5))]);
    let mut group = left_behind(&mut pd);
    settle(&mut pd, std::slice::from_mut(&mut group));
    settle_after(3600, &mut pd, std::slice::from_mut(&mut group));
    assert_eq!(group.stores(), [1, 2, 3], "no Store has space");
    pd.stats.insert(StoreId(4), free(6));
    send_heartbeats(&mut pd, 1..=4);
    while group.stores() != [1, 2, 4] {
        assert!(group.report(&mut pd).is_some());
        assert_eq!(voters(&group).len(), 3, "the new replica is added first");
    }
}

/// The leader sends a snapshot whenever there is space.
#[test]
fn a_replica_whose_disk_has_room_now_and_then_does_not_move() {
    let mut pd = cluster(4);
    let mut group = left_behind(&mut pd);
    let down = group.down.clone();
    for minute in 0..600 {
        group.down = if minute % 25 < 2 { Vec::new() } else { down.clone() };
        settle_after(60, &mut pd, std::slice::from_mut(&mut group));
    }
    assert!(views(&mut pd).is_empty());
}

/// With three Stores there is nowhere to move. The old replica must be removed first to free space.
#[test]
fn a_replica_is_rebuilt_in_place_only_if_it_is_certain_to_fit() {
    type Change = fn(&mut Bench, &mut Group);
    let cases: [(&str, bool, Change); 8] = [
        ("half of the old files and 4 GiB are enough", true, |_, _| ()),
        ("the disk only lacks space for writes", false, |pd, _| {
            pd.stats.extend([(StoreId(3), free(6))]);
        }),
        ("not enough space", false, |pd, _| pd.stats.extend([(StoreId(3), free(3))])),
        ("no other Store has space to create a snapshot", false, |pd, _| {
            pd.stats.extend([(StoreId(1), free(5)), (StoreId(2), free(5))]);
        }),
        ("another of five voters is behind", false, |pd, group| {
            for (node, peer) in [(4, PeerId(998)), (5, PeerId(999))] {
                let store = pd.join(node);
                pd.stats.insert(store, full_disk());
                group.region.peers.push(Peer::voter(peer, store));
            }
            group.pending.push(PeerId(999));
            let changes = [("cluster.replicas".to_owned(), Some("5".to_owned()))].into();
            pd.schedule(ScheduleRequest::ChangeSettings { version: 0, changes });
        }),
        ("the Store is draining", false, |pd, _| {
            let full = pd.join(4);
            pd.stats.insert(full, full_disk());
            pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
        }),
        ("other replicas on the Store need the space", false, |pd, _| {
            let mut other = data(11, &[1, 2, 3], 1);
            (other.bytes, other.pending) = (4 * GIB, vec![other.region.peers[2].id]);
            other.report(pd);
        }),
        ("the size of the old replica is unknown", false, |_, group| {
            // PD has never seen this Region before.
            group.region.id = RegionId(12);
            group.region.range = KeyRange::new(raw_key(0, b"x"), raw_key(0, b"y"));
        }),
    ];
    for (what, is_rebuilt, change) in cases {
        let mut pd = cluster(3);
        pd.stats.insert(StoreId(3), free(4));
        let mut group = left_behind(&mut pd);
        let old = group.down[0];
        change(&mut pd, &mut group);
        let before = voters(&group);
        settle(&mut pd, std::slice::from_mut(&mut group));
        settle_after(1801, &mut pd, std::slice::from_mut(&mut group));
        assert_eq!(group.region.peer(old).is_none(), is_rebuilt, "{what}");
        assert_eq!(voters(&group), before, "{what}");
    }
}

/// Each rebuild temporarily leaves the Region with only two replicas.
#[test]
fn a_replica_whose_disk_fills_again_is_not_rebuilt_repeatedly() {
    let mut pd = cluster(3);
    pd.stats.insert(StoreId(3), free(4));
    let mut group = left_behind(&mut pd);
    let mut replicas = BTreeSet::new();
    for _ in 0..5 * 60 {
        let replica = group.region.peer_on(StoreId(3)).unwrap().id;
        replicas.insert(replica);
        settle_after(60, &mut pd, std::slice::from_mut(&mut group));
        if group.region.peer(replica).is_none() {
            // The new replica catches up, then the disk fills again.
            (group.down, group.without_room, group.pending) = Default::default();
            group.bytes = 4 * GIB;
            settle_after(60, &mut pd, std::slice::from_mut(&mut group));
            let new = vec![group.region.peer_on(StoreId(3)).unwrap().id];
            (group.down, group.without_room, group.pending) = (new.clone(), new.clone(), new);
            group.bytes = 5 * GIB;
        }
    }
    assert_eq!(replicas.len(), 2, "{replicas:?}");
}

/// Regression: the full Store handed its leaders over, got them back, and rejected their writes.
#[test]
fn no_leader_is_evicted_to_a_full_disk() {
    let (mut pd, mut groups) = (cluster(3), [data(10, &[1, 2, 3], 1)]);
    pd.stats.insert(StoreId(2), full_disk());
    for store in [1, 3] {
        pd.schedule(ScheduleRequest::TuneStore {
            store: StoreId(store),
            region_weight: None,
            leader_weight: Some(0),
            snapshots: None,
        });
    }
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].leader, StoreId(1));
    pd.stats.clear();
    settle_after(1, &mut pd, &mut groups);
    assert_eq!(groups[0].leader, StoreId(2));
}

/// Regression: a Store that was alone in its zone was filled to its last gigabyte.
#[test]
fn a_store_that_is_low_on_space_gets_no_replica_for_the_sake_of_distance() {
    let (mut pd, mut groups) = (cluster(4), [data(10, &[1, 2, 3], 1)]);
    (1..)
        .zip(["a", "a", "b", "c"])
        .for_each(|(id, zone)| super::schedule::set_zone(&mut pd, id, zone));
    let small = StoreStats { capacity_bytes: 10 << 30, available_bytes: 10 << 30, ..full_disk() };
    pd.stats.insert(StoreId(4), small);
    for (bytes, stores) in [(8500 << 20, [1, 2, 3]), (1 << 30, [1, 3, 4])] {
        groups[0].bytes = bytes;
        settle_after(1, &mut pd, &mut groups);
        assert_eq!(groups[0].stores(), stores);
    }
}

/// Regression: the loss of one node filled the others, until no Region accepted writes.
#[test]
fn a_repair_leaves_a_tenth_of_the_disk_free() {
    let (mut pd, mut groups) = (cluster(3), [data(10, &[1, 2], 1), data(11, &[1, 2], 1)]);
    let empty = StoreStats { capacity_bytes: 100 << 30, available_bytes: 100 << 30, ..full_disk() };
    pd.stats.insert(StoreId(3), empty);
    (groups[0].bytes, groups[1].bytes) = (92 << 30, 85 << 30);
    settle(&mut pd, &mut groups);
    assert_eq!(groups.map(|it| it.stores()), [vec![1, 2], vec![1, 2, 3]]);
}

#[test]
fn a_repair_uses_the_space_that_compression_has_saved() {
    let (mut pd, mut groups) = (cluster(3), [data(10, &[1, 2, 3], 1), data(11, &[1, 2], 1)]);
    let half = StoreStats { capacity_bytes: 100 << 30, available_bytes: 50 << 30, ..full_disk() };
    pd.stats.insert(StoreId(3), half);
    (groups[0].bytes, groups[1].bytes) = (500 << 30, 1 << 30);
    groups[0].report(&mut pd);
    settle(&mut pd, &mut groups);
    assert_eq!(groups[1].stores(), [1, 2, 3]);
}

/// Regression: at 3:1, a disk that was 57% full counted as low on space.
#[test]
fn compressed_data_does_not_make_a_store_low_on_space() {
    let (mut pd, mut group) = (cluster(3), data(10, &[1, 2, 3], 1));
    let half = StoreStats { capacity_bytes: 100 << 30, available_bytes: 50 << 30, ..full_disk() };
    pd.stats.insert(StoreId(3), half);
    group.bytes = 500 << 30;
    send_heartbeats(&mut pd, 1..=3);
    group.report(&mut pd);
    let ScheduleReply::Scores(stores) = pd.schedule(ScheduleRequest::Scores) else {
        panic!("wrong reply")
    };
    assert!(!stores[2].is_low_on_space);
}

/// Found by the placement model: the transfer failed for ever, and so did the drain.
#[test]
fn a_leader_without_space_for_a_snapshot_does_not_move_to_a_stalled_store() {
    let (mut pd, mut group) = (cluster(4), data(10, &[1, 2, 3], 1));
    pd.stats.insert(StoreId(1), full_disk());
    let health = StoreHealth { is_stalled: true, ..StoreHealth::default() };
    pd.schedule(ScheduleRequest::ReportHealth { store: StoreId(2), health });
    group.full = vec![StoreId(1)];
    group.pending = vec![begin_move(&mut pd, &mut group, 4).id];
    group.report(&mut pd);
    assert_eq!(group.leader, StoreId(3));
}
