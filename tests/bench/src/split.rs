//! `troupe-bench split`: measures one load before, while and after its only Region splits into eight.
//!
//! Automatic splits are off, so that the first measurement has none. The second halves every Region
//! three times, as splits by load would.
use crate::books::Books;
use crate::cli::SplitArgs;
use crate::data::Keys;
use crate::load::{Data, LoadSetup};
use crate::measure::measure;
use crate::options::{CellPlan, Space, Workload};
use crate::phases::{self, Row};
use crate::progress::Steps;
use crate::targets::Servers;
use crate::{fill, matrix, routes};
use bytes::Bytes;
use futures::future::try_join_all;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;

const ROUNDS: u32 = 3;
const WARM_UP: Duration = Duration::from_secs(1);
/// One workload for each key space, because a key space has one Region only once.
const WORKLOADS: [Workload; 2] = [Workload::Mixed, Workload::Transfer];
const PHASES: [(&str, bool); 3] =
    [("one Region", false), ("splitting", true), ("eight Regions", false)];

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
    phases::print(&rows, format)?;
    match rows.iter().find_map(|row| row.cell.first_error.as_ref()) {
        Some(error) => Err(CliError::Failed(format!("a request failed: {error}"))),
        None => Ok(()),
    }
}

async fn measure_all(args: &SplitArgs, servers: &Servers) -> Result<Vec<Row>, CliError> {
    let (setup, data) = (LoadSetup::plain(servers), Data::plain(args.keys));
    let (mut books, mut rows) = (Books::default(), Vec::new());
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
            rows.push(Row { phase: phase.to_owned(), cell });
        }
        phases::verify(&setup, (&data, space), &mut books).await?;
    }
    steps.finish();
    Ok(rows)
}

/// Returns the keys to split at in each round: the median of every Region so far.
fn rounds(keys: &Keys) -> Vec<Vec<Bytes>> {
    let sorted = keys.sorted();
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
