//! `troupe-bench idle`: measures what many idle Regions cost, and how fast they come back.
//!
//! One cluster goes through every phase: it falls asleep, idles, gets a first request for some of
//! its Regions, restarts, and loses a node.
use crate::cli::IdleArgs;
use crate::groups::number;
use crate::http::HttpConnection;
use crate::process::Usage;
use crate::progress::Steps;
use crate::targets::Servers;
use crate::{matrix, routes};
use serde_json::{Value, json};
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::clock::now;
use troupe_terminal::output::{Cell, Column, column, print_list};

const LEADERS: &str = "troupe_leaders";
const ASLEEP: &str = "troupe_actors_asleep";
const POLL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(300);
/// The size of the cluster whose memory is subtracted.
const FEW_REGIONS: u32 = 8;
/// Number of Regions that get the load; all that the small cluster has for raw keys.
const USED_REGIONS: usize = 3;
/// Number of sleeping Regions that get a first read and write.
const SAMPLES: usize = 200;
/// Number of clients that measure the cost of a request, and of requests that each sends.
const CLIENTS: usize = 64;
const REQUESTS: u32 = 1000;

const COLUMNS: &[Column] = &[
    column("FIGURE", "/figure", Cell::Plain),
    column("VALUE", "/shown", Cell::Plain),
    column("UNIT", "/unit", Cell::Plain),
];

struct Run<'a> {
    args: &'a IdleArgs,
    figures: Vec<Value>,
}

/// Runs the measurements on a fresh cluster and prints them.
///
/// # Errors
/// Fails if a request fails, or the cluster does not fall asleep or recover in time.
pub async fn run(args: &IdleArgs, format: OutputFormat) -> Result<(), CliError> {
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let (small, large) = (matrix::folder(&parent)?, matrix::folder(&parent)?);
    let (mut run, mut steps) = (Run { args, figures: Vec::new() }, Steps::new(4));

    steps.say("a small cluster");
    let servers = run.start_asleep(FEW_REGIONS, small.path()).await?;
    let base = usage(&servers)?;
    run.costs(&servers, FEW_REGIONS).await?;
    kill(servers).await;
    steps.done("a small cluster");

    steps.say("idle");
    let servers = run.start_asleep(args.regions, large.path()).await?;
    run.idle(&servers, base).await?;
    run.costs(&servers, args.regions).await?;
    run.first_requests(&servers).await?;
    steps.done("idle");

    steps.say("restart");
    kill(servers).await;
    let servers = run.restart(large.path()).await?;
    steps.done("restart");

    steps.say("failover");
    if args.nodes >= 3 {
        run.fail_over(&servers).await?;
    }
    steps.done("failover");
    steps.finish();
    print_list(format, &json!({ "items": run.figures }), COLUMNS)
}

impl Run<'_> {
    fn record(&mut self, figure: &str, value: f64, unit: &str) {
        let shown = number(value);
        self.figures
            .push(json!({ "figure": figure, "value": value, "shown": shown, "unit": unit }));
    }

    fn replicas(&self, regions: u32) -> u32 {
        regions / 2 * 2 * self.args.nodes.min(3)
    }

    async fn start(&self, regions: u32, folder: &Path) -> Result<Servers, CliError> {
        Servers::troupe((self.args.nodes, regions / 2), &self.args.set, folder).await
    }

    async fn start_asleep(&self, regions: u32, folder: &Path) -> Result<Servers, CliError> {
        let servers = self.start(regions, folder).await?;
        wait_for(&servers, &servers.addresses, ASLEEP, self.replicas(regions).into()).await?;
        Ok(servers)
    }

    #[expect(clippy::cast_precision_loss, reason = "far below 2^53")]
    async fn idle(&mut self, servers: &Servers, base: Usage) -> Result<(), CliError> {
        // The logs are parked after the next flush, and the allocator returns memory later still.
        tokio::time::sleep(self.args.duration).await;
        let before = usage(servers)?;
        tokio::time::sleep(self.args.duration).await;
        let used = usage(servers)?.since(before);
        let busy = Duration::from_micros(used.user_us + used.system_us);
        self.record(
            "CPU while idle",
            100.0 * busy.div_duration_f64(self.args.duration),
            "% of a core",
        );
        let more = used.memory_bytes.saturating_sub(base.memory_bytes) as f64 / 1024.0;
        self.record(
            "memory per replica",
            more / f64::from(self.replicas(self.args.regions)),
            "KiB",
        );
        Ok(())
    }

    /// Measures the CPU time of requests to a few Regions, while any others sleep.
    #[expect(clippy::cast_precision_loss, reason = "far below 2^53")]
    async fn costs(&mut self, servers: &Servers, regions: u32) -> Result<(), CliError> {
        let routes = routes::of_troupe(servers).await?;
        let used: Vec<_> = routes.raw_starts().take(USED_REGIONS).collect();
        for (name, is_write) in [("put", true), ("get", false)] {
            let client = async |number: usize| {
                let (start, leader) = used[number % used.len()];
                let connection = HttpConnection::open(&servers.addresses[leader], None).await;
                let mut connection = connection.map_err(failed)?;
                for request in 0..REQUESTS {
                    let key = [start, &number.to_be_bytes(), &request.to_be_bytes()].concat();
                    time_request(&mut connection, &key, is_write).await?;
                }
                Ok::<_, CliError>(())
            };
            let before = usage(servers)?;
            futures::future::try_join_all((0..CLIENTS).map(client)).await?;
            let used = usage(servers)?.since(before);
            let each =
                (used.user_us + used.system_us) as f64 / CLIENTS as f64 / f64::from(REQUESTS);
            self.record(&format!("CPU per {name}, {regions} Regions"), each, "µs");
        }
        Ok(())
    }

    async fn first_requests(&mut self, servers: &Servers) -> Result<(), CliError> {
        const NAMES: [&str; 4] = ["first read", "second read", "first write", "second write"];
        let regions = routes::of_troupe(servers).await?;
        let mut connections = Vec::new();
        for address in &servers.addresses {
            connections.push(HttpConnection::open(address, None).await.map_err(failed)?);
        }
        let mut times = NAMES.map(|_| Vec::new());
        for (key, leader) in regions.raw_starts().skip(USED_REGIONS).take(SAMPLES) {
            for (times, is_write) in times.iter_mut().zip([false, false, true, true]) {
                times.push(time_request(&mut connections[leader], key, is_write).await?);
            }
        }
        for (name, mut times) in NAMES.into_iter().zip(times) {
            times.sort();
            self.record(
                &format!("{name}, median"),
                times[times.len() / 2].as_secs_f64() * 1e3,
                "ms",
            );
        }
        Ok(())
    }

    async fn restart(&mut self, folder: &Path) -> Result<Servers, CliError> {
        let (began, regions) = (now(), self.args.regions);
        let servers = self.start(regions, folder).await?;
        self.record("restart: ready", began.elapsed().as_secs_f64(), "s");
        wait_for(&servers, &servers.addresses, LEADERS, regions.into()).await?;
        self.record("restart: every Region has a leader", began.elapsed().as_secs_f64(), "s");
        wait_for(&servers, &servers.addresses, ASLEEP, self.replicas(regions).into()).await?;
        Ok(servers)
    }

    /// Kills the last node, and waits until the others have taken over its leaders.
    #[expect(clippy::cast_precision_loss, reason = "far below 2^53")]
    async fn fail_over(&mut self, servers: &Servers) -> Result<(), CliError> {
        let (survivors, victim) = servers.addresses.split_at(servers.addresses.len() - 1);
        let kept = wait_for(servers, survivors, LEADERS, 0).await?;
        let lost = wait_for(servers, victim, LEADERS, 1).await?;
        self.record("failover: leaders lost", lost as f64, "Regions");
        servers.kill(survivors.len());
        let began = now();
        for (name, count) in [("first", 1), ("median", lost.div_ceil(2)), ("last", lost)] {
            wait_for(servers, survivors, LEADERS, kept + count).await?;
            self.record(&format!("failover: {name} Region"), began.elapsed().as_secs_f64(), "s");
        }
        Ok(())
    }
}

/// Kills the servers, and waits until they have let go of their ports and directories.
async fn kill(servers: Servers) {
    let addresses = servers.addresses.clone();
    drop(servers);
    for address in addresses {
        while tokio::net::TcpStream::connect(&address).await.is_ok() {
            tokio::time::sleep(POLL).await;
        }
    }
}

fn usage(servers: &Servers) -> Result<Usage, CliError> {
    Usage::of_all(&servers.pids).map_err(|it| CliError::io("cannot read a server's usage", it))
}

/// Waits until `metric`, summed over `addresses`, is at least `least`, and returns it.
async fn wait_for(
    servers: &Servers,
    addresses: &[String],
    metric: &str,
    least: u64,
) -> Result<u64, CliError> {
    let began = now();
    loop {
        match servers.sum_metrics(addresses, &[metric]).await {
            Some(sum) if sum >= least => return Ok(sum),
            sum if began.elapsed() > TIMEOUT => {
                let (sum, limit) = (sum.unwrap_or(0), TIMEOUT.as_secs());
                let text = format!("{metric} is {sum} after {limit} s; expected {least}");
                return Err(CliError::TimedOut(text));
            }
            _ => tokio::time::sleep(POLL).await,
        }
    }
}

async fn time_request(
    connection: &mut HttpConnection,
    key: &[u8],
    is_write: bool,
) -> Result<Duration, CliError> {
    let mut path = "/v1/raw/keys/".to_owned();
    key.iter().for_each(|byte| write!(path, "{byte:02x}").expect("invariant: a string grows"));
    let (path, began) = ([path.as_bytes(), b"?kenc=hex"], now());
    let status = match is_write {
        true => connection.send(b"PUT ", &path, (1, |body| body.push(b'x'))).await,
        false => connection.get(&path).await,
    };
    match status.map_err(failed)? {
        200..300 | 404 => Ok(began.elapsed()),
        status => Err(CliError::Failed(format!("a request failed with status {status}"))),
    }
}

fn failed(source: std::io::Error) -> CliError {
    CliError::io("a request failed", source)
}
