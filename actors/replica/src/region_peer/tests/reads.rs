//! ReadIndex: what confirms a read, and what must not.
use super::cluster::{Cluster, FOREVER, TICK, put, voter};
use crate::region_peer::core::Input;
use raft::eraftpb::MessageType;
use std::collections::BTreeSet;
use troupe_types::request::AdminCommand;
use troupe_types::{LogIndex, RegionError};

/// Returns the contexts of the read rounds on the wire.
fn contexts(cluster: &Cluster) -> Vec<Vec<u8>> {
    let beats = cluster.wire.iter().filter(|p| p.is(MessageType::MsgHeartbeat));
    beats.map(|p| p.message.context.to_vec()).filter(|context| !context.is_empty()).collect()
}

/// etcd#7331: a new leader does not know the commit index until it commits in its own term.
#[test]
fn a_read_waits_for_the_first_commit_of_the_term() {
    let mut cluster = Cluster::of(3);
    cluster.loses = Box::new(|p| p.is(MessageType::MsgAppend));
    for _ in 0..25 {
        cluster.tick(&[1], 1);
        if cluster.node(1).leads() {
            break;
        }
    }
    assert!(cluster.node(1).leads());
    let reader = cluster.read(1);
    cluster.step(1, Input::Flush);
    cluster.tick(&[1], 4);
    assert_eq!(cluster.node(1).permits.get(&reader), None);
    cluster.heal();
    cluster.tick(&[1], 4);
    let own_first = cluster.status(1).committed;
    assert_eq!(own_first, LogIndex(6));
    assert_eq!(cluster.node(1).permits.get(&reader), Some(&own_first));
}

/// raft-rs tells rounds apart by their context alone.
#[test]
fn a_read_context_is_never_reused() {
    let mut cluster = Cluster::led();
    let mut seen = BTreeSet::new();
    for leader in [1, 2, 1] {
        if !cluster.node(leader).leads() {
            cluster.admin(3 - leader, AdminCommand::TransferLeader { to: voter(leader) });
            cluster.tick(&[leader], 1);
        }
        for _ in 0..3 {
            cluster.read(leader);
            cluster.step(leader, Input::Flush);
            let round: BTreeSet<_> = contexts(&cluster).into_iter().collect();
            assert_eq!(round.len(), 1);
            assert!(seen.is_disjoint(&round), "{round:?} was reused");
            seen.extend(round);
            cluster.settle();
        }
    }
    assert_eq!(seen.len(), 9);
}

/// etcd#20418: a leader that is unaware it was deposed must not let a response to an earlier round,
/// or a replayed read context, confirm a later read.
#[test]
fn late_responses_to_an_earlier_round_confirm_nothing() {
    let mut cluster = Cluster::led();
    cluster.arrived.clear();
    let first = cluster.read(1);
    cluster.step(1, Input::Flush);
    cluster.settle();
    assert!(cluster.node(1).permits.contains_key(&first));
    let late: Vec<_> = cluster.arrived.iter().filter(|p| p.to == voter(1)).cloned().collect();
    let is_round = |p: &&super::cluster::Packet| !p.message.context.is_empty();
    assert!(late.iter().any(|p| is_round(&p)), "the round got a response");

    cluster.isolate(1);
    let second = cluster.read(1);
    cluster.step(1, Input::Flush);
    cluster.settle();
    for mut packet in late {
        cluster.give(1, packet.clone().input());
        let context = packet.message.context.clone();
        packet.message.set_msg_type(MessageType::MsgReadIndex);
        packet.message.context = context.clone();
        let entry = raft::eraftpb::Entry { data: context, ..Default::default() };
        packet.message.entries = vec![entry].into();
        cluster.give(1, packet.clone().input());
        packet.message.entries.clear();
        packet.message.set_msg_type(MessageType::MsgHeartbeatResponse);
        cluster.give(1, packet.input());
        cluster.settle();
    }
    assert_eq!(cluster.node(1).permits.get(&second), None);
    assert_eq!(cluster.reply(1, second), None, "the read is still pending");
}

/// tikv#7971: a read that follows a write sees it, regardless of batching.
#[test]
fn a_read_sees_an_acknowledged_write() {
    let mut cluster = Cluster::led();
    let early = cluster.read(1);
    cluster.propose(1, put("b", "1"));
    cluster.step(1, Input::Flush);
    cluster.settle();
    let written_at = cluster.status(1).applied;
    let late = cluster.read(1);
    cluster.step(1, Input::Flush);
    cluster.settle();
    let node = cluster.node(1);
    assert!(node.permits[&early] <= written_at);
    assert_eq!(node.permits[&late], written_at);
}

#[test]
fn the_index_for_a_follower_read_is_announced_unasked() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("a", "1"));
    let (written, waiter) = (cluster.node(1).applied.0, cluster.waiter());
    assert!(cluster.node(2).applied.0 < written);
    cluster.give(1, Input::CommitQuery { deadline: FOREVER, waiter });
    cluster.settle();
    assert_eq!(cluster.node(1).permits[&waiter], written);
    assert_eq!(cluster.node(2).applied.0, written);
}

/// Regression: a lagging replica retained every reader that had ever waited for it.
#[test]
fn readers_that_gave_up_are_dropped_while_a_replica_lags() {
    let mut cluster = Cluster::led();
    cluster.isolate(2);
    let index = LogIndex(1000);
    let deadline = cluster.now.after(TICK * 3);
    cluster.step(2, Input::AppliedQuery { index, deadline, waiter: 700 });
    cluster.step(2, Input::AppliedQuery { index, deadline: FOREVER, waiter: 701 });
    cluster.tick(&[2], 2);
    assert_eq!(cluster.reply(2, 700), None);
    cluster.tick(&[2], 1);
    assert_eq!(cluster.reply(2, 700), Some(Err(RegionError::DeadlineExceeded)));
    assert_eq!(cluster.reply(2, 701), None);
}

/// For example, the followers' disks are full: they vote, but cannot store the first entry.
#[test]
fn readers_that_gave_up_are_dropped_while_a_leader_cannot_commit() {
    let mut cluster = Cluster::of(3);
    cluster.loses = Box::new(|p| p.is(MessageType::MsgAppend));
    cluster.tick(&[1], 25);
    assert!(cluster.node(1).leads());
    let deadline = cluster.now.after(TICK * 3);
    cluster.give(1, Input::ReadIndexQuery { deadline, waiter: 700 });
    let patient = cluster.read(1);
    cluster.tick(&[1], 3);
    assert_eq!(cluster.reply(1, 700), Some(Err(RegionError::DeadlineExceeded)));
    cluster.heal();
    cluster.tick(&[1], 4);
    assert!(cluster.node(1).permits.contains_key(&patient));
}

#[test]
fn a_deposed_leader_fails_its_pending_reads() {
    let mut cluster = Cluster::led();
    cluster.isolate(1);
    let waiting = cluster.read(1);
    cluster.step(1, Input::Flush);
    let unsent = cluster.read(1);
    cluster.tick(&[1], 30);
    for reader in [waiting, unsent] {
        let reply = cluster.reply(1, reader);
        assert!(matches!(reply, Some(Err(RegionError::NotLeader { .. }))), "{reply:?}");
    }
}

/// Regression: the read returned a write of the new leader, which had not applied it yet and so went on
/// returning the older value.
#[test]
fn a_deposed_leader_fails_a_confirmed_read_that_waits_for_apply() {
    let mut cluster = Cluster::led();
    cluster.node(1).hold_apply = true;
    cluster.write(1, put("a", "1"));
    let reader = cluster.read(1);
    cluster.give(1, Input::Flush);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.tick(&[2], 1);
    assert!(cluster.node(2).leads());
    cluster.write(2, put("a", "2"));
    cluster.node(1).hold_apply = false;
    cluster.settle();
    assert_eq!(cluster.node(1).permits.get(&reader), None);
    let reply = cluster.reply(1, reader);
    assert!(matches!(reply, Some(Err(RegionError::NotLeader { .. }))), "{reply:?}");
}
