//! A Troupe cluster, run from the `troupe` binary next to this program.
use super::{Guard, Servers};
use crate::client::Protocol;
use crate::options::TargetName;
use std::path::{Path, PathBuf};
use troupe_demo::scenario::Cluster;
use troupe_terminal::CliError;

pub(super) const SYNCS: &[&str] = &["troupe_raft_log_syncs_total"];

pub(super) async fn start(
    name: TargetName,
    binary: Option<PathBuf>,
    (nodes, regions): (u32, u32),
    settings: &[String],
    folder: &Path,
) -> Result<Servers, CliError> {
    // A cache that followed the machine would make results from different machines incomparable.
    let mut options =
        vec!["--fixed-regions".to_owned(), "--set=storage.block-cache=64MiB".to_owned()];
    options.extend(settings.iter().map(|setting| format!("--set={setting}")));
    options.extend((name == TargetName::TroupeTls).then(|| "--tls".to_owned()));
    if name == TargetName::TroupeEncrypted {
        options.push(format!("--set=encryption.master-key-command=echo {}", "42".repeat(32)));
    }
    let mut cluster =
        Cluster::start(binary.map_or_else(program, Ok)?, (nodes, regions), &options, folder)?;
    cluster.ready().await?;
    let addresses = cluster.urls().iter().map(|url| address(url)).collect();
    let protocol = match name {
        TargetName::TroupeHttp2 => Protocol::Http2,
        TargetName::TroupeGrpc => Protocol::TikvUnary,
        TargetName::TroupeBatch => Protocol::TikvBatch,
        _ => Protocol::Http,
    };
    Ok(Servers {
        name,
        protocol,
        addresses,
        pids: cluster.pids(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        syncs: SYNCS,
        disk: None,
        guard: Guard::Cluster(Box::new(cluster)),
    })
}

fn program() -> Result<PathBuf, CliError> {
    let found = std::env::current_exe().and_then(|own| own.with_file_name("troupe").canonicalize());
    found.map_err(|source| CliError::io("cannot find `troupe` next to this program", source))
}

/// Returns the `host:port` of a URL.
pub(super) fn address(url: &str) -> String {
    url.trim_start_matches("http://")
        .trim_start_matches("https://")
        .trim_end_matches('/')
        .to_owned()
}
