//! `troupe-bench split`: measures one load before, while and after its only Region splits into eight.
//!
//! Automatic splits are off, so that the first measurement has none. The second halves every Region
//! three times, as splits by load would.
use crate::books::Books;
use crate::cli::SplitArgs;
use crate::data::Keys;
use crate::groups::number;
use crate::load::{Data, LoadSetup};
use crate::measure::measure;
use crate::options::{CellPlan, Space, Workload};
use crate::progress::Steps;
use crate::result::Cell;
use crate::targets::Servers;
use crate::{fill, matrix, routes};
use bytes::Bytes;
use futures::future::try_join_all;
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Duration;
use troupe_server::CliError;
use troupe_server::cli::OutputFormat;
use troupe_server::output::{self, Column, column, print_list};

const ROUNDS: u32 = 3;
const WARM_UP: Duration = Duration::from_secs(1);
/// Number of keys read back after each workload.
const VERIFIED: u32 = 2000;
/// One workload for each key space, because a key space has one Region only once.
const WORKLOADS: [Workload; 2] = [Workload::Mixed, Workload::Transfer];
const PHASES: [(&str, bool); 3] =
    [("one Region", false), ("splitting", true), ("eight Regions", false)];

const COLUMNS: &[Column] = &[
    column("LOAD", "/load", output::Cell::Plain),
    column("PHASE", "/phase", output::Cell::Plain),
    column("OPS/S", "/ops", output::Cell::Plain),
    column("P50 ms", "/p50", output::Cell::Plain),
    column("P99 ms", "/p99", output::Cell::Plain),
    column("P99.9 ms", "/p999", output::Cell::Plain),
    column("MAX ms", "/max", output::Cell::Plain),
    column("ERRORS", "/errors", output::Cell::Plain),
];

#[derive(Serialize)]
struct Row {
    phase: &'static str,
    #[serde(flatten)]
    cell: Cell,
}

/// Runs the measurements on a fresh cluster and prints them.
///
/// # Errors
/// Fails if a request fails, a write is lost, or the splits outlast their measurement.
pub async fn run(args: &SplitArgs, format: OutputFormat) -> Result<(), CliError> {
    let folder = matrix::folder(&args.dir.clone().unwrap_or_else(std::env::temp_dir))?;
    let servers = Servers::troupe((3, 1), &[], folder.path()).await?;
    let measured = measure_all(args, &servers).await;
    servers.stop().await;
    let rows = measured?;
    let show = |row| if format == OutputFormat::Table { summary(row) } else { json!(row) };
    print_list(format, &json!({ "items": rows.iter().map(show).collect::<Vec<_>>() }), COLUMNS)?;
    match rows.iter().find_map(|row| row.cell.first_error.as_ref()) {
        Some(error) => Err(CliError::Failed(format!("a request failed: {error}"))),
        None => Ok(()),
    }
}

fn summary(Row { phase, cell }: &Row) -> Value {
    let (latency, ms) = (cell.latency_us, |us: f64| number(us / 1000.0));
    json!({
        "load": cell.workload.as_str(), "phase": phase, "ops": number(cell.ops_per_second),
        "p50": ms(latency.p50), "p99": ms(latency.p99), "p999": ms(latency.p999),
        "max": ms(latency.max), "errors": cell.errors,
    })
}

async fn measure_all(args: &SplitArgs, servers: &Servers) -> Result<Vec<Row>, CliError> {
    let (setup, data) = (LoadSetup::plain(servers), Data::plain(args.keys));
    let (mut books, mut rows) = (Books::new(args.keys), Vec::new());
    let mut steps = Steps::new(WORKLOADS.len() * PHASES.len());
    for workload in WORKLOADS {
        let space = workload.space();
        let keys = if space == Space::Accounts { data.accounts.keys() } else { &data.keys };
        let (rounds, times) = (rounds(keys), (WARM_UP, args.duration));
        let plan = CellPlan { workload, clients: args.clients as usize, rate: args.rate };
        fill::preload(&setup, (&data, space), &mut books).await?;
        for (phase, splits) in PHASES {
            let name = format!("{}, {phase}", workload.as_str());
            steps.say(&name);
            let rounds = if splits { &rounds[..] } else { &[] };
            let (cell, ()) = tokio::try_join!(
                measure(servers, &setup, (times, plan), (&data, &mut books)),
                split_all(servers, (space, rounds), args.duration),
            )?;
            steps.done(&format!("{name}: {:.0}/s", cell.ops_per_second));
            rows.push(Row { phase, cell });
        }
        let sample = (&mut books, VERIFIED.min(args.keys));
        let (verified, wrong) = fill::verify(&setup, (&data, space), sample).await?;
        if wrong > 0 {
            return Err(CliError::Failed(format!("{wrong} of {verified} keys read back wrong")));
        }
    }
    steps.finish();
    Ok(rows)
}

/// Returns the keys to split at in each round: the median of every Region so far.
fn rounds(keys: &Keys) -> Vec<Vec<Bytes>> {
    let mut sorted: Vec<&Bytes> = (0..keys.count()).map(|index| keys.get(index)).collect();
    sorted.sort();
    let round = |round: u32| {
        let parts = 2_usize << round;
        (1..parts).step_by(2).map(|part| sorted[sorted.len() * part / parts].clone()).collect()
    };
    (0..ROUNDS).map(round).collect()
}

/// Runs `rounds` within the measurement that starts after the warm-up and lasts for `window`.
async fn split_all(
    servers: &Servers,
    (space, rounds): (Space, &[Vec<Bytes>]),
    window: Duration,
) -> Result<(), CliError> {
    let all = async {
        // Clients connect before they warm up, so the window opens slightly late.
        tokio::time::sleep(WARM_UP + window / 10).await;
        for keys in rounds {
            try_join_all(keys.iter().map(|key| routes::split(servers, space, key))).await?;
        }
        Ok(())
    };
    let late = "the splits outlasted the measurement; increase --duration";
    let finished = tokio::time::timeout(WARM_UP + window, all).await;
    finished.map_err(|_| CliError::TimedOut(late.to_owned()))?
}

#[cfg(test)]
mod tests;
