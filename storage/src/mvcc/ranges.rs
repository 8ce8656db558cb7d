//! Reads a list of ranges batch by batch, in either direction. The rows share one buffer.
//!
//! The reader owns only its position, so each batch may come from another snapshot. A batch ends
//! before the first [`Obstacle`], and the next batch starts at that key:
//!
//! ```text
//! ranges     [a, d)  [k]  [p, z)       q is locked
//! batch 1    a b c    k    p           obstacle: the lock on q
//! batch 2                    q r s     from a snapshot in which the lock is resolved
//! ```
use super::keys::{Ordered, append_stored_key, rows_of, stored_key};
use super::reader::{Reader, Version};
use super::record::Lock;
use super::scan::{MAX_SKIPPED, covered};
use super::values::Values;
use super::view::{LockEffect, lock_effect};
use super::walk::{Route, Sink, rest, walk};
use crate::engine::{Cf, KvSnapshot};
use crate::error::StorageError;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use troupe_types::txn::{LockInfo, ReadIsolation, ReadView};
use troupe_types::{Key, KeyRange, Timestamp};

/// A batch ends once it has reached this size.
const BATCH_BYTES: usize = 256 << 10;

/// What a batch is read from.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub snapshot: &'a dyn KvSnapshot,
    /// The locks in `access` block the read, like any others.
    pub view: &'a ReadView,
    /// Blocking locks that the snapshot may lack because they are still being written, in key order.
    pub unwritten_locks: &'a [LockInfo],
    /// Whether commits and locks above the view's timestamp are obstacles too.
    pub rejects_newer: bool,
}

/// Why the next key cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Lock(Box<LockInfo>),
    /// See [`Source::rejects_newer`].
    Newer {
        key: Key,
        start_ts: Timestamp,
        commit_ts: Timestamp,
    },
}

/// A row of the current batch.
#[derive(Clone, Copy, Debug)]
pub struct ScannedRow<'a> {
    /// Stored key.
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub commit_ts: Timestamp,
}

/// Where a row lies in the buffer.
struct Offsets {
    key: usize,
    value: usize,
    end: usize,
    commit_ts: Timestamp,
}

/// A position in a list of ranges, and the batch that was read last.
#[derive(Default)]
pub struct RangeReader {
    /// What is left to read, in scan order.
    ranges: VecDeque<KeyRange>,
    reverse: bool,
    keys_only: bool,
    data: Vec<u8>,
    rows: Vec<Offsets>,
    obstacle: Option<Obstacle>,
    versions: u64,
    is_dated: bool,
}

fn is_single_key(range: &KeyRange) -> bool {
    range.end.split_last() == Some((&0, &range.start[..]))
}

impl RangeReader {
    /// Starts at the first of `ranges`, or at the end of the last if `reverse` is set.
    #[must_use]
    pub fn new(mut ranges: Vec<KeyRange>, reverse: bool, keys_only: bool) -> Self {
        if reverse {
            ranges.reverse();
        }
        Self { ranges: ranges.into(), reverse, keys_only, ..Self::default() }
    }

    /// Returns what is left to read, in scan order.
    pub fn left(&self) -> impl Iterator<Item = &KeyRange> {
        self.ranges.iter()
    }

    /// Returns the rows of the batch in scan order, without the first `skipped`.
    pub fn rows(
        &self,
        skipped: usize,
    ) -> impl ExactSizeIterator<Item = ScannedRow<'_>> + DoubleEndedIterator {
        self.rows[skipped..].iter().map(|at| ScannedRow {
            key: &self.data[at.key..at.value],
            value: &self.data[at.value..at.end],
            commit_ts: at.commit_ts,
        })
    }

    /// Returns the total size of the batch's keys and values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.rows.last().map_or(0, |at| at.end)
    }

    /// Returns the number of commit records visited for the batch.
    #[must_use]
    pub fn versions(&self) -> u64 {
        self.versions
    }

    /// Returns whether a later timestamp might see other rows in the same snapshot, among those read so far.
    #[must_use]
    pub fn is_dated(&self) -> bool {
        self.is_dated
    }

    /// Removes and returns what has ended the batch early.
    pub fn take_obstacle(&mut self) -> Option<Obstacle> {
        self.obstacle.take()
    }

    /// Returns whether no batch follows the current one.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Reads the next batch of up to `max_rows`. The work is bounded, so it may have no rows.
    pub fn advance(&mut self, source: Source<'_>, max_rows: usize) -> Result<(), StorageError> {
        self.data.clear();
        self.data.shrink_to(2 * BATCH_BYTES);
        self.rows.clear();
        (self.obstacle, self.versions) = (None, 0);
        let latest =
            source.rejects_newer.then(|| ReadView { ts: Timestamp::MAX, ..source.view.clone() });
        let reach = latest.as_ref().unwrap_or(source.view);
        for _ in 0..max_rows {
            let Some(range) = self.ranges.pop_front() else { break };
            let (first_row, values) =
                (self.rows.len(), Values::new(source.snapshot, range.clone()));
            let left =
                Pass { batch: self, source, reach, values, max_rows, first_row }.read(&range)?;
            if let Some(left) = left {
                self.ranges.push_front(left);
                break;
            }
            if self.is_full(max_rows) || self.versions > MAX_SKIPPED {
                break;
            }
        }
        Ok(())
    }

    fn is_full(&self, max_rows: usize) -> bool {
        self.rows.len() >= max_rows || self.data.len() >= BATCH_BYTES
    }
}

/// Adds the first rows of one range to a batch.
struct Pass<'a> {
    batch: &'a mut RangeReader,
    source: Source<'a>,
    /// Decides which commits and locks matter.
    reach: &'a ReadView,
    values: Values<'a>,
    max_rows: usize,
    /// The number of rows from earlier ranges.
    first_row: usize,
}

impl Pass<'_> {
    /// Returns what is left of `range`.
    fn read(&mut self, range: &KeyRange) -> Result<Option<KeyRange>, StorageError> {
        let reverse = self.batch.reverse;
        let ignores_locks = self.reach.isolation == ReadIsolation::ReadCommitted;
        // Only a forward walk sees the newest record of every key.
        self.batch.is_dated |= reverse || is_single_key(range) || ignores_locks;
        let mut left = self.add_rows(range)?;
        if ignores_locks {
            return Ok(left);
        }
        if let Some((key, lock)) = self.stored_lock(&covered(range, reverse, left.as_ref()))? {
            left = Some(self.end_before(range, &key, lock));
        }
        if let Some(lock) = self.unwritten_lock(&covered(range, reverse, left.as_ref())) {
            left = Some(self.end_before(range, &lock.key.clone(), Some(lock)));
        }
        Ok(left)
    }

    fn add_rows(&mut self, range: &KeyRange) -> Result<Option<KeyRange>, StorageError> {
        let (reader, newest) = (Reader::new(self.source.snapshot), self.reach.ts);
        if !is_single_key(range) {
            let max_rows = MAX_SKIPPED + self.max_rows as u64;
            let route = Route { range, newest, reverse: self.batch.reverse, max_rows };
            return walk(reader, &route, self);
        }
        let key = Ordered::of(&range.start);
        let Some(Version { commit_ts, record }) = reader.newest_change(&key, newest)? else {
            return Ok(None);
        };
        self.visit(commit_ts);
        let taken = self.take(key.bytes(), Version { commit_ts, record: record.borrowed() })?;
        Ok(taken.is_break().then(|| range.clone()))
    }

    /// Returns the first blocking lock in `range` with its key, or only a key after many other locks.
    fn stored_lock(
        &mut self,
        range: &KeyRange,
    ) -> Result<Option<(Key, Option<LockInfo>)>, StorageError> {
        let reader = Reader::new(self.source.snapshot);
        let blocks = |lock: &Lock| lock_effect(lock, self.reach) != LockEffect::Free;
        if is_single_key(range) {
            let lock = reader.lock(&Ordered::of(&range.start))?.filter(blocks);
            return Ok(lock.map(|it| (range.start.clone(), Some(it.info(range.start.clone())))));
        }
        let (mut passed, mut found) = (0, None);
        reader.scan(Cf::Lock, &rows_of(range), self.batch.reverse, &mut |row, stored| {
            let lock = Some(Lock::decode(stored)?).filter(blocks);
            passed += 1;
            if lock.is_none() && passed <= MAX_SKIPPED {
                return Ok(ControlFlow::Continue(()));
            }
            let key = stored_key(row)?;
            found = Some((key.clone(), lock.map(|it| it.info(key))));
            Ok(ControlFlow::Break(()))
        })?;
        self.batch.is_dated |= passed > 0;
        Ok(found)
    }

    fn unwritten_lock(&self, range: &KeyRange) -> Option<LockInfo> {
        let locks = self.source.unwritten_locks;
        let later = &locks[locks.partition_point(|it| it.key < range.start)..];
        let inside = &later[..later.partition_point(|it| range.contains(&it.key))];
        if self.batch.reverse { inside.last().cloned() } else { inside.first().cloned() }
    }

    /// Drops the rows from `key` on, and returns that part of `range`.
    fn end_before(&mut self, range: &KeyRange, key: &Key, lock: Option<LockInfo>) -> KeyRange {
        let left = rest(range, self.batch.reverse, key);
        let kept = self.batch.rows(self.first_row).take_while(|it| !left.contains(it.key)).count();
        self.batch.rows.truncate(self.first_row + kept);
        self.batch.is_dated = true;
        self.batch.obstacle = lock.map(|it| Obstacle::Lock(it.into()));
        left
    }
}

impl Sink for Pass<'_> {
    fn visit(&mut self, commit_ts: Timestamp) {
        self.batch.versions += 1;
        self.batch.is_dated |= commit_ts > self.source.view.ts;
    }

    fn take(
        &mut self,
        key: &[u8],
        newest: Version<&[u8]>,
    ) -> Result<ControlFlow<()>, StorageError> {
        let (batch, commit_ts) = (&mut *self.batch, newest.commit_ts);
        if batch.is_full(self.max_rows) {
            return Ok(ControlFlow::Break(()));
        }
        if commit_ts > self.source.view.ts {
            let (key, start_ts) = (stored_key(key)?, newest.record.start_ts);
            batch.obstacle = Some(Obstacle::Newer { key, start_ts, commit_ts });
            return Ok(ControlFlow::Break(()));
        }
        if newest.is_live(self.source.view.expiry_clock()) {
            batch.is_dated |= newest.record.expires_at.is_some();
            let start = batch.data.len();
            append_stored_key(key, &mut batch.data)?;
            let value = batch.data.len();
            if !batch.keys_only {
                batch.data.extend_from_slice(self.values.of(key, &newest.record)?);
            }
            batch.rows.push(Offsets { key: start, value, end: batch.data.len(), commit_ts });
        }
        Ok(ControlFlow::Continue(()))
    }
}

#[cfg(test)]
mod tests;
