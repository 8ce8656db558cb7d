//! Looks up keys that lie close together with one iterator.
use crate::engine::Cursor;
use crate::error::StorageError;
use rocksdb::{DB, DBRawIteratorWithThreadMode};
use std::cmp::Ordering;

/// Beyond this many steps, a seek is cheaper. Each step over a long value may read a block.
const MAX_STEPS: usize = 4;

impl Cursor for DBRawIteratorWithThreadMode<'_, DB> {
    fn find(&mut self, key: &[u8]) -> Result<Option<&[u8]>, StorageError> {
        for _ in 0..MAX_STEPS {
            match self.key().map(|current| current.cmp(key)) {
                Some(Ordering::Less) => self.next(),
                Some(Ordering::Greater) => self.prev(),
                Some(Ordering::Equal) => return Ok(self.value()),
                None => break,
            }
        }
        self.seek(key);
        self.status().map_err(StorageError::engine)?;
        Ok(self.item().filter(|(found, _)| *found == key).map(|(_, value)| value))
    }
}
