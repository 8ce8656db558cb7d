//! Command-line arguments and their help texts.
use crate::options::{Leaders, Route, TargetName, Workload};
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;
use troupe_terminal::cli::OutputFormat;

/// Measure Troupe's speed and cost, and compare them with other systems.
#[derive(Debug, Parser)]
#[command(name = "troupe-bench", version, max_term_width = 100)]
pub struct Cli {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub output: OutputFormat,
    #[command(subcommand)]
    pub command: Command,
}

/// Run, compare and report on benchmarks.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start clusters, benchmark them, and write the results to a file
    Run(Box<RunArgs>),
    /// Measure a load before, while and after its only Region splits into eight
    Split(SplitArgs),
    /// Measure latency during compactions, leader changes and splits, and compare it with etcd's
    Tails(TailsArgs),
    /// Measure latency while the leading node's disk is slow, and compare it with etcd's
    Sick(SickArgs),
    /// Measure what idle Regions cost, and how fast they wake, fail over and restart
    Idle(IdleArgs),
    /// Measure an aggregate over JSON documents against scans, SQLite and DuckDB
    Query(QueryArgs),
    /// Measure what tracing and a dashboard cost
    Trace(TraceArgs),
    /// Compare two results, and fail if a metric has regressed beyond noise
    Compare {
        /// Baseline result file
        before: PathBuf,
        /// Result file to compare with the baseline
        after: PathBuf,
    },
    /// Write a report with tables and charts
    Report {
        /// Result file
        result: PathBuf,
        /// Directory for the report, its charts and a copy of the result
        #[arg(long, value_name = "DIR", default_value = "docs/benchmarks")]
        out: PathBuf,
    },
    /// Run an echo server for measuring the load generator itself
    #[command(hide = true)]
    Echo {
        /// Protocol to serve
        #[arg(long, value_enum)]
        protocol: EchoProtocol,
        /// Size of the values returned by reads, in bytes
        #[arg(long, default_value_t = 256)]
        value_bytes: usize,
    },
}

/// The protocol of an echo server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum EchoProtocol {
    /// Imitate Troupe's JSON API
    Http,
    /// Imitate etcd's key-value service
    Grpc,
}

/// Start clusters, benchmark them, and write the results to a file.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// Systems to measure, in order [default: troupe,troupe-batch,etcd, and tikv with --tikv-pd]
    #[arg(long, value_enum, value_delimiter = ',')]
    pub targets: Vec<TargetName>,
    /// Run for a minute or two, with fewer clients, sizes and repetitions
    #[arg(long)]
    pub quick: bool,
    /// Number of concurrent clients [default: 1,64,256; quick: 1,256]
    #[arg(long, value_delimiter = ',')]
    pub clients: Vec<usize>,
    /// Workloads to run [default: put,get,mixed; quick: put,get]
    #[arg(long, value_enum, value_delimiter = ',')]
    pub workloads: Vec<Workload>,
    /// Value sizes in bytes [default: 256,1024; quick: 256]
    #[arg(long, value_delimiter = ',')]
    pub value_bytes: Vec<usize>,
    /// Also run an open loop: send this many requests per second without waiting for responses
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: Vec<u32>,
    /// Run only the open loops
    #[arg(long, requires = "rate")]
    pub open_only: bool,
    /// Number of repetitions, each with a fresh cluster [default: 3; quick: 1]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub repetitions: Option<u32>,
    /// Number of keys, all written before the first measurement
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub keys: u32,
    /// Write the keys in sorted order, which is much faster for millions of them
    #[arg(long)]
    pub sorted_preload: bool,
    /// Use binary keys, which spread over all Regions (troupe-grpc and troupe-batch only)
    #[arg(long)]
    pub binary_keys: bool,
    /// Warm-up before each measurement [default: 2s; quick: 1s]
    #[arg(long, value_parser = humantime::parse_duration)]
    pub warm_up: Option<Duration>,
    /// Duration of each measurement [default: 6s; quick: 3s]
    #[arg(long, value_parser = humantime::parse_duration)]
    pub duration: Option<Duration>,
    /// Number of Regions in each of Troupe's two key spaces
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub regions: u32,
    /// Number of Troupe's nodes; a Region has at most three replicas
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=16))]
    pub nodes: u32,
    /// Set a configuration key on every Troupe node; may be repeated
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Parent directory for the servers' temporary data
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// File to write the results to
    #[arg(long, value_name = "FILE", default_value = "bench.json")]
    pub out: PathBuf,
    /// Number of keys to read back after each repetition, to check that no acknowledged write was lost
    #[arg(long, default_value_t = 2000)]
    pub verify: u32,
    /// Which server a client sends requests to; troupe-grpc, troupe-batch, tikv and postgres always use the leader
    #[arg(long, value_enum, default_value_t)]
    pub route: Route,
    /// Who places the leaders of a fresh Troupe cluster
    #[arg(long, value_enum, default_value_t)]
    pub leaders: Leaders,
    /// Number of load generator threads
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub threads: u32,
    /// Number of connections shared by the clients of etcd, troupe-grpc or troupe-http2, rounded up to a multiple of the nodes
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u32).range(1..))]
    pub grpc_connections: u32,
    /// Do not measure the load generator itself
    #[arg(long)]
    pub no_ceiling: bool,
    /// HTTP address of a node, for --targets running; only the first of a list is used
    #[arg(long, env = "TROUPE_URL", value_parser = first_url, default_value = "http://127.0.0.1:20180")]
    pub url: String,
    /// Process ids of the cluster at --url, if it runs on this machine, to measure their CPU and memory
    #[arg(long, value_delimiter = ',')]
    pub pids: Vec<u32>,
    /// Address of the PD of a TiKV cluster with API V1; only the first of a list is used
    #[arg(long, env = "TIKV_PD", value_name = "HOST:PORT", value_parser = first_url)]
    pub tikv_pd: Option<String>,
    /// Process ids of that cluster, if it runs on this machine
    #[arg(long, value_delimiter = ',')]
    pub tikv_pids: Vec<u32>,
    /// Seed for random keys and values
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

/// Measure a load before, while and after its only Region splits into eight.
#[derive(Clone, Debug, Args)]
pub struct SplitArgs {
    /// Number of concurrent clients
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    pub clients: u32,
    /// Run an open loop: send this many requests per second without waiting for responses
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: Option<u32>,
    /// Number of keys, all written before the first measurement
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(8..))]
    pub keys: u32,
    /// Duration of each measurement
    #[arg(long, default_value = "8s", value_parser = humantime::parse_duration)]
    pub duration: Duration,
    /// Parent directory for the servers' temporary data
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Measure latency during compactions, leader changes and splits, and compare it with etcd's.
#[derive(Clone, Debug, Args)]
pub struct TailsArgs {
    /// Send this many gets per second, as many puts, and a twentieth as many scans and multi-gets
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    /// Number of keys, all written before the first measurement
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(8..))]
    pub keys: u32,
    /// Duration of each phase; RocksDB needs about 20s of bulk writes before it compacts
    #[arg(long, default_value = "30s", value_parser = humantime::parse_duration)]
    pub duration: Duration,
    /// Measure only Troupe
    #[arg(long)]
    pub no_etcd: bool,
    /// Parent directory for the servers' temporary data
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Measure latency while the leading node's disk is slow, and compare it with etcd's.
#[derive(Clone, Debug, Args)]
pub struct SickArgs {
    /// Milliseconds to add to each sync of that node, one value after another
    #[arg(long, value_delimiter = ',', default_value = "5,20,80,300,800,3000")]
    pub delays: Vec<u64>,
    /// Send this many puts per second, and as many transfers
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    /// How long to measure before the fault, and again from 15s after it
    #[arg(long, default_value = "6s", value_parser = humantime::parse_duration)]
    pub duration: Duration,
    /// The binary to measure [default: the one next to this program]
    #[arg(long, value_name = "PROGRAM")]
    pub troupe: Option<PathBuf>,
    /// Set a configuration key on every Troupe node; may be repeated
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Measure only Troupe
    #[arg(long)]
    pub no_etcd: bool,
    /// Parent directory for the servers' temporary data
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Measure what idle Regions cost, and how fast they wake, fail over and restart.
#[derive(Clone, Debug, Args)]
pub struct IdleArgs {
    /// Number of Regions, in both key spaces together
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1000..=200_000))]
    pub regions: u32,
    /// Number of nodes; a failover needs three
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=16))]
    pub nodes: u32,
    /// How long to measure the idle cluster
    #[arg(long, default_value = "20s", value_parser = humantime::parse_duration)]
    pub duration: Duration,
    /// Set a configuration key on every node; may be repeated
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Parent directory for the servers' temporary data
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Measure an aggregate over JSON documents against scans, SQLite and DuckDB.
#[derive(Clone, Debug, Args)]
pub struct QueryArgs {
    /// Number of documents
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1000..=100_000_000))]
    pub documents: u32,
    /// Number of Regions that hold the documents
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u32).range(1..=500))]
    pub regions: u32,
    /// Number of measurements of each contender, after one warm-up
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Python interpreter; DuckDB is measured if it can import `duckdb`
    #[arg(long, value_name = "PROGRAM", default_value = "python3")]
    pub python: PathBuf,
    /// Set a configuration key on every node; may be repeated
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Parent directory for the servers' temporary data
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Accepts a list because `TROUPE_URL` is shared with `troupe`, which tries each node in turn.
fn first_url(list: &str) -> Result<String, &'static str> {
    let url = list.split(',').next().unwrap_or_default().trim();
    if url.is_empty() { Err("an address cannot be empty") } else { Ok(url.to_owned()) }
}

/// Measure what tracing and a dashboard cost.
#[derive(Clone, Debug, Args)]
pub struct TraceArgs {
    /// A `troupe` binary built with the feature `troupe-actors/untraced`
    #[arg(long)]
    pub untraced: PathBuf,
    /// Number of measurements, each on fresh clusters
    #[arg(long, default_value_t = 18, value_parser = clap::value_parser!(u16).range(6..))]
    pub rounds: u16,
    /// Directory for the servers' data [default: the temporary directory]
    #[arg(long)]
    pub dir: Option<PathBuf>,
}
