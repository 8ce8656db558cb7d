//! Events that force snapshots. A node stays down until its peers have truncated their logs, then
//! rejoins over a network so slow that a snapshot takes seconds.
use super::api::Freshness;
use super::cluster::{Cluster, POLL};
use super::event::{Event, Kind};
use super::links::Flow;
use super::load::{KEYS, Load, PROBER, PROBES, key_bytes};
use super::moment::Moment;
use super::recovery::LIVENESS;
use super::regions::{region, region_of, until_caught_up};
use super::text::large;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use troupe_config::{ByteSize, Config};
use troupe_tests::workload::Op;

/// Delay per 64 KiB sent to the node, which limits each peer to 2.2 MB/s.
const SLOWNESS: Duration = Duration::from_millis(30);
/// Each Region gets a value of this size, so that its snapshot takes more than [`MIN_TRANSFER_TIME`].
const BULK_KIB: u64 = 1_500;
/// Minimum duration of a slow transfer.
const MIN_TRANSFER_TIME: Duration = Duration::from_secs(1);
/// Timeout for every wait in this module.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Shortens Raft logs so that a few seconds of downtime require a snapshot, and shrinks log files
/// so that large values do not fill the disk.
pub fn shorten_logs(config: &mut Config) {
    config.limits.value = ByteSize::mib(3);
    config.raft.max_entry_bytes = ByteSize::mib(4);
    config.raft.log_keep_bytes = ByteSize::mib(4);
    config.raft.log_keep_entries = 512;
    config.storage.log_file = ByteSize::mib(16);
    config.storage.flush_interval = Duration::from_secs(3);
}

/// Injects a snapshot event. Returns a note for the progress line.
///
/// # Errors
/// Fails if the node needs or receives no snapshot, exits, or does not catch up.
pub async fn perform(cluster: &mut Cluster, load: &Load, event: &Event) -> Result<String, String> {
    let (node, others) = (event.order[0], &event.order[1..]);
    cluster.kill(node);
    let gone = Instant::now();
    until_logs_are_truncated(load, others).await?;
    let away = gone.elapsed().as_secs();
    for other in others {
        cluster.links.set(*other, node, Flow::Slow(SLOWNESS));
    }
    let log = cluster.log_bytes(node);
    if event.kind != Kind::Snapshot {
        event.moment.arm(cluster, node);
    }
    cluster.start(node);
    let mut installed = 0;
    let disturbance = match event.kind {
        Kind::SnapshotFull => {
            event.moment.wait(cluster, node, TIMEOUT).await?;
            fill_disk(cluster, node, (event.hold, log)).await?
        }
        Kind::SnapshotKill => {
            event.moment.wait(cluster, node, TIMEOUT).await?;
            cluster.kill(node);
            cluster.disk(node).release_installation();
            // The node was killed before it could log this installation.
            installed += usize::from(event.moment == Moment::Durable);
            tokio::time::sleep(event.hold).await;
            cluster.start(node);
            String::new()
        }
        _ => String::new(),
    };
    if event.kind != Kind::Snapshot {
        cluster.links.heal();
    }
    // Over the slow network, the transfers must take seconds in total.
    let least = if event.kind == Kind::Snapshot { MIN_TRANSFER_TIME } else { Duration::ZERO };
    let (more, took) = until_installed(cluster, node, (log, installed), least).await?;
    installed += more;
    cluster.links.heal();
    until_caught_up(&load.api.nodes, others[0], LIVENESS).await?;
    let took = took.as_millis();
    Ok(format!("down for {away} s, {installed} snapshots in {took} ms{disturbance}"))
}

/// Writes large values until every log on `others` is truncated past its initial last index.
async fn until_logs_are_truncated(load: &Load, others: &[usize]) -> Result<(), String> {
    let (nodes, deadline) = (&load.api.nodes, Instant::now() + TIMEOUT);
    let window = load.current();
    // Query concurrently, because each query waits for the node that is down.
    let logs = |key| {
        let key = key_bytes(window.number, key);
        async move {
            let id = region_of(nodes, others[0], &key).await?;
            let now = region(nodes, others[0], id).await?;
            (now.standings.len() == others.len()).then_some((id, now.standings))
        }
    };
    // For each Region, the highest log index that the down node can have.
    let mut marks: BTreeMap<u64, u64> = BTreeMap::new();
    let (mut marked, mut cut) = (BTreeSet::new(), BTreeSet::new());
    while cut.len() < PROBES as usize {
        let puts = (KEYS..KEYS + PROBES).filter(|key| marked.contains(key)).map(|key| {
            let node = others[usize::try_from(key).unwrap() % others.len()];
            let put = Op::Put(large(load.value(), BULK_KIB));
            load.ask(&window, PROBER, node, (key, put), Freshness::Leader, Duration::from_secs(5))
        });
        join_all(puts).await;
        let found = join_all((KEYS..KEYS + PROBES).map(logs)).await;
        for (key, logs) in (KEYS..).zip(found) {
            let Some((region, logs)) = logs else { continue };
            let last = logs.iter().map(|log| log.last).max().unwrap();
            let mark = *marks.entry(region).or_insert(last);
            marked.insert(key);
            if logs.iter().all(|log| log.first > mark + 1) {
                cut.insert(key);
            }
        }
        if Instant::now() > deadline {
            let limit = TIMEOUT.as_secs();
            return Err(format!("only logs {cut:?} were truncated within {limit} s: {marks:?}"));
        }
    }
    Ok(())
}

/// Resumes the installation with a full disk, then frees the space after `hold`.
async fn fill_disk(
    cluster: &mut Cluster,
    node: usize,
    (hold, log): (Duration, u64),
) -> Result<String, String> {
    let (_, before, _) = cluster.disk(node).met();
    cluster.disk(node).fill();
    cluster.disk(node).release_installation();
    let ended = cluster.until_exited(node, hold).await;
    let (_, after, _) = cluster.disk(node).met();
    cluster.disk(node).heal();
    let waited = cluster.logged(node, "disk full: retrying the snapshot installation", log);
    match ended {
        Some(status) => Err(format!("node {} exited with {status} on a full disk", node + 1)),
        None if after == before => Err("no write hit the full disk".to_owned()),
        None => Ok(format!(", {} writes rejected, {waited} installations waited", after - before)),
    }
}

/// Waits until `node` has installed a snapshot, none is in flight, and transfers have taken at
/// least `min_in_flight`. Returns the number installed and the total transfer time.
async fn until_installed(
    cluster: &mut Cluster,
    node: usize,
    (log, before): (u64, usize),
    min_in_flight: Duration,
) -> Result<(usize, Duration), String> {
    let (started, mut in_flight) = (Instant::now(), Duration::ZERO);
    let mut last = started;
    loop {
        let is_coming = cluster.incoming(node).is_some();
        let now = Instant::now();
        if is_coming {
            in_flight += now - last;
        }
        last = now;
        let installed = cluster.logged(node, "a snapshot is installed", log);
        if before + installed > 0 && !is_coming && in_flight >= min_in_flight {
            return Ok((installed, in_flight));
        }
        cluster.check_alive(node)?;
        if now - started > TIMEOUT {
            let (node, limit) = (node + 1, TIMEOUT.as_secs());
            let took = in_flight.as_millis();
            return Err(format!(
                "node {node} installed {installed} snapshots in {limit} s; they took {took} ms"
            ));
        }
        tokio::time::sleep(POLL).await;
    }
}
