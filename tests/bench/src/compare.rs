//! `troupe-bench compare`: compares two results metric by metric and flags significant changes.
use super::groups::{Groups, Metric, Spread, Subject, groups, number};
use super::options::TargetName;
use super::result::RunResult;
use serde_json::json;
use std::path::Path;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{Cell, Column, column, print_list};

/// Relative changes below this count as noise, regardless of the spread.
const MIN_CHANGE: f64 = 0.05;
/// The higher threshold for a single repetition, which has no spread to judge by.
const MIN_CHANGE_SINGLE_RUN: f64 = 0.20;

const COLUMNS: [Column; 7] = [
    column("TARGET", "/target", Cell::Plain),
    column("BYTES", "/value_bytes", Cell::Plain),
    column("LOAD", "/load", Cell::Plain),
    column("FIGURE", "/figure", Cell::Plain),
    column("BEFORE", "/before", Cell::Plain),
    column("AFTER", "/after", Cell::Plain),
    column("CHANGE", "/change", Cell::Plain),
];

/// Whether a difference is significant, and in which direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Within the variation between repetitions.
    Noise,
    Better,
    Worse,
}

/// One metric, as measured in both results.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    pub target: TargetName,
    pub subject: Subject,
    pub metric: Metric,
    pub before: Spread,
    pub after: Spread,
    pub verdict: Verdict,
}

impl Difference {
    /// Returns the relative change of the median.
    #[must_use]
    pub fn change(&self) -> f64 {
        if self.before.median == 0.0 { 0.0 } else { self.after.median / self.before.median - 1.0 }
    }
}

/// Prints the differences.
///
/// # Errors
/// Fails if a file cannot be read or a metric has regressed.
pub fn run(before: &Path, after: &Path, format: OutputFormat) -> Result<(), CliError> {
    let (before, after) = (RunResult::read(before)?, RunResult::read(after)?);
    if before.machine.cpu != after.machine.cpu || before.machine.cores != after.machine.cores {
        eprintln!("troupe-bench: these results were measured on different machines");
    }
    let differences = differences(&groups(&before), &groups(&after));
    if differences.is_empty() {
        return Err(CliError::Failed("the results have no measurement in common".to_owned()));
    }
    let items: Vec<_> = differences.iter().map(item).collect();
    print_list(format, &json!({ "items": items }), &COLUMNS)?;
    let worse = differences.iter().filter(|found| found.verdict == Verdict::Worse).count();
    match worse {
        0 => Ok(()),
        worse => Err(CliError::Failed(format!("{worse} metric(s) regressed beyond noise"))),
    }
}

/// Compares every metric that appears in both results.
#[must_use]
pub fn differences(before: &Groups<'_>, after: &Groups<'_>) -> Vec<Difference> {
    let mut differences = Vec::new();
    for (subject, targets) in before {
        for (target, cells) in targets {
            let Some(later) = after.get(subject).and_then(|targets| targets.get(target)) else {
                continue;
            };
            for metric in Metric::ALL {
                let spreads = Spread::of(metric, cells).zip(Spread::of(metric, later));
                differences.extend(spreads.map(|(before, after)| Difference {
                    target: *target,
                    subject: *subject,
                    metric,
                    before,
                    after,
                    verdict: judge(metric, before, after),
                }));
            }
        }
    }
    differences
}

/// Treats a change as significant if it is large enough and the two ranges do not overlap.
fn judge(metric: Metric, before: Spread, after: Spread) -> Verdict {
    let least = if before.count.min(after.count) == 1 { MIN_CHANGE_SINGLE_RUN } else { MIN_CHANGE };
    let grew = after.min > before.max && after.median > before.median * (1.0 + least);
    let shrank = after.max < before.min && after.median < before.median * (1.0 - least);
    match (grew, shrank) {
        (false, false) => Verdict::Noise,
        (grew, _) if grew == metric.more_is_better() => Verdict::Better,
        (_, _) => Verdict::Worse,
    }
}

fn item(difference: &Difference) -> serde_json::Value {
    let percent = difference.change() * 100.0;
    let verdict = match difference.verdict {
        Verdict::Noise => "noise",
        Verdict::Better => "better",
        Verdict::Worse => "WORSE",
    };
    let numbers = |spread: &Spread| json!([spread.median, spread.min, spread.max, spread.count]);
    json!({
        "target": difference.target.as_str(),
        "value_bytes": difference.subject.value_bytes,
        "load": difference.subject.load(),
        "figure": difference.metric.title(),
        "before": difference.before.text(),
        "after": difference.after.text(),
        "change": format!("{}{} % {verdict}", if percent < 0.0 { "" } else { "+" }, number(percent)),
        "numbers": { "before": numbers(&difference.before), "after": numbers(&difference.after) },
        "verdict": verdict.to_lowercase(),
    })
}

#[cfg(test)]
mod tests;
