//! How much data a range holds, and where to divide it. See [`super::KvEngine::survey`].
use super::{Cf, KvSnapshot};
use crate::error::StorageError;
use crate::mvcc::{WriteRecord, keys};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::{AddAssign, ControlFlow};
use troupe_types::key::TXN_PREFIX;
use troupe_types::txn::WriteKind;
use troupe_types::{Key, KeyRange};

/// A piece ends once it holds one part in this many of the data so far. The number of pieces
/// therefore grows with the logarithm of the size.
const PIECE_RATIO: u64 = 64;

/// An amount of data. Locks are not counted, because they are short-lived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeSize {
    /// The uncompressed size of the rows, including old versions.
    pub bytes: u64,
    /// Number of keys that have a value.
    pub keys: u64,
    /// Number of commit records that garbage collection will remove.
    pub old_versions: u64,
    /// The part of `bytes` that the commit records of deleted keys take up.
    pub deleted_bytes: u64,
}

impl AddAssign for RangeSize {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.keys += other.keys;
        self.old_versions += other.old_versions;
        self.deleted_bytes += other.deleted_bytes;
    }
}

/// The distribution of the data in a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// Consecutive pieces of the range, by their first stored key.
    pub pieces: BTreeMap<Key, RangeSize>,
}

impl Survey {
    /// Surveys a range of stored keys. `count` must pass a range of engine keys through the tally.
    pub(super) fn take(
        range: &KeyRange,
        mut count: impl FnMut(&mut Tally, &KeyRange) -> Result<(), StorageError>,
    ) -> Result<Self, StorageError> {
        let is_txn = range.start.first() == Some(&TXN_PREFIX);
        let cfs: &[Cf] = if is_txn { &[Cf::Default, Cf::Write] } else { &[Cf::Default] };
        let mut survey = Self::default();
        for &cf in cfs {
            let mut tally = Tally::new(cf, is_txn);
            count(&mut tally, &range.data_range())?;
            for (first, size) in tally.pieces {
                let first = if is_txn { keys::stored_key(&first).ok() } else { Some(first) };
                // A malformed key takes up space, but cannot be a boundary.
                let first = first.unwrap_or_else(|| range.start.clone());
                *survey.pieces.entry(first).or_default() += size;
            }
        }
        Ok(survey)
    }

    /// Returns the size of the whole range.
    #[must_use]
    pub fn size(&self) -> RangeSize {
        let mut total = RangeSize::default();
        self.pieces.values().for_each(|size| total += *size);
        total
    }

    /// Returns ascending stored keys that divide the range into at most `parts` parts of similar
    /// `weight`. No part is empty, and the versions of a key are never separated.
    #[must_use]
    pub fn split_keys(&self, parts: u64, weight: impl Fn(&RangeSize) -> u64) -> Vec<Key> {
        let total = u128::from(weight(&self.size()));
        let (mut keys, mut before, mut current) = (Vec::new(), 0, 0);
        for (first, size) in &self.pieces {
            let weight = u128::from(weight(size));
            if weight == 0 {
                continue;
            }
            // A piece belongs to the part that contains its middle.
            let part = (2 * before + weight) * u128::from(parts) / (2 * total);
            if before > 0 && part > current {
                keys.push(first.clone());
            }
            (before, current) = (before + weight, part);
        }
        keys
    }
}

/// Counts the rows of one column family, in ascending order.
#[derive(Clone)]
pub(super) struct Tally {
    pub(super) cf: Cf,
    is_txn: bool,
    /// The first key of each piece is an engine key without its timestamp.
    pieces: Vec<(Bytes, RangeSize)>,
    pub(super) total: RangeSize,
    /// The latest key, in the same form.
    key: Vec<u8>,
    /// The newest put or delete of `key`, once it has been seen.
    newest: Option<WriteKind>,
}

impl Tally {
    fn new(cf: Cf, is_txn: bool) -> Self {
        let total = RangeSize::default();
        Self { cf, is_txn, pieces: Vec::new(), total, key: Vec::new(), newest: None }
    }

    /// Counts `rows` until they amount to `max_bytes`. Returns the first row that was not counted.
    pub(super) fn scan(
        &mut self,
        snapshot: &dyn KvSnapshot,
        rows: &KeyRange,
        max_bytes: u64,
    ) -> Result<Option<Bytes>, StorageError> {
        let (until, mut rest) = (self.total.bytes.saturating_add(max_bytes), None);
        snapshot.scan(self.cf, rows, false, &mut |row, value| {
            if self.total.bytes >= until {
                rest = Some(Bytes::copy_from_slice(row));
                return ControlFlow::Break(());
            }
            self.count(row, value);
            ControlFlow::Continue(())
        })?;
        Ok(rest)
    }

    /// Adds `size` to the current piece.
    pub(super) fn add(&mut self, size: RangeSize) {
        if let Some((_, piece)) = self.pieces.last_mut() {
            *piece += size;
            self.total += size;
        }
    }

    fn count(&mut self, row: &[u8], value: &[u8]) {
        self.count_row(row, value.len(), (self.cf == Cf::Write).then_some(value));
    }

    /// Counts a row of [`Cf::Default`] whose value has `size` bytes.
    pub(super) fn count_value(&mut self, row: &[u8], size: usize) {
        self.count_row(row, size, None);
    }

    fn count_row(&mut self, row: &[u8], size: usize, record: Option<&[u8]>) {
        let key = if self.is_txn { keys::split(row).map_or(row, |(key, _)| key) } else { row };
        if key != self.key {
            key.clone_into(&mut self.key);
            self.newest = None;
            let is_full = |(_, piece): &(Bytes, RangeSize)| {
                piece.bytes * PIECE_RATIO >= self.total.bytes
                    || piece.keys * PIECE_RATIO > self.total.keys
            };
            if self.pieces.last().is_none_or(is_full) {
                self.pieces.push((Bytes::copy_from_slice(key), RangeSize::default()));
            }
        }
        let is_key = record.map_or(!self.is_txn, |record| self.is_newest_put(record));
        let bytes = (row.len() + size) as u64;
        self.add(RangeSize {
            bytes,
            deleted_bytes: if self.newest == Some(WriteKind::Delete) { bytes } else { 0 },
            keys: is_key.into(),
            old_versions: (record.is_some() && !is_key).into(),
        });
    }

    fn is_newest_put(&mut self, record: &[u8]) -> bool {
        if self.newest.is_some() {
            return false;
        }
        // Reporting a corrupt record is left to the reads that need it.
        let kind = WriteRecord::decode(record).ok().map(|record| record.kind);
        self.newest = kind.filter(|kind| matches!(kind, WriteKind::Put | WriteKind::Delete));
        kind == Some(WriteKind::Put)
    }
}
