//! A leader with a stalled disk performs a normal leader transfer, but only if that helps.
//! `leases.rs` tests that another replica then takes over.
use super::cluster::{Cluster, Node, put};
use crate::region_peer::core::Input;

/// Returns a cluster with a write that only the followers have persisted.
fn stalled() -> Cluster {
    let mut cluster = Cluster::led();
    cluster.node(1).hold_disk = true;
    cluster.write(1, put("b", "1"));
    cluster
}

#[test]
fn the_lease_is_withdrawn_before_timeout_now_is_sent() {
    let mut cluster = stalled();
    cluster.tick(&[1], 9);
    cluster.node(1).kinds.clear();
    cluster.now = cluster.now.after(super::cluster::TICK);
    cluster.give(1, Input::PeerTick);
    let kinds = cluster.node(1).kinds.clone();
    let at = |kind| kinds.iter().position(|other| *other == kind);
    assert!(at("lease").is_some() && at("lease") < at("send"), "{kinds:?}");
}

#[test]
fn a_leader_stays_if_the_others_are_only_slightly_faster() {
    let mut cluster = Cluster::led();
    (1..=3).for_each(|store| cluster.node(store).hold_disk = true);
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1], 8);
    (2..=3).for_each(|store| cluster.node(store).hold_disk = false);
    cluster.settle();
    cluster.tick(&[1, 2, 3], 4);
    assert!(cluster.node(1).leads());
}

/// The other replica cannot commit without this one, so stepping down would not help.
#[test]
fn a_stalled_leader_stays_if_the_quorum_needs_it() {
    let mut pair = Cluster::of(2);
    pair.elect(1);
    pair.node(1).hold_disk = true;
    pair.write(1, put("b", "1"));
    pair.tick(&[1, 2], 60);
    assert!(pair.node(1).leads());
}

/// RocksDB may block writes for a long time, for instance on a full disk.
#[test]
fn reads_continue_while_apply_is_stalled() {
    for voters in [1, 3] {
        let mut cluster = Cluster::of(voters);
        cluster.elect(1);
        let stores: Vec<u64> = (1..=voters).collect();
        cluster.tick(&stores, 5);
        cluster.nodes.values_mut().for_each(|node| node.hold_apply = true);
        cluster.write(1, put("b", "1"));
        let mut served = 0;
        for _ in 0..200 {
            cluster.tick(&stores, 1);
            let now = cluster.now;
            let serves = |node: &Node| {
                node.delegate.as_ref().is_some_and(|told| told.may_serve) && now < node.lease
            };
            served += u32::from(cluster.nodes.values().any(serves));
        }
        assert!(served >= 190, "{served} of 200 with {voters} voters");
    }
}
