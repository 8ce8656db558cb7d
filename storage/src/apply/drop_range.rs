//! Applies [`troupe_types::WriteCommand::DropRange`].
//!
//! A drop takes no latches. A commit may therefore be computed before it and applied after it, and would
//! leave a record without its value. But such a commit's lock is still there when the drop is applied, on every
//! replica. So the drop is rejected if the range holds a prewritten change. It never removes a lock.
use super::ApplyBatch;
use crate::engine::{Cf, KvSnapshot, Modify};
use crate::error::StorageError;
use crate::mvcc::Lock;
use crate::region_state::dropped_row;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use troupe_types::txn::LockKind;
use troupe_types::{KeyRange, WriteReply};

/// Up to these limits, rows are deleted one by one. Unlike those tombstones, a range tombstone slows
/// reads of all other keys until it is compacted. Replicas may choose differently: the result is the same.
const FEW_ROWS: usize = 1024;
const FEW_BYTES: usize = 1 << 20;

/// Returns the column families that a drop of `range` clears.
fn families(range: &KeyRange) -> &'static [Cf] {
    if range.is_raw() { &[Cf::Default] } else { &[Cf::Write, Cf::Default] }
}

/// Returns whether `range` holds anything that a drop would remove or be rejected for.
pub fn has_rows(snapshot: &dyn KvSnapshot, range: &KeyRange) -> Result<bool, StorageError> {
    let rows = range.data_range();
    let mut is_found = false;
    // A transactional value has a record or a lock.
    snapshot.scan(families(range)[0], &rows, false, &mut |_, _| {
        is_found = true;
        ControlFlow::Break(())
    })?;
    Ok(is_found || has_prewrite(snapshot, &[], &rows)?)
}

impl ApplyBatch<'_> {
    pub(super) fn drop_range(&mut self, range: &KeyRange) -> Result<WriteReply, StorageError> {
        let (snapshot, rows) = (self.snapshot.get_or_insert_with(self.base), range.data_range());
        if has_prewrite(&**snapshot, &self.changes, &rows)? {
            return Ok(WriteReply::Rejected);
        }
        let mut deletes = Vec::new();
        for &cf in families(range) {
            let Some(stored) = few_rows(&**snapshot, cf, &rows)? else {
                deletes.push(Modify::DeleteRange(cf, rows.clone()));
                continue;
            };
            let pending = pending(&self.changes, cf, &rows).into_keys().map(Bytes::copy_from_slice);
            deletes.extend(stored.into_iter().chain(pending).map(|row| Modify::Delete(cf, row)));
        }
        if !deletes.is_empty() {
            self.changes.extend(deletes);
            self.changes.push(dropped_row(&rows));
        }
        Ok(WriteReply::Done)
    }
}

/// Returns the last value that `changes` give to each row in `rows`, or `None` if they delete it.
fn pending<'a>(
    changes: &'a [Modify],
    cf: Cf,
    rows: &KeyRange,
) -> BTreeMap<&'a [u8], Option<&'a Bytes>> {
    let mut last = BTreeMap::new();
    for change in changes {
        let (of, row, value) = match change {
            Modify::Put(of, row, value) => (of, row, Some(value)),
            Modify::Delete(of, row) => (of, row, None),
            // Neither creates a row, and no command deletes a range of locks.
            Modify::DeleteRange(..) | Modify::ReplaceRecord(..) => continue,
        };
        if *of == cf && rows.contains(row) {
            last.insert(&row[..], value);
        }
    }
    last
}

/// Returns whether a put or delete is prewritten in `rows`, once `changes` are applied.
fn has_prewrite(
    snapshot: &dyn KvSnapshot,
    changes: &[Modify],
    rows: &KeyRange,
) -> Result<bool, StorageError> {
    let is_change = |stored: &[u8]| {
        Lock::decode(stored).map_or(true, |it| matches!(it.kind, LockKind::Put | LockKind::Delete))
    };
    let pending = pending(changes, Cf::Lock, rows);
    let mut is_found = pending.values().flatten().any(|stored| is_change(stored));
    snapshot.scan(Cf::Lock, rows, false, &mut |row, stored| {
        is_found |= !pending.contains_key(row) && is_change(stored);
        if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(is_found)
}

/// Returns the keys in `rows`, unless there are more than a few.
fn few_rows(
    snapshot: &dyn KvSnapshot,
    cf: Cf,
    rows: &KeyRange,
) -> Result<Option<Vec<Bytes>>, StorageError> {
    let (mut keys, mut bytes, mut are_few) = (Vec::new(), 0, true);
    let uncached = snapshot.uncached();
    uncached.as_deref().unwrap_or(snapshot).scan(cf, rows, false, &mut |row, value| {
        keys.push(Bytes::copy_from_slice(row));
        bytes += row.len() + value.len();
        are_few = keys.len() <= FEW_ROWS && bytes <= FEW_BYTES;
        if are_few { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(are_few.then_some(keys))
}

#[cfg(test)]
mod tests;
