//! `troupe scenario`: runs the scripts in `scenarios/` and the examples that are built in, each against
//! a fresh cluster of real processes, under a time limit.
//!
//! A script starts with its purpose and requirements (`# title: `, `# nodes: `, `# regions: `,
//! `# timeout: `). With `# parallel: yes`, `--jobs` may run it beside other such scripts. It receives
//! these environment variables:
//!
//! | variable | value |
//! |---|---|
//! | `TROUPE_URLS` | space-separated HTTP addresses of the nodes |
//! | `TROUPE_URL` | the first of them, which `troupe` uses by default |
//! | `TROUPE_CONTROL` | JSON file that describes the nodes: id, pid, addresses, data, command |
//! | `TROUPE_CERTS` | the administrator's certificates, with `# options: --tls` |
//! | `TROUPE_BIN` | path to this program |
//! | `TROUPE_LIB` | the helpers of `scenarios/lib.sh`, to be sourced |
//! | `TROUPE_SCRATCH` | a scratch directory, deleted afterwards |
//!
//! A script passes if it exits with 0 in time. Any processes it started are then killed.
mod cluster;
mod examples;
mod find;
mod header;
mod script;

pub use cluster::Cluster;
pub use find::Scenario;
pub use header::Header;

use crate::cli::{ScenarioArgs, ScenarioCommand, ScenarioRunArgs};
use futures::future::try_join_all;
use serde_json::json;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use troupe_terminal::CliError;
use troupe_terminal::address::{GRPC_PORT, HTTP_PORT};
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::clock::now;
use troupe_terminal::exit::Exit;
use troupe_terminal::output::{Cell, column, print_list, write_line};

/// Lists or runs scenarios.
///
/// # Errors
/// Fails if a scenario does not exist or a signal arrives.
pub fn run(args: &ScenarioArgs) -> Result<ExitCode, CliError> {
    let own = find::folder(args.dir.as_deref())?;
    if let ScenarioCommand::New { name } = &args.command {
        return examples::copy_template(own.as_deref().unwrap_or("scenarios".as_ref()), name);
    }
    let examples = examples::unpack()?;
    // `--dir` leaves the examples out.
    let built_in = args.dir.is_none().then_some(examples.path());
    let folders = Vec::from_iter(own.as_deref().into_iter().chain(built_in));
    let ScenarioCommand::Run(run) = &args.command else { return list(&find::all(&folders)?) };
    let scenarios = find::named(&folders, &run.names)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| CliError::io("cannot start", source))?;
    runtime.block_on(run_all(&scenarios, (run, &examples.path().join("lib.sh"))))
}

/// The command's arguments, and the path of `lib.sh`.
type Setup<'a> = (&'a ScenarioRunArgs, &'a Path);

fn list(scenarios: &[Scenario]) -> Result<ExitCode, CliError> {
    let items: Vec<_> = scenarios
        .iter()
        .map(|scenario| {
            json!({
                "name": scenario.name,
                "nodes": scenario.header.nodes,
                "regions": scenario.header.regions,
                "timeout": seconds(scenario.header.timeout),
                "title": scenario.header.title,
            })
        })
        .collect();
    let columns = [
        column("NAME", "/name", Cell::Plain),
        column("NODES", "/nodes", Cell::Plain),
        column("REGIONS", "/regions", Cell::Plain),
        column("TIMEOUT", "/timeout", Cell::Plain),
        column("TITLE", "/title", Cell::Plain),
    ];
    print_list(OutputFormat::Table, &json!({ "items": items }), &columns)?;
    Ok(ExitCode::SUCCESS)
}

async fn run_all(scenarios: &[Scenario], setup: Setup<'_>) -> Result<ExitCode, CliError> {
    let (args, _) = setup;
    let (parallel, serial): (Vec<_>, Vec<_>) =
        scenarios.iter().partition(|it| it.header.is_parallel && args.jobs > 1);
    let run = async {
        let first = run_queue(parallel, args.jobs, setup).await?;
        Ok::<_, CliError>(first + run_queue(serial, 1, setup).await?)
    };
    let failed = tokio::select! {
        failed = run => failed?,
        exit = stopped() => return Err(CliError::Signal(exit?)),
    };
    write_line(&format!("{} passed, {failed} failed", scenarios.len() - failed))?;
    Ok(if failed == 0 { ExitCode::SUCCESS } else { Exit::Failed.into() })
}

/// Runs `jobs` of `scenarios` at a time, and returns how many failed.
async fn run_queue(
    scenarios: Vec<&Scenario>,
    jobs: u16,
    setup: Setup<'_>,
) -> Result<usize, CliError> {
    let queue = RefCell::new(scenarios.into_iter());
    let next = || queue.borrow_mut().next();
    let work = async |slot| {
        let mut failed = 0;
        while let Some(scenario) = next() {
            let prefix =
                if jobs > 1 { format!("     {}: ", scenario.name) } else { "     ".to_owned() };
            let (started, name) = (now(), &scenario.name);
            let outcome = run_one(scenario, slot, &prefix, setup).await;
            let took = format!("{:.1} s", started.elapsed().as_secs_f64());
            failed += usize::from(outcome.is_err());
            match outcome {
                Ok(()) => write_line(&format!("PASS {name} ({took})\n"))?,
                Err(error) => write_line(&format!("FAIL {name} ({took}): {error}\n"))?,
            }
        }
        Ok::<_, CliError>(failed)
    };
    Ok(try_join_all((0..jobs).map(work)).await?.into_iter().sum())
}

/// Waits for SIGINT or SIGTERM and returns the matching exit code.
pub async fn stopped() -> Result<Exit, CliError> {
    let handler =
        |kind| signal(kind).map_err(|source| CliError::io("cannot handle signals", source));
    let (mut interrupt, mut terminate) =
        (handler(SignalKind::interrupt())?, handler(SignalKind::terminate())?);
    Ok(tokio::select! {
        _ = interrupt.recv() => Exit::Interrupted,
        _ = terminate.recv() => Exit::Terminated,
    })
}

/// Runs a scenario in a fresh cluster. Its lines of output begin with `prefix`.
async fn run_one(
    scenario: &Scenario,
    slot: u16,
    prefix: &str,
    (args, lib): Setup<'_>,
) -> Result<(), CliError> {
    let header = &scenario.header;
    write_line(&format!(
        "RUN  {}: {} ({} nodes, {} regions, timeout {})",
        scenario.name,
        header.title,
        header.nodes,
        header.regions,
        seconds(header.timeout),
    ))?;
    let folder = folder(&scenario.name, args.work_dir.as_deref())?;
    let program =
        std::env::current_exe().map_err(|source| CliError::io("cannot start a cluster", source))?;
    // Scenarios check limits on memory and connections, which must not follow the machine.
    let limits = ["node.memory=2GiB", "storage.block-cache=64MiB", "http.workers=1"];
    let limits = Vec::from(limits.map(|it| format!("--set={it}")));
    let options = [limits, header.options.clone(), ports(slot)].concat();
    // Dropping the cluster kills it, also if a signal cancels this future.
    let mut cluster =
        Cluster::start(program, (header.nodes, header.regions), &options, folder.path())?;
    let outcome = match cluster.ready().await {
        Ok(()) => script::run(scenario, &cluster, (folder.path(), lib), prefix).await,
        Err(error) => Err(error),
    };
    if outcome.is_err() || args.keep {
        cluster.stop().await;
        write_line(&format!("{prefix}data and logs: {}", folder.keep().display()))?;
    } else {
        cluster.discard().await;
    }
    outcome
}

/// Gives each slot its own ports. Otherwise a new cluster could take the ports of a restarting node.
fn ports(slot: u16) -> Vec<String> {
    let offset = slot * 100;
    vec![
        format!("--http-port={}", HTTP_PORT + offset),
        format!("--grpc-port={}", GRPC_PORT + offset),
    ]
}

fn folder(name: &str, work_dir: Option<&Path>) -> Result<tempfile::TempDir, CliError> {
    let parent = work_dir.map_or_else(std::env::temp_dir, PathBuf::from);
    let made = std::fs::create_dir_all(&parent).and_then(|()| {
        tempfile::Builder::new().prefix(&format!("troupe-{name}-")).tempdir_in(&parent)
    });
    made.map_err(|source| CliError::io(format!("cannot write to {}", parent.display()), source))
}

fn seconds(duration: Duration) -> String {
    troupe_config::units::duration::to_text(duration)
}

#[cfg(test)]
mod tests;
