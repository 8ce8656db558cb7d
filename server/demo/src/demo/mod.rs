//! Starts a small cluster on this machine. All nodes run in this process, or, with `--processes`,
//! in one process each so that they can be killed individually.
//!
//! | file | subject |
//! |---|---|
//! | `plan.rs` | ports, directories and configuration of each node |
//! | `geo.rs` | regions, and the delays between them |
//! | `inside.rs` | nodes as threads of this process |
//! | `processes.rs` | nodes as processes, and the file that describes them for scripts |
//! | `banner.rs` | readiness polling and the welcome banner |
mod banner;
mod geo;
mod inside;
mod plan;
mod processes;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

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
    /// HTTP port of the first node; ports that are in use are skipped.
    pub http_port: u16,
    /// gRPC port of the first node; ports that are in use are skipped.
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
    Settings(#[from] troupe_terminal::CliError),
    #[error("no free port at or above {from}; choose another with --http-port or --grpc-port")]
    NoPort {
        /// The first port tried.
        from: u16,
    },
    #[error("cannot set up the delays between the regions: {source}")]
    Delays {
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

/// Runs the demo until it receives a stop signal.
pub fn run(options: DemoOptions) -> ExitCode {
    exit_code(start(&options, false))
}

/// Like [`run`], but spreads the nodes over three regions with delays between them.
pub fn run_in_regions(options: DemoOptions) -> ExitCode {
    exit_code(start(&options, true))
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

fn start(options: &DemoOptions, in_regions: bool) -> Result<(), DemoError> {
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
    if in_regions {
        geo::separate(&mut plans)?;
    }
    let certs = options.tls.then(|| plan::secure(&mut plans, &folder)).transpose()?;
    let certs = certs.as_deref();
    if options.processes {
        processes::run(options, plans, certs)
    } else {
        inside::run(plans, certs)
    }
}
