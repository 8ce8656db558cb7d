//! Asks the nodes in `cluster.join` about their cluster.
use super::identity::JOIN_TIMEOUT;
use super::{BootConfig, BootError};
use futures::future::join_all;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::slice;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;
use troupe_actors::transport::tls::{self, ClientConfig, Tls};
use troupe_storage::error::with_causes;
use troupe_types::StoreId;
use troupe_types::pd::NodeInfo;

const TIMEOUT: Duration = Duration::from_secs(3);
const BRIEFLY: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Why no node has answered.
pub(super) struct NoAnswer {
    pub why: String,
    /// Every address refused this node or its request, so another attempt would not help.
    pub is_final: bool,
}

impl NoAnswer {
    fn transient(why: impl Into<String>) -> Self {
        Self { why: why.into(), is_final: false }
    }
}

impl From<reqwest::Error> for NoAnswer {
    fn from(error: reqwest::Error) -> Self {
        let why = tls::explain(&error).unwrap_or_else(|| with_causes(&error));
        Self { why, is_final: tls::is_rejection(&error) }
    }
}

/// Returns the gRPC addresses of the cluster's nodes, and whether it keeps the history of raw keys.
pub(super) async fn describe(
    boot: &BootConfig,
    seeds: &[String],
) -> Result<(Vec<String>, bool), NoAnswer> {
    let cluster = ask(boot, seeds, "/v1/cluster").await?;
    let nodes = cluster["nodes"].as_array().into_iter().flatten();
    let addresses: Vec<_> =
        nodes.filter_map(|node| node["grpc"].as_str().map(str::to_owned)).collect();
    if addresses.is_empty() {
        return Err(NoAnswer::transient("the cluster reported no nodes"));
    }
    Ok((addresses, cluster["raw_history"] == true))
}

/// Returns the gRPC addresses of the nodes in `cluster.join` that respond. They need no PD for that.
pub(super) async fn grpc_addresses(boot: &BootConfig) -> Vec<String> {
    let tls = boot.tls.as_ref().map(Tls::client_config);
    let asked = boot.config.cluster.join.iter().map(|seed| grpc_addresses_of(seed, tls.as_ref()));
    join_all(asked).await.concat()
}

async fn grpc_addresses_of(seed: &str, tls: Option<&ClientConfig>) -> Vec<String> {
    let base = base_url(seed, tls.is_some());
    let url = &format!("{base}/v1/version");
    let ask =
        |client: Result<Client, NoAnswer>| async move { respond::<Value>(client?.get(url)).await };
    let mut addresses = Vec::new();
    for answer in join_all(clients(&base, tls).await.into_iter().map(ask)).await {
        match answer {
            Ok(version) => addresses.extend(version["grpc"].as_str().map(str::to_owned)),
            Err(NoAnswer { why, is_final: true }) => {
                tracing::warn!(seed, why, "cannot use an address in --join")
            }
            Err(NoAnswer { why, .. }) => tracing::debug!(seed, why, "no response"),
        }
    }
    addresses
}

/// Waits until the names on which this node is to listen lead to this machine. A container's
/// record often appears only after it has started.
pub(super) async fn wait_for_own_names(boot: &BootConfig) {
    let (node, began) = (&boot.config.node, troupe_terminal::clock::now());
    for address in [&node.http_address, &node.grpc_address] {
        while began.elapsed() < JOIN_TIMEOUT && is_pending(address).await {
            tracing::warn!(
                address,
                "waiting for this name to resolve to an address of this machine"
            );
            tokio::time::sleep(BRIEFLY).await;
        }
    }
}

async fn is_pending(address: &str) -> bool {
    address.parse::<SocketAddr>().is_err()
        && match lookup_host(address).await {
            Ok(mut all) => all.all(|one| TcpListener::bind((one.ip(), 0)).is_err()),
            Err(error) => error.kind() != ErrorKind::InvalidInput,
        }
}

/// Returns the gRPC addresses to try if none of the `known` nodes, which include this one, responds.
/// This also finds older builds, which answer no greeting.
pub(super) async fn further_addresses(
    boot: &BootConfig,
    known: &[(NodeInfo, Vec<StoreId>)],
) -> Vec<String> {
    if boot.may_create {
        return Vec::new();
    }
    if known.len() <= 1 {
        return describe(boot, &boot.config.cluster.join).await.unwrap_or_default().0;
    }
    let is_new = |seed: &&String| known.iter().all(|(node, _)| node.http_address != **seed);
    // The known nodes have rarely all moved, so asking must not delay the start much.
    let ask = async |seed| timeout(BRIEFLY, describe(boot, slice::from_ref(seed))).await.ok()?.ok();
    let described = join_all(boot.config.cluster.join.iter().filter(is_new).map(ask)).await;
    let (mut addresses, _) = described.into_iter().flatten().next().unwrap_or_default();
    // Otherwise every search for PD's leader would try all nodes.
    addresses.retain(|address| known.iter().all(|(node, _)| node.grpc_address != *address));
    addresses
}

/// Repeats a new node's `attempt` to get `what` from `seeds`, which may not have started yet.
pub(super) async fn wait_for<T>(
    what: &str,
    seeds: &[String],
    attempt: impl AsyncFn() -> Result<T, NoAnswer>,
) -> Result<T, BootError> {
    let began = troupe_terminal::clock::now();
    loop {
        let why = match attempt().await {
            Ok(answer) => return Ok(answer),
            Err(NoAnswer { why, is_final: true }) => return Err(BootError::Untrusted { why }),
            Err(NoAnswer { why, .. }) => why,
        };
        if began.elapsed() >= JOIN_TIMEOUT {
            return Err(BootError::JoinFailed { addresses: seeds.join(", "), last: why });
        }
        tracing::info!(why, "cannot get {what} from the cluster; retrying");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the first successful response to `GET path`.
pub(super) async fn ask(
    boot: &BootConfig,
    seeds: &[String],
    path: &str,
) -> Result<Value, NoAnswer> {
    let tls = boot.tls.as_ref().map(Tls::client_config);
    send(seeds, tls, |client, base| client.get(format!("{base}{path}"))).await
}

/// Returns the response to `GET path` from each address of `seed`, whatever its status.
pub(super) async fn ask_each_address(
    boot: &BootConfig,
    seed: &str,
    path: &str,
) -> Vec<Result<(StatusCode, Value), NoAnswer>> {
    let tls = boot.tls.as_ref().map(Tls::client_config);
    let base = base_url(seed, tls.is_some());
    let ask = async |client: Result<Client, NoAnswer>| {
        let response = client?.get(format!("{base}{path}")).send().await?;
        Ok((response.status(), response.json().await?))
    };
    join_all(clients(&base, tls.as_ref()).await.into_iter().map(ask)).await
}

/// Sends the request that `build` makes to each node in turn, until one succeeds.
pub(super) async fn send<T: DeserializeOwned>(
    seeds: &[String],
    tls: Option<ClientConfig>,
    build: impl Fn(&Client, &str) -> RequestBuilder,
) -> Result<T, NoAnswer> {
    let mut last = NoAnswer { why: "no address was given".to_owned(), is_final: true };
    for seed in seeds {
        let base = base_url(seed, tls.is_some());
        for client in clients(&base, tls.as_ref()).await {
            match async { respond(build(&client?, &base)).await }.await {
                Ok(answer) => return Ok(answer),
                Err(NoAnswer { why, is_final }) => {
                    last = NoAnswer {
                        why: format!("{base}: {why}"),
                        is_final: is_final && last.is_final,
                    };
                }
            }
        }
    }
    Err(last)
}

fn base_url(seed: &str, has_tls: bool) -> String {
    let scheme = if has_tls { "https" } else { "http" };
    if seed.contains("://") { seed.to_owned() } else { format!("{scheme}://{seed}") }
}

/// Returns a client for each address that the host of `base` has now. One name may stand for many
/// nodes, and the first to accept a connection may be this one, or another that is still starting.
async fn clients(base: &str, tls: Option<&ClientConfig>) -> Vec<Result<Client, NoAnswer>> {
    let builder = || {
        let builder = Client::builder().timeout(TIMEOUT).no_proxy().redirect(Policy::none());
        match tls {
            Some(tls) => builder.tls_backend_preconfigured(tls.clone()).https_only(true),
            None => builder.tls_backend_preconfigured(troupe_certs::without_roots()),
        }
    };
    let Some(name) = Url::parse(base).ok().and_then(|url| url.domain().map(str::to_owned)) else {
        return vec![builder().build().map_err(NoAnswer::from)];
    };
    // The URL supplies the port.
    match lookup_host((name.clone(), 0)).await {
        Ok(all) => {
            all.map(|one| builder().resolve(&name, one).build().map_err(NoAnswer::from)).collect()
        }
        Err(error) => vec![Err(NoAnswer::transient(error.to_string()))],
    }
}

async fn respond<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, NoAnswer> {
    let response = request.send().await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response.json().await?);
    }
    let text = response.text().await?;
    let problem: Value = serde_json::from_str(&text).unwrap_or_default();
    Err(match problem["detail"].as_str() {
        Some(detail) => NoAnswer {
            why: detail.to_owned(),
            is_final: status.is_client_error() && problem["retryable"] == false,
        },
        None => NoAnswer::transient(format!("{status}: {:.300}", text.trim())),
    })
}
