//! Applies commands to the stored state, producing changes and replies. Pure, total and
//! deterministic: every replica computes the same result from the same entry.
//!
//! ```text
//!   snapshot of the engine ─┐ (taken on the first read only)
//!   earlier commands ───────┤
//!                           ▼
//!   command ──────────▶ ApplyBatch ──▶ reply
//!                           └────────▶ one shared WriteBatch, including the caller's own rows
//! ```
//! The caller must check that the command's epoch and keys match the Region.
//!
//! Most commands are blind writes, which read nothing and do not index what they write. Earlier
//! changes are absorbed into an overlay only when a command needs to read.
use crate::engine::{Cf, KvSnapshot, Modify, WriteBatch};
use crate::error::StorageError;
use crate::undo;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use troupe_types::command::{Found, RawChange, RawExpectation, SMALL_VALUE, TxnChange};
use troupe_types::raw_value::{RawValue, value_hash};
use troupe_types::{Key, KeyRange, Timestamp, UnixMillis, WriteCommand, WriteReply};

mod drop_range;

pub use drop_range::has_rows;

/// Returns the state before the batch. Called at most once.
pub type Base<'a> = &'a dyn Fn() -> Arc<dyn KvSnapshot>;

/// A batch of commands applied together. Each command sees the effects of earlier ones.
pub struct ApplyBatch<'a> {
    base: Base<'a>,
    snapshot: Option<Arc<dyn KvSnapshot>>,
    changes: Vec<Modify>,
    overlay: Overlay,
    earliest_expiry: Option<UnixMillis>,
    bytes: usize,
}

/// The effect of the first `absorbed` changes on the default column family.
#[derive(Default)]
struct Overlay {
    absorbed: usize,
    /// `None` marks a deleted key.
    rows: BTreeMap<Key, Option<Bytes>>,
    /// Deleted ranges. Entries in `rows` take precedence.
    deleted: Vec<KeyRange>,
    /// Large values that conditional writes have examined, and that have not changed since. A flood
    /// of tiny commands must not make the apply thread read the same megabytes for each of them.
    large: BTreeMap<Key, Summary>,
}

/// What most conditions need to know about a raw value.
#[derive(Clone, Copy)]
struct Summary {
    length: u64,
    hash: u64,
    expires_at: Option<UnixMillis>,
}

impl<'a> ApplyBatch<'a> {
    /// Creates an empty batch on top of the state returned by `base`.
    #[must_use]
    pub fn new(base: Base<'a>) -> Self {
        let (changes, overlay) = (Vec::new(), Overlay::default());
        Self { base, snapshot: None, changes, overlay, earliest_expiry: None, bytes: 0 }
    }

    /// Applies `command` atomically.
    ///
    /// # Errors
    /// A failed command has no effect. A [deterministic](StorageError::is_deterministic) error is
    /// the command's result on every replica. Any other error is a local read failure, which is
    /// fatal for the Store.
    pub fn apply(&mut self, command: &WriteCommand) -> Result<WriteReply, StorageError> {
        let earlier = self.changes.len();
        let reply = self.apply_one(command)?;
        self.bytes += self.changes[earlier..].iter().map(value_bytes).sum::<usize>();
        if let WriteReply::Swapped { found: Found::Value(value), .. } = &reply {
            self.bytes += value.len();
        }
        Ok(reply)
    }

    /// Returns the total size of the values stored or returned by the commands so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn apply_one(&mut self, command: &WriteCommand) -> Result<WriteReply, StorageError> {
        match command {
            WriteCommand::RawWrite { changes } => {
                changes.iter().for_each(|(key, change)| self.raw(key, change));
                Ok(WriteReply::Done)
            }
            WriteCommand::RawCompareAndSwap { key, expect, change, now, max_copied } => {
                self.compare_and_swap((key, expect), change, *now, *max_copied)
            }
            WriteCommand::RawDeleteRange { range } => {
                if !range.is_empty() {
                    self.changes.push(Modify::DeleteRange(Cf::Default, range.clone()));
                }
                Ok(WriteReply::Done)
            }
            WriteCommand::DropRange { range } => self.drop_range(range),
            WriteCommand::Stamped { ts, command } => self.apply_stamped(*ts, command),
            WriteCommand::System { expect, rows } => self.system(expect, rows),
            WriteCommand::Ingest(_) => panic!("an entry with files is not marked as one"),
            WriteCommand::Txn { changes, .. } => {
                self.changes.extend(changes.iter().map(txn_modify));
                Ok(WriteReply::Done)
            }
        }
    }

    /// Applies a raw `command`, and records the values that it replaces.
    fn apply_stamped(
        &mut self,
        ts: Timestamp,
        command: &WriteCommand,
    ) -> Result<WriteReply, StorageError> {
        let earlier = self.changes.len();
        let reply = self.apply_one(command)?;
        // Set the command's changes aside, so that reads see the state before it.
        let (made, mut keys) = (self.changes.split_off(earlier), BTreeSet::new());
        for change in &made {
            match change {
                Modify::Put(_, key, _) | Modify::Delete(_, key) | Modify::ReplaceRecord(key, _) => {
                    _ = keys.insert(key.clone())
                }
                Modify::DeleteRange(_, range) => keys.extend(self.keys_in(range)?),
            }
        }
        let records = keys.iter().map(|key| Ok(undo::record(key, ts, self.read(key)?)));
        let records = records.collect::<Result<Vec<_>, StorageError>>()?;
        self.changes.extend(made.into_iter().chain(records));
        Ok(reply)
    }

    /// Returns exactly the keys in `range` that have a value, however the commands were batched.
    fn keys_in(&mut self, range: &KeyRange) -> Result<Vec<Key>, StorageError> {
        self.overlay.absorb(&self.changes);
        let Overlay { rows, deleted, .. } = &self.overlay;
        let written = rows.iter().filter(|(key, value)| value.is_some() && range.contains(key));
        let mut keys: Vec<Key> = written.map(|(key, _)| key.clone()).collect();
        self.snapshot.get_or_insert_with(self.base).scan(
            Cf::Default,
            range,
            false,
            &mut |key, _| {
                if !rows.contains_key(key) && !deleted.iter().any(|range| range.contains(key)) {
                    keys.push(Bytes::copy_from_slice(key));
                }
                ControlFlow::Continue(())
            },
        )?;
        Ok(keys)
    }

    /// Returns the earliest expiry time of the raw values stored since the last call, if any.
    pub fn take_earliest_expiry(&mut self) -> Option<UnixMillis> {
        self.earliest_expiry.take()
    }

    fn raw(&mut self, key: &Key, change: &RawChange) {
        if let RawChange::Put { expires_at: Some(end), .. } = change {
            self.earliest_expiry = Some(self.earliest_expiry.map_or(*end, |first| first.min(*end)));
        }
        self.changes.extend(modify(key, change));
    }

    /// Adds a change to one of the caller's own rows to the batch.
    pub fn push(&mut self, change: Modify) {
        self.changes.push(change);
    }

    /// Returns the number of changes so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Returns whether there is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the accumulated changes, ready to be written to the engine.
    #[must_use]
    pub fn finish(self) -> WriteBatch {
        WriteBatch { changes: self.changes }
    }

    fn compare_and_swap(
        &mut self,
        (key, expect): (&Key, &RawExpectation),
        change: &RawChange,
        now: UnixMillis,
        max_copied: u64,
    ) -> Result<WriteReply, StorageError> {
        let (summary, mut value) = self.examine(key)?;
        let previous = summary.filter(|found| found.expires_at.is_none_or(|end| now < end));
        let length = previous.map_or(0, |found| found.length);
        let hash = previous.map(|found| found.hash);
        let holds = match expect {
            RawExpectation::Absent => previous.is_none(),
            RawExpectation::Present => previous.is_some(),
            RawExpectation::Hash(expected) => hash == Some(*expected),
            RawExpectation::NotHash(expected) => hash != Some(*expected),
            RawExpectation::Equals(expected) => {
                previous.is_some()
                    && length == expected.len() as u64
                    && self.value(key, &mut value)? == *expected
            }
        };
        let is_touch = matches!(change, RawChange::Touch { .. });
        let succeeded = holds && (previous.is_some() || !is_touch);
        let copies = if is_touch { succeeded } else { max_copied > 0 };
        if copies && length > max_copied {
            return Ok(WriteReply::Swapped { succeeded: false, found: Found::TooLong(length) });
        }
        let found = match hash {
            None => Found::Nothing,
            Some(_) if copies && !is_touch => Found::Value(self.value(key, &mut value)?),
            Some(hash) => Found::Hash(hash),
        };
        match change {
            _ if !succeeded => {}
            RawChange::Touch { expires_at } => {
                let (value, expires_at) = (self.value(key, &mut value)?, *expires_at);
                self.raw(key, &RawChange::Put { value, expires_at });
            }
            RawChange::Put { .. } | RawChange::Delete => self.raw(key, change),
        }
        Ok(WriteReply::Swapped { succeeded, found })
    }

    /// Returns the summary of the raw value of `key`, and the value itself if it had to be read.
    fn examine(&mut self, key: &Key) -> Result<(Option<Summary>, Option<Bytes>), StorageError> {
        self.overlay.absorb(&self.changes);
        if let Some(summary) = self.overlay.large.get(key) {
            return Ok((Some(*summary), None));
        }
        let Some(stored) = self.read(key)? else { return Ok((None, None)) };
        let RawValue { value, expires_at } = RawValue::decode(&stored)?;
        let summary = Summary { length: value.len() as u64, hash: value_hash(&value), expires_at };
        if summary.length > SMALL_VALUE {
            self.overlay.large.insert(key.clone(), summary);
        }
        Ok((Some(summary), Some(value)))
    }

    /// Returns the raw value of `key`, which must exist. Reads it only if it is not `known` yet.
    fn value(&mut self, key: &Key, known: &mut Option<Bytes>) -> Result<Bytes, StorageError> {
        if let Some(value) = known {
            return Ok(value.clone());
        }
        let stored = self.read(key)?.expect("invariant: a key with a summary has a value");
        Ok(known.insert(RawValue::decode(&stored)?.value).clone())
    }

    fn system(
        &mut self,
        expect: &[(Key, Option<Bytes>)],
        rows: &[(Key, Option<Bytes>)],
    ) -> Result<WriteReply, StorageError> {
        for (key, expected) in expect {
            if self.read(key)? != *expected {
                return Ok(WriteReply::Rejected);
            }
        }
        self.changes.extend(rows.iter().map(|(key, row)| match row {
            Some(value) => Modify::Put(Cf::Default, key.clone(), value.clone()),
            None => Modify::Delete(Cf::Default, key.clone()),
        }));
        Ok(WriteReply::Done)
    }

    /// Returns the stored value of `key`, taking this batch's changes into account.
    fn read(&mut self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.overlay.absorb(&self.changes);
        if let Some(row) = self.overlay.rows.get(key) {
            return Ok(row.clone());
        }
        if self.overlay.deleted.iter().any(|range| range.contains(key)) {
            return Ok(None);
        }
        self.snapshot.get_or_insert_with(self.base).get(Cf::Default, key)
    }
}

fn value_bytes(change: &Modify) -> usize {
    match change {
        Modify::Put(_, _, value) | Modify::ReplaceRecord(_, value) => value.len(),
        Modify::Delete(..) | Modify::DeleteRange(..) => 0,
    }
}

impl Overlay {
    fn absorb(&mut self, changes: &[Modify]) {
        for change in &changes[self.absorbed..] {
            match change {
                Modify::Put(Cf::Default, key, value) => {
                    self.large.remove(key);
                    self.rows.insert(key.clone(), Some(value.clone()));
                }
                Modify::Delete(Cf::Default, key) => {
                    self.large.remove(key);
                    self.rows.insert(key.clone(), None);
                }
                Modify::DeleteRange(Cf::Default, range) => {
                    self.large.retain(|key, _| !range.contains(key));
                    self.rows.retain(|key, _| !range.contains(key));
                    self.deleted.push(range.clone());
                }
                Modify::Put(..)
                | Modify::Delete(..)
                | Modify::DeleteRange(..)
                | Modify::ReplaceRecord(..) => {}
            }
        }
        self.absorbed = changes.len();
    }
}

fn modify(key: &Key, change: &RawChange) -> Option<Modify> {
    match change {
        RawChange::Put { value, expires_at } => {
            let stored = RawValue::encode_parts(value, *expires_at);
            Some(Modify::Put(Cf::Default, key.clone(), stored))
        }
        RawChange::Delete => Some(Modify::Delete(Cf::Default, key.clone())),
        RawChange::Touch { .. } => None,
    }
}

/// Converts a transactional change into an engine change.
#[must_use]
pub fn txn_modify(change: &TxnChange) -> Modify {
    let cf = Cf::from(change.cf);
    match &change.value {
        Some(value) if change.if_present && cf == Cf::Write => {
            Modify::ReplaceRecord(change.key.clone(), value.clone())
        }
        Some(value) => Modify::Put(cf, change.key.clone(), value.clone()),
        None => Modify::Delete(cf, change.key.clone()),
    }
}

#[cfg(test)]
mod tests;
