//! The result file of a run. The format is documented in `docs/internals/benchmarking.md`.
use super::client::Protocol;
use super::machine::Machine;
use super::options::{Route, TargetName, Workload};
use super::recorder::Latency;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use troupe_terminal::CliError;

/// The `schema` value that this build reads and writes.
pub const SCHEMA: &str = "troupe-bench/1";
/// A repetition is void if more than this fraction of its requests fail.
const MAX_ERROR_RATE: f64 = 0.001;

/// The settings and measurements of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunResult {
    /// [`SCHEMA`].
    pub schema: String,
    /// Start time, in seconds since the Unix epoch.
    pub started: u64,
    /// The command line.
    pub command: String,
    pub machine: Machine,
    /// The version of each target.
    pub versions: BTreeMap<String, String>,
    /// Number of distinct keys.
    pub keys: u32,
    /// Number of Regions in each of Troupe's key spaces.
    pub regions: u32,
    #[serde(default)]
    pub route: Route,
    /// Unmeasured time before each measurement.
    pub warm_up_seconds: f64,
    /// Measurements of the load generator itself, against the echo servers.
    pub ceilings: Vec<Repetition>,
    /// In the order they were run.
    pub repetitions: Vec<Repetition>,
}

/// All measurements taken on one fresh cluster of one target.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Repetition {
    pub target: TargetName,
    pub protocol: Protocol,
    /// Starts at 1.
    pub number: u32,
    pub value_bytes: usize,
    /// Why the repetition is invalid; absent if it is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub void: Option<String>,
    /// Median disk sync latency just before the repetition.
    pub disk_sync_us: f64,
    /// Load average just before the repetition.
    pub load_average: f64,
    /// Number of keys read back at the end.
    pub verified: u32,
    /// Number of verified keys whose value was not one of their last acknowledged writes.
    pub wrong: u32,
    /// The measurements.
    pub cells: Vec<Cell>,
}

/// One measurement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cell {
    pub workload: Workload,
    pub clients: usize,
    /// Scheduled requests per second; absent in a closed loop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    /// Length of the measurement window.
    pub seconds: f64,
    /// Requests completed in the window.
    pub operations: u64,
    /// How many of `operations` failed.
    pub errors: u64,
    /// The message of the first error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_error: Option<String>,
    /// Open-loop requests that were due but had not completed shortly after the window closed.
    pub unanswered: u64,
    /// Successful responses per second.
    pub ops_per_second: f64,
    /// Covers successful responses only.
    pub latency_us: Latency,
    /// Combined usage of all servers; absent if their process ids are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub servers: Option<PerOperation>,
    /// The load generator's CPU time per request.
    pub client_cpu_us: f64,
    /// The share of this machine's CPU time that its hypervisor gave to others.
    #[serde(default)]
    pub steal_percent: f64,
    /// With `--leaders pd`, the number of nodes that led the workload's keys when the measurement began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leading_nodes: Option<usize>,
}

/// Resource usage per request, summed over all servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PerOperation {
    /// User and kernel CPU time.
    pub cpu_us: f64,
    /// The part of `cpu_us` spent in the kernel.
    pub system_us: f64,
    /// Log syncs, plus database syncs for etcd; absent if the servers do not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub syncs: Option<f64>,
    /// Bytes written to disk, including file system overhead; absent if unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written_bytes: Option<f64>,
    pub context_switches: f64,
    /// Total memory of all servers at the end; not per request.
    pub memory_bytes: u64,
}

impl Repetition {
    /// Marks the repetition void if verification failed or any measurement stalled or had too many errors.
    pub fn judge(&mut self) {
        let failed = self.cells.iter().find(|it| ratio(it.errors, it.operations) > MAX_ERROR_RATE);
        self.void = if self.wrong > 0 {
            Some(format!("{} of {} keys read back wrong", self.wrong, self.verified))
        } else if let Some(Cell { errors, operations, first_error, .. }) = failed {
            let why = first_error.as_deref().unwrap_or_default();
            Some(format!("{errors} of {operations} requests failed: {why}"))
        } else if self.cells.iter().any(|cell| cell.operations == 0) {
            Some("a measurement completed no requests".to_owned())
        } else {
            None
        };
    }
}

/// Returns `part / whole`, or 0 if `whole` is 0.
#[must_use]
#[expect(clippy::cast_precision_loss, reason = "statistics need not be exact")]
pub fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

impl RunResult {
    /// Reads a result file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or does not match [`SCHEMA`].
    pub fn read(path: &Path) -> Result<Self, CliError> {
        let name = path.display();
        let text = std::fs::read_to_string(path)
            .map_err(|source| CliError::io(format!("cannot read {name}"), source))?;
        let result: Self = serde_json::from_str(&text)
            .map_err(|error| CliError::Failed(format!("{name} is not a result file: {error}")))?;
        if result.schema != SCHEMA {
            let found = result.schema;
            return Err(CliError::Failed(format!("{name} has schema `{found}`, not `{SCHEMA}`")));
        }
        Ok(result)
    }

    /// Writes the result file atomically.
    pub fn write(&self, path: &Path) -> Result<(), CliError> {
        let failed = |source| CliError::io(format!("cannot write {}", path.display()), source);
        let text = serde_json::to_string_pretty(self).expect("invariant: a result serialises");
        let temp_path = path.with_extension("new");
        std::fs::write(&temp_path, text + "\n").map_err(failed)?;
        std::fs::rename(&temp_path, path).map_err(failed)
    }
}

#[cfg(test)]
mod tests;
