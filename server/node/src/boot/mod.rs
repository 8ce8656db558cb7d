//! Runs a [`Node`](crate::node::Node) in this process, on real disks and sockets.
//!
//! ```text
//! keys ─► disks ─► network ─► identity (disk, join, or a new cluster) ─► node ─► gRPC ─► HTTP
//! ```
//!
//! | file | subject |
//! |---|---|
//! | `server.rs`, `server/search.rs` | the steps above; finding nodes that have moved |
//! | `disks.rs`, `encryption.rs` | data directories, and their keys |
//! | `identity.rs`, `founding.rs`, `seeds.rs`, `raw_history.rs` | creating and joining a cluster |
//! | `enrol.rs`, `access.rs` | getting and renewing the certificate; following changes to users |
//! | `strays.rs` | refusing to run as a copy, an old image or a second cluster |
//! | `late.rs` | the transport's handle to Stores that start after it |
//! | `health.rs`, `outage.rs` | readiness and metrics; warnings about a lost majority |
//! | `settings.rs`, `tikv_ports.rs` | the cluster's settings, and the ports that they open |
//! | `archive.rs`, `otlp.rs`, `audit.rs` | where recordings, traces and audit events go |
//! | `options.rs`, `sizing.rs` | each component's options; the node's threads and budgets |
//! | `seams.rs` | where the demo injects faults |
//! | `limits.rs` | refusing to start with too few files or threads |
//! | `memory/` | keeping the process within `node.memory` |
//! | `usage.rs` | how busy the threads are, for splits by load |
mod access;
mod archive;
mod audit;
mod disks;
mod encryption;
mod enrol;
mod founding;
mod health;
mod identity;
mod late;
pub mod limits;
mod memory;
mod options;
mod otlp;
mod outage;
mod raw_history;
mod seams;
mod seeds;
mod server;
mod settings;
mod sizing;
mod strays;
mod tikv_ports;
mod usage;

pub use options::node as node_options;
pub use seams::Seams;
pub use server::{Listeners, Server};
pub use settings::BootConfig;
pub(crate) use settings::certificates;
pub(crate) use sizing::{describe_budgets, describe_connections, describe_threads};

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::observe::Observer;
use troupe_actors::runtime::open_files;
use troupe_actors::runtime::real_env::{ThreadSpawner, real_env};
use troupe_config::Config;
use troupe_storage::encryption::{Encryption, KeyError};
use troupe_storage::error::with_causes;
use troupe_storage::{StorageError, failure};
use troupe_terminal::output::print_lossy;

/// Timeout for a graceful shutdown.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// An error that prevents a node from starting.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// A data directory cannot be used.
    #[error("cannot use {}: {source}", folder.display())]
    Folder {
        folder: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The engine or the Raft log failed to open.
    #[error("cannot open the data directory {}: {}", folder.display(), with_causes(source))]
    Unopened {
        /// One of the node's data directories.
        folder: PathBuf,
        /// What RocksDB or the Raft log reported.
        #[source]
        source: StorageError,
    },
    /// The engine or the Raft log failed after opening.
    #[error("cannot read or write the data directories: {}", with_causes(.0))]
    Storage(#[from] StorageError),
    /// The keys of a data directory are not available.
    #[error("{0}. {see}", see = crate::keys::SEE_MANUAL)]
    Keys(#[from] KeyError),
    /// An address cannot be bound.
    #[error("cannot listen on {address}: {source}; choose another with --http or --grpc")]
    Listen {
        address: String,
        #[source]
        source: std::io::Error,
    },
    /// The network runtime or a server failed to start.
    #[error("cannot start networking: {0}")]
    Network(#[source] std::io::Error),
    /// Some directories belong to a cluster while others are new.
    #[error(
        "a data directory is empty, but this node already belongs to a cluster: mount its disk, or start with \
         --join to make it a new Store. See docs/operating/accidents.md#a-node-lost-its-disk"
    )]
    NewDirectoryOnExistingNode,
    /// The database or the Raft log of a node that has served is gone.
    #[error(
        "{} is missing or empty, but this node has served before: mount it or put it back unchanged; if it is lost, \
         run `troupe ctl store drain` for its Store, and start with an empty data directory and --join. \
         See docs/operating/accidents.md#a-node-lost-its-disk",
        folder.display()
    )]
    LostData {
        /// The directory of the database or the Raft log.
        folder: PathBuf,
    },
    /// The first start was interrupted, and this start disagrees on whether to create or join.
    #[error(
        "this node was interrupted while {was} a cluster: restart it {again}, or empty its data directories"
    )]
    Interrupted {
        /// What the first start was doing.
        was: &'static str,
        /// How to restart the node.
        again: &'static str,
    },
    #[error("the data directories belong to different nodes")]
    MixedDirectories,
    /// A directory's `identity` file is corrupt.
    #[error("{} does not contain a number: this node never joined, so remove its data directory", path.display())]
    BadIdentity { path: PathBuf },
    /// PD rejected the request to join.
    #[error("the cluster rejected this node: {detail}")]
    JoinRejected { detail: String },
    /// This node and the cluster do not accept each other's certificates.
    #[error("cannot join the cluster through {why}")]
    Untrusted { why: String },
    /// A new node has the certificate of another machine.
    #[error(
        "node.crt names {hosts}, but this machine cannot listen there; issue another with `troupe cert node HOST`, or, behind NAT, set node.advertise-http and node.advertise-grpc"
    )]
    ForeignCertificate { hosts: String },
    /// The data directory belongs to a node on another host.
    #[error("this data directory belongs elsewhere: {why}")]
    WrongHost { why: String },
    /// The cluster has gone on without this state of the data directories.
    #[error(transparent)]
    Stray(#[from] crate::node::guard::Stray),
    /// No node in the cluster responded in time.
    #[error(
        "cannot join the cluster through {addresses}: {last}; are these HTTP addresses of running nodes?"
    )]
    JoinFailed {
        /// Addresses tried.
        addresses: String,
        /// Last failure.
        last: String,
    },
    /// The node has had repeated fatal failures.
    #[error("this node crashed three times within ten minutes: read {}, fix the cause, then remove that file", mark.display())]
    CrashLoop {
        /// The file that records the reasons.
        mark: PathBuf,
    },
}

/// Runs a node until it receives a stop signal. Logging must be set up.
pub fn run(boot: BootConfig) -> ExitCode {
    run_with(boot, Seams::NONE)
}

pub(crate) fn run_with(boot: BootConfig, seams: Seams) -> ExitCode {
    failure::install_panic_hook(|_| {});
    open_files::raise_limit(1);
    if let Err(error) = limits::check(&boot.config) {
        print_lossy(&format!("troupe: {error}"));
        return ExitCode::FAILURE;
    }
    let result = actix_rt::System::new().block_on(async move {
        seeds::wait_for_own_names(&boot).await;
        // Early, so that a node that cannot listen does not use up its token.
        let listeners = listen(&boot.config).map_err(|error| boot.explain(error))?;
        let boot = boot.unlock()?.wait_for_cluster(&listeners.http).await?;
        let boot = boot.enrol_if_needed().await?.fetch_if_missing().await?;
        let config = boot.config.clone();
        let env = environment_with(&config, boot.keys.first().cloned(), seams);
        let url = boot.url(config.node.reachable_http());
        let marks = config.node.data.first().cloned();
        strays::check_not_expected(&env, &boot, &listeners.grpc).await?;
        let server = Server::start_with(env.clone(), boot, listeners, seams).await?;
        let warden = memory::start(server.node(), &config);
        tracing::info!(%url, "listening");
        let forget = clear_marks_when_healthy(marks, env);
        actix_rt::spawn(forget);
        shutdown_signal().await;
        stop(server).await;
        warden.stop();
        Ok::<(), BootError>(())
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_lossy(&format!("troupe: {error}"));
            match error {
                BootError::Folder { .. }
                | BootError::Unopened { .. }
                | BootError::Storage(_)
                | BootError::Keys(KeyError::Lost(_) | KeyError::InUse(_) | KeyError::Io { .. }) => {
                    ExitCode::from(74)
                }
                BootError::Keys(_) => ExitCode::from(78),
                BootError::Network(_)
                | BootError::Listen { .. }
                | BootError::NewDirectoryOnExistingNode
                | BootError::LostData { .. }
                | BootError::Interrupted { .. }
                | BootError::MixedDirectories
                | BootError::BadIdentity { .. }
                | BootError::JoinRejected { .. }
                | BootError::Untrusted { .. }
                | BootError::ForeignCertificate { .. }
                | BootError::WrongHost { .. }
                | BootError::Stray(_)
                | BootError::JoinFailed { .. }
                | BootError::CrashLoop { .. } => ExitCode::FAILURE,
            }
        }
    }
}

/// Stops gracefully. Another signal ends a wait for other nodes, and at any other time forces the exit.
async fn stop(server: Server) {
    let is_waiting = std::cell::Cell::new(false);
    tokio::select! {
        () = server.wait_while_needed(|| is_waiting.set(true)) => {}
        () = shutdown_signal() => if !is_waiting.get() {
            return tracing::warn!("forcing shutdown");
        }
    }
    tracing::info!("stopping: transferring leadership (repeat the signal to force)");
    tokio::select! {
        () = server.stop(STOP_TIMEOUT) => {}
        () = shutdown_signal() => tracing::warn!("forcing shutdown"),
    }
}

/// Clears the record of earlier fatal failures once the node has run for a full failure window.
async fn clear_marks_when_healthy(folder: Option<PathBuf>, env: Env) {
    env.spawner.sleep(Duration::from_millis(failure::WINDOW_MS)).await;
    if let Some(folder) = folder
        && let Err(error) = failure::clear_marks(&folder)
    {
        tracing::warn!(%error, "cannot clear the record of earlier failures");
    }
}

/// Creates the environment for one node, and starts its actor threads in the current actix system.
/// It has no keys, so on a node with encryption it saves no recordings.
#[must_use]
pub fn environment(config: &Config) -> Env {
    environment_with(config, (!config.encryption.is_on()).then(Encryption::default), Seams::NONE)
}

/// `keys` are those of the first data directory.
fn environment_with(config: &Config, keys: Option<Encryption>, seams: Seams) -> Env {
    let spawner = ThreadSpawner::new(sizing::threads(config).actors);
    let spawner = Arc::new(spawner.with_cores(sizing::cores(config)));
    let place = config.node.data.first().zip(keys);
    let archive = place.map(|(data, keys)| Arc::new(archive::FileArchive::new(data, keys)) as _);
    let mut observer = Observer::new(crate::logs::recent(), archive);
    observer.audit =
        config.node.data.first().map(|data| Arc::new(audit::FileAuditLog::new(data)) as _);
    let env = real_env(options::cells(config), config.actors.trace_spans).with(seams.env);
    env.with_cluster_clock().with(|it| (it.spawner, it.observer) = (spawner, Arc::new(observer)))
}

/// Binds the HTTP and gRPC addresses in `config`.
///
/// # Errors
/// Fails if an address is in use or does not exist.
pub fn listen(config: &Config) -> Result<Listeners, BootError> {
    let bind = |address: &str| {
        TcpListener::bind(address)
            .map_err(|source| BootError::Listen { address: address.to_owned(), source })
    };
    Ok(Listeners { http: bind(&config.node.http_address)?, grpc: bind(&config.node.grpc_address)? })
}

/// Completes at the first SIGTERM or SIGINT.
pub async fn shutdown_signal() {
    use tokio::signal::unix::{SignalKind, signal};
    let terminate = signal(SignalKind::terminate());
    let interrupt = signal(SignalKind::interrupt());
    match (terminate, interrupt) {
        (Ok(mut terminate), Ok(mut interrupt)) => {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        }
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "cannot install signal handlers; stop the process with kill -9");
            std::future::pending::<()>().await;
        }
    }
}
