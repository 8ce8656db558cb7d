//! The `replace` command line.
use super::run::{RunOptions, run};
use crate::nemesis::cluster::built_troupe;
use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Start four nodes, fill one Region, replace a replica under steady writes, and kill the
/// receiving node at several stages of the transfer.
#[derive(Debug, Parser)]
#[command(name = "replace")]
pub struct Options {
    /// Region size in GiB.
    #[arg(long, default_value_t = 0.1)]
    gib: f64,
    /// Writes per second, 4 KiB each.
    #[arg(long, default_value_t = 200)]
    rate: u32,
    /// Duration of the baseline measurement [default: 60, or 10 below 1 GiB]
    #[arg(long, value_name = "SECONDS")]
    normal: Option<u64>,
    /// Number of times to kill the receiving node, each at a different stage.
    #[arg(long, default_value_t = 6)]
    kills: usize,
    /// Override a setting of the fast clock profile on all nodes, e.g.
    /// `snapshot.rate-per-second=50MiB`.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// Data directory for the fourth node. Use a separate disk or /dev/shm so that, as in a real
    /// cluster, it does not compete with the other nodes for I/O.
    #[arg(long, value_name = "DIR")]
    fourth: Option<PathBuf>,
    /// Write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Path to the node binary. Defaults to the `troupe` next to this executable.
    #[arg(long, value_name = "PROGRAM")]
    troupe: Option<PathBuf>,
    /// Keep data and logs even if the run passes.
    #[arg(long)]
    keep: bool,
}

/// Runs the replacement test. Exits with 0 if it passes and 1 on a violation.
pub fn main() -> ExitCode {
    let options = Options::parse();
    let folder = tempfile::Builder::new().prefix("replace-").tempdir().expect("a folder").keep();
    let normal = options.normal.unwrap_or(if options.gib < 1.0 { 10 } else { 60 });
    let what = RunOptions {
        gib: options.gib,
        rate: options.rate,
        normal: Duration::from_secs(normal),
        kills: options.kills,
        settings: options.settings,
        troupe: options.troupe.unwrap_or_else(built_troupe),
        // Reuse the name of the run's temporary directory.
        fourth: options.fourth.map(|disk| disk.join(folder.file_name().expect("it has a name"))),
        folder,
    };
    let fourth = what.fourth.clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let report = runtime.expect("a runtime").block_on(run(what));
    println!("{report}");
    if let Some(path) = &options.json
        && let Err(error) = std::fs::write(path, format!("{:#}\n", report.json()))
    {
        eprintln!("cannot write {}: {error}", path.display());
        return ExitCode::from(1);
    }
    if !report.has_passed() {
        return ExitCode::from(1);
    }
    if options.keep {
        println!("kept {}", report.folder.display());
    } else {
        // Best effort: any leftovers are in the temporary directory.
        let _ = std::fs::remove_dir_all(&report.folder);
        let _ = fourth.map(std::fs::remove_dir_all);
    }
    ExitCode::SUCCESS
}
