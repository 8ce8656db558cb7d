//! Injects faults and heals them.
use super::api::Freshness;
use super::cluster::Cluster;
use super::event::{Event, Kind};
use super::links::Flow;
use super::load::{KEYS, Load, PROBER};
use super::{lasting, snapshots};
use std::os::unix::process::ExitStatusExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use troupe_tests::workload::Op;

/// A node must exit within this time after its disk fails.
const DIES_WITHIN: Duration = Duration::from_secs(20);
/// Delay between kills within one event.
const STAGGER: Duration = Duration::from_millis(30);
/// SIGABRT, which a node raises on a fatal error.
const ABORT: i32 = 6;

/// Injects `event` and heals it, leaving all nodes running and connected. Returns a note for the
/// progress line.
///
/// # Errors
/// Fails if a node exits unexpectedly, survives a fault that should be fatal, or holds up the
/// clients of the others with a lasting one.
pub async fn perform(
    cluster: &mut Cluster,
    load: &Arc<Load>,
    event: &Event,
    is_timed: bool,
) -> Result<String, String> {
    let victim = event.order[0];
    match event.kind {
        Kind::KillOne => kill(cluster, event, 1).await,
        Kind::KillTwo => kill(cluster, event, 2).await,
        Kind::KillAll => kill(cluster, event, event.order.len()).await,
        Kind::Pause => pause(cluster, load, victim, event.hold).await,
        Kind::Isolate | Kind::OneWay | Kind::Partial | Kind::SlowNetwork => {
            cut(cluster, event).await;
        }
        Kind::DiskFull => return fill_disk(cluster, event).await,
        Kind::DiskFails => return fail_disk(cluster, victim).await,
        Kind::SlowDisk => {
            cluster.disk(victim).slow_down(event.delay);
            tokio::time::sleep(event.hold).await;
            let (_, _, slow) = cluster.disk(victim).met();
            cluster.disk(victim).heal();
            return Ok(format!("{slow} slow syncs so far"));
        }
        Kind::Snapshot | Kind::SnapshotFull | Kind::SnapshotKill => {
            return snapshots::perform(cluster, load, event).await;
        }
        Kind::Lasting(sickness) => {
            return lasting::perform(cluster, load, (sickness, event), is_timed).await;
        }
    }
    Ok(String::new())
}

async fn kill(cluster: &mut Cluster, event: &Event, count: usize) {
    for node in &event.order[..count] {
        cluster.kill(*node);
        if event.other_form {
            tokio::time::sleep(STAGGER).await;
        }
    }
    tokio::time::sleep(event.hold).await;
    for node in &event.order[..count] {
        cluster.start(*node);
    }
}

/// Queues reads before resuming the node, so that it sees them before it hears from its peers.
async fn pause(cluster: &Cluster, load: &Arc<Load>, node: usize, hold: Duration) {
    cluster.pause(node);
    tokio::time::sleep(hold).await;
    let mut reads = JoinSet::new();
    burst(&mut reads, load, node);
    tokio::time::sleep(Duration::from_millis(5)).await;
    cluster.resume(node);
    burst(&mut reads, load, node);
    while let Some(read) = reads.join_next().await {
        read.expect("a read got an unexpected response");
    }
}

/// Reads every key of the current window concurrently.
fn burst(reads: &mut JoinSet<()>, load: &Arc<Load>, node: usize) {
    for key in 0..KEYS {
        let load = load.clone();
        reads.spawn(async move {
            let (window, patience) = (load.current(), Duration::from_secs(3));
            let asked = (key, Op::Get);
            load.ask(&window, PROBER, node, asked, Freshness::Leader, patience).await;
        });
    }
}

async fn cut(cluster: &Cluster, event: &Event) {
    let links = &cluster.links;
    let (victim, others) = (event.order[0], &event.order[1..]);
    let slow = Flow::Slow(event.delay);
    for other in others {
        let (there, back) = match event.kind {
            Kind::OneWay if event.other_form => (Flow::Open, Flow::Cut),
            Kind::OneWay => (Flow::Cut, Flow::Open),
            Kind::Partial if *other != others[0] => (Flow::Open, Flow::Open),
            Kind::SlowNetwork => (slow, slow),
            Kind::Isolate
            | Kind::Partial
            | Kind::KillOne
            | Kind::KillTwo
            | Kind::KillAll
            | Kind::Pause
            | Kind::DiskFull
            | Kind::DiskFails
            | Kind::SlowDisk
            | Kind::Snapshot
            | Kind::SnapshotFull
            | Kind::SnapshotKill
            | Kind::Lasting(_) => (Flow::Cut, Flow::Cut),
        };
        links.set(victim, *other, there);
        links.set(*other, victim, back);
        if event.kind == Kind::Isolate && event.other_form {
            links.reset(victim, *other);
            links.reset(*other, victim);
        }
    }
    tokio::time::sleep(event.hold).await;
    links.heal();
}

/// A node with a full disk must reject writes but keep running.
async fn fill_disk(cluster: &mut Cluster, event: &Event) -> Result<String, String> {
    let node = event.order[0];
    let (_, before, _) = cluster.disk(node).met();
    cluster.disk(node).fill();
    let ended = cluster.until_exited(node, event.hold).await;
    let (_, after, _) = cluster.disk(node).met();
    cluster.disk(node).heal();
    let refused = after - before;
    match ended {
        None => Ok(format!("{refused} writes rejected")),
        Some(status) => Err(format!("node {} exited with {status} on a full disk", node + 1)),
    }
}

async fn fail_disk(cluster: &mut Cluster, node: usize) -> Result<String, String> {
    cluster.disk(node).fail_syncs();
    let ended = cluster.until_exited(node, DIES_WITHIN).await;
    cluster.disk(node).heal();
    match ended {
        Some(status) if status.signal() == Some(ABORT) => {
            cluster.clear_mark(node);
            cluster.start(node);
            Ok("the node aborted".to_owned())
        }
        Some(status) => Err(format!("node {} exited with {status} on a failed sync", node + 1)),
        None => Err(format!("node {} kept running after a failed sync", node + 1)),
    }
}
