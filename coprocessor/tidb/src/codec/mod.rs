//! How TiDB encodes tables and results.
//!
//! ```text
//! row            t TABLE _r HANDLE                    the columns, in format 1 or 2
//! index entry    t TABLE _i INDEX COLUMNS [HANDLE]    the handle of a unique entry, and what the key has lost
//! ```
//! A *handle* identifies a row: an integer, or the columns of a clustered primary key. A *datum*
//! is one value after a byte that names its encoding.
mod cell;
mod chunk;
pub(crate) mod datum;
mod index;
mod json;
pub(crate) mod request;
mod stored;
mod table;

pub(crate) use cell::StoredColumn;
pub(crate) use chunk::ChunkColumn;
pub(crate) use index::IndexReader;
pub(crate) use stored::StoredRows;
pub(crate) use table::TableReader;

use crate::error::{Error, Result};
use troupe_types::key::{PREFIX_LEN, prefix_end};

/// The most that TiDB can be configured to allow in an index.
const MAX_KEY_COLUMNS: usize = 64;

// The ids of columns that are not stored.
const PARTITION_ID: i64 = -2;
const PHYSICAL_TABLE_ID: i64 = -3;
const COMMIT_TS: i64 = -5;

/// A key and its value.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// As the client knows it: with the prefix of a keyspace in API V2, and without in V1.
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub commit_ts: u64,
}

impl Row<'_> {
    pub(crate) fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

/// Returns the table's id and what follows `separator`.
fn split_key<'a>(key: &'a [u8], separator: &[u8]) -> Option<(i64, &'a [u8])> {
    let key = if key.starts_with(b"x") { key.get(PREFIX_LEN..)? } else { key };
    let (table, rest) = key.strip_prefix(b"t")?.split_first_chunk()?;
    Some((datum::ordered_int(*table), rest.strip_prefix(separator)?))
}

/// Returns the table's id and the handle.
pub(crate) fn split_row_key(key: &[u8]) -> Result<(i64, &[u8])> {
    split_key(key, b"_r").ok_or_else(|| Error::malformed("a row key"))
}

/// Returns the table's id, and the indexed columns with any handle.
pub(crate) fn split_index_key(key: &[u8]) -> Result<(i64, &[u8])> {
    let parts = split_key(key, b"_i").and_then(|(table, rest)| Some((table, rest.get(8..)?)));
    parts.ok_or_else(|| Error::malformed("an index key"))
}

/// Returns whether a range can hold only the row with the integer handle `start`.
#[must_use]
pub fn is_single_row(start: &[u8], end: &[u8]) -> bool {
    // A clustered key starts with the flag of a datum.
    let is_int = |handle: &[u8]| handle.len() == 8 && handle[0] > datum::JSON;
    split_key(start, b"_r").is_some_and(|(_, handle)| is_int(handle))
        && end.len() <= start.len()
        && end
            .strip_prefix(&prefix_end(start)[..])
            .is_some_and(|rest| rest.iter().all(|it| *it == 0))
}
