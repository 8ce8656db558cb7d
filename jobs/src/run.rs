//! One run of a job or of a part: it copies batches, and saves its checkpoint once a second.
mod stages;

use crate::fence::{Fence, LANES, LEASE, lease_end};
use crate::job::{Batch, Checkpoint, Job, State, Task};
use crate::shrink::{self, Limit};
use crate::sink::Sink;
use crate::source::Source;
use crate::write::IngestUntil;
use crate::{Jobs, Result, is_refusal};
use futures::FutureExt;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::Mutex;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::{Class, Code, Moment, Timestamp};

const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const BARRIER_INTERVAL: Duration = Duration::from_secs(5);
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// A storage that is restarting may not know its users or buckets yet.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(10);
/// An ingestion must make progress within one lease. On a cluster that is too slow for that, transactions still succeed.
const INGEST_ATTEMPTS: u32 = 2;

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
    /// The same limit by PD's time.
    lease_end: Cell<Timestamp>,
    /// An ingestion of this or an earlier run may still commit up to this timestamp.
    unsettled: Cell<Option<Timestamp>>,
    /// For a part, its job as it was when the part was taken.
    whole: Option<Job>,
    /// Held during each attempt to write.
    writing: Mutex<()>,
}

/// Runs `job` until it ends, or until its row cannot be saved or no longer names this run.
pub(crate) async fn run(jobs: Jobs, job: Job) {
    let (name, run) = (job.name.clone(), Run::new(jobs, job, None));
    let Err(error) = run.until_stopped().await else { return };
    tracing::info!(job = name, why = %error, "the job has stopped on this node");
    if error.code == Code::JobNotFound {
        // This run may have renewed the barrier after the job was deleted.
        run.jobs.remove_barrier(&run.job(), &run.jobs.options()).await;
    }
}

/// Runs `part` until it ends, or until the run of `whole` does.
pub(crate) async fn run_part(jobs: Jobs, part: Job, whole: Job) -> Result<()> {
    Box::pin(Run::new(jobs, part, Some(whole)).until_stopped()).await
}

impl Run {
    fn new(jobs: Jobs, job: Job, whole: Option<Job>) -> Self {
        let (lease, lease_end) = (Cell::new(Moment(0)), Cell::new(Timestamp::ZERO));
        Self {
            jobs,
            job: job.into(),
            lease,
            lease_end,
            unsettled: Cell::new(None),
            whole,
            writing: Mutex::new(()),
        }
    }

    fn job(&self) -> Job {
        self.job.borrow().clone()
    }

    fn now(&self) -> Moment {
        self.jobs.service().env().now()
    }

    fn may_ingest(&self) -> bool {
        let job = self.job.borrow();
        matches!(job.task, Task::Restore { .. }) && job.is_at_rows()
    }

    /// Returns the time by both clocks. A lease counts from before the job's row was checked.
    async fn lease_start(&self) -> Result<(Moment, Timestamp)> {
        Ok((self.now(), self.jobs.service().timestamp(&self.jobs.options()).await?))
    }

    /// Takes a lease, now that the run's own row has confirmed it.
    async fn renew(&self, (moment, ts): (Moment, Timestamp)) -> Result<()> {
        if let Some(whole) = &self.whole {
            self.jobs.get(&whole.name, &self.jobs.options()).await?.check_run(whole)?;
        }
        self.lease.set(moment.after(LEASE));
        self.lease_end.set(lease_end(ts));
        Ok(())
    }

    /// Waits until no ingestion with an unknown outcome can take effect.
    async fn settle(&self) -> Result<()> {
        if let Some(ts) = self.unsettled.get() {
            self.jobs.until_after(ts).await?;
            self.unsettled.set(None);
        }
        Ok(())
    }

    /// Confirms that this run owns the job, and fences off all earlier runs.
    async fn begin(&self, token: Timestamp) -> Result<Fence> {
        let (job, options) = (self.job(), self.jobs.options());
        let fence = Fence::new(&job, token);
        if self.may_ingest()
            && self.jobs.read_row::<Timestamp>(fence.lane_key(0), &options).await?.is_some()
        {
            self.unsettled.set(Some(lease_end(token)));
        }
        let claims = Vec::from_iter((0..LANES).map(|lane| fence.claim(lane)));
        // The caller's copy of the row may predate the end of the previous run.
        let current =
            self.jobs.update_with(&job.name, &claims, &options, |row| self.check_owns(row)).await?;
        self.job.replace(current);
        Ok(fence)
    }

    async fn until_stopped(&self) -> Result<()> {
        let start = self.lease_start().await?;
        let (fence, job) = (self.begin(start.1).await?, self.job());
        let stop = async {
            let Err(error) = self.keep_saving(start).await;
            // A write that is abandoned could still take effect later.
            drop(self.jobs.service().env().within(self.lease.get(), self.writing.lock()).await);
            error
        };
        // In this order, a write that waits for the lease is polled as soon as that is renewed.
        let ended = tokio::select! {
            biased;
            error = stop => Err(error),
            copied = Box::pin(self.work(fence)) => Ok(copied),
            never = self.jobs.keep_admitting(&job, fence) => match never {},
        };
        self.settle().await?;
        let revoked = self.jobs.revoke(fence, &self.jobs.options()).await;
        let copied = ended?;
        revoked?;
        self.job.borrow_mut().error = copied.as_ref().err().map(ToString::to_string);
        let job = self.save(if copied.is_ok() { State::Done } else { State::Failed }).await?;
        // An error can quote keys or a webhook's reply, so only the job's row has its text.
        match copied {
            Ok(()) if job.state == State::Done && self.whole.is_none() => {
                self.jobs.remove_barrier(&job, &self.jobs.options()).await
            }
            Ok(()) => {}
            Err(error) if self.whole.is_some() => {
                tracing::warn!(
                    part = job.name,
                    code = error.code.as_str(),
                    "a part has failed on this node"
                )
            }
            Err(error) => tracing::error!(
                job = job.name,
                code = error.code.as_str(),
                "the job has failed; see `troupe job list`"
            ),
        }
        Ok(())
    }

    fn check_owns(&self, row: &Job) -> Result<()> {
        row.check_run(&self.job.borrow())
    }

    async fn save(&self, state: State) -> Result<Job> {
        let job = self.job();
        let change = |row: &mut Job| {
            self.check_owns(row)?;
            if row.checkpoint.progress() < job.checkpoint.progress() {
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

    async fn keep_saving(&self, start: (Moment, Timestamp)) -> Result<Infallible> {
        self.renew(start).await?;
        let (mut renewed_at, mut progress) = (Moment(0), self.job.borrow().checkpoint.progress());
        loop {
            self.jobs.sleep(SAVE_INTERVAL).await;
            let start = self.lease_start().await?;
            let saved = self.save(State::Running).await?;
            self.renew(start).await?;
            // Only progress renews the barrier, so that a stuck job cannot fill the disks.
            let is_due = self.whole.is_none()
                && saved.checkpoint.progress() > progress
                && self.now() >= renewed_at.after(BARRIER_INTERVAL);
            if is_due && self.jobs.set_barrier(&saved, &self.jobs.options()).await.is_ok() {
                (renewed_at, progress) = (self.now(), saved.checkpoint.progress());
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

    /// Returns whether the job is under way and has no end. Nobody waits for it, so after a refusal
    /// it should go on by itself once the storage's settings are mended.
    fn is_following(&self) -> bool {
        let job = self.job.borrow();
        job.task.is_endless() && job.checkpoint.batches > 0 && !job.is_at_rows()
    }

    /// Repeats `step` while its error is transient, and reports the error meanwhile.
    async fn retry<T>(&self, mut step: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        let (mut backoff, mut refused_since) = (MIN_BACKOFF, None);
        let is_assistant = self.whole.as_ref().is_some_and(|it| it.node != self.jobs.parts.node);
        loop {
            let result = step().await;
            let is_refused = result.as_ref().is_err_and(is_refusal) && !self.is_following();
            refused_since = is_refused.then(|| refused_since.unwrap_or(self.now()));
            match result {
                _ if refused_since.is_some_and(|it| self.now().since(it) >= REFUSAL_PATIENCE) => {
                    return result;
                }
                // Other nodes may still reach the location.
                Err(error)
                    if is_assistant
                        && backoff == MAX_BACKOFF
                        && error.code == Code::LocationUnavailable =>
                {
                    return Err(error);
                }
                Err(error) if is_transient(error.code) => self.on_transient(&error).await,
                result => return result,
            }
            self.jobs.sleep(backoff).await;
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

    async fn copy(&self, sink: &mut Sink, fence: Fence) -> Result<()> {
        let mut limit = None;
        'from_checkpoint: loop {
            let open =
                async || Source::open(&self.jobs, self.job(), self.whole.as_ref(), limit).await;
            let mut source = self.retry(open).await?;
            let mut next = self.read(&mut source).await;
            while let Some(batch) = next? {
                // A failed read must not cancel the write.
                let both = tokio::try_join!(
                    self.write(sink, &batch, fence),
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
            return Ok(());
        }
    }

    async fn read(&self, source: &mut Source) -> Result<Option<Batch>> {
        while self.now() < source.due_at() && self.job.borrow().until.is_none() {
            self.jobs.sleep(source.due_at().since(self.now()).min(SAVE_INTERVAL)).await;
        }
        if self.job.borrow().has_finished(source.checkpoint()) {
            return Ok(None);
        }
        self.retry(async || source.next().await).await.map(Some)
    }

    /// Makes the attempt with this `number`, from 1, to write `batch`.
    async fn append(
        &self,
        sink: &mut Sink,
        batch: &Batch,
        fence: Fence,
        number: u32,
    ) -> Result<Checkpoint> {
        self.settle().await?;
        let ingests = self.may_ingest()
            && batch.has_rows
            && number <= INGEST_ATTEMPTS
            && self.jobs.service().can_ingest();
        let until: IngestUntil<'_> = &|| {
            self.unsettled.set(Some(self.lease_end.get()));
            self.lease_end.get()
        };
        let reached = self.under_lease(sink.append(batch, fence, ingests.then_some(until))).await?;
        self.unsettled.set(None);
        Ok(reached)
    }

    /// Returns how many runs share the job's rate.
    async fn rate_shares(&self) -> usize {
        let Some(whole) = &self.whole else { return 1 };
        let parts = self.jobs.parts_of(whole, &self.jobs.options()).await.unwrap_or_default();
        parts.iter().filter(|it| self.jobs.is_held(it)).count().max(1)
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
        let mut attempts = 0;
        let append = async || {
            attempts += 1;
            match self.append(sink, batch, fence, attempts).await {
                Ok(reached) => Ok(Ok(reached)),
                Err(error) => shrink::after(error, batch, &task).map(Err),
            }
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
            let rate = rate as f64 / self.rate_shares().await as f64;
            let allowed = Duration::from_secs_f64((batch.end.bytes - before.bytes) as f64 / rate);
            self.jobs.sleep(began.after(allowed).since(self.now())).await;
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
