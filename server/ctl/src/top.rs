//! `troupe top`: the nodes, their disks, the actors with the longest waits, the hot Regions and the
//! contended keys, redrawn every second.
use crate::api::{ApiRequest, curl_line};
use crate::cli::TopArgs;
use crate::kv::fetch;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::io::IsTerminal;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::exit::Exit;
use troupe_terminal::output::{
    Cell, Column, column, print_object, table, write_line, write_stdout,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// Without PD, the screen must still be redrawn.
const PD_PATIENCE: Duration = Duration::from_secs(2);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

const NODES: &[Column] = &[
    column("NODE", "/id", Cell::Plain),
    column("READS/S", "/figures/traffic/reads/per_second", Cell::Plain),
    column("P99 MS", "/figures/traffic/reads/p99_us", Cell::Micros),
    column("WRITES/S", "/figures/traffic/writes/per_second", Cell::Plain),
    column("P99 MS", "/figures/traffic/writes/p99_us", Cell::Micros),
    column("FAILED/S", "/figures/traffic/failures_per_second", Cell::Plain),
    column("ERROR", "/error", Cell::Plain),
];
const DISKS: &[Column] = &[
    column("DISK", "/store", Cell::Plain),
    column("SYNCS/S", "/syncs/per_second", Cell::Plain),
    column("P50 MS", "/syncs/p50_us", Cell::Micros),
    column("USUALLY", "/syncs/usual_p50_us", Cell::Micros),
    column("P99 MS", "/syncs/p99_us", Cell::Micros),
];
const ACTORS: &[Column] = &[
    column("ACTOR", "/actor/name", Cell::Plain),
    column("NODE", "/node", Cell::Plain),
    column("STATE", "/actor/state", Cell::Plain),
    column("WAIT MS", "/actor/recent/wait_us", Cell::Micros),
    column("QUEUE", "/actor/depth", Cell::Plain),
    column("BUSY %", "/actor/recent/busy_percent", Cell::Plain),
    column("MESSAGES/S", "/actor/recent/messages_per_second", Cell::Plain),
    column("RESTARTS", "/actor/restarts", Cell::Plain),
];
const REGIONS: &[Column] = &[
    column("HOT REGION", "/id", Cell::Plain),
    column("START", "/range/start", Cell::Plain),
    column("LEADER", "/leader/store", Cell::Plain),
    column("DOWN", "/down", Cell::Plain),
    column("READS/S", "/load/reads_per_second", Cell::Plain),
    column("WRITES/S", "/load/writes_per_second", Cell::Plain),
];
const KEYS: &[Column] = &[
    column("CONTENDED KEY", "/key", Cell::Plain),
    column("KEYSPACE", "/keyspace", Cell::Plain),
    column("STORE", "/store", Cell::Plain),
    column("WAITING", "/waiting", Cell::Plain),
    column("CONFLICTS/S", "/conflicts_per_second", Cell::Plain),
    column("LAST HOLDER", "/holder", Cell::Plain),
];

/// Runs `troupe top`.
pub async fn run(client: &ClientArgs, args: &TopArgs) -> Result<(), CliError> {
    let get = |path: &str, name| {
        ApiRequest::get(path).with_query(name, args.limit).with_timeout(client.timeout)
    };
    let (nodes, hot) = (get("/v1/nodes", "actors"), get("/v1/regions/hot", "limit"));
    let hot = hot.with_timeout(client.timeout.is_none().then_some(PD_PATIENCE));
    let keys = ApiRequest::get("/v1/contention").with_timeout(client.timeout);
    if client.show_curl {
        return write_line(&curl_line(client, &nodes));
    }
    if client.output != OutputFormat::Table {
        return print_object(client.output, &fetch(client, &nodes).await?);
    }
    // Hot Regions show keys, so a monitor is refused. Asking again would fill the audit log.
    let mut is_refused = false;
    let mut look = async || {
        let hot = async { if is_refused { Ok(Value::Null) } else { fetch(client, &hot).await } };
        let (nodes, hot, keys) = tokio::join!(fetch(client, &nodes), hot, fetch(client, &keys));
        is_refused |= hot.as_ref().is_err_and(|error| error.exit() == Exit::Denied);
        // The nodes' figures matter most when PD is unavailable.
        let (hot, keys) = (hot.unwrap_or_default(), keys.unwrap_or_default());
        nodes.map(|nodes| screen(&nodes, &hot, &keys, args.limit.into()))
    };
    let mut text = look().await?;
    if args.once || !std::io::stdout().is_terminal() {
        return write_stdout(text.as_bytes());
    }
    loop {
        write_stdout(format!("{CLEAR_SCREEN}{text}").as_bytes())?;
        tokio::time::sleep(INTERVAL).await;
        text = look().await.unwrap_or_else(|error| format!("{error}\n"));
    }
}

fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn screen(nodes: &Value, hot: &Value, keys: &Value, limit: usize) -> String {
    let total = nodes["total"].as_u64().unwrap_or(0);
    let (nodes, hot) = (list(nodes, "/items"), list(hot, "/items"));
    let disks: Vec<Value> =
        nodes.iter().flat_map(|node| list(node, "/figures/disks")).cloned().collect();
    let mut actors = Vec::new();
    for node in nodes {
        let all = list(node, "/figures/kinds").iter().flat_map(|kind| list(kind, "/actors"));
        actors.extend(all.map(|actor| json!({"node": node["id"], "actor": actor})));
    }
    actors.sort_by_key(|row| {
        let is_out = matches!(row["actor"]["state"].as_str(), Some("backing_off" | "quarantined"));
        Reverse((is_out, row["actor"]["recent"]["wait_us"].as_u64()))
    });
    actors.truncate(limit);
    let mut keys: Vec<Value> = list(keys, "/items").iter().take(limit).cloned().collect();
    for row in keys.iter_mut().filter(|row| row["key"].is_null()) {
        row["key"] = json!("(hidden)");
    }
    let tables =
        [(NODES, nodes), (DISKS, &disks), (ACTORS, &actors), (REGIONS, hot), (KEYS, &keys)];
    let filled = tables.into_iter().filter(|(_, rows)| !rows.is_empty());
    let note = (total > nodes.len() as u64)
        .then(|| format!("Showing {} of {total} nodes.\n", nodes.len()));
    filled.map(|(columns, rows)| table(columns, rows)).chain(note).collect::<Vec<_>>().join("\n")
}
