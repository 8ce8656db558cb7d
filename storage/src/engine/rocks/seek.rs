//! Runs a seeking scan with one iterator.
use crate::engine::{Move, Seeker};
use crate::error::StorageError;
use rocksdb::{DB, DBRawIteratorWithThreadMode};

pub(super) fn scan(
    mut rows: DBRawIteratorWithThreadMode<'_, DB>,
    reverse: bool,
    visit: &mut Seeker<'_>,
) -> Result<(), StorageError> {
    if reverse {
        rows.seek_to_last()
    } else {
        rows.seek_to_first()
    }
    while let Some((key, value)) = rows.item() {
        match visit(key, value)? {
            Move::Next if reverse => rows.prev(),
            Move::Next => rows.next(),
            Move::Seek(to) if reverse => {
                rows.seek_for_prev(&to);
                if rows.key() == Some(&to[..]) {
                    rows.prev();
                }
            }
            Move::Seek(to) => rows.seek(&to),
            Move::Stop => return Ok(()),
        }
    }
    rows.status().map_err(StorageError::engine)
}
