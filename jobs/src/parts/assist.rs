//! What each node does for a job that uses a backup: it runs parts, and takes over if the job's node dies.
use crate::job::{Job, State, Task};
use crate::runner::POLL_INTERVAL;
use crate::{Jobs, Result, fail, run};
use futures::future::join_all;
use std::time::Duration;
use tokio::sync::Mutex;
use troupe_types::Code;

/// How many parts a node restores at once. Each spends most of its time waiting for Raft.
const RESTORES_PER_NODE: usize = 4;
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Assists the current run of `job` for as long as this node may be of use.
pub(crate) async fn assist(jobs: Jobs, job: Job) {
    let may_help = async || {
        jobs.check_inside(&job, &jobs.options()).await.is_ok() && jobs.until_reachable(&job).await
    };
    if job.node != jobs.parts.node && !may_help().await {
        return;
    }
    let is_full_speed = matches!(job.task, Task::Restore { .. }) && job.bytes_per_second.is_none();
    let (count, turn) = (if is_full_speed { RESTORES_PER_NODE } else { 1 }, Mutex::new(()));
    let workers = join_all((0..count).map(|_| jobs.run_parts(&job, &turn)));
    futures::join!(workers, jobs.stand_by(&job));
}

impl Jobs {
    /// Returns whether there may be work for [`assist`].
    pub(crate) fn needs_assistance(&self, job: &Job) -> bool {
        job.state == State::Running
            && job.task.backup().is_some()
            && (job.is_at_rows() || self.is_standby_of(job))
            && (job.node == self.parts.node || self.service().can_ingest())
    }

    /// The runner takes over the jobs that any node can run.
    fn is_standby_of(&self, job: &Job) -> bool {
        job.node != self.parts.node && !job.task.may_move()
    }

    /// Returns the row of `job`, unless the run that `job` names has ended.
    pub(super) async fn current(&self, job: &Job) -> Option<Job> {
        loop {
            match self.load(&job.name, &self.options()).await {
                Ok((row, _)) => return row.check_run(job).is_ok().then_some(row),
                Err(error) if error.code == Code::JobNotFound => return None,
                Err(_) => self.sleep(IDLE_INTERVAL).await,
            }
        }
    }

    async fn stand_by(&self, job: &Job) {
        while self.is_standby_of(job)
            && let Some(row) = self.current(job).await
        {
            if self.is_silent(&row) && self.take_over(&row).await.is_ok() {
                return self.assigned.notify_one();
            }
            self.sleep(POLL_INTERVAL).await;
        }
    }

    async fn run_parts(&self, job: &Job, turn: &Mutex<()>) {
        while let Some(part) = self.next_part(job, turn).await {
            if let Err(error) = run::run_part(self.clone(), part.clone(), job.clone()).await {
                tracing::debug!(part = part.name, why = %error, "a part has stopped on this node");
                // If this fails, the part falls silent instead.
                let _ = self.release(&part).await;
            }
            self.parts_changed.notify_waiters();
        }
    }

    /// Waits for a part and takes it. The node's workers take turns, so that only one of them polls.
    async fn next_part(&self, job: &Job, turn: &Mutex<()>) -> Option<Job> {
        let _turn = turn.lock().await;
        loop {
            let changed = self.parts_changed.notified();
            self.current(job).await.filter(Job::is_at_rows)?;
            match self.take_part(job).await {
                Ok(Some(part)) => return Some(part),
                Err(error) if error.code == Code::JobConflict => {}
                Ok(None) | Err(_) => _ = self.service().env().timeout(IDLE_INTERVAL, changed).await,
            }
        }
    }

    async fn take_part(&self, job: &Job) -> Result<Option<Job>> {
        let (node, options) = (self.parts.node, self.options());
        let mut parts = self.parts_of(job, &options).await?;
        // After a failure, this node stays out until another has taken that part.
        if parts.iter().any(|it| (it.state, it.node) == (State::Failed, node)) {
            return Ok(None);
        }
        parts.retain(|it| self.may_take(it, job));
        // Nodes look in different places, so that they rarely race.
        let Some(index) = (node.get() as usize).checked_rem(parts.len()) else { return Ok(None) };
        let take = |row: &mut Job| {
            if !self.may_take(row, job) {
                return fail(Code::JobConflict, "another node runs the part");
            }
            (row.node, row.run, row.state, row.error) = (node, row.run + 1, State::Running, None);
            Ok(())
        };
        self.update(&parts[index].name, &options, take).await.map(Some)
    }
}
