//! Tests merge operators, and the help that PD gives to merges without one.
use super::operators::{send, views};
use super::world::{BY_SIZE, World, key, keys, merge, split};
use super::*;
use troupe_types::SYSTEM_REGION;
use troupe_types::pd::{
    MergeCause, OperatorRequest, OperatorState, OperatorView, Orphan, RangeEventKind,
};
use troupe_types::range_change::SplitCause::Requested;
use troupe_types::request::AdminCommand;

/// Returns a world that is split at `g` and `p`, and its first two Regions.
fn three() -> (World, RegionId, RegionId) {
    let mut world = World::new();
    world.split_at(&["g", "p"], Requested);
    let (target, source) = (world.at(""), world.at("g"));
    (world, target, source)
}

fn move_peer(region: RegionId, from: u64, to: u64) -> PdRequest {
    let request = OperatorRequest::MovePeer { from: StoreId(from), to: StoreId(to) };
    PdRequest::AddOperator { region, request }
}

/// Starts a merge, up to the target's first report that it expects the source.
fn expect(world: &mut World, target: RegionId, source: RegionId) {
    world.pd.ask(merge(target, source)).unwrap();
    assert!(matches!(world.report(target), Some(AdminCommand::Merge { .. })));
    world.report(target);
}

#[test]
fn a_merge_removes_the_source_and_its_pin() {
    let (mut world, target, source) = three();
    world.pd.ask(merge(target, source)).unwrap();
    for (region, at) in [(target, "a"), (source, "h")] {
        assert_eq!(world.pd.code(split(region, &[at], Requested)), "OPERATOR_RUNNING");
    }
    assert_eq!(world.pd.code(merge(source, world.at("p"))), "OPERATOR_RUNNING");
    for _ in 0..6 {
        world.run(1);
        world.assert_no_gap();
    }
    assert_eq!(world.boundaries(), ["p"]);
    world.assert_routes_are_true();
    assert_eq!(world.latest().state, OperatorState::Succeeded);
    assert_eq!(world.pins(), keys(&["p"]));
    let cause = Some(MergeCause::Requested);
    assert_eq!(
        world.history()[0].kind,
        RangeEventKind::Merge { source, boundary: key("g"), cause }
    );
}

#[test]
fn the_source_is_moved_to_the_stores_of_the_target() {
    let (mut world, target, source) = three();
    for (from, to) in [(1, 4), (2, 5)] {
        world.pd.ask(move_peer(source, from, to)).unwrap();
        world.report(source);
        world.run(6);
    }
    assert_eq!(world.group(source).stores(), [3, 4, 5]);
    world.pd.ask(merge(target, source)).unwrap();
    world.run(20);
    assert_eq!(world.boundaries(), ["p"]);
    assert_eq!(world.group(target).stores(), [1, 2, 3]);
    assert!(views(&mut world.pd).iter().all(|view| view.state == OperatorState::Succeeded));
}

#[test]
fn invalid_merges_are_refused() {
    let (mut world, first, second) = three();
    let last = world.at("p");
    for (target, source) in [(first, first), (second, first), (first, last), (last, SYSTEM_REGION)]
    {
        assert_eq!(world.pd.code(merge(target, source)), "OPERATOR_CONFLICT");
    }
    assert_eq!(world.pd.code(merge(first, RegionId(9))), "REGION_NOT_FOUND");
    let group = world.group(second);
    group.down = vec![group.region.peers[2].id];
    world.report(second);
    assert_eq!(world.pd.code(merge(first, second)), "OPERATOR_CONFLICT");
    assert_eq!(world.pd.code(merge(second, last)), "OPERATOR_CONFLICT");
}

#[test]
fn a_merge_waits_for_lagging_replicas_and_gives_way_to_a_repair() {
    let (mut world, target, source) = three();
    let group = world.group(source);
    group.pending = vec![group.region.peers[2].id];
    world.report(source);
    let Ok(PdReply::Operator(made)) = world.pd.ask(merge(target, source)) else { panic!("merge") };
    world.run(10);
    assert_eq!(world.group(target).region.merge, Merge::None);

    world.pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    assert!(matches!(world.report(source), Some(AdminCommand::ChangePeers { .. })));
    let ended = views(&mut world.pd).into_iter().find(|view| view.id == made.id).unwrap();
    assert_eq!(ended.state, OperatorState::Cancelled);
}

#[test]
fn a_source_that_never_freezes_is_told_to_cancel() {
    for fails_over in [false, true] {
        let (mut world, target, source) = three();
        world.stubborn.insert(source);
        expect(&mut world, target, source);
        if fails_over {
            world.fail_over();
            world.report_all();
        }
        world.run(15);
        assert_ne!(world.group(target).region.merge, Merge::None);
        world.run(10);
        assert_eq!(world.group(target).region.merge, Merge::None);
        assert_eq!(world.boundaries(), ["g", "p"]);
        assert_eq!(world.pins(), keys(&["g", "p"]));
        assert!(fails_over || world.latest().state == OperatorState::Cancelled);
    }
}

#[test]
fn a_merge_that_was_sent_before_a_replica_went_down_may_still_happen() {
    let (mut world, target, source) = three();
    world.pd.ask(merge(target, source)).unwrap();
    assert!(matches!(world.peek(target), Some(AdminCommand::Merge { .. })));
    let group = world.group(source);
    group.down = vec![group.region.peers[2].id];
    world.report(source);
    let is_merge = |view: &OperatorView| view.region == target;
    assert_eq!(
        views(&mut world.pd).into_iter().find(is_merge).unwrap().state,
        OperatorState::Unknown
    );
}

#[test]
fn a_waiting_target_is_repaired_only_after_its_source_has_cancelled() {
    let (mut world, target, source) = three();
    expect(&mut world, target, source);
    world.pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    let group = world.group(target);
    group.down = vec![group.region.peers[2].id];
    assert!(matches!(world.report(target), Some(AdminCommand::Merge { .. })));
    assert_eq!(world.report(source), Some(AdminCommand::CancelMerge));
    world.run(10);
    assert!(!world.group(target).stores().contains(&3));
}

#[test]
fn a_new_leader_finishes_a_merge_and_records_it_once() {
    let (mut world, target, source) = three();
    expect(&mut world, target, source);
    world.follow_target(source);
    let frozen = world.group(source).to_report();
    world.fail_over();
    world.run(4);
    assert_eq!(world.boundaries(), ["p"]);
    let (history, cause) = (world.history(), Some(MergeCause::Requested));
    assert_eq!(history[0].kind, RangeEventKind::Merge { source, boundary: key("g"), cause });
    assert_eq!(world.pins(), keys(&["p"]));

    world.fail_over();
    send(frozen, &mut world.pd);
    world.report_all();
    world.assert_routes_are_true();
    assert_eq!(world.history(), history);
}

#[test]
fn a_merge_that_ends_between_two_leaders_is_recorded() {
    let (mut world, target, source) = three();
    expect(&mut world, target, source);
    world.follow_target(source);
    world.follow_target(source);
    world.report(source);
    world.report(target);
    assert_eq!((world.boundaries().len(), world.history().len()), (1, 1));
    world.fail_over();
    world.report(target);
    assert_eq!((world.history().len(), world.pins()), (2, keys(&["p"])));
    assert_eq!(world.rows("s/merge/"), 0);
}

#[test]
fn orphans_of_an_absorbed_region_are_confirmed() {
    let (mut world, target, source) = three();
    let orphan = |world: &mut World, id| {
        let Region { range, epoch, peers, .. } = world.group(id).region.clone();
        let peer = *peers.iter().find(|peer| peer.store == StoreId(3)).unwrap();
        Orphan { region: id, peer, start: range.start, version: epoch.version }
    };
    let merged = |world: &mut World, orphan: &Orphan| {
        let (store, stats, orphans) = (StoreId(3), StoreStats::default(), vec![orphan.clone()]);
        let request =
            PdRequest::StoreHeartbeat { store, stats, bootstrapped: false, orphans, directory: 0 };
        let Ok(PdReply::StoreHeartbeat(told)) = world.pd.ask(request) else { panic!("heartbeat") };
        told.merged == [orphan.region]
    };
    let (of_target, of_source) = (orphan(&mut world, target), orphan(&mut world, source));
    let empty = Orphan { start: Key::new(), version: 0, ..of_source.clone() };
    assert!(!merged(&mut world, &of_source) && !merged(&mut world, &empty));
    world.pd.ask(merge(target, source)).unwrap();
    world.run(6);
    assert!(merged(&mut world, &of_source) && merged(&mut world, &empty));
    assert!(!merged(&mut world, &of_target));

    // PD still takes the parent for the owner of this child's keys.
    world.pd.ask(split(target, &["c"], BY_SIZE)).unwrap();
    world.report(target);
    let child = world.at("c");
    let of_child = orphan(&mut world, child);
    assert!(!merged(&mut world, &of_child));

    // Found by the simulator: the new owner could elect no leader to report it.
    world.fail_over();
    assert!(merged(&mut world, &of_source));
}

#[test]
fn a_new_leader_removes_no_store_before_the_data_regions_have_reported() {
    let (mut world, ..) = three();
    (1..=3).for_each(|store| drop(world.pd.heartbeat(store, true)));
    world.fail_over();
    send(report(&region(SYSTEM_REGION.get(), KeyRange::system(), &[1, 4, 5]), 1), &mut world.pd);
    assert_eq!(world.pd.code(PdRequest::RemoveStore { store: StoreId(3) }), "unavailable");
}

/// Regression: the operator was cancelled, and the leaders completed the merge anyway.
#[test]
fn a_drain_does_not_cancel_a_merge_that_has_been_sent() {
    let (mut world, target, source) = three();
    world.report(source);
    let Ok(PdReply::Operator(made)) = world.pd.ask(merge(target, source)) else { panic!("merge") };
    let command = world.peek(target).unwrap();
    world.pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    world.report(source);
    world.obey(target, &command);
    world.run(6);
    let ended = views(&mut world.pd).into_iter().find(|view| view.id == made.id).unwrap();
    assert_eq!(ended.state, OperatorState::Succeeded);
}

/// Regression: a late report made a new leader handle the merge again, which removed the new pin.
#[test]
fn a_boundary_that_is_pinned_again_survives_a_late_report_of_the_old_source() {
    let (mut world, target, source) = three();
    let late = world.group(source).to_report();
    world.pd.ask(merge(target, source)).unwrap();
    world.run(6);
    world.pd.ask(split(target, &["g"], troupe_types::range_change::SplitCause::Requested)).unwrap();
    let command = world.peek(target).unwrap();
    world.fail_over();
    send(late.clone(), &mut world.pd);
    world.report(target);
    world.obey(target, &command);
    world.report(target);
    send(late, &mut world.pd);
    world.report_all();
    assert_eq!(world.pins(), keys(&["g", "p"]));
}
