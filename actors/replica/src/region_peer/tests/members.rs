//! Tests of membership changes, both on descriptors and in a running group.
use super::cluster::{Cluster, Work, learner, options, put, region_of, voter};
use crate::region_peer::core::Input;
use crate::region_peer::core::members::{after_entry, conf_change, conf_state, refusal};
use crate::support::core::{SupportView, Supporter};
use raft::eraftpb::{Message, MessageType};
use troupe_types::raft_message::DiskRoom;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::support::PledgeNote;
use troupe_types::{Moment, Peer, PeerId, PeerRole, RegionEpoch, RegionError, StoreId};

fn with_role(store: u64, role: PeerRole) -> Peer {
    Peer { role, ..voter(store) }
}

#[test]
fn invalid_membership_changes_are_rejected() {
    use PeerChange::{AddLearner, AddVoter, Remove};
    let region = region_of(vec![voter(1), voter(2), voter(3), learner(4)]);
    let same_store = Peer::learner(PeerId(999), StoreId(2));
    let twice = Some("a replica is listed twice");
    let held = Some("the store already holds another replica of the Region");
    let voter_first = Some("a voter must be demoted to learner before it is removed");
    let table: &[(&[PeerChange], Option<&str>)] = &[
        (&[], Some("no changes were given")),
        (&[AddLearner(learner(5))], None),
        (&[AddVoter(voter(4))], None),
        (&[AddVoter(voter(4)), AddLearner(learner(3))], None),
        (&[Remove(learner(4))], None),
        (&[AddLearner(learner(3))], None),
        (&[AddVoter(voter(4)), AddLearner(learner(4))], twice),
        (&[AddLearner(same_store)], held),
        (&[Remove(voter(3))], voter_first),
        (&[Remove(learner(9))], Some("the replica is not a member")),
        (&[AddLearner(learner(4))], Some("the change is already in effect")),
        (&[AddVoter(voter(3)), AddLearner(learner(4))], Some("the change is already in effect")),
        (
            &[AddLearner(learner(5)), AddLearner(learner(6))],
            Some("learners must be changed one at a time"),
        ),
    ];
    for (changes, expected) in table {
        assert_eq!(refusal(&region, changes), *expected, "{changes:?}");
    }
    let alone = region_of(vec![voter(1)]);
    let none_left = Some("no voters would remain");
    assert_eq!(refusal(&alone, &[AddLearner(learner(1))]), none_left);
    let joint = region_of(vec![voter(1), with_role(2, PeerRole::IncomingVoter)]);
    let busy = Some("another change is in progress");
    assert_eq!(refusal(&joint, &[AddLearner(learner(5))]), busy);
}

#[test]
fn a_replica_is_swapped_through_a_joint_configuration() {
    let region = region_of(vec![voter(1), voter(2), voter(3), learner(4)]);
    let changes = [PeerChange::AddLearner(learner(3)), PeerChange::AddVoter(voter(4))];
    let joint = after_entry(&region, &changes);
    let demoting = with_role(3, PeerRole::DemotingVoter);
    let incoming = with_role(4, PeerRole::IncomingVoter);
    assert_eq!(joint.peers, [voter(1), voter(2), demoting, incoming]);
    assert_eq!(joint.epoch, RegionEpoch { conf_ver: 2, version: 1 });
    assert!(joint.is_joint());
    let raft = conf_state(&joint);
    assert_eq!(raft.voters, [101, 102, 104]);
    assert_eq!(raft.voters_outgoing, [101, 102, 103]);
    assert_eq!(raft.learners_next, [103]);
    assert!(raft.learners.is_empty() && raft.auto_leave);
    let after = after_entry(&joint, &[]);
    assert_eq!(after.peers, [voter(1), voter(2), learner(3), voter(4)]);
    assert_eq!(after.epoch.conf_ver, 3);
    let raft = conf_state(&after);
    assert_eq!((raft.voters, raft.learners), (vec![101, 102, 104], vec![103]));
    assert!(raft.voters_outgoing.is_empty() && !raft.auto_leave);
}

#[test]
fn a_single_change_needs_no_joint_configuration() {
    let region = region_of(vec![voter(1), voter(2), learner(3)]);
    let table = [
        (PeerChange::AddLearner(voter(4)), vec![voter(1), voter(2), learner(3), learner(4)]),
        (PeerChange::AddVoter(learner(3)), vec![voter(1), voter(2), voter(3)]),
        (PeerChange::AddLearner(voter(2)), vec![voter(1), learner(2), learner(3)]),
        (PeerChange::Remove(learner(3)), vec![voter(1), voter(2)]),
        (PeerChange::AddVoter(voter(1)), vec![voter(1), voter(2), learner(3)]),
    ];
    for (change, peers) in table {
        let after = after_entry(&region, &[change]);
        assert_eq!(after.peers, peers, "{change:?}");
        assert!(!after.is_joint());
        assert_eq!(conf_change(&[change]).get_changes().len(), 1);
    }
}

/// Regression: a Region's only voter promoted a replica that had just died, and lost its quorum.
#[test]
fn an_unresponsive_learner_is_not_promoted() {
    let mut cluster = Cluster::led();
    cluster.create(learner(4));
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 6);
    cluster.isolate(4);
    cluster.tick(&[1, 2, 3], 40);
    let promote = |cluster: &mut Cluster| {
        let promoted = cluster.change(1, vec![PeerChange::AddVoter(voter(4))]);
        cluster.tick(&[1], 4);
        cluster.reply(1, promoted).expect("a reply")
    };
    assert!(matches!(promote(&mut cluster), Err(RegionError::ChangeRefused { .. })));
    // A Store's response on behalf of a quarantined replica does not count as contact.
    let (from, epoch, message) = (learner(4), cluster.status(1).region.epoch, Message::default());
    cluster.give(
        1,
        Input::RaftReceived {
            from,
            epoch,
            is_halted: true,
            room: DiskRoom::PLENTY,
            message: Box::new(message),
            note: PledgeNote::None,
        },
    );
    assert!(matches!(promote(&mut cluster), Err(RegionError::ChangeRefused { .. })));
    cluster.heal();
    cluster.tick(&[1], 6);
    assert!(promote(&mut cluster).is_ok());
}

/// Regression: PD removed one replica before learning that another had died, leaving the remaining
/// two without a quorum.
#[test]
fn a_voter_needed_for_the_quorum_is_not_demoted() {
    let mut cluster = Cluster::led();
    cluster.isolate(2);
    cluster.tick(&[1, 3], 40);
    let demote = |cluster: &mut Cluster| {
        let demoted = cluster.change(1, vec![PeerChange::AddLearner(learner(3))]);
        cluster.tick(&[1], 4);
        cluster.reply(1, demoted).expect("a reply")
    };
    assert!(matches!(demote(&mut cluster), Err(RegionError::ChangeRefused { .. })));
    // The dead voter itself may be demoted.
    let removed = cluster.change(1, vec![PeerChange::AddLearner(learner(2))]);
    cluster.tick(&[1], 4);
    assert!(cluster.reply(1, removed).unwrap().is_ok());
    cluster.heal();
    cluster.tick(&[1], 6);
    assert!(demote(&mut cluster).is_ok());
}

/// Regression: a voter counted as long as its Store answered, even if it could store nothing.
#[test]
fn no_change_relies_on_a_store_that_cannot_write() {
    let stalled = Supporter {
        epoch: Default::default(),
        is_outdated: false,
        until: Moment::default(),
        is_heard: true,
        heard_at: Moment::default(),
        reaches_us: true,
        misses: Vec::new(),
        room: DiskRoom::PLENTY,
        is_stalled: true,
    };
    let demotion = (voter(2), PeerChange::AddLearner(learner(3)));
    let promotion = (learner(2), PeerChange::AddVoter(voter(2)));
    for (second, change) in [demotion, promotion] {
        let mut cluster = Cluster::with(region_of(vec![voter(1), second, voter(3)]));
        cluster.elect(1);
        let supporters = [(StoreId(2), stalled.clone())].into();
        cluster
            .node(1)
            .core
            .set_support_view(&SupportView { supporters, ..Default::default() }.into());
        let changed = cluster.change(1, vec![change]);
        cluster.tick(&[1], 4);
        let reply = cluster.reply(1, changed);
        assert!(matches!(reply, Some(Err(RegionError::ChangeRefused { .. }))), "{reply:?}");
    }
}

/// Found by the simulator: a replica was elected while the entry demoting it was in flight. It then
/// led indefinitely, since a leader cannot be removed.
#[test]
fn a_demoted_leader_transfers_leadership() {
    let mut cluster = Cluster::led();
    // Followers with a live leader refuse to elect another, so transfer leadership.
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.tick(&[2], 1);
    assert!(cluster.node(2).leads());
    cluster.loses = Box::new(|p| p.to == voter(2));
    cluster.change(2, vec![PeerChange::AddLearner(learner(1))]);
    cluster.isolate(2);
    cluster.tick(&[3], 12);
    cluster.elect(1);
    assert_eq!(cluster.node(1).region.peers, [learner(1), voter(2), voter(3)]);
    cluster.heal();
    cluster.tick(&[1, 2, 3], 4);
    assert!(!cluster.node(1).leads());
    assert!(cluster.node(2).leads() || cluster.node(3).leads());
}

/// Regression: with one voter left, raft-rs confirmed the read without asking that voter.
#[test]
fn a_demoted_leader_confirms_no_reads() {
    let mut cluster = Cluster::of(2);
    cluster.elect(2);
    cluster.loses = Box::new(|p| p.to == voter(2));
    cluster.change(2, vec![PeerChange::AddLearner(learner(1))]);
    cluster.tick(&[2], 30);
    cluster.heal();
    cluster.elect(1);
    assert_eq!(cluster.node(1).region.peers, [learner(1), voter(2)]);
    cluster.loses = Box::new(|p| p.to.store.get() == 1);
    cluster.tick(&[1, 2], 2);
    assert!(cluster.node(1).leads() && cluster.node(2).leads());
    cluster.write(2, put("a", "1"));
    let reader = cluster.read(1);
    cluster.give(1, Input::Flush);
    assert_eq!(cluster.node(1).permits.get(&reader), None);
}

/// Found by the simulator: PD mistook such a leader for a learner and tried to remove it directly,
/// so its Store was never drained.
#[test]
fn a_leader_created_as_a_learner_reports_itself_as_a_voter() {
    let mut cluster = Cluster::led();
    cluster.create(learner(4));
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 6);
    cluster.change(1, vec![PeerChange::AddVoter(voter(4))]);
    cluster.tick(&[1], 2);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(4) });
    cluster.tick(&[4], 2);
    assert!(cluster.node(4).leads());
    assert_eq!(cluster.node(4).reports.last().map(|report| report.leader), Some(voter(4)));
}

/// Found by the simulator: a voter was demoted and removed while partitioned. As a learner it never
/// campaigned and kept its last leader, so it was never reported to PD as an orphan.
#[test]
fn an_isolated_learner_forgets_its_leader() {
    let mut cluster = Cluster::led();
    cluster.create(learner(4));
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 6);
    assert_eq!(cluster.status(4).leader, Some(voter(1)));
    cluster.isolate(4);
    cluster.change(1, vec![PeerChange::Remove(learner(4))]);
    cluster.tick(&[1, 2, 3, 4], 10);
    assert_eq!(cluster.status(4).leader, Some(voter(1)), "not immediately");
    cluster.tick(&[1, 2, 3, 4], 20);
    assert_eq!(cluster.status(4).leader, None);
}

/// Regression: PD repeated a step on a stale report. raft-rs entered a no-op joint configuration
/// that the descriptor did not record, and a replica that restarted in it crashed on leaving it.
#[test]
fn a_swap_that_is_repeated_changes_nothing() {
    let mut cluster = Cluster::led();
    cluster.create(learner(4));
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 6);
    let changes = vec![PeerChange::AddLearner(learner(3)), PeerChange::AddVoter(voter(4))];
    cluster.change(1, changes.clone());
    cluster.tick(&[1], 4);
    // Store 2 applies only the first entry of the change.
    let epoch = cluster.node(1).region.epoch;
    cluster.node(2).hold_apply = true;
    let repeated = cluster.change(1, changes);
    cluster.tick(&[1], 2);
    if let Some(Work::Entries(mut entries)) = cluster.node(2).applies.pop_front() {
        entries.truncate(1);
        cluster.node(2).apply(entries);
    }
    cluster.node(2).hold_apply = false;
    cluster.restart(2);
    cluster.tick(&[1], 4);
    assert_eq!(cluster.node(1).region.epoch, epoch);
    let why = "the change is already in effect".to_owned();
    assert_eq!(cluster.reply(1, repeated), Some(Err(RegionError::ChangeRefused { why })));
}

/// Returns a cluster led by 1, from which learner 4 was removed while unreachable.
fn removed_while_unreachable() -> Cluster {
    let mut cluster = Cluster::led();
    cluster.create(learner(4));
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 6);
    cluster.isolate(4);
    cluster.change(1, vec![PeerChange::Remove(learner(4))]);
    cluster.tick(&[1], 2);
    cluster.heal();
    assert!(!cluster.node(4).is_destroyed);
    cluster
}

#[test]
fn a_replica_is_destroyed_when_expelled_with_a_newer_epoch() {
    let mut cluster = removed_while_unreachable();
    let own = cluster.node(4).region.epoch;
    cluster.give(4, Input::Expelled { epoch: own });
    assert!(!cluster.node(4).is_destroyed, "the epoch is not newer");
    let newer = cluster.node(1).region.epoch;
    assert!(newer.conf_ver > own.conf_ver);
    cluster.node(4).kinds.clear();
    cluster.give(4, Input::Expelled { epoch: newer });
    assert_eq!(cluster.node(4).kinds, ["lease", "destroy"]);
    cluster.node(4).kinds.clear();
    cluster.give(4, Input::PeerTick);
    assert!(cluster.node(4).kinds.is_empty(), "a destroyed replica has no output");
}

/// Regression: a write sent to a replica that was being removed failed with an unknown outcome.
#[test]
fn a_removed_replica_rejects_writes_as_not_applied() {
    let mut cluster = removed_while_unreachable();
    let newer = cluster.node(1).region.epoch;
    cluster.give(4, Input::Expelled { epoch: newer });
    let region = cluster.node(4).region.id;
    let refused = RegionError::RegionNotFound { region, store: StoreId(4) };
    let waiter = cluster.propose(4, put("a", "late"));
    assert_eq!(cluster.reply(4, waiter), Some(Err(refused)));
}

/// PD's descriptor may predate the replica's addition; acting on it would lose the replica's data.
#[test]
fn a_replica_ignores_an_expulsion_with_a_stale_epoch() {
    let mut cluster = Cluster::led();
    let before = cluster.node(1).region.epoch;
    cluster.create(learner(4));
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 6);
    cluster.give(4, Input::Expelled { epoch: before });
    assert!(!cluster.node(4).is_destroyed);
}

#[test]
fn a_replica_that_applies_its_own_removal_is_destroyed() {
    let mut cluster = Cluster::led();
    cluster.create(learner(4));
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 6);
    // The leader's apply lags, so the replica learns of the commit while it is still a member.
    cluster.node(1).hold_apply = true;
    cluster.change(1, vec![PeerChange::Remove(learner(4))]);
    cluster.tick(&[1], 2);
    assert!(cluster.node(4).is_destroyed);
}

#[test]
fn a_non_member_campaigning_with_a_stale_epoch_gets_a_tombstone() {
    let mut cluster = removed_while_unreachable();
    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgRequestPreVote);
    message.from = learner(4).id.get();
    message.term = 50;
    let epoch = cluster.node(4).region.epoch;
    let term = cluster.status(1).term;
    cluster.give(
        1,
        Input::RaftReceived {
            from: learner(4),
            epoch,
            is_halted: false,
            room: DiskRoom::PLENTY,
            message: Box::new(message.clone()),
            note: PledgeNote::None,
        },
    );
    assert_eq!(cluster.node(1).tombstones, [learner(4)]);
    assert_eq!(cluster.status(1).term, term, "the campaign does not disrupt the leader");
    // A new member that this replica does not know about yet has a newer epoch.
    let epoch = RegionEpoch { conf_ver: 99, ..epoch };
    message.from = learner(5).id.get();
    cluster.give(
        1,
        Input::RaftReceived {
            from: learner(5),
            epoch,
            is_halted: false,
            room: DiskRoom::PLENTY,
            message: Box::new(message),
            note: PledgeNote::None,
        },
    );
    assert_eq!(cluster.node(1).tombstones, [learner(4)]);
}

/// The replica's Store may have lost it to an undone split, and needs the start key to find that out.
#[test]
fn heartbeats_for_a_replica_that_is_down_carry_the_start_key() {
    let has_key = |cluster: &mut Cluster, store, msg_type| {
        let message = Message { to: voter(store).id.get(), msg_type, ..Message::default() };
        cluster.node(1).core.start_key_for(&message).is_some()
    };
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.isolate(3);
    assert!(!has_key(&mut cluster, 3, MessageType::MsgHeartbeat));
    cluster.tick(&[1], u32::try_from(options().down_after.as_millis() / 100).unwrap() + 2);
    assert!(has_key(&mut cluster, 3, MessageType::MsgHeartbeat));
    assert!(!has_key(&mut cluster, 3, MessageType::MsgAppend), "it could create an empty replica");
    assert!(!has_key(&mut cluster, 2, MessageType::MsgHeartbeat));
}

#[test]
fn a_leader_reports_elections_membership_changes_and_down_replicas() {
    let mut cluster = Cluster::led();
    let first = cluster.node(1).reports.clone();
    assert_eq!((first[0].leader, first[0].term.get()), (voter(1), 6));
    assert_eq!(first[0].region.peers, [voter(1), voter(2), voter(3)]);
    assert!(first[0].down.is_empty());
    cluster.node(1).reports.clear();
    cluster.isolate(3);
    let ticks = u32::try_from(options().down_after.as_millis() / 100).unwrap();
    cluster.tick(&[1], ticks - 2);
    assert!(cluster.node(1).reports.iter().all(|report| report.down.is_empty()));
    cluster.tick(&[1], 4);
    let report = cluster.node(1).reports.last().cloned().unwrap();
    assert_eq!(report.down, [voter(3).id]);
    assert_eq!(report.pending, [], "nothing was written, so no replica is behind");
    cluster.node(1).reports.clear();
    cluster.heal();
    cluster.tick(&[1], 3);
    assert!(cluster.node(1).reports.last().unwrap().down.is_empty());
    cluster.node(1).reports.clear();
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    let report = cluster.node(1).reports.last().cloned().unwrap();
    assert_eq!(report.region.epoch.conf_ver, 2);
    assert_eq!((report.pending, report.down), (vec![learner(4).id], vec![]));
    assert!(cluster.node(2).reports.is_empty(), "followers are silent");
}

#[test]
fn unchanged_reports_are_sent_periodically() {
    let mut cluster = Cluster::led();
    cluster.tick(&[1], 5);
    cluster.node(1).reports.clear();
    let every = u32::try_from(options().report_interval.as_millis() / 100).unwrap();
    cluster.tick(&[1], 2 * every);
    assert_eq!(cluster.node(1).reports.len(), 2);
    assert!(cluster.now > Moment(0));
}

/// Found by the simulator: a report rejected by a full mailbox was not re-sent until the next
/// interval, when the mailbox was full again. PD never learned about the Region.
#[test]
fn a_rejected_report_is_resent_immediately() {
    let mut cluster = Cluster::led();
    cluster.tick(&[1], 5);
    cluster.node(1).reports.clear();
    cluster.tick(&[1], 1);
    assert!(cluster.node(1).reports.is_empty());
    cluster.step(1, Input::ReportNow);
    cluster.tick(&[1], 1);
    assert_eq!(cluster.node(1).reports.len(), 1);
}

/// Regression: the leader transfer target was demoted to learner. On the next tick the only
/// remaining voter campaigned with entries that were not yet durable, and crashed.
#[test]
fn the_last_voter_keeps_leading_after_an_aborted_transfer() {
    let mut cluster = Cluster::of(2);
    cluster.elect(1);
    cluster.write(1, put("b", "1"));
    (cluster.node(1).hold_apply, cluster.node(2).hold_apply) = (true, true);
    cluster.change(1, vec![PeerChange::AddLearner(learner(2))]);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.node(1).hold_apply = false;
    cluster.settle();
    cluster.node(1).hold_disk = true;
    let waiter = cluster.write(1, put("b", "2"));
    cluster.tick(&[1], 3);
    cluster.node(1).hold_disk = false;
    cluster.tick(&[1], 30);
    assert!(cluster.node(1).leads());
    assert!(matches!(cluster.reply(1, waiter), Some(Ok(_))));
}

/// Regression (seed 200348): PD's order to promote a learner arrived just after the learner was
/// removed. It added the destroyed replica back, as a voter that could never respond.
#[test]
fn an_order_planned_for_an_older_membership_is_rejected() {
    let mut cluster = Cluster::led();
    cluster.change(1, vec![PeerChange::AddLearner(learner(3))]);
    let planned_for = Some(cluster.status(1).region.epoch);
    cluster.change(1, vec![PeerChange::Remove(learner(3))]);
    let command = AdminCommand::ChangePeers { changes: vec![PeerChange::AddVoter(voter(3))] };
    let waiter = cluster.waiter();
    cluster.give(1, Input::AdminRequest { command, planned_for, waiter });
    cluster.settle();
    assert_eq!(cluster.status(1).region.peers, [voter(1), voter(2)]);
    assert!(matches!(cluster.reply(1, waiter), Some(Err(RegionError::ChangeRefused { .. }))));
}
