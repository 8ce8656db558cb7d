//! A simulated node's environment: seeded randomness, timers that follow the node's clock, and
//! blocking work run as jobs in virtual time.
use super::clock::SimClock;
use super::disk::Disk;
use super::gate::Gate;
use super::holds::Holds;
use super::panics::FirstCrash;
use std::collections::VecDeque;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use troupe_actors::runtime::env::{
    CellOptions, Env, EnvParts, Faults, Job, Rng, Rngs, Spawner, Worker,
};
use troupe_actors::runtime::observe::Observer;
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_actors::runtime::registry::Registry;
use troupe_actors::runtime::trace::TraceRing;

/// Spans kept by a simulated node.
const TRACE_SPANS: usize = 4096;
/// Exclusive upper bound on the duration of a normal job.
const JOB_MS: u64 = 4;
/// Range of durations for a slow job.
const SLOW_JOB_MS: (u64, u64) = (20, 120);

/// The components of one incarnation's environment.
pub struct LifeParts {
    /// Determines all random choices.
    pub seed: u64,
    pub clock: Arc<SimClock>,
    /// Panics to inject.
    pub faults: Arc<dyn Faults>,
    /// Supplies the current disk latency.
    pub disk: Arc<Disk>,
    /// One in this many jobs is slow; 0 disables slow jobs.
    pub slow_job: u64,
    /// Threads that a test has blocked.
    pub holds: Arc<Holds>,
    pub gate: Arc<Gate>,
    pub cells: CellOptions,
    /// Only decides how many shards the shared actors have.
    pub actor_threads: usize,
}

/// Builds the environment for one incarnation of a node.
#[must_use]
pub fn sim_env(parts: LifeParts) -> Env {
    let LifeParts { seed, clock, faults, disk, slow_job, holds, gate, cells, actor_threads } =
        parts;
    let power = gate.power().clone();
    let rngs: Arc<dyn Rngs> = Arc::new(SeededRngs::new(seed));
    let delays = Mutex::new(rngs.rng("disk"));
    let pace = Arc::new(Pace { delays, slow_job, disk });
    let spawner = Arc::new(SimSpawner { gate, clock: clock.clone(), pace, holds, actor_threads });
    let traces = Arc::new(TraceRing::new(TRACE_SPANS, rngs.rng("traces").next_u64()));
    let registry = Arc::new(Registry::new());
    let observer = Arc::new(Observer::new(Arc::default(), Some(Arc::new(FirstCrash))));
    Env::from(EnvParts { clock, rngs, spawner, registry, traces, observer, faults, cells, power })
        .with_cluster_clock()
}

/// How long jobs take.
struct Pace {
    delays: Mutex<Box<dyn Rng>>,
    slow_job: u64,
    disk: Arc<Disk>,
}

impl Pace {
    fn job_time(&self) -> Duration {
        let mut delays = self.delays.lock().unwrap();
        let is_slow = self.slow_job > 0 && delays.between(0, self.slow_job) == 0;
        let (low, high) = if is_slow { SLOW_JOB_MS } else { (0, JOB_MS) };
        let extra = delays.between(0, self.disk.slow_ms.load(Ordering::Relaxed) + 1);
        Duration::from_millis(delays.between(low, high) + extra)
    }

    /// Returns `time`, give or take a fifth.
    fn about(&self, time: Duration) -> Duration {
        time * u32::try_from(self.delays.lock().unwrap().between(80, 121)).unwrap() / 100
    }
}

/// Spawns everything on the simulator's single thread.
struct SimSpawner {
    gate: Arc<Gate>,
    clock: Arc<SimClock>,
    pace: Arc<Pace>,
    holds: Arc<Holds>,
    actor_threads: usize,
}

impl Spawner for SimSpawner {
    fn worker(&self, name: &str, threads: usize) -> Arc<dyn Worker> {
        let (gate, pace, holds) = (self.gate.clone(), self.pace.clone(), self.holds.clone());
        let (name, threads) = (name.to_owned(), Arc::new(Semaphore::new(threads)));
        Arc::new(SimWorker { name, gate, pace, holds, threads, queue: Arc::default() })
    }

    fn actor_threads(&self) -> usize {
        self.actor_threads
    }

    fn spawn_local(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        actix_rt::spawn(self.gate.gated(future));
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(self.clock.true_time(duration)))
    }
}

/// A simulated disk thread. Jobs run in order, each after a virtual delay. A job is skipped if
/// power is lost before it is due; faults during a job are injected by the disk.
struct SimWorker {
    name: String,
    holds: Arc<Holds>,
    gate: Arc<Gate>,
    pace: Arc<Pace>,
    /// Only slow jobs occupy a thread. Normal ones overlap.
    threads: Arc<Semaphore>,
    queue: Arc<Mutex<Queue>>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    last_due: Option<Instant>,
}

impl Worker for SimWorker {
    fn run(&self, job: Job) {
        let wanted = Instant::now() + self.pace.job_time();
        let mut queue = self.queue.lock().unwrap();
        let due = queue.last_due.map_or(wanted, |last| last.max(wanted));
        queue.last_due = Some(due);
        queue.jobs.push_back(job);
        drop(queue);
        let (queue, power) = (self.queue.clone(), self.gate.power().clone());
        let (name, holds) = (self.name.clone(), self.holds.clone());
        let (pace, threads) = (self.pace.clone(), self.threads.clone());
        actix_rt::spawn(self.gate.gated(async move {
            tokio::time::sleep_until(due).await;
            if holds.slowness(&name).is_some() {
                let _thread = threads.acquire().await;
                if let Some(time) = holds.slowness(&name) {
                    tokio::time::sleep(pace.about(time)).await;
                }
            }
            holds.pass(&name).await;
            let job = queue.lock().unwrap().jobs.pop_front();
            if power.is_on() {
                // As on a real worker thread, a panic in one job does not affect the next.
                let _ = job.map(|job| catch_unwind(AssertUnwindSafe(job)));
            }
        }));
    }
}
