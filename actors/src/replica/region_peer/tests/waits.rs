//! Tests of when writes wait for the previous entry.
use super::cluster::{Cluster, options, put, voter};
use super::node::build;
use crate::replica::region_peer::core::{CoreOptions, Input};
use std::time::Duration;
use troupe_types::request::AdminCommand;

const WAIT: Duration = Duration::from_millis(20);

/// Returns a cluster whose leader, on Store 1, lets writes wait.
fn cluster() -> Cluster {
    let mut cluster = Cluster::of(3);
    let start = (CoreOptions { batch_wait: WAIT, ..options() }, cluster.now);
    let node = cluster.node(1);
    node.core = build(node.me, &node.region, node.applied, &node.log, start);
    cluster.elect(1);
    cluster
}

/// Sends `count` writes, each in a mailbox batch of its own. Returns them, and how many entries they took.
fn trickle(cluster: &mut Cluster, count: usize) -> (Vec<u64>, usize) {
    let before = cluster.node(1).persists.len();
    let mut write = |_| {
        let waiter = cluster.propose(1, put("b", "1"));
        cluster.step(1, Input::Flush);
        waiter
    };
    let waiters = (0..count).map(&mut write).collect();
    (waiters, cluster.node(1).persists.len() - before)
}

#[test]
fn writes_that_arrive_during_a_commit_share_the_next_entry() {
    let mut cluster = cluster();
    let before = cluster.status(1).last_index.get();
    assert_eq!(trickle(&mut cluster, 1).1, 1, "an idle Region never waits");
    cluster.propose(1, put("b", "1"));
    let (waiters, entries) = trickle(&mut cluster, 2);
    assert_eq!(entries, 0);
    cluster.settle();
    assert!(waiters.iter().all(|it| cluster.reply(1, *it).unwrap().is_ok()));
    assert_eq!(cluster.status(1).last_index.get(), before + 2);
}

/// Returns a cluster with one entry in flight, and a write that waits for it.
fn waiting() -> (Cluster, u64) {
    let mut cluster = cluster();
    cluster.propose(1, put("b", "1"));
    let (waiters, entries) = trickle(&mut cluster, 2);
    assert_eq!(entries, 1);
    (cluster, waiters[1])
}

#[test]
fn only_the_third_concurrent_write_waits() {
    let mut cluster = cluster();
    assert_eq!([2, 1].map(|count| trickle(&mut cluster, count).1), [2, 0]);
}

#[test]
fn a_full_entry_does_not_wait() {
    assert_eq!(trickle(&mut waiting().0, options().batch_commands - 1).1, 1);
}

#[test]
fn writes_stop_waiting_while_commits_are_slow() {
    let (mut cluster, _) = waiting();
    cluster.now = cluster.now.after(WAIT);
    cluster.give(1, Input::PeerTick);
    assert_eq!(cluster.node(1).persists.len(), 2);
    cluster.now = cluster.now.after(WAIT);
    cluster.settle();
    cluster.propose(1, put("b", "1"));
    assert_eq!(trickle(&mut cluster, 3).1, 3);
}

#[test]
fn a_leader_proposes_waiting_writes_before_it_hands_over() {
    let (mut cluster, waiter) = waiting();
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.tick(&[1, 2, 3], 4);
    assert!(cluster.node(2).leads() && cluster.reply(1, waiter).unwrap().is_ok());
}
