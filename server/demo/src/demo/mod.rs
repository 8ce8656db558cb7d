//! Starts a small cluster on this machine, with a process for each node or with all nodes in this one.
//!
//! | file | subject |
//! |---|---|
//! | `plan.rs` | ports, directories and configuration of each node |
//! | `geo.rs` | regions, and the distances between them |
//! | `links.rs` | the connections between nodes, which can be delayed, thinned and cut |
//! | `inside.rs` | nodes as threads of this process |
//! | `processes.rs`, `member.rs` | nodes as processes: all of them, and each one |
//! | `banner.rs` | readiness polling and the welcome banner |
//! | `for_test.rs`, `slow_traces.rs` | a cluster that belongs to a test, and what a failed test leaves |
pub(crate) mod banner;
mod for_test;
mod geo;
mod inside;
pub(crate) mod links;
pub(crate) mod member;
mod plan;
mod processes;
pub(crate) mod slow_traces;

use crate::cli::DemoArgs;
use links::Links;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use troupe_terminal::CliError;

/// Settings for the demo cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DemoOptions {
    /// Number of nodes; at least 1.
    pub nodes: u32,
    /// Initial number of Regions in each key space; at least 1.
    pub regions: u32,
    /// Whether to turn off automatic splits, merges and balancing.
    pub fixed_regions: bool,
    /// Overrides for every node, as `section.key=value`.
    pub settings: Vec<String>,
    /// Directory in which to keep the nodes' data, configuration and logs. With `None`, a temporary
    /// directory is used and deleted on exit.
    pub keep: Option<PathBuf>,
    /// Whether to run each node in its own process, so that it can be killed.
    pub processes: bool,
    pub tls: bool,
    /// HTTP port of the first node; ports that are in use are skipped. With 0, the system chooses.
    pub http_port: u16,
    /// gRPC port of the first node; ports that are in use are skipped. With 0, the system chooses.
    pub grpc_port: u16,
    /// Where to write a JSON description of the nodes, for scripts.
    pub control_file: Option<PathBuf>,
    /// Log level of the nodes.
    pub log_level: String,
}

/// Timeout for the whole cluster to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// An error that prevents the demo from starting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DemoError {
    /// A file or directory cannot be used.
    #[error("cannot use {}: {source}", path.display())]
    Files {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error(transparent)]
    Settings(#[from] CliError),
    #[error("no free port at or above {from}; choose another with --http-port or --grpc-port")]
    NoPort {
        /// The first port tried.
        from: u16,
    },
    #[error("cannot set up the links between the nodes: {source}")]
    Links {
        #[source]
        source: std::io::Error,
    },
    #[error("node {node} failed to start: {why}")]
    Node { node: u32, why: String },
    #[error("the cluster was not ready within {} s: {why}", READY_TIMEOUT.as_secs())]
    NotReady {
        /// Failing checks.
        why: String,
    },
}

/// What the command line chooses besides the [`DemoOptions`].
#[derive(Clone, Copy, Default)]
struct Mode {
    in_regions: bool,
    has_faults: bool,
    is_for_test: bool,
    logs_to_terminal: bool,
}

/// Runs the demo until it receives a stop signal. It offers no faults.
pub fn run(options: DemoOptions) -> ExitCode {
    exit_code(start(&options, Mode::default()))
}

/// Runs `troupe demo`.
///
/// # Errors
/// Fails if logging cannot be set up.
pub fn run_command(args: DemoArgs) -> Result<ExitCode, CliError> {
    if let Some(config) = args.as_node {
        return crate::faults::node::run(config);
    }
    troupe_node::logs::init(&args.log_config()?)?;
    troupe_node::sys::create_private_files();
    let mode = Mode {
        in_regions: args.geo,
        has_faults: args.faults || !(args.processes || args.one_process),
        is_for_test: args.for_test,
        logs_to_terminal: !(args.processes || args.for_test),
    };
    let mut options = DemoOptions { processes: !args.one_process, ..args.into() };
    if mode.is_for_test {
        options.settings.splice(..0, for_test::SETTINGS.map(str::to_owned));
    }
    Ok(exit_code(start(&options, mode)))
}

fn exit_code(result: Result<(), DemoError>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("troupe: {error}");
            ExitCode::FAILURE
        }
    }
}

fn start(options: &DemoOptions, mode: Mode) -> Result<(), DemoError> {
    let temporary = match &options.keep {
        Some(_) => None,
        None => Some(
            tempfile::tempdir()
                .map_err(|source| DemoError::Files { path: std::env::temp_dir(), source })?,
        ),
    };
    let folder = match (&options.keep, &temporary) {
        (Some(folder), _) => folder.clone(),
        (None, Some(folder)) => folder.path().to_owned(),
        (None, None) => std::env::temp_dir(),
    };
    let mut plans = plan::make(options, &folder)?;
    if mode.in_regions {
        geo::label(&mut plans);
    }
    // Unless it may get a fault, a link without a delay is direct.
    let delay = |a: &plan::NodePlan, b: &plan::NodePlan| {
        let delay = if mode.in_regions { geo::round_trip(a, b) / 2 } else { Duration::ZERO };
        (mode.has_faults || !delay.is_zero()).then_some(delay)
    };
    let links = Links::start(&mut plans, delay).map_err(|source| DemoError::Links { source })?;
    let certs = options.tls.then(|| plan::secure(&mut plans, &folder)).transpose()?;
    let certs = certs.as_deref();
    if options.processes {
        processes::run((options, mode), plans, links, certs)
    } else {
        inside::run(plans, certs)
    }
}
