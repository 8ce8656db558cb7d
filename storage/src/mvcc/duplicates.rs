//! Finds the keys that an import has written although they had a value.
//!
//! The timestamp that an importer gives a row is the `start_ts` of its record. A put that arrived after
//! one with a later timestamp never became visible, and is stored as a rollback with a value.
use super::keys::{Ordered, rows_of, split, stored_key};
use super::reader::{Reader, missing};
use super::record::WriteRecord;
use crate::engine::{Cf, KvSnapshot};
use crate::error::StorageError;
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use troupe_types::txn::WriteKind;
use troupe_types::{Key, KeyRange, Timestamp};

/// A page ends once it has scanned or returned this much.
const PAGE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy)]
struct Put {
    start_ts: Timestamp,
    /// The timestamp in the record's key.
    stored_at: Timestamp,
    has_lost: bool,
}

/// The puts of one key since its last delete.
#[derive(Default)]
struct Puts {
    list: Vec<Put>,
    is_complete: bool,
}

impl Puts {
    /// Takes the key's records from the newest to the oldest.
    fn add(&mut self, stored_at: Timestamp, record: &WriteRecord<&[u8]>, after: Timestamp) {
        let WriteRecord { kind, start_ts, short_value, .. } = *record;
        match (kind, short_value) {
            _ if self.is_complete => {}
            (WriteKind::Put, _) | (WriteKind::Rollback, Some(_)) => {
                self.list.push(Put { start_ts, stored_at, has_lost: kind == WriteKind::Rollback });
                self.is_complete = kind == WriteKind::Put && stored_at <= after;
            }
            (WriteKind::Delete, _) => {
                self.list.retain(|it| !it.has_lost || it.start_ts > start_ts);
                self.is_complete = true;
            }
            (WriteKind::Lock, _) | (WriteKind::Rollback, None) => {}
        }
    }

    /// Returns the puts after `after` and the one before them, if that makes several.
    fn duplicates(mut self, after: Timestamp) -> Vec<Put> {
        self.list.sort_by_key(|it| std::cmp::Reverse(it.start_ts));
        self.list.dedup_by_key(|it| it.start_ts);
        self.list.truncate(self.list.partition_point(|it| it.start_ts > after) + 1);
        if self.list.len() > 1 { self.list } else { Vec::new() }
    }
}

/// A search for duplicates. All of its pages must come from the same snapshot.
pub struct DuplicateScan {
    rest: Option<KeyRange>,
    after: Timestamp,
    keys_only: bool,
    /// The values are read later, because those of one key may fill many pages.
    found: VecDeque<(Ordered, Put)>,
}

impl DuplicateScan {
    /// Searches the keys in `range` that were written after `after`.
    #[must_use]
    pub fn new(range: &KeyRange, after: Timestamp, keys_only: bool) -> Self {
        Self { rest: Some(rows_of(range)), after, keys_only, found: VecDeque::new() }
    }

    /// Returns whether all pages have been read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.rest.is_none() && self.found.is_empty()
    }

    /// Returns the next keys with their timestamps and values, newest first. A page may be empty.
    pub fn next_page(
        &mut self,
        snapshot: &dyn KvSnapshot,
    ) -> Result<Vec<(Key, Timestamp, Bytes)>, StorageError> {
        if self.found.is_empty() {
            self.search(snapshot.uncached().as_deref().unwrap_or(snapshot))?;
        }
        let (mut page, mut bytes) = (Vec::new(), 0);
        while bytes < PAGE_BYTES {
            let Some((key, put)) = self.found.pop_front() else { break };
            let value = if self.keys_only {
                Bytes::new()
            } else {
                let stored = snapshot.get(Cf::Write, &key.at(put.stored_at))?;
                let stored = stored.ok_or_else(|| missing(key.bytes(), put.start_ts))?;
                Reader::new(snapshot).value(&key, &WriteRecord::decode(&stored)?)?
            };
            bytes += key.bytes().len() + value.len();
            page.push((stored_key(key.bytes())?, put.start_ts, value));
        }
        Ok(page)
    }

    fn search(&mut self, snapshot: &dyn KvSnapshot) -> Result<(), StorageError> {
        let Some(rows) = self.rest.take() else { return Ok(()) };
        let (mut current, mut puts, mut bytes) = (Vec::new(), Puts::default(), 0);
        Reader::new(snapshot).scan(Cf::Write, &rows, false, &mut |row, stored| {
            let (key, stored_at) = split(row)?;
            if key != current {
                if bytes >= PAGE_BYTES {
                    self.rest = Some(KeyRange::new(Bytes::copy_from_slice(key), rows.end.clone()));
                    return Ok(ControlFlow::Break(()));
                }
                self.end_key(&current, std::mem::take(&mut puts));
                key.clone_into(&mut current);
            }
            bytes += row.len() + stored.len();
            puts.add(stored_at, &WriteRecord::decode_borrowed(stored)?, self.after);
            Ok(ControlFlow::Continue(()))
        })?;
        self.end_key(&current, puts);
        Ok(())
    }

    fn end_key(&mut self, key: &[u8], puts: Puts) {
        let duplicates = puts.duplicates(self.after).into_iter();
        self.found.extend(duplicates.map(|put| (Ordered::from_encoded(key), put)));
    }
}
