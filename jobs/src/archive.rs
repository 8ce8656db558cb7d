//! A backup: file 0 describes it, and each further file holds one batch.
use crate::job::{Batch, Checkpoint, Job, Position, Secret};
use crate::location::Location;
use crate::{Result, fail, format};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::Path;
use troupe_types::{Code, KeyRange, Timestamp};

/// The fields of the [`Job`] that wrote the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub job: Timestamp,
    pub ranges: Vec<KeyRange>,
    pub base: Timestamp,
    pub has_inexact_raw: bool,
}

/// What a backup holds.
#[derive(Clone, Debug)]
pub struct BackupInfo {
    pub manifest: Manifest,
    /// The latest timestamp that it can restore.
    pub latest: Timestamp,
    pub end: Checkpoint,
}

pub(crate) struct Archive {
    pub location: Location,
    key: Option<Secret>,
}

impl Archive {
    pub(crate) fn open(name: &str, root: &Path, key: Option<Secret>) -> Result<Self> {
        Ok(Self { location: Location::open(name, root, "backup")?, key })
    }

    async fn read<T: DeserializeOwned>(&self, number: u64) -> Result<T> {
        let file = self.location.read(number).await?;
        format::decode(number, file.into(), self.key.as_ref())
            .map_err(|problem| self.location.invalid(number, problem))
    }

    async fn create(&self, number: u64, content: &impl Serialize) -> Result<bool> {
        self.location.create(number, format::encode(number, content, self.key.as_ref())).await
    }

    /// Makes this the backup of `job`, or checks that it is and has the files up to the checkpoint.
    pub(crate) async fn claim(&self, job: &Job) -> Result<()> {
        if job.checkpoint.batches > 0 {
            return self.batch(job.id, job.checkpoint.batches).await.map(drop);
        }
        let manifest = Manifest {
            job: job.id,
            ranges: job.ranges.clone(),
            base: job.base,
            has_inexact_raw: job.has_inexact_raw,
        };
        if self.create(0, &manifest).await? || self.read::<Manifest>(0).await? == manifest {
            return Ok(());
        }
        fail(Code::JobConflict, format!("{} holds another backup", self.location.name))
    }

    /// Returns the end of `batch`, or of the batch that an earlier run has written in its place.
    pub(crate) async fn append(&self, batch: &Batch) -> Result<Checkpoint> {
        let Checkpoint { job, batches, .. } = batch.end;
        Ok(if self.create(batches, batch).await? {
            batch.end.clone()
        } else {
            self.batch(job, batches).await?.end
        })
    }

    pub(crate) async fn batch(&self, job: Timestamp, number: u64) -> Result<Batch> {
        let batch: Batch = self.read(number).await?;
        if batch.end.job == job {
            Ok(batch)
        } else {
            Err(self.location.invalid(number, "belongs to another backup"))
        }
    }

    /// Reads the first and last files. With `needs_all`, also checks that none between them is missing, which
    /// may take minutes.
    pub(crate) async fn inspect(&self, needs_all: bool) -> Result<BackupInfo> {
        let name = &self.location.name;
        let Some(last) = self.location.last().await? else {
            return fail(
                Code::BackupInvalid,
                format!(
                    "there is no backup at {name}; a folder must be below this node's jobs.directory"
                ),
            );
        };
        let manifest: Manifest = self.read(0).await?;
        if needs_all && let missing @ 1.. = self.location.count_missing(last).await? {
            return fail(Code::BackupInvalid, format!("{name} is missing {missing} of its files"));
        }
        let end = if last == 0 { None } else { Some(self.batch(manifest.job, last).await?.end) };
        match end.and_then(|end| Some((end.position.resolved()?, end))) {
            Some((latest, end)) => Ok(BackupInfo { manifest, latest, end }),
            None => fail(
                Code::BackupInvalid,
                format!("the backup at {name} has not copied all rows yet"),
            ),
        }
    }

    /// Returns the number of the first file from `low` on that ends after `position`.
    pub(crate) async fn seek(
        &self,
        info: &BackupInfo,
        mut low: u64,
        position: &Position,
    ) -> Result<u64> {
        let mut high = info.end.batches;
        while low < high {
            let middle = low.midpoint(high);
            match self.batch(info.manifest.job, middle).await?.end.position > *position {
                true => high = middle,
                false => low = middle + 1,
            }
        }
        Ok(low)
    }
}
