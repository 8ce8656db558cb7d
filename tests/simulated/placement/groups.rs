//! `group-leaders` keeps the leaders of Regions that share transactions together, until that Store is saturated.
use super::*;
use std::ops::Range;
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_tests::placement::{Clients, Tenant};
use troupe_types::pd::OperatorRequest;
use troupe_types::pd::schedule::sharing::{MAX_SAMPLES, SharingReport};
use troupe_types::pd::schedule::{OperatorFilter, Origin};

/// Takes a third of the Store that leads it all.
const LIGHT: f64 = 1500.0;
/// Needs more than one Store.
const HEAVY: f64 = 8000.0;

/// Returns a cluster at rest, whose `regions` take turns at the Stores. As in [`lopsided`], the cooldown is short.
fn even(stores: Vec<ModelStore>, regions: u64) -> Cluster {
    let (mut options, count) = (Cluster::options(), stores.len() as u64);
    options.schedule.cooldown = Duration::from_secs(1);
    options.schedule.slow_recovery = Duration::from_secs(30);
    let mut cluster = Cluster::new(options, stores);
    cluster.fill(regions, |number| (MIB, (0..3).map(|it| (number + it) % count + 1).collect()));
    cluster.settle(30);
    cluster
}

fn stores_of(cluster: &Cluster, regions: Range<u64>) -> Vec<u64> {
    let leaders = regions.map(|number| cluster.regions[&Cluster::id(number)].leader.get());
    BTreeSet::from_iter(leaders).into_iter().collect()
}

#[track_caller]
fn home(cluster: &mut Cluster, regions: Range<u64>) -> u64 {
    let stores = stores_of(cluster, regions);
    assert_eq!(stores.len(), 1, "{}", verdict(cluster, Scheduler::GroupLeaders));
    stores[0]
}

/// Returns three Stores, one of which has gathered the first six of their twelve Regions.
fn gathered() -> (Cluster, Clients, u64) {
    let (mut cluster, mut clients) =
        (even(plain(3), 12), Clients::new(1, [Tenant::new(0..6, LIGHT)]));
    assert_eq!(stores_of(&cluster, 0..6).len(), 3);
    clients.run(&mut cluster, 30);
    let home = home(&mut cluster, 0..6);
    (cluster, clients, home)
}

#[track_caller]
fn assert_at_rest(cluster: &mut Cluster, clients: &mut Clients, seconds: u64) {
    let before = (cluster.moves.transfers, cluster.moves.copies);
    clients.run(cluster, seconds);
    assert_eq!((cluster.moves.transfers, cluster.moves.copies), before, "{:#?}", purposes(cluster));
}

/// Returns the purposes of the operators of `group-leaders`, newest first.
fn purposes(cluster: &mut Cluster) -> Vec<String> {
    let all =
        ScheduleRequest::Operators(OperatorFilter { limit: 1000, ..OperatorFilter::default() });
    let ScheduleReply::Operators(mut records) = cluster.pd.schedule(all) else { panic!() };
    records.retain(|it| it.origin == Origin::Scheduler(Scheduler::GroupLeaders));
    records.into_iter().map(|it| it.purpose).collect()
}

#[test]
fn a_group_gathers_stays_through_a_failover_and_dissolves_when_the_load_ends() {
    let (mut cluster, mut clients, home) = gathered();
    let why = purposes(&mut cluster);
    assert_eq!(why.len(), 4, "{why:?}");
    assert!(why[0].ends_with(&format!("in a group of 6 Regions, which gathers on Store {home}")));
    assert_at_rest(&mut cluster, &mut clients, 120);
    let state = verdict(&mut cluster, Scheduler::GroupLeaders);
    assert_eq!(state, "6 Regions share transactions in 1 group; their leaders are in place");
    cluster.pd.fail_over();
    assert_at_rest(&mut cluster, &mut clients, 120);

    clients.tenants.clear();
    clients.run(&mut cluster, 60);
    assert!(verdict(&mut cluster, Scheduler::GroupLeaders).starts_with("no small set"));
    assert!(cluster.leaders().iter().all(|it| (4..=5).contains(it)), "{:?}", cluster.leaders());
}

#[test]
fn recent_balancing_does_not_delay_a_group_and_a_short_burst_moves_nothing() {
    let mut cluster = Cluster::new(Cluster::options(), plain(3));
    cluster.fill(6, |_| (MIB, vec![1, 2, 3]));
    cluster.settle(30);
    let mut clients = Clients::new(1, [Tenant::new(0..6, 300.0)]);
    clients.run(&mut cluster, 3);
    clients.tenants.clear();
    assert_at_rest(&mut cluster, &mut clients, 60);
    clients.tenants.push(Tenant::new(0..6, LIGHT));
    clients.run(&mut cluster, 30);
    home(&mut cluster, 0..6);
}

#[test]
fn a_saturated_store_divides_its_group_within_a_minute_and_gets_it_back_after_the_peak() {
    let (mut cluster, mut clients, home) = gathered();
    clients.tenants[0].rate = HEAVY;
    clients.run(&mut cluster, 2);
    let together = clients.throughput;
    clients.run(&mut cluster, 58);
    assert_eq!(stores_of(&cluster, 0..6).len(), 3, "{:#?}", purposes(&mut cluster));
    assert!(clients.throughput > together * 1.3, "{together}, then {}", clients.throughput);
    assert!(
        purposes(&mut cluster)
            .iter()
            .any(|it| it.contains(&format!("divided, because Store {home}")))
    );
    clients.run(&mut cluster, 60);
    assert_at_rest(&mut cluster, &mut clients, 600);
    clients.tenants[0].rate = LIGHT;
    clients.run(&mut cluster, 60);
    self::home(&mut cluster, 0..6);
}

#[test]
fn a_load_that_comes_in_waves_moves_leaders_once_per_cooldown() {
    let mut cluster = Cluster::new(Cluster::options(), plain(3));
    cluster.fill(6, |number| (MIB, (0..3).map(|it| (number + it) % 3 + 1).collect()));
    let mut clients = Clients::new(1, [Tenant::new(0..6, LIGHT)]);
    let mut wave = |cluster: &mut Cluster| {
        for rate in [LIGHT, HEAVY] {
            clients.tenants[0].rate = rate;
            clients.run(cluster, 60);
        }
        cluster.moves.transfers
    };
    let first = wave(&mut cluster);
    assert!(first > 4);
    assert_eq!([(); 4].map(|()| wave(&mut cluster)), [first; 4]);
}

#[test]
fn a_group_that_needs_every_store_is_not_gathered() {
    let (mut cluster, mut clients) =
        (even(plain(3), 6), Clients::new(1, [Tenant::new(0..6, HEAVY)]));
    clients.run(&mut cluster, 300);
    assert_eq!(purposes(&mut cluster), [""; 0]);
    assert_eq!(stores_of(&cluster, 0..6).len(), 3);
}

#[test]
fn on_one_full_machine_a_group_gathers_and_stays() {
    let (mut cluster, mut clients) =
        (even(plain(3), 6), Clients::new(1, [Tenant::new(0..6, HEAVY)]));
    clients.shared_cores = Some(1.3);
    clients.run(&mut cluster, 2);
    let apart = clients.throughput;
    clients.run(&mut cluster, 28);
    home(&mut cluster, 0..6);
    assert!(clients.throughput > apart * 1.15, "{apart}, then {}", clients.throughput);
    assert_at_rest(&mut cluster, &mut clients, 600);
    assert!(verdict(&mut cluster, Scheduler::GroupLeaders).contains("is saturated, but no other"));
}

/// Apart, the Stores fill the machine. Together, one thread is the limit and the machine has time to spare.
#[test]
fn on_one_large_machine_gathering_is_tried_only_once() {
    let (mut cluster, mut clients) =
        (even(plain(3), 6), Clients::new(1, [Tenant::new(0..6, HEAVY)]));
    clients.shared_cores = Some(3.5);
    clients.run(&mut cluster, 120);
    assert!(stores_of(&cluster, 0..6).len() > 1);
    assert_at_rest(&mut cluster, &mut clients, 600);
    assert!(purposes(&mut cluster).last().unwrap().contains("gathers"));
}

#[test]
fn groups_are_balanced_as_units_despite_a_few_transactions_between_them() {
    let mut cluster = even(plain(3), 24);
    let tenants = (0..6).map(|it| Tenant::new(it * 4..it * 4 + 4, 600.0));
    let mut clients = Clients::new(1, tenants.chain([Tenant::new(0..24, 30.0)]));
    clients.run(&mut cluster, 120);
    let mut homes = Vec::from_iter((0..6).map(|it| home(&mut cluster, it * 4..it * 4 + 4)));
    homes.sort_unstable();
    assert_eq!(homes, [1, 1, 2, 2, 3, 3]);
    assert_at_rest(&mut cluster, &mut clients, 300);
}

#[test]
fn a_group_is_divided_at_its_seam() {
    let mut cluster = even(plain(3), 8);
    let bridge = Tenant { primaries: 3..4, others: 4..5, rate: 100.0 };
    let mut clients = Clients::new(1, [Tenant::new(0..4, 500.0), Tenant::new(4..8, 500.0), bridge]);
    clients.run(&mut cluster, 30);
    home(&mut cluster, 0..8);
    clients.tenants.iter_mut().for_each(|it| it.rate *= 5.0);
    clients.run(&mut cluster, 60);
    assert_ne!(home(&mut cluster, 0..4), home(&mut cluster, 4..8));
    assert_at_rest(&mut cluster, &mut clients, 300);
}

#[test]
fn sickness_weights_drains_and_deaths_move_a_group_and_it_gathers_elsewhere() {
    let troubles: [fn(&mut Cluster, StoreId); 4] = [
        |cluster, store| cluster.store(store).slow_score = 100,
        |cluster, store| tune(cluster, store.get(), 100, 0),
        |cluster, store| _ = cluster.pd.ask(PdRequest::DrainStore { store }).unwrap(),
        |cluster, store| cluster.kill(store),
    ];
    for trouble in troubles {
        let mut cluster = even(plain(4), 8);
        let mut clients = Clients::new(1, [Tenant::new(0..2, LIGHT)]);
        clients.run(&mut cluster, 30);
        let old = home(&mut cluster, 0..2);
        trouble(&mut cluster, StoreId(old));
        clients.run(&mut cluster, 120);
        assert_ne!(home(&mut cluster, 0..2), old);
        assert_at_rest(&mut cluster, &mut clients, 120);
    }
}

#[test]
fn a_group_is_divided_while_a_follower_is_dead() {
    let (mut cluster, mut clients, home) = gathered();
    let pd = cluster.regions[&troupe_types::SYSTEM_REGION].leader.get();
    cluster.kill(StoreId((1..=3).find(|it| ![home, pd].contains(it)).unwrap()));
    clients.run(&mut cluster, 60);
    clients.tenants[0].rate = HEAVY;
    clients.run(&mut cluster, 60);
    assert_eq!(stores_of(&cluster, 0..6).len(), 2);
}

#[test]
fn a_group_follows_a_rule_and_stays_apart_where_rules_differ() {
    let mut cluster = even(zoned("a b c"), 6);
    let mut clients = Clients::new(1, [Tenant::new(0..6, LIGHT)]);
    for (number, zone, stores) in [(1, "c", &[3][..]), (4, "b", &[2, 3])] {
        cluster.pd.schedule(ScheduleRequest::SetRule(PlacementRule {
            name: format!("test/{zone}").parse().unwrap(),
            range: KeyRange::new(Cluster::key(number), Cluster::key(number + 1)),
            leaders: vec![format!("zone={zone}").parse().unwrap()],
            ..rule(&[(PeerRole::Voter, 3, "")])
        }));
        clients.run(&mut cluster, 90);
        assert_eq!(stores_of(&cluster, 0..6), stores);
        assert_at_rest(&mut cluster, &mut clients, 120);
    }
}

#[test]
fn a_leader_that_was_moved_by_hand_stays_for_the_cooldown_and_its_group_does_not_follow() {
    let mut cluster = Cluster::new(Cluster::options(), plain(3));
    cluster.fill(6, |number| (MIB, (0..3).map(|it| (number + it) % 3 + 1).collect()));
    let mut clients = Clients::new(1, [Tenant::new(0..6, LIGHT)]);
    clients.run(&mut cluster, 60);
    let old = home(&mut cluster, 0..6);
    let request = OperatorRequest::TransferLeader { store: StoreId(old % 3 + 1) };
    cluster.pd.ask(PdRequest::AddOperator { region: Cluster::id(0), request }).unwrap();
    clients.run(&mut cluster, 590);
    assert_eq!((home(&mut cluster, 0..1), home(&mut cluster, 1..6)), (old % 3 + 1, old));
    clients.run(&mut cluster, 30);
    assert_eq!(home(&mut cluster, 0..6), old);
}

#[test]
fn while_it_is_paused_the_other_balancers_spread_the_leaders() {
    let (mut cluster, mut clients, _) = gathered();
    let (scheduler, length) = (Scheduler::GroupLeaders, Duration::from_secs(60));
    cluster.pd.schedule(ScheduleRequest::PauseScheduler { scheduler, length });
    clients.run(&mut cluster, 59);
    assert_eq!(stores_of(&cluster, 0..6).len(), 3);
    clients.run(&mut cluster, 30);
    home(&mut cluster, 0..6);
}

#[test]
fn new_stores_get_replicas_without_breaking_a_group() {
    let mut cluster = even(plain(3), 12);
    let mut clients = Clients::new(1, [Tenant::new(0..6, LIGHT)]);
    clients.run(&mut cluster, 30);
    let old = home(&mut cluster, 0..6);
    plain(3).into_iter().for_each(|store| _ = cluster.join(store));
    for _ in 0..120 {
        clients.run(&mut cluster, 1);
        assert_eq!(home(&mut cluster, 0..6), old);
    }
    assert!(cluster.each(|it| it.bytes).iter().all(|it| *it >= 5 * MIB));
}

#[test]
fn rare_or_scattered_transactions_and_data_beyond_memory_make_no_group() {
    let cases = [(0..6, 4.0, 64 << 30), (0..900, LIGHT, 64 << 30), (0..6, LIGHT, 4 * MIB)];
    for (regions, rate, memory_bytes) in cases {
        let mut cluster = even(plain(3), regions.end);
        let mut clients = Clients::new(1, [Tenant::new(regions, rate)]);
        clients.memory_bytes = memory_bytes;
        clients.run(&mut cluster, 120);
        assert_eq!(purposes(&mut cluster), [""; 0]);
    }
}

#[test]
fn a_small_group_is_found_among_more_links_than_pd_keeps() {
    let mut cluster = even(plain(3), 3000);
    let mut clients = Clients::new(1, [Tenant::new(0..3000, 1000.0), Tenant::new(0..4, 200.0)]);
    clients.run(&mut cluster, 90);
    home(&mut cluster, 0..4);
    assert!(verdict(&mut cluster, Scheduler::GroupLeaders).starts_with("4 Regions share"));
}

#[test]
fn bad_reports_are_refused_or_ignored() {
    let mut cluster = even(plain(3), 2);
    let mut send = |store, prewrites, samples| {
        let report = SharingReport { store: StoreId(store), prewrites, samples, pressure: None };
        cluster.run(1);
        cluster.pd.ask(ScheduleRequest::ReportSharing(report).into()).is_ok()
    };
    let sample = (Cluster::id(0), Cluster::key(1));
    assert!(!send(9, 500, vec![sample.clone()]) && !send(1, 500, vec![sample; MAX_SAMPLES + 1]));
    let unknown = [(RegionId(77), Cluster::key(1)), (Cluster::id(0), KeyRange::system().start)];
    assert!((0..30).all(|_| send(1, u64::MAX, unknown.to_vec()) && send(2, 5, Vec::new())));
    assert!(verdict(&mut cluster, Scheduler::GroupLeaders).starts_with("no small set"));
}

/// Steady loads of any size, on separate machines or on one.
#[test]
fn random_loads_come_to_rest() {
    check_seeds(12, |seed| {
        let rng = &mut *SeededRngs::new(seed).rng("loads");
        let mut cluster = even(plain(one_of(rng, &[3, 3, 4, 6])), 24);
        let mut clients = Clients::new(seed, []);
        clients.shared_cores = one_of(rng, &[None, None, Some(1.0), Some(2.0), Some(4.0)]);
        for _ in 0..2 {
            let tenants = (0..rng.between(1, 5)).map(|_| {
                let first = rng.between(0, 16);
                let rate = rng.between(50, 400) as f64 * one_of(rng, &[1.0, 5.0, 20.0]);
                Tenant::new(first..first + rng.between(2, 9), rate)
            });
            clients.tenants = tenants.collect();
            clients.run(&mut cluster, 300);
        }
        let before = cluster.moves.transfers;
        clients.run(&mut cluster, 300);
        // Noise can carry a figure over a threshold late, which moves a group once.
        let late = cluster.moves.transfers - before;
        let before = cluster.moves.transfers;
        clients.run(&mut cluster, if late > 0 { 300 } else { 0 });
        (cluster.moves.transfers > before).then(|| {
            let why = purposes(&mut cluster);
            format!("seed {seed}: {:?}: {:#?}", clients.tenants, &why[..why.len().min(8)])
        })
    });
}
