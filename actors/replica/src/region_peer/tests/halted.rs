//! Replicas that cannot apply an entry.
use super::cluster::{Cluster, Work, learner, options, put, voter};
use crate::region_peer::core::{ApplyOutcome, Input};
use raft::eraftpb::Message;
use troupe_types::error::UnknownReason;
use troupe_types::raft_message::DiskRoom;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::support::PledgeNote;
use troupe_types::{RegionError, StoreId};

/// Simulates Apply reporting that `store` cannot apply its next entry.
pub(super) fn halt(cluster: &mut Cluster, store: u64) {
    let (applied, applied_term) = cluster.node(store).applied;
    let conf_changes = Vec::new();
    let outcome =
        ApplyOutcome { applied, applied_term, conf_changes, range_change: None, halted: true };
    cluster.node(store).is_halted = true;
    cluster.give(store, Input::EntriesApplied(outcome));
    cluster.settle();
}

/// When the executor reports a panicking entry, pending writes fail with an unknown outcome.
#[test]
fn a_halted_replica_fails_every_request() {
    let mut cluster = Cluster::led();
    cluster.isolate(1);
    let written = cluster.write(1, put("b", "1"));
    let read = cluster.read(1);
    cluster.step(1, Input::Flush);
    halt(&mut cluster, 1);
    let (region, store) = (cluster.node(1).region.id, voter(1).store);
    let halted = RegionError::RegionHalted { region, store };
    let unknown = RegionError::OutcomeUnknown { why: UnknownReason::ActorCrashed };
    assert_eq!(cluster.reply(1, written), Some(Err(unknown)));
    assert_eq!(cluster.reply(1, read), Some(Err(halted.clone())));
    let delegate = cluster.node(1).delegate.clone().unwrap();
    assert!(delegate.halted && !delegate.may_serve);
    assert_eq!(cluster.node(1).lease.0, 0);
    let later = cluster.propose(1, put("b", "2"));
    assert_eq!(cluster.reply(1, later), Some(Err(halted)));
}

/// Regression: a halted leader kept leading, so the Region was down despite two healthy replicas.
#[test]
fn a_halted_leader_transfers_leadership() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    halt(&mut cluster, 1);
    let leader = (2..=3).find(|store| cluster.node(*store).leads()).expect("a healthy leader");
    let written = cluster.write(leader, put("b", "2"));
    assert!(matches!(cluster.reply(leader, written), Some(Ok(_))));
}

#[test]
fn a_halted_replica_is_not_elected_while_another_has_the_same_log() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    halt(&mut cluster, 2);
    cluster.isolate(1);
    cluster.tick(&[3], 10);
    cluster.tick(&[2], 25);
    assert!(!cluster.node(2).leads());
    cluster.tick(&[2, 3], 25);
    assert!(cluster.node(3).leads());
    let refused = cluster.admin(3, AdminCommand::TransferLeader { to: voter(2) });
    let why = "the target is halted".to_owned();
    assert_eq!(cluster.reply(3, refused), Some(Err(RegionError::ChangeRefused { why })));
}

/// Leader 1 dies after replicating its last writes only to the halted replica. The Region cannot
/// make progress without that replica's log.
#[test]
fn a_halted_replica_leads_to_replicate_entries_the_others_lack() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    halt(&mut cluster, 2);
    cluster.loses = Box::new(|p| p.to.store == StoreId(3));
    cluster.write(1, put("b", "2"));
    // This write lets the halted replica learn that the previous one is committed.
    let last = cluster.write(1, put("b", "3"));
    assert!(matches!(cluster.reply(1, last), Some(Ok(_))));
    cluster.isolate(1);
    cluster.tick(&[2, 3], 60);
    assert!(cluster.node(3).leads());
    assert_eq!(cluster.node(3).commands, [put("b", "1"), put("b", "2"), put("b", "3")]);
}

/// Found by the simulator: a replica that cannot apply its own removal cannot campaign either. It
/// kept its last leader, so it was never reported to PD as an orphan and never destroyed.
#[test]
fn a_removed_halted_replica_forgets_its_leader() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    halt(&mut cluster, 3);
    cluster.change(1, vec![PeerChange::AddLearner(learner(3))]);
    cluster.change(1, vec![PeerChange::Remove(learner(3))]);
    cluster.tick(&[1, 2, 3], 60);
    assert_eq!(cluster.status(3).leader, None);
}

/// Regression: PD replaces replicas that are down, but a halted one that still responded was never
/// reported.
#[test]
fn a_halted_replica_is_reported_as_down() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    halt(&mut cluster, 2);
    cluster.tick(&[1], 4);
    let report = cluster.node(1).reports.last().cloned().expect("a report");
    assert_eq!(report.down, [voter(2).id]);
}

/// The Store responds on the replica's behalf with an empty Raft message. Previously each new
/// leader had to wait for a timeout first.
#[test]
fn a_quarantined_replica_is_reported_as_down_immediately() {
    let mut cluster = Cluster::led();
    cluster.isolate(2);
    let (from, epoch) = (voter(2), cluster.status(1).region.epoch);
    let message = Message::default();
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
    cluster.tick(&[1], 1);
    assert_eq!(cluster.node(1).reports.last().unwrap().down, [from.id]);
}

/// A log can be truncated only up to the applied index, so a halted replica's log must eventually
/// stop growing. The snapshot that it then receives repairs it.
#[test]
fn a_halted_replica_stops_accepting_entries_and_is_repaired_by_a_snapshot() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    halt(&mut cluster, 2);
    cluster.node(1).hold_snapshots = true;
    let value = "x".repeat(900);
    for _ in 0..=options().max_uncommitted_bytes / 900 {
        cluster.write(1, put("b", &value));
    }
    let last = cluster.status(2).last_index;
    for _ in 0..options().log_keep_entries * 2 {
        cluster.write(1, put("b", &value));
    }
    assert_eq!(cluster.status(2).last_index, last);
    cluster.node(1).hold_snapshots = false;
    cluster.tick(&[1], 6);
    assert!(!cluster.node(2).delegate.clone().unwrap().halted);
    assert_eq!(cluster.status(2).applied, cluster.status(1).applied);
    cluster.tick(&[1], 2);
    assert_eq!(cluster.node(1).reports.last().unwrap().down, []);
}

/// Regression: during an upgrade the leader wrote an entry that its followers' older builds could
/// not apply. Both stopped accepting entries at the limit, but got no snapshot because they had
/// every committed entry. No further write could commit.
#[test]
fn two_halted_replicas_do_not_stop_their_region() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    halt(&mut cluster, 2);
    halt(&mut cluster, 3);
    let value = "x".repeat(900);
    for n in 0..options().max_uncommitted_bytes / 900 * 3 / 2 {
        let written = cluster.write(1, put("b", &value));
        for _ in 0..10 {
            if cluster.reply(1, written).is_none() {
                cluster.tick(&[1], 1);
            }
        }
        let reply = cluster.reply(1, written);
        assert!(matches!(reply, Some(Ok(_))), "write {n}: {reply:?}");
    }
    for store in [2, 3] {
        assert!(!cluster.node(store).delegate.clone().unwrap().halted);
    }
    assert!(cluster.node(1).leads());
}

/// Regression: the leader kept withholding entries from replicas that had requested a snapshot
/// before they were upgraded.
#[test]
fn replicas_that_apply_again_need_no_snapshot() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    halt(&mut cluster, 2);
    halt(&mut cluster, 3);
    cluster.node(1).hold_snapshots = true;
    let value = "x".repeat(900);
    for _ in 0..options().max_uncommitted_bytes / 900 * 3 / 2 {
        cluster.write(1, put("b", &value));
    }
    for store in [2, 3] {
        cluster.node(store).is_halted = false;
        cluster.restart(store);
    }
    cluster.tick(&[1, 2, 3], 4);
    let written = cluster.write(1, put("b", "2"));
    cluster.tick(&[1, 2, 3], 4);
    assert!(matches!(cluster.reply(1, written), Some(Ok(_))));
}

/// A full log lacks the new leader's entries, and raft-rs requests a snapshot only if the log ends
/// in the leader's term.
#[test]
fn a_halted_replica_with_a_full_log_is_repaired_by_the_next_leader() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    halt(&mut cluster, 2);
    // The leader generates no snapshot.
    cluster.node(1).hold_snapshots = true;
    let value = "x".repeat(900);
    for _ in 0..=options().max_uncommitted_bytes / 900 {
        cluster.write(1, put("b", &value));
    }
    cluster.tick(&[1], 4);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(3) });
    cluster.tick(&[3], 6);
    assert!(cluster.node(3).leads());
    cluster.write(3, put("b", "2"));
    cluster.tick(&[3], 6);
    assert!(!cluster.node(2).delegate.clone().unwrap().halted);
    assert_eq!(cluster.status(2).applied, cluster.status(3).applied);
}

/// Regression: Apply reached the bad entry after a snapshot replacing it had been accepted. The
/// replica stayed halted even though it had all the data.
#[test]
fn a_replica_is_not_halted_by_an_entry_that_a_snapshot_replaces() {
    let mut cluster = Cluster::led();
    cluster.node(3).hold_apply = true;
    cluster.node(3).is_halted = true;
    for _ in 0..6 {
        cluster.write(1, put("b", &"x".repeat(100_000)));
    }
    cluster.tick(&[1], 2);
    cluster.isolate(3);
    for _ in 0..options().log_keep_entries * 2 {
        cluster.write(1, put("b", "2"));
    }
    let durable = cluster.node(1).applied.0;
    cluster.give(1, Input::LogMayBeCut { durable, is_nearly_full: false });
    cluster.heal();
    cluster.tick(&[1], 4);
    let last = cluster.node(3).applies.back();
    assert!(matches!(last, Some(Work::Install(_))), "the snapshot is queued after the entries");
    cluster.node(3).hold_apply = false;
    cluster.settle();
    assert!(!cluster.node(3).delegate.clone().unwrap().halted);
    cluster.write(1, put("b", "3"));
    cluster.tick(&[1], 2);
    assert_eq!(cluster.status(3).applied, cluster.status(1).applied);
}

/// PD must learn about an entry that no replica can apply, or it would spread it to more Stores.
#[test]
fn a_halted_leader_reports_itself_as_down() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    for store in [2, 3, 1] {
        halt(&mut cluster, store);
    }
    for store in 1..=3 {
        cluster.node(store).reports.clear();
    }
    cluster.tick(&[1, 2, 3], 1000);
    let reports: Vec<_> = (1..=3).flat_map(|store| cluster.node(store).reports.clone()).collect();
    assert!(!reports.is_empty());
    assert!(reports.iter().all(|report| report.down.contains(&report.leader.id)), "{reports:?}");
}
