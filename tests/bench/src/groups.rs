//! Groups matching measurements across the repetitions of a run. Pure.
use super::options::{TargetName, Workload};
use super::result::{Cell, RunResult};
use std::collections::BTreeMap;

/// The parameters of a measurement. Sorts in table order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub value_bytes: usize,
    /// Requests per second in an open loop. Closed loops sort first.
    pub rate: Option<u32>,
    pub workload: Workload,
    pub clients: usize,
}

impl Subject {
    /// Describes the load, such as `put, 256 clients` or `get at 4000/s`.
    #[must_use]
    pub fn load(&self) -> String {
        let workload = self.workload.as_str();
        match (self.rate, self.clients) {
            (Some(rate), _) => format!("{workload} at {rate}/s"),
            (None, 1) => format!("{workload}, 1 client"),
            (None, clients) => format!("{workload}, {clients} clients"),
        }
    }
}

/// Valid measurements, by subject and target.
pub type Groups<'a> = BTreeMap<Subject, BTreeMap<TargetName, Vec<&'a Cell>>>;

/// Groups the measurements of a run, skipping void repetitions.
#[must_use]
pub fn groups(result: &RunResult) -> Groups<'_> {
    let mut groups = Groups::new();
    for repetition in result.repetitions.iter().filter(|repetition| repetition.void.is_none()) {
        for cell in &repetition.cells {
            let Cell { workload, clients, rate, .. } = *cell;
            let value_bytes = repetition.value_bytes;
            let subject = Subject { value_bytes, rate, workload, clients };
            let of_subject = groups.entry(subject).or_default();
            of_subject.entry(repetition.target).or_default().push(cell);
        }
    }
    groups
}

/// A metric of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// Successful responses per second.
    Throughput,
    /// Median latency in milliseconds.
    P50,
    /// 99th percentile latency in milliseconds.
    P99,
    /// CPU time per request across all servers, in microseconds.
    ServerCpu,
    /// Syncs per request across all servers.
    Syncs,
    /// Bytes written to disk per request across all servers.
    Written,
}

impl Metric {
    /// Every metric that is compared.
    pub const ALL: [Self; 6] =
        [Self::Throughput, Self::P50, Self::P99, Self::ServerCpu, Self::Syncs, Self::Written];

    /// Returns the label used in tables and charts.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Self::Throughput => "requests a second",
            Self::P50 => "p50, ms",
            Self::P99 => "p99, ms",
            Self::ServerCpu => "server CPU, µs a request",
            Self::Syncs => "syncs a request",
            Self::Written => "bytes written a request",
        }
    }

    /// Returns whether higher values are better.
    #[must_use]
    pub fn more_is_better(self) -> bool {
        self == Self::Throughput
    }

    /// Returns this metric's value in `cell`, or `None` if it was not measured.
    #[must_use]
    pub fn of(self, cell: &Cell) -> Option<f64> {
        match self {
            Self::Throughput => Some(cell.ops_per_second),
            Self::P50 => Some(cell.latency_us.p50 / 1000.0),
            Self::P99 => Some(cell.latency_us.p99 / 1000.0),
            Self::ServerCpu => cell.servers.map(|servers| servers.cpu_us),
            Self::Syncs => cell.servers.and_then(|servers| servers.syncs),
            Self::Written => cell.servers.and_then(|servers| servers.written_bytes),
        }
    }
}

/// The distribution of one metric over several repetitions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    /// For an even count, the mean of the two middle values.
    pub median: f64,
    pub min: f64,
    pub max: f64,
    pub count: usize,
}

impl Spread {
    /// Summarises `metric` over `cells`. Returns `None` if no cell measured it.
    #[must_use]
    pub fn of(metric: Metric, cells: &[&Cell]) -> Option<Self> {
        Self::new(cells.iter().filter_map(|cell| metric.of(cell)).collect())
    }

    /// Summarises `numbers`. Returns `None` if there are none.
    #[must_use]
    pub fn new(mut numbers: Vec<f64>) -> Option<Self> {
        numbers.sort_by(f64::total_cmp);
        let (min, max) = (*numbers.first()?, *numbers.last()?);
        let count = numbers.len();
        let median = f64::midpoint(numbers[(count - 1) / 2], numbers[count / 2]);
        Some(Self { median, min, max, count })
    }

    /// Formats the median and range, such as `1.25 [1.20..1.31]`.
    #[must_use]
    pub fn text(&self) -> String {
        let median = number(self.median);
        if self.count == 1 {
            return median;
        }
        format!("{median} [{}..{}]", number(self.min), number(self.max))
    }
}

/// Formats a number with about three significant digits and thousands separators.
#[must_use]
pub fn number(number: f64) -> String {
    match number.abs() {
        0.0 => "0".to_owned(),
        0.000_1..1.0 => format!("{number:.3}"),
        1.0..10.0 => format!("{number:.2}"),
        10.0..100.0 => format!("{number:.1}"),
        1000.0.. => thousands(number),
        _ => format!("{number:.0}"),
    }
}

fn thousands(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
pub(super) mod tests;
