//! Tests that memory stays bounded, and no entry is lost, while a disk or Apply is stalled.
use super::cluster::{Cluster, Work, options, put};
use crate::region_peer::core::memory::EntryMemory;
use crate::region_peer::core::storage::entry_bytes;
use std::sync::Arc;
use troupe_types::error::BusyReason;
use troupe_types::{RegionError, WriteCommand};

const LIMIT: u64 = 8 << 10;

/// Returns a cluster with a leader, in which Store `store` has a budget of [`LIMIT`] bytes.
fn with_limit(store: u64) -> (Cluster, Arc<EntryMemory>) {
    let mut cluster = Cluster::of(3);
    let memory = EntryMemory::new(LIMIT);
    cluster.node(store).core.share_memory(&memory);
    cluster.elect(1);
    (cluster, memory)
}

fn large(n: u32) -> WriteCommand {
    put(&format!("b{n}"), &"x".repeat(900))
}

fn bytes_at_apply(cluster: &mut Cluster, store: u64) -> u64 {
    let works = cluster.node(store).applies.iter();
    let entries = works.flat_map(|work| match work {
        Work::Entries(entries) => entries.iter().map(|one| entry_bytes(&one.entry)).collect(),
        Work::Install(_) => Vec::new(),
    });
    entries.sum()
}

/// Regression: each Region permanently kept the last 8 MiB of its log in memory.
#[test]
fn an_idle_region_holds_nothing() {
    for store in [1, 2] {
        let (mut cluster, memory) = with_limit(store);
        for n in 0..5 {
            cluster.write(1, large(n));
        }
        cluster.tick(&[1], 2);
        assert_eq!(memory.held(), 0, "store {store}");
        // Nothing is cached for a replica that has long been unreachable either.
        cluster.isolate(3);
        cluster.write(1, large(5));
        cluster.tick(&[1, 2], 25);
        assert_eq!(memory.held(), 0, "store {store}");
    }
}

/// Regression: during a RocksDB stall, all committed entries piled up in the apply queue.
#[test]
fn a_follower_that_cannot_apply_leaves_committed_entries_in_its_log() {
    let (mut cluster, memory) = with_limit(2);
    cluster.node(2).hold_apply = true;
    let all: Vec<_> = (0..100).map(large).collect();
    for command in &all {
        cluster.write(1, command.clone());
    }
    cluster.tick(&[1], 2);
    assert!(bytes_at_apply(&mut cluster, 2) < 2 * LIMIT);
    assert!(memory.held() < 2 * LIMIT, "{} bytes are held", memory.held());
    cluster.node(2).hold_apply = false;
    cluster.settle();
    cluster.tick(&[1], 6);
    assert_eq!(cluster.node(2).commands, all);
    assert_eq!(memory.held(), 0);
}

/// Regression: when RocksDB resumed after a stall, the whole backlog was read from the log in one
/// go, on the thread that all actors share.
#[test]
fn the_log_is_read_back_a_page_at_a_time() {
    let mut cluster = Cluster::of(3);
    let memory = EntryMemory::new(4 * LIMIT);
    for store in [2, 3] {
        cluster.node(store).core.share_memory(&memory);
        cluster.node(store).hold_apply = true;
    }
    cluster.elect(1);
    let all: Vec<_> = (0..60).map(large).collect();
    for command in &all {
        cluster.write(1, command.clone());
    }
    cluster.tick(&[1], 2);
    assert!(memory.is_short());
    // The other replica frees enough memory for many pages.
    cluster.node(3).hold_apply = false;
    cluster.settle();
    assert!(memory.held() < 3 * LIMIT);
    cluster.node(2).hold_apply = false;
    cluster.node(2).kinds.clear();
    while cluster.step_apply(2) {
        let kinds = std::mem::take(&mut cluster.node(2).kinds);
        assert!(kinds.iter().filter(|kind| **kind == "apply").count() <= 1, "{kinds:?}");
    }
    assert_eq!(cluster.node(2).commands, all);
}

/// Regression: such a follower's log grew without bound.
#[test]
fn a_follower_that_is_far_behind_in_applying_takes_no_more_entries() {
    let (mut cluster, _) = with_limit(2);
    cluster.node(2).hold_apply = true;
    let all: Vec<_> = (0..150).map(large).collect();
    let (early, late) = all.split_at(120);
    for command in early {
        cluster.write(1, command.clone());
    }
    let last = cluster.status(2).last_index;
    for command in late {
        cluster.write(1, command.clone());
    }
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(2).last_index, last);
    assert_eq!(cluster.node(1).commands, all, "the other replicas continue");
    cluster.node(2).hold_apply = false;
    cluster.tick(&[1], 10);
    assert_eq!(cluster.node(2).commands, all);
}

#[test]
fn a_leader_that_cannot_apply_rejects_new_writes_and_completes_accepted_ones() {
    let (mut cluster, _) = with_limit(1);
    cluster.node(1).hold_apply = true;
    let busy = RegionError::ServerIsBusy { what: BusyReason::Proposals, backoff_ms: 5 };
    let mut taken = Vec::new();
    let refused = loop {
        let waiter = cluster.write(1, large(0));
        match cluster.reply(1, waiter) {
            None => taken.push(waiter),
            Some(refused) => break refused,
        }
    };
    assert_eq!(refused, Err(busy));
    assert!((8..options().proposals).contains(&taken.len()), "{} were accepted", taken.len());
    cluster.node(1).hold_apply = false;
    cluster.settle();
    assert!(taken.iter().all(|w| cluster.node(1).replies.get(w).is_some_and(Result::is_ok)));
    let after = cluster.write(1, large(1));
    assert!(cluster.reply(1, after).unwrap().is_ok());
}

/// Entries must stay in memory until they are durable, so the follower has to stop accepting them.
#[test]
fn a_follower_with_a_stalled_disk_bounds_its_memory() {
    let (mut cluster, memory) = with_limit(2);
    cluster.node(2).hold_disk = true;
    let mut all = Vec::new();
    for n in 0..60 {
        // Two commands share an entry.
        for command in [large(n), large(n + 100)] {
            cluster.propose(1, command.clone());
            all.push(command);
        }
        cluster.write(1, put("c", "1"));
        all.push(put("c", "1"));
    }
    assert!(memory.held() < (64 << 10) + 4096, "{} bytes are held", memory.held());
    assert_eq!(cluster.node(1).commands.len(), all.len(), "the other replicas continue");
    cluster.node(2).hold_disk = false;
    cluster.settle();
    cluster.tick(&[1], 60);
    assert_eq!(cluster.node(2).commands, all);
}

/// Regression: at every election timeout, a campaigning replica read its whole apply backlog into
/// memory, on the thread that all actors share.
#[test]
fn a_replica_that_is_far_behind_in_applying_votes_but_does_not_campaign() {
    let mut cluster = Cluster::of(3);
    for store in [2, 3] {
        cluster.node(store).core.share_memory(&EntryMemory::new(LIMIT));
        cluster.node(store).hold_apply = true;
    }
    cluster.elect(1);
    let all: Vec<_> = (0..30).map(large).collect();
    for command in &all {
        cluster.write(1, command.clone());
    }
    cluster.tick(&[1], 2);
    cluster.isolate(1);
    for store in [2, 3] {
        cluster.node(store).kinds.clear();
    }
    cluster.tick(&[2, 3], 50);
    for store in [2, 3] {
        assert!(!cluster.node(store).kinds.contains(&"role"), "store {store} campaigned");
    }
    cluster.node(3).hold_apply = false;
    cluster.settle();
    cluster.tick(&[2, 3], 20);
    assert!(cluster.node(3).leads());
    assert_eq!(cluster.node(3).commands, all);
}

/// A snapshot replaces the entries that are waiting in the log for Apply.
#[test]
fn a_snapshot_replaces_the_apply_backlog() {
    let (mut cluster, memory) = with_limit(2);
    cluster.node(2).hold_apply = true;
    for n in 0..30 {
        cluster.write(1, large(n));
    }
    cluster.isolate(2);
    for n in 30..60 {
        cluster.write(1, large(n));
    }
    let durable = cluster.node(1).applied.0;
    cluster
        .give(1, crate::region_peer::core::Input::LogMayBeCut { durable, is_nearly_full: false });
    cluster.heal();
    cluster.tick(&[1], 6);
    cluster.node(2).hold_apply = false;
    cluster.settle();
    cluster.tick(&[1], 4);
    assert_eq!(cluster.status(2).applied, cluster.status(1).applied);
    assert!(cluster.node(2).commands.len() < 30, "the rest came with the snapshot");
    cluster.write(1, put("c", "after"));
    cluster.tick(&[1], 2);
    assert_eq!(cluster.node(2).commands.last(), Some(&put("c", "after")));
    assert_eq!(memory.held(), 0);
}

#[test]
fn writes_go_on_while_the_budget_is_withdrawn() {
    for store in [1, 2] {
        let (mut cluster, memory) = with_limit(store);
        memory.withdraw(true);
        for n in 0..5 {
            cluster.write(1, large(n));
        }
        cluster.tick(&[1], 2);
        assert_eq!(memory.held(), LIMIT, "store {store} has applied and dropped every entry");
        memory.withdraw(false);
        assert_eq!(memory.held(), 0);
    }
}
