//! Request bodies for the raw space and the cluster, and those shared by both key spaces.
use crate::bytes::BytesIn;
use crate::formats::Duration;
use crate::txn::request::{KvGetBody, KvScanBody};
use serde::Deserialize;
use utoipa::ToSchema;

/// Keys to read or delete.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KeysBody {
    /// Keys. Results are returned in the same order.
    #[schema(min_items = 1)]
    pub keys: Vec<BytesIn>,
}

impl From<KeysBody> for KvGetBody {
    fn from(KeysBody { keys }: KeysBody) -> Self {
        Self { keys, at: None }
    }
}

/// A new time to live for a set of keys.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TouchBody {
    pub keys: Vec<BytesIn>,
    /// New time to live, measured from now, e.g. `30s`, or `none` for no expiry.
    pub ttl: String,
}

/// A new time to live for a set of keys in the transactional space.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KvTouchBody {
    pub keys: Vec<BytesIn>,
    /// New time to live, measured from now, e.g. `30s`, or `none` for no expiry.
    pub ttl: String,
    /// Id of a lease. The rows are deleted when it expires or is revoked. If omitted, they are
    /// detached from any lease.
    pub lease: Option<String>,
}

impl From<TouchBody> for KvTouchBody {
    fn from(TouchBody { keys, ttl }: TouchBody) -> Self {
        Self { keys, ttl, lease: None }
    }
}

/// Rows to write.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PutBody {
    /// Rows. If a key appears more than once, the last value wins.
    #[schema(min_items = 1)]
    pub items: Vec<RowIn>,
}

/// One row.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RowIn {
    pub key: BytesIn,
    pub value: BytesIn,
    /// Time to live, e.g. `30s`.
    #[schema(value_type = Option<Duration>)]
    pub ttl: Option<String>,
}

/// A line of an import: an exported or handwritten row.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportRow {
    pub key: BytesIn,
    pub value: BytesIn,
    /// From an export: `value` with its original whitespace. Ignored if `value` has been edited.
    pub exact: Option<String>,
    /// Time to live, e.g. `30s`. Cannot be combined with `expires_at_ms`.
    #[schema(value_type = Option<Duration>)]
    pub ttl: Option<String>,
    /// When the row expires, in Unix milliseconds. Expired rows are skipped.
    pub expires_at_ms: Option<u64>,
}

/// The last line of an export.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trailer {
    /// Always true.
    pub done: bool,
    /// Number of rows in the export.
    pub rows: u64,
    /// Checksum of the export, hexadecimal.
    pub checksum: String,
    /// Timestamp at which an export of the transactional space was read.
    pub read_ts: Option<String>,
}

/// A page of rows to read.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanBody {
    /// Key prefix. Cannot be combined with `start` or `end`.
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    pub end: Option<BytesIn>,
    /// Maximum number of rows.
    pub limit: Option<u64>,
    /// Scan in descending key order.
    #[serde(default)]
    pub reverse: bool,
    /// Return keys without values.
    #[serde(default)]
    pub keys_only: bool,
    /// Group the keys that have this after the prefix into `folders`, e.g. `/`.
    pub delimiter: Option<BytesIn>,
    /// `next_cursor` of the previous page. The other fields must stay the same.
    pub cursor: Option<String>,
    /// Encoding of keys and values in the reply: `auto`, `utf8`, `b64`, `hex` or `json`.
    #[schema(pattern = "^(auto|utf8|b64|hex|json)$")]
    pub enc: Option<String>,
}

impl From<ScanBody> for KvScanBody {
    fn from(body: ScanBody) -> Self {
        let ScanBody { prefix, start, end, limit, reverse, keys_only, delimiter, cursor, enc } =
            body;
        Self { prefix, start, end, limit, reverse, keys_only, delimiter, cursor, enc, at: None }
    }
}

/// A compare-and-swap of one key.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CasBody {
    pub key: BytesIn,
    /// Expected state of the key.
    pub expect: Expect,
    /// The new value.
    pub put: Option<BytesIn>,
    /// Delete the key instead.
    #[serde(default)]
    pub delete: bool,
    /// Time to live of the new value, e.g. `30s`.
    #[schema(value_type = Option<Duration>)]
    pub ttl: Option<String>,
}

/// What a compare-and-swap expects: exactly one of these fields.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Expect {
    /// The key must not exist.
    #[serde(default)]
    pub absent: bool,
    /// The key must exist, with any value.
    #[serde(default)]
    pub present: bool,
    /// The key must have exactly this value.
    pub value: Option<BytesIn>,
}

/// A range to delete: `prefix`, or `start` and `end`. To omit a bound, send `all` and `confirm`.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteRangeBody {
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    pub end: Option<BytesIn>,
    /// Allow `start` or `end` to be omitted, leaving the range unbounded on that side.
    #[serde(default)]
    pub all: bool,
    /// The cluster name. Required with `all`.
    pub confirm: Option<String>,
    /// Count the rows without deleting them.
    #[serde(default)]
    pub dry_run: bool,
}

/// A range: `prefix`, or `start` and `end`. Default: all keys.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RangeBody {
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    pub end: Option<BytesIn>,
}

/// The Store to remove a replica from, or to transfer leadership to.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StoreBody {
    /// Id of the Store.
    pub store: u64,
}

/// The Store to add a replica to.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddPeerBody {
    /// Id of the Store.
    pub store: u64,
    /// Add a learner, which does not vote. A voter on that Store becomes a learner.
    #[serde(default)]
    pub learner: bool,
}

/// The replica to release from quarantine.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseBody {
    /// Id of the Store.
    pub store: u64,
    /// Release the replica even if a consistency check found that its data differs.
    #[serde(default)]
    pub force: bool,
}

/// Source and destination of a replica.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveBody {
    /// Id of the source Store.
    pub from: u64,
    /// Id of the destination Store.
    pub to: u64,
}
