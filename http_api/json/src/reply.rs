//! Common response types, and response bodies for the raw space.
use crate::bytes::{BytesOut, Enc};
use crate::error::Problem;
use crate::txn::row::RowStyle;
use crate::txn::when::WallTime;
use bytes::Bytes;
use serde::{Serialize, Serializer};
use troupe_types::command::{RawChecksum, RawRow};
use troupe_types::key::user_key;
use troupe_types::raw_value::value_hash;
use troupe_types::{Code, Key};
use utoipa::ToSchema;

/// Serialises a response to JSON.
///
/// # Errors
/// `NOT_UTF8` if the requested encoding cannot represent some bytes. Nothing else can fail.
pub fn to_json<T: Serialize>(reply: &T) -> Result<Vec<u8>, Problem> {
    serde_json::to_vec(reply).map_err(|error| Problem::new(Code::NotUtf8, error.to_string()))
}

/// Serialises a response body, with a trailing newline for terminals. The buffer has no spare
/// capacity, because a slow client can hold it for a long time and only its length is accounted for.
///
/// # Errors
/// As [`to_json`].
pub fn to_body<T: Serialize>(reply: &T) -> Result<Bytes, Problem> {
    let mut text = to_json(reply)?;
    text.push(b'\n');
    // Copy rather than shrink: allocators keep a block that shrinks by less than half.
    Ok(Bytes::copy_from_slice(&text))
}

/// A 64-bit number as a decimal string: JavaScript loses digits above 2^53.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decimal(pub u64);

impl Serialize for Decimal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// A 64-bit number as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hex64(pub u64);

impl std::fmt::Display for Hex64 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Serialize for Hex64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Returns the user key within a stored key.
#[must_use]
pub fn user_part(key: &Key) -> Key {
    user_key(key).unwrap_or_default()
}

/// A row.
#[derive(Debug, Serialize, ToSchema)]
pub struct RowOut {
    pub key: BytesOut,
    /// Value; absent with `keys_only`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<BytesOut>,
    /// Hash of the value, for `If-Match`; absent with `keys_only`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "0a1b2c3d4e5f6071")]
    pub etag: Option<Hex64>,
    /// Milliseconds until the row expires; absent if it never does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

impl RowOut {
    /// Renders `row` in the given style.
    #[must_use]
    pub fn new(row: RawRow, style: RowStyle) -> Self {
        let key = user_part(&row.key);
        Self {
            etag: (!style.keys_only).then(|| Hex64(value_hash(&row.value))),
            ttl_ms: style.ttl_ms(row.expires_at),
            value: (!style.keys_only).then_some(BytesOut::value(&key, row.value, style.enc)),
            key: BytesOut::key(key, style.enc),
        }
    }
}

/// A key that was written.
#[derive(Debug, Serialize, ToSchema)]
pub struct KeyWritten {
    pub key: BytesOut,
    /// Hash of the new value; absent after a delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "0a1b2c3d4e5f6071")]
    pub etag: Option<Hex64>,
}

/// Result for one key of a batch read.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum ItemOut {
    /// The row.
    Found(RowOut),
    /// The key does not exist.
    Missing {
        key: BytesOut,
        /// Always true.
        missing: bool,
    },
}

/// Results of a batch read.
#[derive(Debug, Serialize, ToSchema)]
pub struct ItemsOut {
    /// One result per key, in request order.
    pub items: Vec<ItemOut>,
}

impl ItemsOut {
    /// Renders the result of reading each of the stored keys `keys`.
    #[must_use]
    pub fn new(keys: &[Key], rows: Vec<Option<RawRow>>, style: RowStyle) -> Self {
        let item = |(key, row)| match row {
            Some(row) => ItemOut::Found(RowOut::new(row, style)),
            None => {
                ItemOut::Missing { key: BytesOut::key(user_part(key), style.enc), missing: true }
            }
        };
        Self { items: keys.iter().zip(rows).map(item).collect() }
    }
}

/// A key whose write failed.
#[derive(Debug, Serialize, ToSchema)]
pub struct FailedKey {
    pub key: BytesOut,
    /// Stable error code.
    #[schema(value_type = String)]
    pub code: Code,
    /// Human-readable error message.
    pub detail: String,
}

impl FailedKey {
    /// Converts a stored key and its error.
    #[must_use]
    pub fn new((key, error): (Key, impl Into<Problem>)) -> Self {
        let Problem { code, detail, .. } = error.into();
        let key = BytesOut::key(user_part(&key), Enc::Auto);
        Self { key, code, detail: detail.into_owned() }
    }
}

/// Result of a batch put.
#[derive(Debug, Serialize, ToSchema)]
pub struct WrittenOut {
    /// Number of rows written.
    pub written: u64,
    /// Rows that were not written, or may not have been.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<FailedKey>,
}

/// Result of a batch delete.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeletedOut {
    /// Number of keys that are now absent, including any that did not exist.
    pub keys: u64,
    /// Keys that were not deleted, or may not have been.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<FailedKey>,
    /// Use `keys`.
    #[schema(deprecated, required = false)]
    pub deleted: u64,
}

/// Result of setting the time to live of several keys.
#[derive(Debug, Serialize, ToSchema)]
pub struct TouchedOut {
    /// Number of keys that were changed.
    pub touched: usize,
    /// Keys that were skipped because they do not exist.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<BytesOut>,
    /// New version of the keys; transactional space only.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub version: Option<Decimal>,
    /// Date and time of `version`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub committed_at: Option<WallTime>,
    /// Keys that were not changed, or may not have been; raw space only.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<FailedKey>,
}

/// A page of rows.
#[derive(Debug, Serialize, ToSchema)]
pub struct PageOut {
    /// Rows, in scan order. A short or empty page is not necessarily the last.
    pub items: Vec<RowOut>,
    /// With `delimiter`: the folders, in scan order. Each starts with the prefix and ends with the delimiter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folders: Option<Vec<BytesOut>>,
    /// Cursor for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Why the page ended: `end` (end of the range), `limit` (row limit), `bytes` (size limit) or
    /// `time` (half of the request's `timeout` has elapsed).
    pub stopped_by: &'static str,
}

/// Result of a compare-and-swap.
#[derive(Debug, Serialize, ToSchema)]
pub struct SwappedOut {
    /// Whether the key matched `expect` and was changed.
    pub succeeded: bool,
    /// Previous value; null if there was none.
    pub previous: Option<BytesOut>,
}

/// Result of a range deletion or its dry run.
#[derive(Debug, Serialize, ToSchema)]
pub struct RangeDeletedOut {
    /// Number of Regions that deleted some or all of their part of the range, or would in a dry run.
    pub regions: u64,
    /// Number of rows that would be deleted; only with `dry_run`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// First key of each part that was not deleted, or may not have been.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<FailedKey>,
}

/// Checksum of a range.
#[derive(Debug, Serialize, ToSchema)]
pub struct ChecksumOut {
    /// Number of rows.
    pub rows: u64,
    /// Total size of the keys and values, in bytes.
    pub bytes: u64,
    /// XOR over rows of XXH3-64 of (key length as 4 bytes little endian, key, value).
    #[schema(value_type = String, example = "0a1b2c3d4e5f6071")]
    pub checksum: Hex64,
}

impl From<RawChecksum> for ChecksumOut {
    fn from(sum: RawChecksum) -> Self {
        Self { rows: sum.rows, bytes: sum.bytes, checksum: Hex64(sum.xor) }
    }
}

/// A line of an export. An import accepts it unchanged.
#[derive(Debug, Serialize, ToSchema)]
pub struct ExportRow {
    pub key: BytesOut,
    /// Value; absent with `keys_only`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<BytesOut>,
    /// With `enc=json`: the stored text, if `value` lacks some of its whitespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exact: Option<String>,
    /// When the row expires, in Unix milliseconds; absent if it never does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
}

/// The last line of an export.
#[derive(Debug, Serialize, ToSchema)]
pub struct ExportEnd {
    /// Always true.
    pub done: bool,
    /// Number of rows in the export.
    pub rows: u64,
    /// Checksum of all rows, using the same algorithm as `POST /v1/raw/checksum`.
    #[schema(value_type = String)]
    pub checksum: Hex64,
    /// Timestamp of the read; transactional space only.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub read_ts: Option<Decimal>,
}

/// The fields that every [`ImportProgress`] has.
#[derive(Debug, Serialize, ToSchema)]
pub struct Progress {
    /// Number of rows written so far.
    pub rows: u64,
    /// Total size of the keys and values written, in bytes.
    pub bytes: u64,
}

/// Progress of an import.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Progress)]
pub struct ImportProgress {
    /// Number of rows written so far.
    pub rows: u64,
    /// Total size of the keys and values written, in bytes.
    pub bytes: u64,
    /// Number of rows that have been read, and wait to be sorted. Absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sorting: Option<u64>,
    /// If the import is interrupted, pass this as `resume`. Absent until rows are written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resume: Option<String>,
}

/// The last line of an import.
#[derive(Debug, Serialize, ToSchema)]
pub struct ImportEnd {
    /// Always true.
    pub done: bool,
    /// Number of rows written.
    pub rows: u64,
    /// Total size of the keys and values written, in bytes.
    pub bytes: u64,
    /// Checksum of the imported rows.
    #[schema(value_type = String)]
    pub checksum: Hex64,
    /// Number of rows skipped because they had expired.
    pub expired: u64,
    /// Whether the rows matched an export's closing line. False if there was no such line, in which
    /// case truncation between two lines cannot be detected.
    pub verified: bool,
    /// What the file held: `documents`, `csv`, `etcd` or `consul`. Absent for rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
    /// What was skipped, or read in a way that may surprise. Absent if there is nothing to say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notes: Option<Vec<String>>,
    /// With `dry_run`: the first ten rows, with the values that fit into 64 KiB. Nothing was
    /// written, and the other fields say what would be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<Vec<ExportRow>>,
}
