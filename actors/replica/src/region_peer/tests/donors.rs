//! Tests of snapshots that a follower sends for its leader. Store 1 leads, and Store 4 is the target.
use super::cluster::{Cluster, Packet, learner, put, voter};
use super::logs::cut;
use crate::region_peer::core::Input;
use crate::snapshot::NoSnapshot;
use std::time::Duration;
use troupe_types::donor::{DonorAnswer, DonorOrder};
use troupe_types::request::{AdminCommand, PeerChange, RegionReply};
use troupe_types::{LogIndex, StoreId};

const NEAR: Option<Duration> = Some(Duration::from_millis(1));

/// Returns a cluster whose target has just asked for a snapshot. `far` lists round trips in ms.
fn with_far(far: &[(u64, u64)]) -> Cluster {
    let mut cluster = Cluster::led();
    cluster.write_and_cut();
    let far = far.iter().map(|(store, ms)| (StoreId(*store), Duration::from_millis(*ms)));
    cluster.node(1).far = far.collect();
    cluster.create(learner(4));
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 4);
    cluster
}

/// Like [`with_far`], and Store 3 has been asked to be the donor.
fn ordered() -> Cluster {
    with_far(&[(3, 200), (4, 200)])
}

impl Cluster {
    fn write_and_cut(&mut self) {
        for i in 0..20 {
            self.write(1, put("b", &i.to_string()));
        }
        self.tick(&[1], 2);
        cut(self, 1);
    }

    fn ask(&mut self, store: u64, order: DonorOrder, round_trip: Option<Duration>) -> DonorAnswer {
        let waiter = self.waiter();
        self.give(store, Input::SnapshotOrdered { order, round_trip, waiter });
        let Some(Ok(RegionReply::Donor(answer))) = self.reply(store, waiter) else { panic!() };
        answer
    }

    fn take_order(&mut self) -> (u64, DonorOrder) {
        let orders = std::mem::take(&mut self.node(1).orders);
        let [(donor, order)] = orders[..] else { panic!("{orders:?}") };
        (donor.store.get(), order)
    }

    /// Carries out the leader's call, and waits until the next one is due.
    fn call(&mut self, round_trip: Option<Duration>) -> (u64, DonorAnswer) {
        let (donor, order) = self.take_order();
        let answer = self.ask(donor, order, round_trip);
        self.give(1, Input::DonorAnswered { order, answer });
        self.tick(&[1], 4);
        (donor, answer)
    }

    fn senders(&self) -> Vec<u64> {
        let snapshots = self.arrived.iter().filter(|it| it.snapshot.is_some());
        snapshots.map(|it| it.from.store.get()).collect()
    }

    fn assert_served_by(&mut self, senders: &[u64]) {
        self.write(1, put("c", "after"));
        self.tick(&[1], 4);
        assert_eq!(self.senders(), senders);
        assert_eq!(self.nodes[&4].applied, self.nodes[&1].applied);
        assert_eq!(self.node(1).orders, []);
    }

    /// Lets Store 3 send its snapshot, which stays in flight.
    fn hold_donation(&mut self) -> Packet {
        self.holds_snapshots = true;
        self.call(NEAR);
        self.holds_snapshots = false;
        self.held.pop().unwrap()
    }
}

#[test]
fn a_near_follower_sends_the_snapshot_and_the_leader_keeps_what_follows() {
    let mut cluster = ordered();
    let packet = cluster.hold_donation();
    cluster.write_and_cut();
    assert_eq!(cluster.call(NEAR), (3, DonorAnswer::Working));
    cluster.wire.push_back(packet);
    cluster.settle();
    assert!(matches!(cluster.call(NEAR), (3, DonorAnswer::Sent(_))));
    cluster.assert_served_by(&[3]);
    assert!(!cluster.node(1).kinds.contains(&"generate"));
}

#[test]
fn the_leader_waits_for_a_slow_installation() {
    let mut cluster = ordered();
    cluster.node(4).hold_apply = true;
    cluster.call(NEAR);
    cluster.call(NEAR);
    cluster.tick(&[1], 30);
    cluster.write_and_cut();
    cluster.node(4).hold_apply = false;
    cluster.assert_served_by(&[3]);
}

#[test]
fn a_lost_acknowledgement_or_answer_causes_no_second_snapshot() {
    let mut cluster = ordered();
    let packet = cluster.hold_donation();
    cluster.loses = Box::new(|it| it.from.store == StoreId(4));
    cluster.wire.push_back(packet);
    cluster.settle();
    cluster.call(NEAR);
    cluster.heal();
    cluster.assert_served_by(&[3]);

    let mut cluster = ordered();
    cluster.call(NEAR);
    let (_, order) = cluster.take_order();
    cluster.give(1, Input::DonorAnswered { order, answer: DonorAnswer::Failed });
    cluster.assert_served_by(&[3]);
}

#[test]
fn nobody_is_asked_unless_it_could_halve_the_round_trip() {
    for far in [&[][..], &[(3, 200)], &[(4, 200)], &[(3, 80), (4, 200)], &[(3, 300), (4, 200)]] {
        with_far(far).assert_served_by(&[1]);
    }
}

#[test]
fn a_follower_that_is_too_far_passes_the_order_on() {
    let far = [(2, 200), (3, 190), (4, 200)];
    let mut cluster = with_far(&far);
    assert_eq!(cluster.call(Some(Duration::from_millis(100))), (2, DonorAnswer::TooFar));
    assert_eq!(cluster.call(NEAR), (3, DonorAnswer::Working));
    cluster.call(NEAR);
    cluster.assert_served_by(&[3]);

    let mut cluster = with_far(&far);
    assert_eq!([cluster.call(None).0, cluster.call(None).0], [2, 3]);
    cluster.assert_served_by(&[1]);
}

#[test]
fn a_busy_donor_is_waited_for_but_not_for_ever() {
    let refuse = |cluster: &mut Cluster| {
        cluster.node(3).wants_snapshot = false;
        cluster.give(3, Input::SnapshotGenerated(Err(NoSnapshot::NotNow)));
    };
    let busy = || {
        let mut cluster = ordered();
        cluster.node(3).hold_snapshots = true;
        cluster.call(NEAR);
        refuse(&mut cluster);
        cluster
    };
    let mut cluster = busy();
    cluster.node(3).hold_snapshots = false;
    assert_eq!(cluster.call(NEAR), (3, DonorAnswer::Working));
    assert!(matches!(cluster.call(NEAR), (3, DonorAnswer::Sent(_))));
    cluster.assert_served_by(&[3]);

    let mut cluster = busy();
    while cluster.call(NEAR).1 == DonorAnswer::Working {
        refuse(&mut cluster);
    }
    cluster.assert_served_by(&[1]);
}

#[test]
fn a_region_that_cannot_commit_stops_waiting_for_its_donor() {
    let mut cluster = ordered();
    cluster.node(3).hold_snapshots = true;
    cluster.call(NEAR);
    cluster.loses = Box::new(|it| [2, 3].contains(&it.from.store.get()));
    for _ in 0..3 {
        if !cluster.node(1).orders.is_empty() {
            cluster.call(NEAR);
        }
    }
    cluster.tick(&[1], 4);
    assert_eq!(cluster.senders(), [1]);
}

#[test]
fn the_leader_sends_the_snapshot_if_the_donor_fails() {
    let faults: [fn(&mut Cluster); 3] = [
        |cluster| cluster.restart(3),
        |cluster| cluster.give(3, Input::SnapshotGenerated(Err(NoSnapshot::Failed))),
        |cluster| {
            cluster.loses = Box::new(|it| it.snapshot.is_some() && it.from.store == StoreId(3));
            cluster.node(3).hold_snapshots = false;
            cluster.settle();
        },
    ];
    for fault in faults {
        let mut cluster = ordered();
        cluster.node(3).hold_snapshots = true;
        cluster.call(NEAR);
        fault(&mut cluster);
        assert_eq!(cluster.call(NEAR), (3, DonorAnswer::Failed));
        cluster.assert_served_by(&[1]);
    }
}

#[test]
fn the_leader_sends_the_snapshot_if_a_reported_one_has_no_effect() {
    for beyond in [0, 1_000] {
        let mut cluster = ordered();
        let (_, order) = cluster.take_order();
        let answer = DonorAnswer::Sent(LogIndex(order.floor.get() + beyond));
        cluster.give(1, Input::DonorAnswered { order, answer });
        cluster.assert_served_by(&[1]);
    }
}

#[test]
fn a_follower_refuses_if_it_is_behind_in_another_term_busy_or_halted() {
    let mut cluster = ordered();
    let (_, order) = cluster.take_order();
    for wrong in [
        DonorOrder { floor: order.floor.next(), ..order },
        DonorOrder { term: order.term.next(), ..order },
        DonorOrder { target: voter(5).id, ..order },
        DonorOrder { is_repeat: true, ..order },
    ] {
        assert_eq!(cluster.ask(3, wrong, NEAR), DonorAnswer::Failed, "{wrong:?}");
    }
    assert_eq!(cluster.ask(3, order, NEAR), DonorAnswer::Working);
    assert_eq!(cluster.ask(3, order, NEAR), DonorAnswer::Failed);
    cluster.node(2).is_halted = true;
    cluster.write(1, put("c", "halts"));
    cluster.tick(&[1], 2);
    assert_eq!(cluster.ask(2, order, NEAR), DonorAnswer::Failed);
}

#[test]
fn a_donor_sends_nothing_for_a_former_leader() {
    let mut cluster = ordered();
    cluster.node(3).hold_snapshots = true;
    cluster.call(NEAR);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.tick(&[2], 4);
    cluster.node(3).hold_snapshots = false;
    cluster.settle();
    assert_eq!((cluster.senders(), cluster.node(3).discarded.len()), (vec![2], 1));
}

#[test]
fn a_donor_sends_no_snapshot_that_ends_in_another_term() {
    let mut cluster = ordered();
    cluster.node(3).hold_snapshots = true;
    cluster.call(NEAR);
    cluster.begin_snapshot(3);
    let manifest = cluster.node(3).making.as_mut().unwrap();
    manifest.term = manifest.term.next();
    cluster.node(3).hold_snapshots = false;
    cluster.settle();
    assert_eq!(cluster.call(NEAR), (3, DonorAnswer::Failed));
    cluster.assert_served_by(&[1]);
}

#[test]
fn a_target_takes_a_donation_only_in_the_term_of_its_last_entry() {
    let mut cluster = ordered();
    let packet = cluster.hold_donation();
    let mut later = packet.clone();
    later.message.term += 1;
    cluster.give(4, later.input());
    assert_eq!(cluster.node(4).refused.pop(), Some("its sender does not match the envelope"));

    cluster.holds_snapshots = true;
    for (from, to) in [(1, 2), (2, 1)] {
        cluster.admin(from, AdminCommand::TransferLeader { to: voter(to) });
        cluster.tick(&[to], 4);
    }
    assert_eq!(cluster.status(4).term, cluster.status(1).term);
    cluster.give(4, packet.input());
    assert!(!cluster.node(4).kinds.contains(&"install"));
}

#[test]
fn a_donor_forgets_an_order_that_is_not_repeated() {
    let mut cluster = ordered();
    cluster.call(NEAR);
    let (_, order) = cluster.take_order();
    cluster.tick(&[1, 3], 20);
    assert_eq!(cluster.ask(3, order, NEAR), DonorAnswer::Failed);
}

#[test]
fn a_donor_sends_nothing_once_its_leader_has_given_up() {
    let mut cluster = ordered();
    cluster.node(3).hold_snapshots = true;
    cluster.call(NEAR);
    let (_, order) = cluster.take_order();
    cluster.give(1, Input::DonorAnswered { order, answer: DonorAnswer::Failed });
    cluster.tick(&[1, 3], 20);
    cluster.node(3).hold_snapshots = false;
    cluster.assert_served_by(&[1]);
    assert_eq!(cluster.node(3).discarded.len(), 1);
}
