//! The barriers that keep the versions that jobs need.
use crate::job::Job;
use crate::{Jobs, Result};
use std::time::Duration;
use troupe_actors::client::background::gc::core::life_time;
use troupe_actors::client::kv_service::CallOptions;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::txn::LockInfo;
use troupe_types::txn::gc::GcBarrier;
use troupe_types::{Timestamp, UnixMillis, to_millis};

impl Jobs {
    /// Keeps the versions that `job` needs from its checkpoint on.
    pub(crate) async fn set_barrier(&self, job: &Job, options: &CallOptions) -> Result<()> {
        let Some(ts) = job.oldest_needed().filter(|_| !planted!(NoJobBarrier)) else {
            return Ok(());
        };
        // A job that falls ever further behind must not hold garbage collection back forever either.
        let since = job
            .checkpoint
            .position
            .resolved()
            .map_or(self.service().cluster_time().get(), |ts| ts.max(job.id).physical_ms());
        let expires_at = Some(UnixMillis(since.saturating_add(to_millis(self.parts.hold))));
        let barrier = GcBarrier { service: barrier_name(job), ts, expires_at };
        self.service().pd(PdRequest::SetGcBarrier(barrier), options.deadline).await.map(drop)
    }

    /// Best effort: the barrier expires anyway.
    pub(crate) async fn remove_barrier(&self, job: &Job, options: &CallOptions) {
        if let Err(error) = self
            .service()
            .pd(PdRequest::RemoveGcBarrier { service: barrier_name(job) }, options.deadline)
            .await
        {
            tracing::warn!(job = job.name, %error, "cannot remove the job's barrier");
        }
    }

    /// Resolves `lock` if garbage collection would have done so but for the barriers of jobs.
    pub(crate) async fn break_if_too_old(&self, lock: &LockInfo) -> Result<()> {
        let (service, options) = (self.service(), self.options());
        let ask = |request| service.pd(request, options.deadline);
        let now = service.timestamp(&options).await?;
        if let PdReply::Schedule(ScheduleReply::Settings(settings)) =
            ask(ScheduleRequest::Settings.into()).await?
            && let PdReply::Gc(state) = ask(PdRequest::GcState).await?
            && lock.start_ts
                < safe_point_without_jobs(
                    now,
                    life_time(self.parts.life_time, &settings),
                    &state.barriers,
                )
        {
            service.break_lock(lock, &options).await?;
        }
        Ok(())
    }
}

pub(crate) fn safe_point_without_jobs(
    now: Timestamp,
    life_time: Duration,
    barriers: &[GcBarrier],
) -> Timestamp {
    let target = Timestamp::compose(now.physical_ms().saturating_sub(to_millis(life_time)), 0);
    barriers
        .iter()
        .filter(|it| !it.service.starts_with(GcBarrier::JOB_PREFIX))
        .map(|it| it.ts)
        .fold(target, Timestamp::min)
}

fn barrier_name(job: &Job) -> String {
    format!("{}{}.{}", GcBarrier::JOB_PREFIX, job.name, job.id)
}
