//! `troupe-bench query`: computes one aggregate over JSON documents with `/v1/query`, in clients
//! that scan all rows, and in SQLite and DuckDB.
//!
//! The contenders take turns, so that drift in the machine's performance affects them all. Every
//! answer is checked.
mod api;
mod orders;
mod python;
mod results;

use crate::cli::QueryArgs;
use crate::options::Space;
use crate::process::Usage;
use crate::progress::Steps;
use crate::targets::Servers;
use crate::{matrix, routes};
use api::Api;
use futures::future::try_join_all;
use orders::Totals;
use python::Python;
use results::{Cost, Results};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::clock::now;
use troupe_terminal::output::write_line;

/// Number of documents in one put, and of concurrent puts.
const BATCH: u32 = 1000;
const WRITERS: u32 = 4;
/// The kernel reports CPU time in steps of 10 ms, so a fast contender repeats for this long.
const MIN_DURATION: Duration = Duration::from_millis(500);
/// The cluster is quiet when it uses less than `QUIET_CORES` during `QUIET_WINDOW`.
const QUIET_CORES: f64 = 0.1;
const QUIET_WINDOW: Duration = Duration::from_secs(3);
const QUIET_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Contender {
    Query,
    WarmQuery,
    CachedQuery,
    RustScan,
    PythonScan,
    Sqlite,
    Duckdb,
}

impl Contender {
    fn title(self) -> &'static str {
        match self {
            Self::Query => "`/v1/query`, no caches",
            Self::WarmQuery => "`/v1/query`, new plan over cached columns",
            Self::CachedQuery => "`/v1/query`, cached result",
            Self::RustScan => "`scan` in Rust",
            Self::PythonScan => "`scan` in Python",
            Self::Sqlite => "SQLite",
            Self::Duckdb => "DuckDB",
        }
    }

    fn uses_cluster(self) -> bool {
        !matches!(self, Self::Sqlite | Self::Duckdb)
    }
}

#[derive(Default, Deserialize)]
struct Answer {
    totals: Totals,
    /// Total size of the response bodies.
    bytes: usize,
}

struct Run<'a> {
    servers: &'a Servers,
    api: Api,
    python: Python,
    expected: Totals,
    /// The limit of the latest new plan.
    limit: u32,
}

/// Runs the measurements on a fresh cluster and prints them.
///
/// # Errors
/// Fails if a request or the Python script fails, or an answer is wrong.
pub async fn run(args: &QueryArgs, format: OutputFormat) -> Result<(), CliError> {
    let folder = matrix::folder(&args.dir.clone().unwrap_or_else(std::env::temp_dir))?;
    let servers = Servers::troupe((3, 1), &args.set, folder.path()).await?;
    let measured = measure_all(args, &servers).await;
    servers.stop().await;
    let results = measured?;
    write_line(&match format {
        OutputFormat::Table => results.markdown(),
        OutputFormat::Json => format!("{:#}", json!(results)),
        OutputFormat::Ndjson | OutputFormat::Csv => json!(results).to_string(),
    })
}

async fn measure_all(args: &QueryArgs, servers: &Servers) -> Result<Results, CliError> {
    let (address, mut steps) = (&servers.addresses[0], Steps::new(args.rounds as usize + 2));
    steps.say("loading");
    let (api, mut python) = (Api::new(address)?, Python::start(&args.python, address)?);
    let versions = python.load(args.documents).await?;
    load(args, servers, &api).await?;
    wait_until_quiet(servers).await?;
    steps.done("loading");

    let mut contenders =
        vec![Contender::Query, Contender::WarmQuery, Contender::CachedQuery, Contender::RustScan];
    contenders.extend(versions.keys());
    let mut results = Results { documents: args.documents, versions, ..Results::default() };
    let mut run =
        Run { servers, api, python, expected: orders::expected(args.documents), limit: 100 };
    steps.say("warm-up");
    for &contender in &contenders {
        run.measure(contender).await?;
    }
    steps.done("warm-up");

    for round in 1..=args.rounds {
        for &contender in &contenders {
            steps.say(contender.title());
            results.costs.entry(contender).or_default().push(run.measure(contender).await?);
        }
        results.explanations.push(run.api.explain().await?);
        steps.done(&format!("round {round}"));
    }
    steps.finish();
    Ok(results)
}

/// Writes the documents into Regions of equal size, whose leaders are spread over the nodes.
async fn load(args: &QueryArgs, servers: &Servers, api: &Api) -> Result<(), CliError> {
    for region in 1..args.regions {
        let key = orders::key(args.documents / args.regions * region);
        routes::split(servers, Space::Kv, key.as_bytes()).await?;
    }
    let write = async |writer: u32| {
        for start in (writer * BATCH..args.documents).step_by((WRITERS * BATCH) as usize) {
            api.put(start..args.documents.min(start + BATCH)).await?;
        }
        Ok::<_, CliError>(())
    };
    try_join_all((0..WRITERS).map(write)).await?;
    routes::spread_leaders(servers, 0).await
}

/// Waits for followers to catch up and for compactions to finish.
async fn wait_until_quiet(servers: &Servers) -> Result<(), CliError> {
    let began = now();
    while began.elapsed() < QUIET_TIMEOUT {
        let before = cpu_seconds(&servers.pids)?;
        tokio::time::sleep(QUIET_WINDOW).await;
        if cpu_seconds(&servers.pids)? - before < QUIET_CORES * QUIET_WINDOW.as_secs_f64() {
            return Ok(());
        }
    }
    let limit = QUIET_TIMEOUT.as_secs();
    Err(CliError::TimedOut(format!("the cluster is still busy {limit} s after the last write")))
}

impl Run<'_> {
    async fn measure(&mut self, contender: Contender) -> Result<Cost, CliError> {
        let servers = if contender.uses_cluster() { &self.servers.pids[..] } else { &[] };
        // Only one of these two processes works at a time.
        let clients = [std::process::id(), self.python.pid()];
        let (server_before, client_before) = (cpu_seconds(servers)?, cpu_seconds(&clients)?);
        let (began, mut answers, mut bytes) = (now(), 0.0, 0);
        while began.elapsed() < MIN_DURATION {
            bytes += self.ask(contender).await?.bytes;
            answers += 1.0;
        }
        Ok(Cost {
            seconds: began.elapsed().as_secs_f64() / answers,
            server_cpu_seconds: (cpu_seconds(servers)? - server_before) / answers,
            client_cpu_seconds: (cpu_seconds(&clients)? - client_before) / answers,
            bytes: bytes as f64 / answers,
        })
    }

    /// Computes the aggregate once, and checks it.
    async fn ask(&mut self, contender: Contender) -> Result<Answer, CliError> {
        let answer = match contender {
            Contender::Query => self.api.query(orders::plan(false)).await,
            Contender::WarmQuery => {
                // A different limit defeats the result cache, and does not change the answer.
                self.limit += 1;
                let mut plan = orders::plan(true);
                plan["limit"] = self.limit.into();
                self.api.query(plan).await
            }
            Contender::CachedQuery => self.api.query(orders::plan(true)).await,
            Contender::RustScan => self.api.scan().await,
            Contender::PythonScan | Contender::Sqlite | Contender::Duckdb => {
                self.python.ask(contender).await
            }
        }?;
        let (name, found, expected) = (contender.title(), &answer.totals, &self.expected);
        if found != expected {
            let text = format!("{name} returned {found:?}; expected {expected:?}");
            return Err(CliError::Failed(text));
        }
        Ok(answer)
    }
}

fn cpu_seconds(pids: &[u32]) -> Result<f64, CliError> {
    let used = Usage::of_all(pids).map_err(|it| CliError::io("cannot read the CPU time", it))?;
    Ok(Duration::from_micros(used.user_us + used.system_us).as_secs_f64())
}

#[cfg(test)]
mod tests;
