//! Executes read commands against a snapshot. Pure. The caller must check that the keys are within
//! the Region and that the snapshot is fresh enough.
//!
//! Each call scans a bounded number of rows and returns the remaining range as `rest`. A page can
//! be empty and still have a `rest` if every row scanned had expired.
use crate::engine::{Cf, KvSnapshot};
use crate::error::StorageError;
use crate::mvcc;
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_types::command::{RawChecksum, RawRow, SMALL_VALUE};
use troupe_types::key::{PREFIX_LEN, successor};
use troupe_types::raw_value::RawValue;
use troupe_types::txn::TxnValue;
use troupe_types::{Footprint, Key, KeyRange, ReadCommand, ReadReply, UnixMillis};

mod lengths;

pub use lengths::Lengths;

/// A scan stops after skipping this many expired rows, to bound its running time. Each KiB of a
/// value counts as another row.
pub const MAX_EXPIRED_ROWS_SKIPPED: u32 = 4096;

/// A checksum stops after scanning this many bytes, so that other reads are not starved.
pub const MAX_CHECKSUM_BYTES: usize = 8 << 20;

/// Maximum total size of the values in a point read's reply, regardless of the requested limit. No
/// single value is larger, since it must fit in a Raft entry.
pub const MAX_GET_BYTES: u64 = 128 << 20;

/// Longest trailer of a stored raw value: expiry and flags (see [`troupe_types::raw_value`]).
const MAX_TRAILER_BYTES: usize = 9;

/// Executes `command` against `snapshot`. Values that have expired by `now` are treated as absent.
pub fn read(
    snapshot: &dyn KvSnapshot,
    command: &ReadCommand,
    now: UnixMillis,
) -> Result<ReadReply, StorageError> {
    match command {
        ReadCommand::RawGet { keys, max_bytes } => {
            let get = |key: &Key| raw_get(snapshot, key, now);
            let bytes = |row: &Option<RawRow>| row.as_ref().map_or(0, |row| row.value.len());
            first_within(*max_bytes, keys, (get, bytes), ReadReply::Values)
        }
        ReadCommand::RawScan { range, limit, max_bytes, reverse, keys_only } => {
            let page = RawPage {
                now,
                max_rows: usize::try_from(*limit).unwrap_or(usize::MAX).max(1),
                max_bytes: *max_bytes,
                keys_only: *keys_only,
                rows: Vec::new(),
                bytes: 0,
                expired: 0,
            };
            let (page, rest) = walk(snapshot, range, *reverse, page)?;
            let too_long = first_too_long(&page.rows, *max_bytes);
            Ok(too_long.unwrap_or(ReadReply::Rows { rows: page.rows, rest }))
        }
        ReadCommand::RawChecksum { range, limit } => {
            let uncached = snapshot.uncached();
            let snapshot = uncached.as_deref().unwrap_or(snapshot);
            let (left, sum) = ((*limit).max(1), RawChecksum::default());
            let (page, rest) =
                walk(snapshot, range, false, ChecksumPage { now, left, seen: 0, sum })?;
            Ok(ReadReply::Checksum { sum: page.sum, rest })
        }
        ReadCommand::SystemScan { range } => {
            let (rows, rest) = walk(snapshot, range, false, SystemPage(Vec::new()))?;
            Ok(ReadReply::Rows { rows: rows.0, rest })
        }
        ReadCommand::TxnGet { keys, view, keys_only, max_bytes } => {
            if let Some(refusal) = mvcc::newer::refusal(snapshot, keys, view)? {
                return Ok(refusal);
            }
            let get = |key: &Key| mvcc::view::get(snapshot, key, view, *keys_only);
            let bytes = |value: &TxnValue| match value {
                TxnValue::Row(Some(row)) => row.value.len(),
                TxnValue::Row(None) | TxnValue::Locked(_) => 0,
            };
            first_within(*max_bytes, keys, (get, bytes), txn_values)
        }
        ReadCommand::TxnScan { range, view, limit, max_bytes, reverse, keys_only } => {
            let (limit, max_bytes) = (*limit, *max_bytes);
            let (reverse, keys_only) = (*reverse, *keys_only);
            let scan = mvcc::scan::Scan { range, view, limit, max_bytes, reverse, keys_only };
            mvcc::scan::scan(snapshot, &scan)
        }
        ReadCommand::TxnBufferGet { keys, start_ts } => {
            Ok(ReadReply::TxnValues(mvcc::view::buffer_get(snapshot, keys, *start_ts)?))
        }
        ReadCommand::ScanLocks { range, max_ts, limit } => {
            mvcc::locks::scan_locks(snapshot, range, *max_ts, *limit)
        }
        ReadCommand::MvccByKey { key, newest } => {
            Ok(ReadReply::Mvcc(mvcc::history::by_key(snapshot, key, *newest)?))
        }
        ReadCommand::History { key, newest, max_bytes } => {
            let history = mvcc::history::by_key(snapshot, key, *newest)?;
            let bytes = history.as_deref().map_or(0, Footprint::footprint);
            let has_room = bytes <= *max_bytes;
            Ok(if has_room { ReadReply::Mvcc(history) } else { ReadReply::TooLong(bytes) })
        }
        ReadCommand::MvccByStart { range, start_ts } => {
            Ok(ReadReply::Mvcc(mvcc::history::by_start(snapshot, range, *start_ts)?))
        }
        ReadCommand::ScanExpired { range, now, limit, max_rows } => {
            mvcc::expired::scan_expired(snapshot, range, *now, (*limit, *max_rows))
        }
        ReadCommand::Query(_) => unreachable!("the coprocessor executes queries"),
    }
}

/// Builds the reply to a transactional point read. It ends early if it has many locks.
#[must_use]
pub fn txn_values(values: Vec<TxnValue>) -> ReadReply {
    ReadReply::TxnValues(mvcc::locks::limit_blocking(values, |value| match value {
        TxnValue::Locked(lock) => lock.footprint(),
        TxnValue::Row(_) => 0,
    }))
}

/// Calls `get` for each key and builds a `reply` from the leading results that fit in `max_bytes`.
/// If not even the first value fits, replies with its length instead.
pub fn first_within<T>(
    max_bytes: u64,
    keys: &[Key],
    (get, bytes): (impl Fn(&Key) -> Result<T, StorageError>, impl Fn(&T) -> usize),
    reply: impl FnOnce(Vec<T>) -> ReadReply,
) -> Result<ReadReply, StorageError> {
    let (mut found, mut left) = (Vec::with_capacity(keys.len()), max_bytes.min(MAX_GET_BYTES));
    for key in keys {
        let next = get(key)?;
        let bytes = bytes(&next) as u64;
        let Some(less) = left.checked_sub(bytes) else {
            if found.is_empty() {
                return Ok(ReadReply::TooLong(bytes));
            }
            break;
        };
        left = less;
        found.push(next);
    }
    Ok(reply(found))
}

/// Returns a reply with only the required size if the first row is large and exceeds `max_bytes`.
/// A small first row is always returned, even if it exceeds the limit.
pub(crate) fn first_too_long<R: Footprint>(rows: &[R], max_bytes: u64) -> Option<ReadReply> {
    let bytes = rows.first()?.footprint();
    (bytes > max_bytes.max(SMALL_VALUE)).then_some(ReadReply::TooLong(bytes))
}

fn raw_get(
    snapshot: &dyn KvSnapshot,
    key: &Key,
    now: UnixMillis,
) -> Result<Option<RawRow>, StorageError> {
    let Some(stored) = snapshot.get(Cf::Default, key)? else {
        return Ok(None);
    };
    let found = RawValue::decode(&stored)?;
    let row = RawRow { key: key.clone(), value: found.value, expires_at: found.expires_at };
    Ok(row.expires_at.is_none_or(|at| at > now).then_some(row))
}

/// Accumulates the rows of a scan.
trait Page {
    /// Accepts a row. Returns [`ControlFlow::Break`] if the page is full, in which case the next
    /// page starts with this row.
    fn take(&mut self, key: &[u8], stored: &[u8]) -> Result<ControlFlow<()>, StorageError>;
}

/// Fills `page` and returns it along with the remainder of `range`.
fn walk<P: Page>(
    snapshot: &dyn KvSnapshot,
    range: &KeyRange,
    reverse: bool,
    mut page: P,
) -> Result<(P, Option<KeyRange>), StorageError> {
    let (mut rest, mut failure) = (None, None);
    snapshot.scan(Cf::Default, range, reverse, &mut |key, stored| {
        match page.take(key, stored) {
            Ok(ControlFlow::Continue(())) => return ControlFlow::Continue(()),
            Ok(ControlFlow::Break(())) if reverse => {
                rest = Some(KeyRange::new(range.start.clone(), successor(key)));
            }
            Ok(ControlFlow::Break(())) => {
                rest = Some(KeyRange::new(Bytes::copy_from_slice(key), range.end.clone()));
            }
            Err(error) => failure = Some(error),
        }
        ControlFlow::Break(())
    })?;
    match failure {
        Some(error) => Err(error),
        None => Ok((page, rest)),
    }
}

struct RawPage {
    now: UnixMillis,
    max_rows: usize,
    max_bytes: u64,
    keys_only: bool,
    rows: Vec<RawRow>,
    bytes: u64,
    expired: u32,
}

impl Page for RawPage {
    fn take(&mut self, key: &[u8], stored: &[u8]) -> Result<ControlFlow<()>, StorageError> {
        if self.rows.len() >= self.max_rows || self.expired >= MAX_EXPIRED_ROWS_SKIPPED {
            return Ok(ControlFlow::Break(()));
        }
        let (value, expires_at) = split(stored)?;
        if expires_at.is_some_and(|at| at <= self.now) {
            self.expired += 1 + (value.len() >> 10) as u32;
            return Ok(ControlFlow::Continue(()));
        }
        let value = if self.keys_only { &[] } else { value };
        let bytes = self.bytes + (key.len() + value.len()) as u64;
        if bytes > self.max_bytes && !self.rows.is_empty() {
            return Ok(ControlFlow::Break(()));
        }
        self.bytes = bytes;
        self.rows.push(RawRow {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            expires_at,
        });
        Ok(ControlFlow::Continue(()))
    }
}

struct ChecksumPage {
    now: UnixMillis,
    left: u32,
    /// Bytes scanned so far.
    seen: usize,
    sum: RawChecksum,
}

impl Page for ChecksumPage {
    fn take(&mut self, key: &[u8], stored: &[u8]) -> Result<ControlFlow<()>, StorageError> {
        if self.left == 0 || self.seen >= MAX_CHECKSUM_BYTES {
            return Ok(ControlFlow::Break(()));
        }
        self.left -= 1;
        self.seen += key.len() + stored.len();
        let (value, expires_at) = split(stored)?;
        if expires_at.is_none_or(|at| at > self.now) {
            self.sum.add(key.get(PREFIX_LEN..).unwrap_or_default(), value);
        }
        Ok(ControlFlow::Continue(()))
    }
}

struct SystemPage(Vec<RawRow>);

impl Page for SystemPage {
    fn take(&mut self, key: &[u8], stored: &[u8]) -> Result<ControlFlow<()>, StorageError> {
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(stored));
        self.0.push(RawRow { key, value, expires_at: None });
        Ok(ControlFlow::Continue(()))
    }
}

/// Splits a stored raw value into the user value and its expiry time, without copying the value.
fn split(stored: &[u8]) -> Result<(&[u8], Option<UnixMillis>), StorageError> {
    let tail = &stored[stored.len().saturating_sub(MAX_TRAILER_BYTES)..];
    let decoded = RawValue::decode(&Bytes::copy_from_slice(tail))?;
    let trailer = tail.len() - decoded.value.len();
    Ok((&stored[..stored.len() - trailer], decoded.expires_at))
}

#[cfg(test)]
mod tests;
