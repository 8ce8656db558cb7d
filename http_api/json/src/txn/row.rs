//! Response bodies for reads and writes in the transactional space.
use crate::bytes::{BytesOut, Enc};
use crate::reply::{Decimal, FailedKey, user_part};
use crate::txn::when::WallTime;
use serde::Serialize;
use troupe_types::txn::TxnRow;
use troupe_types::{Key, Timestamp, UnixMillis};
use utoipa::ToSchema;

/// A row and its version.
#[derive(Debug, Serialize, ToSchema)]
pub struct KvRow {
    pub key: BytesOut,
    /// Value; absent with `keys_only`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<BytesOut>,
    /// Commit timestamp, for `If-Match`; absent for the transaction's own writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "455930112233472001")]
    pub version: Option<Decimal>,
    /// Date and time of `version`; only when a single key is read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub committed_at: Option<WallTime>,
    /// Milliseconds until the row expires; absent if it never does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Timestamp of the read; only with `at`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub read_ts: Option<Decimal>,
}

/// Options for rendering rows.
#[derive(Clone, Copy, Debug)]
pub struct RowStyle {
    pub enc: Enc,
    pub keys_only: bool,
    /// Used to compute a row's remaining TTL.
    pub now: UnixMillis,
}

impl RowStyle {
    /// Returns the milliseconds that a row has left to live.
    #[must_use]
    pub fn ttl_ms(self, expires_at: Option<UnixMillis>) -> Option<u64> {
        expires_at.map(|at| at.get().saturating_sub(self.now.get()))
    }
}

impl KvRow {
    /// Renders `row` in the given style.
    #[must_use]
    pub fn new(row: TxnRow, style: RowStyle) -> Self {
        let key = user_part(&row.key);
        Self {
            value: (!style.keys_only).then_some(BytesOut::value(&key, row.value, style.enc)),
            key: BytesOut::key(key, style.enc),
            version: version(row.commit_ts),
            committed_at: None,
            ttl_ms: style.ttl_ms(row.expires_at),
            read_ts: None,
        }
    }
}

/// Returns `ts` as a decimal, or `None` if it is 0.
#[must_use]
pub fn version(ts: Timestamp) -> Option<Decimal> {
    (ts != Timestamp::ZERO).then_some(Decimal(ts.get()))
}

/// Result of reading a key.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum KvItem {
    /// The row.
    Found(KvRow),
    /// The key does not exist.
    Missing {
        key: BytesOut,
        /// Always true.
        missing: bool,
    },
}

impl KvItem {
    /// Renders the result of reading the stored key `key`.
    #[must_use]
    pub fn new(key: &Key, row: Option<TxnRow>, style: RowStyle) -> Self {
        match row {
            Some(row) => Self::Found(KvRow::new(row, style)),
            None => Self::Missing { key: BytesOut::key(user_part(key), style.enc), missing: true },
        }
    }
}

/// Results of a batch read, all from the same snapshot.
#[derive(Debug, Serialize, ToSchema)]
pub struct KvItems {
    /// One result per key, in request order.
    pub items: Vec<KvItem>,
    /// Timestamp of the read.
    #[schema(value_type = String)]
    pub read_ts: Decimal,
}

impl KvItems {
    /// Renders the result of reading each of the stored keys `keys`.
    #[must_use]
    pub fn new(
        keys: &[Key],
        rows: Vec<Option<TxnRow>>,
        read_ts: Timestamp,
        style: RowStyle,
    ) -> Self {
        let items = keys.iter().zip(rows).map(|(key, row)| KvItem::new(key, row, style));
        Self { items: items.collect(), read_ts: Decimal(read_ts.get()) }
    }
}

/// A page of rows, all from the same snapshot.
#[derive(Debug, Serialize, ToSchema)]
pub struct KvPage {
    /// Rows, in scan order. A short or empty page is not necessarily the last.
    pub items: Vec<KvRow>,
    /// With `delimiter`: the folders, in scan order. Each starts with the prefix and ends with the delimiter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folders: Option<Vec<BytesOut>>,
    /// Timestamp of the snapshot; the same for all pages of a scan.
    #[schema(value_type = String)]
    pub read_ts: Decimal,
    /// Cursor for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Why the page ended: `end` (end of the range), `limit` (row limit), `bytes` (size limit) or
    /// `time` (half of the request's `timeout` has elapsed).
    pub stopped_by: &'static str,
}

/// A key that was written or deleted.
#[derive(Debug, Serialize, ToSchema)]
pub struct KvWritten {
    pub key: BytesOut,
    /// Commit timestamp: the key's new version, unless it was deleted.
    #[schema(value_type = String, example = "455930112233472001")]
    pub version: Decimal,
    /// Date and time of `version`.
    #[schema(value_type = String, format = DateTime)]
    pub committed_at: WallTime,
}

/// Result of a batch put.
#[derive(Debug, Serialize, ToSchema)]
pub struct KvBatchWritten {
    /// Number of keys written.
    pub written: usize,
    /// Commit timestamp: the new version of each key.
    #[schema(value_type = String)]
    pub version: Decimal,
    /// Date and time of `version`.
    #[schema(value_type = String, format = DateTime)]
    pub committed_at: WallTime,
    /// Use `version`.
    #[schema(deprecated, value_type = String, required = false)]
    pub commit_ts: Decimal,
}

/// Result of a batch delete.
#[derive(Debug, Serialize, ToSchema)]
pub struct KvBatchDeleted {
    /// Number of keys that are now absent, including any that did not exist.
    pub keys: usize,
    /// Commit timestamp of the deletion.
    #[schema(value_type = String)]
    pub version: Decimal,
    /// Date and time of `version`.
    #[schema(value_type = String, format = DateTime)]
    pub committed_at: WallTime,
    /// Use `version`.
    #[schema(deprecated, value_type = String, required = false)]
    pub commit_ts: Decimal,
    /// Use `keys`.
    #[schema(deprecated, required = false)]
    pub deleted: usize,
}

/// Result of a range deletion or its dry run.
#[derive(Debug, Serialize, ToSchema)]
pub struct KvRangeDeleted {
    /// Number of rows that were deleted, or would be with `dry_run`.
    pub rows: u64,
    /// Where the deletion stopped, and why. Rows from this key on were not deleted, or may not have been.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<FailedKey>,
}
