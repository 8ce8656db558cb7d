//! The rows that store jobs.
use crate::job::{Job, State};
use crate::parts::sharers_key;
use crate::plan::{plan_key, shares_key};
use crate::{Outside, Registry, Result, fail};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError, WatchEvents};
use troupe_types::key::{COORDINATOR_KEYSPACE, JOB_ROWS, txn_key};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::Consistency;
use troupe_types::txn::session::{Comparison, Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Code, Key, KeyRange, NodeId, Timestamp, TraceTags, codec};

const TIMEOUT: Duration = Duration::from_secs(20);

/// What jobs need from their node.
pub struct JobsParts {
    pub service: KvService,
    pub node: NodeId,
    pub outside: Box<dyn Outside>,
    /// How long old versions are kept for a job that makes no progress.
    pub hold: Duration,
    /// `gc.life-time`, which is also the longest that a transaction may take.
    pub life_time: Duration,
    /// Renders events as the JSON lines of a watch, with or without old values.
    pub render: fn(&WatchEvents, bool) -> Vec<u8>,
}

/// Creates, lists and controls the cluster's jobs. Cheap to clone. The caller checks permissions.
#[derive(Clone)]
pub struct Jobs {
    pub(crate) parts: Arc<JobsParts>,
    /// Tells this node's runner that there is a job for it.
    pub(crate) assigned: Arc<Notify>,
    /// Signals that this node has offered or ended a part. Other nodes poll.
    pub(crate) parts_changed: Arc<Notify>,
    pub(crate) registry: Option<Arc<dyn Registry>>,
}

/// What a user can do to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Pause,
    /// Continues from the checkpoint, on the same node unless `here` is set.
    Resume {
        here: bool,
    },
    /// Makes a job without an end stop once it has copied everything up to now.
    Finish,
}

pub(crate) fn row_key(table: &str, name: &str) -> Key {
    txn_key(COORDINATOR_KEYSPACE, &[JOB_ROWS, table.as_bytes(), b"/", name.as_bytes()].concat())
}

pub(crate) fn job_key(name: &str) -> Key {
    row_key(if name.contains('/') { "part" } else { "job" }, name)
}

pub(crate) fn put_row(key: Key, content: &impl Serialize) -> TxnOp {
    TxnOp::Put { key, value: codec::encode(content).into(), ttl_ms: None }
}

pub(crate) fn put(job: &Job) -> TxnOp {
    put_row(job_key(&job.name), job)
}

fn not_found(name: &str) -> ServiceError {
    ServiceError::new(Code::JobNotFound, format!("there is no job named {name:.64}"))
}

/// Hides parts from users.
fn check_not_part(name: &str) -> Result<()> {
    if name.contains('/') { Err(not_found(name)) } else { Ok(()) }
}

/// Stopping a job takes several steps, so the error of one must not claim that nothing has happened.
fn half_done(name: &str, error: ServiceError) -> ServiceError {
    if error.code == Code::JobNotFound {
        return error;
    }
    let detail =
        format!("job {name} may not have stopped yet; repeat the request: {}", error.detail);
    ServiceError::new(Code::TxnOutcomeUnknown, detail)
}

fn decode<T: DeserializeOwned>(row: &Bytes) -> Result<T> {
    codec::decode(row)
        .map_err(|error| ServiceError::new(Code::Corruption, format!("cannot read a job: {error}")))
}

impl Jobs {
    /// Creates the handle. [`crate::start`] starts the actor that runs jobs.
    #[must_use]
    pub fn new(parts: JobsParts) -> Self {
        Self {
            parts: parts.into(),
            assigned: Arc::default(),
            parts_changed: Arc::default(),
            registry: None,
        }
    }

    /// Lets backups hold the definitions in `registry` too.
    #[must_use]
    pub fn with_registry(self, registry: Arc<dyn Registry>) -> Self {
        Self { registry: Some(registry), ..self }
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.service().env().spawner.sleep(duration).await;
    }

    pub(crate) async fn pd(&self, request: impl Into<PdRequest>) -> Result<PdReply> {
        self.service().pd(request.into(), self.options().deadline).await
    }

    pub(crate) fn service(&self) -> &KvService {
        &self.parts.service
    }

    /// Returns the options for one step of a job.
    pub(crate) fn options(&self) -> CallOptions {
        let (deadline, memory) =
            (self.service().env().now().after(TIMEOUT), self.service().memory().own_share());
        CallOptions {
            deadline,
            consistency: Consistency::Leader,
            tags: TraceTags::NONE,
            memory,
            caller: Caller::Trusted,
        }
    }

    /// Returns a row's content and version.
    pub(crate) async fn read_row<T: DeserializeOwned>(
        &self,
        key: Key,
        options: &CallOptions,
    ) -> Result<Option<(T, Timestamp)>> {
        let (row, _) = self.service().txn_get(key, None, options).await?;
        row.map(|row| Ok((decode(&row.value)?, row.commit_ts))).transpose()
    }

    /// Returns the rows whose keys start with `prefix`.
    pub(crate) async fn read_rows<T: DeserializeOwned>(
        &self,
        prefix: &Key,
        options: &CallOptions,
    ) -> Result<Vec<(Key, T)>> {
        let (now, mut rows) = (self.service().timestamp(options).await?, Vec::new());
        let mut rest = Some(KeyRange::prefix(prefix));
        while let Some(range) = rest {
            let page = self.service().rows_at(&range, now, 1 << 20, options).await?;
            for (key, row) in page.changes.into_iter().filter_map(|it| Some((it.id.key, it.new?))) {
                rows.push((key, decode(&row.value)?));
            }
            rest = page.rest;
        }
        Ok(rows)
    }

    /// Runs `then` if the row `key` still has `version`, which is 0 for a missing row.
    pub(crate) async fn if_unchanged(
        &self,
        key: Key,
        version: Timestamp,
        then: Vec<TxnOp>,
        options: &CallOptions,
    ) -> Result<bool> {
        let conditions =
            vec![TxnCompare { key, condition: Condition::Version(Comparison::Eq, version) }];
        Ok(self
            .service()
            .txn_once(OneShot { conditions, then, ..OneShot::default() }, options)
            .await?
            .succeeded)
    }

    pub(crate) async fn save(
        &self,
        job: &Job,
        version: Timestamp,
        options: &CallOptions,
    ) -> Result<bool> {
        self.if_unchanged(job_key(&job.name), version, vec![put(job)], options).await
    }

    pub(crate) async fn load(&self, name: &str, options: &CallOptions) -> Result<(Job, Timestamp)> {
        self.read_row(job_key(name), options).await?.ok_or_else(|| not_found(name))
    }

    /// Returns a job as it was last saved, or `JOB_NOT_FOUND`.
    pub async fn get(&self, name: &str, options: &CallOptions) -> Result<Job> {
        check_not_part(name)?;
        Ok(self.load(name, options).await?.0)
    }

    /// Returns all jobs, oldest first.
    pub async fn list(&self, options: &CallOptions) -> Result<Vec<Job>> {
        let rows = self.read_rows::<Job>(&job_key(""), options).await?;
        let mut jobs = Vec::from_iter(rows.into_iter().map(|(_, job)| job));
        jobs.sort_by_key(|job| job.id);
        Ok(jobs)
    }

    /// Changes a job's row atomically.
    pub(crate) async fn update(
        &self,
        name: &str,
        options: &CallOptions,
        change: impl Fn(&mut Job) -> Result<()>,
    ) -> Result<Job> {
        self.update_with(name, &[], options, change).await
    }

    /// Changes a job's row, and runs `steps` in the same transaction.
    pub(crate) async fn update_with(
        &self,
        name: &str,
        steps: &[TxnOp],
        options: &CallOptions,
        change: impl Fn(&mut Job) -> Result<()>,
    ) -> Result<Job> {
        loop {
            let (mut job, version) = self.load(name, options).await?;
            let before = job.clone();
            change(&mut job)?;
            // The version of a paused job's row tells how long ago its run lost the lease.
            if job.state == State::Paused && job == before {
                return Ok(job);
            }
            job.updated_at = self.service().cluster_time();
            let steps = steps.iter().cloned().chain(self.rows_of(&job, &before)).collect();
            if self.if_unchanged(job_key(name), version, steps, options).await? {
                return Ok(job);
            }
        }
    }

    /// Pauses, resumes or finishes a job. Pausing returns once the job has stopped writing.
    pub async fn control(&self, name: &str, action: Action, options: &CallOptions) -> Result<Job> {
        check_not_part(name)?;
        if action == (Action::Resume { here: true }) {
            self.check_inside(&self.get(name, options).await?, options).await?;
        }
        let now = self.service().timestamp(options).await?;
        let change = |job: &mut Job| {
            match action {
                _ if job.state == State::Done => {
                    return fail(
                        Code::JobConflict,
                        format!("job {name} is already done, and has copied nothing since"),
                    );
                }
                Action::Finish if job.task.is_endless() => job.until = job.until.max(Some(now)),
                Action::Finish => {}
                Action::Pause => job.state = State::Paused,
                Action::Resume { here } => {
                    (job.state, job.error, job.run) = (State::Running, None, job.run + 1);
                    job.node = if here { self.parts.node } else { job.node };
                }
            }
            Ok(())
        };
        let job = self.update(name, options, change).await?;
        self.assigned.notify_one();
        if action == Action::Pause {
            self.until_quiet(&job, options).await.map_err(|error| half_done(name, error))?;
        }
        Ok(job)
    }

    /// Stops a job and forgets it. What it has written remains. After an error, the job may be paused.
    pub async fn delete(&self, name: &str, options: &CallOptions) -> Result<Job> {
        self.get(name, options).await?;
        self.stop_and_forget(name, options).await.map_err(|error| half_done(name, error))
    }

    async fn stop_and_forget(&self, name: &str, options: &CallOptions) -> Result<Job> {
        loop {
            let (job, version) = self.load(name, options).await?;
            if job.state == State::Running {
                self.save(&Job { state: State::Paused, ..job }, version, options).await?;
                continue;
            }
            self.until_quiet(&job, options).await?;
            let mut rows = vec![job_key(name), plan_key(&job), shares_key(&job), sharers_key(&job)];
            let parts = self.parts_of(&job, options).await?;
            rows.extend(parts.iter().map(|it| job_key(&it.name)));
            rows.extend(parts.iter().chain([&job]).filter_map(Job::checkpoint_row));
            let deletes = rows.into_iter().map(|key| TxnOp::Delete { key }).collect();
            if self.if_unchanged(job_key(name), version, deletes, options).await? {
                self.remove_barrier(&job, options).await;
                return Ok(job);
            }
        }
    }
}
