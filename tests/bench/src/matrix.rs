//! A complete run. For each value size, repetition and target, starts a fresh cluster and runs all
//! measurements in sequence.
use super::accounts::{Accounts, Pairing};
use super::books::Books;
use super::data::{Keys, Random, Values};
use super::fill;
use super::load::{Data, Load, LoadSetup};
use super::machine::{self, Machine};
use super::measure::measure;
use super::options::{CellPlan, Leaders, Options, Route, Space, TargetName, Workload};
use super::progress::Steps;
use super::result::{Cell, Repetition, RunResult, SCHEMA};
use super::routes::{self, Regions};
use super::targets::{Servers, Start};
use crate::cli::RunArgs;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use troupe_terminal::CliError;
use troupe_terminal::clock::{now, unix_seconds};

/// Key prefix used in a cluster that the benchmark did not start.
const PREFIX: &str = "bench-";
/// Number of clients used to measure the load generator itself.
const CEILING_CLIENTS: usize = 256;

/// A benchmark run in progress.
pub struct Run<'a> {
    pub args: &'a RunArgs,
    pub options: Options,
}

impl Run<'_> {
    /// Runs all measurements.
    ///
    /// # Errors
    /// Fails if the servers do not start, or exit early.
    pub async fn all(&self) -> Result<RunResult, CliError> {
        let mut result = self.empty();
        let mut steps = Steps::new(self.count());
        for &target in self.ceilings() {
            let first = self.options.value_bytes.first().copied().unwrap_or(256);
            let cells = ceiling_cells();
            let measured = self.repetition((target, 1, first), &cells, &mut steps).await?;
            result.ceilings.push(measured.0);
        }
        for &value_bytes in &self.options.value_bytes {
            for number in 1..=self.options.repetitions {
                for &target in &self.options.targets {
                    let which = (target, number, value_bytes);
                    let cells = self.cells(target);
                    let (measured, version) = self.repetition(which, &cells, &mut steps).await?;
                    result.versions.insert(target.as_str().to_owned(), version);
                    result.repetitions.push(measured);
                    result.write(&self.args.out)?;
                }
            }
        }
        steps.finish();
        Ok(result)
    }

    fn ceilings(&self) -> &'static [TargetName] {
        match (self.args.no_ceiling, self.options.targets.contains(&TargetName::Etcd)) {
            (true, _) => &[],
            (false, true) => &[TargetName::EchoHttp, TargetName::EchoGrpc],
            (false, false) => &[TargetName::EchoHttp],
        }
    }

    fn count(&self) -> usize {
        let Options { value_bytes, targets, repetitions, .. } = &self.options;
        let cells: usize = targets.iter().map(|&target| self.cells(target).len()).sum();
        let measured = value_bytes.len() * cells * *repetitions as usize;
        measured + self.ceilings().len() * ceiling_cells().len()
    }

    /// Returns the measurements that `target` supports.
    fn cells(&self, target: TargetName) -> Vec<CellPlan> {
        let cells = self.options.cells.iter();
        cells.filter(|plan| plan.workload.is_for(target)).copied().collect()
    }

    fn empty(&self) -> RunResult {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "after 1970")]
        let started = unix_seconds() as u64;
        RunResult {
            schema: SCHEMA.to_owned(),
            started,
            command: command_line(),
            machine: Machine::this(&self.parent()),
            versions: BTreeMap::new(),
            keys: self.options.keys,
            regions: self.args.regions,
            route: self.args.route,
            warm_up_seconds: self.options.warm_up.as_secs_f64(),
            ceilings: Vec::new(),
            repetitions: Vec::new(),
        }
    }

    fn parent(&self) -> PathBuf {
        self.args.dir.clone().unwrap_or_else(std::env::temp_dir)
    }

    /// Runs one repetition on a fresh cluster. Also returns the server version.
    async fn repetition(
        &self,
        (target, number, value_bytes): (TargetName, u32, usize),
        cells: &[CellPlan],
        steps: &mut Steps,
    ) -> Result<(Repetition, String), CliError> {
        let folder = folder(&self.parent())?;
        let disk_sync_us = machine::probe_sync_us(folder.path())
            .map_err(|source| CliError::io("cannot write to the data directory", source))?;
        let load_average = machine::load_average();
        steps.say(&format!("{} {number}, {value_bytes} B: starting", target.as_str()));
        let start = Start { args: self.args, folder: folder.path(), value_bytes };
        let servers = Servers::start(target, &start).await?;
        let mut done = Repetition {
            target,
            protocol: servers.protocol,
            number,
            value_bytes,
            void: None,
            disk_sync_us,
            load_average,
            verified: 0,
            wrong: 0,
            cells: Vec::new(),
        };
        let measured = self.measure_all(&servers, &mut done, (cells, steps)).await;
        let version = servers.version.clone();
        servers.stop().await;
        measured?;
        done.judge();
        Ok((done, version))
    }

    async fn measure_all(
        &self,
        servers: &Servers,
        done: &mut Repetition,
        (cells, steps): (&[CellPlan], &mut Steps),
    ) -> Result<(), CliError> {
        // A new cluster may elect most leaders on one node, where their writes share more syncs.
        let leaders = (servers.is_own_troupe() && self.args.nodes > 1).then_some(self.args.leaders);
        if leaders == Some(Leaders::Spread) {
            routes::spread_leaders(servers, done.number as usize).await?;
        }
        let regions = self.regions(servers, cells).await?;
        let data = self.data(servers.name, (done.value_bytes, regions.as_ref()));
        check_pairings(&data.accounts, cells)?;
        let mut setup = self.setup(servers, regions.as_ref()).await?;
        let mut books = Books::default();
        let echo = matches!(servers.name, TargetName::EchoHttp | TargetName::EchoGrpc);
        let name = format!("{} {}, {} B", servers.name.as_str(), done.number, done.value_bytes);
        let spaces: BTreeSet<Space> = cells.iter().map(|plan| plan.workload.space()).collect();
        for &space in spaces.iter().filter(|_| !echo) {
            steps.say(&format!("{name}: writing {} keys", data.keys.count()));
            match self.args.sorted_preload {
                true => fill::preload_sorted(&setup, (&data, space), &mut books).await?,
                false => fill::preload(&setup, (&data, space), &mut books).await?,
            }
        }
        for &plan in cells {
            let mut leading_nodes = None;
            if leaders == Some(Leaders::Pd) {
                steps.say(&format!("{name}: {}: waiting for PD", describe(plan)));
                let load = Load::start(&setup, plan, &data).await?;
                let placed = routes::at_rest(servers).await?;
                books.merge(load.stop().await?.1);
                let space = plan.workload.space();
                let keys = if space == Space::Accounts { data.accounts.keys() } else { &data.keys };
                leading_nodes = Some(placed.leading(space, keys));
                setup.routes = setup.routes.map(|_| Arc::new(placed));
            }
            // Reseed, or this measurement would read the keys that the previous one cached.
            setup.seed = Random::new(setup.seed).next();
            steps.say(&format!("{name}: {}", describe(plan)));
            let plans = ((self.options.warm_up, self.options.duration), plan);
            let cell = measure(servers, &setup, plans, (&data, &mut books)).await?;
            steps.done(&format!("{name}: {}: {:.0}/s", describe(plan), cell.ops_per_second));
            done.cells.push(Cell { leading_nodes, ..cell });
        }
        for &space in spaces.iter().filter(|_| !echo && self.args.verify > 0) {
            steps.say(&format!("{name}: reading back"));
            let count = self.args.verify.min(data.keys.count());
            let books = (&mut books, count);
            let (verified, wrong) = fill::verify(&setup, (&data, space), books).await?;
            (done.verified, done.wrong) = (done.verified + verified, done.wrong + wrong);
        }
        Ok(())
    }

    /// Fetches the Regions, but only if routing or a workload needs them.
    async fn regions(
        &self,
        servers: &Servers,
        cells: &[CellPlan],
    ) -> Result<Option<Regions>, CliError> {
        let needs_regions = |plan: &CellPlan| {
            plan.workload.transfers().is_some_and(|kind| kind.pairing != Pairing::Any)
        };
        let wanted = self.args.route == Route::Leader || cells.iter().any(needs_regions);
        match wanted && servers.name.is_json() {
            true => routes::of_troupe(servers).await.map(Some),
            false => Ok(None),
        }
    }

    async fn setup(
        &self,
        servers: &Servers,
        regions: Option<&Regions>,
    ) -> Result<LoadSetup, CliError> {
        let (mut addresses, mut routes) = (servers.addresses.clone(), None);
        match (self.args.route, servers.name) {
            (_, TargetName::TroupeGrpc | TargetName::TroupeBatch) => {
                addresses = routes::grpc_addresses(servers).await?;
            }
            (Route::Any, _)
            | (_, TargetName::EchoHttp | TargetName::EchoGrpc | TargetName::Tikv) => {}
            (Route::Leader, TargetName::Postgres | TargetName::Zookeeper) => addresses.truncate(1),
            (Route::Leader, TargetName::Etcd) => addresses = vec![routes::of_etcd(servers).await?],
            (Route::Leader, _) => routes = regions.cloned().map(Arc::new),
        }
        Ok(LoadSetup {
            protocol: servers.protocol,
            tls: servers.tls(),
            addresses,
            routes,
            threads: self.args.threads as usize,
            grpc_connections: self.args.grpc_connections as usize,
            seed: self.args.seed,
        })
    }

    fn data(
        &self,
        target: TargetName,
        (value_bytes, regions): (usize, Option<&Regions>),
    ) -> Arc<Data> {
        let prefix =
            if matches!(target, TargetName::Running | TargetName::Tikv) { PREFIX } else { "" };
        // Binary keys are not valid in a URL.
        let is_binary = self.args.binary_keys && target != TargetName::EchoHttp;
        let accounts = Keys::others(prefix, self.options.keys);
        let regions = regions.map(|regions| regions.of(Space::Accounts, &accounts));
        Arc::new(Data {
            keys: Keys::new(prefix, self.options.keys).binary_if(is_binary),
            accounts: Accounts::new(accounts, regions.unwrap_or_default()),
            values: Values::new(self.args.seed, value_bytes),
            // Inserted keys derive from these ids, and an existing cluster keeps those of earlier runs.
            next_write: AtomicU64::new((unix_seconds() * 1e6) as u64),
            origin: now(),
        })
    }
}

/// Checks that each transfer workload has a suitable pair of accounts.
fn check_pairings(accounts: &Accounts, cells: &[CellPlan]) -> Result<(), CliError> {
    for plan in cells {
        if plan.workload.transfers().is_some_and(|kind| !accounts.has_pair(kind.pairing)) {
            let workload = plan.workload.as_str();
            let advice = "increase --keys or --regions";
            return Err(CliError::Usage(format!(
                "no two accounts are placed as `{workload}` requires: {advice}"
            )));
        }
    }
    Ok(())
}

fn ceiling_cells() -> [CellPlan; 2] {
    [Workload::Put, Workload::Get].map(|workload| CellPlan {
        workload,
        clients: CEILING_CLIENTS,
        rate: None,
    })
}

fn describe(plan: CellPlan) -> String {
    let (workload, clients) = (plan.workload.as_str(), plan.clients);
    match plan.rate {
        None => format!("{workload} with {clients} client(s)"),
        Some(rate) => format!("{workload} at {rate}/s"),
    }
}

/// Creates a temporary directory for a cluster's data, and syncs its file system. Otherwise, the
/// write-back of an earlier build or cluster could stall this one's syncs.
pub fn folder(parent: &Path) -> Result<tempfile::TempDir, CliError> {
    let made = std::fs::create_dir_all(parent)
        .and_then(|()| tempfile::Builder::new().prefix("troupe-bench-").tempdir_in(parent))
        .and_then(|made| machine::sync_file_system(parent).map(|()| made));
    made.map_err(|source| CliError::io(format!("cannot write to {}", parent.display()), source))
}

/// Returns the command line without machine-specific paths: the bare program name, and `~` for the
/// home directory.
fn command_line() -> String {
    let rest: Vec<String> = std::env::args().skip(1).collect();
    let home = std::env::var("HOME").unwrap_or_default();
    anonymous(&format!("troupe-bench {}", rest.join(" ")), &home)
}

fn anonymous(command: &str, home: &str) -> String {
    if home.len() < 2 { command.to_owned() } else { command.replace(home, "~") }
}

#[cfg(test)]
mod tests;
