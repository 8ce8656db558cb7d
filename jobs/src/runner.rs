//! The runner: starts the jobs that are assigned to its node, assists with others, and takes over those of silent nodes.
//!
//! Place: node → jobs, one per node. Always restarted after a crash: its jobs resume from their checkpoints.
use crate::job::{Job, State};
use crate::parts::assist::assist;
use crate::{Jobs, Result, fail, run};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use troupe_actors::runtime::cell::slot::MailboxSlot;
use troupe_actors::runtime::cell::{ActorBehavior, Cx};
use troupe_actors::runtime::registry::ActorId;
use troupe_actors::runtime::supervision::{ChildHandle, start_service};
use troupe_types::{Code, Timestamp};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A running job saves its row every second. After this long, its node is assumed to be down.
const SILENT_AFTER_MS: u64 = 10_000;

/// Starts the node's runner under `parent`, on the caller's arbiter. Jobs compress and encrypt on that thread.
#[must_use]
pub fn start(jobs: Jobs, parent: ActorId) -> ChildHandle {
    let env = jobs.service().env().clone();
    let build = move |_| JobRunner {
        jobs: jobs.clone(),
        running: BTreeSet::new(),
        assisted: BTreeSet::new(),
    };
    start_service(&env, (parent, "jobs".to_owned()), MailboxSlot::empty(), build)
}

/// The actor that runs a node's jobs.
struct JobRunner {
    jobs: Jobs,
    running: BTreeSet<Timestamp>,
    /// Jobs and the numbers of their runs.
    assisted: BTreeSet<(Timestamp, u64)>,
}

impl Jobs {
    /// Returns whether `job` should be running, but has not been saved for a while.
    #[must_use]
    pub fn is_silent(&self, job: &Job) -> bool {
        job.state == State::Running
            && job.updated_at.get() + SILENT_AFTER_MS < self.service().cluster_time().get()
    }

    /// Moves `job` to this node, if its run is still silent.
    pub(crate) async fn take_over(&self, job: &Job) -> Result<Job> {
        self.check_inside(job, &self.options()).await?;
        let take = |row: &mut Job| {
            row.check_run(job)?;
            if !self.is_silent(row) {
                return fail(Code::JobConflict, "another node runs the job");
            }
            (row.node, row.run) = (self.parts.node, row.run + 1);
            Ok(())
        };
        self.update(&job.name, &self.options(), take).await
    }

    /// Returns the running jobs, after taking over the silent ones that any node can run.
    async fn running_jobs(&self) -> Result<Vec<Job>> {
        let mut running = Vec::new();
        for job in self.list(&self.options()).await? {
            if job.node != self.parts.node && job.task.may_move() && self.is_silent(&job) {
                running.extend(self.take_over(&job).await);
            } else if job.state == State::Running {
                running.push(job);
            }
        }
        Ok(running)
    }
}

impl JobRunner {
    fn attend(&mut self, job: Job, cx: &mut Cx<'_, Self>) {
        let (id, number) = (job.id, job.run);
        if self.jobs.needs_assistance(&job) && self.assisted.insert((id, number)) {
            cx.spawn(assist(self.jobs.clone(), job.clone()), move |runner, (), _| {
                _ = runner.assisted.remove(&(id, number))
            });
        }
        if job.node == self.jobs.parts.node && self.running.insert(id) {
            cx.spawn(run::run(self.jobs.clone(), job), move |runner, (), _| {
                _ = runner.running.remove(&id)
            });
        }
    }

    fn poll(&mut self, cx: &mut Cx<'_, Self>) {
        let jobs = self.jobs.clone();
        let found = async move {
            jobs.service().env().timeout(POLL_INTERVAL, jobs.assigned.notified()).await;
            jobs.running_jobs()
                .await
                .inspect_err(|error| tracing::debug!(%error, "cannot list the jobs; will retry"))
        };
        cx.spawn(found, |runner, running, cx| {
            running.into_iter().flatten().for_each(|job| runner.attend(job, cx));
            runner.poll(cx);
        });
    }
}

impl ActorBehavior for JobRunner {
    const KIND: &'static str = "jobs";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.poll(cx);
    }
}
