//! Regions and their leaders. Used to send requests straight to leaders, and to pick transfers
//! within or across Regions.
use super::data::Keys;
use super::options::{Space, TargetName};
use super::targets::{Servers, counter};
use futures::{TryStreamExt, stream};
use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::clock::now;
use troupe_types::SYSTEM_REGION;
use troupe_types::key::{raw_key, txn_key};

/// Page size for listing Regions.
const PAGE: u32 = 1000;
/// Maximum number of leader transfers at once.
const TRANSFERS: usize = 32;
/// How many times to poll while some Region has no known leader.
const TRIES: u32 = 300;
const PAUSE: Duration = Duration::from_millis(200);
/// PD has placed the leaders once none has moved for this long. It watches a load for half of that.
const AT_REST_AFTER: Duration = Duration::from_secs(20);
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(180);

/// The start key of each Region and the server that leads it, in key order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Regions(Vec<(Vec<u8>, u16)>);

impl Regions {
    fn index_of(&self, space: Space, key: &[u8]) -> usize {
        let stored = match space {
            Space::Raw => raw_key(0, key),
            Space::Kv | Space::Accounts => txn_key(0, key),
        };
        self.0.partition_point(|(start, _)| start[..] <= stored[..]).saturating_sub(1)
    }

    /// Returns the zero-based Region index of each key.
    #[must_use]
    pub fn of(&self, space: Space, keys: &Keys) -> Vec<u32> {
        (0..keys.count()).map(|number| self.index_of(space, &keys.get(number)) as u32).collect()
    }

    /// Returns the number of servers that lead any of `keys`.
    #[must_use]
    pub fn leading(&self, space: Space, keys: &Keys) -> usize {
        BTreeSet::from_iter((0..keys.count()).map(|it| self.server(space, &keys.get(it)))).len()
    }

    /// Returns a raw key in each Region but the first, and the server that leads it.
    pub fn raw_starts(&self) -> impl Iterator<Item = (&[u8], usize)> {
        let space = raw_key(0, b"");
        let starts = self.0.iter().map(|(start, server)| (start, usize::from(*server)));
        starts
            .filter_map(move |(start, server)| Some((start.strip_prefix(&space[..])?, server)))
            .filter(|(key, _)| !key.is_empty())
    }

    /// Returns the index of the server that leads `key`.
    #[must_use]
    pub fn server(&self, space: Space, key: &[u8]) -> usize {
        self.0.get(self.index_of(space, key)).map_or(0, |(_, server)| usize::from(*server))
    }
}

#[derive(Deserialize)]
struct RegionList {
    items: Vec<Region>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct Region {
    id: u64,
    range: Range,
    leader: Option<Peer>,
    peers: Vec<Peer>,
}

#[derive(Deserialize)]
struct Range {
    space: String,
    keyspace: Option<u32>,
    start: Option<Start>,
}

#[derive(Deserialize)]
struct Start {
    hex: String,
}

#[derive(Deserialize)]
struct Peer {
    store: u64,
}

#[derive(Deserialize)]
struct StoreList {
    items: Vec<Store>,
}

#[derive(Deserialize)]
struct Store {
    id: u64,
    node: u64,
}

#[derive(Deserialize)]
struct Cluster {
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    id: u64,
    http: String,
    grpc: String,
}

/// Fetches the Regions of a Troupe cluster.
///
/// # Errors
/// Fails if PD does not respond or a Region stays without a leader.
pub async fn of_troupe(servers: &Servers) -> Result<Regions, CliError> {
    let by_store = servers_by_store(servers).await?;
    for _ in 0..TRIES {
        if let Some(starts) = region_starts(servers, &by_store).await? {
            return Ok(Regions(starts));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(CliError::TimedOut("at least one Region still has no leader".to_owned()))
}

/// Returns the Regions once PD has stopped moving their leaders.
///
/// # Errors
/// Fails as [`of_troupe`] does, or if the leaders keep moving.
pub async fn at_rest(servers: &Servers) -> Result<Regions, CliError> {
    let (began, mut changed, mut regions) = (now(), now(), of_troupe(servers).await?);
    while changed.elapsed() < AT_REST_AFTER {
        if began.elapsed() > PLACEMENT_TIMEOUT {
            return Err(CliError::TimedOut("PD is still moving leaders".to_owned()));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let latest = of_troupe(servers).await?;
        if latest != regions {
            (changed, regions) = (now(), latest);
        }
    }
    Ok(regions)
}

/// Waits until every Region has a leader, then returns the gRPC address of each node.
pub async fn grpc_addresses(servers: &Servers) -> Result<Vec<String>, CliError> {
    of_troupe(servers).await?;
    let cluster: Cluster = get(servers, "/v1/cluster").await?;
    Ok(cluster.nodes.into_iter().map(|node| node.grpc).collect())
}

async fn servers_by_store(servers: &Servers) -> Result<BTreeMap<u64, u16>, CliError> {
    let cluster: Cluster = get(servers, "/v1/cluster").await?;
    let stores: StoreList = get(servers, "/v1/stores").await?;
    let mut by_store = BTreeMap::new();
    for store in stores.items {
        let node = cluster.nodes.iter().find(|node| node.id == store.node);
        let address = node.map(|node| node.http.trim_start_matches("http://"));
        let server = servers.addresses.iter().position(|known| Some(known.as_str()) == address);
        if let Some(server) = server.and_then(|server| u16::try_from(server).ok()) {
            by_store.insert(store.id, server);
        }
    }
    Ok(by_store)
}

/// Lists each Region's start key and leader, or returns `None` if any leader is unknown.
async fn region_starts(
    servers: &Servers,
    by_store: &BTreeMap<u64, u16>,
) -> Result<Option<Vec<(Vec<u8>, u16)>>, CliError> {
    let mut starts = Vec::new();
    for region in list(servers).await? {
        let server = region.leader.and_then(|leader| by_store.get(&leader.store).copied());
        let Some(server) = server else { return Ok(None) };
        let start = region.range.start.as_ref().map(start_bytes).transpose()?;
        match region.range.space.as_str() {
            "raw" => starts.push((raw_key(0, &start.unwrap_or_default()).to_vec(), server)),
            "kv" => starts.push((txn_key(0, &start.unwrap_or_default()).to_vec(), server)),
            _ => {}
        }
    }
    Ok(Some(starts))
}

/// Lists the Regions that start in keyspace 0.
async fn list(servers: &Servers) -> Result<Vec<Region>, CliError> {
    let (mut regions, mut cursor) = (Vec::new(), String::new());
    loop {
        let page: RegionList =
            get(servers, &format!("/v1/regions?enc=hex&limit={PAGE}{cursor}")).await?;
        regions.extend(page.items.into_iter().filter(|region| region.range.keyspace.is_none()));
        match page.next_cursor {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return Ok(regions),
        }
    }
}

fn start_bytes(start: &Start) -> Result<Vec<u8>, CliError> {
    let Start { hex } = start;
    let digits = |at: usize| hex.get(at..at + 2).and_then(|two| u8::from_str_radix(two, 16).ok());
    let bytes = (0..hex.len()).step_by(2).map(digits).collect::<Option<Vec<u8>>>();
    bytes.ok_or_else(|| CliError::BadResponse(format!("`{hex}` is not a hexadecimal key")))
}

/// Splits the Region that contains `key`, which must be URL-safe text, and waits until it has split.
///
/// # Errors
/// Fails if the split is refused or does not succeed.
pub async fn split(servers: &Servers, space: Space, key: &[u8]) -> Result<(), CliError> {
    let key = String::from_utf8_lossy(key);
    let space = if space == Space::Raw { "raw" } else { "kv" };
    let lookup = format!("/v1/regions?enc=hex&space={space}&key={key}");
    let id = loop {
        // The previous split may have created the Region so recently that it has not reported yet.
        let found: RegionList = get(servers, &lookup).await?;
        match found.items.first() {
            Some(region) if region.leader.is_some() => break region.id,
            Some(_) | None => tokio::time::sleep(PAUSE).await,
        }
    };
    run_operator(servers, (id, "split"), json!({ "keys": [key] })).await
}

/// Assigns the leaders to the servers in turn, starting with server `first`, so that clusters can be compared.
///
/// # Errors
/// Fails if a Region stays without a leader, or a transfer does not succeed.
pub async fn spread_leaders(servers: &Servers, first: usize) -> Result<(), CliError> {
    of_troupe(servers).await?;
    let mut stores: Vec<_> = servers_by_store(servers).await?.into_iter().collect();
    stores.sort_by_key(|&(_, server)| server);
    place_leaders(servers, stores.into_iter().map(|(store, _)| store).cycle().skip(first)).await
}

/// Moves all leaders to the server that leads PD, and returns its index.
///
/// # Errors
/// Fails as [`spread_leaders`] does.
pub async fn gather_leaders(servers: &Servers) -> Result<usize, CliError> {
    of_troupe(servers).await?;
    let pd: Region = get(servers, &format!("/v1/regions/{SYSTEM_REGION}?enc=hex")).await?;
    let by_store = servers_by_store(servers).await?;
    let found = pd.leader.and_then(|leader| by_store.get_key_value(&leader.store));
    let (store, server) = found.ok_or_else(|| CliError::Failed("PD has no leader".to_owned()))?;
    place_leaders(servers, std::iter::repeat(*store)).await?;
    Ok(usize::from(*server))
}

/// Moves the leader of each Region to the next of `stores`, if that has a replica.
async fn place_leaders(
    servers: &Servers,
    stores: impl Iterator<Item = u64>,
) -> Result<(), CliError> {
    // Moving PD's leader would interrupt the other transfers.
    let of_users =
        list(servers).await?.into_iter().filter(|region| region.id != SYSTEM_REGION.get());
    let misplaced = of_users.zip(stores).filter(|(region, store)| {
        let is_there = |peer: &Peer| peer.store == *store;
        region.peers.iter().any(is_there) && !region.leader.as_ref().is_some_and(is_there)
    });
    stream::iter(misplaced.map(Ok))
        .try_for_each_concurrent(TRANSFERS, |(region, store)| {
            transfer_leader(servers, region.id, store)
        })
        .await
}

/// Retries, because PD refuses a transfer until the new leader has reported that its followers are up to date.
async fn transfer_leader(servers: &Servers, region: u64, store: u64) -> Result<(), CliError> {
    let attempt = || run_operator(servers, (region, "transfer-leader"), json!({ "store": store }));
    for _ in 1..TRIES {
        if attempt().await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
    attempt().await
}

async fn run_operator(
    servers: &Servers,
    (id, action): (u64, &str),
    body: Value,
) -> Result<(), CliError> {
    let path = format!("/v1/regions/{id}/{action}?wait=30s");
    let answer = servers
        .request(Method::POST, &servers.addresses[0], &path)
        .json(&body)
        .send()
        .await
        .map_err(unreachable)?;
    let answer: Value = answer.json().await.map_err(unreachable)?;
    if answer["state"] == "succeeded" {
        return Ok(());
    }
    Err(CliError::Failed(format!("`{action}` failed for Region {id}: {answer}")))
}

/// Returns the address of etcd's leader.
///
/// # Errors
/// Fails if no node reports that it is the leader.
pub async fn of_etcd(servers: &Servers) -> Result<String, CliError> {
    for address in &servers.addresses {
        let answer =
            crate::http::get(format!("http://{address}/metrics")).await.map_err(unreachable)?;
        let metrics = answer.text().await.map_err(unreachable)?;
        if counter(&metrics, "etcd_server_is_leader") == Some(1) {
            return Ok(address.clone());
        }
    }
    Err(CliError::Failed(format!("{} has no leader", TargetName::Etcd.as_str())))
}

async fn get<T: DeserializeOwned>(servers: &Servers, path: &str) -> Result<T, CliError> {
    let answer = servers
        .request(Method::GET, &servers.addresses[0], path)
        .send()
        .await
        .map_err(unreachable)?;
    let answer = answer.error_for_status().map_err(unreachable)?;
    answer.json().await.map_err(|error| CliError::BadResponse(error.to_string()))
}

fn unreachable(error: reqwest::Error) -> CliError {
    CliError::Transport {
        what: "cannot query the cluster for its leaders".to_owned(),
        reason: error.to_string(),
        outcome_unknown: false,
    }
}

#[cfg(test)]
mod tests;
