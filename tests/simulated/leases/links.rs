//! Scripts in which one Store or link is partly broken, and replicas must still fail over and sleep.
use super::scripts::{asleep, until_replaced};
use troupe_tests::leases::group::{Packet, SUPPORT};
use troupe_tests::leases::store::{Job, Load};

/// An answer travels on the connection of its request, and everything else on the sender's own.
fn needs_connection(packet: &Packet) -> bool {
    !matches!(packet.load, Load::Answer(..))
}

/// Regression: it stayed awake and sent reminders until the link healed.
#[test]
fn a_follower_that_gets_a_request_while_its_link_is_cut_sleeps_again() {
    let mut group = asleep((3, 0));
    group.lose(|it| it.touches(1) && it.touches(2));
    group.run(2 * SUPPORT);
    let before = group.wakes();
    group.write(2);
    assert!(group.wakes() > before);
    group.until("it to sleep", SUPPORT, |group| group.store(2).is_asleep());
}

/// Regression: its own requests were answered, so it kept its support and its sleeping leaders.
#[test]
fn a_leader_that_nobody_can_connect_to_is_replaced() {
    let mut group = asleep((3, 0));
    group.lose(|it| it.to == 1 && needs_connection(it));
    until_replaced(&mut group, 4 * SUPPORT);
}

/// Regression: its Store answered requests for support, so the leader waited for it for ever.
#[test]
fn a_leader_sleeps_although_a_follower_cannot_connect_to_it() {
    let mut group = asleep((3, 0));
    group.lose(|it| (it.from, it.to) == (3, 1) && needs_connection(it));
    group.write(1);
    group.until("it to sleep", 3 * SUPPORT, |group| group.store(1).is_asleep());
    assert_eq!(group.leaseholder(), Some(1));
}

/// Regression: it doubted its silent leader, and so woke the other replicas every few seconds.
#[test]
fn a_follower_that_cannot_apply_wakes_nobody() {
    let mut group = asleep((3, 0));
    group.disks = Box::new(|id, job| if (id, job) == (3, Job::Apply) { 60 * SUPPORT } else { 1 });
    group.write(1);
    group.run(SUPPORT);
    let before = group.wakes();
    group.run(5 * SUPPORT);
    assert_eq!((group.store(1).is_asleep(), group.wakes()), (true, before));
}

/// It still answers requests for support, so only its own requests show that it has no lease.
#[test]
pub fn a_leader_that_gets_no_answers_is_replaced() {
    let mut group = asleep((3, 0));
    group.lose(|it| it.to == 1 && !matches!(it.load, Load::Request(..)));
    until_replaced(&mut group, 3 * SUPPORT);
}
