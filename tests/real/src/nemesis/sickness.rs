//! Faults that make one node sick without ending, and how each is injected.
use super::cluster::{Cluster, POLL};
use super::event::Event;
use super::links::Flow;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The period in which a starved node runs only briefly, as under a control group's quota.
const CPU_PERIOD: Duration = Duration::from_millis(200);
/// What RocksDB logs when it stops accepting writes.
const STOPS_WRITES: &str = "Stopping writes";

/// A fault that lasts until the clients of the other nodes have been judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sickness {
    /// All syncs are slow.
    Disk,
    /// Only the Raft log's syncs are slow.
    Log,
    /// Only the engine's syncs are slow.
    Engine,
    /// A sync never returns, and the node is killed in the end.
    HeldSync,
    /// Compactions hang, so that the engine stops writes after a while.
    Compactions,
    /// The node runs for a small part of the time.
    Cpu,
    /// The node's links lose packets.
    Lossy,
    /// The node can send but not receive, or vice versa.
    OneWay,
    /// The node cannot reach one other. The clients of all nodes must be served.
    Partial,
    /// The node is killed or cut off again and again.
    Flapping,
}

impl Sickness {
    /// Returns the name used in text and JSON output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Disk => "sick-disk",
            Self::Log => "sick-log",
            Self::Engine => "sick-engine",
            Self::HeldSync => "held-sync",
            Self::Compactions => "no-compaction",
            Self::Cpu => "starved-cpu",
            Self::Lossy => "lossy-links",
            Self::OneWay => "stays-one-way",
            Self::Partial => "stays-partial",
            Self::Flapping => "flapping",
        }
    }

    /// Returns the amounts from which an event draws its `delay`, in milliseconds.
    #[must_use]
    pub const fn delays_ms(self) -> &'static [u64] {
        match self {
            Self::Disk | Self::Log | Self::Engine => &[5, 20, 80, 300, 800, 3_000],
            // How long the node runs in each period.
            Self::Cpu => &[2, 10, 40],
            // How long a lost packet holds up its connection.
            Self::Lossy => &[200, 600, 1_400],
            // How long the node is up, and down.
            Self::Flapping => &[300, 1_000, 2_500],
            Self::HeldSync | Self::Compactions | Self::OneWay | Self::Partial => &[0],
        }
    }

    /// Describes the details of `event`, for the progress line.
    #[must_use]
    pub fn describe(self, event: &Event) -> String {
        let delay = event.delay.as_millis();
        match (self, event.other_form) {
            (Self::Disk | Self::Log | Self::Engine, _) => format!(" by {delay} ms per sync"),
            (Self::Cpu, _) => format!(" runs {delay} of {} ms", CPU_PERIOD.as_millis()),
            (Self::Lossy, _) => format!(" waits {delay} ms for lost packets"),
            (Self::OneWay, true) => " cannot receive".to_owned(),
            (Self::OneWay, false) => " cannot send".to_owned(),
            (Self::Partial, _) => format!(" cannot reach node {}", event.order[1] + 1),
            (Self::Flapping, true) => format!(" is cut off every {} ms", 2 * delay),
            (Self::Flapping, false) => format!(" is killed every {} ms", 2 * delay),
            (Self::HeldSync | Self::Compactions, _) => String::new(),
        }
    }

    /// Injects the fault, and keeps it up until the future is dropped.
    pub async fn inflict(self, cluster: &mut Cluster, event: &Event) -> Infallible {
        let (node, others, delay) = (event.order[0], &event.order[1..], event.delay);
        match self {
            Self::Disk => cluster.disk(node).slow_down(delay),
            Self::Log => cluster.disk(node).slow_down_within("/data/raft", delay),
            Self::Engine => cluster.disk(node).slow_down_within("/data/kv", delay),
            Self::HeldSync => cluster.disk(node).slow_down(Duration::from_secs(3_600)),
            Self::Compactions => cluster.disk(node).stall_compactions(),
            Self::Cpu => loop {
                cluster.pause(node);
                sleep(CPU_PERIOD.saturating_sub(delay)).await;
                cluster.resume(node);
                sleep(delay).await;
            },
            Self::Lossy => connect(cluster, node, others, [Flow::Lossy(delay); 2]),
            Self::OneWay if event.other_form => {
                connect(cluster, node, others, [Flow::Open, Flow::Cut])
            }
            Self::OneWay => connect(cluster, node, others, [Flow::Cut, Flow::Open]),
            Self::Partial => connect(cluster, node, &others[..1], [Flow::Cut; 2]),
            Self::Flapping if event.other_form => loop {
                for flow in [Flow::Cut, Flow::Open] {
                    connect(cluster, node, others, [flow; 2]);
                    sleep(delay).await;
                }
            },
            // A node that has exited by itself must stay as it is, to be reported.
            Self::Flapping => {
                while !cluster.has_exited(node) {
                    cluster.kill(node);
                    sleep(delay).await;
                    cluster.start(node);
                    sleep(delay).await;
                }
            }
        }
        std::future::pending().await
    }

    /// Ends the fault of `node`, at whichever step it was.
    pub fn heal(self, cluster: &mut Cluster, node: usize) {
        if self == Self::HeldSync && !cluster.has_exited(node) {
            cluster.kill(node);
        }
        cluster.disk(node).heal();
        cluster.links.heal();
        if !cluster.runs(node) {
            cluster.start(node);
        } else if !cluster.has_exited(node) {
            cluster.resume(node);
        }
    }

    /// Returns a future that completes once the fault has had its full effect on `node`. A sick
    /// engine goes unnoticed until its buffers or its level 0 are full, which may never happen.
    pub fn onset(self, cluster: &Cluster, node: usize) -> impl Future<Output = ()> + use<> {
        let log: PathBuf = cluster.data(node).join("kv/LOG");
        let stops =
            move || std::fs::read_to_string(&log).unwrap_or_default().matches(STOPS_WRITES).count();
        let seconds =
            if self == Self::Compactions { 150 } else { 20 * u64::from(self == Self::Engine) };
        let before = stops();
        async move {
            let deadline = Instant::now() + Duration::from_secs(seconds);
            while Instant::now() < deadline && stops() <= before {
                sleep(50 * POLL).await;
            }
        }
    }
}

/// Sets the flows from `node` to `others`, and back.
fn connect(cluster: &Cluster, node: usize, others: &[usize], [there, back]: [Flow; 2]) {
    for other in others {
        cluster.links.set(node, *other, there);
        cluster.links.set(*other, node, back);
    }
}
