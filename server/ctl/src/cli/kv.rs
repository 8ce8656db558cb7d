//! Arguments of `troupe kv`.
use super::{RangeArgs, SpaceName};
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Arg, Args, Subcommand, ValueEnum};
use std::path::PathBuf;

/// Replaces the global `--space` for a command that works only in `space`. The other space is
/// hidden but still parses, so that the command can explain why it does not work.
fn only_in(space: SpaceName) -> Arg {
    let names = [SpaceName::Kv, SpaceName::Raw]
        .map(|name| PossibleValue::new(name.as_str()).hide(name != space));
    let parser =
        PossibleValuesParser::new(names).try_map(|name: String| SpaceName::from_str(&name, false));
    Arg::new("space").long("space").value_name("SPACE").value_parser(parser).help("Space to use")
}

/// Read and write keys and values.
#[derive(Debug, Args)]
pub struct KvArgs {
    /// Interpret keys and values on the command line as hexadecimal
    #[arg(long, global = true)]
    pub hex: bool,
    /// Space to use: transactional, or raw (plain values without versions)
    #[arg(long, global = true, value_enum, default_value_t)]
    pub space: SpaceName,
    /// Use the keyspace with this id [default: 0]
    #[arg(long, global = true, value_name = "ID")]
    pub keyspace: Option<u32>,
    /// Trace the request, and print the trace's URL
    #[arg(long, global = true)]
    pub trace: bool,
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: KvCommand,
}

/// Read and write keys and values.
#[derive(Debug, Subcommand)]
pub enum KvCommand {
    /// Print the values of keys
    Get(GetArgs),
    /// Write a value
    Put(PutArgs),
    /// Delete keys; missing keys are ignored
    #[command(visible_alias = "delete")]
    Del(DelArgs),
    /// List keys and values in order
    Scan(ScanArgs),
    /// Delete and print the first free rows of a range, as a worker takes jobs from a queue
    #[command(arg = only_in(SpaceName::Kv))]
    Take(TakeArgs),
    /// Print the lock and all stored versions of a key
    #[command(arg = only_in(SpaceName::Kv))]
    History(HistoryArgs),
    /// Print the changes of a key or range as they happen, reconnecting if necessary
    Watch(WatchArgs),
    /// Print the keys whose values differ between two times
    Diff(DiffArgs),
    /// Write a value if the current one is as expected (compare-and-swap)
    Cas(CasArgs),
    /// Set the time to live of keys without changing their values
    Touch(TouchArgs),
    /// Change and test fields of a JSON document atomically
    #[command(arg = only_in(SpaceName::Kv))]
    Patch(super::PatchArgs),
    /// Import CSV, JSON, an export, or a dump of etcd or Consul
    Import {
        /// File to read, which may be compressed with gzip; - for stdin
        file: PathBuf,
        /// Fail unless the file ends with an export's closing line, which shows that it is
        /// complete. The rows are written either way
        #[arg(long)]
        verify: bool,
        /// How to read the file.
        #[command(flatten)]
        options: Box<ImportOptions>,
    },
    /// Export a range as NDJSON or CSV, in a form that import accepts
    Export(ExportArgs),
    /// Print the row count, size and checksum of a range (requires --space raw)
    #[command(arg = only_in(SpaceName::Raw))]
    Checksum(RangeArgs),
    /// Delete all keys in a range
    DeleteRange(DeleteRangeArgs),
}

/// Print the values of keys.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// Keys to read
    #[arg(required = true)]
    pub keys: Vec<String>,
    /// Print only the bytes of the value, without a newline (single key only)
    #[arg(long)]
    pub raw: bool,
    /// Read as of a version, an RFC 3339 time, or an age such as -5s
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub at: Option<String>,
    /// Read consistency: leader, linearizable, follower or stale [server default: leader]
    #[arg(long)]
    pub consistency: Option<String>,
    /// With --consistency stale: how old the data may be, e.g. 5s
    #[arg(long, value_name = "TIME", requires = "consistency")]
    pub max_staleness: Option<String>,
    /// Encoding of keys and values in the output: auto, utf8, b64, hex or json
    #[arg(long)]
    pub enc: Option<String>,
}

/// Write a value.
#[derive(Debug, Args)]
pub struct PutArgs {
    /// Key to write
    pub key: String,
    /// Value to write; - for stdin
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    pub value: Option<String>,
    /// Read the value from a file
    #[arg(long)]
    pub file: Option<PathBuf>,
    /// Time to live of the value, e.g. 30s
    #[arg(long)]
    pub ttl: Option<String>,
    /// Attach the key to a lease; it is deleted when the lease expires or is revoked (kv space only)
    #[arg(long, value_name = "ID")]
    pub lease: Option<String>,
    /// Write only if the key does not exist
    #[arg(long, conflicts_with = "if_match")]
    pub if_absent: bool,
    /// Write only if the key still has this version (or this ETag, with --space raw)
    #[arg(long, value_name = "VERSION")]
    pub if_match: Option<String>,
    /// Take effect only once, even if the command is repeated with the same idempotency key
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
}

/// Delete keys.
#[derive(Debug, Args)]
pub struct DelArgs {
    /// Keys to delete
    #[arg(required = true)]
    pub keys: Vec<String>,
    /// Delete only if the key still has this version (or this ETag, with --space raw); single key
    /// only
    #[arg(long, value_name = "VERSION")]
    pub if_match: Option<String>,
    /// Take effect only once, even if the command is repeated with the same idempotency key
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
}

/// Print the lock and all stored versions of a key.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Key to inspect
    pub key: String,
    /// Resume from the cursor printed by a previous call
    #[arg(long)]
    pub cursor: Option<String>,
    /// Encoding of keys and values in the output: auto, utf8, b64, hex or json
    #[arg(long)]
    pub enc: Option<String>,
}

/// Print the changes of a key or range.
#[derive(Debug, Args)]
pub struct WatchArgs {
    /// Key to watch
    #[arg(conflicts_with_all = ["prefix", "start", "end"])]
    pub key: Option<String>,
    /// The range to watch.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Start after a version, an event id, an RFC 3339 time, or an age such as -5s [default: now]
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub from: Option<String>,
    /// Stop after the changes up to this time
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub until: Option<String>,
    /// Print the existing rows first
    #[arg(long)]
    pub initial: bool,
    /// Print previous values too
    #[arg(long)]
    pub old: bool,
    /// Print only these changes, separated by commas: put, delete or expire
    #[arg(long)]
    pub types: Option<String>,
    /// Encoding of keys and values in the output: auto, utf8, b64, hex or json
    #[arg(long)]
    pub enc: Option<String>,
    /// Print keys without values
    #[arg(long)]
    pub keys_only: bool,
}

/// Print the keys whose values differ between two times.
#[derive(Debug, Args)]
pub struct DiffArgs {
    /// The range to compare.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Compare from a version, an RFC 3339 time, or an age such as -5m
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub from: String,
    /// Compare with this later time [default: now]
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub to: Option<String>,
    /// Print keys without values
    #[arg(long)]
    pub keys_only: bool,
}

/// List keys and values in order.
#[derive(Debug, Args)]
pub struct ScanArgs {
    /// The range to scan.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Maximum number of rows
    #[arg(long)]
    pub limit: Option<u64>,
    /// Scan from the last key to the first
    #[arg(long)]
    pub reverse: bool,
    /// Print keys without values
    #[arg(long)]
    pub keys_only: bool,
    /// List one level: group the keys that have this after the prefix into folders, e.g. /
    #[arg(long)]
    pub delimiter: Option<String>,
    /// Resume from the cursor printed by a previous scan
    #[arg(long)]
    pub cursor: Option<String>,
    /// Read as of a version, an RFC 3339 time, or an age such as -5s
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub at: Option<String>,
    /// Read consistency: leader, linearizable, follower or stale [server default: leader]
    #[arg(long)]
    pub consistency: Option<String>,
    /// With --consistency stale: how old the data may be, e.g. 5s
    #[arg(long, value_name = "TIME", requires = "consistency")]
    pub max_staleness: Option<String>,
    /// Encoding of keys and values in the output: auto, utf8, b64, hex or json
    #[arg(long)]
    pub enc: Option<String>,
}

/// Delete and print the first free rows of a range.
#[derive(Debug, Args)]
pub struct TakeArgs {
    /// The range to take from.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Maximum number of rows [server default: 1]
    #[arg(long)]
    pub limit: Option<u64>,
    /// If no row is free, wait this long for one, e.g. 30s
    #[arg(long, value_name = "TIME")]
    pub wait: Option<String>,
    /// Take the rows in a new transaction with this idle timeout; they come back unless it commits
    #[arg(long, value_name = "TIME", conflicts_with = "idempotency_key")]
    pub hold: Option<String>,
    /// Take effect only once, even if the command is repeated with the same idempotency key
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
    /// Encoding of keys and values in the output: auto, utf8, b64, hex or json
    #[arg(long)]
    pub enc: Option<String>,
}

/// Write a value if the current one is as expected.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("expected").required(true))]
#[command(group = clap::ArgGroup::new("new").required(true))]
pub struct CasArgs {
    /// Key to write
    pub key: String,
    /// New value
    #[arg(group = "new")]
    pub value: Option<String>,
    /// Delete the key instead
    #[arg(long, group = "new")]
    pub delete: bool,
    /// Require the key to have this value
    #[arg(long, group = "expected", value_name = "VALUE")]
    pub expect: Option<String>,
    /// Require the key to be absent
    #[arg(long, group = "expected")]
    pub expect_absent: bool,
    /// Require the key to exist
    #[arg(long, group = "expected")]
    pub expect_present: bool,
    /// Time to live of the new value, e.g. 30s
    #[arg(long, conflicts_with = "delete")]
    pub ttl: Option<String>,
}

/// Set the time to live of keys.
#[derive(Debug, Args)]
pub struct TouchArgs {
    /// Keys to change
    #[arg(required = true)]
    pub keys: Vec<String>,
    /// New time to live, e.g. 30s, or `none` to never expire
    #[arg(long)]
    pub ttl: String,
    /// Attach the keys to a lease; they are deleted when it expires or is revoked. If omitted, they
    /// are detached from any lease (kv space only)
    #[arg(long, value_name = "ID")]
    pub lease: Option<String>,
}

/// Import a file.
#[derive(Debug, Args)]
pub struct ImportOptions {
    /// Import documents, with this field or column as their key. Several are joined with /, and
    /// @row is the document's number
    #[arg(long, value_name = "FIELD,…")]
    pub key: Option<String>,
    /// Put this before every key
    #[arg(long)]
    pub prefix: Option<String>,
    /// Check the whole file and print its first documents, but write nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Stop at two documents with one key, or keep the last [server default: error]
    #[arg(long, value_name = "ACTION", value_parser = ["error", "last"])]
    pub duplicates: Option<String>,
    /// Read text in this encoding, e.g. windows-1252 [default: UTF-8 or UTF-16]
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<String>,
    /// Split CSV at this character, or at `tab` [default: detected]
    #[arg(long, value_name = "CHARACTER")]
    pub delimiter: Option<String>,
    /// Read numbers in CSV with this decimal mark [default: detected]
    #[arg(long, value_name = "MARK", value_parser = ["point", "comma"])]
    pub decimal: Option<String>,
    /// Keep these columns of CSV as text, even if they look like numbers
    #[arg(long, value_name = "COLUMN,…")]
    pub text: Option<String>,
    /// Name the columns of CSV that has no header
    #[arg(long, value_name = "NAME,…")]
    pub columns: Option<String>,
    /// Import the elements of this array within a JSON object, e.g. data or result.items
    #[arg(long, value_name = "FIELD")]
    pub array: Option<String>,
    /// Continue an interrupted import of the same file, with the token that it printed
    #[arg(long, value_name = "TOKEN")]
    pub resume: Option<String>,
}

/// Export a range as NDJSON or CSV.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// The range to export.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Maximum number of rows
    #[arg(long)]
    pub limit: Option<u64>,
    /// Read as of a version, an RFC 3339 time, or an age such as -5s
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub at: Option<String>,
    /// Encoding of keys and values in the output: auto, b64, hex or json
    #[arg(long)]
    pub enc: Option<String>,
    /// File to write instead of stdout. A name that ends in .csv, .tsv or .gz selects that format
    #[arg(long, value_name = "FILE")]
    pub to: Option<PathBuf>,
}

/// Delete all keys in a range.
#[derive(Debug, Args)]
pub struct DeleteRangeArgs {
    /// The range to delete.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Allow an unbounded range, with no --start or no --end; requires --confirm
    #[arg(long, conflicts_with = "prefix", requires = "confirm")]
    pub all: bool,
    /// Confirm the deletion by giving the cluster's name
    #[arg(long, value_name = "CLUSTER")]
    pub confirm: Option<String>,
    /// Only count what would be deleted
    #[arg(long)]
    pub dry_run: bool,
}
