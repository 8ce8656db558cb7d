//! Aggregates the results of many seeds.
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// Totals for a campaign.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of distinct seeds that passed.
    pub seeds: u64,
    /// Number of runs that passed.
    pub runs: u64,
    /// Seeds that produced identical events in two processes.
    pub same_twice: u64,
    /// Failed seeds and their violation reports.
    pub violations: Vec<(u64, String)>,
    /// Sums over all seeds.
    pub sums: BTreeMap<&'static str, u64>,
    /// Faults by kind, over all seeds.
    pub faults: BTreeMap<String, u64>,
    /// Total elapsed real time.
    pub wall: Duration,
}

/// Report fields that are summed over all seeds.
const SUMMED: [&str; 18] = [
    "events",
    "answered",
    "failed",
    "unknown",
    "txn_committed",
    "txn_failed",
    "txn_unknown",
    "txn_write_skews",
    "splits",
    "merges",
    "cancelled_merges",
    "balancing",
    "stale_reads",
    "watched",
    "batches",
    "timestamps",
    "percent_asleep",
    "virtual_ms",
];

impl Summary {
    /// Adds a passing run. Returns a violation if it differs from an earlier run of the same seed.
    pub(super) fn add(
        &mut self,
        mut run: Value,
        hashes: &mut BTreeMap<u64, Value>,
        seed: u64,
    ) -> Option<String> {
        self.runs += 1;
        // A repeat does not watch the leaders, and so counts no terms.
        *self.sums.entry("terms").or_default() += run["terms"].take().as_u64().unwrap_or_default();
        if let Some(first) = hashes.get(&seed) {
            self.same_twice += u64::from(*first == run);
            return (*first != run).then(|| {
                format!("VIOLATION in seed {seed}: events differ between processes: {first}, {run}")
            });
        }
        hashes.insert(seed, run.clone());
        self.seeds += 1;
        for name in SUMMED {
            *self.sums.entry(name).or_default() += run[name].as_u64().unwrap_or_default();
        }
        for (kind, count) in run["faults"].as_object().into_iter().flatten() {
            *self.faults.entry(kind.clone()).or_default() += count.as_u64().unwrap_or_default();
        }
        None
    }

    /// Returns the share of the time that replicas slept while faults were injected.
    #[must_use]
    pub fn percent_asleep(&self) -> u64 {
        self.sums.get("percent_asleep").copied().unwrap_or_default() / self.seeds.max(1)
    }

    fn simulated_hours(&self) -> f64 {
        self.sums.get("virtual_ms").copied().unwrap_or_default() as f64 / 3_600_000.0
    }

    /// Returns the summary as JSON.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let sums: Map<String, Value> =
            self.sums.iter().map(|(name, sum)| ((*name).to_owned(), json!(sum))).collect();
        let broken: Vec<u64> = self.violations.iter().map(|(seed, _)| *seed).collect();
        json!({
            "seeds": self.seeds,
            "runs": self.runs,
            "seeds_equal_in_two_processes": self.same_twice,
            "violations": self.violations.len(),
            "violated_seeds": broken,
            "simulated_hours": self.simulated_hours(),
            "wall_seconds": self.wall.as_secs_f64(),
            "sums": sums,
            "faults": self.faults,
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sum = |name: &str| self.sums.get(name).copied().unwrap_or_default();
        writeln!(f, "faults over all seeds:")?;
        for (kind, count) in &self.faults {
            writeln!(f, "  {count:>10}  {kind}")?;
        }
        writeln!(
            f,
            "operations: {} succeeded, {} not applied, {} unknown; {} timestamp requests; {} terms; \
             {} events",
            sum("answered"),
            sum("failed"),
            sum("unknown"),
            sum("timestamps"),
            sum("terms"),
            sum("events"),
        )?;
        writeln!(
            f,
            "transactions: {} committed, {} not applied, {} unknown; {} permitted write skews",
            sum("txn_committed"),
            sum("txn_failed"),
            sum("txn_unknown"),
            sum("txn_write_skews"),
        )?;
        let (splits, merges, cancelled) = (sum("splits"), sum("merges"), sum("cancelled_merges"));
        writeln!(f, "Regions: {splits} splits, {merges} merges, {cancelled} cancelled merges")?;
        writeln!(f, "PD moved {} replicas and leaders for balance", sum("balancing"))?;
        writeln!(f, "{} stale reads agreed with the leaders", sum("stale_reads"))?;
        writeln!(
            f,
            "watchers saw {} changes, and jobs copied {} batches",
            sum("watched"),
            sum("batches")
        )?;
        writeln!(f, "replicas were asleep {}% of the time", self.percent_asleep())?;
        let broken: Vec<_> = self.violations.iter().map(|(seed, _)| seed.to_string()).collect();
        write!(
            f,
            "{} seeds in {} runs, {} identical in two processes; {:.2} simulated hours in {:.0} s; \
             {} violations{}{}",
            self.seeds,
            self.runs,
            self.same_twice,
            self.simulated_hours(),
            self.wall.as_secs_f64(),
            broken.len(),
            if broken.is_empty() { "" } else { ": seeds " },
            broken.join(", "),
        )
    }
}
