//! A view that has read the lock and newest records of some keys, for a command that needs them twice.
use crate::engine::{Cf, KvSnapshot, Visit};
use crate::error::StorageError;
use crate::mvcc::keys::{Ordered, split};
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_types::{Key, KeyRange, Timestamp};

/// Further keys, and older records, are read from the snapshot each time.
const MAX_KEYS: usize = 16;
const MAX_RECORDS: usize = 4;

struct Record {
    commit_ts: Timestamp,
    /// The row, followed by its value.
    bytes: Vec<u8>,
    row_len: usize,
}

struct Fetched {
    key: Ordered,
    lock: Option<Bytes>,
    /// Newest first, without a gap.
    records: Vec<Record>,
    /// Where the records that were not read begin, unless there are none.
    rest: Option<Timestamp>,
}

impl Fetched {
    fn read(rows: &dyn KvSnapshot, key: &Key, start_ts: Timestamp) -> Result<Self, StorageError> {
        let (key, mut records, mut rest) = (Ordered::of(key), Vec::new(), None);
        let lock = rows.get(Cf::Lock, key.bytes())?;
        let mut failure = None;
        rows.scan_versions(&key, Timestamp::MAX, &mut |row, value| {
            let Ok((_, commit_ts)) = split(row).map_err(|error| failure = Some(error)) else {
                return ControlFlow::Break(());
            };
            records.push(Record { commit_ts, bytes: [row, value].concat(), row_len: row.len() });
            if commit_ts >= start_ts && records.len() < MAX_RECORDS {
                return ControlFlow::Continue(());
            }
            rest = commit_ts.get().checked_sub(1).map(Timestamp);
            ControlFlow::Break(())
        })?;
        failure.map_or(Ok(Self { key, lock, records, rest }), Err)
    }
}

/// Answers every read as `rows` would.
pub(super) struct Prefetched<'a> {
    rows: &'a dyn KvSnapshot,
    keys: Vec<Fetched>,
}

impl<'a> Prefetched<'a> {
    /// Reads the records of `keys` down to the first one before `start_ts`.
    pub(super) fn new<'k>(
        rows: &'a dyn KvSnapshot,
        keys: impl Iterator<Item = &'k Key>,
        start_ts: Timestamp,
    ) -> Result<Self, StorageError> {
        let keys = keys.take(MAX_KEYS).map(|key| Fetched::read(rows, key, start_ts));
        Ok(Self { rows, keys: keys.collect::<Result<_, _>>()? })
    }

    fn find(&self, key: &[u8]) -> Option<&Fetched> {
        self.keys.iter().find(|it| it.key.bytes() == key)
    }
}

impl KvSnapshot for Prefetched<'_> {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        match self.find(key).filter(|_| cf == Cf::Lock) {
            Some(fetched) => Ok(fetched.lock.clone()),
            None => self.rows.get(cf, key),
        }
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.rows.scan(cf, range, reverse, visit)
    }

    fn scan_versions(
        &self,
        key: &Ordered,
        newest: Timestamp,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        let Some(fetched) = self.find(key.bytes()) else {
            return self.rows.scan_versions(key, newest, visit);
        };
        for record in fetched.records.iter().filter(|it| it.commit_ts <= newest) {
            let (row, value) = record.bytes.split_at(record.row_len);
            if visit(row, value).is_break() {
                return Ok(());
            }
        }
        fetched.rest.map_or(Ok(()), |rest| self.rows.scan_versions(key, rest.min(newest), visit))
    }
}
