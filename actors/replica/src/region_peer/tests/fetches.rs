//! Tests of cores that have entries which left the cache read in the background.
use super::cluster::{Cluster, put};
use crate::region_peer::core::Input;
use troupe_types::WriteCommand;

/// Writes enough for several messages.
fn write_pages(cluster: &mut Cluster) -> Vec<WriteCommand> {
    let all: Vec<_> = (0..20).map(|n| put(&format!("b{n}"), &"x".repeat(900))).collect();
    for command in &all {
        cluster.write(1, command.clone());
    }
    all
}

/// Does what the actor of `store` would until it needs no more entries. Returns the number of fetches.
fn fetch_all(cluster: &mut Cluster, store: u64) -> usize {
    let mut count = 0;
    loop {
        let node = cluster.node(store);
        let fetches = node.core.take_fetches();
        if fetches.is_empty() {
            return count;
        }
        count += fetches.len();
        for fetch in fetches {
            node.core.on_fetched(fetch, fetch.read(&*node.log));
        }
        cluster.give(store, Input::Flush);
        cluster.settle();
    }
}

/// Returns a cluster whose leader has dropped from its cache the writes that Store 3 has missed.
fn with_lagging_follower() -> (Cluster, Vec<WriteCommand>) {
    let mut cluster = Cluster::led();
    cluster.node(1).core.fetch_in_background();
    cluster.isolate(3);
    let all = write_pages(&mut cluster);
    cluster.tick(&[1, 2], 25);
    cluster.heal();
    cluster.tick(&[1, 2], 4);
    assert_eq!(cluster.node(3).commands, [], "the leader read its log");
    (cluster, all)
}

#[test]
fn a_leader_goes_on_while_it_fetches_entries_for_a_follower() {
    let (mut cluster, mut all) = with_lagging_follower();
    all.push(put("c", "1"));
    let waiter = cluster.write(1, put("c", "1"));
    assert!(matches!(cluster.reply(1, waiter), Some(Ok(_))));
    // No time passes, so each page must have caused the next fetch.
    assert!((5..=7).contains(&fetch_all(&mut cluster, 1)));
    assert_eq!(cluster.node(3).commands, all);
}

#[test]
fn a_follower_gets_a_snapshot_if_its_entries_are_cut_while_they_are_fetched() {
    let (mut cluster, _) = with_lagging_follower();
    let (durable, _) = cluster.node(1).applied;
    cluster.give(1, Input::LogMayBeCut { durable, is_nearly_full: false });
    assert!(cluster.node(1).compacted.is_some());
    fetch_all(&mut cluster, 1);
    cluster.tick(&[1, 2, 3], 10);
    assert_eq!(cluster.node(3).applied.0, durable);
    assert!(cluster.node(3).kinds.contains(&"install"));
}

#[test]
fn a_restarted_follower_fetches_the_entries_that_it_replays() {
    let mut cluster = Cluster::led();
    cluster.node(2).hold_apply = true;
    let all = write_pages(&mut cluster);
    cluster.restart(2);
    cluster.node(2).core.fetch_in_background();
    cluster.node(2).hold_apply = false;
    cluster.tick(&[1, 2, 3], 4);
    assert_eq!(cluster.node(2).commands, [], "the follower read its log");
    assert!(fetch_all(&mut cluster, 2) >= 5);
    assert_eq!(cluster.node(2).commands, all);
}
