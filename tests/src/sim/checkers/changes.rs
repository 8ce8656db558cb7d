//! The true history of all keys, taken from the writes to the Stores' engines, and what a watcher must have seen.
//!
//! It shares no code with the readers of changes, and garbage collection does not affect it.
use bytes::Bytes;
use std::collections::BTreeMap;
use troupe_storage::engine::{Cf, Modify, WriteBatch};
use troupe_storage::mvcc::WriteRecord;
use troupe_storage::mvcc::keys::{split, stored_key, versioned};
use troupe_types::changes::{Change, ChangeId};
use troupe_types::key::RAW_PREFIX;
use troupe_types::raw_value::RawValue;
use troupe_types::txn::WriteKind;
use troupe_types::{Key, KeyRange, Timestamp, UnixMillis};

/// Every committed change. A Store applies only committed entries, so all of them agree.
#[derive(Default)]
pub struct TrueHistory {
    values: BTreeMap<Key, BTreeMap<Timestamp, Option<RawValue>>>,
    long_values: BTreeMap<Bytes, Bytes>,
}

/// What one watcher has seen, over all of its connections.
#[derive(Debug, Default)]
pub struct Seen {
    pub range: KeyRange,
    pub with_old: bool,
    /// It began after this timestamp.
    pub start: Timestamp,
    /// The initial rows, if it asked for them.
    pub rows: Option<Vec<Change>>,
    pub changes: Vec<Change>,
    /// It was told that it has had every change before this position.
    pub end: ChangeId,
}

impl TrueHistory {
    /// Records the changes in a write to an engine.
    pub fn note(&mut self, batch: &WriteBatch) {
        for (i, change) in batch.changes.iter().enumerate() {
            match change {
                Modify::Put(Cf::Default, row, value) => {
                    drop(self.long_values.insert(row.clone(), value.clone()))
                }
                Modify::Put(Cf::Write, row, stored) => {
                    let (key, ts) =
                        split(row).map(|(key, ts)| (stored_key(key).unwrap(), ts)).unwrap();
                    let value = if key[0] == RAW_PREFIX {
                        raw_value(&key, &batch.changes[..i])
                    } else {
                        self.txn_value(&key, stored)
                    };
                    self.values.entry(key).or_default().extend(value.map(|value| (ts, value)));
                }
                _ => {}
            }
        }
    }

    fn txn_value(&self, key: &Key, stored: &[u8]) -> Option<Option<RawValue>> {
        let WriteRecord { kind, start_ts, short_value, expires_at, .. } =
            WriteRecord::decode(stored).unwrap();
        let long_value = || self.long_values[&versioned(key, start_ts)].clone();
        match kind {
            WriteKind::Put => {
                Some(Some(RawValue { value: short_value.unwrap_or_else(long_value), expires_at }))
            }
            WriteKind::Delete => Some(None),
            WriteKind::Lock | WriteKind::Rollback => None,
        }
    }

    /// Returns the values in `range` as of `ts`.
    #[must_use]
    pub fn rows_at(&self, range: &KeyRange, ts: Timestamp) -> Vec<(&[u8], &Bytes)> {
        let keys = self.values.range(range.start.clone()..range.end.clone());
        keys.filter_map(|(key, versions)| {
            Some((&key[..], &live(versions.range(..=ts).next_back()?.1.as_ref(), ts)?.value))
        })
        .collect()
    }

    /// Returns the commit timestamps and values of all puts in `range`.
    pub fn puts(&self, range: &KeyRange) -> impl Iterator<Item = (Timestamp, &Bytes)> {
        let versions =
            self.values.range(range.start.clone()..range.end.clone()).flat_map(|it| it.1);
        versions.filter_map(|(ts, value)| Some((*ts, &value.as_ref()?.value)))
    }

    /// Describes the first difference between what a watcher saw and the history.
    pub fn check(&self, seen: &Seen) -> Result<(), String> {
        let (mut rows, mut changes) = (Vec::new(), Vec::new());
        for (key, versions) in self.values.range(seen.range.start.clone()..seen.range.end.clone()) {
            let mut old = versions.range(..=seen.start).next_back().and_then(|it| it.1.as_ref());
            rows.extend(live(old, seen.start).map(|value| (key, value)));
            for (&ts, new) in versions.range(seen.start.next()..) {
                changes.extend(event(seen, (ts, key), new.as_ref(), old));
                old = new.as_ref();
            }
        }
        changes.retain(|(id, ..)| *id < (seen.end.ts, &seen.end.key));
        changes.sort_by_key(|(id, ..)| *id);
        if let Some(got) = &seen.rows {
            compare(
                "row",
                &rows,
                &Vec::from_iter(got.iter().map(|it| (&it.id.key, it.new.as_ref().unwrap()))),
            )?;
        }
        let got = seen
            .changes
            .iter()
            .filter_map(|it| event(seen, (it.id.ts, &it.id.key), it.new.as_ref(), it.old.as_ref()));
        compare("change", &changes, &Vec::from_iter(got))
    }
}

fn raw_value(key: &Key, earlier: &[Modify]) -> Option<Option<RawValue>> {
    earlier.iter().rev().find_map(|change| match change {
        Modify::Put(Cf::Default, of, stored) if of == key => {
            Some(Some(RawValue::decode(stored).unwrap()))
        }
        Modify::Delete(Cf::Default, of) if of == key => Some(None),
        Modify::DeleteRange(Cf::Default, range) if range.contains(key) => Some(None),
        _ => None,
    })
}

fn live(value: Option<&RawValue>, ts: Timestamp) -> Option<&RawValue> {
    value.filter(|it| !it.is_expired(UnixMillis(ts.physical_ms())))
}

type Event<'a> = ((Timestamp, &'a Key), Option<&'a RawValue>, Option<&'a RawValue>);

/// Leaves out expiries, which garbage collection may preempt.
fn event<'a>(
    seen: &Seen,
    id: (Timestamp, &'a Key),
    new: Option<&'a RawValue>,
    old: Option<&'a RawValue>,
) -> Option<Event<'a>> {
    let old = live(old, id.0);
    new.or(old).map(|_| (id, new, old.filter(|_| seen.with_old)))
}

/// Describes the first difference between two lists.
pub fn compare<T: PartialEq + std::fmt::Debug>(
    what: &str,
    expected: &[T],
    got: &[T],
) -> Result<(), String> {
    let Some(i) = (0..expected.len().max(got.len())).find(|i| expected.get(*i) != got.get(*i))
    else {
        return Ok(());
    };
    let [expected, got] = [expected, got].map(|all| format!("{:?}", all.get(i)));
    Err(format!("{what} {i} should be {expected:.300}, but is {got:.300}"))
}
