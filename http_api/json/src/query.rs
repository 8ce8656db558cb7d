//! Queries and their results.
use crate::bytes::BytesIn;
use crate::convert::Convert;
use crate::error::Problem;
use crate::formats::Time;
use crate::reply::{Decimal, Hex64};
use crate::txn::when::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use troupe_types::report::query::{Executor, Notice, NoticeKind, QueryReport};
use utoipa::ToSchema;

/// A query. Expressions are CEL over `key`, `value` and `json`, the value as a document.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QueryBody {
    /// The keys to read. Default: the whole transactional space.
    #[serde(default)]
    pub from: QueryRange,
    /// Look only at this fraction of the rows. The same keys are chosen every time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(exclusive_minimum = 0, maximum = 1)]
    pub sample: Option<f64>,
    /// Keep the rows for which this expression is true.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The columns to return. Default: `key` and `value`. Cannot be combined with `group_by` or `agg`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub select: Option<Expressions>,
    /// Return one row for each combination of these values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_by: Option<Expressions>,
    /// Aggregates, such as `{"count":{}}` or `{"sum":"json.total"}`: `count`, `distinct`, `sum`, `avg`,
    /// `var_pop`, `var_samp`, `min`, `max`, `first`, `bit_and`, `bit_or`, `bit_xor`, `checksum`, or a
    /// module's `wasm.MODULE.NAME`.
    #[serde(default)]
    pub agg: Vec<BTreeMap<String, Argument>>,
    /// How to sort. Default: by key, or by group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order_by: Option<SortOrder>,
    /// Maximum number of rows to return.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1)]
    pub limit: Option<u64>,
    /// Return the result in pages of at most this many rows. `limit` then applies to all pages together.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1)]
    pub page_size: Option<u64>,
    /// The `next_cursor` of the previous page of the same query. All pages read one snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// Time to read at: a timestamp, an RFC 3339 time, or an age such as `-5s`. Default: now.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Time>)]
    pub at: Option<String>,
    /// The name of the secondary index to use, or `false` for none. Default: the node decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<IndexHint>,
    /// Whether Stores may reuse results for data that has not changed. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<bool>,
    /// Also report what the query cost.
    #[serde(default)]
    pub explain: bool,
}

/// The name of an index, or whether any may be used.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged, expecting = "must be the name of an index, or false")]
pub enum IndexHint {
    Name(String),
    Allowed(bool),
}

/// The keys that a query reads.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QueryRange {
    /// Key prefix. Cannot be combined with `start` or `end`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<BytesIn>,
}

/// One expression, or several.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged, expecting = "must be an expression or an array of expressions")]
pub enum Expressions {
    One(String),
    Many(Vec<String>),
}

/// The argument of an aggregate function: an expression, or `{}` for none.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged, deny_unknown_fields, expecting = "must be an expression, or {} for none")]
pub enum Argument {
    Expression(String),
    None {},
}

/// One column to sort by, or several.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(
    untagged,
    expecting = "must be a column, {\"desc\":COLUMN} for descending order, or an array of these"
)]
pub enum SortOrder {
    Many(Vec<SortBy>),
    One(SortBy),
}

/// A column to sort by, such as `count` or `sum(json.total)`. Without groups, any expression is allowed.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged, deny_unknown_fields)]
pub enum SortBy {
    Ascending(String),
    Descending { desc: String },
}

impl QueryBody {
    /// Takes the plan out of the body.
    ///
    /// # Errors
    /// `UNKNOWN_FIELD` or `PLAN_INVALID` for an entry of `agg` that is not one known function.
    pub fn take_plan<'a, Plan, Via>(&'a mut self) -> Result<Plan, Problem>
    where
        Result<Plan, Problem>: Convert<&'a mut Self, Via>,
    {
        Convert::convert(self)
    }
}

/// The first line of a streamed result.
#[derive(Serialize, ToSchema)]
pub struct QueryHead {
    /// The name of each column.
    pub columns: Vec<String>,
    /// Timestamp of the snapshot.
    #[schema(value_type = String)]
    pub read_ts: Decimal,
}

/// A line that a stream sends while it finds no rows.
#[derive(Serialize, ToSchema)]
pub struct QueryProgress {
    pub rows_scanned: u64,
}

/// The last line of a streamed result.
#[derive(Serialize, ToSchema)]
pub struct QueryEnd {
    /// Always true.
    pub done: bool,
    /// Number of rows.
    pub rows: u64,
    /// Signs that the result may not be what was meant. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub notices: Vec<QueryNotice>,
    /// With `page_size`: the `cursor` for the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explain: Option<Explanation>,
}

/// Something surprising about the rows that a query has read.
#[derive(Serialize, ToSchema)]
pub struct QueryNotice {
    /// `not_json`, `missing_field` or `type_mismatch`.
    #[schema(value_type = String)]
    pub kind: NoticeKind,
    /// The first key whose value is not JSON, the field, or the expression. At most 100 characters are quoted.
    pub subject: String,
    /// For `not_json`: the number of such values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    pub message: String,
}

impl From<Notice> for QueryNotice {
    fn from(Notice { kind, subject, count, message }: Notice) -> Self {
        Self { kind, subject, count, message }
    }
}

/// What a query cost.
#[derive(Serialize, ToSchema)]
pub struct Explanation {
    /// The secondary index that was used.
    pub index: Option<String>,
    /// The digest of each module that was called.
    pub modules: BTreeMap<String, String>,
    /// Number of requests that Regions executed. A large Region takes several.
    pub tasks: u64,
    /// Number of those that were answered from a cache, and scanned nothing.
    pub cached_tasks: u64,
    pub regions: u64,
    pub rows_scanned: u64,
    /// Total size of the keys and values that the Stores read.
    pub bytes_scanned: u64,
    /// Total size of the partial results that the Stores sent to this node.
    pub bytes_received: u64,
    /// In the order of execution.
    pub executors: Vec<ExecutorCost>,
}

/// The work of one executor, summed over all tasks.
#[derive(Serialize, ToSchema)]
pub struct ExecutorCost {
    /// `index_scan`, `scan`, `sample`, `decode`, `filter`, `project`, `aggregate`, `top_n`, `merge` or
    /// `stream_aggregate`.
    #[schema(value_type = String)]
    pub name: Executor,
    /// Number of rows or groups that it passed on.
    pub rows: u64,
    pub time_us: u64,
}

impl<S: Into<QueryReport>> From<S> for Explanation {
    fn from(stats: S) -> Self {
        let stats: QueryReport = stats.into();
        let executors = stats.profile.0.iter().map(|(name, work)| ExecutorCost {
            name: *name,
            rows: work.rows,
            time_us: work.time.as_micros().try_into().unwrap_or(u64::MAX),
        });
        Self {
            index: stats.index,
            modules: stats.modules,
            tasks: stats.tasks,
            cached_tasks: stats.cached_tasks,
            regions: stats.regions,
            rows_scanned: stats.profile.scanned_rows(),
            bytes_scanned: stats.scanned_bytes,
            bytes_received: stats.received_bytes,
            executors: executors.collect(),
        }
    }
}

/// A query that was slow or failed.
#[derive(Serialize, ToSchema)]
pub struct SlowQueryOut {
    /// Its `Kv-Request-Id`.
    #[schema(value_type = String)]
    pub id: Hex64,
    /// Id of the node that received it.
    pub node: u64,
    /// When its response began.
    #[schema(value_type = String, format = DateTime)]
    pub at: WallTime,
    /// The HTTP status of its response.
    pub status: u16,
    pub took_us: u64,
    /// Id of its trace, if it was traced.
    #[schema(value_type = Option<String>)]
    pub trace: Option<Hex64>,
    /// The body of the request; null unless you may read the whole range of the query.
    pub text: Option<String>,
    /// Whether `text` is only the first 4 KiB of the body.
    pub truncated: bool,
}

/// Recent slow queries.
#[derive(Serialize, ToSchema)]
pub struct SlowQueriesOut {
    /// Newest first.
    pub items: Vec<SlowQueryOut>,
    /// Ids of the nodes whose queries are missing.
    pub silent: Vec<u64>,
}
