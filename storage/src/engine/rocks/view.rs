//! Reads from a RocksDB snapshot, optionally from memory alone or without filling the cache.
use super::snapshot::OwnedSnapshot;
use super::sweep::Sweep;
use super::{copied, handle, seek};
use crate::engine::{Cf, Cursor, DeadView, KvSnapshot, Seeker, Visit};
use crate::error::StorageError;
use crate::mvcc::keys::Ordered;
use bytes::Bytes;
use rocksdb::{DB, DBRawIteratorWithThreadMode, ReadOptions, ReadTier};
use troupe_types::{KeyRange, Timestamp};

/// A scan of more rows than this is too slow for a thread that must not block, even in memory.
const MAX_ROWS_IN_MEMORY: usize = 256;
/// So is a step over more tombstones and overwritten rows than this.
const MAX_HIDDEN_ROWS_IN_MEMORY: u64 = 4096;

impl KvSnapshot for OwnedSnapshot {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        View::new(self).get(cf, key)
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        View::new(self).scan(cf, range, reverse, visit)
    }

    fn seeking_scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Seeker<'_>,
    ) -> Result<(), StorageError> {
        View::new(self).seeking_scan(cf, range, reverse, visit)
    }

    fn scan_versions(
        &self,
        key: &Ordered,
        newest: Timestamp,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        View::new(self).scan_versions(key, newest, visit)
    }

    #[cfg(not(foreign_rocksdb))]
    fn scan_records_of(
        &self,
        rows: &KeyRange,
        times: &std::ops::RangeInclusive<Timestamp>,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        if rows.is_empty() || super::times::scan(self, rows, times, visit) {
            return Ok(());
        }
        // Only the binding can create its errors, so let it run into the same one.
        let uncached = View { fills_cache: false, ..View::new(self) };
        uncached.scan(Cf::Write, rows, false, &mut |_, _| std::ops::ControlFlow::Continue(()))?;
        Err(StorageError::Inconsistent { detail: "cannot read the commit records".to_owned() })
    }

    fn cursor(&self, cf: Cf, range: &KeyRange) -> Option<Box<dyn Cursor + '_>> {
        Some(Box::new(View::new(self).iterator(ReadOptions::default(), cf, range)))
    }

    fn sweep(&self, rows: KeyRange) -> Option<Box<dyn KvSnapshot + '_>> {
        Some(Box::new(Sweep::new(self, rows)))
    }

    fn in_memory(&self) -> Option<Box<dyn KvSnapshot + '_>> {
        Some(Box::new(View { tier: ReadTier::BlockCache, ..View::new(self) }))
    }

    fn uncached(&self) -> Option<Box<dyn KvSnapshot + '_>> {
        Some(Box::new(View { fills_cache: false, ..View::new(self) }))
    }

    fn dead_spans(&self) -> Option<&DeadView> {
        Some(&self.dead)
    }
}

/// A view of a snapshot whose reads are restricted to `tier`.
pub(super) struct View<'a> {
    pub(super) of: &'a OwnedSnapshot,
    pub(super) tier: ReadTier,
    pub(super) fills_cache: bool,
}

impl<'a> View<'a> {
    pub(super) fn new(of: &'a OwnedSnapshot) -> Self {
        Self { of, tier: ReadTier::All, fills_cache: true }
    }

    fn options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_read_tier(self.tier);
        options.fill_cache(self.fills_cache);
        if self.tier == ReadTier::BlockCache {
            options.set_max_skippable_internal_keys(MAX_HIDDEN_ROWS_IN_MEMORY);
        }
        options
    }

    pub(super) fn iterator(
        &self,
        mut options: ReadOptions,
        cf: Cf,
        range: &KeyRange,
    ) -> DBRawIteratorWithThreadMode<'a, DB> {
        options.set_iterate_lower_bound(range.start.as_ref());
        if !range.end.is_empty() {
            options.set_iterate_upper_bound(range.end.as_ref());
        }
        self.of.get().raw_iterator_cf_opt(handle(self.of.db(), cf), options)
    }

    fn scan_with(
        &self,
        options: ReadOptions,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        if range.is_empty() {
            return Ok(());
        }
        let rows = self.iterator(options, cf, range);
        let max_rows =
            if self.tier == ReadTier::BlockCache { MAX_ROWS_IN_MEMORY } else { usize::MAX };
        walk(rows, reverse, max_rows, visit)
    }
}

impl KvSnapshot for View<'_> {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let cf = handle(self.of.db(), cf);
        let found = self.of.get().get_pinned_cf_opt(cf, key, self.options());
        found.map(copied).map_err(StorageError::engine)
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scan_with(self.options(), cf, range, reverse, visit)
    }

    fn seeking_scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Seeker<'_>,
    ) -> Result<(), StorageError> {
        if range.is_empty() {
            return Ok(());
        }
        seek::scan(self.iterator(self.options(), cf, range), reverse, visit)
    }

    fn scan_versions(
        &self,
        key: &Ordered,
        newest: Timestamp,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        let mut options = self.options();
        options.set_prefix_same_as_start(true);
        self.scan_with(options, Cf::Write, &key.versions(newest), false, visit)
    }

    fn dead_spans(&self) -> Option<&DeadView> {
        Some(&self.of.dead)
    }
}

fn walk(
    mut rows: DBRawIteratorWithThreadMode<'_, DB>,
    reverse: bool,
    mut rows_left: usize,
    visit: &mut Visit<'_>,
) -> Result<(), StorageError> {
    if reverse {
        rows.seek_to_last()
    } else {
        rows.seek_to_first()
    }
    while let Some((key, value)) = rows.item() {
        rows_left = rows_left.checked_sub(1).ok_or(StorageError::NotInMemory)?;
        if visit(key, value).is_break() {
            return Ok(());
        }
        if reverse { rows.prev() } else { rows.next() }
    }
    // An iterator also stops on an error, so check its status.
    rows.status().map_err(StorageError::engine)
}
