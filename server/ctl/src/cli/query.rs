//! Arguments of `troupe query`.
use super::RangeArgs;
use clap::Args;

const AFTER_HELP: &str = "\
Expressions use CEL (`==`, `&&`, `||`). `key` and `value` are strings; `json` is the value parsed as
JSON. See docs/using/queries.md.

Examples:
  troupe query --prefix user/ --where 'json.age >= 18' --select key --select json.name
  troupe query --prefix order/ --group-by json.day --agg count --agg 'sum(json.total)'
  troupe query --prefix order/ --order-by 'json.total desc' --limit 10";

/// Filter, sort and aggregate JSON documents on the nodes that hold them.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub struct QueryArgs {
    /// The range to read.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Use the keyspace with this id [default: 0]
    #[arg(long, value_name = "ID")]
    pub keyspace: Option<u32>,
    /// Keep the rows for which this expression is true
    #[arg(long = "where", value_name = "EXPR", allow_hyphen_values = true)]
    pub filter: Option<String>,
    /// Return this column; repeatable [default: key and value]
    #[arg(long, value_name = "EXPR", conflicts_with_all = ["group_by", "agg"])]
    pub select: Vec<String>,
    /// Return one row for each value of this expression; repeatable
    #[arg(long, value_name = "EXPR")]
    pub group_by: Vec<String>,
    /// Compute count, checksum or FUNCTION(EXPR); repeatable. Functions: count, distinct, sum, avg,
    /// var_pop, var_samp, min, max, first, bit_and, bit_or, bit_xor, wasm.MODULE.NAME
    #[arg(long, value_name = "CALL")]
    pub agg: Vec<String>,
    /// Sort by a column or expression, optionally followed by ` desc`; repeatable
    #[arg(long, value_name = "COLUMN")]
    pub order_by: Vec<String>,
    /// Maximum number of rows
    #[arg(long)]
    pub limit: Option<u64>,
    /// Fetch the result in pages of this many rows, all from one snapshot
    #[arg(long, value_name = "ROWS", conflicts_with = "explain")]
    pub page_size: Option<u64>,
    /// Look only at this fraction of the rows, e.g. 0.01
    #[arg(long, value_name = "FRACTION")]
    pub sample: Option<f64>,
    /// Use this index [default: chosen automatically]
    #[arg(long, value_name = "NAME")]
    pub index: Option<String>,
    /// Scan the range even if an index would help
    #[arg(long, conflicts_with = "index")]
    pub no_index: bool,
    /// Bypass the result and column caches
    #[arg(long)]
    pub no_cache: bool,
    /// Also print what the query cost
    #[arg(long)]
    pub explain: bool,
    /// Read as of a version, an RFC 3339 time, or an age such as -5s
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub at: Option<String>,
    /// Read consistency: leader, linearizable, follower or stale [server default: leader]
    #[arg(long)]
    pub consistency: Option<String>,
    /// With --consistency stale: how old the data may be, e.g. 5s
    #[arg(long, value_name = "TIME")]
    pub max_staleness: Option<String>,
}
