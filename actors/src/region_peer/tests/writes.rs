//! Tests of writes from proposal to outcome, and of the order of persisting, sending and applying.
use super::cluster::{Cluster, put, voter};
use crate::region_peer::core::Input;
use raft::eraftpb::MessageType;
use troupe_types::command::{EntryPayload, RawChange, RawExpectation, SMALL_VALUE};
use troupe_types::error::{BusyReason, NotReadyReason};
use troupe_types::request::{AdminCommand, RegionReply};
use troupe_types::{RegionEpoch, RegionError, UnixMillis, WriteCommand, WriteReply, codec};

#[test]
fn a_write_is_acknowledged_and_reaches_all_replicas() {
    let mut cluster = Cluster::led();
    let waiter = cluster.write(1, put("b", "1"));
    assert_eq!(cluster.reply(1, waiter), Some(Ok(RegionReply::Write(WriteReply::Done))));
    cluster.tick(&[1], 2);
    for store in 1..=3 {
        assert_eq!(cluster.node(store).commands, [put("b", "1")], "store {store}");
    }
}

#[test]
fn commands_of_a_batch_share_entries() {
    let mut cluster = Cluster::led();
    let before = cluster.status(1).last_index.get();
    let keys = ["a1", "a2", "a3", "a4", "b1", "b2", "b3", "b4", "c1", "c2"];
    let waiters: Vec<u64> = keys.iter().map(|key| cluster.propose(1, put(key, "v"))).collect();
    cluster.step(1, Input::Flush);
    cluster.settle();
    // At most four commands per entry: 4, 4 and 2.
    assert_eq!(cluster.status(1).last_index.get(), before + 3);
    assert!(waiters.iter().all(|w| cluster.node(1).replies.get(w).is_some_and(Result::is_ok)));
    let all: Vec<_> = keys.iter().map(|key| put(key, "v")).collect();
    assert_eq!(cluster.node(1).commands, all);
}

#[test]
fn entry_batching_is_also_limited_by_bytes() {
    let mut cluster = Cluster::led();
    let before = cluster.status(1).last_index.get();
    for key in ["a", "b", "c"] {
        cluster.propose(1, put(key, &"x".repeat(900)));
    }
    cluster.step(1, Input::Flush);
    cluster.settle();
    assert_eq!(cluster.status(1).last_index.get(), before + 2);
}

#[test]
fn a_command_that_may_copy_a_large_value_has_an_entry_of_its_own() {
    let mut cluster = Cluster::led();
    let before = cluster.status(1).last_index.get();
    for max_copied in [0, SMALL_VALUE, SMALL_VALUE + 1, u64::MAX, SMALL_VALUE] {
        let swap = WriteCommand::RawCompareAndSwap {
            key: "b".into(),
            expect: RawExpectation::Present,
            change: RawChange::Delete,
            now: UnixMillis(1),
            max_copied,
        };
        cluster.propose(1, swap);
    }
    cluster.step(1, Input::Flush);
    cluster.settle();
    assert_eq!(cluster.status(1).last_index.get(), before + 4);
}

/// Raft thesis 10.2.1: followers may write in parallel with the leader, but no replica acknowledges
/// an entry before its own sync completes.
#[test]
fn a_leader_sends_before_syncing_and_a_follower_responds_after_syncing() {
    let mut cluster = Cluster::led();
    cluster.tick(&[1], 2);
    for store in 1..=3 {
        cluster.node(store).hold_disk = true;
        cluster.node(store).kinds.clear();
    }
    cluster.propose(1, put("b", "1"));
    cluster.step(1, Input::Flush);
    assert_eq!(cluster.node(1).kinds, ["send", "persist"]);
    cluster.settle();
    assert_eq!(cluster.node(2).kinds, ["persist"], "the response waits for the sync");
    cluster.node(2).hold_disk = false;
    cluster.settle();
    assert_eq!(cluster.node(2).kinds, ["persist", "send"]);
    // The leader does not count until it has synced, so only one of the two required disks has it.
    assert!(cluster.node(1).commands.is_empty());
    cluster.node(3).hold_disk = false;
    cluster.settle();
    assert!(cluster.node(1).commands.is_empty(), "the leader applies only what it has persisted");
    cluster.node(1).hold_disk = false;
    cluster.settle();
    assert_eq!(cluster.node(1).commands, [put("b", "1")]);
}

/// A commit index alone needs no sync, but responses that follow unsynced entries wait for them.
#[test]
fn responses_after_an_unsynced_entry_keep_their_order() {
    let mut cluster = Cluster::led();
    cluster.node(2).hold_disk = true;
    cluster.write(1, put("b", "1"));
    cluster.node(2).kinds.clear();
    cluster.arrived.clear();
    cluster.tick(&[1], 2);
    assert_eq!(cluster.node(2).persists.len(), 1, "the commit alone is not written");
    assert!(!cluster.node(2).kinds.contains(&"send"));
    cluster.node(2).hold_disk = false;
    cluster.settle();
    let answers: Vec<_> = cluster.arrived.iter().filter(|p| p.from == voter(2)).collect();
    assert!(answers[0].is(MessageType::MsgAppendResponse), "{answers:?}");
    assert!(answers[1].is(MessageType::MsgHeartbeatResponse), "{answers:?}");
    cluster.tick(&[1], 2);
    assert_eq!(cluster.node(2).commands, [put("b", "1")]);
}

/// Losing leadership decides nothing; an entry of another term at the same index does.
#[test]
fn an_overtaken_proposal_is_known_to_have_failed() {
    let mut cluster = Cluster::led();
    cluster.isolate(1);
    let lost = cluster.write(1, put("b", "lost"));
    assert_eq!(cluster.reply(1, lost), None);
    cluster.tick(&[2, 3], 30);
    let new = if cluster.node(2).leads() { 2 } else { 3 };
    cluster.write(new, put("b", "kept"));
    cluster.heal();
    cluster.tick(&[1, 2, 3], 4);
    assert_eq!(cluster.reply(1, lost), Some(Err(RegionError::StaleCommand)));
    assert_eq!(cluster.node(1).commands, [put("b", "kept")]);
}

/// A deposed leader learns that an entry it proposed was committed after all.
#[test]
fn a_proposal_that_another_leader_commits_has_succeeded() {
    let mut cluster = Cluster::led();
    cluster.loses = Box::new(|p| p.to.store.get() == 1);
    let waiter = cluster.write(1, put("b", "1"));
    cluster.tick(&[2, 3], 30);
    assert!(cluster.node(2).leads() || cluster.node(3).leads());
    assert_eq!(cluster.reply(1, waiter), None);
    cluster.heal();
    cluster.tick(&[1, 2, 3], 4);
    assert_eq!(cluster.reply(1, waiter), Some(Ok(RegionReply::Write(WriteReply::Done))));
}

/// Leader 1 is partitioned with five writes in flight, and another leader overwrites them. Then 1
/// leads again and reuses their indexes. Matching proposals by index alone reported the new,
/// applied writes as having no effect, so gateways re-sent them.
#[test]
fn a_leader_that_returns_does_not_mix_up_old_and_new_writes() {
    let mut cluster = Cluster::led();
    cluster.isolate(1);
    let lost: Vec<u64> = (0..5).map(|i| cluster.write(1, put("b", &format!("lost {i}")))).collect();
    cluster.tick(&[2, 3], 30);
    let other = if cluster.node(2).leads() { 2 } else { 3 };
    cluster.heal();
    cluster.tick(&[1, 2, 3], 4);
    assert!(lost.iter().all(|w| cluster.node(1).replies[w] == Err(RegionError::StaleCommand)));
    cluster.admin(other, AdminCommand::TransferLeader { to: voter(1) });
    assert!(cluster.node(1).leads());
    let done = Some(Ok(RegionReply::Write(WriteReply::Done)));
    for i in 0..6 {
        let waiter = cluster.write(1, put("b", &format!("new {i}")));
        assert_eq!(cluster.reply(1, waiter), done, "write {i} was applied");
    }
    assert_eq!(cluster.node(1).commands.len(), 6);
}

/// Only a commit decides the outcome: here the next leader has the writes and commits them.
#[test]
fn an_old_write_may_still_be_committed_by_another_leader() {
    let mut cluster = Cluster::led();
    // Store 3 receives the writes, but its acknowledgements are lost.
    cluster.loses = Box::new(|p| p.to.store.get() != 3);
    let open: Vec<u64> = (0..3).map(|i| cluster.write(1, put("b", &format!("open {i}")))).collect();
    cluster.heal();
    cluster.isolate(1);
    cluster.tick(&[2, 3], 40);
    assert!(cluster.node(3).leads());
    assert!(open.iter().all(|w| !cluster.node(1).replies.contains_key(w)));
    cluster.heal();
    cluster.tick(&[1, 2, 3], 4);
    assert!(open.iter().all(|w| cluster.node(1).replies[w].is_ok()));
}

#[test]
fn an_invalid_write_is_rejected_immediately() {
    let mut cluster = Cluster::led();
    cluster.tick(&[1], 2);
    let region = cluster.node(1).region.clone();
    let not_leader = RegionError::NotLeader { region: region.id, leader: Some(voter(1)) };
    let outside = RegionError::KeyNotInRegion { region: region.id };
    let large = put("b", &"x".repeat(1001));
    let size = large.approximate_bytes() as u64;
    let too_large = RegionError::EntryTooLarge { actual: size, limit: 1000 };
    let table = [
        (2, put("b", "1"), not_leader),
        (1, put("n", "the end is outside"), outside.clone()),
        (1, put("Z", "in front of the start"), outside),
        (1, large, too_large),
    ];
    for (store, command, error) in table {
        let waiter = cluster.propose(store, command);
        assert_eq!(cluster.reply(store, waiter), Some(Err(error)));
    }
    let epoch = RegionEpoch { version: 2, ..region.epoch };
    cluster.step(1, Input::Propose { epoch, term: None, command: put("b", "1"), waiter: 900 });
    let current = Box::new(region);
    assert_eq!(cluster.reply(1, 900), Some(Err(RegionError::EpochNotMatch { current })));
}

#[test]
fn writes_are_rejected_while_too_many_are_in_flight() {
    let mut cluster = Cluster::led();
    cluster.isolate(1);
    let taken: Vec<u64> = (0..12).map(|_| cluster.propose(1, put("b", "1"))).collect();
    let refused = cluster.propose(1, put("b", "1"));
    let busy = RegionError::ServerIsBusy { what: BusyReason::Proposals, backoff_ms: 5 };
    assert_eq!(cluster.reply(1, refused), Some(Err(busy)));
    cluster.step(1, Input::Flush);
    cluster.settle();
    cluster.heal();
    cluster.tick(&[1], 4);
    assert!(taken.iter().all(|w| cluster.node(1).replies.get(w).is_some_and(Result::is_ok)));
    let after = cluster.write(1, put("b", "2"));
    assert!(cluster.reply(1, after).unwrap().is_ok());
}

#[test]
fn writes_are_rejected_during_a_leader_transfer() {
    let mut cluster = Cluster::led();
    cluster.isolate(1);
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    let waiter = cluster.propose(1, put("b", "1"));
    let region = cluster.node(1).region.id;
    let why = NotReadyReason::TransferringLeader;
    assert_eq!(cluster.reply(1, waiter), Some(Err(RegionError::NotReady { region, why })));
}

#[test]
fn a_restarted_replica_resumes_from_disk() {
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 2);
    cluster.restart(2);
    cluster.write(1, put("b", "2"));
    cluster.tick(&[1], 4);
    assert_eq!(cluster.node(2).commands, [put("b", "1"), put("b", "2")]);
}

/// Entries carry the proposer's epoch, so that Apply can reject them after a split.
#[test]
fn an_entry_carries_the_epoch_it_was_proposed_in() {
    let mut cluster = Cluster::led();
    cluster.propose(1, put("b", "1"));
    cluster.step(1, Input::Flush);
    let append = cluster.wire.iter().find(|p| p.is(MessageType::MsgAppend)).unwrap();
    let payload: EntryPayload = codec::decode(&append.message.entries[0].data).unwrap();
    let commands = vec![put("b", "1")];
    assert_eq!(payload, EntryPayload::Writes { epoch: RegionEpoch::INITIAL, commands });
}
