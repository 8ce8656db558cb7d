//! Paginated scans. One pass over the commit records fills a page. A second pass over the locks in
//! the same range truncates the page at the first blocking lock.
use super::dead::Skipper;
use super::keys::{Ordered, rows_of, stored_key};
use super::reader::{Reader, Version};
use super::record::Lock;
use super::values::Values;
use super::view::{LockEffect, is_expired, lock_effect, locked_row};
use super::walk::{Route, Sink, rest, walk};
use crate::engine::{Cf, KvSnapshot, without};
use crate::error::StorageError;
use crate::read::first_too_long;
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_types::txn::{LockInfo, ReadIsolation, ReadView, TxnRow, WriteKind};
use troupe_types::{Key, KeyRange, ReadReply, Timestamp, UnixMillis};

/// Bounds the work per page. A page ends after skipping this many deleted or expired keys, records
/// or non-blocking locks.
pub const MAX_SKIPPED: u64 = 4096;

/// The parameters for one page of a scan.
pub struct Scan<'a> {
    /// A range of stored keys.
    pub range: &'a KeyRange,
    pub view: &'a ReadView,
    /// Maximum number of rows.
    pub limit: u32,
    /// Maximum size of keys and values. For the first row, see [`troupe_types::ReadCommand::TxnScan`].
    pub max_bytes: u64,
    pub reverse: bool,
    pub keys_only: bool,
}

/// Reads one page of rows.
pub fn scan(snapshot: &dyn KvSnapshot, scan: &Scan<'_>) -> Result<ReadReply, StorageError> {
    let reader = Reader::new(snapshot);
    let max_rows = usize::try_from(scan.limit).unwrap_or(usize::MAX).max(1);
    // A jump over deleted keys could hide a newer commit.
    let may_jump = !scan.reverse && scan.view.isolation != ReadIsolation::Current;
    let mut filling = PageBuilder {
        values: Values::new(snapshot, scan.range.clone()),
        scan,
        clock: scan.view.expiry_clock(),
        max_rows,
        rows: Vec::new(),
        bytes: 0,
        skipped: 0,
        skipper: Skipper::new(snapshot.dead_spans().filter(|_| may_jump), scan.view.ts),
        newer: None,
    };
    let route = Route {
        range: scan.range,
        newest: scan.view.needs_commits_until(),
        reverse: scan.reverse,
        max_rows: MAX_SKIPPED.saturating_add(max_rows as u64),
    };
    let left = walk(reader, &route, &mut filling)?;
    if let Some((commit_ts, key)) = filling.newer {
        return Ok(ReadReply::Newer { key, commit_ts });
    }
    let jumped = filling.skipper.finish(reader, left.as_ref())?;
    let lockable = without(&rows_of(&covered(scan.range, scan.reverse, left.as_ref())), &jumped);
    let mut page = Page { rows: filling.rows, rest: left, lock: None };
    match scan.view.isolation {
        ReadIsolation::Snapshot | ReadIsolation::Current => {
            check_locks(reader, scan, &lockable, &mut page)?
        }
        ReadIsolation::ReadCommitted => page.lock = passed_lock(reader, scan, &lockable)?,
    }
    let fitting = fitting(&page.rows, scan.max_bytes).min(max_rows);
    if let Some(first_out) = page.rows.get(fitting) {
        page.rest = Some(rest(scan.range, scan.reverse, &first_out.key));
        page.lock = None;
        page.rows.truncate(fitting);
    }
    let too_long = first_too_long(&page.rows, scan.max_bytes);
    let Page { rows, rest, lock } = page;
    Ok(too_long.unwrap_or(ReadReply::TxnRows { rows, rest, lock }))
}

/// Returns how many leading `rows` fit, at least one. Rows added from locks can overfill a page.
fn fitting(rows: &[TxnRow], max_bytes: u64) -> usize {
    let mut bytes = 0;
    let has_room = |row: &&TxnRow| {
        bytes += (row.key.len() + row.value.len()) as u64;
        bytes <= max_bytes
    };
    rows.iter().take_while(has_room).count().max(1)
}

struct Page {
    rows: Vec<TxnRow>,
    rest: Option<KeyRange>,
    lock: Option<Box<LockInfo>>,
}

struct PageBuilder<'a> {
    values: Values<'a>,
    scan: &'a Scan<'a>,
    clock: UnixMillis,
    max_rows: usize,
    rows: Vec<TxnRow>,
    bytes: u64,
    skipped: u64,
    skipper: Skipper<'a>,
    /// The latest commit above the scan's timestamp, and its key.
    newer: Option<(Timestamp, Key)>,
}

impl Sink for PageBuilder<'_> {
    fn begin(&mut self, row: &Bytes) -> Option<Bytes> {
        self.skipper.begin(row)
    }

    fn enter(&mut self, key: &[u8], newest: Timestamp) -> Option<Bytes> {
        self.skipper.enter(key, newest)
    }

    fn take(
        &mut self,
        key: &[u8],
        newest: Version<&[u8]>,
    ) -> Result<ControlFlow<()>, StorageError> {
        if self.rows.len() >= self.max_rows || self.skipped >= MAX_SKIPPED {
            return Ok(ControlFlow::Break(()));
        }
        let Version { commit_ts, record } = newest;
        if commit_ts > self.scan.view.ts {
            self.newer = self.newer.take().max(Some((commit_ts, stored_key(key)?)));
        }
        match record.kind == WriteKind::Put {
            true => self.skipper.live(),
            false => self.skipper.deleted(key, commit_ts),
        }
        if record.kind != WriteKind::Put || is_expired(record.expires_at, self.clock) {
            self.skipped += 1;
            return Ok(ControlFlow::Continue(()));
        }
        let value = if self.scan.keys_only { &[] } else { self.values.of(key, &record)? };
        let stored = stored_key(key)?;
        let bytes = self.bytes + (stored.len() + value.len()) as u64;
        if bytes > self.scan.max_bytes && !self.rows.is_empty() {
            return Ok(ControlFlow::Break(()));
        }
        self.bytes = bytes;
        let value = Bytes::copy_from_slice(value);
        self.rows.push(TxnRow { key: stored, value, commit_ts, expires_at: record.expires_at });
        Ok(ControlFlow::Continue(()))
    }
}

/// Truncates the page at the first blocking lock and merges in locks known to be committed.
fn check_locks(
    reader: Reader<'_>,
    scan: &Scan<'_>,
    lockable: &[KeyRange],
    page: &mut Page,
) -> Result<(), StorageError> {
    let (mut passed, mut added) = (0, 0);
    let mut end: Option<(Key, Option<Lock>)> = None;
    visit_locks(reader, lockable, scan.reverse, |row, lock| {
        let lock_effect = lock_effect(&lock, scan.view);
        passed += 1;
        if lock_effect == LockEffect::Free && passed <= MAX_SKIPPED {
            return Ok(ControlFlow::Continue(()));
        }
        let key = stored_key(row)?;
        match lock_effect {
            _ if passed > MAX_SKIPPED || added > scan.max_bytes => end = Some((key, None)),
            LockEffect::Blocked => end = Some((key, Some(lock))),
            LockEffect::Committed => {
                let ordered = Ordered::from_encoded(row);
                let row = locked_row(reader, (&key, &ordered), &lock, scan.keys_only)?;
                added += row.as_ref().map_or(0, |row| row.value.len() as u64);
                merge_row(scan, &mut page.rows, &key, row);
                return Ok(ControlFlow::Continue(()));
            }
            LockEffect::Free => {}
        }
        Ok(ControlFlow::Break(()))
    })?;
    if let Some((key, lock)) = end {
        let cut = page.rows.partition_point(|row| is_before(scan, &row.key, &key));
        page.rows.truncate(cut);
        page.rest = Some(rest(scan.range, scan.reverse, &key));
        page.lock = lock.map(|lock| Box::new(lock.info(key)));
    }
    Ok(())
}

/// Returns the first lock in the page's range that would block a snapshot read. After
/// [`MAX_SKIPPED`] non-blocking locks, the next one is treated as blocking.
fn passed_lock(
    reader: Reader<'_>,
    scan: &Scan<'_>,
    lockable: &[KeyRange],
) -> Result<Option<Box<LockInfo>>, StorageError> {
    let view = ReadView { isolation: ReadIsolation::Snapshot, ..scan.view.clone() };
    let (mut passed, mut found) = (0, None);
    visit_locks(reader, lockable, scan.reverse, |row, lock| {
        passed += 1;
        if lock_effect(&lock, &view) == LockEffect::Free && passed <= MAX_SKIPPED {
            return Ok(ControlFlow::Continue(()));
        }
        found = Some(Box::new(lock.info(stored_key(row)?)));
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// Calls `visit` with each lock in `parts` and its encoded key. A reverse scan has at most one part.
fn visit_locks(
    reader: Reader<'_>,
    parts: &[KeyRange],
    reverse: bool,
    mut visit: impl FnMut(&[u8], Lock) -> Result<ControlFlow<()>, StorageError>,
) -> Result<(), StorageError> {
    let mut flow = ControlFlow::Continue(());
    for rows in parts {
        reader.scan(Cf::Lock, rows, reverse, &mut |row, stored| {
            flow = visit(row, Lock::decode(stored)?)?;
            Ok(flow)
        })?;
        if flow.is_break() {
            break;
        }
    }
    Ok(())
}

/// Returns the part of `range` that a page covers, given that `left` remains.
pub(super) fn covered(range: &KeyRange, reverse: bool, left: Option<&KeyRange>) -> KeyRange {
    match left {
        None => range.clone(),
        Some(left) if reverse => KeyRange::new(left.end.clone(), range.end.clone()),
        Some(left) => KeyRange::new(range.start.clone(), left.start.clone()),
    }
}

fn is_before(scan: &Scan<'_>, a: &Key, b: &Key) -> bool {
    if scan.reverse { a > b } else { a < b }
}

/// Inserts, replaces or removes the row for `key`.
fn merge_row(scan: &Scan<'_>, rows: &mut Vec<TxnRow>, key: &Key, row: Option<TxnRow>) {
    let at = rows.partition_point(|row| is_before(scan, &row.key, key));
    if rows.get(at).is_some_and(|row| row.key == *key) {
        rows.remove(at);
    }
    let clock = scan.view.expiry_clock();
    if let Some(row) = row.filter(|row| !is_expired(row.expires_at, clock)) {
        rows.insert(at, row);
    }
}
