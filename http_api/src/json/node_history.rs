//! The response body for the nodes' figures over time.
use super::txn::when::WallTime;
use serde::Serialize;
use troupe_actors::runtime::observe::histogram::Counts;
use troupe_actors::runtime::observe::history::{Grid, NodeHistory, Period};
use troupe_types::{NodeId, UnixMillis};
use utoipa::ToSchema;

/// Why a node has no history to show.
pub enum Absence {
    Silent(String),
    TooOld { release: String },
}

/// For each point, the periods of the nodes that have one.
struct Points<'a>(Vec<Vec<&'a Period>>);

impl<'a> Points<'a> {
    fn new(grid: Grid, nodes: &[&'a NodeHistory]) -> Self {
        let periods = |point: usize| -> Vec<&'a Period> {
            let periods = nodes.iter().filter_map(|&node| node.points.get(point));
            periods.filter(|period| period.covered_ms > 0).collect()
        };
        Self((0..grid.points as usize).map(periods).collect())
    }

    /// Adds up the nodes' rates. Their periods may differ in length, so their counts cannot be added.
    fn per_second(&self, count: impl Fn(&Period) -> u64) -> Vec<Option<f64>> {
        let sum = |periods: &Vec<&Period>| {
            let rates = periods.iter().map(|it| count(it) as f64 * 1000.0 / it.covered_ms as f64);
            // One failure in the longest step must not round to none.
            rates.reduce(|sum, rate| sum + rate).map(|sum| (sum * 1000.0).round() / 1000.0)
        };
        self.0.iter().map(sum).collect()
    }

    fn timing(&self, of: impl Fn(&Period) -> Option<&Counts>) -> TimingSeries {
        let merge = |periods: &Vec<&Period>| {
            periods.iter().filter_map(|it| of(it)).fold(Counts::default(), |sum, it| sum.plus(it))
        };
        let merged: Vec<Counts> = self.0.iter().map(merge).collect();
        TimingSeries {
            per_second: self.per_second(|period| of(period).map_or(0, Counts::total)),
            p50_us: merged.iter().map(|it| it.percentile_us(50)).collect(),
            p99_us: merged.iter().map(|it| it.percentile_us(99)).collect(),
        }
    }
}

/// Returns the percent of one core, to one decimal place.
fn cpu_percent(period: &Period) -> Option<f64> {
    period.cpu_us.checked_div(period.covered_ms).map(|permille| permille as f64 / 10.0)
}

fn memory_bytes(period: &Period) -> Option<u64> {
    Some(period.memory_bytes).filter(|bytes| *bytes > 0)
}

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

impl NodeSeries {
    fn new(id: NodeId, history: &NodeHistory, grid: Grid) -> Self {
        let (NodeHistory { uptime_ms, capacity, latest, .. }, points) =
            (history, Points::new(grid, &[history]));
        let periods = || points.0.iter().map(|periods| periods.first().copied());
        let disk = |(store, _): &(String, Counts)| DiskSeries {
            store: store.clone(),
            syncs: points.timing(|period| period.syncs_of(store)),
        };
        Self {
            id: id.get(),
            uptime_ms: *uptime_ms,
            cores: capacity.millicores as f64 / 1000.0,
            memory_limit_bytes: capacity.memory_bytes,
            latest_cpu_percent: cpu_percent(latest),
            latest_memory_bytes: memory_bytes(latest),
            cpu_percent: periods().map(|period| period.and_then(cpu_percent)).collect(),
            memory_bytes: periods().map(|period| period.and_then(memory_bytes)).collect(),
            disks: latest.syncs.iter().map(disk).collect(),
        }
    }
}

/// A node that the series leave out.
#[derive(Debug, Serialize, ToSchema)]
pub struct MissingNode {
    pub id: u64,
    /// `silent` or `too_old`.
    pub reason: &'static str,
    pub detail: String,
}

impl MissingNode {
    fn new(id: NodeId, absence: &Absence) -> Self {
        let (reason, detail) = match absence {
            Absence::Silent(why) => ("silent", format!("node {id} did not respond: {why}")),
            Absence::TooOld { release } => {
                ("too_old", format!("node {id} runs version {release}, which keeps no history"))
            }
        };
        Self { id: id.get(), reason, detail }
    }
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
    pub fn new(
        start: UnixMillis,
        grid: Grid,
        answers: &[(NodeId, Result<NodeHistory, Absence>)],
        total: usize,
    ) -> Self {
        let (mut histories, mut items, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        for (id, answer) in answers {
            match answer {
                Ok(history) => {
                    histories.push(history);
                    items.push(NodeSeries::new(*id, history, grid));
                }
                Err(absence) => missing.push(MissingNode::new(*id, absence)),
            }
        }
        let points = Points::new(grid, &histories);
        let traffic = TrafficSeries {
            nodes: points.0.iter().map(Vec::len).collect(),
            reads: points.timing(|period| Some(&period.reads)),
            writes: points.timing(|period| Some(&period.writes)),
            tikv: points.timing(|period| Some(&period.tikv_calls)),
            failures_per_second: points.per_second(|period| period.failures),
        };
        Self { start: WallTime(start), step_ms: grid.step_ms, traffic, items, missing, total }
    }
}
