//! Combines the nodes' histories into series.
use super::Gateway;
use troupe_actors::runtime::observe::histogram::Counts;
use troupe_actors::runtime::observe::history::{Grid, NodeHistory, Period};
use troupe_json::convert::Convert;
use troupe_json::node_history::{
    Absence, Answers, DiskSeries, MissingNode, NodeSeries, NodesHistoryOut, TimingSeries,
    TrafficSeries,
};
use troupe_json::txn::when::WallTime;
use troupe_types::{NodeId, UnixMillis};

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

fn node_series(id: NodeId, history: &NodeHistory, grid: Grid) -> NodeSeries {
    let (NodeHistory { uptime_ms, capacity, latest, .. }, points) =
        (history, Points::new(grid, &[history]));
    let periods = || points.0.iter().map(|periods| periods.first().copied());
    let disk = |(store, _): &(String, Counts)| DiskSeries {
        store: store.clone(),
        syncs: points.timing(|period| period.syncs_of(store)),
    };
    NodeSeries {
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

fn missing_node(id: NodeId, absence: &Absence) -> MissingNode {
    let (reason, detail) = match absence {
        Absence::Silent(why) => ("silent", format!("node {id} did not respond: {why}")),
        Absence::TooOld { release } => {
            ("too_old", format!("node {id} runs version {release}, which keeps no history"))
        }
    };
    MissingNode { id: id.get(), reason, detail }
}

impl Convert<(UnixMillis, Grid, &Answers<NodeHistory>, usize), Gateway> for NodesHistoryOut {
    fn convert(
        (start, grid, answers, total): (UnixMillis, Grid, &Answers<NodeHistory>, usize),
    ) -> Self {
        let (mut histories, mut items, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        for (id, answer) in answers {
            match answer {
                Ok(history) => {
                    histories.push(history);
                    items.push(node_series(*id, history, grid));
                }
                Err(absence) => missing.push(missing_node(*id, absence)),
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
