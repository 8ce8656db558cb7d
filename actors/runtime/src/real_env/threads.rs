//! Worker threads, which do their jobs even while the system refuses to start a thread.
//!
//! Some workers start with their first job, when a limit on processes may have been reached. The
//! *stand-in*, one thread that starts with the first worker, then runs their jobs until their own
//! threads can start.
use crate::env::{Job, Priority, Worker};
use parking_lot::Mutex;
use rustix::process::{getpid, getpriority_process, setpriority_process};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, LazyLock};
use std::thread::Builder;
use std::time::Duration;

/// How often an idle stand-in looks for jobs, and tries to start the missing threads.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Tokio ends a blocking thread that has been idle for ten seconds.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(4);

static STAND_IN: LazyLock<Sender<Pool>> = LazyLock::new(|| {
    let (sender, pools) = channel();
    // Without it, sending fails.
    let _ = Builder::new().name("stand-in".to_owned()).spawn(move || stand_in(&pools));
    sender
});

pub(super) struct Threads {
    jobs: Sender<Job>,
}

impl Threads {
    pub(super) fn start(name: &str, threads: usize, priority: Priority) -> Arc<Self> {
        let (stand_in, (jobs, queue)) = (&*STAND_IN, channel());
        let (queue, wanted) = (Arc::new(Mutex::new(queue)), threads.max(1));
        let mut pool = Pool { name: name.to_owned(), priority, queue, wanted, started: 0 };
        if let Err(error) = pool.fill() {
            tracing::warn!(name, %error, "cannot start a thread, so work may be slow; raise the limit on processes");
            assert!(stand_in.send(pool).is_ok(), "cannot start any thread");
        }
        Arc::new(Self { jobs })
    }
}

impl Worker for Threads {
    fn run(&self, job: Job) {
        // The threads live as long as the sender, so this can only fail during process exit.
        let _ = self.jobs.send(job);
    }
}

/// The threads of one worker.
struct Pool {
    name: String,
    priority: Priority,
    queue: Arc<Mutex<Receiver<Job>>>,
    wanted: usize,
    started: usize,
}

impl Pool {
    /// Starts the missing threads.
    fn fill(&mut self) -> std::io::Result<()> {
        while self.started < self.wanted {
            let (queue, priority) = (self.queue.clone(), self.priority);
            Builder::new().name(format!("{}-{}", self.name, self.started)).spawn(move || {
                if priority != Priority::Normal {
                    lower_priority();
                }
                let run = if priority == Priority::Idle { run_when_idle } else { run };
                std::iter::from_fn(|| queue.lock().recv().ok()).for_each(run);
            })?;
            self.started += 1;
        }
        Ok(())
    }
}

/// Keeps the thread alive if `job` panics. The caller sees its reply channel close.
pub(super) fn run(job: Job) {
    let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
}

/// Only this thread fills a pool that it has got, and never during a job, so jobs stay in order.
fn stand_in(arriving: &Receiver<Pool>) {
    while let Ok(first) = arriving.recv() {
        let mut pools = vec![first];
        while !pools.is_empty() {
            pools.extend(arriving.try_iter());
            pools.retain_mut(|pool| pool.fill().is_err());
            let mut is_idle = true;
            pools.retain(|pool| {
                let job = (pool.started == 0).then(|| pool.queue.lock().try_recv());
                let ran = job.map(|job| job.map(run));
                is_idle &= ran != Some(Ok(()));
                ran != Some(Err(TryRecvError::Disconnected))
            });
            if is_idle {
                std::thread::sleep(RETRY_INTERVAL);
            }
        }
    }
}

/// Keeps one blocking thread of the current tokio runtime alive, and never completes. With no such
/// thread, `spawn_blocking` panics if it cannot start one; with one, the job waits its turn.
pub async fn keep_blocking_thread() {
    loop {
        // A panic ends only this task.
        let _ = tokio::spawn(async { tokio::task::spawn_blocking(|| ()).await }).await;
        tokio::time::sleep(KEEP_ALIVE_INTERVAL).await;
    }
}

/// On Linux, this affects only the calling thread. If it fails, the thread keeps its priority.
fn lower_priority() {
    // Relative to the process, because a thread inherits the priority of the one that starts it.
    let usual = getpriority_process(Some(getpid())).unwrap_or(0);
    let _ = setpriority_process(None, usual + 10);
}

/// Runs `job` at idle priority on a thread that ends with it, or here if no thread can start.
///
/// A thread cannot leave that priority, and on a busy machine it waits many seconds for a core.
/// Until it has had one, a process that is killed keeps its ports and its file locks.
#[allow(unsafe_code, reason = "rustix has no wrapper for sched_setscheduler")]
fn run_when_idle(job: Job) {
    let (mut job, name) = (Some(job), std::thread::current().name().unwrap_or_default().to_owned());
    std::thread::scope(|scope| {
        let _ = Builder::new().name(name).spawn_scoped(scope, || {
            // SAFETY: all zeros are a valid `sched_param`, and the call only reads it.
            unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &std::mem::zeroed()) };
            job.take().into_iter().for_each(run);
        });
    });
    job.into_iter().for_each(run);
}
