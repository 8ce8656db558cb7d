//! One run of a job: it copies batches, and saves its checkpoint once a second.
use crate::job::{Batch, Job, State};
use crate::sink::Sink;
use crate::source::Source;
use crate::{Jobs, Result, fail};
use futures::FutureExt;
use std::cell::RefCell;
use std::time::Duration;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::{Class, Code, Moment};

const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const BARRIER_INTERVAL: Duration = Duration::from_secs(5);
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

struct Run {
    jobs: Jobs,
    /// May be ahead of the job's row.
    job: RefCell<Job>,
}

/// Runs `job` until it ends, or until its row cannot be saved or no longer names this run.
pub(crate) async fn run(jobs: Jobs, job: Job) {
    let (name, run) = (job.name.clone(), Run { jobs, job: job.into() });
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

    async fn until_stopped(&self) -> Result<()> {
        // The caller's copy of the row may predate the end of the previous run.
        let current = self
            .jobs
            .update(&self.job().name, &self.jobs.options(), |row| self.check_owns(row))
            .await?;
        self.job.replace(current);
        let copied = tokio::select! {
            biased;
            copied = self.copy() => copied,
            stopped = self.keep_saving() => return stopped,
        };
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

    async fn keep_saving(&self) -> Result<()> {
        let (mut renewed_at, mut batches) = (Moment(0), self.job.borrow().checkpoint.batches);
        loop {
            self.sleep(SAVE_INTERVAL).await;
            let saved = self.save(State::Running).await?;
            // Only progress renews the barrier, so that a stuck job cannot fill the disks.
            let is_due = saved.checkpoint.batches > batches
                && self.now() >= renewed_at.after(BARRIER_INTERVAL);
            if is_due && self.jobs.set_barrier(&saved, &self.jobs.options()).await.is_ok() {
                (renewed_at, batches) = (self.now(), saved.checkpoint.batches);
            }
        }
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

    async fn copy(&self) -> Result<()> {
        let mut sink = self.retry(async || Sink::open(&self.jobs, &self.job()).await).await?;
        'from_checkpoint: loop {
            let mut source =
                self.retry(async || Source::open(&self.jobs, self.job()).await).await?;
            let mut next = self.read(&mut source).await;
            while let Some(batch) = next? {
                // A failed read must not cancel the write.
                ((), next) = tokio::try_join!(
                    self.write(&mut sink, &batch),
                    self.read(&mut source).map(Ok)
                )?;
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

    async fn write(&self, sink: &mut Sink, batch: &Batch) -> Result<()> {
        let (began, Job { checkpoint: before, bytes_per_second, .. }) = (self.now(), self.job());
        if planted!(CheckpointBeforeWrite) {
            self.job.borrow_mut().checkpoint = batch.end.clone();
        }
        let reached = self.retry(async || sink.append(batch).await).await?;
        self.job.borrow_mut().checkpoint = reached;
        self.job.borrow_mut().error = None;
        if batch.has_rows && batch.end.position.resolved().is_some() {
            // A webhook must never get a row again after a change of the same key.
            self.retry(async || self.save(State::Running).await).await?;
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
