//! Tests the decisions of PD's schedulers on small modelled clusters.
mod faults;
mod groups;
mod random;

use std::collections::BTreeSet;
use std::time::Duration;
use troupe_actors::runtime::env::Rng;
use troupe_tests::placement::{Cluster, ModelRegion, ModelStore, spread, story};
use troupe_tests::sim::plan::one_of;
use troupe_types::pd::rules::{PlacementRule, ReplicaSet};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest, Scheduler};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{KeyRange, PeerRole, RegionId, StoreId};

const REGIONS: u64 = 300;
const MIB: u64 = 1 << 20;
/// Longer than the patrol and the cooldown together.
const QUIET: u64 = 60;

/// Returns a cluster whose Regions are all on Stores 1 to 3, and led from Store 1. The cooldown is
/// short, so that it cannot hide schedulers that undo each other's work.
fn lopsided(stores: impl IntoIterator<Item = ModelStore>) -> Cluster {
    let mut options = Cluster::options();
    options.schedule.cooldown = Duration::from_secs(1);
    options.schedule.replace_down_after = Duration::from_secs(60);
    options.schedule.slow_recovery = Duration::from_secs(30);
    let mut cluster = Cluster::new(options, stores);
    cluster.fill(REGIONS, |number| ((20 + number * 37 % 200) * MIB, vec![1, 2, 3]));
    cluster
}

fn plain(count: usize) -> Vec<ModelStore> {
    vec![ModelStore::new(&[]); count]
}

fn zoned(zones: &str) -> Vec<ModelStore> {
    zones.split(' ').map(|zone| ModelStore::new(&[("zone", zone)])).collect()
}

fn balanced(stores: Vec<ModelStore>) -> Cluster {
    let mut cluster = lopsided(stores);
    cluster.settle(QUIET);
    cluster
}

#[track_caller]
fn assert_even(cluster: &Cluster) {
    let (bytes, leaders) = (cluster.each(|store| store.bytes), cluster.leaders());
    assert!(spread(&bytes) < 10 && spread(&leaders) < 10, "{bytes:?}, {leaders:?}");
}

fn raw_regions(cluster: &Cluster) -> impl Iterator<Item = &ModelRegion> {
    cluster.regions.range(Cluster::id(0)..).map(|(_, region)| region)
}

fn zone(cluster: &Cluster, store: StoreId) -> &str {
    &cluster.stores[&store].labels[0].1
}

/// Returns the different ways in which Regions place their replicas with `role`, such as `aab`.
fn layouts(cluster: &Cluster, role: PeerRole) -> BTreeSet<String> {
    let layout = |it: &ModelRegion| {
        let peers = it.region.peers.iter().filter(|peer| peer.role == role);
        let mut zones: Vec<&str> = peers.map(|peer| zone(cluster, peer.store)).collect();
        zones.sort_unstable();
        zones.concat()
    };
    raw_regions(cluster).map(layout).collect()
}

fn rule(sets: &[(PeerRole, u32, &str)]) -> PlacementRule {
    let set = |&(role, count, constraints): &(PeerRole, u32, &str)| ReplicaSet {
        role,
        count,
        constraints: constraints.split_whitespace().map(|it| it.parse().unwrap()).collect(),
    };
    let (name, replicas) = ("test/raw".parse().unwrap(), sets.iter().map(set).collect());
    PlacementRule {
        name,
        range: KeyRange::raw_space(),
        priority: 0,
        replicas,
        isolation: None,
        leaders: Vec::new(),
    }
}

/// Fails if `failure` finds one for any seed. Set `MODEL_SEEDS` for a longer run, or `MODEL_SEED` to
/// run one seed and print PD's log.
fn check_seeds(default: u64, failure: fn(u64) -> Option<String>) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().unwrap());
    let first = number("MODEL_SEED").unwrap_or(1);
    let last = number("MODEL_SEED").or(number("MODEL_SEEDS")).unwrap_or(default);
    let half = |first| move || (first..=last).step_by(2).filter_map(failure).collect::<Vec<_>>();
    let halves = [first, first + 1].map(|first| std::thread::spawn(half(first)));
    let failures = halves.map(|it| it.join().unwrap()).concat();
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.join("\n"));
}

fn verdict(cluster: &mut Cluster, scheduler: Scheduler) -> String {
    cluster.pd.schedulers().into_iter().find(|it| it.scheduler == scheduler).unwrap().verdict
}

fn tune(cluster: &mut Cluster, store: u64, region_weight: u32, leader_weight: u32) {
    let (store, region_weight, leader_weight) =
        (StoreId(store), Some(region_weight), Some(leader_weight));
    cluster.pd.schedule(ScheduleRequest::TuneStore {
        store,
        region_weight,
        leader_weight,
        snapshots: None,
    });
}

#[test]
fn new_stores_get_their_share_with_few_moves_and_within_the_limits() {
    let mut cluster = balanced(plain(6));
    assert_even(&cluster);
    let moves = &cluster.moves;
    assert!(moves.copies <= REGIONS * 3 / 2 * 11 / 10, "{} copies", moves.copies);
    assert_eq!((moves.returns, moves.most_snapshots), (0, 2));
    assert!(verdict(&mut cluster, Scheduler::BalanceRegions).contains("within 5%"));
}

/// Regression: small Regions moved in a burst, which tripled the clients' p99.
#[test]
fn small_regions_move_at_a_steady_pace_unless_they_have_lost_a_replica() {
    let mut options = Cluster::options();
    options.schedule.replace_down_after = Duration::from_secs(1);
    let mut cluster = Cluster::new(options, plain(4));
    cluster.fill(REGIONS, |_| (MIB, vec![1, 2, 3]));
    let copies_in = |cluster: &mut Cluster, warm_up, seconds| {
        cluster.run(warm_up);
        let before = cluster.moves.copies;
        cluster.run(seconds);
        cluster.moves.copies - before
    };
    let balancing = copies_in(&mut cluster, 30, 20);
    assert!((10..=20).contains(&balancing), "{balancing} copies");
    cluster.kill(StoreId(3));
    let repairs = copies_in(&mut cluster, 40, 20);
    assert!(repairs > 40, "{repairs} copies");
}

#[test]
fn a_dead_store_is_replaced_after_the_delay_and_a_drained_one_at_once() {
    let mut cluster = balanced(plain(6));
    let copies = cluster.moves.copies;
    cluster.kill(StoreId(4));
    cluster.run(80);
    assert_eq!(cluster.moves.copies, copies, "it may still come back");
    cluster.settle(QUIET);
    assert_eq!(cluster.lost_replicas(), 0);
    assert_even(&cluster);
    cluster.pd.ask(PdRequest::DrainStore { store: StoreId(1) }).unwrap();
    cluster.run(15);
    assert_eq!(cluster.leaders()[0], 0);
    cluster.settle(QUIET);
    assert!(cluster.stores[&StoreId(1)].replicas.is_empty());
    assert!(cluster.regions.values().all(|it| it.region.peers.len() == 3));
    assert!(cluster.moves.most_snapshots <= 3, "only the system Region may exceed the limit");
}

/// Regression: each leader of PD began with its own replica, and lost the operator with its term.
#[test]
fn all_stores_that_host_pd_can_be_drained_at_once() {
    let mut cluster = balanced(plain(6));
    for store in [1, 2, 3].map(StoreId) {
        cluster.pd.ask(PdRequest::DrainStore { store }).unwrap();
    }
    assert!(cluster.comes_to_rest(QUIET, 3600));
    assert_eq!(cluster.each(|store| store.replicas.len() as u64)[..3], [0; 3]);
}

#[test]
fn a_change_of_leader_in_the_middle_leaves_nothing_behind() {
    let mut cluster = lopsided(plain(6));
    for _ in 0..3 {
        cluster.run(45);
        cluster.pd.fail_over();
    }
    cluster.settle(QUIET * 2);
    assert_even(&cluster);
    let is_plain =
        |it: &ModelRegion| it.region.peers.iter().map(|peer| peer.role).eq([PeerRole::Voter; 3]);
    assert!(cluster.regions.values().all(is_plain));
}

#[test]
fn weights_set_the_shares() {
    let mut cluster = lopsided(plain(9));
    tune(&mut cluster, 8, 200, 200);
    tune(&mut cluster, 9, 100, 0);
    cluster.settle(QUIET);
    let (mut bytes, mut leaders) = (cluster.each(|store| store.bytes), cluster.leaders());
    (bytes[7], leaders[7]) = (bytes[7] / 2, leaders[7] / 2);
    assert_eq!(leaders.pop(), Some(0));
    assert!(spread(&bytes) < 15 && spread(&leaders) < 10, "{bytes:?}, {leaders:?}");
}

#[test]
fn a_small_disk_is_not_filled() {
    let mut stores = plain(5);
    stores[4].capacity = 10 << 30;
    let used = balanced(stores).stores[&StoreId(5)].bytes;
    assert!((6 << 30..=8 << 30).contains(&used), "{} MiB", used / MIB);
}

#[test]
fn a_slow_store_loses_its_leaders_within_seconds_and_gets_some_back_later() {
    let mut cluster = balanced(plain(4));
    cluster.store(StoreId(4)).slow_score = 100;
    cluster.run(3);
    assert_eq!(cluster.leaders()[3], 0);
    cluster.run(60);
    cluster.store(StoreId(4)).slow_score = 0;
    cluster.run(25);
    assert_eq!(cluster.leaders()[3], 0);
    cluster.settle(QUIET);
    assert_even(&cluster);
}

/// Returns three Stores that lead equal shares of this many Regions.
fn even(regions: u64) -> Cluster {
    let mut cluster = Cluster::new(Cluster::options(), plain(3));
    cluster.fill(regions, |number| (MIB, (0..3).map(|at| (number + at) % 3 + 1).collect()));
    cluster.settle(QUIET);
    cluster
}

fn last_leaders(cluster: &Cluster, store: u64, count: usize) -> Vec<RegionId> {
    cluster.stores[&StoreId(store)].leaders.iter().rev().take(count).copied().collect()
}

/// Regression: busy leaders waited for their turn among thousands of idle ones.
#[test]
fn a_slow_store_loses_its_busy_leaders_first() {
    let mut cluster = even(15_000);
    let busy = last_leaders(&cluster, 1, 200);
    busy.iter().for_each(|id| cluster.set_load(*id, 0, 20));
    cluster.run(1);
    cluster.store(StoreId(1)).slow_score = 100;
    cluster.run(4);
    assert_eq!(cluster.loads(&busy)[0], 0);
}

/// Regression: PD kept the last load that a Region had reported before it fell asleep.
#[test]
fn the_load_of_a_region_that_has_gone_quiet_is_forgotten() {
    let mut cluster = even(30);
    let region = Cluster::id(7);
    let writes = |cluster: &mut Cluster| match cluster.pd.ask(PdRequest::RegionById { region }) {
        Ok(PdReply::Routes(routes)) => routes[0].load.writes,
        other => panic!("unexpected {other:?}"),
    };
    cluster.set_load(region, 0, 50);
    cluster.run(1);
    assert_eq!(writes(&mut cluster), 50);
    cluster.regions.get_mut(&region).unwrap().load.writes = 0;
    cluster.run(100);
    assert_eq!(writes(&mut cluster), 0);
}

#[test]
fn replicas_spread_over_zones_without_a_rule() {
    let cluster = balanced(zoned("a a a b b c"));
    assert_eq!(layouts(&cluster, PeerRole::Voter), ["abc".to_owned()].into());
    assert!(spread(&cluster.each(|store| store.bytes)[..3]) < 10, "balance within a zone");
}

#[test]
fn a_rule_places_voters_learners_and_leaders() {
    let mut cluster = lopsided(zoned("c c c a a a b b"));
    let sets = [
        (PeerRole::Voter, 2, "zone=a"),
        (PeerRole::Voter, 1, "zone=a|b"),
        (PeerRole::Learner, 1, "zone!=a zone!=b"),
    ];
    let leaders = vec!["zone=a".parse().unwrap()];
    cluster.pd.schedule(ScheduleRequest::SetRule(PlacementRule { leaders, ..rule(&sets) }));
    cluster.settle(QUIET);
    assert_eq!(layouts(&cluster, PeerRole::Voter), ["aab".to_owned()].into());
    assert_eq!(layouts(&cluster, PeerRole::Learner), ["c".to_owned()].into());
    assert!(raw_regions(&cluster).all(|it| zone(&cluster, it.leader) == "a"));
    assert!(spread(&cluster.leaders()[3..6]) < 10, "{:?}", cluster.leaders());
    cluster.pd.schedule(ScheduleRequest::RemoveRule("test/raw".parse().unwrap()));
    cluster.settle(QUIET * 2);
    assert_eq!(layouts(&cluster, PeerRole::Voter), ["abc".to_owned()].into());
    assert_eq!(layouts(&cluster, PeerRole::Learner), [String::new()].into());
}

/// Regression: the rule was never met, and a drain used up the learner.
#[test]
fn a_voter_makes_way_for_a_learner_that_has_nowhere_else_to_go() {
    let mut cluster = balanced(zoned("a a a a b"));
    let sets = [
        (PeerRole::Voter, 2, "zone=a"),
        (PeerRole::Voter, 1, ""),
        (PeerRole::Learner, 1, "zone=b"),
    ];
    cluster.pd.schedule(ScheduleRequest::SetRule(rule(&sets)));
    cluster.settle(QUIET);
    assert_eq!(layouts(&cluster, PeerRole::Learner), ["b".to_owned()].into());
    cluster.pd.ask(PdRequest::DrainStore { store: StoreId(4) }).unwrap();
    for _ in 0..10 {
        cluster.run(10);
        let has_learner =
            |it: &ModelRegion| it.region.peer_on(StoreId(5)).unwrap().role == PeerRole::Learner;
        assert!(raw_regions(&cluster).all(has_learner));
    }
}

/// Regression: the room was made on the same node, which ended up with two of three voters.
#[test]
fn a_second_disk_makes_no_room_for_a_learner() {
    let mut cluster = lopsided(plain(3));
    let mut disk = ModelStore::new(&[]);
    disk.node = Some(StoreId(1));
    let disk = cluster.join(disk);
    let sets = [(PeerRole::Voter, 3, ""), (PeerRole::Learner, 1, "")];
    cluster.pd.schedule(ScheduleRequest::SetRule(rule(&sets)));
    cluster.settle(QUIET);
    assert!(cluster.stores[&disk].replicas.is_disjoint(&cluster.stores[&StoreId(1)].replicas));
}

/// Regression: the drain was accepted, although the Regions kept three voters.
#[test]
fn a_drain_that_a_mistyped_rule_would_block_is_rejected() {
    let mut cluster = lopsided(plain(3));
    for (name, range) in [
        ("test/raw", KeyRange::raw_space()),
        ("test/pd", KeyRange::system()),
        ("test/kv", KeyRange::txn_space()),
    ] {
        let rule = rule(&[(PeerRole::Voter, 1, "typo")]);
        let rule = PlacementRule { name: name.parse().unwrap(), range, ..rule };
        cluster.pd.schedule(ScheduleRequest::SetRule(rule));
    }
    let refusal = cluster.pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap_err();
    assert!(refusal.to_string().contains("a Region needs 3"), "{refusal}");
}

/// Regression: the rule whose name sorted first took over, and could remove replicas.
#[test]
fn two_rules_cannot_share_a_range_and_a_priority() {
    let mut cluster = lopsided(plain(3));
    cluster.pd.schedule(ScheduleRequest::SetRule(rule(&[(PeerRole::Voter, 3, "")])));
    let other = PlacementRule { name: "a/b".parse().unwrap(), ..rule(&[(PeerRole::Voter, 1, "")]) };
    let refusal = cluster.pd.ask(ScheduleRequest::SetRule(other.clone()).into()).unwrap_err();
    assert!(refusal.to_string().contains("rule test/raw already covers"), "{refusal}");
    cluster.pd.schedule(ScheduleRequest::SetRule(PlacementRule { priority: 1, ..other }));
}

/// Regression: the wrong voter made way, or none did because the Region already had a learner.
#[test]
fn making_way_for_a_learner_keeps_the_isolation_and_replaces_a_misplaced_learner() {
    let mut stores = zoned("a b c c");
    for at in [0, 2] {
        stores[at].labels.push(("ssd".to_owned(), String::new()));
    }
    let mut options = Cluster::options();
    options.schedule.balance = false;
    let mut cluster = Cluster::new(options, stores);
    cluster.fill(10, |_| (MIB, vec![2, 1, 3]));
    for (constraint, learner) in [("ssd", 3), ("zone=c !ssd", 4)] {
        let sets = [(PeerRole::Voter, 3, ""), (PeerRole::Learner, 1, constraint)];
        let isolation = Some("zone".to_owned());
        cluster.pd.schedule(ScheduleRequest::SetRule(PlacementRule { isolation, ..rule(&sets) }));
        cluster.settle(QUIET);
        assert_eq!(layouts(&cluster, PeerRole::Voter), ["abc".to_owned()].into());
        let role = |it: &ModelRegion| it.region.peer_on(StoreId(learner)).map(|peer| peer.role);
        assert!(
            raw_regions(&cluster).all(|it| role(it) == Some(PeerRole::Learner)),
            "{constraint}"
        );
    }
}

/// Regression: `learners` added a voter that it then could not use, and `surplus-replicas` removed it again.
#[test]
fn making_way_for_a_learner_comes_to_rest() {
    for (zones, constraints) in [("a b c c c", &["zone=c !ssd", "ssd"][..]), ("a a b b", &["ssd"])]
    {
        let mut stores = zoned(zones);
        stores[2].labels.push(("ssd".to_owned(), String::new()));
        let mut options = Cluster::options();
        options.schedule.balance = false;
        let mut cluster = Cluster::new(options, stores);
        cluster.fill(3, |_| (MIB, vec![3, 1, 2]));
        tune(&mut cluster, 4, 1, 100);
        for constraint in constraints {
            let sets = [(PeerRole::Voter, 3, ""), (PeerRole::Learner, 1, *constraint)];
            let isolation = Some("zone".to_owned());
            cluster
                .pd
                .schedule(ScheduleRequest::SetRule(PlacementRule { isolation, ..rule(&sets) }));
            cluster.settle(QUIET);
        }
    }
}

/// Regression: the Regions of a lost zone filled the checkers' queue on every tick.
#[test]
fn regions_that_cannot_be_repaired_do_not_hold_up_a_drain() {
    const STUCK: u64 = 60_000;
    let mut options = Cluster::options();
    // The checkers fall behind, as they do with a thousand Stores.
    (options.round_gap, options.schedule.balance) = (Duration::from_secs(1), false);
    options.schedule.replace_down_after = Duration::from_secs(1);
    let mut cluster = Cluster::new(options, zoned("a b c d d"));
    cluster.fill(STUCK + 2, |number| (MIB, vec![1, 2, if number < STUCK { 3 } else { 4 }]));
    cluster.pd.schedule(ScheduleRequest::SetRule(PlacementRule {
        range: KeyRange::new(Cluster::key(0), Cluster::key(STUCK)),
        ..rule(&[(PeerRole::Voter, 3, "zone!=d")])
    }));
    cluster.kill(StoreId(3));
    cluster.run(290);
    cluster.pd.ask(PdRequest::DrainStore { store: StoreId(4) }).unwrap();
    cluster.run(45);
    assert_eq!(cluster.stores[&StoreId(4)].replicas, BTreeSet::new());
}

/// Regression: the copies took turns, and lost their learners while they waited.
#[test]
fn copies_that_outlast_their_operators_are_not_repeated() {
    let mut options = Cluster::options();
    options.schedule.balance = false;
    let mut cluster = Cluster::new(options, plain(4));
    cluster.store(StoreId(4)).rate = MIB;
    cluster.fill(6, |_| (1000 * MIB, vec![1, 2, 3]));
    cluster.pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    assert!(cluster.comes_to_rest(QUIET, 7200));
    assert_eq!((cluster.stores[&StoreId(3)].replicas.len(), cluster.moves.returns), (0, 0));
}

/// Regression: only the 16 busiest Stores were ever examined.
#[test]
fn hot_keys_do_not_keep_other_stores_from_being_relieved() {
    let mut cluster = Cluster::new(Cluster::options(), plain(24));
    cluster.fill(240, |number| (MIB, (0..3).map(|at| (number + at) % 24 + 1).collect()));
    cluster.settle(QUIET);
    let led = |store| cluster.stores[&StoreId(store)].leaders.iter().rev().copied();
    let single: Vec<RegionId> = (1..=16).flat_map(|store| led(store).take(1)).collect();
    let movable: Vec<RegionId> = led(17).take(6).collect();
    single.iter().for_each(|id| cluster.set_load(*id, 10_000, 0));
    movable.iter().for_each(|id| cluster.set_load(*id, 1000, 0));
    cluster.settle(QUIET);
    let loads = cluster.loads(&movable);
    assert!(loads.iter().all(|load| *load <= 2000), "{loads:?}");
}

/// Regression: only a Store's 32 hottest replicas were examined, whoever led them.
#[test]
fn hot_followers_do_not_hide_the_leaders_that_could_move() {
    let mut cluster = even(9000);
    let hottest = [2, 3].map(|store| last_leaders(&cluster, store, 16)).concat();
    let movable = last_leaders(&cluster, 1, 150);
    hottest.iter().for_each(|id| cluster.set_load(*id, 1000, 0));
    movable.iter().for_each(|id| cluster.set_load(*id, 300, 0));
    cluster.settle(QUIET);
    let loads = cluster.loads(&[hottest, movable].concat());
    assert!(spread(&loads) < 20, "{loads:?}");
}

#[test]
fn a_lost_zone_is_replaced_in_the_others_unless_the_rule_demands_isolation() {
    for (isolation, is_replaced) in [(None, true), (Some("zone".to_owned()), false)] {
        let mut cluster = lopsided(zoned("a b c a b"));
        cluster.pd.schedule(ScheduleRequest::SetRule(PlacementRule {
            isolation,
            ..rule(&[(PeerRole::Voter, 3, "")])
        }));
        cluster.kill(StoreId(3));
        cluster.settle(QUIET * 2);
        assert_eq!(layouts(&cluster, PeerRole::Voter).contains("abc"), !is_replaced);
        let verdict = verdict(&mut cluster, Scheduler::MissingReplicas);
        assert_eq!(verdict.contains("meets rule test/raw"), !is_replaced, "{verdict}");
    }
}

#[test]
fn hot_regions_are_spread_and_then_stay() {
    for (reads, writes) in [(1000, 0), (0, 1000), (500, 510)] {
        let mut cluster = balanced(plain(6));
        let hot: Vec<RegionId> =
            cluster.stores[&StoreId(2)].leaders.iter().rev().take(12).copied().collect();
        hot.iter().for_each(|id| cluster.set_load(*id, reads, writes));
        cluster.settle(QUIET);
        let loads = cluster.loads(&hot);
        assert!(loads.iter().all(|load| *load <= 3 * (reads + writes)), "{loads:?}");
        let replicas = cluster
            .each(|store| hot.iter().filter(|id| store.replicas.contains(id)).count() as u64);
        assert!(reads > writes || replicas.iter().all(|count| *count <= 7), "{replicas:?}");
        assert_even(&cluster);
    }
}

#[test]
fn a_range_is_scattered_although_the_stores_are_balanced() {
    let mut cluster = Cluster::new(Cluster::options(), plain(6));
    let half = |number| if number < REGIONS / 2 { 1 } else { 4 };
    cluster
        .fill(REGIONS, |number| (MIB, (0..3).map(|at| half(number) + (number + at) % 3).collect()));
    cluster.pd.schedule(ScheduleRequest::Scatter(KeyRange::new(Cluster::key(0), Cluster::key(30))));
    cluster.settle(QUIET);
    let inside =
        |ids: &BTreeSet<RegionId>| ids.range(Cluster::id(0)..Cluster::id(30)).count() as u64;
    assert_eq!(cluster.each(|store| inside(&store.replicas)), [15; 6]);
    assert!(
        cluster.each(|store| inside(&store.leaders)).iter().all(|count| (4..=6).contains(count))
    );
}

/// Found by the simulator: balancing took replicas off the Store as fast as they arrived.
#[test]
fn a_scatter_that_outlasts_the_cooldown_comes_to_an_end() {
    let mut cluster = lopsided(plain(6));
    tune(&mut cluster, 4, 10, 100);
    cluster.settle(QUIET);
    cluster.pd.schedule(ScheduleRequest::Scatter(KeyRange::raw_space()));
    cluster.settle(QUIET);
}

/// Regression: balancing left the range alone for the whole pause.
#[test]
fn a_paused_scatter_does_not_hold_up_balancing() {
    let mut cluster = lopsided(plain(6));
    let (scheduler, length) = (Scheduler::ScatterRange, Duration::from_secs(36_000));
    cluster.pd.schedule(ScheduleRequest::PauseScheduler { scheduler, length });
    cluster.pd.schedule(ScheduleRequest::Scatter(KeyRange::raw_space()));
    cluster.settle(QUIET);
    assert_even(&cluster);
}

/// Found by the simulator: the learner was removed, and the same move was interrupted again.
#[test]
fn an_interrupted_move_to_another_zone_goes_on_with_its_learner() {
    let mut options = Cluster::options();
    options.schedule.balance = false;
    let mut cluster = Cluster::new(options, zoned("a a b c"));
    cluster.fill(1, |_| (1000 * MIB, vec![1, 2, 3]));
    while cluster.regions[&Cluster::id(0)].region.peers.len() == 3 {
        cluster.step();
    }
    let learner = cluster.regions[&Cluster::id(0)].region.peer_on(StoreId(4)).unwrap();
    cluster.pd.fail_over();
    cluster.settle(QUIET * 2);
    assert_eq!(layouts(&cluster, PeerRole::Voter), ["abc".to_owned()].into());
    assert!(cluster.regions[&Cluster::id(0)].region.peer(learner.id).is_some());
}

#[test]
fn a_preview_cannot_remove_a_missing_rule() {
    let (range, remove) = (KeyRange::raw_space(), Some("test/typo".parse().unwrap()));
    let check = ScheduleRequest::CheckRules { range, set: None, remove };
    let refusal = lopsided(plain(3)).pd.ask(check.into()).unwrap_err();
    assert!(refusal.to_string().contains("there is no rule test/typo"), "{refusal}");
}

/// Regression: a page held up PD for as long as its searches took.
#[test]
fn a_preview_in_a_large_cluster_ends_its_page_early() {
    let mut cluster = lopsided(plain(400));
    cluster.run(15);
    let (range, set) = (KeyRange::raw_space(), Some(rule(&[(PeerRole::Voter, 7, "")])));
    let reply = cluster.pd.schedule(ScheduleRequest::CheckRules { range, set, remove: None });
    let ScheduleReply::RuleCheck(page) = reply else { panic!("unexpected {reply:?}") };
    assert_eq!(
        (page.examined, page.rest.is_some()),
        (40, true),
        "each needs 4 searches of 400 Stores"
    );
}

/// `make placement` runs this at full size.
#[test]
fn a_cluster_recovers_from_everything_in_the_story() {
    let size =
        |name, default| std::env::var(name).map_or(default, |text: String| text.parse().unwrap());
    let outcome = story::run(size("MODEL_STORES", 100), size("MODEL_REGIONS", 5000));
    println!("{}", outcome.figures);
    if let Ok(path) = std::env::var("MODEL_PICTURE") {
        std::fs::write(path, outcome.svg).unwrap();
    }
    assert!(outcome.has_recovered);
}
