//! Linearizability of operations on single keys.
//!
//! Follows Wing and Gong, "Testing and Verifying Concurrent Objects" (1993), with Lowe's
//! memoisation of visited configurations ("Testing for linearizability", 2017). Keys are checked
//! independently, because linearizability is local (Herlihy and Wing).
//!
//! An operation with an unknown outcome may take effect at any time after its invocation, or
//! never. Three rules prune the search, mostly by relying on values being unique:
//! * An unknown write whose value was never observed is omitted, since it can always be ordered
//!   last. If its value was observed, it took effect before the observer returned.
//! * An overwritten value never comes back, so it cannot be overwritten until all operations that
//!   observed it have been linearized (`search.rs`).
//! * Unobserved values are interchangeable, as are unknown deletes. Only the earliest eligible
//!   delete is tried.
//!
//! In the test profile, 10,000 operations by 8 clients on one key take 6 ms, or 9 to 21 ms with
//! 2 % unknown outcomes and a stale read.
mod search;

use crate::workload::{Op, Outcome, Record, Value};
use search::Search;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of search steps per key.
const LIMIT: u64 = 20_000_000;

/// Represents any value that was never observed.
const UNSEEN: Value = Value::MAX;

/// Result of checking one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Linearizable,
    /// No valid order exists. Lists the operations around the first that cannot be linearized.
    Violation(String),
    /// The search hit its step limit. Never counted as passing.
    Undecided,
}

/// Checks every key and returns the first that is not proven linearizable.
///
/// # Panics
/// Panics if the same value is written to a key twice.
#[must_use]
pub fn check(records: &[Record]) -> Option<(u32, Verdict)> {
    let mut keys: BTreeMap<u32, Vec<Record>> = BTreeMap::new();
    for record in records {
        keys.entry(record.key).or_default().push(*record);
    }
    let verdicts = keys.into_iter().map(|(key, records)| (key, check_key(&records)));
    verdicts.into_iter().find(|(_, verdict)| *verdict != Verdict::Linearizable)
}

/// Checks the operations of one key.
///
/// # Panics
/// Panics if the same value is written twice.
#[must_use]
pub fn check_key(records: &[Record]) -> Verdict {
    check_key_within(records, LIMIT)
}

fn check_key_within(records: &[Record], limit: u64) -> Verdict {
    assert_unique(records);
    Search::new(relevant(records)).run(limit)
}

fn assert_unique(records: &[Record]) {
    let mut written = BTreeSet::from([UNSEEN]);
    let perhaps_wrote = |record: &&Record| match record.outcome {
        Outcome::Failed | Outcome::Swapped { succeeded: false, .. } => false,
        Outcome::Read(_) | Outcome::Done | Outcome::Swapped { .. } | Outcome::Unknown => true,
    };
    for value in records.iter().filter(perhaps_wrote).filter_map(Record::written_value) {
        assert!(written.insert(value), "two operations write the value {value}");
    }
}

/// An operation that constrains the search.
#[derive(Clone, Copy, Debug)]
struct Step {
    record: Record,
    /// The latest time at which the operation can take effect.
    end: u64,
    /// The value written, if this is a write.
    writes: Value,
}

impl Step {
    /// Returns the value that the operation observed.
    fn saw(&self) -> Option<Value> {
        match (self.record.op, self.record.outcome) {
            (_, Outcome::Read(value) | Outcome::Swapped { previous: value, .. }) => value,
            (Op::Cas { expect, .. }, Outcome::Unknown) => expect,
            (_, Outcome::Done | Outcome::Failed | Outcome::Unknown) => None,
        }
    }

    /// Returns whether the operation may be left out of the order.
    fn is_optional(&self) -> bool {
        self.record.outcome == Outcome::Unknown && self.record.op == Op::Delete
    }
}

/// Filters out failed operations, unanswered reads, and unknown writes that were never observed.
fn relevant(records: &[Record]) -> Vec<Step> {
    let seen = seen(records);
    let step = |record: &Record| {
        let by = record.written_value().and_then(|value| seen.get(&value)).copied();
        let end = match (record.op, record.outcome) {
            (_, Outcome::Failed) | (Op::Get, Outcome::Unknown) => return None,
            (Op::Put(_) | Op::Cas { .. }, Outcome::Unknown) => by?,
            (Op::Delete, Outcome::Unknown)
            | (_, Outcome::Read(_) | Outcome::Done | Outcome::Swapped { .. }) => {
                record.latest_effect()
            }
        };
        let writes = record.written_value().filter(|value| seen.contains_key(value));
        Some(Step { record: *record, end, writes: writes.unwrap_or(UNSEEN) })
    };
    records.iter().filter_map(step).collect()
}

/// Maps each observed value to the time by which it must have been written.
fn seen(records: &[Record]) -> BTreeMap<Value, u64> {
    let mut seen = BTreeMap::new();
    let mut expected = BTreeMap::new();
    for record in records {
        match (record.op, record.outcome) {
            (_, Outcome::Read(Some(value)) | Outcome::Swapped { previous: Some(value), .. }) => {
                lower(&mut seen, value, record.returned.unwrap_or(u64::MAX));
            }
            (Op::Cas { expect: Some(value), new }, Outcome::Unknown) => {
                expected.insert(new, value);
            }
            (Op::Get | Op::Put(_) | Op::Delete | Op::Cas { .. }, _) => {}
        }
    }
    // If a swap's new value was observed, the swap implicitly observed its expected value.
    let mut news: Vec<(Value, u64)> = seen.iter().map(|(value, by)| (*value, *by)).collect();
    while let Some((new, by)) = news.pop() {
        if let Some(value) = expected.get(&new)
            && lower(&mut seen, *value, by)
        {
            news.push((*value, by));
        }
    }
    seen
}

/// Lowers the time bound for `value` to `by`. Returns whether the bound changed.
fn lower(seen: &mut BTreeMap<Value, u64>, value: Value, by: u64) -> bool {
    let is_news = seen.get(&value).is_none_or(|known| by < *known);
    if is_news {
        seen.insert(value, by);
    }
    is_news
}

#[cfg(test)]
mod tests;
