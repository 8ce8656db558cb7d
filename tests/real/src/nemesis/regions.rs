//! Region and replica status, as reported by the cluster.
use super::cluster::POLL;
use super::nodes::{Nodes, Sent};
use serde_json::Value as Json;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for one query. Kept short to avoid waiting for replicas that are down.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of Regions to list.
const MAX_REGIONS: usize = 1_000;

/// Log indexes reported by a replica. Stores are numbered from 1, nodes from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    pub node: usize,
    pub first: u64,
    pub last: u64,
    pub applied: u64,
}

/// A Region, as PD and its replicas describe it.
#[derive(Clone, Debug)]
pub struct Shape {
    pub id: u64,
    /// The leader's node, as last reported.
    pub leader: Option<usize>,
    /// Each replica's node, and whether the replica is a voter.
    pub replicas: Vec<(usize, bool)>,
    /// Status of the replicas that responded.
    pub standings: Vec<ReplicaProgress>,
}

fn node_of(store: &Json) -> Option<usize> {
    usize::try_from(store.as_u64()?.checked_sub(1)?).ok()
}

fn decimal(field: &Json) -> Option<u64> {
    field.as_str()?.parse().ok()
}

fn standing(replica: &Json) -> Option<ReplicaProgress> {
    Some(ReplicaProgress {
        node: node_of(&replica["store"])?,
        first: decimal(&replica["first_index"])?,
        last: decimal(&replica["last_index"])?,
        applied: decimal(&replica["applied"])?,
    })
}

fn shape(region: &Json) -> Option<Shape> {
    let items = |field: &str| region[field].as_array().cloned().unwrap_or_default();
    let replica = |peer: &Json| Some((node_of(&peer["store"])?, peer["role"] == "voter"));
    Some(Shape {
        id: region["id"].as_u64()?,
        leader: node_of(&region["leader"]["store"]),
        replicas: items("peers").iter().filter_map(replica).collect(),
        standings: items("replicas").iter().filter_map(standing).collect(),
    })
}

/// Sends `GET path` to `node`. Returns `None` on any failure.
pub async fn get(nodes: &Nodes, node: usize, path: &str) -> Option<Json> {
    let between = if path.contains('?') { '&' } else { '?' };
    let url = format!("{}{path}{between}timeout={}ms", nodes.url(node), TIMEOUT.as_millis());
    match nodes.send(nodes.client.get(url).timeout(2 * TIMEOUT)).await {
        Sent::Answer(status, body) if status.is_success() => serde_json::from_str(&body).ok(),
        Sent::Answer(..) | Sent::Broken | Sent::NotSent => None,
    }
}

/// Queries `node` for a Region and the current status of its replicas.
pub async fn region(nodes: &Nodes, node: usize, id: u64) -> Option<Shape> {
    get(nodes, node, &format!("/v1/regions/{id}")).await.as_ref().and_then(shape)
}

/// Returns the id of the Region that contains a raw key.
pub async fn region_of(nodes: &Nodes, node: usize, key: &[u8]) -> Option<u64> {
    region_in(nodes, node, "raw", key).await
}

/// Returns the id of the Region that contains a key of `space`.
pub async fn region_in(nodes: &Nodes, node: usize, space: &str, key: &[u8]) -> Option<u64> {
    let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    let path = format!("/v1/regions?space={space}&kenc=hex&key={key}");
    get(nodes, node, &path).await?["items"][0]["id"].as_u64()
}

/// Lists all Regions, retrying until `deadline`.
///
/// # Errors
/// Fails if `node` has not replied by then.
pub async fn list(nodes: &Nodes, node: usize, deadline: Instant) -> Result<Vec<Json>, String> {
    loop {
        match get(nodes, node, &format!("/v1/regions?limit={MAX_REGIONS}")).await {
            Some(all) => return Ok(all["items"].as_array().cloned().unwrap_or_default()),
            None if Instant::now() > deadline => return Err("cannot list Regions".to_owned()),
            None => tokio::time::sleep(POLL).await,
        }
    }
}

/// Waits, for each Region, until all replicas reach the highest applied index first observed, or
/// the Region has been merged away.
///
/// # Errors
/// Fails on timeout, naming the lagging Region.
pub async fn until_caught_up(nodes: &Nodes, node: usize, patience: Duration) -> Result<(), String> {
    let deadline = Instant::now() + patience;
    for id in list(nodes, node, deadline).await?.iter().filter_map(|one| one["id"].as_u64()) {
        let mut target = None;
        loop {
            let now = region(nodes, node, id).await;
            if let Some(now) = &now {
                let applied = now.standings.iter().map(|one| one.applied);
                target = target.or_else(|| applied.clone().max());
                let level = applied.filter(|applied| Some(*applied) >= target).count();
                if target.is_some() && level == now.replicas.len() {
                    break;
                }
            } else if list(nodes, node, deadline).await?.iter().all(|one| one["id"] != id) {
                break;
            }
            if Instant::now() > deadline {
                let limit = patience.as_secs();
                return Err(format!("region {id} has a lagging replica after {limit} s: {now:?}"));
            }
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}
