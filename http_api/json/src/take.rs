//! The request and response of `/v1/kv/take`.
use super::bytes::{BytesIn, BytesOut};
use super::formats::Duration;
use super::reply::Decimal;
use super::txn::row::KvRow;
use serde::{Deserialize, Serialize};
use troupe_types::txn::session::TakeStop;
use utoipa::ToSchema;

/// Rows to take. Requires `prefix`, or both `start` and `end`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeBody {
    /// Key prefix. Cannot be combined with `end`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<BytesIn>,
    /// Maximum number of rows. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// Take the rows in a new interactive transaction with this idle time, e.g. `30s`. They come back
    /// unless it commits. Default: delete them at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Duration>)]
    pub hold: Option<String>,
}

/// Rows that were taken.
#[derive(Debug, Serialize, ToSchema)]
pub struct TakeOut {
    /// Rows, in key order. Empty if none became free in time.
    pub items: Vec<KvRow>,
    /// `limit`, `end`, `locked` or `bytes`, as for a `take` step.
    #[schema(value_type = String)]
    pub stopped_by: TakeStop,
    /// Set if it stopped after skipping too many deleted rows. Use it as the next `start`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_start: Option<BytesOut>,
    /// With `hold`: the id of the transaction that holds the rows, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub txn: Option<String>,
    /// Without `hold`: the commit timestamp of the deletion, if there are rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub version: Option<Decimal>,
    /// True if this is the replayed result of an earlier request with the same Idempotency-Key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repeated: bool,
}
