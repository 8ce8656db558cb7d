//! `troupe-bench tails`: measures the latency of reads and writes during compactions, leader changes
//! and splits. They arrive at a fixed rate, and latency counts from when a request was due.
//! Requests that fail are not retried, and count only as errors.
use crate::books::Books;
use crate::cli::TailsArgs;
use crate::data::{Keys, Values};
use crate::load::{Data, LoadSetup};
use crate::measure::measure;
use crate::options::{CellPlan, Space, TargetName, Workload};
use crate::phases::{self, Row};
use crate::progress::Steps;
use crate::result::Cell;
use crate::targets::{Servers, check_installed};
use crate::{fill, matrix, routes};
use futures::future::try_join_all;
use reqwest::Method;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::clock::now;

const WARM_UP: Duration = Duration::from_secs(1);
const CLIENTS: u32 = 128;
/// The concurrent loads, each with a divisor for its rate and clients.
const LOADS: [(Workload, u32); 4] =
    [(Workload::Get, 1), (Workload::Put, 1), (Workload::Scan, 20), (Workload::MultiGet, 20)];
/// The number of leader changes, and of splits.
const EVENTS: u32 = 5;
/// These writes fill four of RocksDB's memtables in about 20 seconds, which starts a compaction.
const BULK: CellPlan = CellPlan { workload: Workload::Put, clients: 8, rate: Some(100) };
const BULK_KEYS: u32 = 2000;
const BULK_VALUE_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Quiet,
    LeaderChanges,
    Splits,
    Compaction,
}

impl Phase {
    fn all_of(target: TargetName) -> impl Iterator<Item = Self> {
        let all = [Self::Quiet, Self::LeaderChanges, Self::Splits, Self::Compaction];
        all.into_iter().filter(move |phase| (*phase, target) != (Self::Splits, TargetName::Etcd))
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Quiet => "quiet",
            Self::LeaderChanges => "leader changes",
            Self::Splits => "splits",
            Self::Compaction => "compaction",
        }
    }
}

/// Runs all phases on a fresh cluster of each system, and prints the latencies.
///
/// # Errors
/// Fails if an event does not succeed, or a write is lost.
pub async fn run(args: &TailsArgs, format: OutputFormat) -> Result<(), CliError> {
    let targets = &[TargetName::Troupe, TargetName::Etcd][..if args.no_etcd { 1 } else { 2 }];
    targets.iter().copied().try_for_each(check_installed)?;
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    crate::warn_about_machine(&parent);
    let mut steps = Steps::new(targets.iter().copied().flat_map(Phase::all_of).count());
    let mut rows = Vec::new();
    for &target in targets {
        let folder = matrix::folder(&parent)?;
        let servers = match target {
            TargetName::Etcd => Servers::etcd(folder.path()).await?,
            _ => Servers::troupe((3, 8), &[], folder.path()).await?,
        };
        let setup = LoadSetup { grpc_connections: 12, ..LoadSetup::plain(&servers) };
        let run = Run { args, servers, setup, data: Data::plain(args.keys) };
        let measured = run.all_phases(&mut steps).await;
        run.servers.stop().await;
        rows.extend(measured?);
    }
    steps.finish();
    phases::print(&rows, format)
}

struct Run<'a> {
    args: &'a TailsArgs,
    servers: Servers,
    setup: LoadSetup,
    data: Arc<Data>,
}

impl Run<'_> {
    async fn all_phases(&self, steps: &mut Steps) -> Result<Vec<Row>, CliError> {
        let Self { servers, setup, data, .. } = self;
        let mut written = Books::default();
        if servers.is_own_troupe() {
            routes::spread_leaders(servers, 0).await?;
        }
        fill::preload(setup, (data, Space::Raw), &mut written).await?;
        let mut rows = Vec::new();
        for phase in Phase::all_of(servers.name) {
            let name = format!("{}, {}", servers.name.as_str(), phase.as_str());
            steps.say(&name);
            let loads = (0..).zip(LOADS).map(|(i, load)| self.measure(load, 4 * phase as u64 + i));
            let (loads, bulk, ()) = tokio::try_join!(
                try_join_all(loads),
                self.write_in_bulk(phase),
                self.cause_events(phase),
            )?;
            for (cell, books) in loads {
                rows.push(Row { phase: name.clone(), cell });
                written.merge(books);
            }
            rows.extend(bulk.map(|cell| Row { phase: format!("{name}: bulk writes"), cell }));
            steps.done(&name);
        }
        phases::verify(setup, (data, Space::Raw), &mut written).await?;
        Ok(rows)
    }

    /// Runs one load. Each needs its own `seed`, or it would read keys that another has just cached.
    async fn measure(
        &self,
        (workload, divisor): (Workload, u32),
        seed: u64,
    ) -> Result<(Cell, Books), CliError> {
        let (clients, rate) = (CLIENTS.div_ceil(divisor), self.args.rate.div_ceil(divisor));
        let plan = CellPlan { workload, clients: clients as usize, rate: Some(rate) };
        let (setup, mut books) = (LoadSetup { seed, ..self.setup.clone() }, Books::default());
        let plan = ((WARM_UP, self.args.duration), plan);
        Ok((measure(&self.servers, &setup, plan, (&self.data, &mut books)).await?, books))
    }

    async fn write_in_bulk(&self, phase: Phase) -> Result<Option<Cell>, CliError> {
        if phase != Phase::Compaction {
            return Ok(None);
        }
        let data = Data::of(Keys::others("", BULK_KEYS), Values::new(1, BULK_VALUE_BYTES));
        let (plan, mut books) = (((WARM_UP, self.args.duration), BULK), Books::default());
        measure(&self.servers, &self.setup, plan, (&data, &mut books)).await.map(Some)
    }

    /// Spreads the events evenly over the measurement.
    async fn cause_events(&self, phase: Phase) -> Result<(), CliError> {
        let (started, duration) = (now(), self.args.duration);
        let all = async {
            for number in 1..=EVENTS {
                let due = WARM_UP + duration * number / (EVENTS + 1);
                tokio::time::sleep(due.saturating_sub(started.elapsed())).await;
                self.cause_event(phase, number).await?;
            }
            Ok(())
        };
        let late = format!("the {} outlasted the measurement; increase --duration", phase.as_str());
        tokio::time::timeout(WARM_UP + duration, all).await.map_err(|_| CliError::TimedOut(late))?
    }

    async fn cause_event(&self, phase: Phase, number: u32) -> Result<(), CliError> {
        let servers = &self.servers;
        match (phase, servers.name) {
            (Phase::LeaderChanges, TargetName::Etcd) => move_etcd_leader(servers).await,
            (Phase::LeaderChanges, _) => routes::spread_leaders(servers, number as usize).await,
            (Phase::Splits, _) => {
                routes::split(servers, Space::Raw, &self.data.keys.get(number)).await
            }
            (Phase::Compaction, TargetName::Etcd) if number == EVENTS / 2 => {
                compact_etcd(servers).await
            }
            // RocksDB compacts by itself.
            (Phase::Compaction | Phase::Quiet, _) => Ok(()),
        }
    }
}

async fn move_etcd_leader(servers: &Servers) -> Result<(), CliError> {
    let leader = routes::of_etcd(servers).await?;
    let other = &servers.addresses[usize::from(servers.addresses[0] == leader)];
    let status = call_etcd(servers, other, "maintenance/status", json!({})).await?;
    let target = json!({ "targetID": status["header"]["member_id"] });
    call_etcd(servers, &leader, "maintenance/transfer-leadership", target).await.map(drop)
}

async fn compact_etcd(servers: &Servers) -> Result<(), CliError> {
    let address = &servers.addresses[0];
    let status = call_etcd(servers, address, "maintenance/status", json!({})).await?;
    let history = json!({ "revision": status["header"]["revision"], "physical": true });
    call_etcd(servers, address, "kv/compaction", history).await.map(drop)
}

async fn call_etcd(
    servers: &Servers,
    address: &str,
    method: &str,
    body: Value,
) -> Result<Value, CliError> {
    let request = servers.request(Method::POST, address, &format!("/v3/{method}")).json(&body);
    let call = async { request.send().await?.error_for_status()?.json().await };
    call.await.map_err(|error| CliError::Failed(format!("etcd's {method} failed: {error}")))
}
