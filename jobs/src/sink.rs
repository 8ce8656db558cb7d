//! Where a job's batches go.
//!
//! A run starts at its saved checkpoint, so it may repeat batches, and may cut them differently. Files and
//! other clusters accept each batch number once, and otherwise say where they stand. A webhook gets repeats.
use crate::archive::{Archive, Layout};
use crate::fence::Fence;
use crate::job::{Batch, Checkpoint, Destination, Job, Task};
use crate::location::Location;
use crate::write::IngestUntil;
use crate::{Endpoint, Jobs, Result, fail};
use troupe_actors::client::kv_service::WatchEvents;
use troupe_types::{Code, codec};

/// The last line of a feed's file has this start, followed by the encoded checkpoint.
const CHECKPOINT_LINE: &str = "{\"type\":\"checkpoint\",\"state\":\"";

enum Target {
    Backup(Archive),
    Files(Location),
    Webhook(Box<dyn Endpoint>),
    Cluster(Box<dyn Endpoint>),
    Local,
    Nowhere,
}

pub(crate) struct Sink {
    jobs: Jobs,
    target: Target,
    with_old: bool,
}

impl Sink {
    pub(crate) fn new(jobs: &Jobs, job: &Job) -> Result<Self> {
        let outside = &*jobs.parts.outside;
        let target = match &job.task {
            Task::Backup { to, key, .. } => Target::Backup(Archive::open(to, outside, *key)?),
            Task::Feed { to: Destination::Files(to), .. } => {
                Target::Files(Location::open(to, outside, "ndjson")?)
            }
            Task::Feed { to: Destination::Webhook(to), .. } => {
                Target::Webhook(outside.endpoint(to, false)?)
            }
            Task::Feed { to: Destination::Cluster(to), .. } => {
                Target::Cluster(outside.endpoint(to, true)?)
            }
            Task::Restore { .. } | Task::Flashback => Target::Local,
            Task::Verify { .. } => Target::Nowhere,
        };
        Ok(Self {
            jobs: jobs.clone(),
            target,
            with_old: matches!(job.task, Task::Feed { with_old: true, .. }),
        })
    }

    /// Checks that a new job may write here.
    pub(crate) async fn check_unused(&self) -> Result<()> {
        match &self.target {
            Target::Backup(Archive { location, .. }) | Target::Files(location) => {
                location.check_empty().await
            }
            Target::Webhook(_) | Target::Cluster(_) | Target::Local | Target::Nowhere => Ok(()),
        }
    }

    /// Opens the sink for a run of `job`.
    pub(crate) async fn open(jobs: &Jobs, job: &Job, layout: &Layout) -> Result<Self> {
        let sink = Self::new(jobs, job)?;
        if let Target::Backup(archive) = &sink.target {
            archive.claim(job, layout).await?;
        }
        Ok(sink)
    }

    /// Checks that none of a backup's files has disappeared while it was being written.
    pub(crate) async fn check_complete(&self) -> Result<()> {
        if let Target::Backup(archive) = &self.target {
            archive.verify(None).await?;
            archive.check_definitions().await?;
        }
        Ok(())
    }

    /// Writes the empty `batch` that stands for the rows of all parts. Every run would write the same.
    pub(crate) async fn close_parts(&self, batch: &Batch, ends: &[Checkpoint]) -> Result<()> {
        if let Target::Backup(archive) = &self.target {
            archive.create(batch.end.batches, &(batch, ends)).await?;
        }
        Ok(())
    }

    /// Writes `batch` durably, and returns the checkpoint to continue from. With `ingest_until`, its
    /// rows may be ingested.
    pub(crate) async fn append(
        &mut self,
        batch: &Batch,
        fence: Fence,
        ingest_until: Option<IngestUntil<'_>>,
    ) -> Result<Checkpoint> {
        let lines = || lines(&self.jobs, batch, self.with_old);
        match &mut self.target {
            Target::Backup(archive) => return archive.append(batch).await,
            Target::Files(location) => return append_file(location, lines(), &batch.end).await,
            Target::Cluster(sender) => {
                let reply =
                    sender.post("application/octet-stream", codec::encode(batch).into()).await?;
                return codec::decode(&reply).or_else(|_| {
                    fail(
                        Code::LocationUnavailable,
                        "the destination did not respond like a Troupe cluster",
                    )
                });
            }
            Target::Webhook(sender) => {
                drop(sender.post("application/x-ndjson", lines().into()).await?)
            }
            Target::Local => self.jobs.write_all(&batch.changes, fence, ingest_until).await?,
            Target::Nowhere => {}
        }
        Ok(batch.end.clone())
    }
}

fn lines(jobs: &Jobs, batch: &Batch, with_old: bool) -> Vec<u8> {
    let (all, none) = (batch.changes.clone(), Vec::new());
    let (rows, changes) = if batch.has_rows { (all, none) } else { (none, all) };
    let changes =
        batch.end.position.resolved().map(|resolved| WatchEvents::Changes(changes, resolved));
    let parts = [WatchEvents::Rows(rows)].into_iter().chain(changes);
    parts.map(|events| (jobs.parts.render)(&events, with_old)).collect::<Vec<_>>().concat()
}

pub(crate) async fn append_file(
    location: &Location,
    mut lines: Vec<u8>,
    end: &Checkpoint,
) -> Result<Checkpoint> {
    lines.extend(format!("{CHECKPOINT_LINE}{}\"}}\n", hex::encode(codec::encode(end))).bytes());
    if location.create(end.batches, lines.into()).await? {
        return Ok(end.clone());
    }
    let file = location.read(end.batches).await?;
    let state = str::from_utf8(&file).ok().and_then(|text| {
        text.lines().next_back()?.strip_prefix(CHECKPOINT_LINE)?.strip_suffix("\"}")
    });
    let found = state.and_then(|state| codec::decode::<Checkpoint>(&hex::decode(state).ok()?).ok());
    match found.filter(|found| found.job == end.job) {
        Some(found) => Ok(found),
        None => fail(
            Code::JobConflict,
            format!(
                "{}/{} was not written by this feed",
                location.name,
                location.file_name(end.batches)
            ),
        ),
    }
}
