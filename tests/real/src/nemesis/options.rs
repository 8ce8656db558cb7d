//! The `nemesis` command line.
use super::cluster::built_troupe;
use super::event::Kind;
use super::keys::Mode;
use super::report::{Judgement, Report};
use super::run::{RunOptions, run};
use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::real_env::SeededRngs;

/// Run three nodes under load, inject kills, pauses, partitions and disk faults, and check that no
/// data is lost.
#[derive(Debug, Parser)]
#[command(name = "nemesis")]
pub struct Options {
    /// Number of fault events to inject.
    #[arg(long, default_value_t = 60)]
    events: usize,
    /// Seed for the choice and timing of events. By default, a random seed is chosen and printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Inject only events of this kind, e.g. `snapshot-kill`. May be repeated.
    #[arg(long = "kind", value_name = "KIND", value_parser = kind)]
    kinds: Vec<Kind>,
    /// Require only progress while a fault lasts, not the promised time. For a busy machine.
    #[arg(long)]
    untimed: bool,
    /// Encrypt the nodes' files.
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    encryption: Mode,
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

fn kind(name: &str) -> Result<Kind, String> {
    let mut kinds = Kind::ROUND.into_iter().map(|(kind, _)| kind);
    kinds.find(|kind| kind.name() == name).ok_or_else(|| {
        let names = Kind::ROUND.map(|(kind, _)| kind.name());
        format!("expected one of {}", names.join(", "))
    })
}

/// Runs the crash test. Exits with 0 if it passes, 1 on a violation, and 2 if inconclusive.
pub fn main() -> ExitCode {
    let options = Options::parse();
    let made_up = || SeededRngs::from_system().rng("seed").between(1, 1_000_000);
    let folder = tempfile::Builder::new().prefix("nemesis-").tempdir().expect("a folder").keep();
    let what = RunOptions {
        seed: options.seed.unwrap_or_else(made_up),
        events: options.events,
        kinds: options.kinds.clone(),
        is_timed: !options.untimed,
        encryption: options.encryption,
        troupe: options.troupe.clone().unwrap_or_else(built_troupe),
        folder,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let report = runtime.expect("a runtime").block_on(run(what));
    end(&options, &report)
}

fn end(options: &Options, report: &Report) -> ExitCode {
    println!("{report}");
    if let Some(path) = &options.json
        && let Err(error) = report.write_json(path)
    {
        eprintln!("cannot write {}: {error}", path.display());
        return ExitCode::from(1);
    }
    match report.judgement() {
        Judgement::Passed if options.keep => println!("kept {}", report.folder.display()),
        Judgement::Passed => {
            // Best effort: any leftovers are in the temporary directory.
            let _ = std::fs::remove_dir_all(&report.folder);
        }
        Judgement::Void => return ExitCode::from(2),
        Judgement::Violated => return ExitCode::from(1),
    }
    ExitCode::SUCCESS
}
