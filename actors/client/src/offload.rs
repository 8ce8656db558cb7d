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
    worker: OnceLock<Arc<dyn Worker>>,
}

impl Offload {
    pub(crate) fn new(priority: Priority, name: &'static str, threads: usize) -> Self {
        Self { name, threads, priority, worker: OnceLock::new() }
    }

    /// Runs `work`, unless the caller has gone by the time a thread is free.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        env: &Env,
        deadline: Moment,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        let worker = self
            .worker
            .get_or_init(|| env.spawner.worker_at(self.priority, self.name, self.threads));
        let (reply, result) = oneshot::channel();
        worker.run(Box::new(move || {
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

/// Threads on which users take turns. Each user may queue or run one job for each thread. Its other
/// jobs wait outside the queue, where they are dropped as soon as their caller has gone.
pub(crate) struct FairOffload {
    offload: Offload,
    /// By the id of the user.
    turns: Mutex<BTreeMap<u64, Arc<Semaphore>>>,
}

impl FairOffload {
    pub(crate) fn new(priority: Priority, name: &'static str, threads: usize) -> Self {
        Self { offload: Offload::new(priority, name, threads), turns: Mutex::default() }
    }

    pub(crate) fn threads(&self) -> usize {
        self.offload.threads
    }

    fn turns_of(&self, user: u64) -> Arc<Semaphore> {
        let mut turns = self.turns.lock();
        turns.retain(|id, it| *id == user || Arc::strong_count(it) > 1);
        turns.entry(user).or_insert_with(|| Semaphore::new(self.offload.threads).into()).clone()
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        env: &Env,
        options: &CallOptions,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        let turn = self.turns_of(options.caller.id()).acquire_owned();
        let turn = env.within(options.deadline, turn).await.ok_or_else(too_late)?;
        let work = move || {
            let _turn = turn;
            work()
        };
        self.offload.run(env, options.deadline, work).await
    }
}
