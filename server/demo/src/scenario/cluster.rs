//! Starts, monitors and kills a fresh cluster of real processes, using `troupe demo --processes`.
use crate::sys::{signal_group, signal_process};
use serde::Deserialize;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};
use troupe::http::{ApiRequest, http_client};
use troupe_terminal::CliError;
use troupe_terminal::clock::now;

/// How long a cluster may take to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a cluster may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between readiness checks.
const POLL: Duration = Duration::from_millis(100);

/// The contents of the demo's control file.
#[derive(Debug, Deserialize)]
struct Control {
    nodes: Vec<Node>,
}

#[derive(Debug, Deserialize)]
struct Node {
    pid: u32,
    http: String,
}

/// A running cluster.
pub struct Cluster {
    demo: Child,
    /// The demo's process group id, which equals its process id.
    group: u32,
    pub(super) control: PathBuf,
    pub(super) program: PathBuf,
    /// The administrator's certificates, if the cluster uses TLS.
    pub certs: Option<PathBuf>,
    nodes: u32,
    log: PathBuf,
}

impl Cluster {
    /// Starts a cluster without waiting for it to become ready. `program` is the canonical path of
    /// the `troupe` binary, and `options` are further arguments for `troupe demo`.
    pub fn start(
        program: PathBuf,
        (nodes, regions): (u32, u32),
        options: &[String],
        folder: &Path,
    ) -> Result<Self, CliError> {
        let failed = |source| CliError::io("cannot start a cluster", source);
        let (control, log) = (folder.join("control.json"), folder.join("demo.log"));
        // An earlier cluster in the same folder has left one.
        let _ = fs::remove_file(&control);
        let output = File::create(&log).map_err(failed)?;
        let mut command = Command::new(&program);
        #[cfg(target_os = "linux")]
        crate::sys::die_with_parent(command.as_std_mut());
        let demo = command
            .args(["demo", "--processes", "--nodes", &nodes.to_string()])
            .args(["--regions", &regions.to_string(), "--keep"])
            .arg(folder.join("cluster"))
            .arg("--control-file")
            .arg(&control)
            .args(options)
            .env_remove("TROUPE_CONFIG")
            .stdin(Stdio::null())
            .stdout(output.try_clone().map_err(failed)?)
            .stderr(output)
            .process_group(0)
            .spawn()
            .map_err(failed)?;
        let group = demo.id().unwrap_or_default();
        let certs =
            options.iter().any(|option| option == "--tls").then(|| folder.join("cluster/certs"));
        Ok(Self { demo, group, control, program, certs, nodes, log })
    }

    /// Waits until every node is ready.
    pub async fn ready(&mut self) -> Result<(), CliError> {
        let started = now();
        let mut ready = 0;
        while started.elapsed() < START_TIMEOUT {
            if let Ok(Some(status)) = self.demo.try_wait() {
                let log = fs::read_to_string(&self.log).unwrap_or_default();
                return Err(CliError::Failed(format!("the demo exited ({status}):\n{log}")));
            }
            let urls = self.urls();
            ready = count_ready(&urls, self.certs.as_deref()).await;
            if ready == self.nodes as usize {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
        let (nodes, limit) = (self.nodes, START_TIMEOUT.as_secs());
        Err(CliError::TimedOut(format!("{ready} of {nodes} nodes are ready after {limit} s")))
    }

    /// Returns the HTTP addresses of the nodes known so far.
    pub fn urls(&self) -> Vec<String> {
        self.nodes().into_iter().map(|node| node.http).collect()
    }

    /// Returns the nodes' process ids.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes().into_iter().map(|node| node.pid).collect()
    }

    /// Kills the node at `index` in [`Cluster::urls`].
    pub fn kill_node(&self, index: usize) {
        signal_process(self.nodes()[index].pid, libc::SIGKILL);
    }

    fn nodes(&self) -> Vec<Node> {
        let text = fs::read_to_string(&self.control).unwrap_or_default();
        serde_json::from_str::<Control>(&text).map(|control| control.nodes).unwrap_or_default()
    }

    /// Stops the cluster gracefully, then kills any remaining processes.
    pub async fn stop(mut self) {
        signal_process(self.group, libc::SIGTERM);
        let stopped = tokio::time::timeout(STOP_TIMEOUT, self.demo.wait()).await;
        if stopped.is_err() {
            eprintln!(
                "troupe: the cluster did not stop within {} s; killing it",
                STOP_TIMEOUT.as_secs()
            );
        }
    }

    /// Kills the cluster, which is faster than stopping it, and waits until its files can be deleted.
    pub(super) async fn discard(mut self) {
        let nodes = self.pids();
        self.kill();
        let _ = self.demo.wait().await;
        let started = now();
        while nodes.iter().any(|pid| self.is_ours(*pid)) && started.elapsed() < STOP_TIMEOUT {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Kills the demo's process group, and any node that a script restarted outside it.
    fn kill(&self) {
        signal_group(self.group, libc::SIGKILL);
        for node in self.nodes().iter().filter(|node| self.is_ours(node.pid)) {
            signal_process(node.pid, libc::SIGKILL);
        }
    }

    /// Returns whether `pid` is running this program, since process ids are reused.
    fn is_ours(&self, pid: u32) -> bool {
        fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|program| program == self.program)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill();
    }
}

async fn count_ready(urls: &[String], certs: Option<&Path>) -> usize {
    let Ok(Ok(client)) = http_client(certs).map(|it| it.timeout(START_TIMEOUT).build()) else {
        return 0;
    };
    let mut ready = 0;
    for url in urls {
        let answer = client.get(ApiRequest::get("/readyz").url(url)).send().await;
        ready += usize::from(answer.is_ok_and(|answer| answer.status().is_success()));
    }
    ready
}
