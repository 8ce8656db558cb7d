//! `troupe ctl encryption`: shows what each node's metrics say about the encryption of its Stores.
use crate::api::{ApiRequest, Client};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::ClientArgs;
use troupe_terminal::output::{Cell, Column, cell, column, print_list};

/// The time for each node, unless `--timeout` is given.
const TIMEOUT: Duration = Duration::from_secs(5);
const NODES_AT_ONCE: usize = 8;

const COLUMNS: &[Column] = &[
    column("NODE", "/node", Cell::Plain),
    column("STORE", "/store", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("PLAIN", "/plain_bytes", Cell::Bytes),
    column("EARLIER KEYS", "/earlier_key_bytes", Cell::Bytes),
    column("CURRENT KEY", "/current_key_bytes", Cell::Bytes),
    column("MASTER KEY", "/master_key", Cell::Plain),
    column("ROTATED", "/rotated_at_ms", Cell::Time),
];

/// Asks every node in `cluster`, which is the response of `/v1/cluster`.
pub(super) async fn run(args: &ClientArgs, cluster: &Value) -> Result<(), CliError> {
    let missing = || CliError::BadResponse("`nodes` is missing".to_owned());
    let nodes = cluster["nodes"].as_array().ok_or_else(missing)?;
    let ask = async |node: &Value| match metrics(args, &cell(&node["http"])).await {
        Ok(text) => stores(&node["id"], &text),
        Err(error) => {
            eprintln!("cannot ask node {}: {error}", node["id"]);
            vec![json!({"node": node["id"], "state": "unknown"})]
        }
    };
    let items = stream::iter(nodes).map(ask).buffered(NODES_AT_ONCE).concat().await;
    print_list(args.output, &json!({ "items": items }), COLUMNS)?;
    outcome(&items)
}

async fn metrics(args: &ClientArgs, address: &str) -> Result<String, CliError> {
    let is_plain = args.urls.iter().all(|url| url.starts_with("http://"));
    let urls = vec![format!("{}://{address}", if is_plain { "http" } else { "https" })];
    let args = ClientArgs { urls, timeout: args.timeout.or(Some(TIMEOUT)), ..args.clone() };
    let reply = Client::new(&args)?.send(&ApiRequest::get("/metrics")).await?;
    Ok(String::from_utf8_lossy(&reply.body).into_owned())
}

/// Returns a row for each Store in a node's `metrics`.
fn stores(node: &Value, metrics: &str) -> Vec<Value> {
    let mut rows = BTreeMap::<u64, Value>::new();
    for (name, labels, value) in metrics.lines().filter_map(sample) {
        let Some(store) = labels.get("store").and_then(|id| id.parse().ok()) else { continue };
        let row = rows.entry(store).or_insert_with(|| json!({"node": node, "store": store}));
        match (name, labels.get("key").copied()) {
            ("troupe_encryption_bytes", Some("none")) => row["plain_bytes"] = value.into(),
            ("troupe_encryption_bytes", Some(key)) => {
                row[format!("{key}_key_bytes")] = value.into();
            }
            ("troupe_encryption_failed", _) => row["failed"] = (value > 0).into(),
            ("troupe_encryption_rotated_seconds", _) => {
                row["master_key"] = labels.get("master_key").copied().into();
                row["rotated_at_ms"] = value.saturating_mul(1000).into();
            }
            _ => {}
        }
    }
    for row in rows.values_mut() {
        let state = match row["plain_bytes"].as_u64() {
            _ if row["failed"] == true => "key_error",
            None if row["failed"] == false => "checking",
            None => "off",
            Some(0) => "encrypted",
            Some(_) => "converting",
        };
        row["state"] = state.into();
    }
    rows.into_values().collect()
}

/// Parses a line such as `name{label="text"} 7`, whose labels have no commas.
fn sample(line: &str) -> Option<(&str, BTreeMap<&str, &str>, u64)> {
    let (name, rest) = line.split_once('{').filter(|(name, _)| name.starts_with("troupe_"))?;
    let (labels, value) = rest.rsplit_once("} ")?;
    let labels = labels.split(',').filter_map(|label| label.strip_suffix('"')?.split_once("=\""));
    Some((name, labels.collect(), value.parse::<f64>().ok()? as u64))
}

fn outcome(items: &[Value]) -> Result<(), CliError> {
    let first = |state: &str| items.iter().find(|it| it["state"] == state).map(|it| &it["node"]);
    if let Some(node) = first("key_error") {
        return Err(CliError::Failed(format!(
            "node {node} cannot check or rotate its keys, and may not start again; its log says why"
        )));
    }
    first("unknown")
        .map_or(Ok(()), |node| Err(CliError::Partial(format!("node {node} did not answer"))))
}

#[cfg(test)]
mod tests;
