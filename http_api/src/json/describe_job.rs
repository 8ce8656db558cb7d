//! Describes the state and progress of a job.
use super::Gateway;
use troupe_jobs::{Destination, ForeignJob, Job, JobDetails, Jobs, Position, State, Task};
use troupe_json::convert::Convert;
use troupe_json::jobs::{INEXACT_RAW, JobOut, JobRangeOut, PointInTime, shown_key};
use troupe_types::UnixMillis;
use troupe_types::pd::homes::Area;

const NO_MATCH: &str = "no keys were restored: the backup has none in this range at this time; check the prefix, space and keyspace";

const NO_RAW: &str = "without cluster.raw-history, raw keys are not sent";

/// Another program's work is in trouble once it is this far behind. A log backup saves its progress every
/// few minutes.
const MAX_FOREIGN_LAG_MS: u64 = 600_000;

fn state_name(state: State) -> &'static str {
    match state {
        State::Running => "running",
        State::Paused => "paused",
        State::Failed => "failed",
        State::Done => "done",
    }
}

/// Describes the work of another program. That records no error if it has stopped, so its lag stands for one.
pub(crate) fn foreign(job: ForeignJob, now: UnixMillis) -> JobOut {
    let lag_ms = now.get().saturating_sub(job.checkpoint.physical_ms());
    let silence = (job.state == State::Running && lag_ms > MAX_FOREIGN_LAG_MS).then(|| {
        let (minutes, program) = (lag_ms / 60_000, job.program.name);
        format!("it is {minutes} minutes behind; check that {program} is running and keeps up")
    });
    JobOut {
        name: job.name,
        kind: job.program.kind,
        state: state_name(job.state),
        location: job.location,
        ranges: vec![JobRangeOut::from(&job.range)],
        node: 0,
        nodes: None,
        restored: None,
        skipped: None,
        created: job.start.into(),
        batches: 0,
        rows: 0,
        bytes: 0,
        total_bytes: None,
        next_key: None,
        resolved: Some(job.checkpoint.into()),
        lag_ms: (job.state != State::Done).then_some(lag_ms),
        error: job.error.or(silence),
        note: Some(job.program.control),
    }
}

fn location(task: &Task) -> Option<String> {
    match task {
        Task::Backup { to: name, .. }
        | Task::Restore { from: name, .. }
        | Task::Verify { from: name, .. }
        | Task::Feed { to: Destination::Files(name), .. } => Some(name.clone()),
        Task::Feed { to: Destination::Webhook(to) | Destination::Cluster(to), .. } => {
            // The rest of a URL may hold a secret.
            let origin =
                |url: &String| url.split(['/', '?', '#']).take(3).collect::<Vec<_>>().join("/");
            Some(to.urls.iter().map(origin).collect::<Vec<_>>().join(","))
        }
        Task::Flashback => None,
    }
}

impl Convert<(Job, &Jobs, UnixMillis), Gateway> for JobOut {
    fn convert((job, jobs, now): (Job, &Jobs, UnixMillis)) -> Self {
        let (position, node) = (&job.checkpoint.position, job.node.get());
        let follows =
            job.state != State::Done && matches!(job.task, Task::Backup { .. } | Task::Feed { .. });
        let remedy = match job.task.may_move() {
            true => "another node will take over",
            false => {
                "unless another node takes over, restart that node, or shut it down and then run `troupe job resume --here` on another"
            }
        };
        let note = match job.task {
            Task::Restore { .. }
                if job.state == State::Done
                    && job.checkpoint.rows == 0
                    && !job.ranges.is_empty() =>
            {
                Some(NO_MATCH)
            }
            Task::Feed { .. } => job.has_inexact_raw.then_some(NO_RAW),
            _ => job.has_inexact_raw.then_some(INEXACT_RAW),
        };
        let silence = jobs
            .is_silent(&job)
            .then(|| format!("node {node} has stopped reporting progress; {remedy}"));
        Self {
            kind: job.task.kind(),
            state: state_name(job.state),
            location: location(&job.task),
            ranges: job.ranges.iter().map(JobRangeOut::from).collect(),
            node,
            nodes: None,
            restored: None,
            skipped: None,
            created: job.id.into(),
            batches: job.checkpoint.batches,
            rows: job.checkpoint.rows,
            bytes: job.checkpoint.bytes,
            total_bytes: job.total_bytes,
            next_key: match position {
                // A key of a strict home is not in the job's row.
                Position::Rows(key) if Area::split(key).is_none() => shown_key(key),
                Position::Rows(_) | Position::Changes(_) => None,
            },
            resolved: position.resolved().map(PointInTime::from),
            lag_ms: position
                .resolved()
                .filter(|_| follows)
                .map(|ts| now.get().saturating_sub(ts.physical_ms())),
            error: silence.or(job.error),
            note,
            name: job.name,
        }
    }
}

impl Convert<(Self, JobDetails), Gateway> for JobOut {
    fn convert((job, JobDetails { nodes, report }): (Self, JobDetails)) -> Self {
        let nodes =
            Some(Vec::from_iter(nodes.iter().map(|it| it.get()))).filter(|it| !it.is_empty());
        let (restored, skipped) = report.map(|it| (it.restored, it.skipped)).unzip();
        Self { nodes, restored, skipped, ..job }
    }
}
