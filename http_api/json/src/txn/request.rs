//! Request bodies for the transactional space.
use super::numbers::{BareOr, DecimalIn, IntegerIn};
use super::patch::{FieldIs, PatchStep};
use crate::bytes::BytesIn;
use crate::formats::{Duration, Time};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Keys to read.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KvGetBody {
    /// Keys. Results are returned in the same order.
    #[schema(min_items = 1)]
    pub keys: Vec<BytesIn>,
    /// Time to read at: a timestamp, an RFC 3339 time, or an age such as `-5s`. Default: now.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Time>)]
    pub at: Option<String>,
}

/// A page of rows to read.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KvScanBody {
    /// Key prefix. Cannot be combined with `start` or `end`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<BytesIn>,
    /// Maximum number of rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// Scan in descending key order.
    #[serde(default)]
    pub reverse: bool,
    /// Return keys without values.
    #[serde(default)]
    pub keys_only: bool,
    /// Group the keys that have this after the prefix into `folders`, e.g. `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delimiter: Option<BytesIn>,
    /// `next_cursor` of the previous page. The other fields must stay the same.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// Time to read at: a timestamp, an RFC 3339 time, or an age such as `-5s`. Default: now. All
    /// pages of a scan read the same snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Time>)]
    pub at: Option<String>,
    /// Encoding of keys and values in the reply: `auto`, `utf8`, `b64`, `hex` or `json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^(auto|utf8|b64|hex|json)$")]
    pub enc: Option<String>,
}

/// A single-request transaction.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TxnBody {
    /// Conditions. If all hold, or there are none, `then` runs; otherwise `else` runs.
    #[serde(rename = "if", default)]
    pub conditions: Vec<CompareIn>,
    /// Steps to run if all conditions hold.
    #[serde(default)]
    pub then: Vec<StepIn>,
    /// Steps to run if any condition fails.
    #[serde(rename = "else", default)]
    pub otherwise: Vec<StepIn>,
    /// `optimistic` (default) or `pessimistic`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^(optimistic|pessimistic)$")]
    pub mode: Option<String>,
    /// `snapshot` (default) or `serializable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^(snapshot|serializable)$")]
    pub isolation: Option<String>,
    /// `auto` (default), `async` or `two_phase`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^(auto|async|two_phase)$")]
    pub commit: Option<String>,
    /// How long to wait for a lock, e.g. `500ms`, or `0s` not to wait. By default, the request waits 1s for each
    /// holder, and until its deadline while the lock keeps changing hands.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Duration>)]
    pub lock_wait: Option<String>,
}

/// Options for a new interactive transaction.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BeginBody {
    /// `optimistic` (default) or `pessimistic`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^(optimistic|pessimistic)$")]
    pub mode: Option<String>,
    /// `snapshot` (default) or `serializable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^(snapshot|serializable)$")]
    pub isolation: Option<String>,
    /// `auto` (default), `async` or `two_phase`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^(auto|async|two_phase)$")]
    pub commit: Option<String>,
    /// How long to wait for a lock, e.g. `500ms`, or `0s` not to wait. Default: 1s for each holder. An optimistic
    /// commit may give up after 60 ms if the lock belongs to an older transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Duration>)]
    pub lock_wait: Option<String>,
    /// Idle time after which the transaction is rolled back. Default: `30s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Duration>)]
    pub ttl: Option<String>,
}

/// Steps of an interactive transaction.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OpsBody {
    /// Steps, in order. Each sees the effects of those before it.
    #[schema(min_items = 1)]
    pub ops: Vec<StepIn>,
}

/// A condition on a key. Specify at least one of `exists`, `value`, `version` and `fields`; all
/// specified tests must hold.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CompareIn {
    pub key: BytesIn,
    /// True if the key must exist, false if it must not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// The expected value as a string, or an object of comparisons.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<ValueTest>)]
    pub value: Option<BareOr<ValueIs>>,
    /// The expected version, or an object of comparisons. A missing key has version 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<VersionTest>)]
    pub version: Option<BareOr<VersionIs>>,
    /// Conditions on the fields of a JSON document. A missing key has no fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(min_items = 1)]
    pub fields: Option<Vec<FieldIs>>,
}

/// A condition on a value.
#[derive(ToSchema)]
#[serde(untagged)]
pub enum ValueTest {
    /// The value must equal this string.
    Equal(String),
    /// Comparisons.
    Compared(Box<ValueIs>),
}

/// A condition on a version.
#[derive(ToSchema)]
#[serde(untagged)]
pub enum VersionTest {
    /// The version must equal this number.
    Equal(DecimalIn),
    /// Comparisons.
    Compared(Box<VersionIs>),
}

/// Comparisons on a value, all of which must hold. Values are compared byte by byte. The `…_int`
/// forms compare decimal integers, and fail if the value is not one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ValueIs {
    /// Equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eq: Option<BytesIn>,
    /// Not equal to. Also holds if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ne: Option<BytesIn>,
    /// Less than.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lt: Option<BytesIn>,
    /// Less than or equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub le: Option<BytesIn>,
    /// Greater than.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gt: Option<BytesIn>,
    /// Greater than or equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ge: Option<BytesIn>,
    /// Numerically equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eq_int: Option<IntegerIn>,
    /// Numerically not equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ne_int: Option<IntegerIn>,
    /// Numerically less than.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lt_int: Option<IntegerIn>,
    /// Numerically less than or equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub le_int: Option<IntegerIn>,
    /// Numerically greater than.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gt_int: Option<IntegerIn>,
    /// Numerically greater than or equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ge_int: Option<IntegerIn>,
}

/// Comparisons on a decimal version, all of which must hold. A missing key has version 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VersionIs {
    /// Equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eq: Option<DecimalIn>,
    /// Not equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ne: Option<DecimalIn>,
    /// Older than.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lt: Option<DecimalIn>,
    /// Older than or equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub le: Option<DecimalIn>,
    /// Newer than.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gt: Option<DecimalIn>,
    /// Newer than or equal to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ge: Option<DecimalIn>,
}

/// A step of a transaction: an object with exactly one of these fields.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StepIn {
    /// Read a key.
    Get(GetStep),
    /// Write a key.
    Put(PutStep),
    /// Create a key. The transaction fails if the key already exists.
    Insert(PutStep),
    /// Delete a key.
    Delete(DeleteStep),
    /// Add to a number.
    Add(AddStep),
    /// Read a range.
    Scan(ScanStep),
    /// Lock keys without changing them.
    Lock(LockStep),
    /// Delete and return the first rows in a range that no other transaction has locked.
    Take(TakeStep),
    /// Set a key's time to live without changing its value.
    Touch(TouchStep),
    /// Change and test fields of a JSON document.
    Patch(PatchStep),
}

/// Reads a key.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GetStep {
    pub key: BytesIn,
    /// Require the key to stay unchanged until the commit. A pessimistic transaction locks the key;
    /// an optimistic one checks it for conflicts.
    #[serde(default)]
    pub for_update: bool,
}

/// Writes a key.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PutStep {
    pub key: BytesIn,
    pub value: BytesIn,
    /// Time to live, e.g. `30s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Duration>)]
    pub ttl: Option<String>,
    /// Id of a lease. The row is deleted when it expires or is revoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

/// Deletes a key.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteStep {
    pub key: BytesIn,
}

/// Adds to a decimal integer. A missing key counts as 0.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddStep {
    pub key: BytesIn,
    /// Number to add; may be negative.
    pub by: IntegerIn,
    /// Id of a lease. The row is deleted when it expires or is revoked. If omitted, the row is
    /// detached from any lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

/// Reads a range.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanStep {
    /// Key prefix. Cannot be combined with `start` or `end`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<BytesIn>,
    /// Maximum number of rows. Default: 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// Scan in descending key order.
    #[serde(default)]
    pub reverse: bool,
    /// Return keys without values.
    #[serde(default)]
    pub keys_only: bool,
    /// `next_cursor` of an earlier scan step with the same range, `reverse` and `keys_only`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// Locks keys.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LockStep {
    #[schema(min_items = 1)]
    pub keys: Vec<BytesIn>,
    /// How long to wait for a lock, or `0s` not to wait. Default: the transaction's `lock_wait`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Duration>)]
    pub wait: Option<String>,
}

/// Removes and returns rows, like a worker taking jobs from a queue. Requires `prefix`, or both
/// `start` and `end`. With `prefix`, an optional `start` says where to begin.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeStep {
    /// Key prefix. Cannot be combined with `end`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<BytesIn>,
    /// Maximum number of rows. Default: 1. Each counts as a step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}

/// Sets a time to live.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TouchStep {
    /// Key. If it does not exist, nothing changes.
    pub key: BytesIn,
    /// New time to live, measured from now, e.g. `30s`, or `none` for no expiry.
    pub ttl: String,
    /// Id of a lease. The row is deleted when it expires or is revoked. If omitted, the row is
    /// detached from any lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

/// A lease to grant.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseBody {
    /// Time to live after each keepalive, e.g. `30s`.
    pub ttl: String,
}

/// Which locks to resolve.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResolveBody {
    /// Key prefix. Cannot be combined with `start` or `end`.
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    pub end: Option<BytesIn>,
    /// Only locks of transactions that began by this time: a timestamp, an RFC 3339 time, or an age such as `-5s`.
    /// Default: now.
    #[schema(value_type = Option<Time>)]
    pub began_by: Option<String>,
}

/// A new safe point.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GcBody {
    /// A timestamp, an RFC 3339 time, or an age such as `-10m`. Earlier reads will be rejected.
    #[schema(value_type = Time)]
    pub safe_point: String,
}

/// A barrier that keeps old versions for a service.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BarrierBody {
    /// Keep versions from this time on: a timestamp, an RFC 3339 time, or an age such as `-10m`.
    #[schema(value_type = Time)]
    pub at: String,
    /// Lifetime of the barrier, e.g. `1h`. Default: `jobs.hold`, which is a day.
    #[schema(value_type = Option<Duration>)]
    pub ttl: Option<String>,
}
