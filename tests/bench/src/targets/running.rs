//! An already running cluster. Nothing is started or stopped, and the written keys remain.
use super::troupe::{SYNCS, address};
use super::{Guard, Servers, Start};
use crate::client::Protocol;
use crate::options::TargetName;
use serde::Deserialize;
use troupe_terminal::CliError;

#[derive(Deserialize)]
struct Cluster {
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    http: String,
    version: String,
}

pub(super) async fn find(start: &Start<'_>) -> Result<Servers, CliError> {
    let unreachable = |error: reqwest::Error| CliError::Transport {
        what: format!("no cluster at {}", start.args.url),
        reason: error.to_string(),
        outcome_unknown: false,
    };
    let url = format!("http://{}/v1/cluster", address(&start.args.url));
    let answer = crate::http::get(url).await.map_err(unreachable)?;
    let answer = answer.error_for_status().map_err(unreachable)?;
    let cluster: Cluster = answer.json().await.map_err(unreachable)?;
    Ok(Servers {
        name: TargetName::Running,
        protocol: Protocol::Http,
        addresses: cluster.nodes.iter().map(|node| address(&node.http)).collect(),
        pids: start.args.pids.clone(),
        version: cluster.nodes.first().map(|node| node.version.clone()).unwrap_or_default(),
        syncs: SYNCS,
        disk: None,
        guard: Guard::NotOurs,
    })
}

pub(super) fn tikv(start: &Start<'_>) -> Servers {
    Servers {
        name: TargetName::Tikv,
        protocol: Protocol::TikvBatchV1,
        addresses: start.args.tikv_pd.iter().map(|url| address(url)).collect(),
        pids: start.args.tikv_pids.clone(),
        version: "(version unknown)".to_owned(),
        syncs: &[],
        disk: None,
        guard: Guard::NotOurs,
    }
}
