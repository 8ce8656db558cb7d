//! Times the jobs of a Store's threads, including those that have not ended.
use super::core::INTERVAL;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use troupe_runtime::env::{Env, Job, Worker};
use troupe_types::Moment;

/// Writing at this many bytes a second is no delay.
const MIN_RATE: u64 = 20 << 20;
/// Nor is this multiple of a job's CPU time: it may share its core.
const CPU_ALLOWANCE: u32 = 4;
/// A delay of this length counts in full, however many quick jobs surround it.
const STALL: Duration = Duration::from_millis(200);

/// The meters of one Store.
#[derive(Debug, Default)]
pub struct Meters {
    pub log: Arc<Meter>,
    pub engine: Arc<Meter>,
    pub reads: Arc<Meter>,
    /// The reads that the judge makes itself.
    pub test_reads: Arc<Meter>,
    /// The engine's latest [debt](troupe_storage::engine::KvEngine::debt_percent).
    pub debt_percent: AtomicU64,
}

#[derive(Debug, Default)]
struct Jobs {
    /// When each open job was queued, and how long it may take.
    open: VecDeque<(Moment, Duration)>,
    last_end: Moment,
    /// When the jobs that are running began. In a pool, others overtake a slow one.
    running: Vec<Moment>,
    /// The delays of the jobs that have ended since the last sample.
    count: u32,
    sum: Duration,
    longest: Duration,
}

impl Jobs {
    /// Time behind other jobs does not count, because a long queue shows load rather than sickness.
    fn delay_of_oldest(&self, now: Moment) -> Option<Duration> {
        let (queued, allowed) = self.open.front()?;
        Some(now.since(self.last_end.max(*queued)).saturating_sub(*allowed))
    }
}

/// The delays of one queue of jobs. Shared between the threads that run them and the Store's judge.
#[derive(Debug, Default)]
pub struct Meter(Mutex<Jobs>);

impl Meter {
    /// Records that a job was queued that writes `bytes`.
    pub fn begin(&self, bytes: u64, now: Moment) {
        let allowed = Duration::from_micros(bytes.saturating_mul(1_000_000) / MIN_RATE);
        self.0.lock().open.push_back((now, allowed));
    }

    /// Records the end of the oldest job.
    pub fn end(&self, now: Moment) {
        self.end_run(None, now);
    }

    /// Records that a thread has taken a job from the queue.
    pub(super) fn begin_run(&self, now: Moment) {
        self.0.lock().running.push(now);
    }

    /// Records the end of a job. If it has run, `run` says when it began and how much CPU time it took.
    pub(super) fn end_run(&self, run: Option<(Moment, Duration)>, now: Moment) {
        let mut jobs = self.0.lock();
        let Some(mut delay) = jobs.delay_of_oldest(now) else { return };
        if let Some((began, cpu_time)) = run {
            if let Some(index) = jobs.running.iter().position(|it| *it == began) {
                jobs.running.swap_remove(index);
            }
            delay = delay.max(now.since(began)).saturating_sub(cpu_time * CPU_ALLOWANCE);
        }
        jobs.open.pop_front();
        (jobs.last_end, jobs.count) = (now, jobs.count.saturating_add(1));
        (jobs.sum, jobs.longest) = (jobs.sum + delay, jobs.longest.max(delay));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.0.lock().open.is_empty()
    }

    /// Returns the delay of the jobs since the last call, or `None` if there was nothing to do.
    pub fn take_delay(&self, now: Moment) -> Option<Duration> {
        let mut jobs = self.0.lock();
        let longest_run = jobs.running.iter().map(|began| now.since(*began)).max();
        let stuck = jobs.delay_of_oldest(now).max(longest_run).filter(|it| *it >= INTERVAL);
        let stall = Some(jobs.longest).filter(|it| *it >= STALL);
        let mean = jobs.sum.checked_div(jobs.count);
        (jobs.count, jobs.sum, jobs.longest) = Default::default();
        stuck.max(stall).max(mean)
    }

    /// Returns 100 if the jobs since the last call were delayed by more than 100 ms, and 0 otherwise.
    #[deprecated = "use `take_delay`, or the Store's verdict in `Observer::health`"]
    pub fn sample(&self, now: Moment) -> u8 {
        100 * u8::from(self.take_delay(now) > Some(Duration::from_millis(100)))
    }

    /// Returns a worker that runs its jobs on `worker`, and times them.
    pub fn attach(self: &Arc<Self>, env: &Env, worker: Arc<dyn Worker>) -> Arc<dyn Worker> {
        Arc::new(Metered { meter: self.clone(), env: env.clone(), worker })
    }
}

struct Metered {
    meter: Arc<Meter>,
    env: Env,
    worker: Arc<dyn Worker>,
}

/// Ends a job even if it panics or is dropped, which would otherwise look like a hung disk.
struct OpenJob {
    meter: Arc<Meter>,
    env: Env,
    /// When it began to run, and the CPU time that its thread had used by then.
    run: Option<(Moment, Duration)>,
}

impl Drop for OpenJob {
    fn drop(&mut self) {
        let used_since = |before| self.env.spawner.cpu_time().saturating_sub(before);
        let run = self.run.map(|(began, before)| (began, used_since(before)));
        self.meter.end_run(run, self.env.now());
    }
}

impl OpenJob {
    fn run(mut self, job: Job) {
        let now = self.env.now();
        self.meter.begin_run(now);
        self.run = Some((now, self.env.spawner.cpu_time()));
        job();
    }
}

impl Worker for Metered {
    fn run(&self, job: Job) {
        self.meter.begin(0, self.env.now());
        let open = OpenJob { meter: self.meter.clone(), env: self.env.clone(), run: None };
        self.worker.run(Box::new(move || open.run(job)));
    }

    fn width(&self) -> usize {
        self.worker.width()
    }
}
