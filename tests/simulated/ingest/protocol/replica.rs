//! One Store applies every short history of two keys, with flushes, crashes and snapshots at any step.
//!
//! The keys share a Region until a split, after which their logs advance independently. Each key has
//! both a raw value and transactional versions. A repeated ingestion is simply a second entry.
use super::explore;

/// The length of a history, apart from an initial split.
const ENTRIES: usize = 3;
const BOTH: &[usize] = &[0, 1];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    VersionChecked,
    ValuesFirst,
    IndexLast,
    ReplayIngestsAgain,
    OverlapFlushed,
    CheckFlushed,
}

#[derive(Clone, Copy, PartialEq)]
enum Op {
    /// Adds a version, and increments the raw value, so that its result depends on what it finds.
    Write,
    Ingest,
    /// Files for both keys, which a split has overtaken.
    StaleIngest,
    Drop,
    Check,
    SplitOrMerge,
}

/// An entry, and the keys of its Region.
type Entry = (Op, &'static [usize]);

/// A key's rows. The sets hold one bit for each entry.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rows {
    raw: u8,
    values: u8,
    records: u8,
}

impl Rows {
    fn with_values(self, at: usize) -> Self {
        Self { raw: 8 << at, values: self.values | 1 << at, ..self }
    }

    fn with_records(self, at: usize) -> Self {
        Self { records: self.records | 1 << at, ..self }
    }

    fn after(self, op: Op, at: usize) -> Self {
        match op {
            Op::Write => Self { raw: self.raw + 1, ..self.with_values(at).with_records(at) },
            Op::Ingest => self.with_values(at).with_records(at),
            Op::Drop => Self::default(),
            Op::StaleIngest | Op::Check | Op::SplitOrMerge => self,
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Engine {
    rows: [Rows; 2],
    /// For each key, the position in the history after its last applied entry.
    applied: [usize; 2],
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Store {
    now: Engine,
    durable: Engine,
    /// For each key, how many files of its next entry are ingested.
    files: [u8; 2],
    has_buffered_check: bool,
    /// The entries whose files were ever ingested. Used only by a Store that skips them in a replay.
    ingested: u8,
}

impl Store {
    fn flushed(self) -> Self {
        Self { durable: self.now, has_buffered_check: false, ..self }
    }

    fn crashed(self) -> Self {
        Self { now: self.durable, files: [0; 2], has_buffered_check: false, ..self }
    }
}

struct Model<'a> {
    history: &'a [Entry],
    without: Option<Rule>,
}

impl Model<'_> {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn expected(&self, key: usize, end: usize) -> Rows {
        let own = (0..end).filter(|at| self.history[*at].1.contains(&key));
        own.fold(Rows::default(), |rows, at| rows.after(self.history[at].0, at))
    }

    fn next_entry(&self, store: &Store, key: usize) -> Option<usize> {
        (store.now.applied[key]..self.history.len()).find(|at| self.history[*at].1.contains(&key))
    }

    fn next(&self, store: &Store) -> Result<Vec<Store>, &'static str> {
        for (key, rows) in store.now.rows.into_iter().enumerate() {
            if rows.records & !rows.values != 0 {
                return Err("a record lacks its value");
            }
            if self.next_entry(store, key).is_none()
                && rows != self.expected(key, self.history.len())
            {
                return Err("the replica differs");
            }
        }
        let mut next = vec![store.flushed(), store.crashed()];
        for (at, (_, keys)) in self.history.iter().enumerate() {
            if keys.iter().all(|key| self.next_entry(store, *key) == Some(at)) {
                next.push(self.apply(*store, at)?);
            }
            if keys.iter().all(|key| store.now.applied[*key] < at && store.files[*key] == 0) {
                next.extend([false, true].map(|is_ahead| self.install(*store, at, is_ahead)));
            }
        }
        Ok(next)
    }

    /// Installs a snapshot from before the entry `at`. Its sender may have ingested that entry's files.
    fn install(&self, mut store: Store, at: usize, is_ahead: bool) -> Store {
        let (op, keys) = self.history[at];
        for &key in keys {
            store.now.rows[key] =
                self.expected(key, at + usize::from(is_ahead && op == Op::Ingest));
            store.now.applied[key] = at;
        }
        store.flushed()
    }

    /// Takes the next step of applying the entry `at`.
    fn apply(&self, mut store: Store, at: usize) -> Result<Store, &'static str> {
        let (op, keys) = self.history[at];
        let ingests = op == Op::Ingest || op == Op::StaleIngest && !self.has(Rule::VersionChecked);
        if ingests && store.files[keys[0]] < 2 && store.ingested & 1 << at == 0 {
            return Ok(self.ingest_file(store, at));
        }
        for &key in keys {
            if op == Op::Check && store.now.rows[key] != self.expected(key, at) {
                return Err("a check sees later rows");
            }
            if !ingests {
                store.now.rows[key] = store.now.rows[key].after(op, at);
            }
            (store.now.applied[key], store.files[key]) = (at + 1, 0);
        }
        store.has_buffered_check |= op == Op::Check;
        store.ingested |= u8::from(ingests && !self.has(Rule::ReplayIngestsAgain)) << at;
        Ok(store)
    }

    fn ingest_file(&self, mut store: Store, at: usize) -> Store {
        let (op, keys) = self.history[at];
        if store.has_buffered_check && self.has(Rule::CheckFlushed) {
            store = store.flushed();
        }
        let has_values = (store.files[keys[0]] == 0) == self.has(Rule::ValuesFirst);
        let add =
            |rows: Rows| if has_values { rows.with_values(at) } else { rows.with_records(at) };
        for &key in if op == Op::Ingest { keys } else { BOTH } {
            let (before, durable) = (store.now.rows[key], store.durable.rows[key]);
            (store.now.rows[key], store.durable.rows[key]) = (add(before), add(durable));
            // A memtable hides the files below it. The model keeps only that effect of the flush, to
            // show that nothing relies on the earlier writes becoming durable.
            if before.raw != durable.raw && !self.has(Rule::OverlapFlushed) {
                store.now.rows[key].raw = before.raw;
            }
        }
        for &key in keys {
            store.files[key] += 1;
            if !self.has(Rule::IndexLast) {
                store.durable.applied[key] = at + 1;
            }
        }
        store
    }
}

/// Explores every history that starts with `history`.
fn check(history: &[Entry], without: Option<Rule>) -> Result<(), &'static str> {
    if history.strip_prefix(&[(Op::SplitOrMerge, BOTH)]).unwrap_or(history).len() == ENTRIES {
        if !history.iter().any(|(op, _)| *op == Op::Ingest) {
            return Ok(());
        }
        return explore(Store::default(), |store| Model { history, without }.next(store));
    }
    let is_split = history.iter().filter(|(op, _)| *op == Op::SplitOrMerge).count() % 2 == 1;
    let regions = if is_split { vec![&BOTH[..1], &BOTH[1..]] } else { vec![BOTH] };
    let mut entries = vec![(Op::SplitOrMerge, BOTH)];
    entries.extend(is_split.then_some((Op::StaleIngest, regions[0])));
    for keys in regions {
        entries.extend([Op::Write, Op::Ingest, Op::Drop, Op::Check].map(|op| (op, keys)));
    }
    entries.into_iter().try_for_each(|entry| check(&[history, &[entry]].concat(), without))
}

#[test]
fn every_schedule_ends_with_the_same_rows() {
    assert_eq!(check(&[], None), Ok(()));
}

#[test]
fn each_rule_is_needed() {
    use Rule::*;
    for rule in
        [VersionChecked, ValuesFirst, IndexLast, ReplayIngestsAgain, OverlapFlushed, CheckFlushed]
    {
        assert!(check(&[], Some(rule)).is_err(), "{rule:?}");
    }
}
