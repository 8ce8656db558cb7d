//! `troupe-bench`: measures speed and resource cost, side by side with another system.
//!
//! ```text
//! matrix ── targets/ ─ starts servers in a fresh directory and stops them
//!    │ ──── fill ───── preloads all keys, verifies a sample afterwards
//!    └ ──── measure ── warm-up, window, the servers' resource usage (process)
//!              └ load/ ── threads, clients (mix, client), open loop (schedule)
//!                            └ recorder, books: latencies; possible final values of each key
//! ```
//!
//! | file | subject |
//! |---|---|
//! | `cli.rs`, `options.rs` | the command line; what a run measures, in which order |
//! | `data.rs`, `mix.rs`, `ledger.rs`, `accounts.rs`, `books.rs`, `recorder.rs`, `schedule.rs` | pure parts |
//! | `http/`, `grpc.rs`, `etcd.rs`, `tikv.rs`, `postgres.rs`, `zookeeper.rs` | the protocols |
//! | `machine.rs`, `result.rs` | the result file, and details of the machine |
//! | `routes.rs` | which server leads which keys |
//! | `split.rs` | a load measured while its Region splits |
//! | `tails.rs` | latency during compactions, leader changes and splits |
//! | `sick.rs`, `slow_syncs.rs` | latency while the leading node's disk is slow |
//! | `phases.rs` | prints and verifies benchmarks that have phases |
//! | `idle.rs` | the cost of many idle Regions, and how fast they wake |
//! | `query.rs` | an aggregate over JSON documents, against scans, SQLite and DuckDB |
//! | `trace.rs` | the cost of tracing and of a dashboard |
//! | `table.rs`, `progress.rs` | terminal output |
//! | `groups.rs`, `compare.rs`, `report/` | grouping measurements, comparing results, reports |
//! | `echo/` | the server that the load generator is measured against |
//!
//! The load generator, the servers and the echo server are separate processes. See
//! `docs/internals/benchmarking.md` for how to read the results.
mod accounts;
mod books;
mod cli;
mod client;
mod compare;
mod data;
mod echo;
mod etcd;
mod fill;
mod groups;
mod grpc;
mod http;
mod idle;
mod ledger;
mod load;
mod machine;
mod matrix;
mod measure;
mod mix;
mod options;
mod phases;
mod postgres;
mod process;
mod progress;
mod query;
mod recorder;
mod report;
mod result;
mod routes;
mod schedule;
mod sick;
mod slow_syncs;
mod split;
mod table;
mod tails;
mod targets;
mod tikv;
mod trace;
mod zookeeper;

use clap::Parser;
use cli::{Cli, Command, RunArgs};
use matrix::Run;
use options::{Options, TargetName};
use result::RunResult;
use std::path::Path;
use std::process::ExitCode;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::exit::Exit;
use troupe_terminal::output::{write_line, write_stdout};

/// The load generator shares CPUs with the servers, so its allocations must be cheap.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A load average above this distorts the measurements.
const BUSY: f64 = 0.5;

fn main() -> ExitCode {
    run(Cli::parse()).unwrap_or_else(|error| error.report("troupe-bench"))
}

fn run(cli: Cli) -> Result<ExitCode, CliError> {
    if cli.output == OutputFormat::Csv {
        return Err(CliError::Usage("benchmarks have no -o csv; use -o json".to_owned()));
    }
    match cli.command {
        Command::Run(args) => in_runtime(run_matrix(&args, cli.output)),
        Command::Split(args) => {
            in_runtime(until_stopped(split::run(&args, cli.output))).map(|()| ExitCode::SUCCESS)
        }
        Command::Tails(args) => {
            in_runtime(until_stopped(tails::run(&args, cli.output))).map(|()| ExitCode::SUCCESS)
        }
        Command::Sick(args) => {
            in_runtime(until_stopped(sick::run(&args, cli.output))).map(|()| ExitCode::SUCCESS)
        }
        Command::Idle(args) => {
            in_runtime(until_stopped(idle::run(&args, cli.output))).map(|()| ExitCode::SUCCESS)
        }
        Command::Query(args) => {
            in_runtime(until_stopped(query::run(&args, cli.output))).map(|()| ExitCode::SUCCESS)
        }
        Command::Trace(args) => {
            in_runtime(until_stopped(trace::run(&args, cli.output))).map(|()| ExitCode::SUCCESS)
        }
        Command::Compare { before, after } => {
            compare::run(&before, &after, cli.output).map(|()| ExitCode::SUCCESS)
        }
        Command::Report { result, out } => report::run(&result, &out).map(|()| ExitCode::SUCCESS),
        Command::Echo { protocol, value_bytes } => {
            in_runtime(echo::run(protocol, value_bytes)).map(|()| ExitCode::SUCCESS)
        }
    }
}

fn in_runtime<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|source| CliError::io("cannot start", source))?.block_on(work)
}

/// Drops `work` on a stop signal, which stops everything that it started.
async fn until_stopped<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    tokio::select! {
        result = work => result,
        exit = troupe_demo::scenario::stopped() => Err(CliError::Signal(exit?)),
    }
}

async fn run_matrix(args: &RunArgs, format: OutputFormat) -> Result<ExitCode, CliError> {
    let run = Run { args, options: Options::new(args) };
    check(args, &run.options)?;
    warn_about_machine(&args.dir.clone().unwrap_or_else(std::env::temp_dir));
    let result = until_stopped(run.all()).await?;
    result.write(&args.out)?;
    print(&result, format)?;
    eprintln!("troupe-bench: wrote {}", args.out.display());
    let void = result.repetitions.iter().filter(|repetition| repetition.void.is_some()).count();
    Ok(if void == 0 { ExitCode::SUCCESS } else { Exit::Partial.into() })
}

fn check(args: &RunArgs, options: &Options) -> Result<(), CliError> {
    if args.value_bytes.iter().any(|&bytes| bytes < data::STAMP_BYTES) {
        let least = data::STAMP_BYTES;
        return Err(CliError::Usage(format!("--value-bytes must be at least {least}")));
    }
    if options.targets.contains(&TargetName::Tikv) && args.tikv_pd.is_none() {
        return Err(CliError::Usage("the target tikv needs --tikv-pd or TIKV_PD".to_owned()));
    }
    for &target in &options.targets {
        targets::check_installed(target)?;
        let name = target.as_str();
        if args.nodes != 3 && !name.starts_with("troupe") {
            return Err(CliError::Usage(format!("--nodes does not apply to the target {name}")));
        }
        if args.binary_keys && !matches!(target, TargetName::TroupeGrpc | TargetName::TroupeBatch) {
            return Err(CliError::Usage(format!(
                "--binary-keys needs the target troupe-grpc or troupe-batch, not {name}"
            )));
        }
        if !options.cells.iter().any(|plan| plan.workload.is_for(target)) {
            return Err(CliError::Usage(format!("{name} supports none of these workloads")));
        }
    }
    if args.clients.contains(&0) {
        return Err(CliError::Usage("--clients must be at least 1".to_owned()));
    }
    Ok(())
}

/// Warns about conditions that would distort the results.
fn warn_about_machine(folder: &Path) {
    let machine = machine::Machine::this(folder);
    if machine.file_system == "tmpfs" {
        let folder = folder.display();
        eprintln!(
            "troupe-bench: {folder} is in memory, where syncs are free; choose a disk with --dir"
        );
    }
    let load = machine::load_average();
    if load > BUSY {
        eprintln!("troupe-bench: the machine is busy (load average {load}); expect noise");
    }
}

fn print(result: &RunResult, format: OutputFormat) -> Result<(), CliError> {
    let json = || serde_json::to_value(result).expect("invariant: a result serialises to JSON");
    match format {
        OutputFormat::Table => {
            write_stdout(table::table(result).as_bytes())?;
            write_stdout(report::goal_lines(&groups::groups(result)).as_bytes())
        }
        OutputFormat::Json => write_line(&format!("{:#}", json())),
        OutputFormat::Ndjson | OutputFormat::Csv => write_line(&json().to_string()),
    }
}
