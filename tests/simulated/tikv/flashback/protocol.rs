//! An exhaustive model of ADR 42. It must fail if one of the rules is left out.
//!
//! Two Regions hold one key each, which was 0 at the flashback's version. The first was changed afterwards.
//! A writer sets both to 2 in one transaction, at any time.
use crate::model::explore;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    FenceRefusesLocks,
    EndsOtherTransactions,
    OwnLocksCannotBeBroken,
    FenceNamesEpoch,
    LeaderConfirmsFence,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Untouched,
    Fenced,
    Cleared,
    Prepared,
    Committed,
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Writer,
    Flashback,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Region {
    phase: Phase,
    is_fenced: bool,
    lock: Option<Owner>,
    is_prewritten: bool,
    /// Commit timestamps and values.
    versions: Vec<(u8, u8)>,
}

impl Region {
    fn value_at(&self, ts: u8) -> u8 {
        self.versions.iter().filter(|it| it.0 <= ts).max().map_or(0, |it| it.1)
    }
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    regions: [Region; 2],
    clock: u8,
    /// Once the writer is decided: its commit timestamp, or 0.
    outcome: Option<u8>,
    commit_ts: Option<u8>,
}

impl State {
    fn tick(&mut self) -> u8 {
        self.clock += 1;
        self.clock
    }

    /// Resolves the writer's lock, and rolls the writer back if it is undecided.
    fn end_writer(&mut self, at: usize) {
        let region = &mut self.regions[at];
        if region.lock.take_if(|it| *it == Owner::Writer).is_some() {
            let ts = *self.outcome.get_or_insert(0);
            region.versions.extend((ts > 0).then_some((ts, 2)));
        }
    }

    fn advance_flashback(&mut self, at: usize, has: &dyn Fn(Rule) -> bool) {
        let region = &mut self.regions[at];
        match (region.phase, self.commit_ts) {
            (Phase::Untouched, _) => (region.phase, region.is_fenced) = (Phase::Fenced, true),
            (Phase::Fenced, _) => {
                region.phase = Phase::Cleared;
                if has(Rule::EndsOtherTransactions) {
                    self.end_writer(at);
                }
            }
            (Phase::Cleared, _) if region.value_at(u8::MAX) == 0 => region.phase = Phase::Prepared,
            (Phase::Cleared, _) if region.lock.is_none() => {
                (region.phase, region.lock) = (Phase::Prepared, Some(Owner::Flashback));
            }
            (Phase::Prepared, Some(ts)) => {
                region.phase = Phase::Committed;
                let own = region.lock.take_if(|it| *it == Owner::Flashback);
                region.versions.extend(own.map(|_| (ts, 0)));
            }
            (Phase::Committed, _) => (region.phase, region.is_fenced) = (Phase::Done, false),
            _ => {}
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        let is_over = self.regions.iter().all(|it| it.phase == Phase::Done);
        let Some(ts) = self.commit_ts.filter(|_| is_over) else { return Ok(()) };
        if self.regions.iter().any(|it| it.is_fenced) {
            Err("a fence stays for ever")
        } else if self.regions.iter().any(|it| it.value_at(ts) != 0) {
            Err("a change survives the flashback")
        } else {
            Ok(())
        }
    }
}

fn next(state: &State, has: &dyn Fn(Rule) -> bool) -> Vec<State> {
    let mut all = Vec::new();
    let mut step = |is_possible: bool, change: &dyn Fn(&mut State)| {
        if is_possible {
            all.push(state.clone());
            change(all.last_mut().unwrap());
        }
    };
    let (regions, is_open) = (&state.regions, state.outcome.is_none());
    step(is_open && regions.iter().all(|it| it.is_prewritten), &|it| it.outcome = Some(it.tick()));
    let is_prepared = regions.iter().all(|it| it.phase == Phase::Prepared);
    step(is_prepared && state.commit_ts.is_none(), &|it| it.commit_ts = Some(it.tick()));
    for (at, region) in regions.iter().enumerate() {
        let is_free = region.lock.is_none() && !(region.is_fenced && has(Rule::FenceRefusesLocks));
        step(is_open && is_free && !region.is_prewritten, &|it| {
            (it.regions[at].lock, it.regions[at].is_prewritten) = (Some(Owner::Writer), true);
        });
        step(true, &|it| it.end_writer(at));
        step(true, &|it| it.advance_flashback(at, has));
        // Garbage collection, or a reader that has waited long enough.
        step(region.lock == Some(Owner::Flashback) && !has(Rule::OwnLocksCannotBeBroken), &|it| {
            it.regions[at].lock = None;
        });
        // A late copy of the first request.
        step(region.phase != Phase::Untouched && !has(Rule::FenceNamesEpoch), &|it| {
            it.regions[at].is_fenced = true;
        });
        // A gateway with a route from before the fence says that there is nothing left to do.
        step(state.commit_ts.is_some() && !has(Rule::LeaderConfirmsFence), &|it| {
            it.regions[at].phase = Phase::Done;
        });
    }
    all
}

fn explore_without(missing: Option<Rule>) -> Result<(), &'static str> {
    let mut start = State { clock: 1, ..State::default() };
    start.regions[0].versions.push((1, 1));
    explore(start, |state| state.check().map(|()| next(state, &|rule| Some(rule) != missing)))
}

#[test]
fn a_flashback_undoes_every_change_and_needs_each_rule() {
    use Rule::*;
    assert_eq!(explore_without(None), Ok(()));
    for rule in [FenceRefusesLocks, EndsOtherTransactions, OwnLocksCannotBeBroken] {
        assert_eq!(explore_without(Some(rule)), Err("a change survives the flashback"), "{rule:?}");
    }
    for rule in [FenceNamesEpoch, LeaderConfirmsFence] {
        assert_eq!(explore_without(Some(rule)), Err("a fence stays for ever"), "{rule:?}");
    }
}
