//! Replicas that are short of disk space.
use super::cluster::{Cluster, learner, put, region_of, voter};
use super::halted::halt;
use super::logs::cut;
use super::snapshots::{far_behind, two_far_behind};
use crate::region_peer::core::Input;
use raft::eraftpb::MessageType;
use troupe_types::command::RawChange;
use troupe_types::raft_message::Room;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::{Region, RegionError, SYSTEM_REGION, StoreId, WriteCommand};

pub(super) fn delete(key: &str) -> WriteCommand {
    WriteCommand::RawWrite { changes: vec![(key.to_owned().into(), RawChange::Delete)] }
}

/// Sets the free space of `store` and lets the leader on Store 1 learn about it.
fn set_room(cluster: &mut Cluster, store: u64, room: Room) {
    cluster.node(store).room = room;
    cluster.tick(&[1], 4);
}

fn is_done(cluster: &mut Cluster, waiter: u64) -> bool {
    matches!(cluster.reply(1, waiter), Some(Ok(_)))
}

/// Regression: two of three disks were nearly full, but the leader on the third kept writing until
/// they had no space even for deletes or membership changes.
#[test]
fn values_are_rejected_while_too_few_replicas_have_space() {
    let mut cluster = Cluster::led();
    set_room(&mut cluster, 2, Room::Short);
    let taken = cluster.write(1, put("b", "1"));
    assert!(is_done(&mut cluster, taken), "a majority has free space");
    set_room(&mut cluster, 3, Room::Short);
    let refused = cluster.write(1, put("b", "2"));
    let full = RegionError::DiskFull { store: StoreId(2) };
    assert_eq!(cluster.reply(1, refused), Some(Err(full)));
    let deleted = cluster.write(1, delete("b"));
    assert!(is_done(&mut cluster, deleted));
    let changed = cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    assert!(is_done(&mut cluster, changed));
    cluster.tick(&[1], 4);
    for store in 1..=3 {
        assert_eq!(cluster.node(store).commands, [put("b", "1"), delete("b")], "store {store}");
    }
    set_room(&mut cluster, 3, Room::Enough);
    let taken = cluster.write(1, put("b", "3"));
    assert!(is_done(&mut cluster, taken));
}

/// Regression: the leader relied on a halted replica until it reached its limit. The throttled
/// replica got no entries either, so nothing could commit.
#[test]
fn a_halted_replica_and_a_full_disk_do_not_block_deletes_or_membership_changes() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    halt(&mut cluster, 2);
    set_room(&mut cluster, 3, Room::Short);
    let refused = cluster.write(1, put("b", "2"));
    let full = RegionError::DiskFull { store: StoreId(3) };
    assert_eq!(cluster.reply(1, refused), Some(Err(full)));
    cluster.isolate(2);
    let deleted = cluster.write(1, delete("b"));
    cluster.tick(&[1], 4);
    assert!(is_done(&mut cluster, deleted));
    let changed = cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    assert!(is_done(&mut cluster, changed));
}

/// As above, but with a replica whose Apply is stalled, which its messages do not reveal.
#[test]
fn a_full_disk_gets_all_entries_if_another_replica_takes_no_more() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.node(2).hold_apply = true;
    set_room(&mut cluster, 3, Room::Short);
    let write = |cluster: &mut Cluster| {
        let written = cluster.write(1, put("b", &"v".repeat(900)));
        cluster.tick(&[1], 1);
        written
    };
    let mut last = write(&mut cluster);
    for _ in 0..1000 {
        if cluster.reply(1, last).is_none() {
            break;
        }
        last = write(&mut cluster);
    }
    assert_eq!(cluster.reply(1, last), None, "the stalled replica accepts no more entries");
    cluster.tick(&[1], 20);
    assert!(is_done(&mut cluster, last));
    let refused = write(&mut cluster);
    let full = RegionError::DiskFull { store: StoreId(3) };
    assert_eq!(cluster.reply(1, refused), Some(Err(full)));
    let deleted = cluster.write(1, delete("b"));
    assert!(is_done(&mut cluster, deleted));
    cluster.node(2).hold_apply = false;
    cluster.tick(&[1], 20);
    let taken = write(&mut cluster);
    assert!(is_done(&mut cluster, taken));
}

/// Regression: a replica received values until its disk was exhausted, then could take no deletes.
#[test]
fn a_full_disk_gets_no_values_while_the_others_have_space() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    set_room(&mut cluster, 2, Room::Short);
    cluster.write(1, delete("b"));
    cluster.tick(&[1], 4);
    let before = [put("b", "1"), delete("b")];
    assert_eq!(cluster.node(2).commands, before, "deletes are sent, since they free space");
    for _ in 0..10 {
        cluster.write(1, put("b", "2"));
        cluster.tick(&[1], 1);
    }
    assert_eq!(cluster.node(2).commands, before);
    set_room(&mut cluster, 2, Room::Enough);
    cluster.tick(&[1], 4);
    assert_eq!(cluster.node(2).commands.len(), 12);
}

/// Regression: a full replica was sent another value after every lost connection.
#[test]
fn a_full_disk_gets_no_values_after_a_reconnect() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 4);
    cluster.isolate(2);
    for _ in 0..3 {
        cluster.write(1, put("b", "2"));
    }
    cluster.node(2).room = Room::Short;
    for _ in 0..3 {
        cluster.give(1, Input::StoreUnreachable { store: StoreId(2) });
        cluster.heal();
        cluster.tick(&[1], 4);
    }
    assert_eq!(cluster.node(2).commands, [put("b", "1")]);
    set_room(&mut cluster, 2, Room::Enough);
    cluster.tick(&[1], 4);
    assert_eq!(cluster.node(2).commands.len(), 4);
}

/// Regression: a new leader's first entry was mistaken for a value, as were deletes that its
/// predecessor had not delivered. A full replica missing one of them received nothing more.
#[test]
fn a_full_disk_gets_deletes_from_a_new_leader() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    set_room(&mut cluster, 3, Room::Short);
    cluster.loses = Box::new(|p| p.to.store == StoreId(3) && p.is(MessageType::MsgAppend));
    cluster.write(1, delete("b"));
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.heal();
    cluster.tick(&[2], 4);
    assert!(cluster.node(2).leads());
    cluster.write(2, delete("c"));
    cluster.tick(&[2], 4);
    assert_eq!(cluster.node(3).commands, [put("b", "1"), delete("b"), delete("c")]);
}

/// PD's rows are not client values, even for a restarted leader that does not know what its older
/// entries contain.
#[test]
fn a_full_disk_gets_all_entries_of_the_system_region() {
    let region = region_of(vec![voter(1), voter(2), voter(3)]);
    let mut cluster = Cluster::with(Region { id: SYSTEM_REGION, ..region });
    cluster.elect(1);
    cluster.node(3).room = Room::Exhausted;
    cluster.isolate(3);
    let rows = vec![("b".to_owned().into(), Some("1".to_owned().into()))];
    let command = WriteCommand::System { expect: Vec::new(), rows };
    cluster.write(1, command.clone());
    cluster.tick(&[1], 4);
    cluster.restart(2);
    cluster.tick(&[1], 4);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.heal();
    cluster.tick(&[2], 4);
    assert!(cluster.node(2).leads());
    assert_eq!(cluster.node(3).commands, [command]);
}

/// Regression: a leader elected while all other disks were full could not even serve reads.
#[test]
fn a_full_disk_takes_the_first_entry_of_a_new_leader() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    for store in [1, 2] {
        cluster.node(store).room = Room::Exhausted;
    }
    cluster.isolate(1);
    cluster.tick(&[2, 3], 12);
    cluster.elect(3);
    let deleted = cluster.write(3, delete("b"));
    assert!(matches!(cluster.reply(3, deleted), Some(Ok(_))));
}

/// Regression: after a leader transfer, the previous leader was assumed to be stopping for the whole
/// term, so a replica with a full disk was preferred over it.
#[test]
fn a_stopping_leader_transfers_to_a_replica_with_space() {
    let mut cluster = Cluster::of(3);
    cluster.elect(2);
    cluster.admin(2, AdminCommand::TransferLeader { to: voter(1) });
    cluster.write(1, put("b", "1"));
    set_room(&mut cluster, 3, Room::Short);
    cluster.tick(&[1], 100);
    cluster.give(1, Input::StepAside { require_free_space: false });
    cluster.settle();
    assert!(cluster.node(2).leads());
}

/// Regression: the transfer target was not sent its missing entries, so it could not take over and
/// writes were rejected for an election timeout.
#[test]
fn a_replica_with_a_full_disk_can_lead_if_the_other_one_is_stopping() {
    for ticks in [0, 3] {
        let mut cluster = Cluster::of(3);
        cluster.elect(2);
        cluster.write(2, put("b", "1"));
        cluster.admin(2, AdminCommand::TransferLeader { to: voter(1) });
        set_room(&mut cluster, 3, Room::Short);
        cluster.write(1, put("b", "2"));
        // The first message may be lost.
        cluster.loses = Box::new(move |p| ticks > 0 && p.is(MessageType::MsgAppend));
        cluster.give(1, Input::StepAside { require_free_space: false });
        cluster.settle();
        cluster.heal();
        cluster.tick(&[1], ticks);
        assert!(cluster.node(3).leads(), "after {ticks} ticks");
        assert_eq!(cluster.node(3).commands, [put("b", "1"), put("b", "2")]);
    }
}

/// Regression: snapshots were generated, sent and rejected in a loop.
#[test]
fn no_snapshot_is_generated_until_its_receiver_has_space() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(1).snapshot_bytes = 100;
    cluster.node(3).snapshot_room = 99;
    cluster.tick(&[1], 50);
    assert!(!cluster.node(1).kinds.contains(&"send-snapshot"));
    cluster.node(3).snapshot_room = 100;
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied, "there is no backoff");
}

/// Regression: the replica was only reported as behind, so PD never replaced it.
#[test]
fn a_replica_without_space_for_its_snapshot_is_reported_as_down() {
    let mut cluster = far_behind();
    cluster.heal();
    cluster.node(1).snapshot_bytes = 100;
    cluster.node(3).snapshot_room = 99;
    cluster.tick(&[1], 12);
    let report = cluster.node(1).reports.last().unwrap().clone();
    assert_eq!((report.down, report.without_room), (vec![voter(3).id], vec![voter(3).id]));
    cluster.node(3).snapshot_room = 100;
    cluster.tick(&[1], 4);
    let report = cluster.node(1).reports.last().unwrap().clone();
    assert_eq!((report.down, report.without_room), (vec![], vec![]));
}

/// The replica is sent no values, so it never triggers a snapshot request.
#[test]
fn a_full_replica_is_reported_as_down_once_the_log_is_truncated() {
    let mut cluster = Cluster::led();
    set_room(&mut cluster, 3, Room::Short);
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    cluster.tick(&[1], 12);
    assert_eq!(cluster.node(1).reports.last().unwrap().down, []);
    cut(&mut cluster, 1);
    cluster.tick(&[1], 4);
    assert_eq!(cluster.node(1).reports.last().unwrap().without_room, [voter(3).id]);
    set_room(&mut cluster, 3, Room::Enough);
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
    assert_eq!(cluster.node(1).reports.last().unwrap().down, []);
}

/// Regression: a Store transferred each Region's leadership only once. If leadership came back,
/// values were rejected from then on.
#[test]
fn a_leader_with_a_full_disk_transfers_to_a_replica_with_space() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    set_room(&mut cluster, 2, Room::Short);
    set_room(&mut cluster, 3, Room::Short);
    cluster.give(1, Input::StepAside { require_free_space: true });
    cluster.settle();
    assert!(cluster.node(1).leads());
    set_room(&mut cluster, 3, Room::Enough);
    cluster.give(1, Input::StepAside { require_free_space: true });
    cluster.settle();
    assert!(cluster.node(3).leads());
}

/// Regression: the only replica with free space was halted and could not lead. Leadership bounced
/// between the two full disks, sealing the Region each time.
#[test]
fn a_leader_with_a_full_disk_stays_if_the_replica_with_space_is_halted() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    halt(&mut cluster, 2);
    cluster.node(1).room = Room::Short;
    set_room(&mut cluster, 3, Room::Short);
    assert!(!cluster.node(1).core.may_step_aside(true), "no candidate has free space");
    assert!(cluster.node(1).core.may_step_aside(false));
    cluster.give(1, Input::StepAside { require_free_space: true });
    cluster.settle();
    assert!(cluster.node(1).leads());
}

/// Regression: a replica missing one value received no deletes either. PD learned of it only once
/// the log was truncated, which never happens in a Region with few writes.
#[test]
fn a_replica_throttled_for_too_long_is_reported_as_down() {
    let mut cluster = Cluster::led();
    set_room(&mut cluster, 3, Room::Short);
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 12);
    let report = cluster.node(1).reports.last().unwrap();
    assert_eq!((&report.down[..], &report.pending[..]), (&[][..], &[voter(3).id][..]));
    cluster.tick(&[1], 700);
    assert_eq!(cluster.node(1).reports.last().unwrap().without_room, [voter(3).id]);
    set_room(&mut cluster, 3, Room::Enough);
    let report = cluster.node(1).reports.last().unwrap();
    assert_eq!((&report.down[..], &report.pending[..]), (&[][..], &[][..]));
}

/// Regression: the learner was promoted, and the replica it was meant to replace was removed.
#[test]
fn a_learner_that_gets_no_values_has_not_caught_up() {
    let mut cluster = Cluster::led();
    cluster.create(learner(4));
    cluster.change(1, vec![PeerChange::AddLearner(learner(4))]);
    cluster.tick(&[1], 4);
    set_room(&mut cluster, 4, Room::Short);
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 12);
    assert_eq!(cluster.node(1).reports.last().unwrap().pending, [learner(4).id]);
}

/// Regression: every lost connection and every new leader caused a probe that carried values.
#[test]
fn probes_carry_no_values_to_a_full_disk() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    set_room(&mut cluster, 3, Room::Exhausted);
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
        cluster.give(1, Input::StoreUnreachable { store: StoreId(3) });
        cluster.tick(&[1], 4);
    }
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.tick(&[2], 12);
    assert!(cluster.node(2).leads());
    assert_eq!(cluster.node(3).commands.len(), 1);
    set_room(&mut cluster, 3, Room::Enough);
    cluster.tick(&[2], 12);
    assert_eq!(cluster.node(3).commands.len(), 21);
}

/// Regression: a new leader counted no follower as having free space until it had responded.
#[test]
fn a_new_leader_takes_values_although_one_disk_is_full() {
    let mut cluster = Cluster::led();
    set_room(&mut cluster, 3, Room::Short);
    cluster.node(1).hold_disk = true;
    cluster.node(3).hold_disk = true;
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.node(3).hold_disk = false;
    cluster.tick(&[2], 1);
    assert!(cluster.node(2).leads());
    let waits = cluster.propose(2, put("b", "1"));
    assert_eq!(cluster.reply(2, waits), None);
}

/// Otherwise the replica with the full disk would tie up the snapshot for minutes.
#[test]
fn a_snapshot_goes_to_the_replica_that_has_space_for_it() {
    let mut cluster = two_far_behind();
    cluster.node(1).snapshot_bytes = 100;
    cluster.node(4).snapshot_room = 99;
    cluster.heal();
    cluster.tick(&[1], 50);
    assert_eq!(cluster.status(5).applied, cluster.status(1).applied);
    assert!(cluster.status(4).applied < cluster.status(1).applied);
    let made = cluster.node(1).kinds.iter().filter(|kind| **kind == "send-snapshot").count();
    assert_eq!(made, 1);
}

/// Regression: old and new files together briefly filled a replica's disk. It was then sent a second
/// snapshot, which it discarded.
#[test]
fn a_disk_that_is_full_during_an_installation_gets_no_second_snapshot() {
    let mut cluster = far_behind();
    cluster.node(3).hold_apply = true;
    cluster.heal();
    cluster.tick(&[1], 6);
    cluster.write(1, put("b", "2"));
    for room in [Room::Short, Room::Enough] {
        set_room(&mut cluster, 3, room);
        cluster.tick(&[1, 3], 20);
    }
    cluster.node(3).hold_apply = false;
    cluster.tick(&[1, 3], 20);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
    let sent = cluster.node(1).kinds.iter().filter(|kind| **kind == "send-snapshot").count();
    assert_eq!(sent, 1);
}

/// Regression: the last write of a burst was rejected as busy. When a disk later ran low, its
/// replica was reported as down despite having every entry.
#[test]
fn a_rejected_value_does_not_count_as_missing() {
    let mut cluster = Cluster::led();
    cluster.node(1).hold_disk = true;
    let mut propose = || {
        let waiter = cluster.propose(1, put("b", &"v".repeat(900)));
        cluster.step(1, Input::Flush);
        cluster.reply(1, waiter)
    };
    let refused = (0..12).find_map(|_| propose());
    assert!(matches!(refused, Some(Err(RegionError::ServerIsBusy { .. }))), "{refused:?}");
    cluster.node(1).hold_disk = false;
    cluster.tick(&[1, 2, 3], 12);
    cluster.node(3).room = Room::Short;
    cluster.tick(&[1, 2, 3], 700);
    let report = cluster.node(1).reports.last().unwrap().clone();
    assert_eq!((report.down, report.pending, report.without_room), (vec![], vec![], vec![]));
}

/// Regression: the leader assumed that the replica was still installing, so PD did not replace it.
#[test]
fn a_replica_without_space_to_install_its_snapshot_is_reported() {
    let mut cluster = far_behind();
    cluster.node(3).hold_apply = true;
    cluster.heal();
    cluster.tick(&[1], 6);
    assert!(cluster.node(1).kinds.contains(&"send-snapshot"));
    (cluster.node(3).room, cluster.node(3).snapshot_room) = (Room::Short, 0);
    cluster.restart(3);
    cluster.node(3).hold_apply = false;
    for i in 0..30 {
        cluster.write(1, put("b", &i.to_string()));
        cluster.tick(&[1, 2, 3], 10);
        let durable = cluster.nodes[&1].applied.0;
        cluster.give(1, Input::LogMayBeCut { durable, is_nearly_full: false });
    }
    let report = cluster.node(1).reports.last().unwrap().clone();
    assert_eq!((report.down, report.without_room), (vec![voter(3).id], vec![voter(3).id]));
}

/// Regression: the leader gave up its lease for a dead replica. Its next term could commit nothing,
/// so reads stopped too.
#[test]
fn a_leader_with_a_full_disk_keeps_its_lease_if_no_replica_can_take_over() {
    let mut cluster = far_behind();
    cluster.node(3).room = Room::Short;
    cluster.node(1).hold_snapshots = true;
    cluster.heal();
    cluster.isolate(2);
    cluster.tick(&[1], 20);
    assert!(cluster.status(1).lease_valid);
    cluster.give(1, Input::StepAside { require_free_space: false });
    assert!(cluster.status(1).lease_valid);
}
