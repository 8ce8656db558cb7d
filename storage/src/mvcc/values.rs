//! Fetches the long values of a scan. They are stored in the order of their commit records, so a
//! second cursor usually reaches the next one in a single step.
use super::keys::{push_ts, rows_of};
use super::reader::missing;
use super::record::WriteRecord;
use crate::engine::{Cf, Cursor, KvSnapshot};
use crate::error::StorageError;
use bytes::Bytes;
use troupe_types::KeyRange;

/// A cursor costs more than a few gets, which can use the files' filters.
const GETS_BEFORE_CURSOR: usize = 2;

/// The values of the keys in one range.
pub(crate) struct Values<'a> {
    snapshot: &'a dyn KvSnapshot,
    range: KeyRange,
    cursor: Option<Box<dyn Cursor + 'a>>,
    fetched: usize,
    engine_key: Vec<u8>,
    /// The result of the last get.
    value: Option<Bytes>,
}

impl<'a> Values<'a> {
    pub(crate) fn new(snapshot: &'a dyn KvSnapshot, range: KeyRange) -> Self {
        Self { snapshot, range, cursor: None, fetched: 0, engine_key: Vec::new(), value: None }
    }

    /// Returns the value that the `record` of a put gives to the encoded `key`.
    pub(crate) fn of<'v>(
        &'v mut self,
        key: &[u8],
        record: &WriteRecord<&'v [u8]>,
    ) -> Result<&'v [u8], StorageError> {
        if let Some(value) = record.short_value {
            return Ok(value);
        }
        if self.fetched == GETS_BEFORE_CURSOR {
            self.cursor = self.snapshot.cursor(Cf::Default, &rows_of(&self.range));
        }
        self.fetched += 1;
        self.engine_key.clear();
        self.engine_key.extend_from_slice(key);
        push_ts(&mut self.engine_key, record.start_ts);
        let value = match &mut self.cursor {
            Some(cursor) => cursor.find(&self.engine_key)?,
            None => {
                self.value = self.snapshot.get(Cf::Default, &self.engine_key)?;
                self.value.as_deref()
            }
        };
        value.ok_or_else(|| missing(key, record.start_ts))
    }
}
