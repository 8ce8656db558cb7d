//! Scripts in which a follower waits for a snapshot while its leader sleeps.
use super::scripts::{asleep, until_replaced, wakes};
use troupe_actors::replica::region_peer::core::Input;
use troupe_actors::replica::snapshot::NoSnapshot;
use troupe_tests::leases::group::{Group, SUPPORT};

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
    let before = wakes(&group);
    group.run(5 * SUPPORT);
    assert_eq!((group.store(1).is_asleep(), wakes(&group)), (true, before));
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

/// Regression: the leader slept and forgot the size of its snapshot, so PD never replaced the replica.
#[test]
fn a_follower_without_room_for_its_snapshot_stays_reported_as_down() {
    let (mut group, leader) = waiting_for_a_snapshot();
    group.on(leader, |store| {
        store.others_room.snapshot = 1;
        store.step(Input::PlaceGranted { until: store.now });
        store.step(Input::SnapshotGenerated(Err(NoSnapshot::TooLarge { bytes: 2 })));
    });
    group.run(60 * SUPPORT);
    group.on(leader, |store| store.step(Input::ReportNow));
    assert_eq!(group.store(leader).report.as_ref().unwrap().down, [group.store(1).me.id]);
}

/// Regression: it waited for two ticks, which held up the whole wake queue.
#[test]
fn a_leader_that_gets_its_turn_sends_heartbeats_at_once() {
    let mut group = asleep((3, 0));
    let before = group.sent.len();
    group.on(1, |store| store.step(Input::PlaceGranted { until: store.now }));
    assert!(group.sent.len() > before);
}
