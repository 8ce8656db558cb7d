//! Threads for work that would take too long on a thread that serves other requests.
use crate::{CallOptions, ServiceError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Semaphore, oneshot};
use troupe_runtime::env::{Env, Priority, Worker};
use troupe_types::{Code, Moment};

/// Threads that start with their first job.
pub(crate) struct Offload {
    name: &'static str,
    threads: usize,
    priority: Priority,
    reads_disk: bool,
    worker: OnceLock<Arc<dyn Worker>>,
}

impl Offload {
    pub(crate) fn new(priority: Priority, name: &'static str, threads: usize) -> Self {
        Self { name, threads, priority, reads_disk: false, worker: OnceLock::new() }
    }

    fn worker(&self, env: &Env) -> &Arc<dyn Worker> {
        self.worker.get_or_init(|| match self.reads_disk {
            true => env.spawner.disk_worker(self.priority, self.name, self.threads),
            false => env.spawner.worker_at(self.priority, self.name, self.threads),
        })
    }

    /// Runs `work`, unless the caller has gone by the time a thread is free.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        env: &Env,
        deadline: Moment,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        let (reply, result) = oneshot::channel();
        self.worker(env).run(Box::new(move || {
            if !reply.is_closed() {
                let _ = reply.send(work());
            }
        }));
        match env.within(deadline, result).await {
            Some(Ok(result)) => Ok(result),
            Some(Err(_)) => Err(ServiceError::new(
                Code::Internal,
                format!("a job on the {} thread panicked", self.name),
            )),
            None => Err(too_late()),
        }
    }
}

fn too_late() -> ServiceError {
    ServiceError::new(Code::DeadlineExceeded, "the deadline passed before the request was complete")
}

/// A user has this many permits for each core. The more threads there are, the fewer a job takes.
const PERMITS_PER_CORE: usize = 8;

/// Threads that read the disk, and on which users take turns. Each user may queue or run one job for each
/// thread. Its other jobs wait outside the queue, where they are dropped as soon as their caller has gone.
pub(crate) struct FairOffload {
    offload: Offload,
    /// By the id of the user.
    turns: Mutex<BTreeMap<u64, Arc<Semaphore>>>,
}

impl FairOffload {
    pub(crate) fn new(priority: Priority, name: &'static str, threads: usize) -> Self {
        let offload = Offload { reads_disk: true, ..Offload::new(priority, name, threads) };
        Self { offload, turns: Mutex::default() }
    }

    pub(crate) fn threads(&self) -> usize {
        self.offload.threads
    }

    fn turns_of(&self, user: u64) -> Arc<Semaphore> {
        let mut turns = self.turns.lock();
        turns.retain(|id, it| *id == user || Arc::strong_count(it) > 1);
        turns.entry(user).or_insert_with(|| Semaphore::new(self.permits()).into()).clone()
    }

    fn permits(&self) -> usize {
        self.threads() * PERMITS_PER_CORE
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        env: &Env,
        options: &CallOptions,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        let width = self.offload.worker(env).width().max(self.threads());
        let turn = self.turns_of(options.caller.id());
        let turn = turn.acquire_many_owned(self.permits().div_ceil(width) as u32);
        let turn = env.within(options.deadline, turn).await.ok_or_else(too_late)?;
        let work = move || {
            let _turn = turn;
            work()
        };
        self.offload.run(env, options.deadline, work).await
    }
}
