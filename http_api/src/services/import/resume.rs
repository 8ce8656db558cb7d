//! Says how far an import has come, so that another request can continue it.
//!
//! The node keeps nothing: the client holds a token, and sends the whole file again, to any node. Its
//! header, types and repeated keys are then read as before, and only the writes are skipped.
use crate::error::Problem;
use bytes::Bytes;
use troupe_types::codec;
use troupe_types::command::{RawChecksum, RawRow};
use troupe_types::key::PREFIX_LEN;

/// A token must fit into a URL. A shortened key only makes it skip fewer rows.
const MAX_KEY_BYTES: usize = 256;

/// Identifies the first rows of a file, their order, and where they go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) rows: u64,
    digest: u64,
}

impl Mark {
    /// Marks the start of a file whose rows go to the place with the hash `target`.
    pub(super) const fn start(target: u64) -> Self {
        Self { rows: 0, digest: target }
    }

    /// Moves past a row. `read` covers all rows up to that one.
    pub(super) const fn advance(&mut self, read: &RawChecksum) {
        self.rows = read.rows;
        self.digest = (self.digest.rotate_left(23) ^ read.xor).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

/// A set of written rows: the first `complete` of the file, and the others up to `read` whose keys are
/// less than `below`. With a row, it holds all earlier ones for that key, so no old value can come back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Point {
    pub(super) read: Mark,
    pub(super) complete: u64,
    below: Bytes,
}

impl Point {
    /// All rows up to `read`.
    pub(super) const fn at(read: Mark) -> Self {
        Self { read, complete: read.rows, below: Bytes::new() }
    }

    pub(super) fn within(read: Mark, complete: u64, below: &[u8]) -> Self {
        let below = Bytes::copy_from_slice(&below[..below.len().min(MAX_KEY_BYTES)]);
        Self { read, complete, below }
    }

    pub(super) fn token(&self) -> String {
        let Self { read, complete, below } = self;
        let mut bytes = codec::encode(&(read.digest, read.rows, complete, below));
        // A mistyped token could skip rows that were never written.
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        hex::encode(bytes)
    }

    pub(super) fn parse(token: &str) -> Result<Self, Problem> {
        let parse = || {
            let bytes = hex::decode(token).ok()?;
            let (content, checksum) = bytes.split_last_chunk()?;
            let (digest, rows, complete, below) = codec::decode(content).ok()?;
            let point = Self { read: Mark { rows, digest }, complete, below };
            (crc32c::crc32c(content).to_le_bytes() == *checksum).then_some(point)
        };
        let detail = "--resume must be the whole token that an interrupted import has returned";
        parse().ok_or_else(|| Problem::bad_parameter("resume", detail))
    }
}

/// The work of an earlier attempt, until the file has proved to be the same.
pub(super) struct Earlier {
    pub(super) point: Point,
    pub(super) skipped: RawChecksum,
    pub(super) is_other_file: bool,
}

impl Earlier {
    pub(super) fn new(point: Point) -> Self {
        Self { point, skipped: RawChecksum::default(), is_other_file: false }
    }

    /// Returns whether `row`, which ends at `mark`, is already written. If so, it is counted.
    pub(super) fn skips(&mut self, row: &RawRow, mark: Mark) -> bool {
        let is_written = mark.rows <= self.point.complete || row.key < self.point.below;
        if is_written {
            self.skipped.add(&row.key[PREFIX_LEN..], &row.value);
        }
        is_written
    }

    /// Records that the token belongs to another file, and returns the error.
    pub(super) fn reject(&mut self) -> Problem {
        self.is_other_file = true;
        let detail = format!(
            "the first {} rows are not those of the interrupted import, or go to another place; \
             use the same file and options, or start again without --resume",
            self.point.read.rows
        );
        Problem::bad_parameter("resume", detail)
    }
}
