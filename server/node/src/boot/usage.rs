//! Measures what this process uses: how busy its threads are, so that Regions split and leaders part only when
//! it helps, and its CPU time and memory, for the node's history.
use super::sizing;
use crate::node::ROOT;
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use troupe_actors::node::SharedDirectory;
use troupe_actors::replica::split_check::{Gauge, PressureGauge, Usage};
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::observe::history::{self, Capacity};
use troupe_actors::runtime::supervision::ChildHandle;
use troupe_config::Config;
use troupe_terminal::resources::cores::Cores;
use troupe_terminal::resources::{self, Resources};
use troupe_types::pd::schedule::sharing::CpuPressure;
use troupe_types::raw_value::value_hash;

/// The unit of CPU time in `/proc`, which Linux fixes.
const CLOCK_TICK: Duration = Duration::from_millis(10);
/// The number of `SCHED_IDLE`.
const IDLE_POLICY: i64 = 5;

/// Returns a gauge for one Store, or `None` if the system does not report on threads.
pub(super) fn gauge(env: &Env, config: &Config, directory: &SharedDirectory) -> Option<Gauge> {
    let tasks = Path::new("/proc/self/task");
    let (clock, directory) = (env.clock.clone(), directory.clone());
    // Not `node.cores`, which may be more than the process can ever use.
    let cores = Resources::of_this_process().cores;
    let actor_threads = sizing::threads(config).actors;
    let last = Mutex::new((clock.now(), Some(read(tasks)).filter(|it| !it.is_empty())?));
    Some(Arc::new(move || {
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        let (then, before) = std::mem::replace(&mut *last, (clock.now(), read(tasks)));
        let (thread_percent, total) = percents(&before, &last.1, last.0.since(then));
        let node_percent = (total as f64 / cores) as u64;
        Usage { thread_percent, node_percent, actor_threads, stores: directory.load().stores.len() }
    }))
}

/// Returns a gauge for one Store's reports to PD, or `None` if the system does not report on cores.
pub(super) fn pressure_gauge(
    env: &Env,
    config: &Config,
    directory: &SharedDirectory,
) -> Option<PressureGauge> {
    let (own, cores) = (gauge(env, config, directory)?, Cores::read(Path::new("/"))?);
    let memory_bytes = Resources::of_this_process().memory.map_or(0, |it| it.total);
    let (clock, machine) = (env.clock.clone(), value_hash(cores.name.as_bytes()));
    let last = Mutex::new((clock.now(), cores.times()));
    Some(Arc::new(move || {
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        let (then, before) = std::mem::replace(&mut *last, (clock.now(), cores.times()));
        let (usage, percent) = (own(), |value: u64| value.min(100) as u8);
        CpuPressure {
            own_percent: percent(usage.thread_percent.max(usage.node_percent)),
            machine_percent: percent(cores.percent(before, last.1, last.0.since(then))),
            machine,
            memory_bytes,
        }
    }))
}

/// Starts the actor that keeps the node's history.
pub(super) fn start_history(env: &Env) -> ChildHandle {
    let Resources { cores, memory } = Resources::of_this_process();
    let capacity =
        Capacity { millicores: (cores * 1000.0) as u64, memory_bytes: memory.map(|it| it.total) };
    history::start(env, ROOT, capacity, cpu_and_memory)
}

fn cpu_and_memory() -> (Duration, u64) {
    let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    (cpu, resources::field(&status, "VmRSS:").unwrap_or(0) << 10)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Thread {
    cpu_ticks: u64,
    /// Does work that no request waits for, or that more Regions would not divide.
    is_background: bool,
}

/// By thread id.
type Threads = BTreeMap<u64, Thread>;

fn read(tasks: &Path) -> Threads {
    let entries = std::fs::read_dir(tasks).into_iter().flatten().flatten();
    // A thread may have ended since it was listed.
    entries.filter_map(|it| parse(&std::fs::read_to_string(it.path().join("stat")).ok()?)).collect()
}

/// Parses a thread's `stat` file; see proc(5).
fn parse(stat: &str) -> Option<(u64, Thread)> {
    let (id, rest) = stat.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<i64>().ok();
    let (user, system, nice, policy) = (field(14)?, field(15)?, field(19)?, field(41)?);
    let is_low = nice > rustix::process::getpriority_process(None).unwrap_or(0).into();
    let thread = Thread {
        cpu_ticks: u64::try_from(user + system).ok()?,
        is_background: is_low || policy == IDLE_POLICY || name.starts_with("rocksdb"),
    };
    Some((id.parse().ok()?, thread))
}

/// Returns the percent of one core that the busiest foreground thread used, and that all threads used.
fn percents(before: &Threads, after: &Threads, elapsed: Duration) -> (u64, u64) {
    let (mut busiest, mut total) = (0, 0);
    for (id, thread) in after {
        let ticks = thread.cpu_ticks.saturating_sub(before.get(id).map_or(0, |it| it.cpu_ticks));
        total += ticks;
        if !thread.is_background {
            busiest = busiest.max(ticks);
        }
    }
    let elapsed_ticks = (elapsed.div_duration_f64(CLOCK_TICK) as u64).max(1);
    (busiest * 100 / elapsed_ticks, total * 100 / elapsed_ticks)
}

#[cfg(test)]
mod tests;
