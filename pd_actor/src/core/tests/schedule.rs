//! Tests the control of schedulers and operators. The placement model in `tests/` tests their decisions.
use super::operators::{cluster, views};
use super::placement::{data, send_heartbeats};
use super::world::{BY_SIZE, World, key, merge};
use super::*;
use crate::core::rules::Rules;
use std::cmp::Reverse;
use troupe_types::PeerRole;
use troupe_types::pd::rules::{PlacementRule, ReplicaSet};
use troupe_types::pd::schedule::{
    OperatorFilter, OperatorRecord, Origin, SchedulerView, StoreHealth, Switch,
};
use troupe_types::pd::{OperatorRequest, OperatorState};
use troupe_types::request::AdminCommand;

fn rule(name: &str, (start, end): (&str, &str), count: u32) -> PlacementRule {
    PlacementRule {
        name: name.parse().unwrap(),
        range: KeyRange::new(key(start), key(end)),
        priority: 0,
        replicas: vec![ReplicaSet { role: PeerRole::Voter, count, constraints: Vec::new() }],
        isolation: None,
        leaders: Vec::new(),
    }
}

fn records(world: &mut World) -> Vec<OperatorRecord> {
    let filter = OperatorFilter { limit: 1000, ..OperatorFilter::default() };
    let ScheduleReply::Operators(records) = world.pd.schedule(ScheduleRequest::Operators(filter))
    else {
        panic!()
    };
    records
}

fn status(world: &mut World, scheduler: Scheduler) -> SchedulerView {
    let ScheduleReply::Schedulers(all) = world.pd.schedule(ScheduleRequest::Schedulers) else {
        panic!()
    };
    all.into_iter().find(|it| it.scheduler == scheduler).unwrap()
}

fn replicas_at(world: &mut World, text: &str) -> usize {
    world.group(world.at(text)).stores().len()
}

fn request(world: &mut World, request: OperatorRequest) -> u64 {
    let region = world.at("a");
    let Ok(PdReply::Operator(view)) = world.pd.ask(PdRequest::AddOperator { region, request })
    else {
        panic!()
    };
    view.id
}

#[test]
fn the_innermost_rule_applies_unless_another_has_a_higher_priority() {
    let mut world = World::new();
    world.pd.schedule(ScheduleRequest::SetRule(rule("t/outer", ("b", "y"), 5)));
    world.pd.schedule(ScheduleRequest::SetRule(rule("t/inner", ("m", "n"), 1)));
    world.run(40);
    assert_eq!(world.boundaries(), ["b", "m", "n", "y"]);
    assert_eq!(["a", "b", "m", "n", "y"].map(|key| replicas_at(&mut world, key)), [3, 5, 1, 5, 3]);
    world.fail_over();
    world.report_all();
    world.pd.schedule(ScheduleRequest::SetRule(PlacementRule {
        priority: 1,
        ..rule("t/top", ("b", "n"), 4)
    }));
    world.run(40);
    assert_eq!(["b", "m", "n"].map(|key| replicas_at(&mut world, key)), [4, 4, 5]);
}

#[test]
fn the_rule_for_each_key_is_the_best_of_all_that_cover_it() {
    let name = |number: u32| format!("{number:03}");
    let overlapping = |n: u32| {
        let (start, length) = (n * 37 % 500, 1 + n * 11 % 40);
        let rule = rule(&format!("t/{n}"), (&name(start), &name(start + length)), 3);
        PlacementRule { priority: n.is_multiple_of(97).into(), ..rule }
    };
    let all: Vec<_> = (0..1024).map(overlapping).collect();
    let rules = Rules::new(None, all.iter());
    for key in (0..600).map(|number| key(&name(number))) {
        let best = all.iter().filter(|it| it.range.contains(&key)).min_by_key(|it| {
            (Reverse(it.priority), Reverse(&it.range.start), &it.range.end, &it.name)
        });
        let expected = best.map_or("default/data".to_owned(), |it| it.name.to_string());
        assert_eq!(rules.at(&key).name.to_string(), expected);
    }
}

pub(super) fn set_zone(pd: &mut Bench, id: u64, zone: &str) {
    let stores = vec![(StoreId(id), 1000 + id, vec![("zone".to_owned(), zone.to_owned())])];
    pd.ask(PdRequest::Register { node: node(id), stores }).unwrap();
}

/// Regression: the checkers searched all Stores for such a Region on every patrol, and repairs waited.
#[test]
fn replicas_that_their_rule_keeps_together_are_not_suspect() {
    let mut world = World::new();
    let is_suspect = |world: &World| {
        let view = world.pd.core.view(world.pd.now).unwrap();
        view.is_suspect(view.routes.get(world.at("a")).unwrap())
    };
    (1..).zip(["a", "a", "a", "b", "c"]).for_each(|(id, zone)| set_zone(&mut world.pd, id, zone));
    assert!(is_suspect(&world));
    world.pd.schedule(ScheduleRequest::SetRule(whole_space(3, "zone=a|d")));
    assert!(!is_suspect(&world));
    set_zone(&mut world.pd, 5, "d");
    assert!(is_suspect(&world));
}

#[test]
fn a_what_if_lists_the_changes_and_makes_none() {
    let mut world = World::new();
    // The transactional space never reports here.
    world.pd.pass(TICK * crate::core::patrol::GATHER_TICKS);
    let set = Some(rule("t/r", ("b", "c"), 7));
    let request = ScheduleRequest::CheckRules { range: KeyRange::raw_space(), set, remove: None };
    let ScheduleReply::RuleCheck(check) = world.pd.schedule(request) else { panic!() };
    let [split, grown] = &check.misfits[..] else { panic!("{check:?}") };
    assert!(matches!(split.changes[..], [(OperatorRequest::Split { .. }, _)]));
    assert_eq!(grown.changes.len(), 2, "there are five Stores");
    assert!(grown.obstacle.as_ref().unwrap().contains("5 of 7 voters"));
    world.run(5);
    assert_eq!(records(&mut world), []);
}

#[test]
fn invalid_rules_are_refused() {
    let mut world = World::new();
    let good = rule("t/r", ("b", "c"), 3);
    for bad in [
        rule("default/data", ("b", "c"), 3),
        rule("t/r", ("c", "b"), 3),
        rule("t/r", ("b", "c"), 0),
        rule("t/r", ("b", "c"), u32::MAX),
        PlacementRule { isolation: Some("shelf".to_owned()), ..good },
    ] {
        assert_eq!(
            world.pd.code(ScheduleRequest::SetRule(bad.clone()).into()),
            "BAD_PARAMETER",
            "{bad:?}"
        );
    }
    let bloated = whole_space(3, &format!("zone={}", ["a"; 64].join("|")));
    assert_eq!(world.pd.code(ScheduleRequest::SetRule(bloated).into()), "TOO_LARGE");
}

#[test]
fn a_switch_outlasts_the_leader_and_a_pause_ends_by_itself() {
    let (mut world, scheduler) = (World::new(), Scheduler::MissingReplicas);
    world.pd.schedule(ScheduleRequest::SwitchScheduler { scheduler, is_on: false });
    world.pd.schedule(ScheduleRequest::SetRule(rule("t/r", ("b", "c"), 4)));
    world.fail_over();
    world.report_all();
    world.pd.schedule(ScheduleRequest::PauseScheduler { scheduler, length: TICK });
    world.run(10);
    assert_eq!(
        (status(&mut world, scheduler).switch, replicas_at(&mut world, "b")),
        (Switch::Off, 3)
    );
    world.pd.schedule(ScheduleRequest::SwitchScheduler { scheduler, is_on: true });
    world.pd.schedule(ScheduleRequest::PauseScheduler { scheduler, length: TICK * 10 });
    world.run(9);
    assert_eq!(replicas_at(&mut world, "b"), 3);
    world.run(10);
    let status = status(&mut world, scheduler);
    assert_eq!(
        (status.switch, status.totals.succeeded, replicas_at(&mut world, "b")),
        (Switch::On, 1, 4)
    );
    assert!(status.verdict.contains("3 of 4 voters"), "{}", status.verdict);
}

#[test]
fn the_history_outlasts_the_leader() {
    let mut world = World::new();
    request(&mut world, OperatorRequest::TransferLeader { store: StoreId(2) });
    world.run(4);
    request(&mut world, OperatorRequest::AddPeer { store: StoreId(4) });
    world.fail_over();
    let states: Vec<_> =
        records(&mut world).iter().map(|it| (it.origin, it.operator.state)).collect();
    assert_eq!(
        states,
        [(Origin::Manual, OperatorState::Unknown), (Origin::Manual, OperatorState::Succeeded)]
    );
}

#[test]
fn a_cancelled_operator_sends_no_more_commands() {
    let mut world = World::new();
    let id = request(&mut world, OperatorRequest::MovePeer { from: StoreId(3), to: StoreId(4) });
    world.run(1);
    world.pd.schedule(ScheduleRequest::CancelOperator { id });
    world.run(10);
    assert_eq!(world.latest().state, OperatorState::Cancelled);
    let region = world.at("a");
    assert_eq!(world.group(region).region.peer_on(StoreId(4)).unwrap().role, PeerRole::Learner);
    assert_eq!(world.pd.code(ScheduleRequest::CancelOperator { id: id + 99 }.into()), "NOT_FOUND");
}

#[test]
fn a_replica_that_was_added_by_hand_stays_for_the_cooldown_even_under_a_new_leader() {
    let store = StoreId(4);
    for addition in [OperatorRequest::AddPeer { store }, OperatorRequest::AddLearner { store }] {
        let mut options = PdOptions { learner_grace: TICK, ..PdOptions::for_tick(TICK) };
        options.schedule.cooldown = TICK * 60;
        let mut world = World::with(options, 1);
        request(&mut world, addition);
        world.run(20);
        world.fail_over();
        world.report_all();
        world.run(20);
        assert_eq!(replicas_at(&mut world, "a"), 4);
        world.run(60);
        assert_eq!(replicas_at(&mut world, "a"), 3);
    }
}

#[test]
fn a_leader_that_stays_in_a_joint_configuration_has_to_make_way() {
    let mut world = World::new();
    let region = world.at("a");
    world.group(region).region.peers[2].role = PeerRole::IncomingVoter;
    world.report(region);
    world.run(10);
    assert_eq!(records(&mut world), []);
    world.run(20);
    assert_eq!(world.latest().request, OperatorRequest::FinishJoint);
    assert_ne!(world.group(region).leader, StoreId(1));
}

/// Regression: the whole Region shrank to the rule of its first key, and then grew back in part.
#[test]
fn a_region_splits_before_it_loses_replicas() {
    let mut world = World::new();
    world.split_at(&["b"], BY_SIZE);
    world.pd.schedule(ScheduleRequest::SetRule(rule("t/r", ("b", "c"), 1)));
    for _ in 0..30 {
        world.run(1);
        assert_eq!(replicas_at(&mut world, "x"), 3);
    }
    assert_eq!(replicas_at(&mut world, "b"), 1);
}

pub(super) fn whole_space(count: u32, constraint: &str) -> PlacementRule {
    let mut rule = PlacementRule { range: KeyRange::raw_space(), ..rule("t/r", ("a", "b"), count) };
    rule.replicas[0].constraints = vec![constraint.parse().unwrap()];
    rule
}

#[test]
fn a_rule_that_no_store_meets_does_not_stop_a_drain() {
    let isolated = PlacementRule { isolation: Some("zone".to_owned()), ..whole_space(3, "!ssd") };
    for typo in [whole_space(3, "zone=nowhere"), whole_space(1, "typo"), isolated] {
        let mut world = World::new();
        world.pd.schedule(ScheduleRequest::SetRule(typo));
        world.pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
        world.run(20);
        let stores = world.group(world.at("a")).stores();
        assert!(stores.len() == 3 && !stores.contains(&3), "{stores:?}");
    }
}

/// Regression: the spare voter could neither move nor go.
#[test]
fn a_rule_that_no_store_meets_does_not_keep_a_fourth_voter_on_a_leaving_store() {
    let (mut pd, mut groups) = (cluster(4), [data(10, &[1, 2, 3, 4], 1)]);
    pd.schedule(ScheduleRequest::SetRule(whole_space(3, "typo")));
    pd.ask(PdRequest::DrainStore { store: StoreId(4) }).unwrap();
    super::placement::settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
}

/// Regression: the learner counted as a fourth replica, for which too few nodes would remain.
#[test]
fn a_learner_that_no_store_may_hold_does_not_stop_a_drain() {
    let (mut pd, mut rule) = (cluster(4), whole_space(3, "!ssd"));
    let constraints = vec!["typo".parse().unwrap()];
    rule.replicas.push(ReplicaSet { role: PeerRole::Learner, count: 1, constraints });
    pd.schedule(ScheduleRequest::SetRule(rule));
    assert_eq!(pd.code(PdRequest::DrainStore { store: StoreId(4) }), "ok");
}

#[test]
fn a_learner_that_only_a_removed_store_could_hold_does_not_stop_a_drain() {
    let (mut pd, mut rule) = (cluster(5), whole_space(3, "!ssd"));
    set_zone(&mut pd, 5, "far");
    let constraints = vec!["zone=far".parse().unwrap()];
    rule.replicas.push(ReplicaSet { role: PeerRole::Learner, count: 1, constraints });
    pd.schedule(ScheduleRequest::SetRule(rule));
    let spaces = [KeyRange::system(), KeyRange::raw_space(), KeyRange::txn_space()];
    let reports = (1..).zip(spaces).map(|(id, range)| report(&region(id, range, &[1, 2, 3]), 1));
    pd.ask(PdRequest::RegionHeartbeat { reports: reports.collect() }).unwrap();
    pd.ask(PdRequest::RemoveStore { store: StoreId(5) }).unwrap();
    assert_eq!(pd.code(PdRequest::DrainStore { store: StoreId(4) }), "ok");
}

/// Regression: the Region lost its only voter in the zone where its rule wanted the leader.
#[test]
fn a_drain_keeps_a_voter_where_the_leader_is_wanted() {
    let (mut pd, mut groups) = (cluster(5), [data(10, &[1, 2, 3], 1)]);
    (1..).zip(["a", "b", "c", "d", "a"]).for_each(|(id, zone)| set_zone(&mut pd, id, zone));
    let leaders = vec!["zone=a".parse().unwrap()];
    pd.schedule(ScheduleRequest::SetRule(PlacementRule { leaders, ..whole_space(3, "!ssd") }));
    send_heartbeats(&mut pd, 1..=5);
    pd.ask(PdRequest::DrainStore { store: StoreId(1) }).unwrap();
    super::placement::settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [2, 3, 5]);
}

/// Regression: two voters stayed in one zone for as long as no Store could take the learner.
#[test]
fn a_missing_learner_does_not_keep_voters_from_meeting_their_isolation() {
    let (mut pd, mut groups) = (cluster(4), [data(10, &[1, 2, 3], 1)]);
    (1..).zip(["a", "a", "b", "c"]).for_each(|(id, zone)| set_zone(&mut pd, id, zone));
    let mut rule = PlacementRule { isolation: Some("zone".to_owned()), ..whole_space(3, "!ssd") };
    let constraints = vec!["typo".parse().unwrap()];
    rule.replicas.push(ReplicaSet { role: PeerRole::Learner, count: 1, constraints });
    pd.schedule(ScheduleRequest::SetRule(rule));
    super::placement::settle_after(1, &mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 3, 4]);
}

/// Regression: after an interrupted rebuild, the Region stayed at two voters.
#[test]
fn an_isolation_level_that_no_store_has_does_not_stop_a_repair() {
    let (mut pd, mut groups) = (cluster(3), [data(10, &[1, 2], 1)]);
    let isolated = PlacementRule { isolation: Some("zone".to_owned()), ..whole_space(3, "!ssd") };
    pd.schedule(ScheduleRequest::SetRule(isolated));
    super::placement::settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 2, 3]);
}

/// Regression: with one of five nodes dead, no node that restarted became ready.
#[test]
fn nodes_wait_for_at_most_three_of_pds_replicas() {
    let mut pd = cluster(5);
    let changes = [("cluster.pd-replicas".to_owned(), Some("5".to_owned()))].into();
    pd.schedule(ScheduleRequest::ChangeSettings { version: 0, changes });
    assert!(matches!(pd.ask(PdRequest::Cluster), Ok(PdReply::Cluster(it)) if it.pd_replicas == 3));
}

/// Regression: all replicas counted as spare, and a lost voter was never added again.
#[test]
fn a_rule_that_no_store_meets_costs_no_replica() {
    let mut world = World::with(PdOptions { learner_grace: TICK, ..PdOptions::for_tick(TICK) }, 1);
    let with_learner = |count, constraint| {
        let mut rule = whole_space(count, constraint);
        rule.replicas.push(ReplicaSet {
            role: PeerRole::Learner,
            count: 1,
            ..rule.replicas[0].clone()
        });
        ScheduleRequest::SetRule(rule)
    };
    for (count, constraint, replicas) in [(2, "!ssd", 3), (1, "typo", 3), (3, "typo", 4)] {
        world.pd.schedule(with_learner(count, constraint));
        world.run(30);
        assert_eq!(replicas_at(&mut world, "a"), replicas, "{count}:{constraint}");
    }
}

/// Regression: nodes waited for `cluster.pd-replicas` voters, and never became ready.
#[test]
fn a_rule_for_the_system_region_lowers_the_number_that_nodes_wait_for() {
    let mut world = World::new();
    let single = PlacementRule { range: KeyRange::default(), ..rule("t/r", ("a", "b"), 1) };
    world.pd.schedule(ScheduleRequest::SetRule(single));
    assert!(
        matches!(world.pd.ask(PdRequest::Cluster), Ok(PdReply::Cluster(it)) if it.pd_replicas == 1)
    );
}

/// Regression: PD acted on the last report from before the Store returned.
#[test]
fn a_replica_whose_store_has_just_returned_is_not_rebuilt() {
    let (mut pd, mut group) = (cluster(3), data(10, &[1, 2, 3], 1));
    group.down = vec![pd.halt(&group.region, 3)];
    for _ in 0..2 {
        pd.pass(Duration::from_secs(1801));
        pd.tick(true);
        send_heartbeats(&mut pd, 1..=2);
        group.report(&mut pd);
    }
    send_heartbeats(&mut pd, 3..=3);
    pd.tick(true);
    assert_eq!(views(&mut pd), []);
}

#[test]
fn of_a_dead_voter_and_a_lagging_one_the_dead_one_is_surplus() {
    for (dead, lagging) in [(2, 3), (3, 2)] {
        let (mut pd, mut group) = (cluster(4), data(10, &[1, 2, 3, 4], 1));
        send_heartbeats(&mut pd, 1..=4);
        let id = |store| vec![group.region.peer_on(StoreId(store)).unwrap().id];
        (group.down, group.pending) = (id(dead), id(lagging));
        group.report(&mut pd);
        assert_eq!(views(&mut pd)[0].request, OperatorRequest::RemovePeer { store: StoreId(dead) });
    }
}

/// Regression: the healthy voter went, and the Region could commit nothing more.
#[test]
fn a_voter_that_cannot_write_is_the_first_to_be_surplus() {
    for store in [2, 3, 4].map(StoreId) {
        let (mut pd, mut group) = (cluster(4), data(10, &[1, 2, 3, 4], 1));
        send_heartbeats(&mut pd, 1..=4);
        let health = StoreHealth { is_stalled: true, ..StoreHealth::default() };
        pd.schedule(ScheduleRequest::ReportHealth { store, health });
        group.report(&mut pd);
        assert_eq!(views(&mut pd)[0].request, OperatorRequest::RemovePeer { store });
    }
}

#[test]
fn surplus_voters_that_cannot_write_do_not_wait_for_each_other() {
    let (mut pd, mut groups) = (cluster(5), [data(10, &[1, 2, 3, 4, 5], 1)]);
    for store in [2, 3].map(StoreId) {
        let health = StoreHealth { is_stalled: true, ..StoreHealth::default() };
        pd.schedule(ScheduleRequest::ReportHealth { store, health });
    }
    super::placement::settle(&mut pd, &mut groups);
    assert_eq!(groups[0].stores(), [1, 4, 5]);
}

#[test]
fn a_drain_keeps_a_surplus_voter_while_another_cannot_write() {
    let (mut pd, mut group) = (cluster(5), data(10, &[1, 2, 3, 4], 1));
    send_heartbeats(&mut pd, 1..=5);
    let health = StoreHealth { is_stalled: true, ..StoreHealth::default() };
    pd.schedule(ScheduleRequest::ReportHealth { store: StoreId(4), health });
    pd.ask(PdRequest::DrainStore { store: StoreId(2) }).unwrap();
    super::placement::settle(&mut pd, std::slice::from_mut(&mut group));
    assert_eq!(group.stores(), [1, 3, 5]);
}

#[test]
fn a_drain_keeps_a_surplus_voter_while_another_is_silent() {
    let (mut pd, mut group) = (cluster(5), data(10, &[1, 2, 3, 5], 1));
    pd.pass(PdOptions::for_tick(TICK).silent_after * 2);
    pd.tick(true);
    send_heartbeats(&mut pd, 1..=4);
    pd.ask(PdRequest::DrainStore { store: StoreId(2) }).unwrap();
    group.report(&mut pd);
    let (from, to) = (StoreId(2), StoreId(4));
    assert_eq!(views(&mut pd)[0].request, OperatorRequest::MovePeer { from, to });
}

#[test]
fn a_rule_moves_a_voter_that_is_down_before_a_healthy_one() {
    let (mut pd, mut group) = (cluster(4), data(10, &[1, 2, 3], 1));
    set_zone(&mut pd, 4, "eu");
    send_heartbeats(&mut pd, 1..=4);
    let mut rule = whole_space(1, "zone=eu");
    rule.replicas.push(ReplicaSet { role: PeerRole::Voter, count: 2, constraints: Vec::new() });
    pd.schedule(ScheduleRequest::SetRule(rule));
    group.down = vec![group.region.peer_on(StoreId(3)).unwrap().id];
    super::placement::settle(&mut pd, std::slice::from_mut(&mut group));
    assert_eq!(group.stores(), [1, 2, 4]);
}

/// Regression: a replica that was to stay went, and the drain had to copy it back.
#[test]
fn a_voter_on_a_leaving_store_is_the_first_to_be_surplus() {
    let (mut pd, mut group) = (cluster(4), data(10, &[1, 2, 3, 4], 1));
    let (scheduler, store) = (Scheduler::MisplacedReplicas, StoreId(2));
    pd.schedule(ScheduleRequest::SwitchScheduler { scheduler, is_on: false });
    send_heartbeats(&mut pd, 1..=4);
    pd.ask(PdRequest::DrainStore { store }).unwrap();
    group.report(&mut pd);
    assert_eq!(views(&mut pd)[0].request, OperatorRequest::RemovePeer { store });
}

/// Regression: the transfer was repeated without a pause, and each attempt held up writes.
#[test]
fn an_eviction_that_fails_tries_another_voter() {
    let (mut pd, mut group) = (cluster(3), data(10, &[1, 2, 3], 1));
    let (store, leader_weight) = (StoreId(1), Some(0));
    pd.schedule(ScheduleRequest::TuneStore {
        store,
        region_weight: None,
        leader_weight,
        snapshots: None,
    });
    for _ in 0..200 {
        send_heartbeats(&mut pd, 1..=3);
        pd.tick(true);
        let order = super::operators::send(group.to_report(), &mut pd);
        let is_to_3 =
            |it: &_| matches!(it, AdminCommand::TransferLeader { to } if to.store.get() == 3);
        order.filter(is_to_3).iter().for_each(|order| group.obey(order));
    }
    assert_eq!(group.leader, StoreId(3));
}

#[test]
fn a_merge_replaces_each_replica_within_its_zone() {
    let mut pd = cluster(6);
    (1..).zip(["a", "b", "c", "b", "c", "a"]).for_each(|(id, zone)| set_zone(&mut pd, id, zone));
    send_heartbeats(&mut pd, 1..=6);
    let mut groups = [data(10, &[4, 5, 6], 4), data(11, &[1, 2, 3], 1)];
    groups.iter_mut().for_each(|group| drop(group.report(&mut pd)));
    pd.ask(merge(RegionId(10), RegionId(11))).unwrap();
    for _ in 0..4 {
        groups.iter_mut().for_each(|group| drop(group.report(&mut pd)));
    }
    let voters = groups[1].region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    assert_eq!(voters.map(|peer| peer.store.get()).collect::<BTreeSet<_>>(), [1, 3, 4].into());
}

/// Regression: a merge took data out of the zone that its rule confined it to.
#[test]
fn a_merge_moves_no_replica_against_its_rule() {
    let mut pd = cluster(6);
    (1..).zip(["a", "a", "a", "b", "b", "b"]).for_each(|(id, zone)| set_zone(&mut pd, id, zone));
    send_heartbeats(&mut pd, 1..=6);
    let mut groups = [data(10, &[4, 5, 6], 4), data(11, &[1, 2, 3], 1)];
    groups.iter_mut().for_each(|group| drop(group.report(&mut pd)));
    pd.schedule(ScheduleRequest::SetRule(whole_space(3, "zone=a")));
    let refusal = pd.ask(merge(RegionId(10), RegionId(11))).unwrap_err().to_string();
    assert!(refusal.contains("break their rule"), "{refusal}");
}

/// Regression: merges copied without a limit, and repairs waited behind them.
#[test]
fn merges_keep_to_the_limit_on_snapshots() {
    let mut pd = cluster(4);
    send_heartbeats(&mut pd, 1..=4);
    let mut groups: Vec<_> = (10..18).map(|id| data(id, &[1, 2, 4 - id % 2], 1)).collect();
    groups.iter_mut().for_each(|group| drop(group.report(&mut pd)));
    for target in groups.iter_mut().step_by(2) {
        pd.ask(merge(target.region.id, target.region.id.next())).unwrap();
        target.report(&mut pd);
    }
    let is_move = |request| matches!(request, OperatorRequest::MovePeer { .. });
    assert_eq!(views(&mut pd).into_iter().filter(|it| is_move(it.request.clone())).count(), 2);
}

#[test]
fn a_refused_request_cancels_nothing() {
    let mut world = World::new();
    let (region, store) = (world.at("a"), StoreId(1));
    let leader_weight = Some(0);
    world.pd.schedule(ScheduleRequest::TuneStore {
        store,
        region_weight: None,
        leader_weight,
        snapshots: None,
    });
    let request = OperatorRequest::TransferLeader { store: StoreId(5) };
    assert_eq!(world.pd.code(PdRequest::AddOperator { region, request }), "OPERATOR_CONFLICT");
    let eviction = views(&mut world.pd).into_iter().rfind(|it| it.region == region).unwrap();
    assert_eq!(eviction.state, OperatorState::Running);
}

#[test]
fn the_heat_map_remembers_where_the_load_was() {
    let mut world = World::new();
    world.split_at(&["m"], BY_SIZE);
    for (busy, idle) in [("a", "z"), ("z", "a")] {
        let (busy, idle) = (world.at(busy), world.at(idle));
        (world.group(busy).load.writes, world.group(idle).load.writes) = (5, 0);
        world.report_all();
        world.run(400);
    }
    let request = ScheduleRequest::Heat { period: TICK * 790 };
    let ScheduleReply::Heat(columns) = world.pd.schedule(request) else { panic!() };
    assert!((30..=60).contains(&columns.len()), "{}", columns.len());
    for (column, busy) in [(&columns[0], "a"), (columns.last().unwrap(), "z")] {
        let [(range, load)] = &column.cells[..] else { panic!("{column:?}") };
        assert!(range.contains(&key(busy)) && load.writes == 5, "{column:?}");
    }
}

/// Regression: the preview still counted the replica as down after it had moved it.
#[test]
fn a_preview_continues_after_replacing_a_down_voter() {
    let (mut pd, mut group) = (cluster(4), data(10, &[1, 2, 3], 1));
    (1..).zip(["a", "b", "b", "c"]).for_each(|(id, zone)| set_zone(&mut pd, id, zone));
    group.down = vec![group.region.peer_on(StoreId(3)).unwrap().id];
    pd.pass(TICK * (crate::core::patrol::GATHER_TICKS + 1));
    send_heartbeats(&mut pd, 1..=4);
    group.report(&mut pd);
    let mut rule = whole_space(1, "zone=c");
    let set = |role, count, constraints| ReplicaSet { role, count, constraints };
    rule.replicas.push(set(PeerRole::Voter, 2, Vec::new()));
    rule.replicas.push(set(PeerRole::Learner, 1, vec!["zone=a".parse().unwrap()]));
    let (range, set) = (group.region.range.clone(), Some(rule));
    let reply = pd.schedule(ScheduleRequest::CheckRules { range, set, remove: None });
    let ScheduleReply::RuleCheck(check) = reply else { panic!("unexpected {reply:?}") };
    assert_eq!(check.misfits[0].obstacle, None);
}
