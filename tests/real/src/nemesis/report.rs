//! Text and JSON reports for a run.
use super::event::Kind;
use super::load::Window;
use super::reshape::Reshaped;
use super::verdict::WindowVerdict;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use troupe_tests::sim::checkers::txn::book::{Counts, Verdict};
use troupe_tests::workload::Record;

/// A run with lower throughput is inconclusive.
const MIN_OPS_PER_S: f64 = 100.0;
/// A run with a higher fraction of unknown outcomes is inconclusive.
const MAX_UNKNOWN_SHARE: f64 = 0.2;

/// An event from which the cluster recovered.
#[derive(Clone, Copy, Debug)]
pub struct CompletedEvent {
    pub kind: Kind,
    /// Time from healing the fault until every Region accepted writes through every node.
    pub recovery: Duration,
}

/// Results of a run.
#[derive(Clone, Debug)]
pub struct Report {
    pub seed: u64,
    /// Directory with the nodes' data, configuration and logs.
    pub folder: PathBuf,
    pub events: Vec<CompletedEvent>,
    /// How long the clients ran.
    pub load_time: Duration,
    /// Operations that succeeded.
    pub answered: u64,
    /// Operations that had no effect.
    pub failed: u64,
    /// Operations of unknown outcome.
    pub unknown: u64,
    pub windows: u64,
    /// Totals over all windows.
    pub history: WindowVerdict,
    pub transactions: Counts,
    /// Results of the transaction checkers.
    pub txn_verdict: Verdict,
    /// Transaction error counts, by code.
    pub txn_codes: BTreeMap<String, u64>,
    /// Raw operation error counts, by code.
    pub codes: BTreeMap<String, u64>,
    /// Number of snapshots installed.
    pub snapshots: usize,
    pub reshaped: Reshaped,
    /// Replicas that were compared at the end.
    pub replicas: usize,
    /// Number of replica pairs with the same applied index.
    pub level_pairs: usize,
    /// Violations found.
    pub wrong: Vec<String>,
}

/// Overall result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgement {
    Passed,
    /// Inconclusive: too few operations succeeded or could be checked.
    Void,
    /// A guarantee was violated.
    Violated,
}

impl Report {
    /// Creates an empty report.
    #[must_use]
    pub fn new(seed: u64, folder: PathBuf) -> Self {
        Self {
            seed,
            folder,
            events: Vec::new(),
            load_time: Duration::ZERO,
            answered: 0,
            failed: 0,
            unknown: 0,
            windows: 0,
            history: WindowVerdict::default(),
            transactions: Counts::default(),
            txn_verdict: Verdict::default(),
            txn_codes: BTreeMap::new(),
            codes: BTreeMap::new(),
            snapshots: 0,
            reshaped: Reshaped::default(),
            replicas: 0,
            level_pairs: 0,
            wrong: Vec::new(),
        }
    }

    /// Adds a window's verdict and its counts of successful, failed and unknown operations.
    pub fn add_window(&mut self, counts: (usize, usize, usize), verdict: WindowVerdict) {
        let (answered, failed, unknown) = counts;
        self.windows += 1;
        self.answered += answered as u64;
        self.failed += failed as u64;
        self.unknown += unknown as u64;
        self.history.linearizable += verdict.linearizable;
        self.history.undecided += verdict.undecided;
        self.history.acknowledged += verdict.acknowledged;
        self.history.lost += verdict.lost;
        self.history.large += verdict.large;
        self.history.busiest = self.history.busiest.max(verdict.busiest);
        self.wrong.extend(verdict.wrong);
    }

    /// Adds the verdict on all transactions.
    pub fn add_transactions(
        &mut self,
        counts: Counts,
        verdict: Verdict,
        codes: BTreeMap<String, u64>,
    ) {
        self.transactions = counts;
        self.wrong.extend(verdict.wrong.iter().cloned());
        self.txn_verdict = verdict;
        self.txn_codes = codes;
    }

    /// Saves a window's history as JSON Lines next to the node logs.
    pub fn keep_history(&self, window: &Window) {
        let path = self.folder.join(format!("history-{}.jsonl", window.number));
        let lines: Vec<String> = window.records().iter().map(line).collect();
        std::fs::write(path, lines.join("\n")).expect("the history is written");
    }

    /// Returns the number of successful operations per second.
    #[must_use]
    pub fn answers_per_s(&self) -> f64 {
        self.answered as f64 / self.load_time.as_secs_f64().max(0.001)
    }

    /// Returns the fraction of unknown outcomes among operations that may have taken effect.
    #[must_use]
    pub fn unknown_share(&self) -> f64 {
        self.unknown as f64 / (self.answered + self.unknown).max(1) as f64
    }

    /// Returns the overall result.
    #[must_use]
    pub fn judgement(&self) -> Judgement {
        let shows_little = self.answers_per_s() < MIN_OPS_PER_S
            || self.unknown_share() > MAX_UNKNOWN_SHARE
            || self.history.undecided > 0
            || self.reshaped.merges == 0;
        match (self.wrong.is_empty(), shows_little) {
            (false, _) => Judgement::Violated,
            (true, true) => Judgement::Void,
            (true, false) => Judgement::Passed,
        }
    }

    /// Returns the report as JSON.
    #[must_use]
    pub fn json(&self) -> Json {
        let kinds = self.by_kind().into_iter().map(|(kind, times)| {
            let figures = json!({
                "events": times.len(),
                "recovery_ms_p50": middle(&times).as_millis(),
                "recovery_ms_max": longest(&times).as_millis(),
            });
            (kind.name().to_owned(), figures)
        });
        json!({
            "seed": self.seed,
            "verdict": format!("{:?}", self.judgement()).to_lowercase(),
            "events": self.events.len(),
            "kinds": kinds.collect::<serde_json::Map<_, _>>(),
            "load_s": self.load_time.as_secs_f64(),
            "answered": self.answered,
            "failed": self.failed,
            "unknown": self.unknown,
            "transactions_committed": self.transactions.committed,
            "transactions_failed": self.transactions.failed,
            "transactions_unknown": self.transactions.unknown,
            "list_transactions_compared": self.txn_verdict.lists.counted,
            "write_skews": self.txn_verdict.lists.write_skews,
            "bank_snapshots": self.txn_verdict.balances,
            "idempotent_sendings": self.txn_verdict.attempts,
            "transaction_errors": self.txn_codes,
            "errors": self.codes,
            "acknowledged_writes": self.history.acknowledged,
            "acknowledged_lost": self.history.lost,
            "large_values_written": self.history.large,
            "snapshots_installed": self.snapshots,
            "splits": self.reshaped.splits,
            "merges": self.reshaped.merges,
            "windows": self.windows,
            "keys_linearizable": self.history.linearizable,
            "keys_undecided": self.history.undecided,
            "operations_of_busiest_key": self.history.busiest,
            "replicas_compared": self.replicas,
            "replica_pairs_at_equal_index": self.level_pairs,
            "wrong": self.wrong,
            "folder": self.folder,
        })
    }

    /// Writes [`Report::json`] to `path`.
    pub fn write_json(&self, path: &Path) -> std::io::Result<()> {
        std::fs::write(path, format!("{:#}\n", self.json()))
    }

    fn by_kind(&self) -> BTreeMap<Kind, Vec<Duration>> {
        let mut kinds: BTreeMap<Kind, Vec<Duration>> = BTreeMap::new();
        for event in &self.events {
            kinds.entry(event.kind).or_default().push(event.recovery);
        }
        for times in kinds.values_mut() {
            times.sort_unstable();
        }
        kinds
    }
}

fn line(record: &Record) -> String {
    json!({
        "client": record.client,
        "key": record.key,
        "op": format!("{:?}", record.op),
        "invoked": record.invoked,
        "returned": record.returned,
        "outcome": format!("{:?}", record.outcome),
    })
    .to_string()
}

/// Returns the median of sorted durations.
fn middle(times: &[Duration]) -> Duration {
    times.get(times.len() / 2).copied().unwrap_or_default()
}

fn longest(times: &[Duration]) -> Duration {
    times.last().copied().unwrap_or_default()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n{:<14}{:>7}{:>16}{:>16}", "event", "count", "recovery p50", "recovery max")?;
        for (kind, times) in self.by_kind() {
            let (p50, max) = (middle(&times).as_millis(), longest(&times).as_millis());
            writeln!(f, "{:<14}{:>7}{p50:>13} ms{max:>13} ms", kind.name(), times.len())?;
        }
        let mut all: Vec<Duration> = self.events.iter().map(|event| event.recovery).collect();
        all.sort_unstable();
        let (p50, max) = (middle(&all).as_millis(), longest(&all).as_millis());
        writeln!(f, "{:<14}{:>7}{p50:>13} ms{max:>13} ms\n", "all", all.len())?;
        writeln!(
            f,
            "operations          {} succeeded ({:.0}/s), {} not applied, {} unknown ({:.2} %)",
            self.answered,
            self.answers_per_s(),
            self.failed,
            self.unknown,
            self.unknown_share() * 100.0
        )?;
        let seen = &self.txn_verdict;
        writeln!(f, "transactions        {}", self.transactions)?;
        writeln!(
            f,
            "                    checked: {} on lists ({} permitted write skews), {} account totals, \
             {} attempts with idempotency keys",
            seen.lists.counted, seen.lists.write_skews, seen.balances, seen.attempts
        )?;
        let errors: Vec<_> = self.txn_codes.iter().map(|(code, n)| format!("{code} {n}")).collect();
        writeln!(f, "                    errors: {}", errors.join(", "))?;
        let errors: Vec<_> = self.codes.iter().map(|(code, n)| format!("{code} {n}")).collect();
        writeln!(f, "errors              {}", errors.join(", "))?;
        let history = &self.history;
        let (lost, written, large) = (history.lost, history.acknowledged, history.large);
        writeln!(f, "lost writes         {lost} of {written} acknowledged ({large} large)")?;
        writeln!(f, "snapshots installed {}", self.snapshots)?;
        let Reshaped { splits, merges } = self.reshaped;
        writeln!(f, "Regions             {splits} splits, {merges} merges")?;
        writeln!(
            f,
            "history             {} keys linearizable, {} undecided, in {} windows; at most {} \
             operations per key",
            history.linearizable, history.undecided, self.windows, history.busiest
        )?;
        writeln!(
            f,
            "replicas            {} compared, {} pairs at the same index",
            self.replicas, self.level_pairs
        )?;
        for wrong in &self.wrong {
            writeln!(f, "VIOLATION: {wrong}")?;
        }
        match self.judgement() {
            Judgement::Passed => write!(f, "passed (seed {})", self.seed),
            Judgement::Void => write!(
                f,
                "void (seed {}): a run needs {MIN_OPS_PER_S} operations/s, at most {} % unknown \
                 outcomes, no undecided keys and a completed merge; logs are in {}",
                self.seed,
                MAX_UNKNOWN_SHARE * 100.0,
                self.folder.display()
            ),
            Judgement::Violated => write!(
                f,
                "violated (seed {}): data, logs and history are in {}",
                self.seed,
                self.folder.display()
            ),
        }
    }
}
