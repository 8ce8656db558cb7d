//! The response body for the nodes' figures over time.
use super::txn::when::WallTime;
use crate::convert::Convert;
use serde::Serialize;
use troupe_types::{NodeId, UnixMillis};
use utoipa::ToSchema;

/// Why a node has no history to show.
pub enum Absence {
    Silent(String),
    TooOld { release: String },
}

/// Each node's history, or why it has none.
pub type Answers<History> = [(NodeId, Result<History, Absence>)];

/// How often something happened at each point, and how long it took. Percentiles come from the merged
/// histograms, are within 13% of the true value, and are null if there is nothing to count.
#[derive(Debug, Serialize, ToSchema)]
pub struct TimingSeries {
    pub per_second: Vec<Option<f64>>,
    pub p50_us: Vec<Option<u64>>,
    pub p99_us: Vec<Option<u64>>,
}

/// The data requests that the listed nodes have served.
#[derive(Debug, Serialize, ToSchema)]
pub struct TrafficSeries {
    /// Number of nodes that each point covers.
    pub nodes: Vec<usize>,
    pub reads: TimingSeries,
    pub writes: TimingSeries,
    /// The requests of TiKV's clients alone. `reads` and `writes` cover all clients.
    pub tikv: TimingSeries,
    /// Requests that failed through no fault of the client.
    pub failures_per_second: Vec<Option<f64>>,
}

/// The syncs of a Store's Raft log.
#[derive(Debug, Serialize, ToSchema)]
pub struct DiskSeries {
    /// Name of the Store's actor, such as `store-1`.
    pub store: String,
    pub syncs: TimingSeries,
}

/// A node's process. Nodes that share one, as in `troupe demo`, each report all of its CPU and memory.
#[derive(Debug, Serialize, ToSchema)]
pub struct NodeSeries {
    pub id: u64,
    pub uptime_ms: u64,
    /// Number of cores that it may use.
    pub cores: f64,
    /// The memory of its machine or control group.
    pub memory_limit_bytes: Option<u64>,
    /// In the last five seconds. 100 is one core.
    pub latest_cpu_percent: Option<f64>,
    /// Resident memory.
    pub latest_memory_bytes: Option<u64>,
    pub cpu_percent: Vec<Option<f64>>,
    /// The highest sample at each point.
    pub memory_bytes: Vec<Option<u64>>,
    pub disks: Vec<DiskSeries>,
}

/// A node that the series leave out.
#[derive(Debug, Serialize, ToSchema)]
pub struct MissingNode {
    pub id: u64,
    /// `silent` or `too_old`.
    pub reason: &'static str,
    pub detail: String,
}

/// Series with one entry for each point, oldest first. An entry is null if no node was measuring then.
#[derive(Debug, Serialize, ToSchema)]
pub struct NodesHistoryOut {
    /// When the first point begins, by the clock of the node that responds.
    #[schema(value_type = String, format = DateTime)]
    pub start: WallTime,
    /// The length of a point. The last one runs up to the latest sample.
    pub step_ms: u64,
    pub traffic: TrafficSeries,
    /// By id.
    pub items: Vec<NodeSeries>,
    pub missing: Vec<MissingNode>,
    /// Number of nodes in the cluster.
    pub total: usize,
}

impl NodesHistoryOut {
    /// Combines the nodes' answers for `grid`, which begins at `start`.
    #[must_use]
    pub fn new<'a, Grid, History, Via>(
        start: UnixMillis,
        grid: Grid,
        answers: &'a Answers<History>,
        total: usize,
    ) -> Self
    where
        Self: Convert<(UnixMillis, Grid, &'a Answers<History>, usize), Via>,
    {
        Self::convert((start, grid, answers, total))
    }
}
