//! Tests of replicas that need a snapshot because the log was truncated.
use super::cluster::{Cluster, Packet, TICK, Work, learner, options, put, voter};
use super::logs::cut;
use crate::region_peer::core::Input;
use crate::snapshot::NoSnapshot;
use raft::eraftpb::MessageType;
use std::path::PathBuf;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::{LogIndex, RegionError, RegionId, StoreId, Term};

/// Returns the number of ticks after which a silent replica counts as down.
fn down_after() -> u32 {
    u32::try_from(options().down_after.as_millis() / TICK.as_millis()).unwrap()
}

/// Returns a cluster in which Store 3 lacks entries that the leader has truncated.
pub(super) fn far_behind() -> Cluster {
    let mut cluster = Cluster::led();
    cluster.isolate(3);
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    cut(&mut cluster, 1);
    cluster
}

/// Returns five voters, with Stores 4 and 5 lacking entries that the leader has truncated.
pub(super) fn two_far_behind() -> Cluster {
    let mut cluster = Cluster::of(5);
    cluster.elect(1);
    cluster.loses = Box::new(|p| p.to.store.get() >= 4 || p.from.store.get() >= 4);
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    cut(&mut cluster, 1);
    cluster
}

/// Regression: the learner's disk was full, and PD chose the same Store again after each timeout.
#[test]
fn a_learner_that_does_not_get_its_snapshot_is_reported_as_down() {
    let mut cluster = Cluster::led();
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    cluster.tick(&[1], 4);
    cut(&mut cluster, 1);
    cluster.create(learner(4));
    cluster.loses = Box::new(|packet| packet.snapshot.is_some());
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 6);
    assert_eq!(cluster.node(1).reports.last().unwrap().down, [learner(4).id]);
    cluster.heal();
    cluster.tick(&[1], 20);
    assert_eq!(cluster.node(1).reports.last().unwrap().down, []);
}

/// Regression: raft-rs panics if it campaigns with a log that starts after the applied index, so a
/// replica crashed when its leader died during an installation.
#[test]
fn a_replica_does_not_campaign_while_it_installs_a_snapshot() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(3).hold_apply = true;
    cluster.tick(&[1], 4);
    assert!(matches!(cluster.node(3).applies.back(), Some(Work::Install(_))));
    cluster.isolate(1);
    cluster.tick(&[3], 50);
    assert_eq!(cluster.status(3).leader, None);
    // The data is installed, but the log on disk still ends before the snapshot.
    cluster.node(3).hold_disk = true;
    cluster.node(3).hold_apply = false;
    cluster.settle();
    cluster.tick(&[3], 50);
    cluster.node(3).hold_disk = false;
    cluster.settle();
    cluster.tick(&[2, 3], 50);
    assert!(cluster.node(2).leads() || cluster.node(3).leads());
}

/// Regression: such responses renewed a timed lease, but a crash would have freed the replica's vote.
#[test]
fn an_installing_replica_confirms_no_leader_of_a_term_that_it_has_not_persisted() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(3).hold_apply = true;
    cluster.tick(&[1], 4);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.tick(&[2], 2);
    assert!(cluster.node(2).leads());
    cluster.isolate(1);
    let read = cluster.read(2);
    cluster.tick(&[2], 6);
    assert_eq!(cluster.reply(2, read), None);
    assert_eq!(cluster.node(2).permits.get(&read), None);
}

/// B11. Also checks that the log is reset only after the data is in place.
#[test]
fn nothing_is_persisted_while_a_snapshot_is_installed() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(3).hold_apply = true;
    cluster.node(3).kinds.clear();
    cluster.tick(&[1], 4);
    cluster.write(1, put("c", "after"));
    assert!(cluster.node(3).kinds.contains(&"install"));
    assert!(!cluster.node(3).kinds.contains(&"persist"), "{:?}", cluster.node(3).kinds);
    assert_eq!(cluster.node(3).applies.len(), 1, "no entry overtakes the snapshot");
    cluster.node(3).hold_apply = false;
    cluster.settle();
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
    assert_eq!(cluster.node(3).commands, [put("c", "after")]);
}

/// Regression: the replica was notified of its removal once, and not again until the installation
/// finished, which on a full disk never happened.
#[test]
fn a_replica_can_be_removed_while_it_installs_a_snapshot() {
    let mut cluster = far_behind();
    cluster.node(3).hold_apply = true;
    cluster.heal();
    cluster.tick(&[1], 4);
    assert!(matches!(cluster.node(3).applies.front(), Some(Work::Install(_))));
    let mut epoch = cluster.node(1).region.epoch;
    cluster.give(3, Input::Expelled { epoch });
    assert!(!cluster.node(3).is_destroyed, "the snapshot has the same epoch");
    epoch.conf_ver += 1;
    cluster.give(3, Input::Expelled { epoch });
    assert!(cluster.node(3).is_destroyed);
    cluster.node(3).hold_apply = false;
    cluster.node(3).kinds.clear();
    cluster.settle();
    assert!(cluster.node(3).kinds.is_empty(), "{:?}", cluster.node(3).kinds);
}

/// Regression: a busy Region truncated its log while the snapshot was sent and installed. The
/// replica then lacked entries that no longer existed and needed another snapshot, indefinitely.
#[test]
fn a_replica_of_a_busy_region_catches_up_with_one_snapshot() {
    let mut cluster = far_behind();
    let busy = |cluster: &mut Cluster| {
        for i in 0..options().log_keep_entries * 2 {
            cluster.write(1, put("c", &i.to_string()));
        }
        cluster.tick(&[1], 1);
        cut(cluster, 1);
    };
    cluster.heal();
    cluster.node(1).kinds.clear();
    cluster.node(1).hold_snapshots = true;
    cluster.tick(&[1], 4);
    busy(&mut cluster);
    cluster.begin_snapshot(1);
    busy(&mut cluster);
    cluster.node(1).hold_snapshots = false;
    let packet = catch_snapshot(&mut cluster);
    cut(&mut cluster, 1);
    busy(&mut cluster);
    cluster.give(1, packet.sent(true));
    cluster.node(3).hold_apply = true;
    cluster.give(3, packet.input());
    busy(&mut cluster);
    // The installation takes longer than the timeout for a silent replica.
    cluster.node(1).reports.clear();
    cluster.tick(&[1], 2 * down_after());
    assert!(cluster.node(1).reports.iter().all(|report| report.down.is_empty()));
    busy(&mut cluster);
    cluster.node(3).hold_apply = false;
    cluster.settle();
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
    assert_eq!(cluster.node(1).kinds.iter().filter(|kind| **kind == "generate").count(), 1);
    // Once the replica has caught up, no entries are kept for it.
    busy(&mut cluster);
    let status = cluster.status(1);
    assert_eq!(status.first_index, status.applied.next());
}

/// Regression: each Region retained its log from the moment it requested a snapshot, although a
/// thousand Regions may be waiting for the snapshot thread.
#[test]
fn no_entries_are_kept_for_a_queued_snapshot() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(1).hold_snapshots = true;
    cluster.tick(&[1], 4);
    assert!(cluster.node(1).wants_snapshot);
    let kept = options().log_keep_entries;
    for i in 0..kept * 2 {
        cluster.write(1, put("c", &i.to_string()));
    }
    let applied = cluster.status(1).applied.get();
    assert_eq!(cut(&mut cluster, 1), LogIndex(applied - kept + 1));
}

/// Regression: a healthy leader's log grew for as long as a snapshot was in flight.
#[test]
fn a_log_is_kept_for_a_snapshot_up_to_a_limit() {
    let mut cluster = far_behind();
    let packet = catch_snapshot(&mut cluster);
    let entries = options().log_after_snapshot / 900;
    for _ in 0..entries / 2 {
        cluster.write(1, put("c", &"x".repeat(900)));
    }
    assert!(cut(&mut cluster, 1) <= packet.snapshot.as_ref().unwrap().0.index.next());
    for _ in 0..entries {
        cluster.write(1, put("c", &"x".repeat(900)));
    }
    let first = cut(&mut cluster, 1).get();
    let kept = cluster.status(1).applied.get() + 1 - first;
    assert!(kept <= 6, "{kept} entries were kept that no replica can use");
    // This snapshot arrives too late, but the next one succeeds.
    cluster.give(1, packet.sent(true));
    cluster.give(3, packet.input());
    cluster.settle();
    cluster.tick(&[1], 6);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
}

/// Regression: a replica with no space to install its snapshot still responded to heartbeats, so the
/// log kept for it filled the leader's disk too.
#[test]
fn a_log_is_kept_for_a_snapshot_only_while_the_disk_has_space() {
    let mut cluster = far_behind();
    let waits = catch_snapshot(&mut cluster);
    cluster.give(1, waits.sent(true));
    let kept = options().log_keep_entries;
    for i in 0..kept * 2 {
        cluster.write(1, put("c", &i.to_string()));
    }
    let applied = cluster.status(1).applied.get();
    assert!(cut(&mut cluster, 1).get() < applied - kept);
    cluster.give(1, Input::LogMayBeCut { durable: LogIndex(applied), is_nearly_full: true });
    assert_eq!(cluster.status(1).first_index, LogIndex(applied - kept + 1));
}

/// Regression: PD kept requesting a leader transfer to a replica that was waiting for a snapshot.
/// Each attempt blocked writes for an election timeout and restarted the snapshot.
#[test]
fn leadership_is_not_transferred_to_a_replica_that_needs_a_snapshot() {
    let mut cluster = far_behind();
    let refused = cluster.admin(1, AdminCommand::TransferLeader { to: voter(3) });
    let why = "the target is far behind".to_owned();
    assert_eq!(cluster.reply(1, refused), Some(Err(RegionError::ChangeRefused { why })));
    let written = cluster.write(1, put("c", "1"));
    assert!(matches!(cluster.reply(1, written), Some(Ok(_))));
}

/// Regression: the log was truncated while a snapshot was being re-sent to an unreachable replica,
/// so the snapshot was stale on arrival and another one was needed.
#[test]
fn the_log_is_kept_for_a_silent_replica_while_its_snapshot_is_being_sent() {
    let mut cluster = far_behind();
    let packet = catch_snapshot(&mut cluster);
    cluster.isolate(3);
    for i in 0..options().log_keep_entries * 2 {
        cluster.write(1, put("c", &i.to_string()));
    }
    cluster.tick(&[1], 2 * down_after());
    cut(&mut cluster, 1);
    cluster.heal();
    cluster.give(1, packet.sent(true));
    cluster.give(3, packet.input());
    cluster.settle();
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
    assert_eq!(snapshot_requests(&mut cluster), 1, "the snapshot came too late");
}

/// Regression: a snapshot from an earlier term failed minutes later, and the failure was attributed
/// to the one then in flight. The log was truncated past it, so a third was needed.
#[test]
fn the_failure_of_an_older_snapshot_does_not_affect_a_newer_one() {
    let mut cluster = far_behind();
    let older = catch_snapshot(&mut cluster);
    cluster.loses = Box::new(|_| true);
    cluster.tick(&[1], 30);
    assert!(!cluster.node(1).leads());
    // Store 2 times out on its leader and may vote again.
    cluster.tick(&[2], 12);
    cluster.isolate(3);
    cluster.elect(1);
    cluster.write(1, put("c", "1"));
    let newer = catch_snapshot(&mut cluster);
    assert!(newer.snapshot.as_ref().unwrap().0.index > older.snapshot.as_ref().unwrap().0.index);
    cluster.node(1).kinds.clear();
    cluster.give(1, older.sent(false));
    for i in 0..options().log_keep_entries * 2 {
        cluster.write(1, put("c", &i.to_string()));
    }
    cut(&mut cluster, 1);
    cluster.give(1, newer.sent(true));
    cluster.give(3, newer.input());
    cluster.settle();
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
    assert_eq!(snapshot_requests(&mut cluster), 0, "another snapshot was generated");
}

/// Found by the simulator: the leader was re-elected while its snapshot was in flight. The snapshot
/// was discarded, leaving the Region without a quorum until another could be generated.
#[test]
fn a_snapshot_that_its_leader_sent_in_an_earlier_term_is_installed() {
    let mut cluster = far_behind();
    let packet = catch_snapshot(&mut cluster);
    cluster.isolate(3);
    cluster.loses = Box::new(|_| true);
    cluster.tick(&[1], 30);
    assert!(!cluster.node(1).leads());
    cluster.tick(&[2], 12);
    cluster.heal();
    cluster.node(1).hold_snapshots = true;
    cluster.elect(1);
    cluster.tick(&[1], 4);
    assert!(cluster.status(1).term > Term(packet.message.term));
    assert_eq!(cluster.status(3).applied, LogIndex(6));
    let index = packet.snapshot.as_ref().unwrap().0.index;
    cluster.give(3, packet.input());
    cluster.settle();
    assert!(cluster.status(3).applied >= index);
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
}

/// A busy Region's log must not keep growing for a replica that died after receiving its snapshot.
#[test]
fn entries_kept_for_a_silent_replica_are_eventually_truncated() {
    let mut cluster = far_behind();
    let lost = catch_snapshot(&mut cluster);
    cluster.give(1, lost.sent(true));
    cluster.isolate(3);
    let kept = options().log_keep_entries;
    for i in 0..kept * 2 {
        cluster.write(1, put("c", &i.to_string()));
    }
    let applied = cluster.status(1).applied.get();
    assert!(cut(&mut cluster, 1) < LogIndex(applied - kept + 1), "kept for the snapshot receiver");
    cluster.tick(&[1], down_after());
    assert!(cluster.node(1).leads());
    let applied = cluster.status(1).applied.get();
    assert_eq!(cut(&mut cluster, 1), LogIndex(applied - kept + 1));
}

#[test]
fn a_lost_snapshot_is_regenerated_and_resent() {
    let mut cluster = far_behind();
    cluster.loses = Box::new(|p| p.snapshot.is_some());
    cluster.tick(&[1], 6);
    assert_eq!(cluster.status(3).applied, LogIndex(6));
    cluster.heal();
    cluster.tick(&[1], 6);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
}

/// Intercepts the leader's snapshot message to store 3.
fn catch_snapshot(cluster: &mut Cluster) -> Packet {
    cluster.heal();
    cluster.holds_snapshots = true;
    cluster.tick(&[1], 4);
    cluster.holds_snapshots = false;
    cluster.held.pop().expect("a snapshot is sent")
}

/// Regression: a leader sent two snapshots, and the network delivered the newer one first. The older
/// snapshot's files replaced those of the accepted one, and the replica crashed.
#[test]
fn two_snapshots_of_one_batch_do_not_mix_up_their_files() {
    let mut cluster = far_behind();
    let older = catch_snapshot(&mut cluster);
    cluster.give(1, older.sent(false));
    cluster.write(1, put("c", "more"));
    let applied = cluster.node(1).applied.0;
    cluster.give(1, Input::LogMayBeCut { durable: applied, is_nearly_full: false });
    for i in 0..options().log_keep_entries {
        cluster.write(1, put("c", &i.to_string()));
    }
    cut(&mut cluster, 1);
    let newer = catch_snapshot(&mut cluster);
    let index = |packet: &Packet| packet.snapshot.clone().unwrap().0.index;
    assert!(index(&older) < index(&newer));
    cluster.step(3, newer.clone().input());
    cluster.step(3, older.clone().input());
    cluster.step(3, Input::Flush);
    let node = cluster.node(3);
    assert_eq!(node.discarded, [older.snapshot.unwrap().1]);
    let Some(Work::Install(manifest)) = node.applies.front() else { panic!("none installed") };
    assert_eq!(*manifest, newer.snapshot.unwrap().0);
    let installed = manifest.index;
    cluster.settle();
    assert_eq!(cluster.status(3).applied, installed);
}

#[test]
fn a_duplicate_snapshot_is_discarded() {
    let mut cluster = far_behind();
    let packet = catch_snapshot(&mut cluster);
    cluster.give(3, packet.clone().input());
    cluster.settle();
    let folder = packet.snapshot.clone().unwrap().1;
    assert!(cluster.node(3).discarded.is_empty());
    cluster.give(3, packet.input());
    assert_eq!(cluster.node(3).discarded, [folder]);
}

/// Regression: a `MsgSnapshot` without files, which only a broken peer sends, crashed the replica.
#[test]
fn a_snapshot_message_without_its_files_is_ignored() {
    let mut cluster = far_behind();
    let packet = catch_snapshot(&mut cluster);
    let before = cluster.status(3).applied;
    cluster.give(3, Packet { snapshot: None, ..packet }.input());
    assert_eq!(cluster.status(3).applied, before);
    assert!(cluster.node(3).applies.is_empty());
}

/// Regression: a membership change was still queued for Apply when a later snapshot was accepted.
/// The change was then applied a second time, on top of the snapshot's newer descriptor.
#[test]
fn a_membership_change_covered_by_a_snapshot_is_not_reapplied() {
    let mut cluster = Cluster::led();
    cluster.node(3).hold_apply = true;
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 2);
    assert_eq!(cluster.node(3).applies.len(), 1, "the change waits to be applied");
    cluster.isolate(3);
    cluster.change(1, vec![PeerChange::Remove(learner(4))]);
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    cut(&mut cluster, 1);
    cluster.heal();
    cluster.tick(&[1], 4);
    assert_eq!(cluster.node(3).applies.len(), 2, "the snapshot is queued after the change");
    cluster.node(3).hold_apply = false;
    cluster.settle();
    cluster.tick(&[1], 2);
    let expected = cluster.node(1).region.clone();
    assert_eq!(cluster.status(3).region, expected);
    assert_eq!(*cluster.node(3).delegate.clone().unwrap().region, expected);
}

#[test]
fn a_snapshot_generated_after_losing_leadership_is_discarded() {
    let mut cluster = far_behind();
    cluster.isolate(1);
    cluster.tick(&[1], 30);
    assert!(!cluster.node(1).leads());
    let node = cluster.node(1);
    let manifest = troupe_types::raft_message::SnapshotManifest {
        region: node.region.clone(),
        index: node.applied.0,
        term: node.applied.1,
        files: Vec::new(),
    };
    assert_eq!(manifest.region.id, RegionId(7));
    let folder = PathBuf::from("late");
    cluster.give(1, Input::SnapshotGenerated(Ok((manifest, folder.clone()))));
    assert_eq!(cluster.node(1).discarded, [folder]);
}

fn snapshot_requests(cluster: &mut Cluster) -> usize {
    cluster.node(1).kinds.iter().filter(|kind| **kind == "generate").count()
}

/// Regression: a failed snapshot was requested again with every message to the lagging replica.
#[test]
fn a_leader_backs_off_after_a_failed_snapshot_generation() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(1).kinds.clear();
    cluster.node(1).hold_snapshots = true;
    cluster.tick(&[1], 4);
    assert_eq!(snapshot_requests(&mut cluster), 1);
    cluster.give(1, Input::SnapshotGenerated(Err(NoSnapshot::NotNow)));
    for i in 0..5 {
        cluster.write(1, put("c", &i.to_string()));
        cluster.tick(&[1], 1);
    }
    assert_eq!(snapshot_requests(&mut cluster), 1);
    cluster.tick(&[1], 8);
    assert_eq!(snapshot_requests(&mut cluster), 2);
    assert!(cluster.wire.iter().all(|p| !p.is(MessageType::MsgSnapshot)));
}

/// Regression: a repeated request in the batch in which the snapshot became ready regenerated it.
#[test]
fn a_late_request_does_not_replace_the_generated_snapshot() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(1).hold_snapshots = true;
    cluster.arrived.clear();
    cluster.tick(&[1], 4);
    let is_request = |p: &&Packet| p.from == voter(3) && p.is(MessageType::MsgHeartbeatResponse);
    let request = cluster.arrived.iter().find(is_request).cloned().unwrap();
    cluster.begin_snapshot(1);
    let manifest = cluster.node(1).making.take().unwrap();
    cluster.step(1, request.input());
    cluster.give(1, Input::SnapshotGenerated(Ok((manifest, PathBuf::from("made")))));
    assert!(cluster.node(1).discarded.is_empty());
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
}

/// Regression: a leader without space for a copy of its Region never caught a replica up, and did
/// not report the problem.
#[test]
fn a_leader_reports_lack_of_space_until_a_snapshot_is_generated() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(1).hold_snapshots = true;
    cluster.tick(&[1], 4);
    cluster.give(1, Input::SnapshotGenerated(Err(NoSnapshot::NoRoom)));
    cluster.tick(&[1], 1);
    assert!(cluster.node(1).reports.last().unwrap().lacks_room);
    cluster.node(1).hold_snapshots = false;
    cluster.tick(&[1], 12);
    assert!(!cluster.node(1).reports.last().unwrap().lacks_room);
}

/// Regression: two replicas needed a snapshot, and the disk had space for one. Leadership was moved
/// away during the first transfer, which wasted it.
#[test]
fn a_leader_reports_no_lack_of_space_while_sending_a_snapshot() {
    let mut cluster = two_far_behind();
    cluster.holds_snapshots = true;
    cluster.isolate(5);
    cluster.tick(&[1], 4);
    assert_eq!(cluster.node(1).snapshot_for.stores, [StoreId(4)]);
    cluster.node(1).hold_snapshots = true;
    cluster.heal();
    let has_no_room = |cluster: &mut Cluster| {
        cluster.tick(&[1], 12);
        assert_eq!(cluster.node(1).snapshot_for.stores.last(), Some(&StoreId(5)));
        cluster.give(1, Input::SnapshotGenerated(Err(NoSnapshot::NoRoom)));
        cluster.tick(&[1], 1);
        cluster.node(1).reports.last().unwrap().lacks_room
    };
    assert!(!has_no_room(&mut cluster));
    let sent = cluster.held.remove(0).sent(false);
    cluster.give(1, sent);
    assert!(has_no_room(&mut cluster));
}

/// No snapshot is generated for a Store that cannot accept one. That must not block another replica
/// of the Region, which may be its replacement.
#[test]
fn a_snapshot_request_lists_all_receivers() {
    let mut cluster = two_far_behind();
    cluster.node(1).hold_snapshots = true;
    cluster.loses = Box::new(|p| p.to.store.get() == 5 || p.from.store.get() == 5);
    cluster.tick(&[1], 4);
    assert_eq!(cluster.node(1).snapshot_for.stores, [StoreId(4)]);
    cluster.give(1, Input::SnapshotGenerated(Err(NoSnapshot::NotNow)));
    cluster.heal();
    cluster.tick(&[1], 12);
    assert_eq!(cluster.node(1).snapshot_for.stores, [StoreId(4), StoreId(5)]);
}

/// Found by the simulator: one replica was lost and another needed a snapshot, which then waited
/// for the snapshots of Regions that still had a quorum.
#[test]
fn a_snapshot_is_urgent_if_nothing_can_be_committed_without_it() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(1).hold_snapshots = true;
    cluster.tick(&[1], 4);
    assert!(!cluster.node(1).snapshot_for.is_urgent, "replica 2 has all entries");
    cluster.isolate(2);
    cluster.give(1, Input::SnapshotGenerated(Err(NoSnapshot::NotNow)));
    cluster.tick(&[1], 12);
    assert!(cluster.node(1).snapshot_for.is_urgent);
}

/// Regression: raft-rs adopts a snapshot's members before the flush that starts its installation.
/// An older change that was applied in between overwrote them.
#[test]
fn a_membership_change_in_the_same_batch_as_a_newer_snapshot_is_ignored() {
    let mut cluster = Cluster::led();
    cluster.node(3).hold_apply = true;
    cluster.change(1, vec![PeerChange::AddLearner(learner(3))]);
    cluster.tick(&[1], 2);
    assert_eq!(cluster.node(3).applies.len(), 1, "the demotion waits to be applied");
    cluster.isolate(3);
    cluster.change(1, vec![PeerChange::AddVoter(voter(3))]);
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    cut(&mut cluster, 1);
    let snapshot = catch_snapshot(&mut cluster);
    cluster.step(3, snapshot.clone().input());
    cluster.node(3).hold_apply = false;
    cluster.step_apply(3);
    cluster.give(1, snapshot.sent(true));
    cluster.tick(&[1], 4);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(3) });
    assert!(cluster.node(3).leads(), "it is a voter again");
}
