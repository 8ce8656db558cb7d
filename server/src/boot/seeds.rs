//! Asks the nodes in `cluster.join` about their cluster.
use super::identity::JOIN_TIMEOUT;
use super::{BootConfig, BootError};
use futures::future::join_all;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::slice;
use std::time::Duration;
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

/// Returns the gRPC addresses to try if none of the `known` nodes, which include this one, responds.
pub(super) async fn further_addresses(
    boot: &BootConfig,
    known: &[(NodeInfo, Vec<StoreId>)],
) -> Vec<String> {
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
    let began = crate::clock::now();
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

/// Sends the request that `build` makes to each node in turn, until one succeeds.
pub(super) async fn send<T: DeserializeOwned>(
    seeds: &[String],
    tls: Option<ClientConfig>,
    build: impl Fn(&Client, &str) -> RequestBuilder,
) -> Result<T, NoAnswer> {
    let mut client = Client::builder().timeout(TIMEOUT).no_proxy().redirect(Policy::none());
    let scheme = if tls.is_some() { "https" } else { "http" };
    if let Some(tls) = tls {
        client = client.use_preconfigured_tls(tls).https_only(true);
    }
    let client = client.build()?;
    let mut last = NoAnswer { why: "no address was given".to_owned(), is_final: true };
    for address in seeds {
        let base =
            if address.contains("://") { address.clone() } else { format!("{scheme}://{address}") };
        match respond(build(&client, &base)).await {
            Ok(answer) => return Ok(answer),
            Err(NoAnswer { why, is_final }) => {
                last =
                    NoAnswer { why: format!("{base}: {why}"), is_final: is_final && last.is_final };
            }
        }
    }
    Err(last)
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
