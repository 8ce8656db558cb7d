//! Three nodes of another system, started by `tests/peers/cluster.sh`, which can also be run by hand.
use super::{Guard, Servers};
use crate::client::Protocol;
use crate::options::TargetName;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use troupe_terminal::CliError;

const SCRIPT: &str = include_str!("../../../peers/cluster.sh");
/// The metrics that count etcd's write-ahead log syncs and backend commits.
const ETCD_SYNCS: &[&str] = &[
    "etcd_disk_wal_fsync_duration_seconds_count",
    "etcd_disk_backend_commit_duration_seconds_count",
];

/// The script's description of the nodes it started.
#[derive(Deserialize)]
struct Started {
    endpoints: Vec<String>,
    pids: Vec<u32>,
    version: String,
}

fn script(name: TargetName, action: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-c", SCRIPT, "cluster.sh", name.as_str(), action]).stdin(Stdio::null());
    command
}

fn cannot_run(source: std::io::Error) -> CliError {
    CliError::io("cannot run bash", source)
}

/// Fails if `name` is another system that is not installed.
pub fn check_installed(name: TargetName) -> Result<(), CliError> {
    if !matches!(name, TargetName::Etcd | TargetName::Postgres | TargetName::Zookeeper) {
        return Ok(());
    }
    let output = script(name, "check").output().map_err(cannot_run)?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let why = text.trim().trim_start_matches("cluster.sh: ");
    Err(CliError::NotFound(format!("{why}; install it, or choose other --targets")))
}

/// Stops the nodes on drop.
pub(super) struct Nodes {
    name: TargetName,
    folder: PathBuf,
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if !script(self.name, "stop").arg(&self.folder).status().is_ok_and(|it| it.success()) {
            let (name, folder) = (self.name.as_str(), self.folder.display());
            eprintln!("troupe-bench: {name} may still be running; its data is in {folder}");
        }
    }
}

pub(super) async fn start(
    name: TargetName,
    protocol: Protocol,
    folder: &Path,
) -> Result<Servers, CliError> {
    // Create the guard first, so that nodes are stopped even if the script fails.
    let nodes = Nodes { name, folder: folder.to_owned() };
    let mut script = tokio::process::Command::from(script(name, "start"));
    let running = script.arg(folder).stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let output = running.map_err(cannot_run)?.wait_with_output().await.map_err(cannot_run)?;
    if !output.status.success() {
        return Err(CliError::Failed(format!("{} failed to start; see above", name.as_str())));
    }
    let started: Started = serde_json::from_slice(&output.stdout)
        .map_err(|error| CliError::BadResponse(format!("tests/peers/cluster.sh: {error}")))?;
    Ok(Servers {
        name,
        protocol,
        addresses: started.endpoints,
        pids: started.pids,
        version: started.version,
        syncs: if name == TargetName::Etcd { ETCD_SYNCS } else { &[] },
        disk: None,
        guard: Guard::Peer(nodes),
    })
}
