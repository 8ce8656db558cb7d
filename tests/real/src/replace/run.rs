//! One run, from cluster creation to report.
use super::report::{Killed, Part, Report};
use super::rows::{VALUE_BYTES, key, load};
use super::steady::{Latency, Steady};
use crate::nemesis::cluster::{Cluster, POLL, Plan};
use crate::nemesis::moment::Moment;
use crate::nemesis::nodes::Sent;
use crate::nemesis::regions::{Shape, get, region, region_of, until_caught_up};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use troupe_config::{ByteSize, Layers};

/// One more than the replication factor.
const NODES: usize = 4;
/// Approximate size of each snapshot file.
const FILE_BYTES: u64 = 100 << 20;
/// Bytes covered by each checksum request.
const SUMMED_BYTES: u64 = 128 << 20;
/// Logged by a node when it starts installing a fully received snapshot.
const INSTALLS: &str = "replacing the old data with a snapshot";
/// Base timeout per step. The same amount is added for each GiB.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Parameters of a run.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// Size of the Region.
    pub gib: f64,
    /// Writes per second.
    pub rate: u32,
    /// Duration of the baseline measurement.
    pub normal: Duration,
    /// Number of times to kill the receiving node.
    pub kills: usize,
    /// `section.key=value` for all nodes.
    pub settings: Vec<String>,
    /// Separate data directory for the fourth node.
    pub fourth: Option<PathBuf>,
    /// Path to the node binary.
    pub troupe: PathBuf,
    /// Directory for data, configuration and logs. Must be empty.
    pub folder: PathBuf,
}

struct Run {
    options: RunOptions,
    cluster: Cluster,
    steady: Arc<Steady>,
    rows: u64,
    /// Id of the Region with the rows.
    region: u64,
    report: Report,
}

/// Returns the points at which to kill the receiver of a snapshot of size `bytes`.
fn moments(bytes: u64) -> [Moment; 6] {
    let files = u32::try_from(bytes / FILE_BYTES).unwrap();
    [
        Moment::Received(bytes / 2),
        Moment::GivenUp,
        Moment::Ingested(files / 2),
        Moment::Durable,
        Moment::Installed,
        Moment::Received(bytes / 100 * 95),
    ]
}

/// Runs all phases (load, baseline, replacement, kills, comparison), stopping at the first failure.
pub async fn run(options: RunOptions) -> Report {
    let mut plan = Plan::new(options.troupe.clone(), options.folder.clone(), NODES, 1);
    plan.has_proxies = false;
    plan.config.storage.block_cache = ByteSize::mib(256);
    plan.config.pd.operator_timeout = Duration::from_secs(3600);
    let mut layers = Layers::new();
    layers.profile("replace", &plan.config);
    for setting in &options.settings {
        let (key, value) = setting.split_once('=').expect("a setting is KEY=VALUE");
        layers.flag("--set", key, value).expect("valid node setting");
    }
    plan.config = layers.load().expect("settings are consistent").config;
    if let Some(data) = &options.fourth {
        let node = options.folder.join(format!("node-{NODES}"));
        std::fs::create_dir_all(data).expect("create the fourth node's data directory");
        std::fs::create_dir_all(&node).expect("create node directory");
        std::os::unix::fs::symlink(data, node.join("data")).expect("link data directory");
    }
    let cluster = Cluster::found(plan).await;
    println!("started four nodes in {}", options.folder.display());
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "some GiB")]
    let rows = (options.gib * f64::from(1 << 30)) as u64 / VALUE_BYTES as u64;
    let steady = Steady::new(cluster.urls(), rows, options.rate);
    let (gib, folder) = (options.gib, options.folder.clone());
    let report = Report { gib, folder, ..Report::default() };
    let mut run = Run { options, cluster, steady, rows, region: 0, report };
    if let Err(why) = run.everything().await {
        run.report.wrong.push(why);
    }
    run.steady.stop();
    let errors = run.steady.nodes.codes().into_iter();
    run.report.errors = errors.map(|(code, count)| format!("{code} {count}")).collect();
    if run.report.wrong.is_empty() {
        run.report.wrong.extend(run.cluster.stop().await);
    }
    run.report
}

impl Run {
    async fn everything(&mut self) -> Result<(), String> {
        let id = region_of(&self.steady.nodes, self.steady.gateway(), key(0).as_bytes()).await;
        self.region = id.ok_or("cannot find the Region")?;
        let leader = self.shape().await?.leader.unwrap_or_default();
        let started = Instant::now();
        load(&self.steady.nodes, leader, self.rows).await?;
        self.report.load = started.elapsed();
        println!("{} rows loaded in {} s", self.rows, self.report.load.as_secs());
        self.until_compacted().await?;

        let absent = self.shape().await?.absent()?;
        self.steady.avoid(absent);
        tokio::spawn(self.steady.clone().run());
        let started = Instant::now();
        tokio::time::sleep(self.options.normal).await;
        self.report.normal = Some(self.part("normal", &(started..Instant::now())).await);
        self.replace().await?;
        self.compare().await?;
        let bytes = self.rows * VALUE_BYTES as u64;
        for moment in moments(bytes).into_iter().cycle().take(self.options.kills) {
            let killed =
                self.kill(moment).await.map_err(|why| format!("killed {moment}: {why}"))?;
            self.report.killed.push(killed);
            self.compare().await.map_err(|why| format!("killed {moment}: {why}"))?;
        }
        Ok(())
    }

    /// Returns the step timeout, scaled by Region size.
    fn patience(&self) -> Duration {
        TIMEOUT + TIMEOUT.mul_f64(self.options.gib)
    }

    async fn shape(&self) -> Result<Shape, String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let now = region(&self.steady.nodes, self.steady.gateway(), self.region).await;
            if let Some(now) = now.filter(|now| now.leader.is_some()) {
                return Ok(now);
            }
            if Instant::now() > deadline {
                return Err(format!("region {} has no leader", self.region));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits for the writes scheduled during `time` and summarises their latency.
    async fn part(&self, name: &'static str, time: &Range<Instant>) -> Part {
        self.steady.settle(time.end).await;
        let part = Part { name, took: time.end - time.start, latency: self.steady.latency(time) };
        let Latency { writes, p99, .. } = part.latency;
        println!("{name}: {:.1} s, {writes} writes, p99 {:.1?}", part.took.as_secs_f64(), p99);
        part
    }

    /// Waits for all pending compactions so that they do not skew the baseline.
    async fn until_compacted(&self) -> Result<(), String> {
        let deadline = Instant::now() + self.patience();
        for node in 0..NODES {
            while self.figure(node, r#"property="pending_compaction_bytes""#).await != Some(0.0) {
                if Instant::now() > deadline {
                    return Err(format!(
                        "timed out waiting for node {} to finish compacting",
                        node + 1
                    ));
                }
                tokio::time::sleep(10 * POLL).await;
            }
        }
        Ok(())
    }

    /// Returns the value of the `/metrics` line that contains `label`.
    async fn figure(&self, node: usize, label: &str) -> Option<f64> {
        let nodes = &self.steady.nodes;
        let request = nodes.client.get(format!("{}/metrics", nodes.url(node)));
        let Sent::Answer(_, text) = nodes.send(request).await else { return None };
        let line = text.lines().find(|line| !line.starts_with('#') && line.contains(label))?;
        line.rsplit(' ').next()?.parse().ok()
    }

    /// Asks PD to move a replica, unless an operator is already running.
    async fn order_move(&self, (from, to): (usize, usize)) {
        let (nodes, gateway) = (&self.steady.nodes, self.steady.gateway());
        let in_flight = get(nodes, gateway, &format!("/v1/operators?region={}", self.region)).await;
        let Some(in_flight) = in_flight else { return };
        let mut operators = in_flight["items"].as_array().into_iter().flatten();
        if operators.any(|operator| operator["state"] == "running") {
            return;
        }
        let url = format!("{}/v1/regions/{}/move-peer", nodes.url(gateway), self.region);
        let body = json!({ "from": from + 1, "to": to + 1 }).to_string();
        let request = nodes.client.post(url).header("Content-Type", "application/json");
        // PD rejects the request until it knows the Region's leader. The caller retries.
        let _ = nodes.send(request.body(body)).await;
    }

    /// Waits until a replica has moved. Repeats the request as needed, because PD loses its
    /// operators on a leader change.
    async fn until_moved(&self, (from, to): (usize, usize)) -> Result<(), String> {
        let deadline = Instant::now() + self.patience();
        loop {
            let now = self.shape().await?;
            let has = |node| now.replicas.contains(&(node, true));
            if now.replicas.len() == 3 && has(to) && !has(from) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!(
                    "move from node {} to {} timed out: {now:?}",
                    from + 1,
                    to + 1
                ));
            }
            self.order_move((from, to)).await;
            tokio::time::sleep(10 * POLL).await;
        }
    }

    /// Moves the leader's replica to the fourth node and measures each phase.
    async fn replace(&mut self) -> Result<(), String> {
        let shape = self.shape().await?;
        let (from, to) = (shape.leader.unwrap_or_default(), shape.absent()?);
        println!("moving the replica from node {} to node {}", from + 1, to + 1);
        let (log, begun) = (self.cluster.log_bytes(to), Instant::now());
        self.order_move((from, to)).await;
        let is_made = || self.cluster.incoming(to).is_some();
        let made = self.until("the snapshot to be generated", is_made).await?;
        let is_sent = || self.cluster.logged(to, INSTALLS, log) > 0;
        let sent = self.until("the snapshot to be sent", is_sent).await?;
        let is_installed = || self.cluster.incoming(to).is_none();
        let installed = self.until("the snapshot to be installed", is_installed).await?;
        self.until_moved((from, to)).await?;
        let done = Instant::now();
        for (name, time) in [
            ("replacement", begun..installed),
            ("- snapshot made", begun..made),
            ("- sent", made..sent),
            ("- installed", sent..installed),
            ("- votes, old one removed", installed..done),
        ] {
            let part = self.part(name, &time).await;
            self.report.replacement.push(part);
        }
        Ok(())
    }

    async fn until(&self, what: &str, is_so: impl Fn() -> bool) -> Result<Instant, String> {
        let deadline = Instant::now() + self.patience();
        while !is_so() {
            if Instant::now() > deadline {
                return Err(format!("waited {} s for {what}", self.patience().as_secs()));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(Instant::now())
    }

    /// Moves a follower's replica, kills the receiving node at `moment`, and restarts it.
    async fn kill(&mut self, moment: Moment) -> Result<Killed, String> {
        let (patience, shape) = (self.patience(), self.shape().await?);
        let to = shape.absent()?;
        let others = shape.replicas.iter().map(|(node, _)| *node);
        let from = others.filter(|node| Some(*node) != shape.leader).min();
        let from = from.ok_or("the Region has no follower")?;
        self.steady.avoid(to);
        moment.arm(&self.cluster, to);
        self.order_move((from, to)).await;
        moment.wait(&self.cluster, to, patience).await?;
        self.cluster.kill(to);
        self.cluster.disk(to).release_installation();
        let killed = Instant::now();
        self.cluster.start(to);
        let started = self.cluster.until(to, "/livez").await?;
        self.until_moved((from, to)).await?;
        until_caught_up(&self.steady.nodes, from, patience).await?;
        let killed = Killed { moment, started, caught_up: killed.elapsed() };
        println!("killed {moment}: caught up after {:.1?}", killed.caught_up);
        Ok(killed)
    }

    /// Pauses writes and compares the checksums of each node's local replica.
    async fn compare(&self) -> Result<(), String> {
        self.steady.pause().await;
        let replicas = self.shape().await?.replicas;
        if replicas.len() != 3 || replicas.iter().any(|(_, votes)| !votes) {
            return Err(format!("expected three voters, found {replicas:?}"));
        }
        let mut sums = BTreeSet::new();
        for (node, _) in &replicas {
            sums.insert(self.sum(*node).await?);
        }
        self.steady.resume();
        if sums.len() == 1 && sums.iter().all(|(rows, _)| *rows == self.rows) {
            Ok(())
        } else {
            Err(format!("replicas differ, or do not have {} rows: {sums:x?}", self.rows))
        }
    }

    /// Returns the row count and checksum of the replica on `node`.
    async fn sum(&self, node: usize) -> Result<(u64, u64), String> {
        let label = format!("troupe_reads_total{{store=\"{}\"}}", node + 1);
        let before = self.figure(node, &label).await;
        let (mut rows, mut sum, step) = (0, 0, SUMMED_BYTES / VALUE_BYTES as u64);
        let mut parts = 0.0;
        for first in (0..self.rows).step_by(usize::try_from(step).unwrap()) {
            let (some, of_part) = self.sum_part(node, first..first + step).await?;
            (rows, sum, parts) = (rows + some, sum ^ of_part, parts + 1.0);
        }
        let after = self.figure(node, &label).await;
        let read_here = after.zip(before).map(|(after, before)| after - before);
        if read_here.is_some_and(|reads| reads >= parts) {
            Ok((rows, sum))
        } else {
            Err(format!("node {} did not read from its local replica", node + 1))
        }
    }

    async fn sum_part(&self, node: usize, rows: Range<u64>) -> Result<(u64, u64), String> {
        let nodes = &self.steady.nodes;
        let base = nodes.url(node);
        let url = format!("{base}/v1/raw/checksum?consistency=follower&timeout=60s");
        let body = json!({ "start": key(rows.start), "end": key(rows.end) }).to_string();
        let request = nodes.client.post(&url).header("Content-Type", "application/json");
        let Sent::Answer(_, text) = nodes.send(request.body(body)).await else {
            return Err(format!("node {} did not respond", node + 1));
        };
        let answer: Json = serde_json::from_str(&text).unwrap_or_default();
        let sum = answer["checksum"].as_str().and_then(|sum| u64::from_str_radix(sum, 16).ok());
        answer["rows"].as_u64().zip(sum).ok_or(text)
    }
}

impl Shape {
    /// Returns the node that has no replica.
    fn absent(&self) -> Result<usize, String> {
        let has = |node: &usize| self.replicas.iter().any(|(other, _)| other == node);
        (0..NODES).find(|node| !has(node)).ok_or("every node has a replica".to_owned())
    }
}
