//! A model of giving up a range: PD's core, with up to two events anywhere between the gateway's steps.
//!
//! The left half of the raw space has its only replica on Store 2, which is down. The right half has
//! its own on Store 3 or 4, and must never be given up.
use super::*;
use troupe_types::key::raw_key;
use troupe_types::pd::schedule::lost::{Unserved, WithoutMajority};

const LOST: u64 = 2;

/// What PD's leader has heard of the two halves.
#[derive(Clone, Copy, Debug)]
enum Knowledge {
    Nothing,
    Current,
    /// One Region on the lost Store, which has since split.
    BeforeSplit,
    /// Two Regions in the left half, which have since merged.
    BeforeMerge,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Failover,
    RightReports,
    RightMoves,
    LostReturns,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    TrustsRoutes,
    IgnoresFailover,
}

struct Model {
    pd: Bench,
    left: Region,
    right: Region,
    running: Vec<u64>,
}

fn at_version(version: u64, region: Region) -> Region {
    Region { epoch: RegionEpoch { conf_ver: 1, version }, ..region }
}

impl Model {
    fn new(knowledge: Knowledge) -> Self {
        let mut pd = Bench::first(1, 1);
        (0..2).for_each(|_| drop(pd.heartbeat(1, true)));
        (2..=4).for_each(|id| _ = pd.join(id));
        let (all, cut, middle) = (KeyRange::raw_space(), raw_key(0, b"g"), raw_key(0, b"m"));
        let part = |id, start: &Key, end: &Key, store| {
            region(id, KeyRange::new(start.clone(), end.clone()), &[store])
        };
        let left = at_version(9, part(50, &all.start, &middle, LOST));
        let right = at_version(3, part(51, &middle, &all.end, 4));
        let known = match knowledge {
            Knowledge::Nothing => vec![],
            Knowledge::Current => vec![left.clone(), right.clone()],
            Knowledge::BeforeSplit => vec![part(50, &all.start, &all.end, LOST)],
            Knowledge::BeforeMerge => {
                vec![part(50, &all.start, &cut, LOST), part(52, &cut, &middle, LOST)]
            }
        };
        let mut model = Self { pd, left, right, running: vec![1, 3, 4] };
        model.happen(Event::Failover);
        known.into_iter().for_each(|region| model.report(region));
        model.wait();
        model
    }

    fn report(&mut self, region: Region) {
        let reports = vec![RegionReport::new(region.clone(), region.peers[0], Term(6))];
        self.pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
    }

    /// Waits until PD calls the silent Stores down. Returns the Regions that the others are to create.
    fn wait(&mut self) -> Vec<Region> {
        self.pd.pass(Duration::from_secs(31));
        self.running.iter().flat_map(|store| self.pd.heartbeat(*store, true).create).collect()
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Failover => {
                let (now, unix) = (self.pd.now, self.pd.unix);
                self.pd = Bench { now, unix, ..Bench::new(1, &self.pd.rows, None) };
                self.pd.lead();
                self.report(region(1, KeyRange::system(), &[1]));
                self.report(region(2, KeyRange::txn_space(), &[1]));
                self.wait();
            }
            Event::RightReports => self.report(self.right.clone()),
            Event::RightMoves => {
                self.report(self.right.clone());
                self.right.epoch.conf_ver += 1;
                self.right.peers[0].store = StoreId(7 - self.right.peers[0].store.get());
            }
            Event::LostReturns => {
                self.running.push(LOST);
                self.pd.heartbeat(LOST, true);
            }
        }
    }

    fn find(&mut self) -> Unserved {
        match self.pd.schedule(ScheduleRequest::FindUnserved { from: Key::new() }) {
            ScheduleReply::Unserved(page) => *page,
            other => panic!("unexpected {other:?}"),
        }
    }

    fn holds(&self, store: u64, ranges: &[KeyRange]) -> bool {
        let mut own =
            [&self.left, &self.right].into_iter().filter(|it| it.peer_on(StoreId(store)).is_some());
        own.any(|region| ranges.iter().any(|range| range.intersect(&region.range).is_some()))
    }

    /// Takes the gateway's steps. An event with number `n` follows the question to Store `n`. Returns
    /// the ranges that were given up.
    fn give_up(&mut self, events: &[(u64, Event)], flaw: Option<Flaw>) -> Vec<KeyRange> {
        let Unserved { mut outage, ranges, .. } = self.find();
        let ranges: Vec<KeyRange> = ranges.into_iter().map(|(range, _)| range).collect();
        for store in outage.survivors.iter().map(|store| store.get()) {
            if self.holds(store, &ranges) && flaw != Some(Flaw::TrustsRoutes) {
                return Vec::new();
            }
            events.iter().filter(|(at, _)| *at == store).for_each(|(_, event)| self.happen(*event));
        }
        if flaw == Some(Flaw::IgnoresFailover) {
            outage = self.find().outage;
        }
        let request = ScheduleRequest::GiveUp { outage, ranges: ranges.clone() };
        self.pd.ask(request.into()).map_or(Vec::new(), |_| ranges)
    }

    /// Checks that another attempt ends with exactly the left half replaced, for good.
    fn finish(mut self) {
        self.happen(Event::RightReports);
        self.give_up(&[], None);
        self.happen(Event::Failover);
        self.happen(Event::RightReports);
        assert_eq!(self.give_up(&[], None), []);
        let new = self.wait();
        let covered = troupe_types::RangeSet::new(new.iter().map(|it| it.range.clone()));
        assert_eq!(covered.iter().collect::<Vec<_>>(), [&self.left.range]);
        assert!(new.iter().all(|it| it.epoch.version > self.left.epoch.version));
        new.into_iter().for_each(|region| self.report(region));
        self.happen(Event::Failover);
        assert_eq!(self.wait(), []);
        assert!(self.pd.try_heartbeat(LOST, true).is_err());
        self.report(self.left.clone());
        let key = self.left.range.start.clone();
        assert_eq!(self.pd.ask(PdRequest::RegionByKey { key }), Ok(PdReply::Routes(Vec::new())));
    }
}

/// Returns a run that gives up keys that a running Store holds.
fn counterexample(flaw: Option<Flaw>) -> Option<String> {
    use {Event::*, Knowledge::*};
    let events = [1, 3, 4]
        .map(|at| [Failover, RightReports, RightMoves, LostReturns].map(|it| (at, it)))
        .concat();
    let pairs =
        events.iter().flat_map(|a| events.iter().filter(|b| a.0 <= b.0).map(|b| vec![*a, *b]));
    for run in pairs.chain(events.iter().map(|it| vec![*it])).chain([vec![]]) {
        for knowledge in [Nothing, Current, BeforeSplit, BeforeMerge] {
            let mut model = Model::new(knowledge);
            let given_up = model.give_up(&run, flaw);
            if model.running.iter().any(|store| model.holds(*store, &given_up)) {
                return Some(format!("{knowledge:?}, {run:?}"));
            }
            if flaw.is_none() && !model.running.contains(&LOST) {
                model.finish();
            }
        }
    }
    None
}

#[test]
fn exactly_the_lost_keys_are_given_up() {
    assert_eq!(counterexample(None), None);
}

#[test]
fn the_model_catches_flawed_rules() {
    for flaw in [Flaw::TrustsRoutes, Flaw::IgnoresFailover] {
        assert!(counterexample(Some(flaw)).is_some(), "{flaw:?}");
    }
}

#[test]
fn a_replacement_that_is_lost_before_it_starts_can_be_given_up_too() {
    let mut model = Model::new(Knowledge::Current);
    model.give_up(&[], None);
    let store = model.wait()[0].peers[0].store;
    if model.right.peer_on(store).is_some() {
        model.happen(Event::RightMoves);
    }
    model.running.retain(|it| *it != store.get());
    assert_eq!(model.wait(), []);
    model.finish();
}

#[test]
fn a_region_that_needs_the_lost_store_for_its_majority_prevents_it() {
    let mut model = Model::new(Knowledge::Current);
    model.report(region(2, KeyRange::txn_space(), &[1, LOST]));
    let refusal = model.pd.ask(ScheduleRequest::FindUnserved { from: Key::new() }.into());
    assert!(refusal.unwrap_err().to_string().contains("Region 2 has no majority"));
}

#[test]
fn regions_without_a_majority_are_counted_until_their_store_returns() {
    let count = |model: &mut Model| match model.pd.schedule(ScheduleRequest::WithoutMajority) {
        ScheduleReply::WithoutMajority(WithoutMajority { count, first, has_unreported }) => {
            (count, first.map(RegionId::get), has_unreported)
        }
        other => panic!("unexpected {other:?}"),
    };
    assert_eq!(count(&mut Model::new(Knowledge::Nothing)), (0, None, true));
    let mut model = Model::new(Knowledge::Current);
    assert_eq!(count(&mut model), (1, Some(50), false));
    model.report(region(2, KeyRange::txn_space(), &[1, LOST]));
    assert_eq!(count(&mut model), (2, Some(2), false));
    model.report(region(2, KeyRange::txn_space(), &[1, LOST, 3]));
    assert_eq!(count(&mut model), (1, Some(50), false));
    model.happen(Event::LostReturns);
    assert_eq!(count(&mut model), (0, None, false));
}

#[test]
fn pages_of_routes_leave_out_no_gap() {
    let mut model = Model::new(Knowledge::Nothing);
    let key = |number: u64| raw_key(0, &number.to_be_bytes());
    let range = |number| KeyRange::new(key(number), key(number + 1));
    let live = (0..1500).map(|it| report(&region(5000 + it, range(2 * it), &[1]), 1));
    model.pd.ask(PdRequest::RegionHeartbeat { reports: live.collect() }).unwrap();
    let first = model.find();
    let rest = model.pd.schedule(ScheduleRequest::FindUnserved { from: first.next.unwrap() });
    let ScheduleReply::Unserved(rest) = rest else { panic!("{rest:?}") };
    let gaps = [first.ranges, rest.ranges].concat();
    assert_eq!((gaps.len(), rest.next), (1501, None));
    assert!((0..1499).zip(&gaps[1..]).all(|(it, gap)| gap.0 == range(2 * it + 1)));
}

#[test]
fn a_bare_vote_counts_as_merged_only_once_all_regions_have_reported() {
    for (knowledge, merged) in [(Knowledge::Nothing, 0), (Knowledge::Current, 1)] {
        let peer = Peer::learner(PeerId(7), StoreId(3));
        let replicas = vec![Orphan { region: RegionId(60), peer, start: Key::new(), version: 0 }];
        let audit = Model::new(knowledge).pd.ask(PdRequest::AuditReplicas { replicas });
        assert!(matches!(audit, Ok(PdReply::StoreHeartbeat(it)) if it.merged.len() == merged));
    }
}
