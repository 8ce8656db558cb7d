//! One run of a job: it copies batches, and saves its checkpoint once a second.
use crate::fence::{Fence, LANES, LEASE};
use crate::job::{Batch, Job, State};
use crate::shrink::{self, Limit};
use crate::sink::Sink;
use crate::source::Source;
use crate::{Jobs, Result, fail};
use futures::FutureExt;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::Mutex;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::{Class, Code, Moment};

const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const BARRIER_INTERVAL: Duration = Duration::from_secs(5);
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Why a batch was not written.
enum NotWritten {
    Failed(ServiceError),
    /// The destination needs smaller batches.
    TooLarge(Limit),
}

struct Run {
    jobs: Jobs,
    /// May be ahead of the job's row.
    job: RefCell<Job>,
    /// The run may write until then.
    lease: Cell<Moment>,
    /// Held during each attempt to write.
    writing: Mutex<()>,
}

/// Runs `job` until it ends, or until its row cannot be saved or no longer names this run.
pub(crate) async fn run(jobs: Jobs, job: Job) {
    let (lease, writing) = (Cell::new(Moment(0)), Mutex::new(()));
    let (name, run) = (job.name.clone(), Run { jobs, job: job.into(), lease, writing });
    let Err(error) = run.until_stopped().await else { return };
    tracing::info!(job = name, why = %error, "the job has stopped on this node");
    if error.code == Code::JobNotFound {
        // This run may have renewed the barrier after the job was deleted.
        run.jobs.remove_barrier(&run.job(), &run.jobs.options()).await;
    }
}

impl Run {
    fn job(&self) -> Job {
        self.job.borrow().clone()
    }

    fn now(&self) -> Moment {
        self.jobs.service().env().now()
    }

    async fn sleep(&self, duration: Duration) {
        self.jobs.service().env().spawner.sleep(duration).await;
    }

    /// Confirms that this run owns the job, and fences off all earlier runs.
    async fn begin(&self) -> Result<Fence> {
        let (job, began, options) = (self.job(), self.now(), self.jobs.options());
        let fence = Fence { job: job.id, token: self.jobs.service().timestamp(&options).await? };
        let claims = Vec::from_iter((0..LANES).map(|lane| fence.claim(lane)));
        // The caller's copy of the row may predate the end of the previous run.
        let current =
            self.jobs.update_with(&job.name, &claims, &options, |row| self.check_owns(row)).await?;
        self.job.replace(current);
        self.lease.set(began.after(LEASE));
        Ok(fence)
    }

    async fn until_stopped(&self) -> Result<()> {
        let fence = self.begin().await?;
        let stop = async {
            let Err(error) = self.keep_saving().await;
            // A write that is abandoned could still take effect later.
            drop(self.jobs.service().env().within(self.lease.get(), self.writing.lock()).await);
            error
        };
        // In this order, a write that waits for the lease is polled as soon as that is renewed.
        let ended = tokio::select! {
            biased;
            error = stop => Err(error),
            copied = self.copy(fence) => Ok(copied),
        };
        let revoked = self.jobs.revoke(fence, &self.jobs.options()).await;
        let copied = ended?;
        revoked?;
        self.job.borrow_mut().error = copied.as_ref().err().map(ToString::to_string);
        let job = self.save(if copied.is_ok() { State::Done } else { State::Failed }).await?;
        match copied {
            Ok(()) if job.state == State::Done => {
                self.jobs.remove_barrier(&job, &self.jobs.options()).await
            }
            Ok(()) => {}
            Err(error) => tracing::error!(job = job.name, %error, "the job has failed"),
        }
        Ok(())
    }

    fn check_owns(&self, row: &Job) -> Result<()> {
        let job = self.job.borrow();
        if row.id != job.id {
            return fail(Code::JobNotFound, "it was deleted");
        }
        if (row.run, row.state) != (job.run, State::Running) {
            return fail(Code::JobConflict, "it was paused, resumed or taken over");
        }
        Ok(())
    }

    async fn save(&self, state: State) -> Result<Job> {
        let job = self.job();
        let change = |row: &mut Job| {
            self.check_owns(row)?;
            if row.checkpoint.batches < job.checkpoint.batches {
                row.checkpoint.clone_from(&job.checkpoint);
            }
            row.error.clone_from(&job.error);
            // Another request to finish may have moved the end. The runner then starts the job again.
            row.state = if state == State::Done && !row.has_finished(&row.checkpoint) {
                State::Running
            } else {
                state
            };
            if row.state == State::Done {
                row.task.forget_secrets();
            }
            Ok(())
        };
        let saved = self.jobs.update(&job.name, &self.jobs.options(), change).await?;
        self.job.borrow_mut().until = saved.until;
        Ok(saved)
    }

    async fn keep_saving(&self) -> Result<Infallible> {
        let (mut renewed_at, mut batches) = (Moment(0), self.job.borrow().checkpoint.batches);
        loop {
            self.sleep(SAVE_INTERVAL).await;
            let began = self.now();
            let saved = self.save(State::Running).await?;
            self.lease.set(began.after(LEASE));
            // Only progress renews the barrier, so that a stuck job cannot fill the disks.
            let is_due = saved.checkpoint.batches > batches
                && self.now() >= renewed_at.after(BARRIER_INTERVAL);
            if is_due && self.jobs.set_barrier(&saved, &self.jobs.options()).await.is_ok() {
                (renewed_at, batches) = (self.now(), saved.checkpoint.batches);
            }
        }
    }

    /// Runs `write`, but suspends it whenever the run has no lease, as after its node has hung.
    async fn under_lease<T>(&self, write: impl Future<Output = T>) -> T {
        let _writing = self.writing.lock().await;
        let mut write = pin!(write);
        let has_lease = || self.now() < self.lease.get();
        poll_fn(|cx| if has_lease() { write.as_mut().poll(cx) } else { Poll::Pending }).await
    }

    /// Repeats `step` while its error is transient, and reports the error meanwhile.
    async fn retry<T>(&self, mut step: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        let mut backoff = MIN_BACKOFF;
        loop {
            match step().await {
                Err(error) if is_transient(error.code) => self.on_transient(&error).await,
                result => return result,
            }
            self.sleep(backoff).await;
            backoff = MAX_BACKOFF.min(backoff * 2);
        }
    }

    async fn on_transient(&self, error: &ServiceError) {
        self.job.borrow_mut().error = Some(error.to_string());
        if let Some(lock) = error.lock() {
            // If this fails, the next attempt meets the lock again.
            let _ = self.jobs.break_if_too_old(lock).await;
        }
    }

    async fn copy(&self, fence: Fence) -> Result<()> {
        let open = async || self.under_lease(Sink::open(&self.jobs, &self.job())).await;
        let (mut sink, mut limit) = (self.retry(open).await?, None);
        'from_checkpoint: loop {
            let mut source =
                self.retry(async || Source::open(&self.jobs, self.job(), limit).await).await?;
            let mut next = self.read(&mut source).await;
            while let Some(batch) = next? {
                // A failed read must not cancel the write.
                let both = tokio::try_join!(
                    self.write(&mut sink, &batch, fence),
                    self.read(&mut source).map(Ok)
                );
                match both {
                    Ok(((), read)) => next = read,
                    Err(NotWritten::Failed(error)) => return Err(error),
                    Err(NotWritten::TooLarge(smaller)) => {
                        limit = Some(smaller);
                        continue 'from_checkpoint;
                    }
                }
                if self.job.borrow().checkpoint != batch.end && !planted!(LoserContinues) {
                    continue 'from_checkpoint;
                }
            }
            return self.retry(async || sink.check_complete().await).await;
        }
    }

    async fn read(&self, source: &mut Source) -> Result<Option<Batch>> {
        while self.now() < source.due_at() && self.job.borrow().until.is_none() {
            self.sleep(source.due_at().since(self.now()).min(SAVE_INTERVAL)).await;
        }
        if self.job.borrow().has_finished(source.checkpoint()) {
            return Ok(None);
        }
        self.retry(async || source.next().await).await.map(Some)
    }

    async fn write(
        &self,
        sink: &mut Sink,
        batch: &Batch,
        fence: Fence,
    ) -> std::result::Result<(), NotWritten> {
        let (began, Job { checkpoint: before, bytes_per_second, task, .. }) =
            (self.now(), self.job());
        if planted!(CheckpointBeforeWrite) {
            self.job.borrow_mut().checkpoint = batch.end.clone();
        }
        let append = async || match self.under_lease(sink.append(batch, fence)).await {
            Ok(reached) => Ok(Ok(reached)),
            Err(error) => shrink::after(error, batch, &task).map(Err),
        };
        let reached = self.retry(append).await.map_err(NotWritten::Failed)?;
        self.job.borrow_mut().checkpoint = reached.map_err(NotWritten::TooLarge)?;
        self.job.borrow_mut().error = None;
        if batch.has_rows && batch.end.position.resolved().is_some() {
            // A webhook must never get a row again after a change of the same key.
            self.retry(async || self.save(State::Running).await)
                .await
                .map_err(NotWritten::Failed)?;
        }
        if let Some(rate) = bytes_per_second {
            let allowed =
                Duration::from_secs_f64((batch.end.bytes - before.bytes) as f64 / rate as f64);
            self.sleep(began.after(allowed).since(self.now())).await;
        }
        Ok(())
    }
}

/// Returns whether a step that failed with `code` is worth repeating.
#[must_use]
pub fn is_transient(code: Code) -> bool {
    code.is_retryable()
        || code.class() == Class::Unknown
        || matches!(code, Code::WriteConflict | Code::Deadlock | Code::TxnRolledBack)
}
