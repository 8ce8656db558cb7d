//! The systems under test: starts their servers, provides their addresses, and stops them.
//!
//! | file | servers |
//! |---|---|
//! | `troupe.rs` | Troupe nodes, as started by `troupe demo --processes` |
//! | `peer.rs` | three nodes of etcd, PostgreSQL or ZooKeeper, started by `tests/peers/cluster.sh` |
//! | `running.rs` | a Troupe or TiKV cluster that is already running |
//! | `echo.rs` | an echo server in a separate process |
mod echo;
mod peer;
mod running;
mod troupe;

pub use peer::check_installed;

use super::client::Protocol;
use super::options::{Leaders, TargetName};
use super::process::{Disk, Usage};
use crate::cli::RunArgs;
use reqwest::{Method, RequestBuilder};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::transport::tls::{ClientConfig, client_config};
use troupe_ctl::api::http_client;
use troupe_terminal::CliError;

/// The servers under test.
pub struct Servers {
    pub name: TargetName,
    pub protocol: Protocol,
    /// `host:port` of each server. For Troupe, this is always the HTTP port.
    pub addresses: Vec<String>,
    /// Empty if the process ids are unknown.
    pub pids: Vec<u32>,
    pub version: String,
    /// Names of the metrics that count syncs.
    syncs: &'static [&'static str],
    /// The disk that the servers write to.
    disk: Option<Disk>,
    /// Stops the servers on drop.
    guard: Guard,
}

enum Guard {
    Cluster(Box<troupe_demo::scenario::Cluster>),
    Peer(peer::Nodes),
    Echo(echo::Echo),
    NotOurs,
}

/// The servers' cumulative resource usage.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// Summed over all processes.
    pub usage: Usage,
    /// Summed over all servers; `None` if they do not report syncs.
    pub syncs: Option<u64>,
    /// Bytes written to disk; `None` if the kernel does not report them.
    pub written_bytes: Option<u64>,
}

/// Parameters for starting servers.
pub struct Start<'a> {
    pub args: &'a RunArgs,
    /// An empty directory for the servers' data.
    pub folder: &'a Path,
    /// Size of the values that an echo server returns.
    pub value_bytes: usize,
}

impl Servers {
    /// Starts the servers and waits until they are ready.
    pub async fn start(name: TargetName, start: &Start<'_>) -> Result<Self, CliError> {
        let size = (start.args.nodes, start.args.regions);
        let balance =
            (start.args.leaders == Leaders::Pd).then(|| "schedule.balance=true".to_owned());
        let settings = Vec::from_iter(balance.into_iter().chain(start.args.set.iter().cloned()));
        let servers = match name {
            TargetName::Troupe
            | TargetName::TroupeEncrypted
            | TargetName::TroupeHttp2
            | TargetName::TroupeGrpc
            | TargetName::TroupeBatch => {
                troupe::start(name, None, size, &settings, start.folder).await
            }
            TargetName::TroupeTls => {
                // Recording stays on as without TLS, so that only the cost of TLS is compared.
                let settings = [&["actors.record-data=true".to_owned()], &settings[..]].concat();
                troupe::start(name, None, size, &settings, start.folder).await
            }
            TargetName::Etcd => Self::etcd(start.folder).await,
            TargetName::Postgres => peer::start(name, Protocol::Postgres, start.folder).await,
            TargetName::Zookeeper => peer::start(name, Protocol::Zookeeper, start.folder).await,
            TargetName::Tikv => return Ok(running::tikv(start)),
            TargetName::Running => return running::find(start).await,
            TargetName::EchoHttp => echo::start(name, Protocol::Http, start.value_bytes).await,
            TargetName::EchoGrpc => echo::start(name, Protocol::Grpc, start.value_bytes).await,
        }?;
        Ok(Self { disk: Disk::under(start.folder), ..servers })
    }

    /// Starts three nodes of etcd.
    pub async fn etcd(folder: &Path) -> Result<Self, CliError> {
        peer::start(TargetName::Etcd, Protocol::Grpc, folder).await
    }

    /// Starts a Troupe cluster. `size` is the number of nodes, and of Regions in each key space.
    pub async fn troupe(
        size: (u32, u32),
        settings: &[String],
        folder: &Path,
    ) -> Result<Self, CliError> {
        Self::troupe_from(None, size, settings, folder).await
    }

    /// Like [`Servers::troupe`], optionally with another `binary` than the one next to this program.
    pub async fn troupe_from(
        binary: Option<PathBuf>,
        size: (u32, u32),
        settings: &[String],
        folder: &Path,
    ) -> Result<Self, CliError> {
        troupe::start(TargetName::Troupe, binary, size, settings, folder).await
    }

    /// Returns whether this is a Troupe cluster that the benchmark has started.
    pub fn is_own_troupe(&self) -> bool {
        matches!(self.guard, Guard::Cluster(_))
    }

    fn certs(&self) -> Option<&Path> {
        if let Guard::Cluster(cluster) = &self.guard { cluster.certs.as_deref() } else { None }
    }

    /// Returns the settings for connecting, if the servers use TLS.
    #[must_use]
    pub fn tls(&self) -> Option<Arc<ClientConfig>> {
        Some(Arc::new(
            client_config(self.certs()?)
                .expect("invariant: the cluster became ready with these files"),
        ))
    }

    /// Prepares a request to the server at `address`.
    pub fn request(&self, method: Method, address: &str, path: &str) -> RequestBuilder {
        let scheme = if self.certs().is_some() { "https" } else { "http" };
        let client = http_client(self.certs()).ok().and_then(|builder| builder.build().ok());
        client
            .expect("invariant: the cluster became ready with these files")
            .request(method, format!("{scheme}://{address}{path}"))
    }

    /// Samples the usage so far. Returns `None` if the process ids are unknown.
    ///
    /// # Errors
    /// Fails if a process has exited.
    pub async fn sample(&self) -> Result<Option<Sample>, CliError> {
        if self.pids.is_empty() {
            return Ok(None);
        }
        // PostgreSQL has a process for each connection.
        let forked = if self.name == TargetName::Postgres {
            Usage::of_children(&self.pids)
        } else {
            Usage::default()
        };
        let usage = Usage::of_all(&self.pids)
            .map(|usage| usage.plus(forked))
            .map_err(|source| CliError::io("cannot read a server's resource usage", source))?;
        let written_bytes = self.disk.as_ref().and_then(Disk::written_bytes);
        Ok(Some(Sample { usage, syncs: self.count_syncs().await, written_bytes }))
    }

    async fn count_syncs(&self) -> Option<u64> {
        if self.syncs.is_empty() {
            return None;
        }
        self.sum_metrics(&self.addresses, self.syncs).await
    }

    /// Kills one server of a Troupe cluster that this program has started.
    pub fn kill(&self, server: usize) {
        if let Guard::Cluster(cluster) = &self.guard {
            cluster.kill_node(server);
        }
    }

    /// Stops the servers gracefully.
    pub async fn stop(self) {
        match self.guard {
            Guard::Cluster(cluster) => cluster.stop().await,
            Guard::Peer(nodes) => drop(nodes),
            Guard::Echo(echo) => drop(echo),
            Guard::NotOurs => {}
        }
    }

    /// Sums the metrics `names` over `addresses`. Returns `None` if a server does not report one.
    pub async fn sum_metrics(&self, addresses: &[String], names: &[&str]) -> Option<u64> {
        let mut sum = 0;
        for address in addresses {
            let request =
                self.request(Method::GET, address, "/metrics").timeout(Duration::from_secs(5));
            let text = request.send().await.ok()?.text().await.ok()?;
            sum += names.iter().map(|name| counter(&text, name)).sum::<Option<u64>>()?;
        }
        Some(sum)
    }
}

/// Sums a counter over its labels in Prometheus text format. Returns `None` if it is absent.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "event counters")]
pub fn counter(text: &str, name: &str) -> Option<u64> {
    let values = text.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        let rest = match rest.strip_prefix('{') {
            Some(labels) => labels.split_once('}')?.1,
            None => rest,
        };
        rest.strip_prefix(' ')?.trim().parse::<f64>().ok()
    });
    values.fold(None, |sum, value| Some(sum.unwrap_or(0) + value as u64))
}

#[cfg(test)]
mod tests;
