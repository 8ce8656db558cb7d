//! `troupe debug bundle`: gathers the responses that a bug report needs into one archive.
//!
//! It asks the node at `--url` about the cluster, and each node about itself. A request that fails costs
//! only its own file, and is listed in `missing.txt`. Everything but metrics passes through [`redact`].
mod redact;
mod tar;

use crate::api::{ApiRequest, Client};
use futures::future::join_all;
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;
use tar::Tar;
use troupe_terminal::CliError;
use troupe_terminal::cli::ClientArgs;
use troupe_terminal::exit::Exit;

/// The time for each request, unless `--timeout` is given.
const TIMEOUT: Duration = Duration::from_secs(5);
const NODES_AT_ONCE: usize = 8;
const TRACES: usize = 20;
/// The most nodes that one request for figures covers.
const NODES_PER_PAGE: usize = 32;
const CLUSTER: &str = "/v1/cluster";

/// The name of each file about the cluster, and its source.
const OF_CLUSTER: &[(&str, &str)] = &[
    ("problems", "/v1/problems"),
    ("cluster", CLUSTER),
    ("stores", "/v1/stores"),
    ("jobs", "/v1/jobs"),
    ("gc", "/v1/gc"),
    ("schedulers", "/v1/schedulers"),
    ("operators", "/v1/operators"),
    ("settings-changes", "/v1/config/history"),
];
/// The same for each node.
const OF_NODE: &[(&str, &str)] = &[
    ("version", "/v1/version"),
    ("settings", "/v1/config/explain"),
    ("clocks", "/v1/clocks"),
    ("actors", "/v1/actors?sort=max_wait&limit=500"),
    ("crashes", "/v1/actors/restarts"),
];

struct Bundle<'a> {
    args: ClientArgs,
    tar: RefCell<Tar<&'a File>>,
    missing: RefCell<Vec<String>>,
}

/// Writes the archive to `path`.
pub(super) async fn run(args: &ClientArgs, path: &Path) -> Result<(), CliError> {
    if args.show_curl {
        return Err(CliError::Usage(
            "this command sends many requests, so it has no curl line".to_owned(),
        ));
    }
    let args = ClientArgs { timeout: args.timeout.or(Some(TIMEOUT)), ..args.clone() };
    let client = Client::new(&args)?;
    // Without a node that accepts the credentials, the archive would be empty.
    client.send(&ApiRequest::get("/v1/version")).await?;
    let failed = |source| CliError::io(format!("cannot write {}", path.display()), source);
    let file = File::create_new(path).map_err(failed)?;
    let bundle = Bundle { args, tar: RefCell::new(Tar::new(&file)), missing: RefCell::default() };
    bundle.collect(&client).await;
    let (mut tar, mut missing) = (bundle.tar.into_inner(), bundle.missing.into_inner());
    missing.sort();
    let lines: String = missing.iter().map(|line| format!("{line}\n")).collect();
    tar.add("missing.txt", lines.as_bytes());
    tar.finish().and_then(|mut file| file.flush()).map_err(failed)?;
    eprintln!("wrote {}; look through it before you share it", path.display());
    match missing.is_empty() {
        true => Ok(()),
        false => Err(CliError::Partial(format!("it lacks these parts:\n{}", lines.trim_end()))),
    }
}

impl Bundle<'_> {
    async fn collect(&self, client: &Client) {
        self.add_json("client", &json!({ "version": troupe_types::version::build() }));
        let cluster = join_all(OF_CLUSTER.iter().map(|(name, path)| self.copy(client, name, path)));
        let (answers, nodes) = tokio::join!(cluster, self.nodes(client));
        let ours = OF_CLUSTER.iter().zip(&answers).find(|((_, path), _)| *path == CLUSTER);
        let ours = ours.and_then(|(_, answer)| answer.as_ref());
        stream::iter(&nodes)
            .for_each_concurrent(NODES_AT_ONCE, |node| self.node(client, ours, node))
            .await;
    }

    /// Returns each node's id and address. Unlike `/v1/cluster`, this works without PD.
    async fn nodes(&self, client: &Client) -> Vec<(u64, String)> {
        let (mut nodes, mut traces) = (Vec::<(u64, String)>::new(), Vec::new());
        loop {
            let first = nodes.last().map_or(1, |(id, _)| id.saturating_add(1));
            let copy = async |name: &str, path: &str| {
                let (name, path) =
                    (format!("{name}-from-node-{first}"), format!("{path}first_node={first}"));
                let page = self.copy(client, &name, &path).await;
                page.and_then(|page| page["items"].as_array().cloned()).unwrap_or_default()
            };
            let (page, slow, ..) = tokio::join!(
                copy("figures", "/v1/nodes?actors=5&"),
                copy("slow", "/v1/requests?"),
                copy("last-hour", "/v1/nodes/history?last=1h&"),
                copy("last-day", "/v1/nodes/history?last=24h&"),
            );
            let ids =
                slow.iter().filter_map(|it| u64::from_str_radix(it["trace"].as_str()?, 16).ok());
            traces.extend(ids);
            let address = |it: &Value| Some((it["id"].as_u64()?, it["http"].as_str()?.to_owned()));
            let known = nodes.len();
            nodes.extend(page.iter().filter_map(address).filter(|(id, _)| *id >= first));
            if nodes.len() - known < NODES_PER_PAGE {
                break;
            }
        }
        // A node gathers only two traces at a time.
        let copy = async |id: &u64| {
            self.copy(client, &format!("traces/{id:016x}"), &format!("/v1/traces/{id:016x}")).await;
        };
        stream::iter(traces.iter().take(TRACES)).for_each_concurrent(2, copy).await;
        nodes
    }

    async fn node(&self, entry: &Client, ours: Option<&Value>, (id, address): &(u64, String)) {
        let file = |name: &str| format!("node-{id}/{name}");
        // Debug lines print whole messages. This request also reaches a node that only its peers can.
        self.copy(entry, &file("log"), &format!("/v1/log?node={id}&level=info&limit=500")).await;
        let is_plain = self.args.urls.iter().all(|url| url.starts_with("http://"));
        let urls = vec![format!("{}://{address}", if is_plain { "http" } else { "https" })];
        let client = match Client::new(&ClientArgs { urls, ..self.args.clone() }) {
            Ok(client) => client,
            Err(error) => return self.note_missing(&file("*"), &error),
        };
        let (theirs, metrics) =
            tokio::join!(self.get(&client, CLUSTER), self.get(&client, "/metrics"));
        let theirs = theirs.ok().and_then(|body| serde_json::from_slice::<Value>(&body).ok());
        if let Some(why) = doubt(ours, theirs.as_ref()) {
            return self.missing.borrow_mut().push(format!("{}: {address} {why}", file("*")));
        }
        match metrics {
            Ok(metrics) => self.tar.borrow_mut().add(&file("metrics.txt"), &metrics),
            Err(error) if error.exit() == Exit::Unavailable => {
                return self.note_missing(&file("*"), &error);
            }
            Err(error) => self.note_missing(&file("metrics.txt"), &error),
        }
        for (name, path) in OF_NODE {
            self.copy(&client, &file(name), path).await;
        }
    }

    async fn get(&self, client: &Client, path: &str) -> Result<bytes::Bytes, CliError> {
        Ok(client.send(&ApiRequest::get(path).with_timeout(self.args.timeout)).await?.body)
    }

    /// Adds the response at `path` as `name`, and returns it unredacted.
    async fn copy(&self, client: &Client, name: &str, path: &str) -> Option<Value> {
        let parse = |body: bytes::Bytes| {
            serde_json::from_slice::<Value>(&body)
                .map_err(|it| CliError::BadResponse(it.to_string()))
        };
        let answer = self.get(client, path).await.and_then(parse);
        let answer =
            answer.inspect_err(|error| self.note_missing(&format!("{name}.json"), error)).ok()?;
        let mut redacted = answer.clone();
        redact::document(path, &mut redacted);
        self.add_json(name, &redacted);
        Some(answer)
    }

    fn add_json(&self, name: &str, document: &Value) {
        self.tar.borrow_mut().add(&format!("{name}.json"), format!("{document:#}\n").as_bytes());
    }

    fn note_missing(&self, file: &str, error: &CliError) {
        let why = redact::prose(error.to_string().lines().next().unwrap_or_default());
        self.missing.borrow_mut().push(format!("{file}: {why}"));
    }
}

/// Compares two responses from `/v1/cluster`, and returns why the second may be from another cluster.
/// A node that cannot reach PD gives none. It is still asked, because a bug report needs it most.
fn doubt(ours: Option<&Value>, theirs: Option<&Value>) -> Option<&'static str> {
    let theirs = theirs?;
    match ours {
        Some(ours) => (ours["id"] != theirs["id"]).then_some("belongs to another cluster"),
        None => Some("may belong to another cluster; if it does not, use it as --url"),
    }
}

#[cfg(test)]
mod tests;
