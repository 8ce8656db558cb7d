//! Scripts in which a follower waits for a snapshot or for disk space while its leader sleeps.
use super::scripts::{asleep, until_replaced};
use raft::eraftpb::MessageType::{MsgAppendResponse, MsgHeartbeatResponse};
use troupe_actors::replica::region_peer::core::Input;
use troupe_actors::replica::snapshot::NoSnapshot;
use troupe_tests::leases::group::{Group, SUPPORT};
use troupe_types::command::RawChange;
use troupe_types::pd::RegionReport;
use troupe_types::raft_message::{DiskRoom, Room};

/// Returns a group whose former leader is back on Store 1, with an entry that it does not know to be
/// committed. It needs a snapshot, which the new leader is too busy to make, and its wake queue is full.
fn waiting_for_a_snapshot() -> (Group, u64) {
    let mut group = asleep((3, 0));
    group.write(1);
    group.run(2);
    group.on(1, |store| store.crash(false));
    until_replaced(&mut group, 3 * SUPPORT);
    let leader = group.leaseholder().unwrap();
    group.on(leader, |store| store.is_queue_full = true);
    for _ in 0..30 {
        group.write(leader);
        group.run(10);
    }
    let cut = Input::LogMayBeCut { durable: group.store(leader).applied(), is_nearly_full: false };
    group.on(leader, |store| store.step(cut));
    group.network = Box::new(|it| Some(if it.touches(1) { 8 } else { 1 }));
    group.start(1);
    group.run(5 * SUPPORT);
    assert!(group.store(1).applied() < group.store(leader).applied());
    (group, leader)
}

/// Regression: it woke its leader again and again, with its doubts or with late answers.
#[test]
fn a_follower_that_waits_for_a_snapshot_sleeps() {
    let (mut group, _) = waiting_for_a_snapshot();
    let before = group.wakes();
    group.run(5 * SUPPORT);
    assert_eq!((group.store(1).is_asleep(), group.wakes()), (true, before));
}

/// Regression: PD replaced such replicas.
#[test]
fn a_follower_that_waits_for_a_snapshot_is_not_reported_as_down() {
    let (mut group, leader) = waiting_for_a_snapshot();
    group.run(60 * SUPPORT);
    assert!(group.store(leader).is_asleep());
    group.on(leader, |store| store.step(Input::ReportNow));
    let report = group.store(leader).report.clone().unwrap();
    assert_eq!((report.down, report.pending), (vec![], vec![group.store(1).me.id]));
}

/// Like [`waiting_for_a_snapshot`], but the snapshot is too large for the follower's disk.
fn waiting_for_a_snapshot_without_room() -> (Group, u64) {
    let (mut group, leader) = waiting_for_a_snapshot();
    group.on(1, |store| store.room.snapshot = 1);
    group.run(SUPPORT);
    group.on(leader, |store| {
        store.snapshot_refusal = NoSnapshot::TooLarge { bytes: 2 };
        store.step(Input::PlaceGranted { until: store.now });
    });
    group.run(60 * SUPPORT);
    assert!(group.store(leader).is_asleep());
    (group, leader)
}

/// Regression: the leader slept and forgot the size of its snapshot, so PD never replaced the replica.
#[test]
fn a_follower_without_room_for_its_snapshot_stays_reported_as_down() {
    let (mut group, leader) = waiting_for_a_snapshot_without_room();
    group.on(leader, |store| store.step(Input::ReportNow));
    assert_eq!(group.store(leader).report.as_ref().unwrap().down, [group.store(1).me.id]);
}

/// Regression: the leader slept on, however much the Region had shrunk.
#[test]
fn a_snapshot_that_was_too_large_is_measured_again_when_pd_asks_for_a_report() {
    let (mut group, leader) = waiting_for_a_snapshot_without_room();
    let before = group.store(leader).snapshots;
    group.on(leader, |store| store.step(Input::ReportNow));
    group.until("another attempt", SUPPORT, |group| group.store(leader).snapshots > before);
}

/// Regression: it waited for two ticks, which held up the whole wake queue.
#[test]
fn a_leader_that_gets_its_turn_sends_heartbeats_at_once() {
    let mut group = asleep((3, 0));
    let before = group.sent.len();
    group.on(1, |store| store.step(Input::PlaceGranted { until: store.now }));
    assert!(group.sent.len() > before);
}

/// Returns a group whose follower on Store 3 is low on disk space and has missed writes.
fn waiting_for_room(writes: Room) -> Group {
    let mut group = asleep((3, 0));
    group.on(3, |store| store.room = DiskRoom { writes, snapshot: 0 });
    for _ in 0..3 {
        group.write(1);
        group.run(SUPPORT);
    }
    assert!(group.store(3).applied() < group.store(1).applied());
    group
}

fn report(group: &mut Group) -> RegionReport {
    group.on(1, |store| store.step(Input::ReportNow));
    group.store(1).report.clone().unwrap()
}

/// Regression: every such Region stayed awake until the follower was replaced.
#[test]
fn a_region_sleeps_until_its_follower_has_disk_space_again() {
    let mut group = waiting_for_room(Room::Short);
    let before = group.wakes();
    group.run(10 * SUPPORT);
    assert!(group.ids().into_iter().all(|id| group.store(id).is_asleep()));
    assert_eq!(group.wakes(), before);
    group.on(3, |store| store.room = DiskRoom::PLENTY);
    group.until("it to catch up", 2 * SUPPORT, Group::is_asleep);
    assert_eq!(report(&mut group).pending, []);
}

#[test]
fn a_leader_that_wakes_sends_no_value_to_a_full_disk() {
    let mut group = waiting_for_room(Room::Short);
    let (leader, follower) = (group.store(1).applied(), group.store(3).applied());
    assert!(group.store(1).is_asleep());
    group.write(1);
    group.run(SUPPORT);
    assert_eq!((group.store(1).applied(), group.store(3).applied()), (leader.next(), follower));
}

#[test]
fn time_asleep_counts_towards_reporting_a_follower_without_room() {
    let mut group = waiting_for_room(Room::Short);
    let follower = vec![group.store(3).me.id];
    let early = report(&mut group);
    assert_eq!((early.down, early.without_room, early.pending), (vec![], vec![], follower.clone()));
    group.run(60 * SUPPORT);
    assert!(group.store(1).is_asleep());
    let late = report(&mut group);
    assert_eq!((&late.down, &late.without_room), (&follower, &follower));
    group.until("it to sleep again", SUPPORT, |group| group.store(1).is_asleep());
    assert_eq!(group.store(1).report_of_slot().unwrap().without_room, follower);
}

/// Regression: after sleep, no replica knew that the follower lacked only a few bytes.
#[test]
fn an_exhausted_follower_catches_up_if_it_is_needed_for_a_majority() {
    for (dead, leader) in [(2, 1), (1, 2)] {
        let mut group = waiting_for_room(Room::Exhausted);
        group.on(dead, |store| store.crash(true));
        group.run(4 * SUPPORT);
        let before = group.store(leader).applied();
        group.submit(leader, RawChange::Delete);
        group.until("the delete", 2 * SUPPORT, |group| group.store(leader).applied() > before);
    }
}

/// Regression: after sleep, the leader assumed that every entry stored a value.
#[test]
fn a_follower_that_is_low_on_space_gets_the_deletes_that_it_has_missed() {
    let mut group = asleep((3, 0));
    group.write(1);
    group.until("sleep", SUPPORT, Group::is_asleep);
    group.on(3, |store| store.room.writes = Room::Short);
    group.lose(|it| it.touches(3));
    group.submit(1, RawChange::Delete);
    group.until("the leader to sleep", 3 * SUPPORT, |group| group.store(1).is_asleep());
    group.lose(|_| false);
    group.until("it to catch up", 2 * SUPPORT, Group::is_asleep);
}

/// Regression: a new leader slept before the answer, and reported a replica that lacked no value.
#[test]
fn a_new_leader_waits_for_the_first_answer_of_a_follower_that_is_low_on_space() {
    let mut group = asleep((3, 0));
    group.on(3, |store| store.room.writes = Room::Short);
    group.run(SUPPORT);
    group.lose(|it| {
        it.from == 3 && matches!(it.kind(), Some(MsgAppendResponse | MsgHeartbeatResponse))
    });
    group.start(1);
    group.until("a new term", SUPPORT, |group| group.leaseholder().is_some());
    group.run(SUPPORT);
    group.lose(|_| false);
    group.until("it to catch up", 2 * SUPPORT, Group::is_asleep);
}
