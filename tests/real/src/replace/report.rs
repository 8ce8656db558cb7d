//! Text and JSON reports for a replacement run.
use super::steady::Latency;
use crate::nemesis::moment::Moment;
use serde_json::{Value as Json, json};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// Limit on p99 write latency during a replacement, as a multiple of the baseline.
pub const ALLOWED: f64 = 2.0;
/// Smaller Regions are replaced too quickly for a meaningful latency check.
pub const JUDGED_FROM_GIB: f64 = 1.0;

/// A phase of the run and its write latency.
#[derive(Clone, Copy, Debug)]
pub struct Part {
    pub name: &'static str,
    pub took: Duration,
    /// Covers the writes scheduled during this phase.
    pub latency: Latency,
}

/// Recovery times of a node that was killed while receiving a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct Killed {
    pub moment: Moment,
    /// Time from restart until the node responded.
    pub started: Duration,
    /// Time from restart until its replica was a voter and had caught up.
    pub caught_up: Duration,
}

/// Results of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Size of the Region.
    pub gib: f64,
    /// How long loading took.
    pub load: Duration,
    /// The baseline phase.
    pub normal: Option<Part>,
    /// Generating, sending and installing the snapshot: first the total, then each phase.
    pub replacement: Vec<Part>,
    pub killed: Vec<Killed>,
    /// Write error counts, by code.
    pub errors: Vec<String>,
    /// Directory with the nodes' data, configuration and logs.
    pub folder: PathBuf,
    /// Violations found.
    pub wrong: Vec<String>,
}

impl Report {
    /// Returns the p99 latency during the replacement divided by the baseline p99.
    #[must_use]
    pub fn ratio(&self) -> Option<f64> {
        let (normal, replacement) = (self.normal?, self.replacement.first()?);
        Some(replacement.latency.p99.as_secs_f64() / normal.latency.p99.as_secs_f64().max(1e-9))
    }

    /// Returns whether all applicable checks passed.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        let is_slow = self.gib >= JUDGED_FROM_GIB && self.ratio().is_none_or(|it| it >= ALLOWED);
        self.wrong.is_empty() && !is_slow
    }

    /// Returns the report as JSON.
    #[must_use]
    pub fn json(&self) -> Json {
        let part = |part: &Part| {
            json!({
                "part": part.name,
                "seconds": part.took.as_secs_f64(),
                "writes": part.latency.writes,
                "failed": part.latency.failed,
                "p50_ms": millis(part.latency.p50),
                "p99_ms": millis(part.latency.p99),
                "max_ms": millis(part.latency.max),
            })
        };
        let killed = |one: &Killed| {
            json!({
                "moment": one.moment.to_string(),
                "started_ms": millis(one.started),
                "caught_up_ms": millis(one.caught_up),
            })
        };
        json!({
            "verdict": if self.has_passed() { "passed" } else { "violated" },
            "gib": self.gib,
            "load_s": self.load.as_secs_f64(),
            "normal": self.normal.as_ref().map(part),
            "replacement": self.replacement.iter().map(part).collect::<Vec<_>>(),
            "p99_ratio": self.ratio(),
            "p99_ratio_allowed": ALLOWED,
            "p99_ratio_judged": self.gib >= JUDGED_FROM_GIB,
            "killed": self.killed.iter().map(killed).collect::<Vec<_>>(),
            "errors": self.errors,
            "wrong": self.wrong,
            "folder": self.folder,
        })
    }
}

fn millis(time: Duration) -> f64 {
    (time.as_secs_f64() * 100_000.0).round() / 100.0
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let load = self.load.as_secs();
        writeln!(f, "\n{} GiB in one Region, loaded in {load} s; write latency:\n", self.gib)?;
        writeln!(
            f,
            "{:<26}{:>8}{:>8}{:>8}{:>12}{:>12}{:>12}",
            "", "seconds", "writes", "failed", "p50 ms", "p99 ms", "max ms"
        )?;
        for Part { name, took, latency } in self.normal.iter().chain(&self.replacement) {
            let Latency { writes, failed, p50, p99, max } = latency;
            let (p50, p99, max) = (millis(*p50), millis(*p99), millis(*max));
            let took = took.as_secs_f64();
            writeln!(f, "{name:<26}{took:>8.1}{writes:>8}{failed:>8}{p50:>12}{p99:>12}{max:>12}")?;
        }
        if let Some(ratio) = self.ratio() {
            write!(f, "\np99 was {ratio:.2} times the baseline; must be below {ALLOWED}")?;
            let is_judged = self.gib >= JUDGED_FROM_GIB;
            writeln!(f, "{}", if is_judged { "" } else { " (not enforced below 1 GiB)" })?;
        }
        if !self.killed.is_empty() {
            writeln!(f, "\n{:<38}{:>14}{:>14}", "receiver killed", "started", "caught up")?;
        }
        for Killed { moment, started, caught_up } in &self.killed {
            let moment = moment.to_string();
            let (started, caught_up) = (started.as_millis(), caught_up.as_millis());
            writeln!(f, "{moment:<38}{started:>11} ms{caught_up:>11} ms")?;
        }
        writeln!(f, "\nwrite errors: {}", self.errors.join(", "))?;
        for wrong in &self.wrong {
            writeln!(f, "VIOLATION: {wrong}")?;
        }
        if self.has_passed() {
            write!(f, "passed")
        } else {
            write!(f, "violated: data and logs are in {}", self.folder.display())
        }
    }
}
