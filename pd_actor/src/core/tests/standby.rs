//! Tests the takeover of a cluster with many Regions or Stores.
use super::world::{World, key};
use super::*;
use crate::core::patrol::GATHER_TICKS;
use crate::core::standby::{EXPIRY, MANY_ROUTES};
use troupe_types::Code;
use troupe_types::pd::OperatorRequest;

const REGIONS: usize = MANY_ROUTES + 100;

fn start_of(number: usize) -> Key {
    match number {
        0 => KeyRange::raw_space().start,
        REGIONS => KeyRange::raw_space().end,
        _ => key(&format!("{number:06}")),
    }
}

/// Reports the raw Regions with these numbers, and that they are led from `leader`.
fn report_parts(pd: &mut Bench, numbers: std::ops::Range<usize>, leader: u64) {
    let part = |number| {
        let range = KeyRange::new(start_of(number), start_of(number + 1));
        let epoch = RegionEpoch { conf_ver: 9, version: 9 };
        report(&Region { epoch, ..region(10_000 + number as u64, range, &[1, 2, 3]) }, leader)
    };
    pd.ask(PdRequest::RegionHeartbeat { reports: numbers.map(part).collect() }).unwrap();
}

/// Looks up a Region. Returns the Store that leads it, 0 for no leader, or `None` if it is not found.
fn leader_of(pd: &mut Bench, number: usize) -> Option<u64> {
    let range = KeyRange::new(start_of(number), start_of(number + 1));
    let Ok(PdReply::Routes(routes)) = pd.ask(PdRequest::Regions { range, limit: 1 }) else {
        panic!("no reply")
    };
    let route = routes.iter().find(|it| it.region.id.get() == 10_000 + number as u64)?;
    Some(route.leader.map_or(0, |leader| leader.store.get()))
}

/// Returns the leader of a large cluster, and node 2, which has received its pages.
fn large() -> (Bench, Bench) {
    let mut old = World::new().pd;
    report_parts(&mut old, 0..REGIONS, 1);
    old.tick(true);
    assert_eq!(old.copied, [], "the transactional space has not reported");
    old.pass(TICK * GATHER_TICKS);
    (0..20).for_each(|_| old.tick(true));
    let mut new = Bench::new(2, &old.rows, None);
    (new.now, new.unix) = (old.now, old.unix);
    for (_, regions) in old.copied.iter().filter(|(to, _)| *to == node(2).grpc_address) {
        new.ask(PdRequest::CopyRoutes { regions: regions.clone() }).unwrap();
    }
    (old, new)
}

#[test]
fn a_new_leader_finds_regions_that_have_not_reported_yet() {
    let (old, mut new) = large();
    let receivers: Vec<&str> = old.copied.iter().map(|(to, _)| to.as_str()).collect();
    assert_eq!(receivers, ["n2:1", "n3:1"].repeat(5), "one pass, to the other hosts of PD");
    new.lead();
    report_parts(&mut new, 7..8, 3);
    assert_eq!([0, 7, REGIONS - 1].map(|it| leader_of(&mut new, it)), [Some(0), Some(3), Some(0)]);
}

#[test]
fn a_leader_that_returns_still_has_its_routes() {
    let (mut old, _) = large();
    old.tick(false);
    old.term = old.term.next();
    old.lead();
    assert_eq!(leader_of(&mut old, 7), Some(0));
}

#[test]
fn a_copy_that_is_not_updated_is_dropped() {
    let (_, mut new) = large();
    new.pass(EXPIRY);
    (0..5).for_each(|_| new.tick(false));
    new.lead();
    assert_eq!(leader_of(&mut new, REGIONS - 1), None);
}

#[test]
fn a_successor_that_restarts_gets_a_new_copy() {
    let (mut old, _) = large();
    for (node, copies) in [(5, false), (2, true)] {
        old.copied.clear();
        old.register(node, StoreId(node));
        old.tick(true);
        assert_eq!(!old.copied.is_empty(), copies, "node {node}");
    }
}

#[test]
fn a_pass_over_incomplete_routes_is_soon_repeated() {
    let (mut old, _) = large();
    old.copied.clear();
    old.pass(TICK * GATHER_TICKS);
    old.tick(true);
    assert_ne!(old.copied, []);
}

#[test]
fn a_small_cluster_copies_no_routes() {
    let mut world = World::with(PdOptions::for_tick(TICK), 100);
    world.pd.pass(TICK * GATHER_TICKS);
    world.pd.tick(true);
    assert_eq!(world.pd.copied, []);
}

#[test]
fn a_node_that_begins_to_host_pd_gets_a_copy() {
    let (mut old, _) = large();
    let mut system = region(troupe_types::SYSTEM_REGION.get(), KeyRange::system(), &[1, 2, 4]);
    system.epoch.conf_ver += 2;
    old.ask(PdRequest::RegionHeartbeat { reports: vec![report(&system, 1)] }).unwrap();
    old.tick(true);
    assert_eq!(old.copied.last().unwrap().0, node(4).grpc_address);
}

#[test]
fn only_a_leader_with_a_copy_asks_many_stores_for_their_reports_in_turn() {
    let mut old = World::new().pd;
    (6..=100).for_each(|id| _ = old.join(id));
    old.pass(TICK * GATHER_TICKS);
    old.tick(true);
    assert_ne!(old.copied, [], "asking in turn takes seconds, however few Regions there are");
    let spaces = [KeyRange::system(), KeyRange::raw_space(), KeyRange::txn_space()];
    let all: Vec<Region> = (1..).zip(spaces).map(|(id, range)| region(id, range, &[1])).collect();
    for (regions, at_once) in [(&all[..], 32), (&all[..2], 100)] {
        let mut new = Bench::new(2, &old.rows, None);
        new.ask(PdRequest::CopyRoutes { regions: regions.to_vec() }).unwrap();
        new.tick(true);
        assert_eq!(new.polled.len(), at_once);
        (0..3).for_each(|_| new.tick(true));
        assert_eq!(BTreeSet::from_iter(new.polled).len(), 100);
    }
}

/// Regression: a dry run said that nothing would move.
#[test]
fn a_new_leader_checks_no_rules_until_the_regions_have_reported() {
    let mut world = World::new();
    world.fail_over();
    let check = ScheduleRequest::CheckRules { range: KeyRange::default(), set: None, remove: None };
    assert_eq!(world.pd.code(check.clone().into()), "PD_UNAVAILABLE");
    world.pd.pass(TICK * GATHER_TICKS);
    assert_eq!(
        world.pd.code(check.into()),
        "ok",
        "a Region without a leader must not block it for ever"
    );
}

/// Regression test: a new leader denied that a Region existed until it had reported.
#[test]
fn a_region_is_missing_only_once_all_have_reported() {
    let mut old = World::new().pd;
    let ask = |pd: &mut Bench| pd.ask(PdRequest::RegionById { region: RegionId(999) });
    assert_eq!(ask(&mut old), Ok(PdReply::Routes(Vec::new())));
    let mut new = Bench::new(2, &old.rows, None);
    (new.now, new.unix) = (old.now, old.unix);
    new.lead();
    assert!(matches!(ask(&mut new), Err(PdError::Refused { code: Code::RegionUnavailable, .. })));
    let request = OperatorRequest::TransferLeader { store: StoreId(1) };
    let transfer = PdRequest::AddOperator { region: RegionId(999), request };
    assert_eq!(new.code(transfer), "REGION_UNAVAILABLE");
}
