//! Tests of when writes wait for the previous entry, and when a follower collects entries for Apply.
use super::cluster::{Cluster, FOREVER, options, put, voter};
use super::node::build;
use crate::region_peer::core::{CoreOptions, Input};
use std::time::Duration;
use troupe_types::WriteCommand;
use troupe_types::command::RawChange;
use troupe_types::request::AdminCommand;

const WAIT: Duration = Duration::from_millis(20);

/// Returns a cluster whose leader is on Store 1, and whose replicas may wait.
fn cluster() -> Cluster {
    cluster_with(options())
}

fn cluster_with(options: CoreOptions) -> Cluster {
    let mut cluster = Cluster::of(3);
    let start = (CoreOptions { batch_wait: WAIT, ..options }, cluster.now);
    for store in 1..=3 {
        let node = cluster.node(store);
        node.core = build(node.me, &node.region, node.applied, &node.log, start);
    }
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
fn enough_bytes_for_an_entry_do_not_wait() {
    let mut cluster = cluster_with(CoreOptions { batch_bytes: 500, ..options() });
    assert_eq!(trickle(&mut cluster, 3).1, 2);
    cluster.propose(1, put("b", &"1".repeat(500)));
    cluster.step(1, Input::Flush);
    assert_eq!(cluster.node(1).persists.len(), 3);
}

#[test]
fn combined_puts_count_as_several_writes() {
    let mut cluster = cluster();
    let changes = vec![("b".into(), RawChange::Delete); 2];
    cluster.propose(1, WriteCommand::RawWrite { changes });
    cluster.step(1, Input::Flush);
    assert_eq!(trickle(&mut cluster, 1).1, 0);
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

/// Makes `count` writes, `gap` apart. Returns how many of them the follower on Store 2 has not applied.
fn lag_after(cluster: &mut Cluster, count: usize, gap: Duration) -> usize {
    for _ in 0..count {
        cluster.now = cluster.now.after(gap);
        cluster.write(1, put("b", "1"));
    }
    lag(cluster)
}

fn lag(cluster: &mut Cluster) -> usize {
    cluster.node(1).commands.len() - cluster.node(2).commands.len()
}

/// Returns a cluster whose followers have collected entries.
fn collecting() -> Cluster {
    let mut cluster = cluster();
    assert!(lag_after(&mut cluster, 5, WAIT / 2) > 2);
    cluster
}

#[test]
fn only_a_busy_follower_collects_entries_and_not_for_long() {
    // A follower learns of a commit with the next entry.
    assert_eq!(lag_after(&mut cluster(), 5, WAIT), 1);
    let mut cluster = collecting();
    assert_eq!((0..30).map(|_| lag_after(&mut cluster, 1, WAIT / 2)).max(), Some(11));
}

#[test]
fn a_read_ends_the_collecting_of_entries() {
    let mut cluster = collecting();
    let (index, waiter) = (cluster.node(2).applied.0.next(), cluster.waiter());
    cluster.give(2, Input::AppliedQuery { index, deadline: FOREVER, waiter });
    cluster.settle();
    assert!(cluster.node(2).permits.contains_key(&waiter));
}

#[test]
fn a_follower_applies_what_it_has_collected_without_its_leader() {
    let mut cluster = collecting();
    cluster.isolate(2);
    cluster.tick(&[2], 1);
    assert_eq!(lag(&mut cluster), 1);
}

#[test]
fn a_new_leader_applies_what_it_has_collected_at_once() {
    let mut cluster = collecting();
    cluster.admin(1, AdminCommand::TransferLeader { to: voter(2) });
    cluster.settle();
    assert!(cluster.node(2).leads());
    assert_eq!(lag(&mut cluster), 0);
}
