//! MVCC garbage collection: decides which versions can no longer be read. Pure.
//!
//! Everything is relative to a safe point `S`. Before `S` advances, all nodes reject reads and
//! writes below it, and all locks of earlier transactions are resolved. That leaves these queries:
//!
//! | query | rows needed |
//! |---|---|
//! | What was a key's value at a time ≥ S? | records above S, and the newest put or delete ≤ S |
//! | Was there a commit after a transaction began (≥ S)? | records above S |
//! | Was a transaction that began at s ≥ S rolled back? | the rollback or marked commit at s |
//! | What was the outcome of a transaction that began below S? | none: it has no locks to resolve |
//!
//! All other rows are garbage:
//!
//! ```text
//!   commit_ts    S ──┬── always kept ───────────────────────────────────────────────────── newest
//!   put or delete    │ newest at or below S: kept, unless it is a delete or a put expired by S,
//!                    │ which is removed along with everything it shadows
//!   put or delete    │ older: shadowed at every time ≥ S
//!   lock, rollback   │ below S: change no value, and guard only against rejected requests
//! oldest             ┴
//! ```
//! A row at exactly S is never garbage on its own: a transaction may start at S, and the row may
//! carry its rollback mark.
//!
//! There are two entry points:
//!
//! * [`WriteFilter`] sees only the records of a key that are in one compaction, newest first. That
//!   is enough to tell that a record is shadowed by a newer one at or below S. It drops only
//!   self-contained records. A delete must outlive the records it shadows, and a long value must be
//!   removed atomically with its record, so the filter reports such keys for cleanup instead.
//! * [`find`] sees a key's rows in a single snapshot and returns groups of changes to apply
//!   atomically. It scans a bounded number of records and reports where to resume.
//!
//! As a result, a readable record always has its value, in any snapshot and after any crash. The
//! hint on a lock or rollback record ([`crate::mvcc::record::LastChange`]) may point to a delete or
//! an expired put that has been removed. A reader following it finds no value, which is correct.
use crate::engine::{Cf, KvSnapshot, Modify};
use crate::error::StorageError;
use crate::mvcc::WriteRecord;
use crate::undo;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use troupe_types::key::{TXN_PREFIX, prefix_end};
use troupe_types::txn::WriteKind;
use troupe_types::{KeyRange, Timestamp};

pub(crate) mod forecast;
pub(crate) mod ledger;
mod waiting;
mod young;

pub use waiting::CleanupQueue;
pub use young::YoungRecords;

/// Length of a key's timestamp suffix.
const TS_BYTES: usize = size_of::<u64>();
/// Length of one group of an encoded key, including its marker byte.
const GROUP: usize = 9;

/// Splits a row key of the write column family into the encoded key and the commit timestamp.
/// Returns `None` if the row is not in the transactional key space.
pub(crate) fn split(row: &[u8]) -> Option<(&[u8], Timestamp)> {
    let (key, ts) = row.split_at_checked(row.len().checked_sub(TS_BYTES)?)?;
    let inverted = u64::from_be_bytes(ts.try_into().ok()?);
    let is_encoded = key.first() == Some(&TXN_PREFIX)
        && key.len() % GROUP == 0
        && key.as_chunks::<GROUP>().0.iter().rev().enumerate().all(|(i, group)| {
            let is_last = group[GROUP - 1] != u8::MAX;
            is_last == (i == 0)
        });
    is_encoded.then_some((key, Timestamp(!inverted)))
}

/// Moves a boundary that lies among the versions of a key to the start of that key.
pub(crate) fn without_version(bound: &[u8]) -> &[u8] {
    let last_group =
        bound.as_chunks::<GROUP>().0.iter().position(|group| group[GROUP - 1] != u8::MAX);
    match last_group {
        Some(last) if bound[0] == TXN_PREFIX => &bound[..(last + 1) * GROUP],
        Some(_) | None => bound,
    }
}

/// Returns the range of the records of both key spaces.
pub(crate) fn all_records() -> KeyRange {
    KeyRange::new(KeyRange::raw_space().start, KeyRange::txn_space().end)
}

/// Appends `ts` to the encoded `key`.
pub(crate) fn join(key: &[u8], ts: Timestamp) -> Bytes {
    [key, &(!ts.get()).to_be_bytes()].concat().into()
}

/// The role of a record in garbage collection at a given safe point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordRole {
    /// Above the safe point.
    Young,
    /// Lock or rollback.
    NoChange,
    /// A put that has not expired by the safe point.
    Value,
    /// A delete, or a put that has expired by the safe point.
    End,
}

pub(crate) fn part(
    record: &WriteRecord,
    commit_ts: Timestamp,
    safe_point: Timestamp,
) -> RecordRole {
    if commit_ts > safe_point {
        return RecordRole::Young;
    }
    match record.kind {
        WriteKind::Lock | WriteKind::Rollback => RecordRole::NoChange,
        WriteKind::Delete => RecordRole::End,
        WriteKind::Put => {
            let end = record.expires_at.map(|end| end.get());
            if end.is_some_and(|end| end <= safe_point.physical_ms()) {
                RecordRole::End
            } else {
                RecordRole::Value
            }
        }
    }
}

/// Returns whether the record's value is stored in the default column family.
pub(crate) fn has_long_value(record: &WriteRecord) -> bool {
    record.kind == WriteKind::Put && record.short_value.is_none()
}

/// The compaction filter's decision for a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Keep,
    Drop,
    /// Keep the row until [`find`] has scanned all versions of its key.
    Clean,
}

/// What has been seen of the current key so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seen {
    /// No put or delete at or below the safe point.
    Nothing,
    /// A put or delete at or below the safe point, which shadows all older records.
    Newest,
    /// An undecodable record. All older records of the key are kept.
    Unreadable,
}

/// Filters the write column family during a compaction. Rows must be passed in key order.
#[derive(Clone, Debug)]
pub struct WriteFilter {
    safe_point: Timestamp,
    key: Vec<u8>,
    seen: Seen,
    last_change: Timestamp,
    young: YoungRecords,
}

impl WriteFilter {
    /// Creates a filter for `safe_point`. A safe point of 0 keeps everything.
    #[must_use]
    pub fn new(safe_point: Timestamp) -> Self {
        Self {
            safe_point,
            key: Vec::new(),
            seen: Seen::Nothing,
            last_change: Timestamp::ZERO,
            young: YoungRecords::default(),
        }
    }

    /// Returns the records seen so far that lie above the safe point, or are values with a TTL.
    #[must_use]
    pub fn young(&self) -> &YoungRecords {
        &self.young
    }

    /// After [`Verdict::Clean`], returns when the key last changed at or below the safe point.
    pub(crate) fn last_change(&self) -> Timestamp {
        self.last_change
    }

    /// Returns the verdict for the next row. Never fails: unrecognised rows are kept.
    pub fn row(&mut self, row: &[u8], value: &[u8]) -> Verdict {
        if let Some(ts) = undo::ts_of(row) {
            if ts <= self.safe_point {
                return Verdict::Drop;
            }
            self.young.add(ts.physical_ms() - self.safe_point.physical_ms());
        }
        let Some((key, commit_ts)) = split(row) else { return Verdict::Keep };
        if commit_ts > self.safe_point {
            self.young.add(commit_ts.physical_ms() - self.safe_point.physical_ms());
            return Verdict::Keep;
        }
        if key != self.key {
            self.key.clear();
            self.key.extend_from_slice(key);
            self.seen = Seen::Nothing;
        }
        if self.seen == Seen::Unreadable {
            return Verdict::Keep;
        }
        let Ok(record) = WriteRecord::decode(value) else {
            self.seen = Seen::Unreadable;
            return Verdict::Keep;
        };
        self.decide(&record, commit_ts)
    }

    fn decide(&mut self, record: &WriteRecord, commit_ts: Timestamp) -> Verdict {
        let is_hidden = self.seen == Seen::Newest;
        let is_below = commit_ts < self.safe_point;
        if !is_hidden {
            self.last_change = commit_ts;
        }
        match part(record, commit_ts, self.safe_point) {
            RecordRole::Young => Verdict::Keep,
            RecordRole::NoChange if is_below => Verdict::Drop,
            RecordRole::NoChange => Verdict::Keep,
            RecordRole::Value | RecordRole::End if is_hidden && has_long_value(record) => {
                Verdict::Clean
            }
            RecordRole::Value | RecordRole::End if is_hidden => Verdict::Drop,
            RecordRole::Value => {
                if let Some(end) = record.expires_at {
                    self.young.add(end.get().saturating_sub(self.safe_point.physical_ms()));
                }
                self.seen = Seen::Newest;
                Verdict::Keep
            }
            RecordRole::End => {
                self.seen = Seen::Newest;
                if is_below { Verdict::Clean } else { Verdict::Keep }
            }
        }
    }
}

/// The garbage found by one call to [`find`].
#[derive(Debug, Default)]
pub struct Found {
    /// Groups of changes. Apply each group atomically and in order; any prefix of groups is safe.
    pub garbage: Vec<Vec<Modify>>,
    /// Number of records scanned.
    pub records: usize,
    /// Where to resume once the garbage is removed, or `None` at the end of the range.
    pub rest: Option<KeyRange>,
}

/// The state of a scan over records in key order, newest version first.
struct Search {
    safe_point: Timestamp,
    key: Vec<u8>,
    seen: Seen,
    /// The removal of the key's delete or expired put, deferred until all it shadows is removed.
    end: Option<Vec<Modify>>,
    found: Found,
}

impl Search {
    fn record(&mut self, key: &[u8], commit_ts: Timestamp, value: &[u8]) {
        self.found.records += 1;
        if key != self.key {
            self.leave_key();
            self.key = key.to_vec();
        }
        if commit_ts > self.safe_point || self.seen == Seen::Unreadable {
            return;
        }
        let Ok(record) = WriteRecord::decode(value) else {
            // This may be a value that only the deferred record shadows, so keep that record too.
            (self.seen, self.end) = (Seen::Unreadable, None);
            return;
        };
        let (is_hidden, is_below) = (self.seen == Seen::Newest, commit_ts < self.safe_point);
        let part = part(&record, commit_ts, self.safe_point);
        if matches!(part, RecordRole::Value | RecordRole::End) {
            self.seen = Seen::Newest;
        }
        match part {
            RecordRole::NoChange if is_below => {
                self.found.garbage.push(removal(key, commit_ts, &record))
            }
            RecordRole::Value | RecordRole::End if is_hidden => {
                self.found.garbage.push(removal(key, commit_ts, &record));
            }
            RecordRole::End if is_below => self.end = Some(removal(key, commit_ts, &record)),
            RecordRole::Young | RecordRole::NoChange | RecordRole::Value | RecordRole::End => {}
        }
    }

    fn raw_record(&mut self, row: &[u8], ts: Timestamp) {
        self.found.records += 1;
        if ts <= self.safe_point {
            self.found.garbage.push(vec![Modify::Delete(Cf::Write, Bytes::copy_from_slice(row))]);
        }
    }

    /// Finishes the current key after all its records have been seen.
    fn leave_key(&mut self) {
        self.found.garbage.extend(self.end.take());
        self.seen = Seen::Nothing;
    }

    /// Stops the scan before `row` and returns where to resume.
    fn stop_at(&mut self, row: &[u8], key: &[u8]) -> Bytes {
        if key != self.key {
            self.leave_key();
            return Bytes::copy_from_slice(row);
        }
        match self.seen {
            Seen::Unreadable => prefix_end(key),
            // Restart the key at the safe point, so that the shadowing record is seen again.
            Seen::Nothing | Seen::Newest => join(key, self.safe_point),
        }
    }
}

/// Returns the changes that remove a record and its long value, if any.
fn removal(key: &[u8], commit_ts: Timestamp, record: &WriteRecord) -> Vec<Modify> {
    let mut together = vec![Modify::Delete(Cf::Write, join(key, commit_ts))];
    if has_long_value(record) {
        together.push(Modify::Delete(Cf::Default, join(key, record.start_ts)));
    }
    together
}

/// Finds the garbage at `safe_point` among the first `max_records` (at least 3) records of `range`.
/// `range` uses engine keys, and must not start within a key's versions except at [`Found::rest`].
pub fn find(
    snapshot: &dyn KvSnapshot,
    range: &KeyRange,
    safe_point: Timestamp,
    max_records: usize,
) -> Result<Found, StorageError> {
    let (key, seen, found) = (Vec::new(), Seen::Nothing, Found::default());
    let mut search = Search { safe_point, key, seen, end: None, found };
    let mut stopped_at = None;
    snapshot.scan(Cf::Write, range, false, &mut |row, value| {
        let version = split(row).or_else(|| Some((row, undo::ts_of(row)?)));
        let Some((key, commit_ts)) = version else { return ControlFlow::Continue(()) };
        if search.found.records == max_records {
            stopped_at = Some(search.stop_at(row, key));
            return ControlFlow::Break(());
        }
        match undo::ts_of(row) {
            Some(ts) => search.raw_record(row, ts),
            None => search.record(key, commit_ts, value),
        }
        ControlFlow::Continue(())
    })?;
    match stopped_at {
        Some(start) => search.found.rest = Some(KeyRange::new(start, range.end.clone())),
        None => search.leave_key(),
    }
    Ok(search.found)
}

/// Returns the encoded key of a row that the filter flagged for [cleanup](Verdict::Clean).
#[must_use]
pub fn key_of_row(row: &[u8]) -> Option<&[u8]> {
    split(row).map(|(key, _)| key)
}

/// A row's column family, key and value.
pub type Row = (Cf, Bytes, Bytes);

/// Returns the rows of `range` (in engine keys) that are visible to reads and writes at or above
/// `safe_point`. Replicas collect garbage independently, but those with the same history agree on
/// these rows as long as none has collected beyond `safe_point`.
pub fn visible_rows(
    snapshot: &dyn KvSnapshot,
    range: &KeyRange,
    safe_point: Timestamp,
) -> Result<Vec<Row>, StorageError> {
    let mut hidden = BTreeSet::new();
    let found = find(snapshot, &Cf::Write.rows(range), safe_point, usize::MAX)?;
    for change in found.garbage.into_iter().flatten() {
        if let Modify::Delete(cf, key) = change {
            hidden.insert((cf, key));
        }
    }
    let mut rows = Vec::new();
    for cf in Cf::DATA {
        snapshot.scan(cf, &cf.rows(range), false, &mut |key, value| {
            let key = Bytes::copy_from_slice(key);
            if !hidden.contains(&(cf, key.clone())) {
                rows.push((cf, key, Bytes::copy_from_slice(value)));
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(rows)
}

#[cfg(test)]
mod tests;
