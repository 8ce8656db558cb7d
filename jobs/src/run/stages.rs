//! The stages of a run before and after its own batches: parts and definitions.
use super::{Run, SAVE_INTERVAL};
use crate::archive::Layout;
use crate::definitions::Recorder;
use crate::fence::Fence;
use crate::job::Batch;
use crate::job::{Checkpoint, Position, State, Task};
use crate::parts::Share;
use crate::plan::Plan;
use crate::sink::Sink;
use crate::{Result, fail};
use std::convert::Infallible;
use std::time::Duration;
use troupe_types::Code;

/// How often a continuous backup looks for changed definitions.
const DEFINITIONS_INTERVAL: Duration = Duration::from_secs(10);

impl Run {
    /// Does all that remains of the job.
    pub(super) async fn work(&self, fence: Fence) -> Result<()> {
        let checkpoint = self.retry(async || self.jobs.true_checkpoint(&self.job()).await).await?;
        self.job.borrow_mut().checkpoint = checkpoint;
        let (jobs, job) = (&self.jobs, &self.job());
        let plan = self.retry(async || jobs.plan_of(job, &jobs.options()).await).await?;
        let shares = match &plan {
            Some(plan) => self.retry_write(async || jobs.shares_of(job, plan, fence).await).await?,
            None => Vec::new(),
        };
        let plan = plan.filter(|it| it.with_definitions);
        let parts = shares.iter().map(|it| it.keys.clone()).collect();
        let layout = Layout { parts, has_definitions: plan.is_some() };
        let mut sink = self.retry_write(async || Sink::open(jobs, job, &layout).await).await?;
        let copy = Box::pin(async {
            if !shares.is_empty() && job.is_at_rows() {
                self.copy_in_parts(&sink, &shares, fence).await?;
            }
            self.copy(&mut sink, fence).await
        });
        match plan {
            Some(plan) => Box::pin(self.with_definitions(copy, &plan, fence)).await?,
            None => copy.await?,
        }
        self.retry(async || sink.check_complete().await).await
    }

    async fn retry_write<T>(&self, mut step: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        self.retry(async || self.under_lease(step()).await).await
    }

    async fn with_definitions(
        &self,
        copy: impl Future<Output = Result<()>>,
        plan: &Plan,
        fence: Fence,
    ) -> Result<()> {
        let (jobs, job) = (&self.jobs, &self.job());
        if matches!(job.task, Task::Restore { .. }) {
            // Rows under an index cannot be ingested, and users must not meet half of the data.
            copy.await?;
            return self
                .retry_write(async || jobs.restore_definitions(job, plan, fence).await)
                .await;
        }
        let mut recorder =
            self.retry(async || Recorder::open(&jobs.archive_of(job)?).await).await?;
        if matches!(job.task, Task::Verify { .. }) {
            self.retry(async || recorder.verify().await).await?;
            return copy.await;
        }
        self.record(&mut recorder).await?;
        if !job.task.is_endless() {
            return copy.await;
        }
        tokio::select! {
            biased;
            copied = copy => copied?,
            Err(error) = self.keep_recording(&mut recorder) => return Err(error),
        }
        self.record(&mut recorder).await
    }

    async fn record(&self, recorder: &mut Recorder) -> Result<()> {
        self.retry_write(async || recorder.record(&self.jobs).await).await
    }

    async fn keep_recording(&self, recorder: &mut Recorder) -> Result<Infallible> {
        loop {
            self.jobs.sleep(DEFINITIONS_INTERVAL).await;
            self.record(recorder).await?;
        }
    }

    /// Lets the nodes copy the rows, which then count as the job's first batch.
    async fn copy_in_parts(&self, sink: &Sink, shares: &[Share], fence: Fence) -> Result<()> {
        self.retry(async || self.jobs.offer_parts(&self.job(), shares, fence).await).await?;
        let ends = self.until_parts_end(shares.len()).await?;
        let job = self.job();
        let batch = Batch::after(&job.checkpoint, Vec::new(), Position::after(job.base));
        self.retry_write(async || sink.close_parts(&batch, &ends).await).await?;
        self.job.borrow_mut().checkpoint = batch.end;
        Ok(())
    }

    /// Shows the progress of the parts as the job's own. Returns their last checkpoints.
    async fn until_parts_end(&self, count: usize) -> Result<Vec<Checkpoint>> {
        let (jobs, job) = (&self.jobs, &self.job());
        loop {
            let changed = jobs.parts_changed.notified();
            let parts = self.retry(async || jobs.parts_of(job, &jobs.options()).await).await?;
            if parts.len() != count {
                return fail(Code::JobConflict, "the job was paused, deleted or moved");
            }
            if let Some(part) =
                parts.iter().find(|it| (it.state, it.node) == (State::Failed, job.node))
            {
                let text = part.error.as_deref().unwrap_or_default();
                let (code, detail) = text.split_once(": ").unwrap_or(("", text));
                return fail(Code::parse(code).unwrap_or(Code::Internal), detail);
            }
            {
                let mut own = self.job.borrow_mut();
                own.checkpoint.rows = parts.iter().map(|it| it.checkpoint.rows).sum();
                own.checkpoint.bytes = parts.iter().map(|it| it.checkpoint.bytes).sum();
                own.error = parts
                    .iter()
                    .find_map(|it| Some(format!("{} (on node {})", it.error.as_ref()?, it.node)));
            }
            if parts.iter().all(|it| it.state == State::Done) {
                return Ok(parts.into_iter().map(|it| it.checkpoint).collect());
            }
            jobs.service().env().timeout(SAVE_INTERVAL, changed).await;
        }
    }
}
