//! Threads for work that would take too long on a thread that serves other requests.
use super::ServiceError;
use crate::runtime::env::{Env, Priority, Worker};
use std::sync::{Arc, OnceLock};
use tokio::sync::oneshot;
use troupe_types::{Code, Moment};

/// Threads that start with their first job.
pub(super) struct Offload {
    name: &'static str,
    threads: usize,
    priority: Priority,
    worker: OnceLock<Arc<dyn Worker>>,
}

impl Offload {
    pub(super) fn new(priority: Priority, name: &'static str, threads: usize) -> Self {
        Self { name, threads, priority, worker: OnceLock::new() }
    }

    /// Runs `work`, unless the caller has gone by the time a thread is free.
    pub(super) async fn run<T: Send + 'static>(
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
            None => Err(ServiceError::new(
                Code::DeadlineExceeded,
                "the deadline passed before the request was complete",
            )),
        }
    }
}
