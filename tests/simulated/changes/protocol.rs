//! A model of the rules in ADR 26, explored exhaustively: one Region on two Stores, two writes and one reader.
//!
//! It leaves out Raft, splits, paging, garbage collection, and commits that choose their own timestamp.
use std::collections::HashSet;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    LocksBlock,
    OnlyLeadersAnswer,
    JournalBeforeEngine,
    LocksBeforeJournal,
    StartIsGap,
    SnapshotIsGap,
    FlightBeforeStamp,
    FlightsBeforeLease,
    StampNeedsSameTerm,
    StampsInOrder,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Entry {
    Lock,
    Commit(u8),
    Raw(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Write {
    NewRaw,
    Admitted { store: usize, term: u8 },
    Stamped { store: usize, term: u8, ts: u8 },
    Proposed { store: usize, term: u8, index: usize },
    NewTxn,
    Locked { index: usize },
    Decided(u8),
    Done,
}

/// Sets of timestamps are bit masks.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Store {
    applied: usize,
    noted: usize,
    journal: Option<u8>,
    has_gap: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Step {
    Timestamp,
    Flights,
    Snapshot,
    Journal,
}

/// Always asks Store 0.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Reader {
    steps: usize,
    upto: u8,
    in_snapshot: u8,
    in_journal: Option<u8>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    clock: u8,
    term: u8,
    log: Vec<Entry>,
    stores: [Store; 2],
    writes: [Write; 2],
    reader: Reader,
}

fn timestamps(entries: &[Entry]) -> u8 {
    entries.iter().fold(0, |set, entry| match entry {
        Entry::Lock => set,
        Entry::Commit(ts) | Entry::Raw(ts) => set | 1 << ts,
    })
}

/// Says whether a rule is in force.
type Rules<'a> = &'a dyn Fn(Rule) -> bool;

impl State {
    fn leader(&self) -> usize {
        usize::from(self.term % 2)
    }

    fn timestamp(&mut self) -> u8 {
        self.clock += 1;
        self.clock
    }

    fn append(&mut self, entry: Entry) -> usize {
        self.log.push(entry);
        self.log.len()
    }

    fn elect(mut self) -> Option<Self> {
        self.term += 1;
        let Store { applied, noted, .. } = self.stores[self.leader()];
        (self.term <= 3 && applied.min(noted) == self.log.len()).then_some(self)
    }

    fn apply(mut self, store: usize, has: Rules) -> Option<Self> {
        let (is_asked, store) = (store == 0, &mut self.stores[store]);
        let is_level = store.noted == store.applied;
        if store.noted < store.applied || (is_level && has(Rule::JournalBeforeEngine)) {
            let new = timestamps(&[*self.log.get(store.noted)?]);
            store.journal = store.journal.map(|set| set | new);
            store.noted += 1;
            store.applied = if is_asked { store.applied } else { store.noted };
        } else {
            self.log.get(store.applied)?;
            store.applied += 1;
        }
        Some(self)
    }

    fn install_snapshot(mut self, has: Rules) -> Option<Self> {
        let index = self.stores[self.leader()].applied;
        let follower = &mut self.stores[1 - self.leader()];
        let is_behind = follower.applied.max(follower.noted) < index;
        (follower.applied, follower.noted) = (index, index);
        follower.has_gap |= has(Rule::SnapshotIsGap);
        is_behind.then_some(self)
    }

    fn write(mut self, i: usize, has: Rules) -> Option<Self> {
        self.writes[i] = match self.writes[i] {
            Write::NewRaw => Write::Admitted { store: self.leader(), term: self.term },
            Write::Admitted { store, term } => Write::Stamped { store, term, ts: self.timestamp() },
            Write::Stamped { store, term, ts } => {
                let overtakes = matches!(self.writes[1 - i], Write::Stamped { store: at, ts: other, .. } if at == store && other < ts);
                if overtakes && has(Rule::StampsInOrder) {
                    return None;
                }
                if store != self.leader() || (term != self.term && has(Rule::StampNeedsSameTerm)) {
                    Write::Done
                } else {
                    Write::Proposed { store, term, index: self.append(Entry::Raw(ts)) }
                }
            }
            Write::Proposed { store, index, .. } if self.stores[store].applied >= index => {
                Write::Done
            }
            Write::NewTxn => Write::Locked { index: self.append(Entry::Lock) },
            Write::Locked { index } if self.stores[self.leader()].applied >= index => {
                Write::Decided(self.timestamp())
            }
            Write::Decided(ts) => {
                self.append(Entry::Commit(ts));
                Write::Done
            }
            Write::Proposed { .. } | Write::Locked { .. } | Write::Done => return None,
        };
        Some(self)
    }

    fn has_flight(&self, has: Rules) -> bool {
        self.writes.iter().any(|write| match *write {
            Write::Admitted { store: 0, term } | Write::Stamped { store: 0, term, .. } => {
                term == self.term && has(Rule::FlightBeforeStamp)
            }
            Write::Proposed { store: 0, term, .. } => term == self.term,
            _ => false,
        })
    }

    fn read(mut self, has: Rules) -> Option<Self> {
        let mut order = [Step::Timestamp, Step::Flights, Step::Snapshot, Step::Journal];
        if !has(Rule::FlightsBeforeLease) {
            order.swap(1, 2);
        }
        if !has(Rule::LocksBeforeJournal) {
            order.swap(2, 3);
        }
        match order.get(self.reader.steps)? {
            Step::Timestamp => self.reader.upto = self.timestamp(),
            Step::Flights => (!self.has_flight(has)).then_some(())?,
            Step::Snapshot => {
                let rows = &self.log[..self.stores[0].applied];
                let is_locked = rows.contains(&Entry::Lock)
                    && !rows.iter().any(|it| matches!(it, Entry::Commit(_)));
                if (is_locked && has(Rule::LocksBlock))
                    || (self.leader() != 0 && has(Rule::OnlyLeadersAnswer))
                {
                    return None;
                }
                self.reader.in_snapshot = timestamps(rows);
            }
            Step::Journal => {
                let Store { journal, has_gap, .. } = self.stores[0];
                let journal = journal.or((!has(Rule::StartIsGap)).then_some(0));
                self.reader.in_journal = journal.filter(|_| !has_gap);
            }
        }
        self.reader.steps += 1;
        Some(self)
    }

    fn is_correct(&self) -> bool {
        let Reader { steps, upto, in_snapshot, in_journal } = self.reader;
        let missed = timestamps(&self.log) & ((2 << upto) - 1) & !in_journal.unwrap_or(in_snapshot);
        let stamps =
            self.log.iter().filter_map(|it| if let Entry::Raw(ts) = it { Some(ts) } else { None });
        stamps.is_sorted() && (steps < 4 || missed == 0)
    }
}

fn is_safe(has: Rules) -> bool {
    let (mut seen, mut open) = (HashSet::new(), Vec::new());
    for journal in [None, Some(0)] {
        for first in [Write::NewRaw, Write::NewTxn] {
            let (stores, writes) = (
                [
                    Store { journal, ..Store::default() },
                    Store { has_gap: true, ..Store::default() },
                ],
                [first, Write::NewRaw],
            );
            open.push(State {
                clock: 0,
                term: 1,
                log: Vec::new(),
                stores,
                writes,
                reader: Reader::default(),
            });
        }
    }
    while let Some(state) = open.pop() {
        if !state.is_correct() {
            return false;
        }
        let copy = || state.clone();
        let of_each = (0..2).flat_map(|i| [copy().apply(i, has), copy().write(i, has)]);
        let next = of_each.chain([copy().elect(), copy().install_snapshot(has), copy().read(has)]);
        open.extend(next.flatten().filter(|next| seen.insert(next.clone())));
    }
    true
}

#[test]
fn a_reader_misses_no_change_up_to_its_timestamp() {
    assert!(is_safe(&|_| true));
}

#[test]
fn every_rule_is_needed() {
    use Rule::*;
    for removed in [
        LocksBlock,
        OnlyLeadersAnswer,
        JournalBeforeEngine,
        LocksBeforeJournal,
        StartIsGap,
        SnapshotIsGap,
        FlightBeforeStamp,
        FlightsBeforeLease,
        StampNeedsSameTerm,
        StampsInOrder,
    ] {
        assert!(!is_safe(&|rule| rule != removed), "{removed:?}");
    }
}
