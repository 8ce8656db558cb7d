//! Checks a new job as far as possible before it starts.
use crate::archive::{Archive, BackupInfo, Layout};
use crate::job::{Checkpoint, Job, Position, Secret, State, Task};
use crate::plan::{Plan, plan_key};
use crate::sink::Sink;
use crate::table::{job_key, put, put_row};
use crate::{Destination, Jobs, Result, Takeover, fail};
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, ServiceError};
use troupe_types::key::{COORDINATOR_KEYSPACE, raw_key, txn_key};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::version::{ClusterVersion, Feature};
use troupe_types::{Class, Code, KeyRange, Timestamp, codec};

/// At this number, a new job replaces the oldest one that is done.
const MAX_JOBS: usize = 128;
const MAX_UNFINISHED: usize = 16;
const MAX_NAME_BYTES: usize = 40;
const MAX_ROW_BYTES: usize = 64 << 10;

/// A request for a job.
pub struct NewJob {
    pub name: Option<String>,
    pub task: Task,
    /// By default, all user keys.
    pub range: Option<KeyRange>,
    /// The time to start from, or to go back to. By default, the latest possible.
    pub at: Option<Timestamp>,
    pub bytes_per_second: Option<u64>,
    pub interval: Option<Duration>,
}

/// Returns the users' keyspaces in both key spaces.
pub(crate) fn user_keys() -> [KeyRange; 2] {
    [raw_key, txn_key].map(|key| KeyRange::new(key(0, b""), key(COORDINATOR_KEYSPACE, b"")))
}

impl Jobs {
    /// Describes the backup at `location`.
    pub async fn inspect(&self, location: &str, key: Option<Secret>) -> Result<BackupInfo> {
        Archive::open(location, &*self.parts.outside, key)?.verify(None).await
    }

    /// Creates a job for keys and values, which this node then runs.
    pub async fn create(&self, new: NewJob, options: &CallOptions) -> Result<Job> {
        self.create_with(new, Takeover::DATA_ONLY, options).await
    }

    /// Like [`Self::create`], but a job without a range treats definitions as `takeover` says.
    pub async fn create_with(
        &self,
        new: NewJob,
        mut takeover: Takeover,
        options: &CallOptions,
    ) -> Result<Job> {
        let id = if new.task.is_endless() {
            self.service().start_of_changes(options).await?
        } else {
            self.service().timestamp(options).await?
        };
        let mut job = self.draft(&new, id)?;
        let taken = fail(Code::JobConflict, format!("there is already a job named {}", job.name));
        if self.read_row::<Job>(job_key(&job.name), options).await?.is_some() {
            return taken;
        }
        let is_upgraded = job.task.backup().is_some() && self.is_upgraded(options).await?;
        let mut with_definitions = new.range.is_none() && !takeover.is_data_only;
        let planned = async {
            if !new.task.reads_backup() {
                self.check_inside(&job, options).await?;
                return self.plan_read(&mut job, new.range.is_some(), options).await;
            }
            let archive = self.archive_of(&job)?;
            plan_restore(&mut job, &archive.inspect().await?, new.at)?;
            let (_, layout) = archive.header().await?;
            if !is_upgraded
                && (layout != Layout::default() || matches!(job.task, Task::Verify { .. }))
            {
                return fail(
                    Code::NotSupported,
                    "some nodes run a build that is too old for this job; upgrade them first",
                );
            }
            with_definitions &= layout.has_definitions;
            if takeover.is_definitions_only {
                if !with_definitions {
                    return fail(Code::BadParameter, "the backup holds no definitions");
                }
                (job.ranges, job.total_bytes, job.has_inexact_raw) = (Vec::new(), None, false);
                job.until = Some(job.base);
            }
            // Encryption also proves who has written the backup.
            takeover.with_users |= archive.key.is_some();
            self.check_inside(&job, options).await?;
            self.check_no_keys(&job, options).await
        };
        let timed_out = fail(
            Code::LocationUnavailable,
            "the deadline passed while the job's location and range were being checked; try a longer timeout",
        );
        self.service().env().within(options.deadline, planned).await.unwrap_or(timed_out)?;
        if matches!(new.task, Task::Feed { with_rows: false, .. }) {
            self.service().keep_writes_above(id, &job.ranges, options).await?;
        }
        self.make_room(&job, options).await?;
        self.set_barrier(&job, options).await?;
        let mut rows = vec![put(&job)];
        if is_upgraded {
            let at = new.at.unwrap_or(Timestamp::MAX);
            rows.push(put_row(
                plan_key(&job),
                &Plan { with_definitions, takeover, at, report: None },
            ));
        }
        let saved = self.if_unchanged(job_key(&job.name), Timestamp::ZERO, rows, options).await;
        let is_rejected = match &saved {
            Ok(is_saved) => !is_saved,
            Err(error) => error.code.class() != Class::Unknown,
        };
        if is_rejected {
            self.remove_barrier(&job, &self.options()).await;
        }
        self.assigned.notify_one();
        if saved? { Ok(job) } else { taken }
    }

    /// A node of a new cluster accepts requests before it has learnt the cluster version.
    async fn is_upgraded(&self, options: &CallOptions) -> Result<bool> {
        if self.service().can_ingest() {
            return Ok(true);
        }
        match self.service().pd(PdRequest::Cluster, options.deadline).await? {
            PdReply::Cluster(view) => Ok(ClusterVersion::of(&view.nodes).allows(Feature::BulkData)),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    fn draft(&self, new: &NewJob, id: Timestamp) -> Result<Job> {
        let name = new.name.clone().unwrap_or_else(|| format!("{}-{id}", new.task.kind()));
        if !(1..=MAX_NAME_BYTES).contains(&name.len())
            || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        {
            return fail(
                Code::BadParameter,
                format!(
                    "a job's name must consist of 1 to {MAX_NAME_BYTES} letters, digits, `-` or `_`"
                ),
            );
        }
        if codec::encoded_bytes(&new.task) > MAX_ROW_BYTES {
            return fail(
                Code::TooLarge,
                format!("a job's settings must not exceed {MAX_ROW_BYTES} bytes"),
            );
        }
        let base = new.at.unwrap_or(id);
        let position = if matches!(new.task, Task::Feed { with_rows: false, .. }) {
            Position::after(base)
        } else {
            Position::START
        };
        let writes_files =
            matches!(new.task, Task::Backup { .. } | Task::Feed { to: Destination::Files(_), .. });
        Ok(Job {
            name,
            id,
            task: new.task.clone(),
            ranges: new.range.clone().map_or(user_keys().into(), |range| vec![range]),
            base,
            until: matches!(new.task, Task::Backup { is_continuous: false, .. } | Task::Flashback)
                .then_some(base),
            bytes_per_second: new.bytes_per_second,
            interval: new.interval.unwrap_or(Duration::from_millis(if writes_files {
                10_000
            } else {
                500
            })),
            total_bytes: None,
            has_inexact_raw: false,
            state: State::Running,
            node: self.parts.node,
            run: 1,
            updated_at: self.service().cluster_time(),
            checkpoint: Checkpoint { job: id, position, batches: 0, rows: 0, bytes: 0 },
            error: None,
        })
    }

    /// Plans a job that reads this cluster.
    async fn plan_read(&self, job: &mut Job, has_range: bool, options: &CallOptions) -> Result<()> {
        if job.base > job.id {
            return fail(Code::BadParameter, format!("timestamp {} is in the future", job.base));
        }
        if let Err(no_history) =
            job.ranges.iter().try_for_each(|it| self.service().check_has_history(it))
        {
            job.has_inexact_raw = true;
            let wants_present = job.until == Some(job.id);
            match job.task {
                Task::Backup { .. } if wants_present || !has_range => {}
                _ if has_range => return Err(no_history),
                _ => job.ranges.retain(|range| !range.is_raw()),
            }
        }
        for range in job.ranges.iter().filter(|_| job.base < job.id) {
            self.service().check_not_given_up(range, job.base, options).await?;
        }
        if job.task.is_endless() && job.interval > self.parts.hold / 2 {
            return fail(Code::BadParameter, "`interval` must not exceed half of jobs.hold");
        }
        Sink::new(self, job)?.check_unused().await
    }

    async fn check_no_keys(&self, job: &Job, options: &CallOptions) -> Result<()> {
        for range in job.written_ranges() {
            let mut rest = Some(range);
            while let Some(range) = rest {
                let page = self.service().rows_at(&range, job.id, 1, options).await?;
                if !page.changes.is_empty() {
                    return fail(
                        Code::JobConflict,
                        "the range to restore is not empty; delete its keys first, or restore under a new prefix",
                    );
                }
                rest = page.rest;
            }
        }
        Ok(())
    }

    /// Checks `job` against the existing jobs, and forgets old ones if there are too many.
    async fn make_room(&self, job: &Job, options: &CallOptions) -> Result<()> {
        let (done, unfinished): (Vec<_>, Vec<_>) =
            self.list(options).await?.into_iter().partition(|it| it.state == State::Done);
        let own = job.written_ranges();
        let overlaps = |other: &&Job| {
            other
                .written_ranges()
                .iter()
                .any(|it| own.iter().any(|own| own.intersect(it).is_some()))
        };
        if let Some(other) = unfinished.iter().find(overlaps) {
            return fail(
                Code::JobConflict,
                format!(
                    "job {} has not finished writing to this range; wait for it, resume it or delete it",
                    other.name
                ),
            );
        }
        if unfinished.len() >= MAX_UNFINISHED {
            return fail(
                Code::JobConflict,
                format!("there are already {MAX_UNFINISHED} unfinished jobs; finish or delete one"),
            );
        }
        for oldest in &done[..(done.len() + unfinished.len() + 1).saturating_sub(MAX_JOBS)] {
            // Another request may delete it first.
            let _ = self.delete(&oldest.name, options).await;
        }
        Ok(())
    }
}

fn plan_restore(
    job: &mut Job,
    BackupInfo { manifest, latest, end }: &BackupInfo,
    at: Option<Timestamp>,
) -> Result<()> {
    // A time of day stands for the end of its millisecond.
    let at = at.filter(|at| {
        at < latest || at.physical_ms() > latest.physical_ms() || at.next().logical() > 0
    });
    let (earliest, at) = (manifest.base, at.unwrap_or(*latest));
    if !(earliest..=*latest).contains(&at) {
        return fail(
            Code::BadParameter,
            format!(
                "the backup can restore timestamps from {earliest} to {latest}, but not {at}; `troupe backup inspect` shows their times"
            ),
        );
    }
    job.ranges = job
        .ranges
        .iter()
        .flat_map(|wanted| manifest.ranges.iter().filter_map(|it| it.intersect(wanted)))
        .collect();
    let Some(first) = job.ranges.first() else {
        return fail(Code::BadRange, "the backup does not cover any of this range");
    };
    job.has_inexact_raw = manifest.has_inexact_raw && first.is_raw();
    (job.base, job.until) = (earliest, Some(at));
    job.total_bytes = (job.ranges == manifest.ranges && at == *latest).then_some(end.bytes);
    Ok(())
}
