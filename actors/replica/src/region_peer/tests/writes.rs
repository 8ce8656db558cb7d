//! Tests of writes from proposal to outcome, and of the order of persisting, sending and applying.
use super::cluster::{Cluster, put, voter};
use crate::region_peer::core::Input;
use raft::eraftpb::MessageType;
use troupe_types::command::{EntryPayload, RawChange, RawExpectation, SMALL_VALUE};
use troupe_types::error::BusyReason;
use troupe_types::request::{AdminCommand, RegionReply};
use troupe_types::{RegionEpoch, RegionError, UnixMillis, WriteCommand, WriteReply, codec};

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
    cluster.step(1, Input::ProposeWrite { epoch, term: None, command: put("b", "1"), waiter: 900 });
    let current = Box::new(region);
    assert_eq!(
        cluster.reply(1, 900),
        Some(Err(RegionError::EpochNotMatch { siblings: Vec::new(), current }))
    );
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
