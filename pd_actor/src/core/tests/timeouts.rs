//! Tests that repairs which cannot progress leave the Stores' snapshot capacity to others.
use super::disks::full_disk;
use super::operators::{Group, cluster, send, views};
use super::placement::{data, send_heartbeats};
use super::schedule::whole_space;
use super::*;
use troupe_types::key::raw_key;
use troupe_types::pd::rules::PlacementRule;
use troupe_types::pd::schedule::Scheduler;
use troupe_types::pd::{OperatorRequest, OperatorState};
use troupe_types::range_change::SplitCause;

/// Returns Regions that each lack a voter, and a cluster in which only Store 3 can take one.
fn short_of_voters(count: u64) -> (Bench, Vec<Group>) {
    (cluster(3), (0..count).map(|at| data(10 + at, &[1, 2], 1)).collect())
}

/// Lets time pass. The first `stuck` Regions report, but carry out no command.
fn run(pd: &mut Bench, groups: &mut [Group], stuck: usize, ticks: u64) {
    for _ in 0..ticks {
        send_heartbeats(pd, 1..=3);
        for (at, group) in groups.iter_mut().enumerate() {
            let command = send(group.to_report(), pd);
            command.filter(|_| at >= stuck).inspect(|command| group.obey(command));
        }
        pd.pass(TICK);
        pd.tick(true);
    }
}

/// Lets the repair of the first Region begin.
fn add_lagging_learner(pd: &mut Bench, groups: &mut [Group]) {
    let learner = (0..5).find_map(|_| {
        run(pd, groups, 0, 1);
        groups[0].region.peer_on(StoreId(3))
    });
    groups[0].pending = vec![learner.expect("PD adds a learner").id];
}

fn states(pd: &mut Bench) -> Vec<OperatorState> {
    views(pd).iter().map(|view| view.state).collect()
}

fn has_timeouts(pd: &Bench, group: &Group) -> bool {
    pd.core.view(pd.now).unwrap().troubles.timeouts.latest(group.region.id).is_some()
}

/// Regression: the same two repairs held the slots for ten minutes, and then got them again.
#[test]
fn repairs_that_cannot_commit_do_not_starve_the_others() {
    let (mut pd, mut groups) = short_of_voters(9);
    run(&mut pd, &mut groups, 8, 100);
    assert_eq!(groups[8].stores(), [1, 2, 3]);
}

#[test]
fn stuck_repairs_do_not_starve_less_urgent_work() {
    let (mut pd, (_, mut groups)) = (cluster(4), short_of_voters(3));
    pd.ask(PdRequest::DrainStore { store: StoreId(4) }).unwrap();
    groups.extend((20..40).map(|id| data(id, &[1, 2, 4], 1)));
    run(&mut pd, &mut groups, 3, 100);
    assert!(groups[3..].iter().all(|group| group.stores() == [1, 2, 3]));
}

#[test]
fn stuck_repairs_take_turns_while_nothing_else_waits() {
    let (mut pd, mut groups) = short_of_voters(5);
    run(&mut pd, &mut groups, 5, 300);
    run(&mut pd, &mut groups, 4, 70);
    assert_eq!(groups[4].stores(), [1, 2, 3]);
}

#[test]
fn a_region_that_stopped_reporting_gets_no_second_operator_until_it_reports() {
    let (mut pd, mut groups) = short_of_voters(1);
    // The operator begins only after the Region's last report.
    let scheduler = Scheduler::MissingReplicas;
    pd.schedule(ScheduleRequest::SwitchScheduler { scheduler, is_on: false });
    run(&mut pd, &mut groups, 1, 1);
    pd.schedule(ScheduleRequest::SwitchScheduler { scheduler, is_on: true });
    run(&mut pd, &mut [], 0, 100);
    assert_eq!(states(&mut pd), [OperatorState::TimedOut]);
    run(&mut pd, &mut groups, 0, 5);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
}

/// A Store's free space does not include a released reserve, so the first attempt may well succeed.
#[test]
fn a_snapshot_that_cannot_be_created_gets_one_short_operator() {
    let (mut pd, mut groups) = short_of_voters(1);
    groups[0].full = vec![StoreId(1), StoreId(2)];
    pd.stats.extend(groups[0].full.iter().map(|store| (*store, full_disk())));
    add_lagging_learner(&mut pd, &mut groups);
    run(&mut pd, &mut groups, 0, 100);
    assert_eq!(states(&mut pd), [OperatorState::TimedOut]);
    groups[0].pending.clear();
    run(&mut pd, &mut groups, 0, 5);
    assert_eq!(states(&mut pd), [OperatorState::Succeeded, OperatorState::TimedOut]);
}

#[test]
fn no_repair_begins_while_a_majority_needs_a_snapshot_that_does_not_fit() {
    let (mut pd, mut groups) = short_of_voters(1);
    let stuck = vec![groups[0].region.peer_on(StoreId(2)).unwrap().id];
    (groups[0].down, groups[0].pending) = (stuck.clone(), stuck);
    run(&mut pd, &mut groups, 1, 5);
    assert_eq!(views(&mut pd), []);
}

/// Regression: the split waited for a repair that could not start.
#[test]
fn an_unresponsive_region_may_split() {
    let (mut pd, mut groups) = short_of_voters(1);
    run(&mut pd, &mut groups, 1, 1);
    run(&mut pd, &mut [], 0, 30);
    let (region, keys) = (groups[0].region.id, vec![raw_key(0, &[10, 1])]);
    let request = OperatorRequest::Split { keys, cause: SplitCause::Size { bytes: 2, limit: 1 } };
    pd.ask(PdRequest::AddOperator { region, request }).unwrap();
}

#[test]
fn the_full_timeout_returns_once_the_leader_has_space() {
    let (mut pd, mut groups) = short_of_voters(1);
    add_lagging_learner(&mut pd, &mut groups);
    send(RegionReport { lacks_room: true, ..groups[0].to_report() }, &mut pd);
    run(&mut pd, &mut groups, 0, 30);
    assert_eq!(states(&mut pd), [OperatorState::Running]);
}

#[test]
fn no_learner_is_kept_for_a_checker_that_is_switched_off() {
    let (mut pd, mut groups) = short_of_voters(1);
    let scheduler = Scheduler::MissingReplicas;
    pd.schedule(ScheduleRequest::SwitchScheduler { scheduler, is_on: false });
    groups[0].region.peers.push(Peer::learner(PeerId(999), StoreId(3)));
    run(&mut pd, &mut groups, 0, 620);
    assert_eq!(groups[0].stores(), [1, 2]);
}

#[test]
fn a_series_of_timeouts_ends_when_pd_adds_a_replica() {
    let (mut pd, mut groups) = short_of_voters(1);
    // The Region breaks this rule even after its repair.
    pd.schedule(ScheduleRequest::SetRule(whole_space(4, "!ssd")));
    run(&mut pd, &mut groups, 1, 15);
    assert!(has_timeouts(&pd, &groups[0]));
    run(&mut pd, &mut groups, 0, 5);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
    assert!(!has_timeouts(&pd, &groups[0]));
}

#[test]
fn a_series_of_timeouts_ends_when_the_region_meets_its_rule() {
    let (mut pd, mut groups) = short_of_voters(1);
    run(&mut pd, &mut groups, 1, 15);
    assert!(has_timeouts(&pd, &groups[0]));
    pd.schedule(ScheduleRequest::SetRule(whole_space(2, "!ssd")));
    run(&mut pd, &mut groups, 1, 1);
    assert!(!has_timeouts(&pd, &groups[0]));
}

#[test]
fn a_scatter_skips_an_unresponsive_region() {
    let mut pd = cluster(6);
    // Regions that break their rule keep their timeouts.
    let leaders = vec!["zone=nowhere".parse().unwrap()];
    pd.schedule(ScheduleRequest::SetRule(PlacementRule { leaders, ..whole_space(3, "!ssd") }));
    // Scattering waits this long for the Regions that never report here.
    pd.pass(PdOptions::for_tick(TICK).silent_after * 11);
    send_heartbeats(&mut pd, 1..=6);
    for group in [data(10, &[1, 2, 3], 1), data(11, &[1, 2, 4], 1), data(12, &[1, 2, 4], 1)] {
        send(group.to_report(), &mut pd);
    }
    pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    (0..40).for_each(|_| pd.tick(true));
    pd.ask(PdRequest::UndrainStore { store: StoreId(3) }).unwrap();
    assert_eq!(states(&mut pd), [OperatorState::TimedOut]);

    pd.schedule(ScheduleRequest::Scatter(KeyRange::raw_space()));
    let running = views(&mut pd).into_iter().filter(|view| view.state == OperatorState::Running);
    assert_eq!(running.map(|view| view.region).min(), Some(RegionId(11)));
}
