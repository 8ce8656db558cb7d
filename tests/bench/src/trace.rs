//! `troupe-bench trace`: measures what tracing and a dashboard cost, against a build without tracing.
//!
//! The differences are smaller than a shared machine's drift, so all clusters are under load at the
//! same time. They are also smaller than the effect of where a cluster's leaders are, so every
//! cluster gets the same placement, and every round starts fresh ones.
use crate::books::Books;
use crate::cli::TraceArgs;
use crate::groups::{Metric, number};
use crate::load::{Data, LoadSetup};
use crate::matrix;
use crate::measure::measure;
use crate::options::{CellPlan, Workload};
use crate::progress::Steps;
use crate::result::Cell;
use crate::routes;
use crate::targets::Servers;
use futures::future::{join_all, try_join_all};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{self, Column, column, print_list};

const KEYS: u32 = 10_000;
const TIMES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(25));
const PLAN: CellPlan = CellPlan { workload: Workload::Put, clients: 64, rate: None };
/// What the overview and the Actors page follow.
const TOPICS: &str = "cluster,stores,nodes,requests,nodes%3Factors=96";

/// How a cluster is run.
#[derive(Clone, Copy)]
enum Case {
    /// The build without tracing.
    Untraced,
    /// Traces one request in this many, or none for 0.
    Sampled(u32),
    /// Traces one request in 1,000, and has a dashboard open.
    Watched,
}

/// The first case is the baseline. The second shows the noise, and the last that a cost is detected.
const CASES: [(&str, Case); 6] = [
    ("tracing compiled out", Case::Untraced),
    ("the same, as a control", Case::Untraced),
    ("no sampling, no viewer", Case::Sampled(0)),
    ("1 in 1,000 sampled", Case::Sampled(1000)),
    ("1 in 1,000, and a dashboard", Case::Watched),
    ("every request traced", Case::Sampled(1)),
];

const COLUMNS: &[Column] = &[
    column("CASE", "/case", output::Cell::Plain),
    column("PUTS/S", "/throughput/mean", output::Cell::Plain),
    column("CHANGE %", "/throughput/change_percent", output::Cell::Plain),
    column("± AT 95%", "/throughput/margin_percent", output::Cell::Plain),
    column("CPU µS/PUT", "/cpu_us/mean", output::Cell::Plain),
    column("CHANGE %", "/cpu_us/change_percent", output::Cell::Plain),
    column("± AT 95%", "/cpu_us/margin_percent", output::Cell::Plain),
];

/// Runs the measurements and prints them.
pub async fn run(args: &TraceArgs, format: OutputFormat) -> Result<(), CliError> {
    let (mut rounds, mut steps) = (Vec::new(), Steps::new(args.rounds.into()));
    for round in 0..usize::from(args.rounds) {
        // Rotate, in case it matters which cluster starts first.
        let (mut cases, turn) = (CASES.map(|(_, case)| case), round % CASES.len());
        cases.rotate_left(turn);
        let mut cells = measure_together(args, &cases).await?;
        cells.rotate_right(turn);
        let rates: Vec<_> = cells.iter().map(|cell| number(cell.ops_per_second)).collect();
        steps.done(&format!("puts a second: {}", rates.join(", ")));
        rounds.push(cells);
    }
    steps.finish();
    let row = |(case, (name, _)): (usize, &(&str, Case))| {
        let of = |metric: Metric| {
            let pair = |cells: &Vec<Cell>| metric.of(&cells[case]).zip(metric.of(&cells[0]));
            compare(&rounds.iter().filter_map(pair).collect::<Vec<_>>())
        };
        json!({"case": name, "throughput": of(Metric::Throughput), "cpu_us": of(Metric::ServerCpu)})
    };
    let rows: Vec<_> = CASES.iter().enumerate().map(row).collect();
    print_list(format, &json!({ "items": rows }), COLUMNS)
}

async fn measure_together(args: &TraceArgs, cases: &[Case]) -> Result<Vec<Cell>, CliError> {
    let folder = matrix::folder(&args.dir.clone().unwrap_or_else(std::env::temp_dir))?;
    let mut clusters = Vec::new();
    for (number, &case) in cases.iter().enumerate() {
        let own = folder.path().join(number.to_string());
        std::fs::create_dir(&own)
            .map_err(|source| CliError::io("cannot create a directory", source))?;
        clusters.push((case, start(case, &args.untraced, &own).await?));
    }
    try_join_all(clusters.iter().map(|(_, servers)| routes::spread_leaders(servers, 0))).await?;
    let cells = try_join_all(clusters.iter().map(|(case, servers)| put(*case, servers))).await;
    join_all(clusters.into_iter().map(|(_, servers)| servers.stop())).await;
    cells
}

async fn start(case: Case, untraced: &Path, folder: &Path) -> Result<Servers, CliError> {
    let (program, sample) = match case {
        Case::Untraced => (Some(untraced.to_owned()), 0),
        Case::Sampled(sample) => (None, sample),
        Case::Watched => (None, 1000),
    };
    // The clusters slow each other down, and slow requests would cause more of them to be traced.
    let settings = [format!("actors.trace-sample={sample}"), "http.slow-request=10s".to_owned()];
    Servers::troupe_from(program, (3, 4), &settings, folder).await
}

async fn put(case: Case, servers: &Servers) -> Result<Cell, CliError> {
    let (setup, data, mut books) = (LoadSetup::plain(servers), Data::plain(KEYS), Books::default());
    let cell = tokio::select! {
        cell = measure(servers, &setup, (TIMES, PLAN), (&data, &mut books)) => cell?,
        ended = watch(&servers.addresses[0]), if matches!(case, Case::Watched) => {
            return Err(CliError::Failed(format!("the event stream ended: {ended:?}")));
        }
    };
    match cell.first_error {
        Some(error) => Err(CliError::Failed(format!("a request failed: {error}"))),
        None => Ok(cell),
    }
}

async fn watch(address: &str) -> reqwest::Result<()> {
    let url = format!("http://{address}/v1/stream?topics={TOPICS}");
    let mut stream = crate::http::get(url).await?.error_for_status()?;
    while stream.chunk().await?.is_some() {}
    Ok(())
}

/// Summarises pairs of a case's figure and the baseline's figure from the same round.
fn compare(pairs: &[(f64, f64)]) -> Value {
    let count = pairs.len() as f64;
    let mean = pairs.iter().map(|(own, _)| own).sum::<f64>() / count;
    let percent = pairs.iter().map(|(_, base)| base).sum::<f64>() / count / 100.0;
    let changes: Vec<f64> = pairs.iter().map(|(own, base)| (own - base) / percent).collect();
    let change = changes.iter().sum::<f64>() / count;
    let variance = changes.iter().map(|it| (it - change).powi(2)).sum::<f64>() / (count - 1.0);
    // Approximates Student's t for 95%.
    let factor = 1.96 + 3.0 / (count - 1.0);
    json!({
        "mean": number(mean), "change_percent": format!("{change:+.1}"),
        "margin_percent": format!("{:.1}", factor * (variance / count).sqrt()),
    })
}
