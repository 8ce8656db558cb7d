//! Reads the history of either key space from a snapshot. Pure. Each call does a bounded amount of work.
use crate::engine::{Cf, KvSnapshot};
use crate::mvcc::keys::{Ordered, rows_of, split, stored_key, versioned};
use crate::mvcc::reader::MAX_STEPS_BEFORE_SEEK;
use crate::mvcc::view::{LockEffect, lock_effect};
use crate::mvcc::{Lock, Reader, WriteRecord};
use crate::{StorageError, undo};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};
use troupe_types::changes::{
    Change, ChangeId, HistoryQuery, HistoryRead, HistoryReply, Listing, TxnChange,
};
use troupe_types::key::RAW_PREFIX;
use troupe_types::raw_value::RawValue;
use troupe_types::txn::{LockInfo, ReadView, WriteKind};
use troupe_types::{Footprint, Key, KeyRange, Timestamp, UnixMillis};

/// After reading this much, a scan ends before the next key.
const MAX_SCAN_BYTES: usize = 8 << 20;
/// The number of keys that a page of rows or differences examines.
const PAGE_KEYS: usize = 1024;
/// The size at which a list of locks ends.
const MAX_LOCK_BYTES: u64 = 32 << 10;

/// Executes `read`. If `known` is set, it is the complete answer to a [`HistoryQuery::List`], and only
/// locks remain to be checked.
pub fn read(
    snapshot: &dyn KvSnapshot,
    read: &HistoryRead,
    known: Option<Listing>,
) -> Result<HistoryReply, StorageError> {
    read_dated(snapshot, read, known, &|ts| UnixMillis(ts.physical_ms()))
}

/// Like [`read`], for timestamps that may be ahead of the time by which raw values expire. `date_of`
/// returns that time for a timestamp.
pub fn read_dated(
    snapshot: &dyn KvSnapshot,
    read: &HistoryRead,
    known: Option<Listing>,
    date_of: &dyn Fn(Timestamp) -> UnixMillis,
) -> Result<HistoryReply, StorageError> {
    let reply = match (&read.query, known) {
        (HistoryQuery::Fetch { ids, with_old }, _) => {
            return Ok(match fetch(snapshot, ids, *with_old, read.max_bytes, date_of)? {
                HistoryReply::TxnChanges(found) => {
                    let changes = found.into_iter().map(|it| it.change).collect();
                    HistoryReply::Changes { changes, rest: None }
                }
                other => other,
            });
        }
        (HistoryQuery::FetchWithTxns { ids, with_old }, _) => {
            return fetch(snapshot, ids, *with_old, read.max_bytes, date_of);
        }
        (HistoryQuery::List(_), Some(listing)) => HistoryReply::Listed { listing, rest: None },
        (HistoryQuery::List(window), None) => {
            list(snapshot, read, Listing::new(window.clone(), read.max_bytes))?
        }
        (HistoryQuery::Diff { from }, _) => {
            let keys =
                written_keys(snapshot, &read.range, ChangeId::after(*from).ts..=read.view.ts)?;
            compare(snapshot, read, Some(*from), keys, date_of)?
        }
        (HistoryQuery::RawRows, _) => {
            compare(snapshot, read, None, raw_keys(snapshot, read)?, date_of)?
        }
    };
    let mut covered = read.range.clone();
    if let HistoryReply::Listed { rest: Some(rest), .. }
    | HistoryReply::Changes { rest: Some(rest), .. } = &reply
    {
        covered.end = rest.start.clone();
    }
    let (locks, _) = blocking_locks(snapshot, &covered, &read.view)?;
    Ok(if locks.is_empty() { reply } else { HistoryReply::Locked(locks) })
}

/// Returns the first locks in `range` that may commit a change within `view`, and the part of the range
/// that may hold more.
pub fn blocking_locks(
    snapshot: &dyn KvSnapshot,
    range: &KeyRange,
    view: &ReadView,
) -> Result<(Vec<LockInfo>, Option<KeyRange>), StorageError> {
    let (mut locks, mut bytes, mut rest) = (Vec::new(), 0, None);
    Reader::new(snapshot).scan(Cf::Lock, &rows_of(range), false, &mut |row, stored| {
        let lock = Lock::decode(stored)?;
        if matches!(lock_effect(&lock, view), LockEffect::Free) || planted!(MarkIgnoresLocks) {
            return Ok(ControlFlow::Continue(()));
        }
        let info = lock.info(stored_key(row)?);
        if bytes >= MAX_LOCK_BYTES {
            rest = Some(KeyRange::new(info.key, range.end.clone()));
            return Ok(ControlFlow::Break(()));
        }
        bytes += info.footprint();
        locks.push(info);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((locks, rest))
}

fn is_change(row: &[u8], stored: &[u8]) -> Result<bool, StorageError> {
    Ok(undo::ts_of(row).is_some() || WriteRecord::decode_borrowed(stored)?.is_change())
}

/// Returns the change that a row of [`Cf::Write`] records, if any.
pub fn id_of(row: &[u8], stored: &[u8]) -> Result<Option<ChangeId>, StorageError> {
    if !is_change(row, stored)? {
        return Ok(None);
    }
    let (key, ts) = split(row)?;
    Ok(Some(ChangeId { ts, key: stored_key(key)? }))
}

/// Keys to examine, and the range after them.
type Candidates = (BTreeSet<Key>, Option<KeyRange>);

/// Returns the first keys in `range` that have a record during `times`, or once had.
fn written_keys(
    snapshot: &dyn KvSnapshot,
    range: &KeyRange,
    times: RangeInclusive<Timestamp>,
) -> Result<Candidates, StorageError> {
    let (mut rows, mut keys, mut rest) = (rows_of(range), BTreeSet::new(), None);
    let (mut current, mut bytes) = (Vec::new(), 0);
    loop {
        let (mut seek, mut steps) = (None, 0);
        Reader::new(snapshot).scan_records_of(&rows, &times, &mut |row, stored| {
            let (key, ts) = split(row)?;
            if key != current {
                if keys.len() >= PAGE_KEYS || bytes >= MAX_SCAN_BYTES {
                    rest = Some(KeyRange::new(stored_key(key)?, range.end.clone()));
                    return Ok(ControlFlow::Break(()));
                }
                key.clone_into(&mut current);
                steps = 0;
            }
            bytes += row.len() + stored.len();
            steps += 1;
            if times.contains(&ts) {
                keys.insert(stored_key(key)?);
            }
            if steps <= MAX_STEPS_BEFORE_SEEK {
                return Ok(ControlFlow::Continue(()));
            }
            let key = Ordered::from_encoded(key);
            seek =
                Some(if ts > *times.end() { key.at(*times.end()) } else { key.after_versions() });
            Ok(ControlFlow::Break(()))
        })?;
        let Some(start) = seek else { return Ok((keys, rest)) };
        rows.start = start;
    }
}

/// Lists the changes of the first keys. If one key has too many, the window ends earlier.
fn list(
    snapshot: &dyn KvSnapshot,
    read: &HistoryRead,
    mut listing: Listing,
) -> Result<HistoryReply, StorageError> {
    let (first, newest) = (listing.window().start.clone(), listing.window().end.newest_before());
    let (keys, mut rest) = written_keys(snapshot, &read.range, first.ts..=newest)?;
    let mut bytes = 0;
    for key in keys {
        if listing.bytes() > read.max_bytes / 2 || bytes >= MAX_SCAN_BYTES {
            rest = Some(KeyRange::new(key, read.range.end.clone()));
            break;
        }
        let rows = KeyRange::new(versioned(&key, newest), versioned(&key, first.resolved()));
        // Oldest first.
        Reader::new(snapshot).scan(Cf::Write, &rows, true, &mut |row, stored| {
            let id = ChangeId { ts: split(row)?.1, key: key.clone() };
            if bytes >= 2 * MAX_SCAN_BYTES && id > first {
                listing.shorten(&id);
            }
            if id >= listing.window().end {
                return Ok(ControlFlow::Break(()));
            }
            bytes += row.len() + stored.len();
            if is_change(row, stored)? {
                listing.add(id);
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(HistoryReply::Listed { listing, rest })
}

/// Returns the first raw keys that exist now, or that have changed since the read's timestamp.
fn raw_keys(snapshot: &dyn KvSnapshot, read: &HistoryRead) -> Result<Candidates, StorageError> {
    let (mut current, mut bytes, mut page) = (Vec::new(), 0, read.range.clone());
    snapshot.scan(Cf::Default, &read.range, false, &mut |key, stored| {
        if current.len() >= PAGE_KEYS || bytes > read.max_bytes {
            page.end = Bytes::copy_from_slice(key);
            return ControlFlow::Break(());
        }
        bytes += (key.len() + stored.len()) as u64;
        current.push(Bytes::copy_from_slice(key));
        ControlFlow::Continue(())
    })?;
    let (mut keys, rest) =
        written_keys(snapshot, &page, ChangeId::after(read.view.ts).ts..=Timestamp::MAX)?;
    page.end = rest.map_or(page.end, |rest| rest.start);
    keys.extend(current.into_iter().filter(|key| page.contains(key)));
    Ok((
        keys,
        (page.end != read.range.end).then(|| KeyRange::new(page.end, read.range.end.clone())),
    ))
}

/// Returns the keys whose values differ between `from` and the read's timestamp.
fn compare(
    snapshot: &dyn KvSnapshot,
    read: &HistoryRead,
    from: Option<Timestamp>,
    (keys, mut rest): Candidates,
    date_of: &dyn Fn(Timestamp) -> UnixMillis,
) -> Result<HistoryReply, StorageError> {
    let (mut changes, mut bytes, ts) = (Vec::new(), 0, read.view.ts);
    for key in keys {
        let live_at = |ts: Timestamp| {
            let value = value_at(snapshot, &key, ts, true);
            let is_raw = key.first() == Some(&RAW_PREFIX);
            let now = if is_raw { date_of(ts) } else { UnixMillis(ts.physical_ms()) };
            value.map(|it| it.filter(|it| !it.is_expired(now)))
        };
        let (new, old) = (live_at(ts)?, from.map_or(Ok(None), live_at)?);
        let change = Change { id: ChangeId { ts, key }, new, old };
        if bytes + change.footprint() > read.max_bytes {
            if bytes == 0 {
                return Ok(HistoryReply::TooLong(change.footprint()));
            }
            rest = Some(KeyRange::new(change.id.key, read.range.end.clone()));
            break;
        }
        bytes += change.footprint();
        changes.extend((change.new != change.old).then_some(change));
    }
    Ok(HistoryReply::Changes { changes, rest })
}

/// Returns the first changes of `ids` that fit. It also stops at one that this replica has not applied.
fn fetch(
    snapshot: &dyn KvSnapshot,
    ids: &[ChangeId],
    with_old: bool,
    max_bytes: u64,
    date_of: &dyn Fn(Timestamp) -> UnixMillis,
) -> Result<HistoryReply, StorageError> {
    let (mut changes, mut bytes) = (Vec::new(), 0);
    for id in ids {
        let Some(stored) = snapshot.get(Cf::Write, &versioned(&id.key, id.ts))? else { break };
        let (new, start_ts) = match id.key.first() {
            Some(&RAW_PREFIX) => (undo::value_at(snapshot, &id.key, id.ts)?, None),
            _ => {
                let record = WriteRecord::decode(&stored)?;
                (value_of(snapshot, &id.key, &record, true)?, Some(record.start_ts))
            }
        };
        let mut old = if with_old || new.is_none() {
            value_at(snapshot, &id.key, id.resolved(), with_old)?
        } else {
            None
        };
        if let Some(RawValue { expires_at: Some(end), .. }) = &mut old
            && id.key.first() == Some(&RAW_PREFIX)
        {
            // `Change::kind` compares this with the timestamp, to tell an expiry from a delete.
            end.0 = end.0.saturating_add(id.ts.physical_ms().saturating_sub(date_of(id.ts).get()));
        }
        let change = Change { id: id.clone(), new, old };
        bytes += change.footprint();
        match bytes > max_bytes {
            true if changes.is_empty() => return Ok(HistoryReply::TooLong(bytes)),
            true => break,
            false => changes.push(TxnChange { change, start_ts }),
        }
    }
    Ok(HistoryReply::TxnChanges(changes))
}

/// Returns the value of `key` at `ts`, even if it has expired.
fn value_at(
    snapshot: &dyn KvSnapshot,
    key: &Key,
    ts: Timestamp,
    with_bytes: bool,
) -> Result<Option<RawValue>, StorageError> {
    if key.first() == Some(&RAW_PREFIX) {
        let found = undo::value_at(snapshot, key, ts)?;
        return Ok(
            found.map(|it| if with_bytes { it } else { RawValue { value: Bytes::new(), ..it } })
        );
    }
    let newest = Reader::new(snapshot).newest_change(&Ordered::of(key), ts)?;
    newest.map_or(Ok(None), |version| value_of(snapshot, key, &version.record, with_bytes))
}

fn value_of(
    snapshot: &dyn KvSnapshot,
    key: &Key,
    record: &WriteRecord,
    with_bytes: bool,
) -> Result<Option<RawValue>, StorageError> {
    if record.kind != WriteKind::Put {
        return Ok(None);
    }
    let value = if with_bytes {
        Reader::new(snapshot).value(&Ordered::of(key), record)?
    } else {
        Bytes::new()
    };
    Ok(Some(RawValue { value, expires_at: record.expires_at }))
}
