//! `troupe-bench report`: renders a result as a page with tables and charts.
//!
//! | file | subject |
//! |---|---|
//! | `bars.rs` | performance goals relative to etcd, and whether they were met |
//! | `page.rs` | the page, in Markdown |
//! | `svg.rs` | charts that work on light and dark backgrounds |
mod bars;
mod page;
mod svg;

pub use bars::goal_lines;

use super::groups::{Groups, Metric, Spread, groups};
use super::result::RunResult;
use std::collections::BTreeSet;
use std::path::Path;
use svg::{Bar, Chart, Row};
use troupe_terminal::CliError;

/// The charts to draw: file name, metric and title.
const CHARTS: [(&str, Metric, &str); 4] = [
    ("throughput", Metric::Throughput, "Requests per second (higher is better)"),
    ("p50", Metric::P50, "Median latency, ms (lower is better)"),
    ("p99", Metric::P99, "99th percentile latency, ms (lower is better)"),
    ("server-cpu", Metric::ServerCpu, "Total server CPU, µs per request (lower is better)"),
];

/// Writes `RESULTS.md`, `result.json` and the charts to `folder`.
///
/// # Errors
/// Fails if the result cannot be read or a file cannot be written.
pub fn run(result: &Path, folder: &Path) -> Result<(), CliError> {
    let result = RunResult::read(result)?;
    let groups = groups(&result);
    let charts = charts(&groups);
    let failed = |source| CliError::io(format!("cannot write to {}", folder.display()), source);
    std::fs::create_dir_all(folder).map_err(failed)?;
    for (name, chart) in &charts {
        std::fs::write(folder.join(name), chart.svg()).map_err(failed)?;
    }
    let names: Vec<&str> = charts.iter().map(|(name, _)| name.as_str()).collect();
    let page = page::page(&result, &groups, &names);
    std::fs::write(folder.join("RESULTS.md"), page).map_err(failed)?;
    result.write(&folder.join("result.json"))?;
    eprintln!("troupe-bench: wrote {}", folder.join("RESULTS.md").display());
    Ok(())
}

/// Returns the closed-loop charts and their file names, one per metric and value size.
fn charts(groups: &Groups<'_>) -> Vec<(String, Chart)> {
    let sizes: BTreeSet<usize> = groups.keys().map(|subject| subject.value_bytes).collect();
    let mut charts = Vec::new();
    for value_bytes in sizes {
        for (name, metric, title) in CHARTS {
            let rows = rows(groups, value_bytes, metric);
            if !rows.is_empty() {
                let title = format!("{title}, {value_bytes} B values");
                charts.push((format!("{name}-{value_bytes}.svg"), Chart { title, rows }));
            }
        }
    }
    charts
}

fn rows(groups: &Groups<'_>, value_bytes: usize, metric: Metric) -> Vec<Row> {
    let mut rows = Vec::new();
    for (subject, targets) in groups {
        if subject.value_bytes != value_bytes || subject.rate.is_some() {
            continue;
        }
        let bars = targets.iter().filter_map(|(target, cells)| {
            Spread::of(metric, cells).map(|spread| Bar { target: *target, spread })
        });
        rows.push(Row { label: subject.load(), bars: bars.collect() });
    }
    rows.retain(|row| !row.bars.is_empty());
    rows
}
