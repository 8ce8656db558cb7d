//! Reads the locks and commit records of many keys in ascending order, with one iterator for each.
//!
//! A large statement mostly writes neighbouring keys, or new ones with no row between them. One seek then
//! serves many keys, whereas a read of each would search every level again. If the keys turn out to be
//! scattered, the sweep falls back on reads that use the Bloom filters.
use super::snapshot::OwnedSnapshot;
use super::view::View;
use crate::engine::{Cf, KvSnapshot, Visit};
use crate::error::StorageError;
use crate::mvcc::keys::Ordered;
use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{DB, DBRawIteratorWithThreadMode, ErrorKind, ReadOptions};
use troupe_types::{KeyRange, Timestamp};

/// Beyond this many steps, a seek is cheaper.
const MAX_STEPS: usize = 8;
/// A cursor starts with this much credit. A key that needs no seek earns one, and a seek costs [`SEEK_COST`].
const FIRST_CREDIT: u32 = 6;
const SEEK_COST: u32 = 2;
/// A cursor gives up at a longer run of tombstones, which released locks leave behind.
const MAX_HIDDEN_ROWS: u64 = 256;

type Rows<'a> = DBRawIteratorWithThreadMode<'a, DB>;

/// An iterator that only moves forward.
struct Forward<'a> {
    rows: Rows<'a>,
    /// There is no row from this key up to the iterator's. Empty before the first seek.
    clear_from: Vec<u8>,
    credit: u32,
}

impl Forward<'_> {
    /// Moves to the first row from `key` on. Returns `false` if it is better read another way.
    fn reach(&mut self, key: &[u8]) -> bool {
        if self.credit < SEEK_COST || key < &self.clear_from[..] {
            return false;
        }
        let is_behind = |rows: &Rows<'_>| rows.key().is_some_and(|row| row < key);
        for _ in 0..MAX_STEPS {
            if !is_behind(&self.rows) {
                break;
            }
            self.rows.next();
        }
        if self.clear_from.is_empty() || is_behind(&self.rows) {
            self.rows.seek(key);
            self.credit -= SEEK_COST;
        } else {
            self.credit += 1;
        }
        key.clone_into(&mut self.clear_from);
        if self.rows.status().is_err() {
            // The other way reports the error, unless it was only too many tombstones.
            self.credit = 0;
            return false;
        }
        true
    }
}

pub(super) struct Sweep<'a> {
    view: View<'a>,
    /// The engine rows of all keys.
    range: KeyRange,
    locks: Mutex<Option<Forward<'a>>>,
    records: Mutex<Option<Forward<'a>>>,
}

impl<'a> Sweep<'a> {
    pub(super) fn new(snapshot: &'a OwnedSnapshot, range: KeyRange) -> Self {
        let (locks, records) = Default::default();
        Self { view: View::new(snapshot), range, locks, records }
    }

    fn open(&self, cf: Cf) -> Forward<'a> {
        let mut options = ReadOptions::default();
        options.set_max_skippable_internal_keys(MAX_HIDDEN_ROWS);
        let rows = self.view.iterator(options, cf, &self.range);
        Forward { rows, clear_from: Vec::new(), credit: FIRST_CREDIT }
    }
}

impl KvSnapshot for Sweep<'_> {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        if cf == Cf::Lock
            && self.range.contains(key)
            && let Some(mut locks) = self.locks.try_lock()
            && let locks = locks.get_or_insert_with(|| self.open(cf))
            && locks.reach(key)
        {
            let found = locks.rows.item().filter(|(row, _)| *row == key);
            return Ok(found.map(|(_, lock)| Bytes::copy_from_slice(lock)));
        }
        self.view.get(cf, key)
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.view.scan(cf, range, reverse, visit)
    }

    fn scan_versions(
        &self,
        key: &Ordered,
        newest: Timestamp,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        let versions = key.versions(newest);
        // A visitor that reads again finds the cursor taken.
        let mut cursor = self.records.try_lock().filter(|_| self.range.covers(&versions));
        let records = cursor.as_mut().map(|it| it.get_or_insert_with(|| self.open(Cf::Write)));
        let Some(records) = records.and_then(|it| it.reach(&versions.start).then_some(it)) else {
            return self.view.scan_versions(key, newest, visit);
        };
        while let Some((row, record)) = records.rows.item().filter(|(row, _)| **row < *versions.end)
        {
            if visit(row, record).is_break() {
                return Ok(());
            }
            row.clone_into(&mut records.clear_from);
            records.clear_from.push(0);
            records.rows.next();
        }
        match records.rows.status() {
            Err(error) if error.kind() == ErrorKind::Incomplete => {
                records.credit = 0;
                let rest = KeyRange::new(records.clear_from.clone(), versions.end);
                self.view.scan(Cf::Write, &rest, false, visit)
            }
            status => status.map_err(StorageError::engine),
        }
    }
}
