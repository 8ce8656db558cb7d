//! Tests which sleeping leaders PD wakes by asking them for a report.
use super::operators::{cluster, views};
use super::placement::send_heartbeats;
use super::schedule::whole_space;
use super::world::{STORES, World};
use super::*;
use troupe_types::key::raw_key;
use troupe_types::pd::OperatorRequest;

/// Creates a cluster whose Regions have all reported long ago.
fn asleep(regions: u32) -> World {
    let options = PdOptions::for_tick(TICK);
    let mut world = World::with(options, regions);
    wait(&mut world, 10, &[]);
    world
}

/// Passes `ticks` without a report, and returns the raw Regions that PD has asked for one.
fn wait(world: &mut World, ticks: u32, dead: &[u64]) -> Vec<RegionId> {
    world.pd.woken.clear();
    for _ in 0..ticks {
        for store in (1..=STORES).filter(|store| !dead.contains(store)) {
            world.pd.heartbeat(store, false);
        }
        world.pd.tick(true);
    }
    world.pd.woken.iter().copied().filter(|id| world.groups.contains_key(id)).collect()
}

fn ticks_in(time: Duration) -> u32 {
    u32::try_from(time.as_millis() / TICK.as_millis()).unwrap()
}

#[test]
fn healthy_regions_are_left_alone() {
    assert_eq!(wait(&mut asleep(8), 100, &[]), []);
}

#[test]
fn an_operator_wakes_its_region_at_once_and_until_it_ends() {
    let mut world = asleep(2000);
    let region = *world.groups.keys().next_back().unwrap();
    let request = OperatorRequest::TransferLeader { store: StoreId(2) };
    world.pd.woken.clear();
    world.pd.ask(PdRequest::AddOperator { region, request }).unwrap();
    assert!(world.pd.woken.contains(&region));
    assert_eq!(wait(&mut world, 1, &[]), [region]);
}

#[test]
fn a_replica_counts_as_down_from_the_time_its_store_fell_silent() {
    let (mut world, options) = (asleep(1), PdOptions::for_tick(TICK));
    let region = world.at("a");
    let ticks = ticks_in(options.silent_after + options.schedule.replace_down_after) + 2;
    assert_eq!(wait(&mut world, ticks, &[3]), [region]);
    let mut late = world.group(region).to_report();
    late.down = vec![late.region.peer_on(StoreId(3)).unwrap().id];
    assert!(super::operators::send(late, &mut world.pd).is_some(), "the repair starts");
}

/// Regression: each child of a split waited anew, so a Region that kept splitting was never repaired.
#[test]
fn a_store_that_this_leader_has_never_heard_from_counts_as_down_since_it_took_over() {
    let (mut world, options) = (asleep(1), PdOptions::for_tick(TICK));
    world.fail_over();
    wait(
        &mut world,
        ticks_in(options.silent_after + options.schedule.replace_down_after) + 2,
        &[3],
    );
    let mut first = world.group(world.at("a")).to_report();
    first.down = vec![first.region.peer_on(StoreId(3)).unwrap().id];
    assert!(super::operators::send(first, &mut world.pd).is_some(), "the repair starts");
}

#[test]
fn a_store_that_returns_for_a_moment_is_replaced_without_a_new_report() {
    let (mut world, options) = (asleep(1), PdOptions::for_tick(TICK));
    wait(&mut world, ticks_in(options.silent_after) + 2, &[3]);
    let mut last = world.group(world.at("a")).to_report();
    last.down = vec![last.region.peer_on(StoreId(3)).unwrap().id];
    super::operators::send(last, &mut world.pd);
    wait(&mut world, 2, &[]);
    wait(&mut world, ticks_in(options.schedule.replace_down_after) + 2, &[3]);
    assert!(matches!(world.latest().request, OperatorRequest::MovePeer { .. }));
}

/// Regression: such repairs took all slots, and held each for ten minutes.
#[test]
fn a_region_without_a_majority_is_not_repaired() {
    let (mut world, options) = (asleep(1), PdOptions::for_tick(TICK));
    let region = world.at("a");
    wait(
        &mut world,
        ticks_in(options.silent_after + options.schedule.replace_down_after) + 2,
        &[2, 3],
    );
    let mut report = world.group(region).to_report();
    report.down = [2, 3].map(|store| report.region.peer_on(StoreId(store)).unwrap().id).into();
    assert_eq!(super::operators::send(report, &mut world.pd), None);
}

/// Regression: its repair could never begin, but took a slot from those that could, again and again.
#[test]
fn a_region_that_could_not_report_the_loss_of_its_majority_is_not_repaired() {
    let (mut world, options) = (asleep(1), PdOptions::for_tick(TICK));
    wait(&mut world, ticks_in(options.silent_after) + 2, &[3]);
    let mut last = world.group(world.at("a")).to_report();
    last.down = vec![last.region.peer_on(StoreId(3)).unwrap().id];
    super::operators::send(last, &mut world.pd);
    wait(&mut world, ticks_in(options.schedule.replace_down_after) + 2, &[2, 3]);
    assert_eq!(views(&mut world.pd), []);
}

#[test]
fn a_region_whose_repair_has_timed_out_does_not_wait_for_the_patrol() {
    let mut world = asleep(2000);
    let region = *world.groups.keys().next_back().unwrap();
    let mut report = world.group(region).to_report();
    report.region.peers.retain(|peer| peer.id == report.leader.id);
    report.region.epoch.conf_ver += 1;
    super::operators::send(report, &mut world.pd);
    wait(&mut world, 30, &[]);
    assert!((0..3).all(|_| wait(&mut world, 1, &[]) == [region]));
}

/// Regression: PD only ever asked about the operators with the earliest deadlines.
#[test]
fn operators_whose_regions_report_do_not_hide_the_others() {
    let mut world = asleep(300);
    let regions: Vec<RegionId> = world.groups.keys().copied().collect();
    for &region in &regions {
        let request = OperatorRequest::AddLearner { store: StoreId(5) };
        world.pd.ask(PdRequest::AddOperator { region, request }).unwrap();
    }
    let (last, others) = regions.split_last().unwrap();
    others.iter().for_each(|region| drop(world.peek(*region)));
    assert_eq!(wait(&mut world, 1, &[]), [*last]);
}

/// Regression: the patrol found no room in the checkers' queue, and repairs waited for hours.
#[test]
fn a_large_change_of_rules_does_not_delay_the_repair_of_a_dead_store() {
    const DEAD: StoreId = StoreId(5);
    let report_of = |id: u64, stores: &[u64]| {
        let range =
            KeyRange::new(raw_key(0, &id.to_be_bytes()), raw_key(0, &(id + 1).to_be_bytes()));
        report(&region(id, range, stores), 1)
    };
    let misplaced = (10..30_000).map(|id| report_of(id, &[1, 2, 3]));
    let mut sleeping: BTreeMap<RegionId, RegionReport> =
        (30_000..31_000).map(|id| (RegionId(id), report_of(id, &[1, 2, DEAD.get()]))).collect();
    let mut pd = cluster(5);
    send_heartbeats(&mut pd, 1..=5);
    let reports = misplaced.chain(sleeping.values().cloned()).collect();
    pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();

    // With one round per tick, the checkers fall behind as they do with a thousand Stores.
    let options = PdOptions { round_gap: TICK, ..PdOptions::for_tick(TICK) };
    let overdue = options.silent_after + options.schedule.replace_down_after + TICK;
    pd.step(Input::Configure(options.into()));
    pd.schedule(ScheduleRequest::SetRule(whole_space(3, "zone=nowhere")));
    pd.tick(true);

    pd.pass(overdue);
    send_heartbeats(&mut pd, 1..=4);
    for report in sleeping.values_mut() {
        report.down = vec![report.region.peer_on(DEAD).unwrap().id];
    }
    // The patrol asks for 256 reports per tick.
    for _ in 0..5 {
        pd.tick(true);
        let woken = std::mem::take(&mut pd.woken);
        let reports = woken.iter().filter_map(|id| sleeping.remove(id)).collect();
        pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
    }
    let is_repairing = views(&mut pd)
        .iter()
        .any(|view| matches!(view.request, OperatorRequest::MovePeer { from: DEAD, .. }));
    assert_eq!((sleeping.len(), is_repairing), (0, true));
}
