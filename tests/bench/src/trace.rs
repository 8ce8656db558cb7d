//! `troupe-bench trace`: measures what tracing and a dashboard cost, against a build without tracing.
//!
//! The differences are smaller than a shared machine's drift. So all clusters stay up and take turns,
//! and each short measurement is compared with the baseline of the same round.
use crate::books::Books;
use crate::cli::TraceArgs;
use crate::groups::number;
use crate::load::{Data, LoadSetup};
use crate::matrix;
use crate::measure::measure;
use crate::options::{CellPlan, Workload};
use crate::progress::Steps;
use crate::result::Cell;
use crate::targets::Servers;
use serde_json::{Value, json};
use std::time::Duration;
use troupe_server::CliError;
use troupe_server::cli::OutputFormat;
use troupe_server::output::{self, Column, column, print_list};

const KEYS: u32 = 10_000;
const TIMES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(500));
const PLAN: CellPlan = CellPlan { workload: Workload::Put, clients: 64, rate: None };
/// What the overview and the Actors page follow.
const TOPICS: &str = "cluster,stores,nodes,requests,nodes%3Factors=96";

/// The name and setting of each cluster. The first runs the build without tracing, and the last is watched.
const CASES: [(&str, &str); 5] = [
    ("tracing compiled out", "actors.trace-sample=0"),
    ("no sampling, no viewer", "actors.trace-sample=0"),
    ("1 in 1,000 sampled", "actors.trace-sample=1000"),
    ("the same, without recordings", "actors.recorder-bytes=0"),
    ("1 in 1,000, and a dashboard", "actors.trace-sample=1000"),
];

const COLUMNS: &[Column] = &[
    column("CASE", "/case", output::Cell::Plain),
    column("PUTS/S", "/puts_per_second", output::Cell::Plain),
    column("CHANGE %", "/change_percent", output::Cell::Plain),
    column("± AT 95%", "/margin_percent", output::Cell::Plain),
];

/// Runs the measurements on fresh clusters and prints them.
pub async fn run(args: &TraceArgs, format: OutputFormat) -> Result<(), CliError> {
    let mut clusters = Vec::new();
    for (_, setting) in CASES {
        let folder = matrix::folder(&args.dir.clone().unwrap_or_else(std::env::temp_dir))?;
        let program = clusters.is_empty().then(|| args.untraced.clone());
        clusters.push((
            Servers::troupe_from(program, (3, 4), &[setting.to_owned()], folder.path()).await?,
            folder,
        ));
    }
    let mut rates = vec![Vec::new(); CASES.len()];
    let (data, mut books, mut steps) =
        (Data::plain(KEYS), Books::new(KEYS), Steps::new(args.rounds.into()));
    for round in 0..usize::from(args.rounds) {
        for case in (round..round + CASES.len()).map(|turn| turn % CASES.len()) {
            let servers = &clusters[case].0;
            let setup = LoadSetup::plain(servers);
            let Cell { ops_per_second, first_error, .. } = tokio::select! {
                cell = measure(servers, &setup, (TIMES, PLAN), (&data, &mut books)) => cell?,
                ended = watch(&servers.addresses[0]), if case == CASES.len() - 1 => {
                    return Err(CliError::Failed(format!("the event stream ended: {ended:?}")));
                }
            };
            if let Some(error) = first_error {
                return Err(CliError::Failed(format!("a request failed: {error}")));
            }
            rates[case].push(ops_per_second);
        }
        steps.done(&format!("round {}", round + 1));
    }
    steps.finish();
    futures::future::join_all(
        clusters.into_iter().map(async |(servers, _folder)| servers.stop().await),
    )
    .await;
    let rows = CASES.iter().zip(&rates).map(|((name, _), own)| row(name, own, &rates[0]));
    print_list(format, &json!({ "items": rows.collect::<Vec<_>>() }), COLUMNS)
}

/// Every topic is answered when a stream opens, so this costs more than a dashboard that stays open.
async fn watch(address: &str) -> reqwest::Result<()> {
    let url = format!("http://{address}/v1/stream?topics={TOPICS}");
    let mut stream = reqwest::get(url).await?.error_for_status()?;
    while stream.chunk().await?.is_some() {}
    Ok(())
}

fn row(name: &str, rates: &[f64], baseline: &[f64]) -> Value {
    let count = rates.len() as f64;
    let mean = |all: &[f64]| all.iter().sum::<f64>() / count;
    let percent = mean(baseline) / 100.0;
    let changes: Vec<f64> =
        rates.iter().zip(baseline).map(|(rate, base)| (rate - base) / percent).collect();
    let change = mean(&changes);
    let variance = changes.iter().map(|it| (it - change).powi(2)).sum::<f64>() / (count - 1.0);
    json!({
        "case": name, "puts_per_second": number(mean(rates)), "change_percent": format!("{change:+.1}"),
        "margin_percent": format!("{:.1}", 2.0 * (variance / count).sqrt()),
    })
}
