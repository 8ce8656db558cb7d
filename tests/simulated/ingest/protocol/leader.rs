//! A leader gets the same piece twice, while a reader and a pessimistic writer use its only key.
use super::explore;

/// The piece's timestamp. The oracle has issued no later one yet.
const BEGAN: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Latched,
    LocksRespected,
    Published,
    AboveReads,
    AboveRecords,
    RepeatSkipped,
    RollbackRespected,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    #[default]
    Waiting,
    /// A delivery has chosen this commit timestamp, a reader has this snapshot, or the writer has
    /// locked this version.
    At(u8),
    Done,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    oracle: u8,
    max_ts: u8,
    /// Commit timestamps in the order of the log, and whether the piece wrote them.
    versions: Vec<(u8, bool)>,
    deliveries: [Step; 2],
    reader: Step,
    writer: Step,
    /// The reader has met the published lock.
    was_blocked: bool,
    /// The reader has rolled that lock back, and now ignores it.
    is_rolled_back: bool,
    /// A snapshot, and the version that it returned.
    read: Option<(u8, u8)>,
}

impl State {
    fn version_at(&self, ts: u8) -> u8 {
        self.versions.iter().map(|it| it.0).filter(|at| *at <= ts).max().unwrap_or(0)
    }

    fn is_in_flight(&self) -> bool {
        self.deliveries.iter().any(|it| matches!(it, Step::At(_)))
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.versions.iter().filter(|it| it.1).count() > 1 {
            Err("the row was written twice")
        } else if !self.versions.is_sorted_by(|earlier, later| earlier.0 < later.0) {
            Err("a commit is not the newest")
        } else if self.read.is_some_and(|(ts, seen)| self.version_at(ts) != seen) {
            Err("a snapshot has changed")
        } else if matches!(self.writer, Step::At(locked) if locked != self.version_at(u8::MAX)) {
            Err("a locked key has changed")
        } else {
            Ok(())
        }
    }
}

struct Model(Option<Rule>);

impl Model {
    fn has(&self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn next(&self, state: &State) -> Result<Vec<State>, &'static str> {
        state.check()?;
        let is_free = !state.is_in_flight() || !self.has(Rule::Latched);
        let mut next = vec![self.read(state.clone())];
        if is_free {
            next.push(State { is_rolled_back: state.was_blocked, ..state.clone() });
            next.push(Self::write(state.clone()));
        }
        for (number, step) in state.deliveries.into_iter().enumerate() {
            let mut after = state.clone();
            match step {
                Step::Waiting if is_free => after.deliveries[number] = self.execute(state),
                Step::At(commit_ts) => {
                    after.deliveries[number] = Step::Done;
                    // An election, a split or a merge may void the entry.
                    next.push(after.clone());
                    after.versions.push((commit_ts, true));
                }
                Step::Waiting | Step::Done => {}
            }
            next.push(after);
        }
        Ok(next)
    }

    fn execute(&self, state: &State) -> Step {
        let commit_ts = 1 + if self.has(Rule::AboveReads) { state.max_ts } else { BEGAN };
        let obstacles = [
            (Rule::LocksRespected, matches!(state.writer, Step::At(_))),
            (Rule::AboveRecords, state.version_at(u8::MAX) >= commit_ts),
            (Rule::RepeatSkipped, state.versions.iter().any(|it| it.1)),
            (Rule::RollbackRespected, state.is_rolled_back),
        ];
        let is_refused = obstacles.into_iter().any(|(rule, applies)| applies && self.has(rule));
        if is_refused { Step::Done } else { Step::At(commit_ts) }
    }

    fn read(&self, mut state: State) -> State {
        match state.reader {
            Step::Waiting => {
                state.oracle += 1;
                state.reader = Step::At(state.oracle);
            }
            Step::At(ts) => {
                state.max_ts = state.max_ts.max(ts);
                if state.is_in_flight() && self.has(Rule::Published) && !state.is_rolled_back {
                    state.was_blocked = true;
                } else {
                    (state.read, state.reader) = (Some((ts, state.version_at(ts))), Step::Done);
                }
            }
            Step::Done => {}
        }
        // The node remembers the rollback, so its next reader ignores the lock too.
        if state.reader == Step::Done && state.is_rolled_back && state.oracle == BEGAN + 1 {
            state.reader = Step::Waiting;
        }
        state
    }

    fn write(mut state: State) -> State {
        match state.writer {
            Step::Waiting => state.writer = Step::At(state.version_at(u8::MAX)),
            Step::At(locked) => {
                state.oracle = state.oracle.max(locked) + 1;
                state.versions.push((state.oracle, false));
                state.writer = Step::Done;
            }
            Step::Done => {}
        }
        state
    }
}

fn check(without: Option<Rule>) -> Result<(), &'static str> {
    let start = State { oracle: BEGAN, max_ts: BEGAN, ..State::default() };
    explore(start, |state| Model(without).next(state))
}

#[test]
fn a_piece_commits_once_and_like_a_transaction() {
    assert_eq!(check(None), Ok(()));
}

#[test]
fn each_rule_is_needed() {
    use Rule::*;
    for rule in [
        Latched,
        LocksRespected,
        Published,
        AboveReads,
        AboveRecords,
        RepeatSkipped,
        RollbackRespected,
    ] {
        assert!(check(Some(rule)).is_err(), "{rule:?}");
    }
}
