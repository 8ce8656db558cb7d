//! Finds the latest value of each key on one Store.
//!
//! A client is told that its transaction has committed before all of its locks are replaced. So the
//! value in a lock counts if the primary key has committed, or, with async commit, if all keys are locked.
use super::Findings;
use super::rows::{Rows, key_name};
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_pd_actor::core::rows::SHIFT;
use troupe_storage::StorageError;
use troupe_storage::engine::Cf;
use troupe_storage::mvcc::keys::{Ordered, split, stored_key};
use troupe_storage::mvcc::{Lock, Reader, Version, WriteRecord};
use troupe_terminal::CliError;
use troupe_types::pd::clock::TimestampShift;
use troupe_types::raw_value::RawValue;
use troupe_types::txn::{LockKind, WriteKind};
use troupe_types::{Key, KeyRange, Timestamp, UnixMillis, codec};

/// Passes each key in `range` to `emit`, even if it has expired: this machine's clock is not the
/// cluster's. Returns the keys that are locked by transactions that had not committed.
pub(super) fn values(
    rows: &Rows,
    range: &KeyRange,
    problems: &mut Findings,
    emit: &mut dyn FnMut(Key, RawValue) -> Result<(), CliError>,
) -> Result<Findings, CliError> {
    let (reader, mut locked) = (Reader::new(&*rows.snapshot), Findings::default());
    if range.is_raw() {
        rows.scan(Cf::Default, range, problems, &mut |key, stored| {
            let value = RawValue::decode(&Bytes::copy_from_slice(stored));
            emit(Bytes::copy_from_slice(key), value.map_err(StorageError::from)?)
        })?;
        return Ok(locked);
    }
    let shift_ms = shift(rows).unwrap_or_default().ms;
    let date = |UnixMillis(ms): UnixMillis| UnixMillis(ms.saturating_sub(shift_ms));
    let mut previous = Vec::new();
    rows.scan(Cf::Write, range, problems, &mut |row, _| {
        let encoded = split(row)?.0;
        if encoded == previous.as_slice() {
            return Ok(());
        }
        encoded.clone_into(&mut previous);
        let key = Ordered::from_encoded(encoded);
        // The scan below emits such a lock's value, and reports an unreadable lock.
        let lock = reader.lock(&key).ok().flatten().filter(changes_value);
        if lock.is_some_and(|lock| has_committed(rows, &lock) == Some(true)) {
            return Ok(());
        }
        match reader.newest_change(&key, Timestamp::MAX)? {
            Some(Version { record, .. }) if record.kind == WriteKind::Put => {
                let (value, expires_at) =
                    (reader.value(&key, &record)?, record.expires_at.map(date));
                emit(stored_key(encoded)?, RawValue { value, expires_at })
            }
            Some(_) | None => Ok(()),
        }
    })?;
    let mut unknown = 0_u64;
    rows.scan(Cf::Lock, range, problems, &mut |row, stored| {
        let (key, lock) = (stored_key(row)?, Lock::decode(stored)?);
        if !changes_value(&lock) {
            return Ok(());
        }
        let outcome = match has_committed(rows, &lock) {
            Some(true) if lock.kind == LockKind::Delete => return Ok(()),
            Some(true) => {
                let value = reader.locked_value(&Ordered::from_encoded(row), &lock)?;
                return emit(key, RawValue { value, expires_at: lock.expires_at.map(date) });
            }
            Some(false) => "had not committed on this Store",
            None => {
                unknown += 1;
                "has an unknown outcome"
            }
        };
        let (key, txn) = (key_name(&key), lock.start_ts);
        locked.add(format!(
            "{key} is exported without the write of transaction {txn}, which {outcome}"
        ));
        Ok(())
    })?;
    if unknown > 0 {
        problems.add(format!("{unknown} locked keys may lack a committed write"));
    }
    Ok(locked)
}

/// Transactional values expire by timestamps, but an export holds dates. Only PD's replicas know the
/// difference.
fn shift(rows: &Rows) -> Option<TimestampShift> {
    let stored = rows.snapshot.get(Cf::Default, SHIFT).ok()??;
    codec::decode(&stored).ok()
}

fn changes_value(lock: &Lock) -> bool {
    matches!(lock.kind, LockKind::Put | LockKind::Delete)
}

/// Returns `None` if that depends on keys that are damaged or on other Stores.
fn has_committed(rows: &Rows, lock: &Lock) -> Option<bool> {
    let secondaries = match trace(rows, &lock.primary, lock.start_ts)? {
        Trace::Committed => return Some(true),
        Trace::Uncommitted => return Some(false),
        Trace::AsyncLock(secondaries) => secondaries,
    };
    let mut outcome = Some(true);
    for key in &secondaries {
        match trace(rows, key, lock.start_ts) {
            Some(Trace::Committed) => return Some(true),
            Some(Trace::Uncommitted) => outcome = Some(false),
            Some(Trace::AsyncLock(_)) => {}
            None => outcome = outcome.filter(|has_committed| !has_committed),
        }
    }
    outcome
}

/// What a transaction has left on one key.
enum Trace {
    Committed,
    /// On the primary key, it lists the transaction's other keys.
    AsyncLock(Vec<Key>),
    /// Another kind of lock, a rollback, or nothing.
    Uncommitted,
}

fn trace(rows: &Rows, key: &Key, start_ts: Timestamp) -> Option<Trace> {
    let key = rows.holds(key).then(|| Ordered::of(key))?;
    let lock = Reader::new(&*rows.snapshot).lock(&key).ok()?;
    if let Some(lock) = lock.filter(|it| it.start_ts == start_ts && it.use_async_commit) {
        return Some(Trace::AsyncLock(lock.secondaries));
    }
    // This excludes the transaction's rollback record, which is at `start_ts`.
    let later = KeyRange::new(key.at(Timestamp::MAX), key.at(start_ts));
    let mut found = Some(Trace::Uncommitted);
    let scanned = rows.snapshot.scan(Cf::Write, &later, true, &mut |_, stored| {
        found = match WriteRecord::decode(stored) {
            Ok(record) if record.start_ts != start_ts => return ControlFlow::Continue(()),
            decoded => decoded.ok().map(|_| Trace::Committed),
        };
        ControlFlow::Break(())
    });
    scanned.ok().and(found)
}
