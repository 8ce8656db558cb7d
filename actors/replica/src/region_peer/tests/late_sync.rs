//! What a leader applies while its own sync is late, and what has to wait for it.
use super::cluster::{Cluster, REGION, learner, options, put, voter};
use super::logs::cut;
use super::ranges::{show, split, target};
use crate::region_peer::core::Input;
use raft::eraftpb::MessageType;
use troupe_storage::raft_log::{LogBatch, RaftLog};
use troupe_types::ingest::SortedFiles;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::{KeyRange, LogIndex, RegionError, WriteCommand};

fn with_late_sync() -> Cluster {
    let mut cluster = Cluster::led();
    cluster.node(1).hold_disk = true;
    cluster
}

fn finish_sync(cluster: &mut Cluster) {
    cluster.node(1).hold_disk = false;
    cluster.settle();
}

fn is_done(cluster: &mut Cluster, waiter: u64) -> bool {
    matches!(cluster.reply(1, waiter), Some(Ok(_)))
}

fn synced(cluster: &mut Cluster) -> LogIndex {
    cluster.node(1).log.state(REGION).unwrap().unwrap().last_index
}

/// Writes `value` until the leader is busy, and returns how many writes it has answered.
fn write_until_busy(cluster: &mut Cluster, value: &str) -> usize {
    for count in 0..1_000 {
        let write = cluster.write(1, put("b", value));
        match cluster.reply(1, write) {
            Some(Ok(_)) => {}
            Some(Err(RegionError::ServerIsBusy { .. })) => return count,
            other => panic!("write {count}: {other:?}"),
        }
    }
    panic!("the leader accepts writes without limit");
}

#[test]
fn a_leader_answers_up_to_a_limit_on_entries_and_bytes_and_applies_each_write_once() {
    let large = "v".repeat(900);
    for (value, limit) in [("1", 16 * options().proposals), (&large, 8)] {
        let mut cluster = with_late_sync();
        // The second round shows that the sync frees the whole allowance, even after a truncation.
        for round in 1..=2 {
            cluster.node(1).hold_disk = true;
            assert_eq!(write_until_busy(&mut cluster, value), limit);
            while let Some((number, write)) = cluster.node(1).persists.pop_front() {
                let batch = LogBatch { regions: vec![(REGION, write)] };
                cluster.node(1).log.append(batch).unwrap();
                cluster.step(1, Input::EntriesPersisted { number });
            }
            cut(&mut cluster, 1);
            finish_sync(&mut cluster);
            assert_eq!(cluster.node(1).commands.len(), round * limit);
        }
    }
}

#[test]
fn a_leader_needs_its_own_sync_if_a_follower_is_missing() {
    let mut cluster = with_late_sync();
    cluster.isolate(3);
    let write = cluster.write(1, put("b", "1"));
    assert_eq!(cluster.reply(1, write), None);
    finish_sync(&mut cluster);
    assert!(is_done(&mut cluster, write));
}

#[test]
fn the_log_is_not_truncated_beyond_the_sync() {
    let mut cluster = with_late_sync();
    // The leader keeps a few entries for every slow replica, including itself.
    for _ in 0..2 * options().log_keep_entries {
        let write = cluster.write(1, put("b", "1"));
        assert!(is_done(&mut cluster, write));
    }
    assert_eq!(cut(&mut cluster, 1), synced(&mut cluster).next());
    finish_sync(&mut cluster);
    assert_eq!(cut(&mut cluster, 1), cluster.node(1).applied.0.next());
}

#[test]
fn steps_files_and_membership_changes_wait_for_the_sync() {
    let files = |cluster: &mut Cluster| {
        let files = SortedFiles {
            span: KeyRange::new("b", "c"),
            files: Vec::new(),
            rows: 0,
            row_bytes: 0,
            earliest_expiry: None,
            leaves_garbage: false,
        };
        cluster.write(1, WriteCommand::Ingest(Box::new(files)))
    };
    let cases: [&dyn Fn(&mut Cluster) -> u64; 3] =
        [&files, &|cluster| cluster.admin(1, split()), &|cluster| {
            cluster.change(1, vec![PeerChange::AddLearner(learner(4))])
        }];
    for propose in cases {
        let mut cluster = with_late_sync();
        let before = cluster.node(1).applied;
        let change = propose(&mut cluster);
        let write = cluster.write(1, put("b", "1"));
        assert!(cluster.status(1).committed > before.0);
        assert_eq!(cluster.node(1).applied, before);
        finish_sync(&mut cluster);
        assert!(is_done(&mut cluster, change) && cluster.reply(1, write).is_some());
    }
}

/// After a crash, the log would restart beyond the Freeze, and a follower might need a snapshot.
#[test]
fn the_first_entry_of_a_frozen_regions_leader_waits_for_the_sync() {
    let mut cluster = Cluster::led();
    show(&mut cluster, 1, target(4), false);
    cluster.loses = Box::new(|packet| packet.is(MessageType::MsgRequestVoteResponse));
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.heal();
    let (term, before) = (cluster.status(2).term, cluster.node(2).applied);
    cluster.node(2).hold_disk = true;
    let mut request = cluster.arrived.iter().filter(|it| it.is(MessageType::MsgRequestVote));
    cluster.wire.push_back(request.next_back().unwrap().clone());
    cluster.settle();
    let status = cluster.status(2);
    assert_eq!((status.leader, status.term), (Some(voter(2)), term));
    assert!(status.committed > before.0);
    assert_eq!(cluster.node(2).applied, before);
}

#[test]
fn a_leader_hands_over_without_its_disk_and_still_answers_its_last_writes() {
    let mut cluster = with_late_sync();
    cluster.node(3).hold_disk = true;
    let write = cluster.write(1, put("b", "1"));
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    assert_eq!(cluster.reply(1, write), None);
    cluster.node(3).hold_disk = false;
    cluster.settle();
    assert!(is_done(&mut cluster, write));
    assert!(cluster.node(2).delegate.as_ref().is_some_and(|it| it.may_serve));

    // With nobody waiting, it is a follower like any other.
    let before = cluster.node(1).applied;
    cluster.write(2, put("b", "2"));
    cluster.tick(&[1, 2, 3], 2);
    assert_eq!(cluster.node(1).applied, before);
    finish_sync(&mut cluster);
    cluster.tick(&[1, 2, 3], 2);
    assert_eq!(cluster.nodes[&1].commands, cluster.nodes[&2].commands);
}
