//! Tests automatic placement.
use super::disks::full_disk;
use super::operators::{Group, cluster, views};
use super::*;
use troupe_types::key::raw_key;
use troupe_types::pd::{OperatorRequest, OperatorState};
use troupe_types::{PeerRole, ids::SYSTEM_REGION};

/// Sends heartbeats until PD issues no more commands and no operator is running.
pub(super) fn settle(pd: &mut Bench, groups: &mut [Group]) {
    for _ in 0..200 {
        for store in 1..=5 {
            let _ = pd.try_heartbeat(store, true);
        }
        let told: Vec<_> = groups.iter_mut().map(|group| group.report(pd)).collect();
        pd.tick(true);
        let is_busy = views(pd).iter().any(|view| view.state == OperatorState::Running);
        if told.iter().all(Option::is_none) && !is_busy {
            return;
        }
    }
    panic!("placement never settled: {:?}", views(pd));
}

/// Sends a heartbeat from each of `stores`.
pub(super) fn send_heartbeats(pd: &mut Bench, stores: std::ops::RangeInclusive<u64>) {
    stores.for_each(|store| drop(pd.heartbeat(store, true)));
}

/// Advances time by `seconds`, then calls [`settle`].
pub(super) fn settle_after(seconds: u64, pd: &mut Bench, groups: &mut [Group]) {
    pd.pass(Duration::from_secs(seconds));
    pd.tick(true);
    settle(pd, groups);
    // The Stores were silent meanwhile, so they have to warm up again.
    pd.pass(PdOptions::for_tick(TICK).warm_up);
    pd.tick(true);
    settle(pd, groups);
}

/// Starts draining Store 3 and returns the learner added to replace its replica.
pub(super) fn begin_move(pd: &mut Bench, group: &mut Group, stores: u64) -> Peer {
    send_heartbeats(pd, 1..=stores);
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    let learner = (0..10).find_map(|_| {
        group.report(pd);
        group.region.peers.iter().find(|peer| peer.role == PeerRole::Learner).copied()
    });
    learner.expect("PD adds a learner")
}

pub(super) fn data(id: u64, stores: &[u64], leader: u64) -> Group {
    let byte = u8::try_from(id).unwrap();
    let range = KeyRange::new(raw_key(0, &[byte]), raw_key(0, &[byte + 1]));
    Group::of(region(id, range, stores), leader)
}

#[test]
fn the_system_region_grows_one_by_one_on_the_first_nodes() {
    let mut pd = cluster(5);
    let mut groups = [Group::of(region(1, KeyRange::system(), &[1]), 1)];
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
    let made: Vec<_> = views(&mut pd).iter().map(|view| view.region).collect();
    assert_eq!(made, [SYSTEM_REGION; 2], "two operators, one after the other");
}

/// Found by the simulator: with a replica on every Store there was nowhere to move to, so the
/// draining Store kept its replica forever.
#[test]
fn a_surplus_replica_on_a_draining_store_is_removed() {
    let mut pd = cluster(4);
    let mut groups = vec![data(10, &[1, 2, 3, 4], 2)];
    settle(&mut pd, &mut groups);
    let store = StoreId(2);
    assert_eq!(pd.ask(PdRequest::DrainStore { store }), Ok(PdReply::Done));
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 3, 4]);
}

#[test]
fn a_drained_store_loses_all_replicas_a_few_at_a_time() {
    let mut pd = cluster(5);
    let mut groups = vec![Group::of(region(1, KeyRange::system(), &[1, 2, 3]), 3)];
    groups.extend((10..30).map(|id| data(id, &[1, 2, 3], 1 + id % 3)));
    settle(&mut pd, &mut groups);
    assert!(views(&mut pd).is_empty(), "nothing to do");

    let store = StoreId(3);
    assert_eq!(pd.ask(PdRequest::DrainStore { store }), Ok(PdReply::Done));
    let mut most = 0;
    for _ in 0..400 {
        let _ = groups.iter_mut().map(|group| group.report(&mut pd)).collect::<Vec<_>>();
        let running = |view: &troupe_types::pd::OperatorView| {
            let copies =
                view.steps.iter().any(|(what, is_done)| what.contains("caught up") && !is_done);
            copies && view.state == OperatorState::Running && view.region != SYSTEM_REGION
        };
        most = most.max(views(&mut pd).iter().filter(|view| running(view)).count());
    }
    settle(&mut pd, &mut groups);
    assert!((1..=4).contains(&most), "a few at a time: {most}");
    for group in &groups {
        assert!(!group.stores().contains(&3), "{:?}", group.region);
        assert_eq!(group.region.peers.len(), 3);
        assert!(group.region.peers.iter().all(|peer| peer.role == PeerRole::Voter));
    }
    let on = |store: u64| groups.iter().filter(|g| g.stores().contains(&store)).count();
    assert!(on(4).abs_diff(on(5)) <= 1, "spread over the free Stores: {} {}", on(4), on(5));
}

#[test]
fn without_a_free_store_only_the_leaders_leave() {
    let mut pd = cluster(4);
    pd.stats.insert(StoreId(4), full_disk());
    let mut groups = [data(10, &[1, 2, 3], 3)];
    settle(&mut pd, &mut groups);
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
    assert_ne!(groups[0].leader, StoreId(3));
}

#[test]
fn a_replica_that_stays_down_is_replaced() {
    let mut pd = cluster(4);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    groups[0].down = vec![groups[0].region.peer_on(StoreId(3)).unwrap().id];
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3], "not replaced immediately");
    settle_after(1801, &mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 4]);
}

/// Found by the simulator: each new leader took time to notice the dead replica, and PD treated its
/// earlier reports as proof that the replica had recovered.
#[test]
fn a_replica_that_is_down_is_replaced_although_leaders_change() {
    let mut pd = cluster(4);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    let dead = groups[0].region.peer_on(StoreId(3)).unwrap().id;
    let mut live_for = |groups: &mut [Group], seconds: u64, is_missed: bool| {
        groups[0].down = if is_missed { vec![dead] } else { Vec::new() };
        settle(&mut pd, groups);
        pd.pass(Duration::from_secs(seconds));
        pd.tick(true);
    };
    for _ in 0..4 {
        // No leader lasts long enough to notice the dead replica.
        for _ in 0..3 {
            groups[0].term = groups[0].term.next();
            live_for(&mut groups, 29, false);
        }
        live_for(&mut groups, 400, true);
    }
    live_for(&mut groups, 1, false);
    assert_eq!(groups[0].stores(), [1, 2, 3], "not currently reported as down");
    live_for(&mut groups, 1, true);
    assert_eq!(groups[0].stores(), [1, 2, 4]);
}

/// Adds a second Store to node `id`.
fn add_store(pd: &mut Bench, id: u64) -> StoreId {
    let joins = PdRequest::Join { node: node(id), identities: vec![1000 + id, 2000 + id] };
    let Ok(PdReply::Joined { stores, .. }) = pd.ask(joins) else { panic!("refused") };
    let of_node = vec![(stores[0], 1000 + id, Vec::new()), (stores[1], 2000 + id, Vec::new())];
    pd.ask(PdRequest::Register { node: node(id), stores: of_node }).unwrap();
    stores[1]
}

/// Regression: a leftover learner on a node's second Store replaced a dead voter, giving that node
/// two of the three votes.
#[test]
fn a_learner_that_shares_a_node_with_a_voter_is_not_promoted() {
    let mut pd = cluster(3);
    assert_eq!(add_store(&mut pd, 1), StoreId(4));
    pd.join(4);
    let learner = Peer::learner(PeerId(999), StoreId(4));
    let mut groups = [data(10, &[1, 2, 3], 1)];
    groups[0].region.peers.push(learner);
    groups[0].down = vec![groups[0].region.peer_on(StoreId(2)).unwrap().id];
    settle(&mut pd, &mut groups);
    settle_after(1801, &mut pd, &mut groups);
    let votes = groups[0].region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    let votes: BTreeSet<u64> = votes.map(|peer| peer.store.get()).collect();
    assert_eq!(votes, BTreeSet::from([1, 3, 5]));
}

/// Regression: a learner waiting for space kept the node's other Store from taking the replica.
#[test]
fn a_learner_without_room_does_not_keep_a_dead_voter_from_being_replaced() {
    let mut pd = cluster(4);
    let free = add_store(&mut pd, 4);
    assert_eq!(free, StoreId(5));
    pd.stats.insert(StoreId(4), full_disk());
    let learner = Peer::learner(PeerId(999), StoreId(4));
    let mut group = data(10, &[1, 2, 3], 1);
    group.region.peers.push(learner);
    group.pending = vec![learner.id];
    group.down = vec![group.region.peer_on(StoreId(3)).unwrap().id];
    for _ in 0..200 {
        send_heartbeats(&mut pd, 1..=2);
        send_heartbeats(&mut pd, 4..=5);
        group.report(&mut pd);
        pd.pass(Duration::from_secs(10));
        pd.tick(true);
    }
    assert_eq!(group.stores(), [1, 2, 5]);
}

/// The timer resets once a single leader has seen the replica stay up.
#[test]
fn a_replica_that_is_back_is_not_replaced_when_it_is_down_again() {
    let mut pd = cluster(4);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    let dead = groups[0].region.peer_on(StoreId(3)).unwrap().id;
    for (seconds, down) in
        [(1700, vec![dead]), (31, Vec::new()), (1, Vec::new()), (1700, vec![dead])]
    {
        groups[0].down = down;
        settle(&mut pd, &mut groups);
        pd.pass(Duration::from_secs(seconds));
        pd.tick(true);
    }
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
}

#[test]
fn a_store_can_be_removed_after_a_replica_came_and_left() {
    let mut pd = cluster(4);
    let shapes = [KeyRange::system(), KeyRange::raw_space(), KeyRange::txn_space()];
    let shapes = (1..).zip(shapes).map(|(id, range)| Group::of(region(id, range, &[1, 2, 3]), 1));
    let mut groups: Vec<Group> = shapes.collect();
    settle(&mut pd, &mut groups);
    for (from, to) in [(3, 4), (4, 3)] {
        let request = OperatorRequest::MovePeer { from: StoreId(from), to: StoreId(to) };
        pd.ask(PdRequest::AddOperator { region: RegionId(2), request }).unwrap();
        assert_ne!(pd.code(PdRequest::RemoveStore { store: StoreId(4) }), "ok");
        settle(&mut pd, &mut groups);
        assert!(groups[1].stores().contains(&to));
    }
    assert_eq!(pd.code(PdRequest::RemoveStore { store: StoreId(4) }), "ok");
}

/// An administrator chose the target Store and would have to repeat a cancelled request.
#[test]
fn a_manual_move_waits_for_its_new_replica() {
    let mut pd = cluster(5);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    settle(&mut pd, &mut groups);
    let request = OperatorRequest::MovePeer { from: StoreId(3), to: StoreId(4) };
    pd.ask(PdRequest::AddOperator { region: RegionId(10), request }).unwrap();
    groups[0].report(&mut pd);
    groups[0].down = vec![groups[0].region.peer_on(StoreId(4)).unwrap().id];
    for _ in 0..5 {
        groups[0].report(&mut pd);
        pd.pass(Duration::from_secs(20));
        pd.tick(true);
        send_heartbeats(&mut pd, 1..=5);
    }
    assert_eq!(views(&mut pd)[0].state, OperatorState::Running);
    groups[0].down.clear();
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 4]);
}

/// Regression: a few manual moves to a Store that could not take them blocked all automatic repair.
#[test]
fn manual_operators_do_not_block_automatic_placement() {
    let mut pd = cluster(5);
    let mut groups: Vec<Group> = (10..15).map(|id| data(id, &[1, 2, 3], 1)).collect();
    settle(&mut pd, &mut groups);
    for id in 11..15 {
        let request = OperatorRequest::MovePeer { from: StoreId(1), to: StoreId(4) };
        pd.ask(PdRequest::AddOperator { region: RegionId(id), request }).unwrap();
    }
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    groups[0].report(&mut pd);
    assert_eq!(views(&mut pd)[0].region, RegionId(10));
}

/// PD is moving leadership off a draining Store when an administrator moves the replica itself.
#[test]
fn a_manual_operator_preempts_an_automatic_leader_transfer() {
    let mut pd = cluster(5);
    pd.stats.extend([(StoreId(4), full_disk()), (StoreId(5), full_disk())]);
    let mut groups = [data(10, &[1, 2, 3], 3)];
    settle(&mut pd, &mut groups);
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    let shape = report(&groups[0].region, 3);
    pd.ask(PdRequest::RegionHeartbeat { reports: vec![shape] }).unwrap();
    assert!(matches!(views(&mut pd)[0].request, OperatorRequest::TransferLeader { .. }));
    pd.stats.remove(&StoreId(5));
    send_heartbeats(&mut pd, 5..=5);
    let request = OperatorRequest::MovePeer { from: StoreId(3), to: StoreId(5) };
    assert_eq!(pd.code(PdRequest::AddOperator { region: RegionId(10), request }), "ok");
    assert_eq!(views(&mut pd)[1].state, OperatorState::Cancelled);
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 5]);
}

/// Found by the simulator: a Region's replica always crashed on one Store. The move stalled for ten
/// minutes, and the next move chose the same Store.
#[test]
fn a_move_whose_new_replica_dies_goes_to_another_store() {
    let mut pd = cluster(5);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    let dead = begin_move(&mut pd, &mut groups[0], 5);
    groups[0].down = vec![dead.id];
    groups[0].report(&mut pd);
    settle_after(31, &mut pd, &mut groups);
    // The next move starts after a backoff.
    settle_after(31, &mut pd, &mut groups);
    let voters = groups[0].region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    let voters: BTreeSet<u64> = voters.map(|peer| peer.store.get()).collect();
    let other = if dead.store == StoreId(4) { 5 } else { 4 };
    assert_eq!(voters, BTreeSet::from([1, 2, other]));
    assert_eq!(views(&mut pd).last().unwrap().state, OperatorState::Cancelled);
}

/// Found by the simulator: the move held up the repair until it timed out.
#[test]
fn a_move_whose_new_voter_dies_makes_way_for_the_repair() {
    let mut pd = cluster(5);
    let mut options = PdOptions { round_gap: Duration::ZERO, ..PdOptions::for_tick(TICK) };
    options.schedule.replace_down_after = Duration::from_secs(60);
    pd.step(Input::Configure(options.into()));
    let mut groups = [data(10, &[1, 2, 3], 1)];
    let new = begin_move(&mut pd, &mut groups[0], 5);
    groups[0].pending.clear();
    let is_promoted = (0..5).any(|_| {
        groups[0].report(&mut pd);
        groups[0].region.peer(new.id).unwrap().role == PeerRole::Voter
    });
    assert!(is_promoted);
    groups[0].down = vec![new.id];
    let mut run = |pd: &mut Bench, seconds| {
        for _ in 0..seconds {
            send_heartbeats(pd, 1..=5);
            groups[0].report(pd);
            pd.pass(Duration::from_secs(1));
        }
    };
    run(&mut pd, 40);
    assert_eq!(views(&mut pd)[0].state, OperatorState::Running, "it may still come back");
    run(&mut pd, 30);
    assert!(views(&mut pd).iter().any(|view| view.state == OperatorState::Cancelled));
    // PD waits before it puts another Store at risk.
    settle_after(120, &mut pd, &mut groups);
    assert_eq!(groups[0].region.peer(new.id), None);
}

/// Regression: whenever the new replica had been down for 30 s, PD put yet another Store at risk.
#[test]
fn a_region_that_kills_its_new_replicas_is_tried_on_few_stores() {
    let mut pd = cluster(30);
    let mut group = data(10, &[1, 2, 3], 1);
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    let mut tried = BTreeSet::new();
    let mut most = 0;
    for _ in 0..3 * 360 {
        send_heartbeats(&mut pd, 1..=30);
        group.report(&mut pd);
        let learners = group.region.peers.iter().filter(|peer| peer.role == PeerRole::Learner);
        group.down = learners.clone().map(|peer| peer.id).collect();
        // A leader reports each change at once.
        super::operators::send(group.to_report(), &mut pd);
        most = most.max(group.down.len());
        tried.extend(learners.map(|peer| peer.store));
        pd.pass(Duration::from_secs(10));
        pd.tick(true);
    }
    assert!((4..=10).contains(&tried.len()), "in three hours: {tried:?}");
    assert!(most <= 6, "{most} dead learners at once");
}

/// The new replica's node restarts, and no other Store is available.
#[test]
fn a_move_continues_if_no_other_store_is_available() {
    let mut pd = cluster(4);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    groups[0].down = vec![begin_move(&mut pd, &mut groups[0], 4).id];
    groups[0].report(&mut pd);
    pd.pass(Duration::from_secs(31));
    pd.tick(true);
    send_heartbeats(&mut pd, 1..=4);
    groups[0].report(&mut pd);
    assert_eq!(views(&mut pd)[0].state, OperatorState::Running);
    groups[0].down.clear();
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 4]);
    assert_eq!(views(&mut pd).len(), 1);
}

/// Regression: the learner meant to replace a dead voter died too. Each blocked the other's removal.
#[test]
fn a_dead_learner_makes_room_for_another() {
    let mut pd = cluster(4);
    let learner = Peer::learner(PeerId(999), StoreId(4));
    let mut groups = [data(10, &[1, 2, 3], 1)];
    groups[0].region.peers.push(learner);
    groups[0].down = vec![groups[0].region.peer_on(StoreId(3)).unwrap().id, learner.id];
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3, 4]);
    settle_after(1801, &mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 4]);
    assert_eq!(groups[0].region.peer(learner.id), None);
}

#[test]
fn a_halted_replica_is_rebuilt_in_place_if_no_other_store_is_available() {
    let mut pd = cluster(3);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    let old = groups[0].region.peer_on(StoreId(3)).unwrap().id;
    groups[0].down = vec![old];
    pd.leaderless.push(orphan(&groups[0].region, 3));
    settle(&mut pd, &mut groups);
    settle_after(1801, &mut pd, &mut groups);
    assert!(groups[0].region.peer(old).is_some(), "it is only cut off from its leader");
    pd.leaderless.clear();
    pd.halt(&groups[0].region, 3);
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
    assert_eq!(groups[0].region.peer(old), None, "a new replica");
}

/// Regression: a Region split while one replica was halted. PD rebuilt the child's replica first, which
/// could not get a snapshot while the parent's held its keys.
#[test]
fn only_the_halted_replica_of_a_store_is_rebuilt() {
    let mut pd = cluster(3);
    let mut groups = [data(10, &[1, 2, 3], 1), data(11, &[1, 2, 3], 1)];
    let [parent, child] = groups.each_mut().map(|group| {
        let old = group.region.peer_on(StoreId(3)).unwrap().id;
        (group.down, group.pending) = (vec![old], vec![old]);
        old
    });
    pd.halt(&groups[0].region, 3);
    settle(&mut pd, &mut groups);
    settle_after(1801, &mut pd, &mut groups);
    assert_eq!(groups[0].region.peer(parent), None);
    assert!(groups[1].region.peer(child).is_some(), "it starts once the parent's keys are gone");
}

/// PD cannot tell which replicas are only cut off, and each rebuild removes a voter.
#[test]
fn replicas_that_may_be_healthy_are_rebuilt_one_at_a_time() {
    let mut pd = cluster(3);
    let mut groups = [data(10, &[1, 2, 3], 1), data(11, &[1, 2, 3], 1)];
    pd.halt(&data(12, &[1, 2, 3], 1).region, 3);
    pd.leaderless.extend(groups.iter().map(|group| orphan(&group.region, 3)));
    for _ in 0..1900 {
        send_heartbeats(&mut pd, 1..=3);
        for group in &mut groups {
            group.down = Vec::from_iter(group.region.peer_on(StoreId(3)).map(|peer| peer.id));
            group.pending.clone_from(&group.down);
            group.report(&mut pd);
        }
        pd.pass(Duration::from_secs(1));
    }
    assert_eq!(views(&mut pd).len(), 1);
}

/// Regression: PD cancelled the rebuild in favour of a Store that the rule excludes.
#[test]
fn a_rebuild_in_place_continues_if_no_other_store_meets_the_rule() {
    let (mut pd, mut groups) = (cluster(4), [data(10, &[1, 2, 3], 1)]);
    super::schedule::set_zone(&mut pd, 4, "far");
    pd.schedule(ScheduleRequest::SetRule(super::schedule::whole_space(3, "zone!=far")));
    let halted = pd.halt(&groups[0].region, 3);
    for _ in 0..1900 {
        send_heartbeats(&mut pd, 1..=4);
        let on_3 = groups[0].region.peer_on(StoreId(3)).map(|peer| peer.id);
        groups[0].down = on_3.into_iter().collect();
        groups[0].report(&mut pd);
        pd.pass(Duration::from_secs(1));
    }
    assert_eq!(groups[0].region.peer(halted), None);
    assert_eq!(views(&mut pd).last().unwrap().state, OperatorState::Running);
}

/// A move abandoned because its new voter died leaves the old replica as a learner. That is the
/// only spare copy until the voter recovers or is replaced.
#[test]
fn a_learner_stays_while_a_voter_is_down_and_takes_its_place() {
    let mut pd = cluster(4);
    let learner = Peer::learner(PeerId(999), StoreId(4));
    let mut groups = [data(10, &[1, 2, 3], 1)];
    groups[0].region.peers.push(learner);
    groups[0].down = vec![groups[0].region.peer_on(StoreId(3)).unwrap().id];
    settle(&mut pd, &mut groups);
    settle_after(601, &mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3, 4]);
    settle_after(1801, &mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 4]);
    assert_eq!(groups[0].region.peer(learner.id).unwrap().role, PeerRole::Voter);
}

/// Every replica has hit an entry that it cannot apply, and so would a new one.
#[test]
fn a_region_whose_leader_is_halted_gets_no_new_replica() {
    let mut pd = cluster(4);
    let mut groups = [data(10, &[1, 2, 3], 1)];
    groups[0].down = groups[0].region.peers.iter().map(|peer| peer.id).collect();
    settle(&mut pd, &mut groups);
    settle_after(1801, &mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
}

#[test]
fn a_learner_left_behind_is_used_or_removed() {
    let mut pd = cluster(5);
    let learner = Peer::learner(PeerId(999), StoreId(4));
    let mut groups = [data(10, &[1, 2], 1), data(11, &[1, 2, 3], 1)];
    for group in &mut groups {
        group.region.peers.push(learner);
    }
    groups[1].region.peers[3].id = PeerId(99_999);
    settle(&mut pd, &mut groups);
    assert_eq!(groups[0].region.peer(PeerId(999)).unwrap().role, PeerRole::Voter);
    assert_eq!(groups[1].stores(), [1, 2, 3, 4], "still within the grace period");
    settle_after(61, &mut pd, &mut groups);
    assert_eq!(groups[1].stores(), [1, 2, 3]);
}
