//! Workers without threads, so that blocking jobs run on virtual time and a test can hold them back.
use crate::env::{Job, Spawner, Worker};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Runs each job as a task on the arbiter. While stalled, it queues its jobs instead.
#[derive(Default)]
pub struct InlineWorker {
    is_stalled: AtomicBool,
    queue: Mutex<Vec<Job>>,
}

impl InlineWorker {
    /// Creates a worker that is already stalled.
    #[must_use]
    pub fn stalled() -> Arc<Self> {
        Arc::new(Self { is_stalled: AtomicBool::new(true), ..Self::default() })
    }

    /// Queues all further jobs.
    pub fn stall(&self) {
        self.is_stalled.store(true, Ordering::SeqCst);
    }

    /// Ends the stall and starts the queued jobs.
    pub fn resume(&self) {
        self.is_stalled.store(false, Ordering::SeqCst);
        self.take_queued().into_iter().for_each(|job| self.run(job));
    }

    /// Returns the number of queued jobs.
    pub fn queued(&self) -> usize {
        self.queue.lock().unwrap().len()
    }

    /// Runs the queued jobs to completion. The worker stays stalled.
    pub fn run_queued(&self) {
        self.take_queued().into_iter().for_each(|job| job());
    }

    /// Drops the queued jobs without running them.
    pub fn drop_queued(&self) {
        self.take_queued();
    }

    fn take_queued(&self) -> Vec<Job> {
        std::mem::take(&mut *self.queue.lock().unwrap())
    }
}

impl Worker for InlineWorker {
    fn run(&self, job: Job) {
        if self.is_stalled.load(Ordering::SeqCst) {
            self.queue.lock().unwrap().push(job);
        } else {
            actix_rt::spawn(async move { job() });
        }
    }
}

/// Creates [`InlineWorker`]s.
#[derive(Default)]
pub struct InlineSpawner {
    /// The worker that writes the Raft log. Stall it to hold back commits.
    pub log: Arc<InlineWorker>,
}

impl Spawner for InlineSpawner {
    fn worker(&self, name: &str, _threads: usize) -> Arc<dyn Worker> {
        if name.contains("log") { self.log.clone() } else { Arc::new(InlineWorker::default()) }
    }

    fn spawn_local(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        actix_rt::spawn(future);
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(duration))
    }
}
