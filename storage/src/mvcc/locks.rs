//! Scans a range for locks.
use super::keys::{rows_of, stored_key};
use super::reader::Reader;
use super::record::Lock;
use super::scan::MAX_SKIPPED;
use super::walk::rest;
use crate::engine::{Cf, KvSnapshot};
use crate::error::StorageError;
use std::ops::ControlFlow;
use troupe_types::command::SMALL_READ;
use troupe_types::{Footprint, KeyRange, ReadReply, Timestamp};

/// Returns up to `limit` stored locks held by transactions that started at or before `max_ts`.
/// Stops early once they take up [`SMALL_READ`] bytes. The shared locks on the last key may exceed both limits.
pub fn scan_locks(
    snapshot: &dyn KvSnapshot,
    range: &KeyRange,
    max_ts: Timestamp,
    limit: u32,
) -> Result<ReadReply, StorageError> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX).max(1);
    let (mut locks, mut left, mut passed, mut bytes) = (Vec::new(), None, 0, 0);
    let mut rows = if range.is_empty() { KeyRange::new("z", "a") } else { rows_of(range) };
    // The engine would step over the removed lock of each deleted key.
    if let Some(dead) = snapshot.dead_spans().and_then(|it| it.around(&rows.start, Timestamp::MAX))
    {
        rows.start = dead.end;
    }
    Reader::new(snapshot).scan(Cf::Lock, &rows, false, &mut |row, stored| {
        if locks.len() >= limit || passed >= MAX_SKIPPED || bytes >= SMALL_READ {
            left = Some(rest(range, false, &stored_key(row)?));
            return Ok(ControlFlow::Break(()));
        }
        for lock in Lock::decode_all(stored)? {
            if lock.start_ts <= max_ts {
                let info = lock.info(stored_key(row)?);
                bytes += info.footprint();
                locks.push(info);
            } else {
                passed += 1;
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(ReadReply::Locks { locks, rest: left })
}

/// Size at which a reply stops listing the locks that block a request. Each lock repeats its
/// primary key, so the full list can be far larger than the request.
const MAX_BLOCKING_BYTES: u64 = 32 << 10;

/// Truncates `items` after the lock that reaches [`MAX_BLOCKING_BYTES`]. The client finds the
/// remaining locks when it retries.
pub(crate) fn limit_blocking<T>(mut items: Vec<T>, lock_bytes: impl Fn(&T) -> u64) -> Vec<T> {
    let mut bytes = 0;
    let last = items.iter().position(|item| {
        bytes += lock_bytes(item);
        bytes >= MAX_BLOCKING_BYTES
    });
    if let Some(last) = last {
        items.truncate(last + 1);
        items.shrink_to_fit();
    }
    items
}
