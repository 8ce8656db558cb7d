//! The production environment: system clocks, seeded generators and OS threads.
use crate::env::{
    CellOptions, Clock, Env, EnvParts, NoFaults, Power, Priority, Rng, Rngs, Spawner, Task, Worker,
};
use crate::registry::Registry;
use crate::trace::TraceRing;
use actix_rt::{Arbiter, ArbiterHandle};
use elastic::Elastic;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::join_all;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng};
use rustix::time::{ClockId, clock_gettime};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use threads::Threads;
use troupe_types::{Moment, UnixMillis};

mod elastic;
mod threads;

pub use threads::keep_blocking_thread;

/// The operating system's clocks.
///
/// Unlike [`std::time::Instant`], the monotonic clock includes time spent suspended. The other nodes
/// keep running, so a leader that resumes must see that its leases and timestamp window have
/// expired. No clock can account for a virtual machine being paused without the guest's knowledge.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

/// Added to the monotonic clock so that subtracting a few seconds never goes below zero.
const OFFSET: Duration = Duration::from_secs(3600);

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        let since_boot = clock_gettime(ClockId::Boottime);
        let since_boot = Duration::try_from(since_boot).unwrap_or_default();
        Moment(0).after(OFFSET).after(since_boot)
    }

    fn unix(&self) -> UnixMillis {
        UnixMillis(self.unix_micros() / 1000)
    }

    #[expect(clippy::disallowed_methods, reason = "all other code reads the time through this")]
    fn unix_micros(&self) -> u64 {
        crate::trace::micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
    }
}

/// ChaCha8 generators with one seed per process and one stream per purpose.
pub struct SeededRngs {
    seed: u64,
}

impl SeededRngs {
    /// Creates generators whose output is determined by `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { seed }
    }

    /// Creates generators seeded by the operating system.
    #[must_use]
    pub fn from_system() -> Self {
        use std::hash::{BuildHasher, Hasher};
        Self::new(std::collections::hash_map::RandomState::new().build_hasher().finish())
    }
}

struct ChaCha(ChaCha8Rng);

impl Rng for ChaCha {
    fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }
}

impl Rngs for SeededRngs {
    fn rng(&self, purpose: &str) -> Box<dyn Rng> {
        let stream = u64::from(crc32c::crc32c(purpose.as_bytes()));
        Box::new(ChaCha(ChaCha8Rng::seed_from_u64(self.seed ^ (stream << 32) ^ stream)))
    }
}

/// A [`Spawner`] backed by OS threads and the arbiter's tokio runtime.
#[derive(Debug, Default)]
pub struct ThreadSpawner {
    /// The actor threads besides the one that starts the node.
    others: Vec<ArbiterHandle>,
    /// `None` for those of the machine.
    cores: Option<usize>,
}

impl ThreadSpawner {
    /// Creates a spawner with `threads` actor threads, including the caller's. The others end with it.
    #[must_use]
    pub fn new(threads: usize) -> Self {
        let owned = Arbiters((1..threads).map(|_| Arbiter::new()).collect());
        let others: Vec<_> = owned.0.iter().map(Arbiter::handle).collect();
        if !others.is_empty() {
            actix_rt::spawn(async move {
                let _owned = owned;
                std::future::pending::<()>().await;
            });
        }
        Self { others, cores: None }
    }

    /// Makes [`Spawner::cores`] return `cores`.
    #[must_use]
    pub fn with_cores(mut self, cores: usize) -> Self {
        self.cores = Some(cores);
        self
    }
}

/// Ends its threads when it is dropped. Their actors would otherwise write while the process exits.
struct Arbiters(Vec<Arbiter>);

impl Drop for Arbiters {
    fn drop(&mut self) {
        for arbiter in &self.0 {
            arbiter.stop();
        }
        for arbiter in self.0.drain(..) {
            let _ = arbiter.join();
        }
    }
}

impl Drop for ThreadSpawner {
    fn drop(&mut self) {
        for arbiter in &self.others {
            arbiter.stop();
        }
    }
}

impl Spawner for ThreadSpawner {
    fn worker(&self, name: &str, threads: usize) -> Arc<dyn Worker> {
        Threads::start(name, threads, Priority::Normal)
    }

    fn worker_at(&self, priority: Priority, name: &str, threads: usize) -> Arc<dyn Worker> {
        Threads::start(name, threads, priority)
    }

    fn disk_worker(&self, priority: Priority, name: &str, cores: usize) -> Arc<dyn Worker> {
        Elastic::start(name, cores, priority)
    }

    fn cores(&self) -> usize {
        self.cores.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from))
    }

    fn spawn_local(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        actix_rt::spawn(future);
    }

    fn actor_threads(&self) -> usize {
        self.others.len() + 1
    }

    fn spawn_at(&self, thread: usize, task: Task) {
        match self.others.get(thread) {
            Some(arbiter) => drop(arbiter.spawn_fn(move || drop(actix_rt::spawn(task())))),
            None => self.spawn_local(task()),
        }
    }

    fn cpu_time(&self) -> Duration {
        thread_cpu_time()
    }

    fn ping_threads(&self) -> Pin<Box<dyn Future<Output = ()>>> {
        let ping = |arbiter: &ArbiterHandle| {
            let (sender, dropped) = oneshot::channel::<()>();
            arbiter.spawn_fn(move || drop(sender));
            dropped
        };
        Box::pin(join_all(self.others.iter().map(ping)).map(drop))
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(duration))
    }
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Creates the production environment.
#[must_use]
pub fn real_env(cells: CellOptions, trace_spans: usize) -> Env {
    let rngs = SeededRngs::from_system();
    let traces = TraceRing::new(trace_spans, rngs.rng("traces").next_u64());
    Env::from(EnvParts {
        clock: Arc::new(SystemClock),
        rngs: Arc::new(rngs),
        spawner: Arc::new(ThreadSpawner::default()),
        registry: Arc::new(Registry::new()),
        traces: Arc::new(traces),
        observer: Arc::default(),
        faults: Arc::new(NoFaults),
        cells,
        power: Power::default(),
    })
}

#[cfg(test)]
mod tests;
