//! A three-node etcd cluster, started by `tests/peers/etcd.sh`, which can also be run by hand.
use super::{Guard, Servers};
use crate::client::Protocol;
use crate::options::TargetName;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use troupe_server::CliError;

const SCRIPT: &str = include_str!("../../../peers/etcd.sh");
/// The metrics that count write-ahead log syncs and backend commits.
const SYNCS: &[&str] = &[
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

/// Returns whether `etcd` is on the `PATH`.
#[must_use]
pub fn is_installed() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join("etcd").is_file())
}

/// Stops the nodes on drop.
pub(super) struct Nodes {
    folder: PathBuf,
}

impl Drop for Nodes {
    fn drop(&mut self) {
        let script = std::process::Command::new("bash")
            .args(["-c", SCRIPT, "etcd.sh", "stop"])
            .arg(&self.folder)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .status();
        if !script.is_ok_and(|status| status.success()) {
            eprintln!(
                "troupe-bench: etcd may still be running; its data is in {}",
                self.folder.display()
            );
        }
    }
}

pub(super) async fn start(folder: &Path) -> Result<Servers, CliError> {
    let failed = |source| CliError::io("cannot run bash", source);
    // Create the guard first, so that nodes are stopped even if the script fails.
    let nodes = Nodes { folder: folder.to_owned() };
    let mut script = Command::new("bash")
        .args(["-s", "start"])
        .arg(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    if let Some(mut input) = script.stdin.take() {
        input.write_all(SCRIPT.as_bytes()).await.map_err(failed)?;
    }
    let output = script.wait_with_output().await.map_err(failed)?;
    if !output.status.success() {
        return Err(CliError::Failed("etcd failed to start; see above".to_owned()));
    }
    let started: Started = serde_json::from_slice(&output.stdout)
        .map_err(|error| CliError::BadResponse(format!("tests/peers/etcd.sh: {error}")))?;
    Ok(Servers {
        name: TargetName::Etcd,
        protocol: Protocol::Grpc,
        addresses: started.endpoints,
        pids: started.pids,
        version: started.version,
        syncs: SYNCS,
        disk: None,
        guard: Guard::Etcd(nodes),
    })
}
