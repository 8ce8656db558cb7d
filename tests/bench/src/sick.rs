//! `troupe-bench sick`: slows the syncs of the node that leads everything, and measures the puts and
//! transfers of the other nodes' clients. They arrive at a fixed rate, and latency counts from when a
//! request was due.
use crate::books::Books;
use crate::cli::SickArgs;
use crate::groups::number;
use crate::load::{Data, LoadSetup};
use crate::measure::measure;
use crate::options::{CellPlan, TargetName, Workload};
use crate::progress::Steps;
use crate::result::Cell;
use crate::slow_syncs::SlowSyncs;
use crate::targets::{Servers, check_installed};
use crate::{fill, matrix, phases, routes};
use futures::future::try_join_all;
use serde::Serialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use troupe_config::Config;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{self, Column, column, print_list};

const WARM_UP: Duration = Duration::from_secs(1);
/// How long a cluster may take to get back to normal.
const RECOVERY: Duration = Duration::from_secs(15);
const WORKLOADS: [Workload; 2] = [Workload::Put, Workload::Transfer];
const KEYS: u32 = 10_000;

const COLUMNS: &[Column] = &[
    column("SYNC +ms", "/delay", output::Cell::Plain),
    column("SYSTEM", "/system", output::Cell::Plain),
    column("LOAD", "/load", output::Cell::Plain),
    column("HEALTHY P99 ms", "/healthy", output::Cell::Plain),
    column("FIRST 15 s: MAX ms", "/first_max", output::Cell::Plain),
    column("FAILED", "/first_failed", output::Cell::Plain),
    column("THEN: P99 ms", "/then", output::Cell::Plain),
    column("RATIO", "/ratio", output::Cell::Plain),
    column("FAILED", "/then_failed", output::Cell::Plain),
];

/// One workload's measurements before the fault, during [`RECOVERY`], and after it.
#[derive(Serialize)]
struct Row {
    delay_ms: u64,
    system: TargetName,
    healthy: Cell,
    first: Cell,
    then: Cell,
}

/// Measures each delay in turn on one cluster of each system, and prints the latencies.
///
/// # Errors
/// Fails if the syncs cannot be delayed, or a write is lost.
pub async fn run(args: &SickArgs, format: OutputFormat) -> Result<(), CliError> {
    let targets = &[TargetName::Troupe, TargetName::Etcd][..if args.no_etcd { 1 } else { 2 }];
    targets.iter().copied().try_for_each(check_installed)?;
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    crate::warn_about_machine(&parent);
    // This thread also starts the servers, because the runtime has no others.
    let syncs =
        SlowSyncs::install().map_err(|source| CliError::io("cannot delay syncs", source))?;
    let (mut steps, mut rows) = (Steps::new(args.delays.len() * targets.len()), Vec::new());
    for &target in targets {
        let folder = matrix::folder(&parent)?;
        let servers = if target == TargetName::Etcd {
            Servers::etcd(folder.path()).await?
        } else {
            let (binary, settings) = (args.troupe.clone(), [settings(), args.set.clone()].concat());
            Servers::troupe_from(binary, (3, 8), &settings, folder.path()).await?
        };
        let run = Run { args, servers, syncs: &syncs, data: Data::plain(KEYS) };
        let measured = run.all_delays(&mut steps).await;
        run.servers.stop().await;
        rows.extend(measured?);
    }
    rows.sort_by_key(|row| row.delay_ms);
    steps.finish();
    let show = |row| if format == OutputFormat::Table { summary(row) } else { json!(row) };
    print_list(format, &json!({ "items": rows.iter().map(show).collect::<Vec<_>>() }), COLUMNS)
}

fn summary(Row { delay_ms, system, healthy, first, then }: &Row) -> Value {
    let (ms, failed) = (|us: f64| number(us / 1000.0), |it: &Cell| it.errors + it.unanswered);
    json!({
        "delay": delay_ms, "system": system, "load": healthy.workload.as_str(),
        "healthy": ms(healthy.latency_us.p99),
        "first_max": ms(first.latency_us.max), "first_failed": failed(first),
        "then": ms(then.latency_us.p99), "then_failed": failed(then),
        "ratio": number(then.latency_us.p99 / healthy.latency_us.p99),
    })
}

/// Restores the default timers, because a demo's would notice a sick node sooner. Turns off
/// balancing, which would spread the leaders again.
fn settings() -> Vec<String> {
    let Config { raft, pd, gc, .. } = Config::default();
    let timers = [
        ("raft.tick", raft.tick),
        ("raft.lease", raft.lease),
        ("raft.support", raft.support),
        ("pd.store-heartbeat", pd.store_heartbeat),
        ("pd.region-heartbeat", pd.region_heartbeat),
        ("pd.store-silent-after", pd.store_silent_after),
        ("gc.safe-point-trust", gc.safe_point_trust),
        // A node must count as healthy again before the next fault.
        ("schedule.slow-recovery", WARM_UP),
    ];
    let timers = timers.map(|(key, time)| format!("{key}={}ms", time.as_millis()));
    timers.into_iter().chain(["schedule.balance=false".to_owned()]).collect()
}

struct Run<'a> {
    args: &'a SickArgs,
    servers: Servers,
    syncs: &'a SlowSyncs,
    data: Arc<Data>,
}

impl Run<'_> {
    async fn all_delays(&self, steps: &mut Steps) -> Result<Vec<Row>, CliError> {
        let (setup, mut books) = (LoadSetup::plain(&self.servers), Books::default());
        for workload in WORKLOADS {
            fill::preload(&setup, (&self.data, workload.space()), &mut books).await?;
        }
        let mut rows = Vec::new();
        for &delay_ms in &self.args.delays {
            let name = format!("{}, {delay_ms} ms", self.servers.name.as_str());
            steps.say(&name);
            rows.extend(self.all_phases(delay_ms, &mut books).await?);
            steps.done(&name);
        }
        for workload in WORKLOADS {
            phases::verify(&setup, (&self.data, workload.space()), &mut books).await?;
        }
        Ok(rows)
    }

    /// Returns the index of a server that leads everything.
    async fn sole_leader(&self) -> Result<usize, CliError> {
        if self.servers.name != TargetName::Etcd {
            return routes::gather_leaders(&self.servers).await;
        }
        let address = routes::of_etcd(&self.servers).await?;
        let leader = self.servers.addresses.iter().position(|it| *it == address);
        Ok(leader.expect("invariant: the leader is one of the servers"))
    }

    async fn all_phases(&self, delay_ms: u64, books: &mut Books) -> Result<Vec<Row>, CliError> {
        let (leader, duration) = (self.sole_leader().await?, self.args.duration);
        let mut others = LoadSetup { grpc_connections: 12, ..LoadSetup::plain(&self.servers) };
        others.addresses.remove(leader);
        let healthy = self.measure(&others, (WARM_UP, duration), 1).await?;
        self.syncs.slow_down(self.servers.pids[leader], Duration::from_millis(delay_ms));
        // The last phase starts on time, even if the one before still waits for responses.
        let then = async {
            tokio::time::sleep(RECOVERY.saturating_sub(WARM_UP)).await;
            self.measure(&others, (WARM_UP, duration), 3).await
        };
        let measured = tokio::try_join!(self.measure(&others, (Duration::ZERO, RECOVERY), 2), then);
        if self.syncs.heal() == 0 {
            return Err(CliError::Failed("no sync of the leader was delayed".to_owned()));
        }
        // The last slow sync ends, and then the node catches up.
        tokio::time::sleep(Duration::from_millis(delay_ms) + WARM_UP).await;
        let ((first, then), system, mut rows) = (measured?, self.servers.name, Vec::new());
        for ((healthy, first), then) in healthy.into_iter().zip(first).zip(then) {
            for written in [healthy.1, first.1, then.1] {
                books.merge(written);
            }
            rows.push(Row { delay_ms, system, healthy: healthy.0, first: first.0, then: then.0 });
        }
        Ok(rows)
    }

    /// Runs all workloads at once.
    async fn measure(
        &self,
        setup: &LoadSetup,
        times: (Duration, Duration),
        seed: u64,
    ) -> Result<Vec<(Cell, Books)>, CliError> {
        let setup = &LoadSetup { seed, ..setup.clone() };
        let one = async |workload| {
            // With more clients, some would idle until the server closes their connection.
            let rate = self.args.rate;
            let plan = CellPlan { workload, clients: rate as usize, rate: Some(rate) };
            let mut books = Books::default();
            let cell =
                measure(&self.servers, setup, (times, plan), (&self.data, &mut books)).await?;
            Ok((cell, books))
        };
        try_join_all(WORKLOADS.map(one)).await
    }
}
