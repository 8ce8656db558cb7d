//! The runner: starts the jobs that are assigned to its node, and takes over those of silent nodes.
//!
//! Place: node → jobs, one per node. Always restarted after a crash: its jobs resume from their checkpoints.
use crate::job::{Job, State};
use crate::{Jobs, Result, fail, run};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use troupe_actors::runtime::cell::slot::MailboxSlot;
use troupe_actors::runtime::cell::{ActorBehavior, Cx};
use troupe_actors::runtime::registry::ActorId;
use troupe_actors::runtime::supervision::{ChildHandle, start_service};
use troupe_types::{Code, Timestamp};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A running job saves its row every second. After this long, its node is assumed to be down.
const SILENT_AFTER_MS: u64 = 10_000;

/// Starts the node's runner under `parent`, on the caller's arbiter. Jobs compress and encrypt on that thread.
#[must_use]
pub fn start(jobs: Jobs, parent: ActorId) -> ChildHandle {
    let env = jobs.service().env().clone();
    let build = move |_| JobRunner { jobs: jobs.clone(), running: BTreeSet::new() };
    start_service(&env, (parent, "jobs".to_owned()), MailboxSlot::empty(), build)
}

/// The actor that runs a node's jobs.
struct JobRunner {
    jobs: Jobs,
    running: BTreeSet<Timestamp>,
}

impl Jobs {
    /// Returns whether `job` should be running, but has not been saved for a while.
    #[must_use]
    pub fn is_silent(&self, job: &Job) -> bool {
        job.state == State::Running
            && job.updated_at.get() + SILENT_AFTER_MS < self.service().cluster_time().get()
    }

    /// Returns the jobs that this node should be running.
    async fn own_jobs(&self) -> Result<Vec<Job>> {
        let (options, node) = (self.options(), self.parts.node);
        let is_abandoned =
            |job: &Job| job.node != node && job.task.may_move() && self.is_silent(job);
        let take_over = |job: &mut Job| {
            if !is_abandoned(job) {
                return fail(Code::JobConflict, "another node runs the job");
            }
            (job.node, job.run) = (node, job.run + 1);
            Ok(())
        };
        let mut own = Vec::new();
        for job in self.list(&options).await? {
            if is_abandoned(&job) {
                own.extend(self.update(&job.name, &options, take_over).await);
            } else if job.node == node && job.state == State::Running {
                own.push(job);
            }
        }
        Ok(own)
    }
}

impl JobRunner {
    fn poll(&mut self, cx: &mut Cx<'_, Self>) {
        let jobs = self.jobs.clone();
        let found = async move {
            jobs.service().env().timeout(POLL_INTERVAL, jobs.assigned.notified()).await;
            jobs.own_jobs()
                .await
                .inspect_err(|error| tracing::debug!(%error, "cannot list the jobs; will retry"))
        };
        cx.spawn(found, |runner, own, cx| {
            for job in own.into_iter().flatten().filter(|job| runner.running.insert(job.id)) {
                let id = job.id;
                cx.spawn(run::run(runner.jobs.clone(), job), move |runner, (), _| {
                    _ = runner.running.remove(&id)
                });
            }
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
