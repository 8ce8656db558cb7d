//! Asks the nodes in `cluster.join` about their cluster.
use super::BootConfig;
use serde_json::Value;
use std::time::Duration;
use troupe_actors::transport::tls;
use troupe_storage::error::with_causes;

const TIMEOUT: Duration = Duration::from_secs(3);

/// Why no node has answered.
pub(super) struct NoAnswer {
    pub why: String,
    /// Certificates were rejected at every address, so another attempt would not help.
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

/// Returns the gRPC addresses of the cluster's nodes.
pub(super) async fn grpc_addresses(boot: &BootConfig) -> Result<Vec<String>, NoAnswer> {
    let cluster = ask(boot, "/v1/cluster").await?;
    let nodes = cluster["nodes"].as_array().into_iter().flatten();
    let addresses: Vec<_> =
        nodes.filter_map(|node| node["grpc"].as_str().map(str::to_owned)).collect();
    if addresses.is_empty() {
        return Err(NoAnswer::transient("the cluster reported no nodes"));
    }
    Ok(addresses)
}

/// Returns the first successful response to `GET path`.
pub(super) async fn ask(boot: &BootConfig, path: &str) -> Result<Value, NoAnswer> {
    let mut client = reqwest::Client::builder().timeout(TIMEOUT).no_proxy();
    if let Some(tls) = &boot.tls {
        client = client.use_preconfigured_tls(tls.client_config()).https_only(true);
    }
    let client = client.build()?;
    let mut last = NoAnswer { why: "no address was given".to_owned(), is_final: true };
    for address in &boot.config.cluster.join {
        let base = if address.contains("://") { address.clone() } else { boot.url(address) };
        match get(&client, format!("{base}{path}")).await {
            Ok(answer) => return Ok(answer),
            Err(NoAnswer { why, is_final }) => {
                last =
                    NoAnswer { why: format!("{base}: {why}"), is_final: is_final && last.is_final };
            }
        }
    }
    Err(last)
}

async fn get(client: &reqwest::Client, url: String) -> Result<Value, NoAnswer> {
    let response = client.get(url).send().await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response.json().await?);
    }
    Err(NoAnswer::transient(format!("{status}: {:.300}", response.text().await?.trim())))
}
