//! The history of raw keys, in clusters that keep it. Each change records the value that it replaced:
//!
//! ```text
//! column family   key in the engine                 value
//! write           ordered(key) | !ts (8 bytes BE)   the stored value before `ts`; empty if none
//! ```
//! The current value stays where it always is, so ordinary reads cost nothing extra, and every record up
//! to the safe point is garbage.
use crate::StorageError;
use crate::engine::{Cf, KvSnapshot, Modify};
use crate::mvcc::keys::{Ordered, split, versioned};
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_types::key::RAW_PREFIX;
use troupe_types::raw_value::RawValue;
use troupe_types::{Key, KeyRange, Timestamp};

pub(crate) fn record(key: &Key, ts: Timestamp, replaced: Option<Bytes>) -> Modify {
    Modify::Put(Cf::Write, versioned(key, ts), replaced.unwrap_or_default())
}

/// Returns the timestamp of `row`, if it is such a record.
pub(crate) fn ts_of(row: &[u8]) -> Option<Timestamp> {
    row.first().filter(|first| **first == RAW_PREFIX)?;
    Some(split(row).ok()?.1)
}

/// Returns the value that `key` had at `ts`: the one that its next change replaced, or else the current one.
pub(crate) fn value_at(
    snapshot: &dyn KvSnapshot,
    key: &Key,
    ts: Timestamp,
) -> Result<Option<RawValue>, StorageError> {
    let (ordered, mut stored) = (Ordered::of(key), None);
    let later = KeyRange::new(ordered.at(Timestamp::MAX), ordered.at(ts));
    snapshot.scan(Cf::Write, &later, true, &mut |_, replaced| {
        stored = Some(Bytes::copy_from_slice(replaced));
        ControlFlow::Break(())
    })?;
    let stored = if stored.is_some() { stored } else { snapshot.get(Cf::Default, key)? };
    Ok(stored.filter(|it| !it.is_empty()).as_ref().map(RawValue::decode).transpose()?)
}
