//! Tests of how the leader lease is renewed and lost.
use super::cluster::{Cluster, LEASE, options, put, voter};
use crate::region_peer::core::lease::Lease;
use crate::region_peer::core::{Input, Output};
use raft::eraftpb::{Message, MessageType};
use std::time::Duration;
use troupe_types::raft_message::DiskRoom;
use troupe_types::request::AdminCommand;
use troupe_types::support::PledgeNote;
use troupe_types::{Moment, RegionEpoch, Term};

#[test]
fn a_lease_grows_in_its_own_term_only_and_never_shrinks() {
    let mut lease = Lease::of_term(Term(6));
    let second = Duration::from_nanos(1000);
    assert_eq!(lease.renew(Term(6), Moment(500), second), Some(Moment(1500)));
    assert_eq!(lease.renew(Term(5), Moment(900), second), None, "another term");
    assert_eq!(lease.renew(Term(7), Moment(900), second), None, "another term");
    assert_eq!(lease.renew(Term(6), Moment(400), second), None, "older");
    assert_eq!(lease.renew(Term(6), Moment(500), second), None, "unchanged");
    for (now, valid) in [(0, true), (1499, true), (1500, false), (u64::MAX, false)] {
        assert_eq!(lease.is_valid(Moment(now)), valid, "at {now}");
    }
    lease.forfeit();
    assert!(!lease.is_valid(Moment(0)));
    assert_eq!(lease.renew(Term(6), Moment(9000), second), None, "for the rest of the term");
}

/// A follower's election clock may be almost one tick ahead of the leader's message.
#[test]
fn the_lease_is_shorter_than_the_shortest_election() {
    assert_eq!(options().lease_length(), LEASE);
    let mut short = options();
    short.lease = Duration::from_millis(300);
    assert_eq!(short.lease_length(), Duration::from_millis(300));
    for election_ticks in [2, 3, 10, 100] {
        let options = crate::region_peer::core::CoreOptions { election_ticks, ..options() };
        let ticks = u32::try_from(election_ticks).unwrap();
        assert!(options.lease_length() < options.tick * (ticks - 1));
    }
}

#[test]
fn a_confirmed_read_renews_the_lease_from_when_its_round_began() {
    let mut cluster = Cluster::led();
    let sent = cluster.now;
    cluster.read(1);
    cluster.step(1, Input::Flush);
    cluster.now = cluster.now.after(Duration::from_millis(70));
    cluster.settle();
    assert_eq!(cluster.node(1).lease, sent.after(LEASE));
    assert!(cluster.status(1).lease_valid);
    cluster.now = sent.after(LEASE);
    assert!(!cluster.status(1).lease_valid);
}

/// tikv#1593: a transfer target campaigns immediately, however fresh the lease is and however late
/// `MsgTimeoutNow` arrives.
#[test]
fn a_transfer_ends_the_lease_for_the_rest_of_the_term() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    assert!(cluster.status(1).lease_valid);
    cluster.loses = Box::new(|p| p.is(MessageType::MsgTimeoutNow));
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    assert_eq!(cluster.node(1).lease, Moment(0));
    cluster.read(1);
    cluster.step(1, Input::Flush);
    cluster.settle();
    cluster.write(1, put("b", "2"));
    assert_eq!(cluster.node(1).lease, Moment(0));
    // The transfer fails, but `MsgTimeoutNow` may still be in flight. A new lease needs a new term.
    let term = cluster.status(1).term;
    cluster.tick(&[1], 9);
    assert_eq!((cluster.status(1).term, cluster.node(1).lease), (term, Moment(0)));
    cluster.heal();
    cluster.tick(&[1, 2, 3], 45);
    let leader = (1..=3).find(|store| cluster.node(*store).leads()).expect("a leader");
    cluster.write(leader, put("b", "3"));
    let status = cluster.status(leader);
    assert!(status.term > term && status.lease_valid);
}

/// Regression: `MsgTimeoutNow` was sent only once. If it was lost, writes were rejected for an
/// election timeout, and then there was no leader for up to two more.
#[test]
fn a_lost_timeout_now_is_resent() {
    let mut cluster = Cluster::led();
    cluster.loses = Box::new(|p| p.is(MessageType::MsgTimeoutNow));
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    assert!(cluster.node(1).leads());
    cluster.heal();
    cluster.tick(&[1], 1);
    assert!(cluster.node(2).leads());
}

#[test]
fn a_leader_is_reelected_after_a_failed_transfer() {
    let mut cluster = Cluster::led();
    let term = cluster.status(1).term;
    cluster.isolate(2);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.tick(&[1, 3], 11);
    let status = cluster.status(1);
    assert!(cluster.node(1).leads() && status.term > term);
    let written = cluster.write(1, put("b", "1"));
    assert!(matches!(cluster.reply(1, written), Some(Ok(_))));
    assert!(cluster.status(1).lease_valid);
}

/// Store 3, already in a later term, rejected an old campaign by store 2. The rejection arrives
/// long after store 2 has acknowledged leader 1, which may still be serving lease reads.
#[test]
fn a_late_response_does_not_let_a_follower_vote_within_the_lease() {
    for kind in [
        MessageType::MsgRequestPreVoteResponse,
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgAppendResponse,
        MessageType::MsgHeartbeatResponse,
    ] {
        let mut cluster = Cluster::led();
        cluster.write(1, put("b", "1"));
        cluster.tick(&[1], 2);
        let status = cluster.status(2);
        let mut answer = Message::default();
        answer.set_msg_type(kind);
        (answer.from, answer.to) = (voter(3).id.get(), voter(2).id.get());
        answer.term = status.term.get() + 1;
        answer.reject = true;
        let (from, epoch) = (voter(3), RegionEpoch::INITIAL);
        cluster.give(
            2,
            Input::RaftReceived {
                from,
                epoch,
                is_halted: false,
                room: DiskRoom::PLENTY,
                message: Box::new(answer),
                note: PledgeNote::None,
            },
        );
        assert_eq!(cluster.status(2).term, status.term, "{kind:?}");
        assert_eq!(cluster.status(2).leader, Some(voter(1)), "{kind:?}");
    }
}

/// Regression: a stopping node's leader transfer forfeited the core's lease without publishing that,
/// so gateways kept reading from the old leader while the new one accepted writes.
#[test]
fn stepping_aside_withdraws_the_lease_before_sending_timeout_now() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    assert!(cluster.status(1).lease_valid);
    cluster.node(1).kinds.clear();
    cluster.give(1, Input::StepAside { require_free_space: false });
    let kinds = cluster.node(1).kinds.clone();
    let at = |kind| kinds.iter().position(|other| *other == kind);
    assert!(at("lease").is_some() && at("lease") < at("send"), "{kinds:?}");
    assert_eq!(cluster.node(1).lease, Moment(0));
    cluster.settle();
    assert!(cluster.node(2).leads() || cluster.node(3).leads());
}

/// Regression: two nodes stopping together passed leadership back and forth, never to the third.
#[test]
fn stepping_aside_avoids_the_previous_leader() {
    let mut cluster = Cluster::of(3);
    cluster.elect(2);
    cluster.write(2, put("b", "1"));
    cluster.loses = Box::new(|p| p.is(MessageType::MsgAppendResponse));
    cluster.admin(2, AdminCommand::TransferLeader { to: voter(3) });
    cluster.give(3, Input::StepAside { require_free_space: false });
    cluster.settle();
    assert!(cluster.node(3).leads(), "follower progress is not known yet");
    cluster.heal();
    cluster.tick(&[3], 3);
    cluster.give(3, Input::StepAside { require_free_space: false });
    cluster.settle();
    assert!(cluster.node(1).leads());
    // The former leader is better than none.
    cluster.isolate(2);
    cluster.tick(&[1], 21);
    cluster.give(1, Input::StepAside { require_free_space: false });
    cluster.settle();
    assert!(cluster.node(3).leads());
}

/// etcd#15247: a leader with a stuck disk keeps its lease through heartbeats, so its Region soon serves
/// no writes even though the other replicas could.
#[test]
fn a_leader_whose_disk_is_stuck_lets_another_lead() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.node(1).hold_disk = true;
    let stuck = cluster.write(1, put("b", "2"));
    cluster.tick(&[1, 2, 3], 9);
    assert!(cluster.node(1).leads(), "a short stall changes nothing");
    assert!(matches!(cluster.reply(1, stuck), Some(Ok(_))));
    cluster.tick(&[1, 2, 3], 1);
    assert!(!cluster.node(1).leads());
    assert_eq!(cluster.node(1).lease, Moment(0));
    cluster.tick(&[1, 2, 3], 45);
    let leader = (2..=3).find(|store| cluster.node(*store).leads()).expect("a leader");
    let written = cluster.write(leader, put("b", "3"));
    assert!(matches!(cluster.reply(leader, written), Some(Ok(_))));
    cluster.node(1).hold_disk = false;
    cluster.settle();
    cluster.tick(&[1, 2, 3], 5);
    assert_eq!(cluster.node(1).commands, [put("b", "1"), put("b", "2"), put("b", "3")]);
}

#[test]
fn a_lone_leader_waits_for_its_disk() {
    let mut cluster = Cluster::of(1);
    cluster.elect(1);
    cluster.node(1).hold_disk = true;
    let written = cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 50);
    assert!(cluster.node(1).leads());
    cluster.node(1).hold_disk = false;
    cluster.settle();
    assert!(matches!(cluster.reply(1, written), Some(Ok(_))));
}

/// Readers on other threads go on until they see the revocation, which a flush would be too late for.
#[test]
fn a_deposed_leader_revokes_its_lease_before_it_releases_a_pledge() {
    let mut cluster = Cluster::led();
    let term = cluster.node(1).delegate.as_ref().unwrap().term;
    let from_follower = |message: Message, note| Input::RaftReceived {
        from: voter(2),
        epoch: RegionEpoch::INITIAL,
        is_halted: false,
        room: DiskRoom::PLENTY,
        message: Box::new(Message { from: 102, to: 101, ..message }),
        note,
    };
    let mut newer = Message { term: term.next().get(), ..Message::default() };
    newer.set_msg_type(MessageType::MsgAppendResponse);
    let (now, mut out) = (cluster.now, Vec::new());
    let core = &mut cluster.node(1).core;
    core.step(now, from_follower(newer, PledgeNote::None), &mut out);
    let mut reminder = Message::default();
    reminder.set_msg_type(MessageType::MsgHup);
    core.step(now, from_follower(reminder, PledgeNote::Reminder(term)), &mut out);
    let released = out.iter().position(|it| matches!(it, Output::Note(..))).unwrap();
    assert!(out[..released].iter().any(|it| matches!(it, Output::Lease(Moment(0)))));
}
