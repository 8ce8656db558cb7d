//! Runs many seeds in child processes, one per CPU core, with a progress line and a summary.
//!
//! Each child is this test binary with `SIM_CHILD` set. It reads seeds from stdin and writes one
//! JSON line per seed. With two runs per seed, two different children run the seed and must
//! produce identical events. The second run skips the watchers, which would see the same again.
use super::run::{Report, RunOptions, Violation, try_run};
use super::summary::Summary;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

/// Real-time limit per seed, after which the simulation is considered hung. Time spent waiting
/// for a core does not count, because `make test` runs seeds at the lowest priority.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Prefix that distinguishes a child's results from test harness output.
const MARK: &str = "SIM ";

/// Parameters for a multi-seed run.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The first seed.
    pub first: u64,
    /// Number of seeds.
    pub seeds: u64,
    /// Runs per seed: 1, or 2 in different processes.
    pub runs: u64,
    /// Number of child processes.
    pub jobs: u64,
    /// Whether to stop at the first violation.
    pub stops_early: bool,
    /// Name of the test that calls [`serve`] when it is a child.
    pub test: &'static str,
}

/// A seed, and [`RunOptions::is_repeat`].
type Run = (u64, bool);
/// A seed and its result, as reported by a worker thread.
type SeedResult = (u64, Result<Value, String>);

/// Runs each seed read from stdin. This is the entry point of a child process.
pub fn serve(options_of: fn(u64) -> RunOptions) {
    for line in std::io::stdin().lines() {
        let line = line.expect("the parent writes");
        let (seed, is_repeat): Run = serde_json::from_str(&line).expect("a run");
        // Use a fresh thread so that no state leaks between worlds.
        let world =
            std::thread::spawn(move || try_run(RunOptions { is_repeat, ..options_of(seed) }));
        let result = match world.join() {
            Ok(Ok(report)) => to_json(&report),
            Ok(Err(violation)) => violation_to_json(&violation),
            Err(_) => json!({"violation": format!("seed {seed}: the world itself panicked")}),
        };
        println!("\n{MARK}{result}");
    }
}

fn violation_to_json(violation: &Violation) -> Value {
    json!({"violation": violation.to_string()})
}

fn to_json(report: &Report) -> Value {
    let (answered, failed, unknown) = report.operations;
    json!({
        "hash": format!("{:016x}", report.hash),
        "events": report.events,
        "answered": answered,
        "failed": failed,
        "unknown": unknown,
        "txn_committed": report.transactions.counts.committed,
        "txn_failed": report.transactions.counts.failed,
        "txn_unknown": report.transactions.counts.unknown,
        "txn_write_skews": report.transactions.write_skews,
        "splits": report.changes.splits,
        "merges": report.changes.merges,
        "stale_reads": report.stale_reads,
        "watched": report.watched,
        "batches": report.batches,
        "balancing": report.balancing,
        "cancelled_merges": report.changes.cancelled,
        "timestamps": report.timestamps,
        "terms": report.terms,
        "percent_asleep": report.percent_asleep,
        "virtual_ms": report.virtual_ms,
        "faults": report.faults,
    })
}

struct Worker {
    child: Child,
    lines: Receiver<String>,
}

impl Worker {
    fn start(test: &str) -> Self {
        let mut child = Command::new(std::env::current_exe().expect("this test has a binary"))
            .args(["--exact", test, "--nocapture", "--test-threads=1"])
            .env("SIM_CHILD", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("spawn test binary");
        let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (tell, lines) = channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if let Some(result) = line.strip_prefix(MARK) {
                    let _ = tell.send(result.to_owned());
                }
            }
        });
        Self { child, lines }
    }

    fn run(&mut self, run @ (seed, _): Run) -> Result<Value, String> {
        let input = self.child.stdin.as_mut().expect("stdin is piped");
        let asked = writeln!(input, "{}", json!(run));
        let told = asked.map_err(|_| RecvTimeoutError::Disconnected);
        let line = told.and_then(|()| next_line(&self.lines, TIMEOUT, || self.waited_for_cores()));
        let line = line.map_err(|error| match error {
            RecvTimeoutError::Timeout => {
                format!("VIOLATION in seed {seed}: timed out after {TIMEOUT:?} of real time")
            }
            RecvTimeoutError::Disconnected => {
                format!("VIOLATION in seed {seed}: the simulator process died")
            }
        })?;
        let result: Value = serde_json::from_str(&line).expect("a child writes JSON");
        match result["violation"].as_str() {
            Some(violation) => Err(violation.to_owned()),
            None => Ok(result),
        }
    }

    /// Returns how long the child's threads have been ready to run without a core.
    fn waited_for_cores(&self) -> Duration {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.child.id()));
        let nanos = threads.into_iter().flatten().flatten().filter_map(|thread| {
            let figures = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            figures.split(' ').nth(1)?.parse::<u64>().ok()
        });
        Duration::from_nanos(nanos.sum())
    }

    fn end(mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits for a line for `limit`, plus the time by which `excused` grows meanwhile.
fn next_line(
    lines: &Receiver<String>,
    mut limit: Duration,
    mut excused: impl FnMut() -> Duration,
) -> Result<String, RecvTimeoutError> {
    let mut before = excused();
    loop {
        let line = lines.recv_timeout(limit);
        let after = excused();
        limit = after.saturating_sub(before);
        if line != Err(RecvTimeoutError::Timeout) || limit.is_zero() {
            return line;
        }
        before = after;
    }
}

/// Does `runs` sequentially in a child, replacing the child after any failure.
fn work(test: &str, runs: &[Run], tell: &Sender<SeedResult>) {
    let mut worker = Worker::start(test);
    for run @ (seed, _) in runs {
        let result = worker.run(*run);
        let is_lost = result.is_err();
        if tell.send((*seed, result)).is_err() {
            break;
        }
        if is_lost {
            std::mem::replace(&mut worker, Worker::start(test)).end();
        }
    }
    worker.end();
}

impl Campaign {
    /// Returns the runs for `worker`. Each seed is assigned to `runs` consecutive workers.
    fn share(&self, worker: u64) -> Vec<Run> {
        let mine = |seed: u64| {
            let run = (0..self.runs).find(|run| (seed + run) % self.jobs == worker)?;
            Some((seed, run > 0))
        };
        (self.first..self.first + self.seeds).filter_map(mine).collect()
    }

    /// Runs all seeds, printing progress and violations as they occur. Returns the summary.
    #[must_use]
    pub fn run(&self) -> Summary {
        assert!(self.jobs >= self.runs, "each run of a seed needs its own process");
        let began = now();
        let mut summary = Summary::default();
        let mut progress = Progress::new(self.seeds * self.runs, began);
        let mut hashes: BTreeMap<u64, Value> = BTreeMap::new();
        let (tell, told) = channel::<SeedResult>();
        std::thread::scope(|scope| {
            for worker in 0..self.jobs {
                let (tell, runs) = (tell.clone(), self.share(worker));
                scope.spawn(move || work(self.test, &runs, &tell));
            }
            drop(tell);
            // Move the receiver into this scope: dropping it stops the workers.
            let told = told;
            for (seed, result) in &told {
                let violation = match result {
                    Ok(result) => summary.add(result, &mut hashes, seed),
                    Err(violation) => Some(violation),
                };
                if let Some(violation) = violation {
                    eprintln!("\n{violation}\n");
                    summary.violations.push((seed, violation));
                }
                progress.step(summary.violations.len());
                if self.stops_early && !summary.violations.is_empty() {
                    break;
                }
            }
        });
        summary.wall = now() - began;
        summary
    }
}

#[expect(clippy::disallowed_methods, reason = "campaign duration is measured in real time")]
fn now() -> Instant {
    Instant::now()
}

/// A campaign's progress line.
struct Progress {
    all: u64,
    done: u64,
    began: Instant,
    last: Instant,
    is_terminal: bool,
}

impl Progress {
    fn new(all: u64, began: Instant) -> Self {
        Self { all, done: 0, began, last: began, is_terminal: std::io::stderr().is_terminal() }
    }

    fn step(&mut self, violations: usize) {
        self.done += 1;
        let every = if self.is_terminal { 1 } else { 15 };
        let at = now();
        if at - self.last < Duration::from_secs(every) && self.done < self.all {
            return;
        }
        self.last = at;
        let seconds = (at - self.began).as_secs_f64();
        let rate = self.done as f64 / seconds.max(0.001);
        let left = (self.all - self.done) as f64 / rate;
        let (start, end) = if self.is_terminal { ("\r", "   ") } else { ("", "\n") };
        eprint!(
            "{start}sim: {} of {} runs, {rate:.1} per second, {left:.0} s to go, {violations} \
             violations{end}",
            self.done, self.all
        );
        if self.is_terminal && self.done == self.all {
            eprintln!();
        }
    }
}

#[cfg(test)]
mod tests;
