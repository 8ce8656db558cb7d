//! Asks the nodes in `cluster.join` about their cluster.
use super::BootConfig;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;
use troupe_actors::transport::tls::{self, ClientConfig, Tls};
use troupe_config::Config;
use troupe_storage::error::with_causes;

const TIMEOUT: Duration = Duration::from_secs(3);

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
pub(super) async fn describe(boot: &BootConfig) -> Result<(Vec<String>, bool), NoAnswer> {
    let cluster = ask(boot, "/v1/cluster").await?;
    let nodes = cluster["nodes"].as_array().into_iter().flatten();
    let addresses: Vec<_> =
        nodes.filter_map(|node| node["grpc"].as_str().map(str::to_owned)).collect();
    if addresses.is_empty() {
        return Err(NoAnswer::transient("the cluster reported no nodes"));
    }
    Ok((addresses, cluster["raw_history"] == true))
}

/// Returns the first successful response to `GET path`.
pub(super) async fn ask(boot: &BootConfig, path: &str) -> Result<Value, NoAnswer> {
    let tls = boot.tls.as_ref().map(Tls::client_config);
    send(&boot.config, tls, |client, base| client.get(format!("{base}{path}"))).await
}

/// Sends the request that `build` makes to each node in turn, until one succeeds.
pub(super) async fn send<T: DeserializeOwned>(
    config: &Config,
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
    for address in &config.cluster.join {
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
