//! An actor's environment: clock, randomness, workers for blocking work, the registry, the trace
//! ring and (in tests) fault injection. The simulator supplies its own version of each.
use crate::cluster_clock::ClusterClock;
use crate::registry::{ActorEntry, Registry};
use crate::trace::TraceRing;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::sync::Notify;
use troupe_types::pd::clock::TimestampShift;
use troupe_types::{Moment, RegionId, UnixMillis};

/// A source of monotonic and wall-clock time.
pub trait Clock: Send + Sync + 'static {
    /// Returns the monotonic time, which never goes backwards.
    fn now(&self) -> Moment;
    /// Returns the time for expiry and display. On a node, this is the [cluster's time](ClusterClock).
    fn unix(&self) -> UnixMillis;
    /// Returns the machine's wall-clock time in microseconds, for traces.
    fn unix_micros(&self) -> u64 {
        self.unix().get().saturating_mul(1000)
    }
    /// Returns a time that has certainly passed, if one is known. Data may be deleted by this time only.
    fn certain_unix(&self) -> Option<UnixMillis> {
        Some(self.unix())
    }
    /// Returns how far timestamps are ahead of [`Clock::unix`].
    fn shift(&self) -> TimestampShift {
        TimestampShift::default()
    }
    /// Returns this clock, if it is compared with those of other nodes.
    fn cluster(&self) -> Option<&ClusterClock> {
        None
    }
}

/// A random number generator, created by [`Rngs`].
pub trait Rng: Send + 'static {
    /// Returns 64 random bits.
    fn next_u64(&mut self) -> u64;

    /// Returns a number in `[low, high)`. Panics if the range is empty.
    fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low < high, "cannot sample an empty range");
        low + self.next_u64() % (high - low)
    }
}

/// A factory for random number generators.
pub trait Rngs: Send + Sync + 'static {
    /// Creates a generator. In the simulator, its output depends only on the seed and `purpose`.
    fn rng(&self, purpose: &str) -> Box<dyn Rng>;
}

/// A piece of blocking work.
pub type Job = Box<dyn FnOnce() + Send>;

/// Wraps a job that its Store depends on, so that a panic in it terminates the process.
pub fn essential(name: &'static str, work: impl FnOnce() + Send + 'static) -> Job {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    Box::new(move || {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
            let message = crate::supervision::life::panic_message(panic.as_ref());
            troupe_storage::failure::abort_process(&format!("{name} panicked: {message}"));
        }
    })
}

/// Runs blocking work off the arbiter threads.
pub trait Worker: Send + Sync + 'static {
    /// Queues `job`. A worker with one thread runs jobs in order.
    fn run(&self, job: Job);

    /// Returns how many jobs it would now run at once, if that varies, and 0 otherwise.
    fn width(&self) -> usize {
        0
    }
}

/// Maps `key` to one of `places`. Region ids advance in regular steps, which a plain remainder could
/// all map to the same place.
#[must_use]
pub fn spread(key: u64, places: usize) -> usize {
    (key.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40) as usize % places
}

/// Creates a future on the thread that will run it.
pub type Task = Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// How much CPU time a thread gets when there is not enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    Normal,
    /// About a tenth as much.
    Low,
    /// Almost none, and any other thread interrupts it at once. For code that has misbehaved.
    Idle,
}

/// Creates worker threads, tasks and timers.
pub trait Spawner: Send + Sync + 'static {
    /// Creates a worker with `threads` threads.
    fn worker(&self, name: &str, threads: usize) -> Arc<dyn Worker>;

    /// Like [`Spawner::worker`], with a priority for its threads.
    fn worker_at(&self, _priority: Priority, name: &str, threads: usize) -> Arc<dyn Worker> {
        self.worker(name, threads)
    }

    /// Creates a worker that keeps `cores` busy with jobs that may wait for the disk. It adds threads
    /// while they do, so even with one core the jobs may run in any order.
    fn disk_worker(&self, priority: Priority, name: &str, cores: usize) -> Arc<dyn Worker> {
        self.worker_at(priority, name, cores)
    }

    /// Returns how many threads can run at once. The default does not depend on the machine, so
    /// that a simulation repeats anywhere.
    fn cores(&self) -> usize {
        1
    }

    /// Returns the CPU time that the calling thread has used. Work takes none in a simulation.
    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Runs `future` on the caller's arbiter.
    fn spawn_local(&self, future: Pin<Box<dyn Future<Output = ()>>>);

    /// Returns the number of actor threads. The last is the *main* thread, which starts the node.
    fn actor_threads(&self) -> usize {
        1
    }

    /// Runs the future that `task` returns on actor thread `thread`, counted from 0. Must be called
    /// on the main thread.
    fn spawn_at(&self, _thread: usize, task: Task) {
        self.spawn_local(task());
    }

    /// Like [`Spawner::spawn_at`], on a thread that is always the same for the same `key`.
    fn spawn_on(&self, key: u64, task: Task) {
        self.spawn_at(spread(key, self.actor_threads()), task);
    }

    /// Completes once every other actor thread has shown that it still runs.
    fn ping_threads(&self) -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(std::future::ready(()))
    }

    /// Completes after `duration`.
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}

/// A point at which tests can inject a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultPoint {
    /// While a Region peer handles a message.
    PeerStep,
    /// While a Region peer flushes its batch.
    PeerFlush,
    /// While a Region peer handles its tick.
    PeerTick,
    /// While a log entry is applied.
    Apply,
}

/// A fault injection hook. Production uses [`NoFaults`].
pub trait Faults: Send + Sync + 'static {
    /// Called at each fault point. May panic.
    fn hit(&self, point: FaultPoint, region: RegionId);

    /// Called for each new incarnation of an actor.
    fn meet(&self, _actor: &ActorEntry, _target: Weak<dyn Crash>) {}
}

/// An incarnation of an actor that can be made to panic.
pub trait Crash: Send + Sync {
    /// Queues a message whose handler panics, and wakes the actor for it. Returns `false` if it is down.
    fn crash(&self) -> bool;
}

/// Never injects a fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoFaults;

impl Faults for NoFaults {
    fn hit(&self, _point: FaultPoint, _region: RegionId) {}
}

/// Settings shared by all cells on a node.
#[derive(Clone, Copy, Debug)]
pub struct CellOptions {
    /// Number of queued messages at which a mailbox rejects requests.
    pub mailbox_messages: usize,
    /// Number of queued bytes above which a mailbox rejects requests.
    pub mailbox_bytes: usize,
    /// Number of consecutive messages an actor handles before it yields.
    pub yield_after_messages: u32,
    /// Number of inputs kept by each actor's flight recorder.
    pub recorder_inputs: usize,
    /// Memory for the tapes of all actors.
    pub recorder_bytes: usize,
}

impl Default for CellOptions {
    fn default() -> Self {
        Self {
            mailbox_messages: 16_384,
            mailbox_bytes: 64 << 20,
            yield_after_messages: 64,
            recorder_inputs: 64,
            recorder_bytes: 64 << 20,
        }
    }
}

/// The environment of a node. Cheap to clone.
#[derive(Clone)]
pub struct Env(Arc<EnvParts>);

/// What an [`Env`] consists of.
#[derive(Clone)]
pub struct EnvParts {
    pub clock: Arc<dyn Clock>,
    pub rngs: Arc<dyn Rngs>,
    pub spawner: Arc<dyn Spawner>,
    pub registry: Arc<Registry>,
    pub traces: Arc<TraceRing>,
    pub observer: Arc<super::observe::Observer>,
    pub faults: Arc<dyn Faults>,
    pub cells: CellOptions,
    /// Stops all of the node's actors immediately, as a process crash would.
    pub power: Power,
}

/// The power switch of a node's actors. Cheap to clone.
///
/// This is not a `watch` channel, because `watch` wakes its waiters in random order and a simulated
/// crash must be deterministic.
#[derive(Clone, Debug, Default)]
pub struct Power(Arc<Switch>);

#[derive(Debug, Default)]
struct Switch {
    is_cut: AtomicBool,
    notify: Notify,
}

impl Power {
    /// Stops all actors. No further messages are handled.
    pub fn cut(&self) {
        self.0.is_cut.store(true, Ordering::SeqCst);
        self.0.notify.notify_waiters();
    }

    /// Returns whether the power is still on.
    #[must_use]
    #[inline]
    pub fn is_on(&self) -> bool {
        !self.0.is_cut.load(Ordering::SeqCst)
    }

    /// Completes when the power is cut.
    pub fn until_cut(&self) -> impl Future<Output = ()> + use<> {
        let switch = self.0.clone();
        async move {
            // Register before checking the flag, so a concurrent cut is not missed.
            let mut notified = pin!(switch.notify.notified());
            let mut known: Option<Waker> = None;
            poll_fn(|cx| {
                if switch.is_cut.load(Ordering::SeqCst) {
                    return Poll::Ready(());
                }
                // Every actor polls this whenever it runs, and `notified` takes a lock that all share.
                if known.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                    return Poll::Pending;
                }
                known = Some(cx.waker().clone());
                notified.as_mut().poll(cx)
            })
            .await;
        }
    }
}

impl From<EnvParts> for Env {
    fn from(parts: EnvParts) -> Self {
        Self(Arc::new(parts))
    }
}

impl std::ops::Deref for Env {
    type Target = EnvParts;

    #[inline]
    fn deref(&self) -> &EnvParts {
        &self.0
    }
}

impl Env {
    /// Returns the environment with some of its parts replaced.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut EnvParts)) -> Self {
        change(Arc::make_mut(&mut self.0));
        self
    }

    /// Returns the environment for a node, whose clock keeps the cluster's time.
    #[must_use]
    pub fn with_cluster_clock(self) -> Self {
        self.with(|it| it.clock = Arc::new(ClusterClock::new(it.clock.clone())))
    }

    /// Returns false while a node that has just started has yet to compare its clock with others.
    #[must_use]
    #[inline]
    pub fn is_clock_checked(&self) -> bool {
        self.clock.cluster().is_none_or(ClusterClock::is_checked)
    }

    /// Returns the current monotonic time.
    #[must_use]
    #[inline]
    pub fn now(&self) -> Moment {
        self.clock.now()
    }

    /// Runs `work`, and returns `None` if it takes longer than `limit`. The work wins a tie.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.spawner.sleep(limit) => None,
        }
    }

    /// Like [`Env::timeout`], with a deadline.
    pub fn within<T>(
        &self,
        deadline: Moment,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Option<T>> {
        self.timeout(deadline.since(self.now()), work)
    }
}
