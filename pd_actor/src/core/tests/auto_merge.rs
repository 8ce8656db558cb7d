//! Tests which Regions PD merges by itself.
use super::operators::{Group, views};
use super::world::{BY_SIZE, World, key, merge, split};
use super::*;
use crate::MergeLimits;
use troupe_config::RegionsConfig;
use troupe_types::pd::rules::{Activity, Restriction, Restrictions};
use troupe_types::pd::{MergeCause, OperatorState, RangeEventKind};
use troupe_types::range_change::SplitCause::Requested;

const AFTER: Duration = Duration::from_secs(10);

pub(super) fn merging_after(after: Duration) -> PdOptions {
    let limits = MergeLimits { bytes: 100, keys: 10, requests: 20, traffic: 500, after };
    PdOptions { auto_merge: Some(limits), ..PdOptions::for_tick(TICK) }
}

/// Returns two Regions that have just been split at `m`.
fn pair() -> (World, RegionId, RegionId) {
    let mut world = World::with(merging_after(AFTER), 1);
    world.split_at(&["m"], BY_SIZE);
    let (target, source) = (world.at(""), world.at("m"));
    (world, target, source)
}

/// Lets `time` pass, and every Region send its periodic report.
fn wait(world: &mut World, time: Duration) {
    world.pd.pass(time);
    world.pd.tick(true);
    world.report_all();
    world.run(8);
}

#[test]
fn limits_follow_the_split_thresholds() {
    let config = RegionsConfig { split_keys: 400, split_requests: 0, ..RegionsConfig::default() };
    let after = config.merge_after;
    let limits = MergeLimits { bytes: 64 << 20, keys: 100, requests: 300, traffic: 3 << 20, after };
    assert_eq!(MergeLimits::from_config(&config), Some(limits));
    assert_eq!(MergeLimits::from_config(&RegionsConfig { merge: false, ..config }), None);
}

#[test]
fn a_run_of_empty_regions_collapses_after_one_round_of_reports() {
    let mut world = World::with(merging_after(AFTER), 1);
    let texts: Vec<String> = (0..64).map(|n| format!("k{n:02}")).collect();
    world.split_at(&texts.iter().map(String::as_str).collect::<Vec<_>>(), BY_SIZE);
    world.pd.pass(AFTER);
    world.pd.tick(true);
    world.report_all();
    let running = views(&mut world.pd).into_iter().filter(|it| it.state == OperatorState::Running);
    assert_eq!(running.count(), 16);
    world.run(110);
    assert_eq!(world.boundaries(), [""; 0]);
    world.assert_routes_are_true();
}

#[test]
fn regions_are_left_alone_after_a_split_and_after_a_change_of_leader() {
    let (mut world, target, source) = pair();
    world.group(target).bytes = 70;
    wait(&mut world, AFTER / 2);
    world.fail_over();
    wait(&mut world, AFTER);
    wait(&mut world, AFTER / 2);
    assert_eq!(world.boundaries(), ["m"]);
    wait(&mut world, AFTER / 2);
    let cause = Some(MergeCause::Small { bytes: 70, keys: 0 });
    assert_eq!(
        world.history()[0].kind,
        RangeEventKind::Merge { source, boundary: key("m"), cause }
    );

    world.split_at(&["m"], BY_SIZE);
    wait(&mut world, AFTER / 2);
    assert_eq!(world.boundaries(), ["m"]);
}

#[test]
fn a_pause_in_the_load_causes_no_merge() {
    for (reads, bytes) in [(21, 0), (0, 501)] {
        let (mut world, _, source) = pair();
        let load = &mut world.group(source).load;
        (load.reads, load.bytes) = (reads, bytes);
        world.report_all();
        wait(&mut world, AFTER);
        let load = &mut world.group(source).load;
        (load.reads, load.bytes) = (20, 500);
        wait(&mut world, AFTER / 2);
        assert_eq!(world.boundaries(), ["m"]);
        wait(&mut world, AFTER / 2);
        assert_eq!(world.boundaries(), [""; 0]);
    }
}

#[test]
fn a_region_is_left_alone_until_its_leader_has_surveyed_it() {
    let (mut world, target, source) = pair();
    let unsurveyed = RegionReport { is_surveyed: false, ..world.group(source).to_report() };
    world.pd.ask(PdRequest::RegionHeartbeat { reports: vec![unsurveyed] }).unwrap();
    world.pd.pass(AFTER);
    world.pd.tick(true);
    world.report(target);
    assert_eq!(views(&mut world.pd).len(), 1, "only the split");
    world.report(source);
    assert_eq!(views(&mut world.pd).len(), 2);
}

#[test]
fn each_limit_applies_to_the_sum() {
    let changes: [fn(&mut Group); 6] = [
        |it| it.bytes = 51,
        |it| it.keys = 6,
        |it| it.load.reads = 11,
        |it| it.load.writes = 11,
        |it| it.load.bytes = 251,
        |it| it.down = vec![it.region.peers[2].id],
    ];
    for change in changes {
        let (mut world, ..) = pair();
        world.groups.values_mut().for_each(change);
        world.report_all();
        wait(&mut world, AFTER);
        assert_eq!(views(&mut world.pd).len(), 1, "only the split");
    }
}

#[test]
fn a_merge_is_cancelled_if_the_source_has_grown_and_is_not_retried_at_once() {
    let (mut world, target, source) = pair();
    world.group(source).bytes = 101;
    world.pd.pass(AFTER);
    world.pd.tick(true);
    assert_eq!(world.report(target), None, "the source's report is too old");
    world.run(2);
    assert_eq!(world.latest().state, OperatorState::Cancelled);
    world.group(source).bytes = 0;
    wait(&mut world, AFTER / 2);
    assert_eq!(world.boundaries(), ["m"]);
    wait(&mut world, AFTER);
    assert_eq!(world.boundaries(), [""; 0]);
}

#[test]
fn a_user_preempts_or_takes_over_an_automatic_merge() {
    for takes_over in [false, true] {
        let (mut world, target, source) = pair();
        world.pd.pass(AFTER);
        world.pd.tick(true);
        world.report(target);
        assert_eq!(world.latest().state, OperatorState::Running);
        world.group(source).bytes = 101;
        let request =
            if takes_over { merge(target, source) } else { split(source, &["t"], Requested) };
        assert_eq!(world.pd.code(request), "ok");
        world.run(8);
        assert_eq!(world.groups.len(), if takes_over { 1 } else { 3 });
    }
}

#[test]
fn requested_and_initial_boundaries_stay_until_they_are_unpinned() {
    let mut world = World::with(merging_after(AFTER), 2);
    let [initial] = &world.pins()[..] else { panic!("one pin") };
    world.split_at(&["1"], Requested);
    world.fail_over();
    world.report_all();
    wait(&mut world, AFTER);
    assert_eq!(world.groups.len(), 3);

    world.pd.ask(PdRequest::Unpin { key: initial.clone() }).unwrap();
    wait(&mut world, AFTER);
    assert_eq!(world.boundaries(), ["1"]);
    // The initial Regions are still in PD's rows.
    let history = world.history();
    world.fail_over();
    world.report_all();
    world.assert_routes_are_true();
    assert_eq!((world.history(), world.pins()), (history, vec![key("1")]));
}

#[test]
fn the_newest_restrictions_decide_by_priority_even_under_a_new_leader() {
    for activity in [Activity::Merging, Activity::Scheduling] {
        let mut world = World::with(merging_after(AFTER), 1);
        world.split_at(&["a", "b", "c", "d", "e", "f", "g", "h"], BY_SIZE);
        let set = |revision, list| {
            ScheduleRequest::SetRestrictions(Restrictions { owner: 0, revision, list })
        };
        let list = [("b", "g", true, 2), ("d", "f", false, 3), ("b", "d", false, 1)].map(
            |(start, end, is_denied, priority)| {
                let range = KeyRange::new(key(start), key(end));
                Restriction { range, activity, is_denied, priority, expires_at: None }
            },
        );
        world.pd.schedule(set(2, list.into()));
        world.pd.schedule(set(1, Vec::new()));
        world.fail_over();
        (0..6).for_each(|_| wait(&mut world, AFTER));
        assert_eq!(world.boundaries(), ["b", "c", "d", "f", "g"]);
        world.pd.schedule(set(3, Vec::new()));
        (0..6).for_each(|_| wait(&mut world, AFTER));
        assert_eq!(world.boundaries(), [""; 0]);
    }
}
