//! Includes a model of ADR 37: copies of one request race with homes that come and go.
use super::*;
use crate::key::raw_key;

fn home(id: u64, prefix: &str, state: HomeState) -> Home {
    let goal = HomeGoal {
        regions: vec!["eu".into()],
        survive: Survive::Zone,
        is_strict: true,
        has_local_timestamps: false,
    };
    Home {
        area: Area(id),
        prefix: txn_key(0, prefix.as_bytes()),
        goal,
        state,
        dropped_indexes: Vec::new(),
    }
}

#[test]
fn a_record_is_found_in_its_area_and_a_users_key_in_none() {
    for area in [Area::SHARED, Area(7), Area(u64::MAX)] {
        assert_eq!(Area::split(&area.key(b"session/1")), Some((area, &b"session/1"[..])));
    }
    assert_eq!(Area::split(&txn_key(0, b"home/0000000000000007/a")), None);
    let homes = Homes { list: vec![home(7, "eu/", HomeState::Announced)], ..Homes::default() };
    let inside = [txn_key(0, b"eu/a"), raw_key(0, b"eu/"), Area(7).key(b"a")];
    let outside = [txn_key(1, b"eu/a"), txn_key(0, b"eu"), Area(8).key(b"a"), Key::new()];
    assert!(inside.iter().all(|key| homes.of(key).is_some()));
    assert!(outside.iter().all(|key| homes.of(key).is_none()));
}

#[test]
fn the_home_of_a_keyspace_ends_where_the_next_keyspace_starts() {
    let whole = Home { prefix: txn_key(255, b""), ..home(1, "", HomeState::Announced) };
    assert_eq!(whole.data().map(|it| it.end), [txn_key(256, b""), raw_key(256, b"")]);
}

#[test]
fn strict_data_fits_only_into_a_strict_home_within_its_regions() {
    let eu = home(1, "a", HomeState::Announced);
    let with = |regions: &[&str], is_strict| {
        let regions = regions.iter().map(|it| (*it).to_owned()).collect();
        Home { goal: HomeGoal { regions, is_strict, ..eu.goal.clone() }, ..eu.clone() }
    };
    let (wider, loose) = (with(&["eu", "uk"], true), with(&["eu"], false));
    assert!(may_hold(Some(&eu), Some(&wider)) && may_hold(None, Some(&loose)));
    assert!([None, Some(&wider), Some(&loose)].iter().all(|it| !may_hold(*it, Some(&eu))));
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    CheckAtCommit,
    WaitForOldCopies,
    Adopt,
    WritePointers,
}

/// For how many steps a copy of the catalog is valid.
const LEASE: usize = 6;

struct Model {
    without: Option<Rule>,
    random: u64,
    /// The homes after each step.
    history: Vec<Homes>,
    /// The areas that have a row for the one idempotency key. A pointer leads to the record, so they are alike.
    rows: BTreeSet<Area>,
    /// The areas of each running copy of the request, which has found no row in them.
    running: Vec<Vec<Area>>,
    commits: u32,
}

impl Model {
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) as usize % bound
    }

    fn areas_by_some_valid_copy(&mut self) -> Vec<Area> {
        let at = (self.history.len() - 1).saturating_sub(self.below(LEASE));
        self.history[at].record_areas(&txn_key(0, b"eu/a"))
    }

    fn start(&mut self) {
        let areas = self.areas_by_some_valid_copy();
        if !areas.iter().any(|it| self.rows.contains(it)) {
            self.running.push(areas);
        }
    }

    fn commit(&mut self) {
        let at = self.below(self.running.len());
        let mut areas = self.running.swap_remove(at);
        if areas != self.areas_by_some_valid_copy() && self.without != Some(Rule::CheckAtCommit) {
            return;
        }
        areas.truncate(if self.without == Some(Rule::WritePointers) { 1 } else { usize::MAX });
        if !areas.iter().any(|it| self.rows.contains(it)) {
            self.rows.extend(areas);
            self.commits += 1;
        }
    }

    fn settle(&mut self, home: &mut Home) {
        let known_for =
            self.history.iter().filter(|it| it.list.iter().any(|it| it.area == home.area));
        if known_for.count() < LEASE && self.without != Some(Rule::WaitForOldCopies) {
            return;
        }
        if self.rows.contains(&Area::SHARED) && self.without != Some(Rule::Adopt) {
            self.rows.insert(home.area);
        }
        home.state = HomeState::Settled { since: Timestamp::ZERO };
    }

    fn step(&mut self) {
        let mut homes = self.history.last().unwrap().clone();
        let id = homes.list.len() as u64 + 1;
        match (self.below(20), homes.list.iter_mut().find(|it| !it.is_removed())) {
            (0..3, None) => {
                homes.list.push(home(id, ["e", "eu/"][self.below(2)], HomeState::Announced))
            }
            (0, Some(live)) => live.state = HomeState::Leaving,
            (1..8, Some(live)) if live.state == HomeState::Announced => self.settle(live),
            (8..14, _) => self.start(),
            (14..16, _) if !self.running.is_empty() => self.commit(),
            _ => {}
        }
        self.history.push(homes);
    }
}

fn commits_twice(without: Option<Rule>) -> bool {
    (1..=3000).any(|random| {
        let (history, rows, running) = (vec![Homes::default()], BTreeSet::new(), Vec::new());
        let mut model = Model { without, random, history, rows, running, commits: 0 };
        (0..60).for_each(|_| model.step());
        model.commits > 1
    })
}

#[test]
fn a_request_commits_once_while_homes_change_and_each_rule_is_needed_for_that() {
    assert!(!commits_twice(None));
    for rule in [Rule::CheckAtCommit, Rule::WaitForOldCopies, Rule::Adopt, Rule::WritePointers] {
        assert!(commits_twice(Some(rule)), "{rule:?}");
    }
}
