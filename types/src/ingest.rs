//! Sorted rows on their way into a Region as files. ADR 33 has the rules.
//!
//! ```text
//! caller ─ IngestRow ─► gateway ─ Piece ─► leader ─ SortedFiles, in a Raft entry ─► every replica
//! ```
use crate::codec::{self, slices};
use crate::command::{RawChange, TxnCf};
use crate::ids::{Timestamp, UnixMillis};
use crate::key::{Key, KeyRange, successor};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// A put or delete of a raw or transactional key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngestRow {
    /// Stored key.
    #[serde(deserialize_with = "slices::bytes")]
    pub key: Key,
    /// `None` deletes the key.
    #[serde(deserialize_with = "slices::optional")]
    pub value: Option<Bytes>,
    pub expires_at: Option<UnixMillis>,
    /// Used only by [`Precedence::ByTimestamp`].
    pub ts: Timestamp,
}

impl IngestRow {
    /// Creates a put that never expires.
    #[must_use]
    pub fn put(key: Key, value: Bytes) -> Self {
        Self { value: Some(value), ..Self::delete(key) }
    }

    /// Creates a delete.
    #[must_use]
    pub fn delete(key: Key) -> Self {
        Self { key, value: None, expires_at: None, ts: Timestamp::ZERO }
    }

    /// Estimates the row's stored size before compression.
    #[must_use]
    pub fn bytes(&self) -> usize {
        const OVERHEAD: usize = 48;
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + OVERHEAD
    }
}

impl From<&IngestRow> for RawChange {
    fn from(row: &IngestRow) -> Self {
        let put = |value| Self::Put { value, expires_at: row.expires_at };
        row.value.clone().map_or(Self::Delete, put)
    }
}

/// Decides between a transactional row and the versions that its key already has. A row that wins
/// always commits at a new timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precedence {
    /// The row wins.
    #[default]
    Overwrite,
    /// The row loses to a change that began after [`IngestRow::ts`], which becomes its own start
    /// timestamp. A put that loses is kept in a rollback record, so that it can be reported as a duplicate.
    ByTimestamp,
    /// The row is skipped if its key has changed since this snapshot.
    UnlessChangedSince(Timestamp),
}

/// The conditions under which a [`Piece`] commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    pub precedence: Precedence,
    /// The same in every attempt, so that rows that are already written can be recognised.
    pub start_ts: Timestamp,
    /// New for each attempt. It names the lock that readers wait for, and the commit lands above it.
    pub attempt_ts: Timestamp,
    pub max_commit_ts: Timestamp,
}

impl Terms {
    /// Returns the timestamp since which no commit record may have been garbage-collected.
    #[must_use]
    pub const fn snapshot_ts(&self) -> Timestamp {
        match self.precedence {
            Precedence::UnlessChangedSince(since) => since,
            Precedence::Overwrite | Precedence::ByTimestamp => self.start_ts,
        }
    }
}

/// Rows of one Region. They are packed, so that actors and links pass them on without visiting each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// Starts at the first key, and ends just after the last.
    pub span: KeyRange,
    pub terms: Terms,
    #[serde(deserialize_with = "slices::bytes")]
    pub packed: Bytes,
    /// XXH3 of `packed`.
    pub checksum: u64,
}

impl Piece {
    /// Packs `rows`, which must be sorted.
    ///
    /// # Panics
    /// If there are none.
    #[must_use]
    pub fn pack(rows: &[&IngestRow], terms: Terms) -> Self {
        let (first, last) = (&rows[0].key, &rows[rows.len() - 1].key);
        let span = KeyRange::new(Bytes::copy_from_slice(first), successor(last));
        let packed = Bytes::from(codec::encode(&rows));
        Self { span, terms, checksum: xxh3_64(&packed), packed }
    }

    /// Checks the rows, and returns them as slices of the piece.
    ///
    /// # Errors
    /// Says what is wrong with them.
    pub fn unpack(&self) -> Result<Vec<IngestRow>, &'static str> {
        if xxh3_64(&self.packed) != self.checksum {
            return Err("the rows to ingest do not match their checksum");
        }
        let rows: Vec<IngestRow> = codec::decode_sliced(&self.packed)
            .map_err(|_| "the rows to ingest cannot be decoded")?;
        check_order(&rows)?;
        let is_inside = rows.first().is_some_and(|row| row.key == self.span.start)
            && rows.last().is_some_and(|row| self.span.contains(&row.key));
        if !is_inside {
            return Err("the rows to ingest lie outside their declared range");
        }
        check_timestamps(&rows, self.terms.precedence, self.terms.start_ts).map(|()| rows)
    }
}

/// Checks that the keys of `rows` ascend strictly, and are all raw or all transactional.
pub fn check_order(rows: &[IngestRow]) -> Result<(), &'static str> {
    let (Some(first), Some(last)) = (rows.first(), rows.last()) else { return Ok(()) };
    if !rows.is_sorted_by(|one, next| one.key < next.key) {
        return Err("the keys to ingest must be in ascending order, without duplicates");
    }
    let holds_all = |space: KeyRange| space.contains(&first.key) && space.contains(&last.key);
    if !holds_all(KeyRange::raw_space()) && !holds_all(KeyRange::txn_space()) {
        return Err("the keys to ingest must all be raw or all be transactional");
    }
    Ok(())
}

/// Checks that `rows` have timestamps up to `now`, if `precedence` uses them.
pub fn check_timestamps(
    rows: &[IngestRow],
    precedence: Precedence,
    now: Timestamp,
) -> Result<(), &'static str> {
    let is_invalid = |row: &IngestRow| row.ts == Timestamp::ZERO || row.ts > now;
    if precedence == Precedence::ByTimestamp && rows.iter().any(is_invalid) {
        return Err("the timestamp of a row to ingest is 0 or in the future");
    }
    Ok(())
}

/// The rows of one column family, in the engine's file format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortedFile {
    pub cf: TxnCf,
    #[serde(deserialize_with = "slices::bytes")]
    pub content: Bytes,
    /// XXH3 of `content`.
    pub checksum: u64,
}

impl SortedFile {
    /// Wraps a file that was just built.
    #[must_use]
    pub fn new(cf: TxnCf, content: Bytes) -> Self {
        Self { cf, checksum: xxh3_64(&content), content }
    }

    /// Returns whether the content still matches its checksum.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        xxh3_64(&self.content) == self.checksum
    }
}

/// The files of a [`Piece`], and all that a replica would otherwise have to read them for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortedFiles {
    /// Stored keys.
    pub span: KeyRange,
    /// Ingested in order: values come before the records that refer to them.
    pub files: Vec<SortedFile>,
    pub rows: u64,
    /// The size of the rows before compression.
    pub row_bytes: u64,
    pub earliest_expiry: Option<UnixMillis>,
    /// Whether a commit record hides an older one, deletes its key or expires.
    pub leaves_garbage: bool,
}

impl SortedFiles {
    /// Estimates the size in a Raft entry.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let contents: usize = self.files.iter().map(|file| file.content.len()).sum();
        contents + self.span.start.len() + self.span.end.len()
    }
}
