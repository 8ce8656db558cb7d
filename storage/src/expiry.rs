//! Finds expired raw values. Pure.
//!
//! The caller removes them with compare-and-swap, so that all replicas agree and a value written in
//! the meantime is kept.
use crate::engine::{Cf, KvSnapshot};
use crate::error::StorageError;
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_types::raw_value::RawValue;
use troupe_types::{Key, KeyRange, UnixMillis};

/// The result of a scan for expired values.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Ended {
    pub keys: Vec<Key>,
    /// The earliest expiry time among the other values scanned.
    pub next: Option<UnixMillis>,
    /// The part of the range still to scan, if any.
    pub rest: Option<KeyRange>,
}

/// Scans `range`, which must be in the raw key space, for values that have expired by `now`. Stops
/// after finding `max_keys` keys or reading at least `max_bytes`.
pub fn find_expired(
    snapshot: &dyn KvSnapshot,
    range: &KeyRange,
    now: UnixMillis,
    (max_keys, max_bytes): (usize, usize),
) -> Result<Ended, StorageError> {
    let (mut found, mut bytes) = (Ended::default(), 0);
    let uncached = snapshot.uncached();
    let snapshot = uncached.as_deref().unwrap_or(snapshot);
    snapshot.scan(Cf::Default, range, false, &mut |key, stored| {
        if bytes >= max_bytes || found.keys.len() == max_keys {
            found.rest = Some(KeyRange::new(Bytes::copy_from_slice(key), range.end.clone()));
            return ControlFlow::Break(());
        }
        bytes += key.len() + stored.len();
        match RawValue::end_of(stored) {
            Some(end) if end <= now => found.keys.push(Bytes::copy_from_slice(key)),
            Some(end) => found.next = Some(found.next.map_or(end, |next| next.min(end))),
            None => {}
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests;
