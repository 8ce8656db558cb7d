//! Reads rows for queries. They share one buffer, because most are looked at once and dropped.
use super::keys::{append_stored_key, rows_of, stored_key};
use super::reader::{Reader, Version};
use super::record::Lock;
use super::scan::MAX_SKIPPED;
use super::values::Values;
use super::view::{LockEffect, get, lock_effect};
use super::walk::{Route, Sink, walk};
use crate::engine::{Cf, KvSnapshot};
use crate::error::StorageError;
use std::ops::ControlFlow;
use troupe_types::key::PREFIX_LEN;
use troupe_types::txn::{LockInfo, ReadView, TxnValue};
use troupe_types::{Key, KeyRange, Timestamp};

/// Maximum number of rows in a batch.
pub const BATCH_ROWS: usize = 1024;
/// A batch ends once it has reached this size.
const BATCH_BYTES: usize = 256 << 10;

/// A row of a [`Batch`].
#[derive(Clone, Copy)]
pub struct RowRef<'a> {
    /// Stored key.
    pub key: &'a [u8],
    pub value: &'a [u8],
}

impl<'a> RowRef<'a> {
    /// Returns the key without its prefix.
    #[must_use]
    pub fn user_key(&self) -> &'a [u8] {
        self.key.get(PREFIX_LEN..).unwrap_or_default()
    }

    /// Returns the size of the user key and the value.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        (self.user_key().len() + self.value.len()) as u64
    }
}

/// The first rows of a range at one timestamp. It can be filled repeatedly.
pub struct Batch<'a> {
    snapshot: &'a dyn KvSnapshot,
    view: &'a ReadView,
    keys_only: bool,
    data: Vec<u8>,
    /// Where each row's key and value end in `data`.
    ends: Vec<(usize, usize)>,
    /// The key at which the rest of the range starts, if there is a rest.
    pub next: Option<Key>,
    /// The lock on `next` that ended the batch.
    pub lock: Option<Box<LockInfo>>,
    /// The number of records that were not rows.
    pub skipped: u64,
    /// The batch would be the same for any view from this one's timestamp up to, but
    /// excluding, this timestamp.
    pub same_until: Timestamp,
}

impl<'a> Batch<'a> {
    /// Creates an empty batch. The locks in `view.access` block it, like any others.
    #[must_use]
    pub fn new(snapshot: &'a dyn KvSnapshot, view: &'a ReadView, keys_only: bool) -> Self {
        let (data, ends, next, lock, skipped) = Default::default();
        Self {
            snapshot,
            view,
            keys_only,
            data,
            ends,
            next,
            lock,
            skipped,
            same_until: Timestamp::MAX,
        }
    }

    /// Returns the rows in key order.
    #[must_use]
    pub fn rows(&self) -> Vec<RowRef<'_>> {
        let mut start = 0;
        let row = |&(key_end, end): &(usize, usize)| RowRef {
            key: &self.data[std::mem::replace(&mut start, end)..key_end],
            value: &self.data[key_end..end],
        };
        self.ends.iter().map(row).collect()
    }

    /// Replaces the rows with the first ones of `range`.
    pub fn scan(&mut self, range: &KeyRange) -> Result<(), StorageError> {
        self.clear();
        let max_rows = MAX_SKIPPED + BATCH_ROWS as u64;
        let route = Route { range, newest: self.view.ts, reverse: false, max_rows };
        let (reader, values) =
            (Reader::new(self.snapshot), Values::new(self.snapshot, range.clone()));
        self.next =
            walk(reader, &route, &mut Filler { batch: self, values })?.map(|rest| rest.start);
        let end = self.next.clone().unwrap_or_else(|| range.end.clone());
        self.check_locks(&KeyRange::new(range.start.clone(), end))
    }

    /// Replaces the rows with those of the first `keys`, which must be sorted.
    pub fn look_up<'k>(&mut self, keys: impl Iterator<Item = &'k Key>) -> Result<(), StorageError> {
        self.clear();
        self.same_until = Timestamp::ZERO;
        for key in keys {
            if self.is_full() {
                self.next = Some(key.clone());
                break;
            }
            match get(self.snapshot, key, self.view, self.keys_only)? {
                TxnValue::Row(Some(row)) => {
                    self.data.extend_from_slice(key);
                    self.end_row(&row.value);
                }
                TxnValue::Row(None) => self.skipped += 1,
                TxnValue::Locked(lock) => {
                    (self.next, self.lock) = (Some(key.clone()), Some(lock));
                    break;
                }
            }
        }
        Ok(())
    }

    fn clear(&mut self) {
        self.data.clear();
        self.ends.clear();
        (self.next, self.lock) = (None, None);
        (self.skipped, self.same_until) = (0, Timestamp::MAX);
    }

    fn is_full(&self) -> bool {
        self.ends.len() >= BATCH_ROWS || self.data.len() >= BATCH_BYTES
    }

    /// Completes the row whose key is at the end of `data`.
    fn end_row(&mut self, value: &[u8]) {
        self.ends.push((self.data.len(), self.data.len() + value.len()));
        self.data.extend_from_slice(value);
    }

    /// Truncates the batch at the first blocking lock in `range`, or after many others.
    fn check_locks(&mut self, range: &KeyRange) -> Result<(), StorageError> {
        let mut passed = 0;
        Reader::new(self.snapshot).scan(Cf::Lock, &rows_of(range), false, &mut |row, stored| {
            self.same_until = Timestamp::ZERO;
            passed += 1;
            let lock = Lock::decode(stored)?;
            let blocks = lock_effect(&lock, self.view) != LockEffect::Free;
            if !blocks && passed <= MAX_SKIPPED {
                return Ok(ControlFlow::Continue(()));
            }
            let key = stored_key(row)?;
            let before = self.rows().partition_point(|row| *row.key < *key);
            self.ends.truncate(before);
            self.lock = blocks.then(|| Box::new(lock.info(key.clone())));
            self.next = Some(key);
            Ok(ControlFlow::Break(()))
        })
    }
}

/// Adds the rows of a walk to a batch.
struct Filler<'a, 'b> {
    batch: &'b mut Batch<'a>,
    values: Values<'a>,
}

impl Sink for Filler<'_, '_> {
    fn visit(&mut self, commit_ts: Timestamp) {
        self.batch.skipped += 1;
        if commit_ts > self.batch.view.ts {
            // The walk may jump over versions between the two.
            self.batch.same_until = self.batch.same_until.min(self.batch.view.ts.next());
        }
    }

    fn take(
        &mut self,
        key: &[u8],
        newest: Version<&[u8]>,
    ) -> Result<ControlFlow<()>, StorageError> {
        if !newest.is_live(self.batch.view.expiry_clock()) {
            return Ok(ControlFlow::Continue(()));
        }
        self.batch.skipped -= 1;
        if self.batch.is_full() {
            return Ok(ControlFlow::Break(()));
        }
        let record = newest.record;
        if let Some(end) =
            record.expires_at.filter(|end| end.get() <= self.batch.same_until.physical_ms())
        {
            self.batch.same_until = Timestamp::compose(end.get(), 0);
        }
        append_stored_key(key, &mut self.batch.data)?;
        let value = if self.batch.keys_only { &[] } else { self.values.of(key, &record)? };
        self.batch.end_row(value);
        Ok(ControlFlow::Continue(()))
    }
}
