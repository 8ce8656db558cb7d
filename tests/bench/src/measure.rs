//! One measurement: runs a load and samples the servers' resource usage over the window.
use super::books::Books;
use super::load::{Data, Load, LoadSetup};
use super::options::CellPlan;
use super::process::{Usage, stolen_ticks};
use super::recorder::Recorder;
use super::result::{Cell, PerOperation, ratio};
use super::targets::{Sample, Servers};
use std::sync::Arc;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::clock::now;

/// How often to check whether the last open-loop requests have completed.
const POLL: Duration = Duration::from_millis(10);
/// Lower bound on the timeout for the last open-loop requests.
const MIN_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// What was observed during the measurement window.
struct Seen {
    seconds: f64,
    servers: Option<(Sample, Sample)>,
    client: Usage,
    unanswered: u64,
    stolen: f64,
}

/// Runs one measurement and records its writes in `books`.
///
/// # Errors
/// Fails if the servers are unreachable or have exited.
pub async fn measure(
    servers: &Servers,
    setup: &LoadSetup,
    ((warm_up, duration), plan): ((Duration, Duration), CellPlan),
    (data, books): (&Arc<Data>, &mut Books),
) -> Result<Cell, CliError> {
    let load = Load::start(setup, plan, data).await?;
    tokio::time::sleep(warm_up).await;
    let seen = window(servers, &load, (duration, data)).await?;
    let (recorder, written) = load.stop().await?;
    books.merge(written);
    Ok(cell(plan, &recorder, &seen))
}

async fn window(
    servers: &Servers,
    load: &Load,
    (duration, data): (Duration, &Data),
) -> Result<Seen, CliError> {
    let own = || {
        Usage::of(std::process::id()).map_err(|source| CliError::io("cannot read /proc", source))
    };
    let (before, own_before) = (servers.sample().await?, own()?);
    let (started, ticks_before) = (now(), stolen_ticks());
    load.window.open(data.now());
    tokio::time::sleep(duration).await;
    // Sampled first, because clients then disconnect, and PostgreSQL's processes exit with them.
    let after = servers.sample().await?;
    load.window.close(data.now());
    let (seconds, ticks) = (started.elapsed().as_secs_f64(), stolen_ticks());
    let stolen =
        ratio(ticks.0.saturating_sub(ticks_before.0), ticks.1.saturating_sub(ticks_before.1));
    let client = own()?.since(own_before);
    let unanswered = unanswered(load, duration).await;
    Ok(Seen { seconds, servers: before.zip(after), client, unanswered, stolen })
}

/// Gives an open loop as long to drain as the measurement took. Returns how many requests remain.
async fn unanswered(load: &Load, measured: Duration) -> u64 {
    let timeout = measured.max(MIN_DRAIN_TIMEOUT);
    let Some(arrivals) = &load.arrivals else { return 0 };
    let started = now();
    while arrivals.open() > 0 && started.elapsed() < timeout {
        tokio::time::sleep(POLL).await;
    }
    arrivals.open()
}

#[expect(clippy::cast_precision_loss, reason = "statistics need not be exact")]
fn cell(plan: CellPlan, recorder: &Recorder, seen: &Seen) -> Cell {
    let good = recorder.operations - recorder.errors;
    let operations = recorder.operations;
    Cell {
        workload: plan.workload,
        clients: plan.clients,
        rate: plan.rate,
        seconds: rounded(seen.seconds, 3),
        operations,
        errors: recorder.errors,
        first_error: recorder.first_error.clone(),
        unanswered: seen.unanswered,
        ops_per_second: rounded(good as f64 / seen.seconds, 1),
        latency_us: recorder.latency(),
        servers: seen.servers.map(|(before, after)| per_operation(before, after, operations)),
        client_cpu_us: rounded(ratio(seen.client.user_us + seen.client.system_us, operations), 2),
        steal_percent: rounded(100.0 * seen.stolen, 1),
        leading_nodes: None,
    }
}

fn per_operation(before: Sample, after: Sample, operations: u64) -> PerOperation {
    let used = after.usage.since(before.usage);
    let grown = |before: Option<u64>, after: Option<u64>, digits| {
        let grown = before.zip(after).map(|(before, after)| after.saturating_sub(before));
        grown.map(|grown| rounded(ratio(grown, operations), digits))
    };
    PerOperation {
        cpu_us: rounded(ratio(used.user_us + used.system_us, operations), 2),
        system_us: rounded(ratio(used.system_us, operations), 2),
        syncs: grown(before.syncs, after.syncs, 4),
        written_bytes: grown(before.written_bytes, after.written_bytes, 1),
        context_switches: rounded(ratio(used.context_switches, operations), 3),
        memory_bytes: used.memory_bytes,
    }
}

fn rounded(metric: f64, digits: i32) -> f64 {
    let scale = 10_f64.powi(digits);
    (metric * scale).round() / scale
}
