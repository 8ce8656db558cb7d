//! Waits until the cluster is ready and prints the welcome banner.
use super::{DemoError, READY_TIMEOUT};
use std::path::Path;
use std::time::Duration;
use troupe_config::{Config, TikvListener};
use troupe_terminal::CliError;
use troupe_types::pd::homes::REGION_LABEL;

/// Polls `/readyz` at each of `urls` until all are ready.
pub(super) async fn until_ready(urls: &[String], certs: Option<&Path>) -> Result<(), DemoError> {
    let client = client(certs)?;
    let all = async {
        for url in urls {
            while let Err(why) = ready(&client, url).await {
                tracing::debug!(url, why, "not ready");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    if tokio::time::timeout(READY_TIMEOUT, all).await.is_ok() {
        return Ok(());
    }
    let mut why = Vec::new();
    for url in urls {
        if let Err(reason) = ready(&client, url).await {
            why.push(format!("{url}: {reason}"));
        }
    }
    Err(DemoError::NotReady { why: why.join("; ") })
}

/// Waits until the node at `url` is listening. By then it has its id, so the next node can join.
pub(crate) async fn until_listening(url: &str, certs: Option<&Path>) -> Result<(), DemoError> {
    let client = client(certs)?;
    let listening = async {
        while client.get(format!("{url}/livez")).send().await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(READY_TIMEOUT, listening)
        .await
        .map_err(|_| DemoError::NotReady { why: format!("{url} is not listening; see its log") })
}

pub(super) fn client(certs: Option<&Path>) -> Result<reqwest::Client, DemoError> {
    let client = troupe::http::http_client(certs).map_err(|it| CliError::Usage(it.to_string()))?;
    let client = client.timeout(Duration::from_secs(2)).build();
    client.map_err(|error| DemoError::NotReady { why: error.to_string() })
}

async fn ready(client: &reqwest::Client, url: &str) -> Result<(), String> {
    let answer = client.get(format!("{url}/readyz?verbose")).send().await;
    let answer = answer.map_err(|error| error.to_string())?;
    if answer.status().is_success() {
        return Ok(());
    }
    Err(answer.text().await.unwrap_or_default())
}

/// Prints URLs and the first commands to try.
pub(super) fn print(
    (urls, has_faults): (&[String], bool),
    config: &Config,
    folder: Option<&Path>,
    certs: Option<&Path>,
) {
    let Some(first) = urls.first() else { return };
    let noun = if urls.len() == 1 { "node" } else { "nodes" };
    println!("\nTroupe is ready: {} {noun}", urls.len());
    for (i, url) in urls.iter().enumerate() {
        println!("  node {}   {url}", i + 1);
    }
    println!("  PD       {} (for TiKV's clients)", config.node.grpc_address);
    if let Some(folder) = folder {
        println!("  data     {}", folder.display());
    }
    print_tikv_ports(config, certs);
    println!("\nOpen in a browser:");
    println!("  dashboard       {first}/ui/");
    println!("  API reference   {first}/docs/");
    match certs {
        None => print_curl_lines(first),
        Some(certs) => {
            println!("\nTo sign in, create a token with the administrator's certificate:");
            println!("  export TROUPE_CERTS={}", certs.display());
            println!("  troupe --url {first} auth token create admin");
        }
    }
    if has_faults {
        println!("\nBreak it at {first}/ui/#/faults");
    }
    if has_faults && certs.is_none() {
        let fault = format!(r#"{{"kind":"kill","node":{},"duration":"10s"}}"#, urls.len());
        println!("  curl {first}/v1/faults -d '{fault}'");
    }
    if config.node.labels.contains_key(REGION_LABEL) && !config.node.detours.is_empty() {
        println!("\nThe nodes are in three regions. To see them, and keep some keys in one:");
        println!("  troupe ctl geo");
        println!("  troupe ctl home set eu/ --in eu");
    }
    let folder = std::env::current_exe().ok();
    if let Some(folder) = folder.as_deref().and_then(Path::parent) {
        println!("\nTo use the CLI:");
        println!("  export TROUPE_URL={first} PATH={}:$PATH", folder.display());
    }
    println!("\nPress Ctrl-C to stop.");
}

fn print_tikv_ports(config: &Config, certs: Option<&Path>) {
    let grpc = &config.node.grpc_address;
    println!("\nPD's address for each API version:");
    println!("  {:8} {grpc}", config.cluster.tikv_api.name());
    let mut tidb = None;
    for &listener in &config.cluster.tikv_listeners {
        match listener.address(grpc) {
            address if listener == TikvListener::Tidb => tidb = address,
            Some(address) => println!("  {:8} {address}", listener.name()),
            None => {}
        }
    }
    let Some(address) = tidb else { return };
    println!("\nTo run TiDB:");
    println!(
        "  tidb-server --store tikv --path {address} --host 127.0.0.1 --status-host 127.0.0.1"
    );
    if let Some(certs) = certs {
        println!(
            "  with ca.crt, client.crt and client.key from {} as its security.cluster-ssl-*",
            certs.display()
        );
    }
}

fn print_curl_lines(first: &str) {
    println!("\nTry:");
    println!("  curl -X PUT {first}/v1/kv/keys/hello -d world");
    println!("  curl {first}/v1/kv/keys/hello");
    println!("  curl '{first}/v1/kv/scan?prefix=h'");
    println!("\nRegions split as you add data, and merge when it is gone. To watch:");
    println!("  curl {first}/v1/regions");
    println!("  curl {first}/v1/regions/history");
}
