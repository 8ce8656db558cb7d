//! Reads a key's full MVCC history, for inspection and debugging.
use super::keys::{Ordered, rows_of, split, stored_key};
use super::reader::{Reader, Version};
use super::record::{Lock, WriteRecord};
use crate::engine::{Cf, KvSnapshot};
use crate::error::StorageError;
use std::ops::ControlFlow;
use troupe_types::txn::{MvccHistory, MvccVersion, WriteKind};
use troupe_types::{Footprint, Key, KeyRange, Timestamp};

/// A history is truncated once it reaches this size.
const HISTORY_BYTES: u64 = 8 << 20;

/// Returns the lock on `key` and its versions from `newest` down, subject to a size limit. Returns
/// `None` if there is neither a lock nor a version.
pub fn by_key(
    snapshot: &dyn KvSnapshot,
    key: &Key,
    newest: Timestamp,
) -> Result<Option<Box<MvccHistory>>, StorageError> {
    let reader = Reader::new(snapshot);
    let ordered = Ordered::of(key);
    let lock = reader.lock(&ordered)?.map(|lock| lock.info(key.clone()));
    let (mut versions, mut bytes, mut is_cut) = (Vec::new(), 0, false);
    reader.versions(&ordered, newest, &mut |commit_ts, stored| {
        is_cut = bytes >= HISTORY_BYTES;
        if is_cut {
            return Ok(ControlFlow::Break(()));
        }
        let record = WriteRecord::decode(stored)?;
        let version = version(reader, &ordered, Version { commit_ts, record })?;
        bytes += version.footprint();
        versions.push(version);
        Ok(ControlFlow::Continue(()))
    })?;
    let found = lock.is_some() || !versions.is_empty();
    Ok(found.then(|| Box::new(MvccHistory { key: key.clone(), lock, versions, is_cut })))
}

fn version(
    reader: Reader<'_>,
    key: &Ordered,
    Version { commit_ts, record }: Version,
) -> Result<MvccVersion, StorageError> {
    let value = match (record.kind, record.short_value) {
        (WriteKind::Put, Some(value)) => Some(value),
        (WriteKind::Put, None) => reader.long_value(key, record.start_ts)?,
        (WriteKind::Delete | WriteKind::Lock | WriteKind::Rollback, _) => None,
    };
    Ok(MvccVersion {
        kind: record.kind,
        start_ts: record.start_ts,
        commit_ts,
        value,
        expires_at: record.expires_at,
        protects_rollback: record.protects_rollback,
    })
}

/// Returns the history of the first key in `range` that the transaction locked, committed or rolled
/// back. Scans every row up to that key.
pub fn by_start(
    snapshot: &dyn KvSnapshot,
    range: &KeyRange,
    start_ts: Timestamp,
) -> Result<Option<Box<MvccHistory>>, StorageError> {
    if range.is_empty() {
        return Ok(None);
    }
    let reader = Reader::new(snapshot);
    let mut rows = rows_of(range);
    let mut first = None;
    reader.scan(Cf::Lock, &rows, false, &mut |row, stored| {
        let own = Lock::decode_all(stored)?.iter().any(|lock| lock.start_ts == start_ts);
        Ok(if own { found(row, &mut first) } else { ControlFlow::Continue(()) })
    })?;
    if let Some(locked) = &first {
        rows.end = Ordered::from_encoded(locked).bytes().clone();
    }
    reader.scan(Cf::Write, &rows, false, &mut |row, stored| {
        let own = WriteRecord::decode(stored)?.start_ts == start_ts;
        Ok(if own { found(split(row)?.0, &mut first) } else { ControlFlow::Continue(()) })
    })?;
    first.map_or(Ok(None), |first| by_key(snapshot, &stored_key(&first)?, Timestamp::MAX))
}

fn found(key: &[u8], first: &mut Option<Vec<u8>>) -> ControlFlow<()> {
    *first = Some(key.to_vec());
    ControlFlow::Break(())
}
