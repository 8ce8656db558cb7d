//! A worker for jobs that may wait for the disk. It runs as many at once as keep its cores busy.
//!
//! With one thread for each core, a disk would get only that many reads at a time. With many threads,
//! jobs that need only the CPU would crowd out the actors. So the worker measures how much of their
//! time its jobs sleep: if that is three quarters, it runs four for each core.
use super::threads::{Threads, run};
use super::{SystemClock, thread_cpu_time};
use crate::env::{Clock, Job, Priority, Worker};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The most jobs at once: this many for each core, within these bounds.
const PER_CORE: usize = 4;
const BOUNDS: (usize, usize) = (16, 128);
/// Each job replaces this part of the averages.
const MEMORY: u32 = 32;

/// How the recent jobs have spent their time.
#[derive(Clone, Copy, Debug, Default)]
struct Times {
    working: Duration,
    sleeping: Duration,
}

impl Times {
    /// Runs `job`, and measures it.
    fn of(job: Job) -> Self {
        let (began, cpu_time, before) = (SystemClock.now(), thread_cpu_time(), thread_switches());
        run(job);
        let (working, after) = (thread_cpu_time().saturating_sub(cpu_time), thread_switches());
        let [sleeps, preemptions] = [0, 1].map(|kind| after[kind].wrapping_sub(before[kind]));
        // Time spent waiting for a core must not count, because more threads would make that worse.
        let rest = SystemClock.now().since(began).saturating_sub(working);
        Self { working, sleeping: rest / (sleeps + preemptions).max(1) * sleeps }
    }

    fn add(&mut self, job: Self) {
        self.working = self.working - self.working / MEMORY + job.working;
        self.sleeping = self.sleeping - self.sleeping / MEMORY + job.sleeping;
    }

    /// Returns how many such jobs it takes to keep `cores` busy.
    fn width(self, cores: usize) -> usize {
        let more = cores as u128 * self.sleeping.as_nanos() / self.working.as_nanos().max(1);
        cores.saturating_add(usize::try_from(more).unwrap_or(usize::MAX)).min(max_width(cores))
    }
}

fn max_width(cores: usize) -> usize {
    (cores * PER_CORE).clamp(BOUNDS.0, BOUNDS.1).max(cores)
}

/// Returns how often the calling thread has given up its core, and how often it has lost it.
#[allow(unsafe_code, reason = "rustix has no wrapper for getrusage")]
fn thread_switches() -> [u32; 2] {
    // SAFETY: all zeros are a valid `rusage`, and the call only writes to it.
    unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
        [usage.ru_nvcsw as u32, usage.ru_nivcsw as u32]
    }
}

#[derive(Default)]
struct State {
    queue: VecDeque<Job>,
    /// The usual and the extra threads that are taking jobs from the queue.
    active: [usize; 2],
    times: Times,
}

struct Shared {
    name: String,
    priority: Priority,
    cores: usize,
    usual: Arc<Threads>,
    /// Started when they are first needed.
    extra: OnceLock<Arc<Threads>>,
    state: Mutex<State>,
}

pub(super) struct Elastic(Arc<Shared>);

impl Elastic {
    pub(super) fn start(name: &str, cores: usize, priority: Priority) -> Arc<Self> {
        let (usual, extra, state) =
            (Threads::start(name, cores, priority), OnceLock::new(), Mutex::default());
        let (name, cores) = (name.to_owned(), cores.max(1));
        Arc::new(Self(Arc::new(Shared { name, priority, cores, usual, extra, state })))
    }
}

impl Worker for Elastic {
    fn run(&self, job: Job) {
        let mut state = self.0.state.lock();
        state.queue.push_back(job);
        let added = self.0.add_thread(&mut state);
        drop(state);
        added.inspect(|is_extra| self.0.wake(*is_extra));
    }

    fn width(&self) -> usize {
        self.0.state.lock().times.width(self.0.cores)
    }
}

impl Shared {
    /// Counts one more thread as active, if there is work and room for it. Returns whether it is an extra one.
    fn add_thread(&self, state: &mut State) -> Option<bool> {
        let [usual, extra] = state.active;
        let is_extra = usual >= self.cores;
        let has_room = !is_extra || usual + extra < state.times.width(self.cores);
        (has_room && !state.queue.is_empty()).then(|| {
            state.active[usize::from(is_extra)] += 1;
            is_extra
        })
    }

    fn wake(self: &Arc<Self>, is_extra: bool) {
        let start = || {
            let count = max_width(self.cores) - self.cores;
            Threads::start(&format!("{}+", self.name), count, self.priority)
        };
        let threads = if is_extra { self.extra.get_or_init(start) } else { &self.usual };
        let shared = self.clone();
        threads.run(Box::new(move || shared.work(is_extra)));
    }

    /// Runs jobs until there is none, or an extra thread is no longer needed.
    fn work(self: &Arc<Self>, is_extra: bool) {
        let mut last = None;
        loop {
            let mut state = self.state.lock();
            last.inspect(|times| state.times.add(*times));
            let is_needed =
                !is_extra || self.cores + state.active[1] <= state.times.width(self.cores);
            let Some(job) = is_needed.then(|| state.queue.pop_front()).flatten() else {
                state.active[usize::from(is_extra)] -= 1;
                return;
            };
            // After a job, the width may have grown. Each extra thread then brings the next.
            let added = (last.is_some() || is_extra).then(|| self.add_thread(&mut state)).flatten();
            // Measuring takes system calls, and the width matters only if no usual thread is free.
            let is_measured = is_extra || state.active[0] == self.cores;
            drop(state);
            added.inspect(|is_extra| self.wake(*is_extra));
            last = if is_measured {
                Some(Times::of(job))
            } else {
                run(job);
                None
            };
        }
    }
}

#[cfg(test)]
mod tests;
