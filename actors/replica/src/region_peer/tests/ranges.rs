//! The leader's part in splits and merges. The cluster's Region holds `a` to `n`.
use super::cluster::{Cluster, REGION, learner, put, region_of, voter};
use crate::ranges::Neighbours;
use crate::region_peer::core::Input;
use troupe_storage::raft_log::RaftLog;
use troupe_types::error::NotReadyReason;
use troupe_types::range_change::Child;
use troupe_types::request::{AdminCommand, PeerChange, RegionReply};
use troupe_types::{
    KeyRange, LogIndex, Merge, Moment, PeerId, Region, RegionEpoch, RegionError, RegionId,
};

pub(super) fn split() -> AdminCommand {
    let peers = vec![PeerId(201), PeerId(202), PeerId(203)];
    AdminCommand::Split { children: vec![Child { id: RegionId(9), start: "g".into(), peers }] }
}

/// Returns a left neighbour at `version` that expects the cluster's Region.
pub(super) fn target(version: u64) -> Region {
    let merge = Merge::Expecting { source: REGION, epoch: RegionEpoch::INITIAL };
    let (range, epoch) = (KeyRange::new("A", "a"), RegionEpoch { conf_ver: 1, version });
    Region { id: RegionId(6), range, epoch, merge, ..region_of((1..=3).map(voter).collect()) }
}

pub(super) fn show(cluster: &mut Cluster, store: u64, left: Region, is_merged: bool) {
    let neighbours = Neighbours { left: Some(left), right: None, is_merged };
    cluster.give(store, Input::NeighboursSeen(Box::new(neighbours)));
    cluster.settle();
}

fn is_refused(cluster: &mut Cluster, command: AdminCommand) -> bool {
    let waiter = cluster.admin(1, command);
    matches!(cluster.reply(1, waiter), Some(Err(RegionError::ChangeRefused { .. })))
}

/// B6: the followers have applied the split, so a child may be taking writes.
#[test]
fn a_leader_has_no_lease_and_holds_writes_until_it_has_applied_its_split() {
    let mut cluster = Cluster::led();
    cluster.node(1).hold_apply = true;
    let admin = cluster.admin(1, split());
    assert_eq!(cluster.node(2).region.range.end, "g");
    let write = cluster.write(1, put("h", "1"));
    cluster.tick(&[1, 2, 3], 20);
    assert_eq!((cluster.node(1).lease, cluster.reply(1, write)), (Moment(0), None));

    cluster.node(1).hold_apply = false;
    cluster.tick(&[1, 2, 3], 1);
    let parent = cluster.node(1).region.clone();
    assert_eq!(cluster.reply(1, write), Some(Err(RegionError::epoch_not_match(&parent))));
    assert_eq!(cluster.reply(1, admin), Some(Ok(RegionReply::Admin(parent))));
    cluster.tick(&[1, 2, 3], 1);
    assert!(cluster.nodes[&1].lease > cluster.now);
}

/// B24
#[test]
fn only_one_change_is_under_way_at_a_time() {
    let mut cluster = Cluster::led();
    cluster.node(1).hold_apply = true;
    cluster.admin(1, split());
    let changes = vec![PeerChange::AddLearner(learner(4))];
    assert!(is_refused(&mut cluster, AdminCommand::ChangePeers { changes }));
    assert!(is_refused(&mut cluster, AdminCommand::TransferLeader { to: voter(2) }));
    assert!(is_refused(&mut cluster, AdminCommand::CancelMerge));
}

/// B10: after a crash, every replica can repeat the split without a leader.
#[test]
fn the_commit_index_of_a_step_is_persisted() {
    let mut cluster = Cluster::led();
    cluster.admin(1, split());
    for node in cluster.nodes.values() {
        let stored = node.log.state(REGION).unwrap().unwrap();
        assert_eq!(stored.hard_state.commit, node.applied.0.get());
    }
}

#[test]
fn a_source_is_sealed_only_when_every_replica_has_persisted_its_freeze() {
    let mut cluster = Cluster::led();
    cluster.node(3).hold_disk = true;
    show(&mut cluster, 1, target(4), false);
    assert!(matches!(cluster.node(1).region.merge, Merge::Frozen(_)));
    assert!(!cluster.node(1).delegate.as_ref().unwrap().may_serve);
    let merging = Some(Err(RegionError::NotReady { region: REGION, why: NotReadyReason::Merging }));
    let (write, read) = (cluster.write(1, put("b", "1")), cluster.read(1));
    assert_eq!((cluster.reply(1, write), cluster.reply(1, read)), (merging.clone(), merging));

    cluster.node(3).hold_disk = false;
    cluster.settle();
    assert!(matches!(cluster.node(1).region.merge, Merge::Sealed(_)));
    assert!(is_refused(&mut cluster, AdminCommand::CancelMerge));
}

#[test]
fn a_source_that_cannot_be_sealed_serves_again() {
    let mut cluster = Cluster::led();
    cluster.isolate(3);
    show(&mut cluster, 1, target(4), false);
    assert!(cluster.node(1).region.is_frozen());
    cluster.tick(&[1, 2], 7);
    assert_eq!(cluster.node(1).region.merge, Merge::None);
    assert!(cluster.nodes[&1].lease > cluster.now);
    show(&mut cluster, 1, target(4), false);
    assert!(!cluster.node(1).region.is_frozen(), "the target expects an older epoch");
}

#[test]
fn a_frozen_replica_keeps_the_entries_from_its_freeze_on() {
    let mut cluster = Cluster::led();
    show(&mut cluster, 1, target(4), false);
    let node = cluster.node(1);
    let (durable, frozen_at) = (node.applied.0, node.region.merge.handover().unwrap().frozen_at);
    cluster.give(1, Input::LogMayBeCut { durable, is_nearly_full: true });
    assert_eq!(cluster.node(1).compacted, Some(LogIndex(frozen_at.get() - 1)));
}

#[test]
fn a_merged_replica_stays_until_the_target_on_its_store_has_moved_on() {
    let mut cluster = Cluster::led();
    cluster.node(3).hold_apply = true;
    show(&mut cluster, 1, target(4), false);
    show(&mut cluster, 3, Region { merge: Merge::None, ..target(9) }, true);
    assert!(!cluster.node(3).is_destroyed, "it has yet to apply its Freeze");
    for version in [2, 4, 9] {
        show(&mut cluster, 2, Region { merge: Merge::None, ..target(version) }, true);
        assert_eq!(cluster.node(2).is_destroyed, version == 9);
    }
}

#[test]
fn a_replica_is_not_removed_before_it_has_replayed_its_log() {
    let mut cluster = Cluster::led();
    cluster.node(3).hold_apply = true;
    cluster.admin(1, split());
    cluster.restart(3);
    let epoch = RegionEpoch { conf_ver: 9, version: 2 };
    cluster.give(3, Input::Expelled { epoch });
    assert!(!cluster.node(3).is_destroyed);
    cluster.node(3).hold_apply = false;
    cluster.settle();
    cluster.give(3, Input::Expelled { epoch });
    assert!(cluster.node(3).is_destroyed);
}

#[test]
fn a_child_beside_its_parents_leader_repeats_a_lost_campaign_with_the_next_tick() {
    let mut cluster = Cluster::of(3);
    cluster.isolate(1);
    cluster.node(1).core.campaign_at_once();
    cluster.give(1, Input::Flush);
    cluster.settle();
    cluster.heal();
    cluster.tick(&[1, 2, 3], 1);
    assert!(cluster.node(1).leads());
}

/// The halted replica could never be sealed, and a newer build may yet let its target absorb it.
#[test]
fn a_source_with_a_halted_replica_does_not_freeze_and_that_replica_is_kept_for_its_target() {
    let mut cluster = Cluster::led();
    cluster.node(3).is_halted = true;
    cluster.write(1, put("b", "1"));
    cluster.tick(&[1, 2, 3], 4);
    show(&mut cluster, 1, target(4), false);
    assert!(!cluster.node(1).region.is_frozen());
    show(&mut cluster, 3, target(4), true);
    assert!(!cluster.node(3).is_destroyed);
}
