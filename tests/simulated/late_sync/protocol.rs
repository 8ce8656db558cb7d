//! A model of a replica that applies committed entries before it has synced them, explored
//! exhaustively: three voters, three terms and three entries.
//!
//! One replica has a log in memory and on disk, and an engine that is flushed at any moment. It may
//! apply early as a leader or a follower, truncate its log, restart, and lose power. The other two
//! sync at once. The model leaves out snapshots, membership changes and the loss of messages.
use std::collections::HashSet;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    OnlySyncedEntriesCount,
    CutStaysInSyncedLog,
    StepsWaitForSync,
    NothingEarlyAfterFreeze,
    RestartWaitsForLog,
    RecoveryResetsShortLog,
    RecoveryResetsConflictingLog,
    RecoveryKeepsFittingLog,
    ResetRaisesTerm,
    ResetKeepsVote,
}

/// Says whether a rule is in force.
type Rules<'a> = &'a dyn Fn(Rule) -> bool;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    Write,
    /// A split, or files: part of its effect is durable as soon as it is applied.
    Step,
    Freeze,
}

const TERMS: u8 = 3;
const LENGTH: usize = 3;

/// The term of each entry, followed by zeros. It includes the truncated entries.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Log([u8; LENGTH]);

impl Log {
    fn len(self) -> usize {
        self.shared_with(self)
    }

    /// Returns the length of the common prefix.
    fn shared_with(self, other: Self) -> usize {
        let mut count = 0;
        while count < LENGTH && self.0[count] != 0 && self.0[count] == other.0[count] {
            count += 1;
        }
        count
    }

    fn prefix(mut self, count: usize) -> Self {
        self.0[count..].fill(0);
        self
    }

    /// Returns the term and index of the last entry, which order logs in an election.
    fn end(self) -> (u8, usize) {
        (self.len().checked_sub(1).map_or(0, |last| self.0[last]), self.len())
    }
}

/// The replica's Raft state.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Raft {
    log: Log,
    truncated: usize,
    term: u8,
    has_voted: bool,
}

/// Voter 0 is the replica, and voters 1 and 2 are `others`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct State {
    memory: Raft,
    disk: Raft,
    applied: usize,
    flushed: usize,
    others: [Log; 2],
    term: u8,
    leader: Option<usize>,
    committed: Log,
    /// The last term in which the replica has voted, and the last step that it has ever applied.
    voted_in: u8,
    last_step: usize,
}

struct Model<'a> {
    kinds: [Kind; LENGTH],
    has: Rules<'a>,
}

impl State {
    fn log(&self, voter: usize) -> Log {
        if voter == 0 { self.memory.log } else { self.others[voter - 1] }
    }

    fn set_log(&mut self, voter: usize, log: Log) {
        *(if voter == 0 { &mut self.memory.log } else { &mut self.others[voter - 1] }) = log;
    }

    /// The other two voters are interchangeable, which halves the number of states.
    fn sorted(mut self) -> Self {
        if (self.others[0], self.leader == Some(1)) > (self.others[1], self.leader == Some(2)) {
            self.others.swap(0, 1);
            self.leader = self.leader.map(|leader| (3 - leader) % 3);
        }
        self
    }

    fn synced(&self) -> usize {
        self.disk.log.shared_with(self.memory.log)
    }

    fn sync(self) -> Self {
        Self { disk: self.memory, ..self }
    }

    fn flush(self) -> Self {
        Self { flushed: self.applied, ..self }
    }

    fn elect(mut self, candidate: usize, voter: usize) -> Option<Self> {
        if self.term == TERMS || self.log(candidate).end() < self.log(voter).end() {
            return None;
        }
        (self.term, self.leader) = (self.term + 1, Some(candidate));
        if candidate == 0 || voter == 0 {
            (self.memory.term, self.memory.has_voted, self.voted_in) = (self.term, true, self.term);
            self = self.sync();
        }
        Some(self)
    }

    fn propose(mut self) -> Option<Self> {
        let mut log = self.log(self.leader?);
        let end = log.len();
        *log.0.get_mut(end)? = self.term;
        self.set_log(self.leader?, log);
        Some(self)
    }

    /// Sends `follower` the first entry that it lacks.
    fn replicate(mut self, follower: usize) -> Option<Self> {
        let log = self.log(self.leader?);
        let shared = log.shared_with(self.log(follower));
        if shared == log.len() {
            return None;
        }
        self.set_log(follower, log.prefix(shared + 1));
        if follower == 0 && self.memory.term < self.term {
            (self.memory.term, self.memory.has_voted) = (self.term, false);
        }
        Some(self)
    }
}

impl Model<'_> {
    /// Returns the index of the Freeze, if it is among the first `count` entries.
    fn freeze_within(&self, count: usize) -> Option<usize> {
        self.kinds[..count].iter().position(|kind| *kind == Kind::Freeze).map(|at| at + 1)
    }

    fn commit(&self, mut state: State) -> Option<State> {
        let log = state.log(state.leader?);
        let own = if (self.has)(Rule::OnlySyncedEntriesCount) { state.disk } else { state.memory };
        let mut matched = [own.log, state.others[0], state.others[1]].map(|it| it.shared_with(log));
        matched.sort_unstable();
        state.committed = log.prefix(matched[1]);
        (state.committed.end().0 == state.term).then_some(state)
    }

    fn apply(&self, mut state: State) -> Option<State> {
        let index = state.applied + 1;
        if index > state.memory.log.shared_with(state.committed) {
            return None;
        }
        let is_step = self.kinds[state.applied] != Kind::Write;
        let is_frozen = self.freeze_within(state.applied).is_some();
        let needs_sync = is_step && (self.has)(Rule::StepsWaitForSync)
            || is_frozen && (self.has)(Rule::NothingEarlyAfterFreeze);
        if needs_sync && index > state.synced() {
            return None;
        }
        state.applied = index;
        if is_step {
            state.last_step = state.last_step.max(index);
        }
        Some(state)
    }

    fn cut(&self, mut state: State) -> Option<State> {
        let mut through = self.freeze_within(state.applied).map_or(LENGTH, |freeze| freeze - 1);
        through = through.min(state.flushed);
        if (self.has)(Rule::CutStaysInSyncedLog) {
            through = through.min(state.synced());
        }
        let is_progress = through > state.memory.truncated;
        (state.memory.truncated, state.disk.truncated) = (through, through);
        is_progress.then_some(state)
    }

    /// Restarts the replica's actor. The engine keeps what it has not flushed.
    fn restart(&self, state: State) -> State {
        self.recover(if (self.has)(Rule::RestartWaitsForLog) { state.sync() } else { state })
    }

    fn lose_power(&self, state: State) -> State {
        self.recover(State { applied: state.flushed, ..state })
    }

    /// Does what `store/recovery.rs` does. The reset becomes durable with the next sync.
    fn recover(&self, mut state: State) -> State {
        let (has, applied, mut raft) =
            (self.has, state.committed.prefix(state.applied), state.disk);
        let resets = if raft.log.len() < state.applied {
            has(Rule::RecoveryResetsShortLog)
        } else if raft.log.prefix(state.applied).end() != applied.end() {
            has(Rule::RecoveryResetsConflictingLog)
        } else {
            !has(Rule::RecoveryKeepsFittingLog)
        };
        if resets {
            (raft.log, raft.truncated) = (applied, state.applied);
            raft.has_voted &= has(Rule::ResetKeepsVote);
            if raft.term < applied.end().0 && has(Rule::ResetRaisesTerm) {
                (raft.term, raft.has_voted) = (applied.end().0, false);
            }
        }
        (state.memory, state.leader) = (raft, state.leader.filter(|leader| *leader != 0));
        state
    }

    fn violation(&self, state: &State) -> Option<&'static str> {
        let State { memory, disk, committed, applied, flushed, .. } = *state;
        let holds_all = |log: Log| log.shared_with(committed) == committed.len();
        let durable = disk.log.shared_with(committed).max(flushed);
        let holders = state.others.iter().filter(|log| holds_all(**log)).count();
        let freeze = self.freeze_within(applied);
        if holders + usize::from(durable == committed.len()) < 2 {
            Some("a committed entry is not durable on a majority")
        } else if state.leader.is_some_and(|leader| !holds_all(state.log(leader))) {
            Some("a leader lacks a committed entry")
        } else if memory.log.shared_with(committed) < applied {
            Some("the log does not lead up to the applied index")
        } else if disk.truncated > disk.log.len() {
            Some("the log is truncated beyond its end")
        } else if disk.truncated > flushed {
            Some("the log starts after the flushed index")
        } else if state.last_step > durable {
            Some("a crash would leave a step half done")
        } else if freeze.is_some_and(|freeze| memory.truncated >= freeze) {
            Some("the log has lost the Freeze")
        } else if memory.term < memory.log.end().0 {
            Some("an entry is from a later term")
        } else if (memory.term, memory.has_voted) < (state.voted_in, state.voted_in > 0) {
            Some("a vote is forgotten")
        } else {
            None
        }
    }

    fn explore(&self) -> Result<(), &'static str> {
        let (mut seen, mut open) = (HashSet::new(), vec![State::default()]);
        while let Some(state) = open.pop() {
            self.violation(&state).map_or(Ok(()), Err)?;
            let pairs = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
            let elections = pairs.map(|(candidate, voter)| state.elect(candidate, voter));
            let appends = [0, 1, 2].map(|follower| state.replicate(follower));
            let steps = [state.propose(), self.commit(state), self.apply(state), self.cut(state)];
            let local = [state.sync(), state.flush(), self.restart(state), self.lose_power(state)];
            let next = elections.into_iter().chain(appends).chain(steps).flatten().chain(local);
            open.extend(
                next.map(State::sorted).filter(|next| *next != state && seen.insert(*next)),
            );
        }
        Ok(())
    }
}

fn explore(has: Rules) -> Result<(), &'static str> {
    use Kind::{Freeze, Step, Write};
    let logs = [[Write, Freeze, Write], [Write, Write, Step]];
    logs.into_iter().try_for_each(|kinds| Model { kinds, has }.explore())
}

#[test]
fn a_replica_that_applies_before_its_sync_recovers_and_keeps_its_promises() {
    assert_eq!(explore(&|_| true), Ok(()));
}

#[test]
fn every_rule_is_needed() {
    use Rule::*;
    for removed in [
        OnlySyncedEntriesCount,
        CutStaysInSyncedLog,
        StepsWaitForSync,
        NothingEarlyAfterFreeze,
        RestartWaitsForLog,
        RecoveryResetsShortLog,
        RecoveryResetsConflictingLog,
        RecoveryKeepsFittingLog,
        ResetRaisesTerm,
        ResetKeepsVote,
    ] {
        assert!(explore(&|rule| rule != removed).is_err(), "{removed:?}");
    }
}
