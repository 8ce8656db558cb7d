//! A backup: file 0 describes it, and each further file holds one batch.
use crate::job::{Batch, Checkpoint, Job, Position, Secret};
use crate::location::Location;
use crate::{Outside, Result, fail, format};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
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
    pub(crate) fn open(name: &str, outside: &dyn Outside, key: Option<Secret>) -> Result<Self> {
        Ok(Self { location: Location::open(name, outside, "backup")?, key })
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

    /// Reads the first and last files.
    pub(crate) async fn inspect(&self) -> Result<BackupInfo> {
        let name = &self.location.name;
        let Some(last) = self.location.last().await? else {
            let hint = if name.contains("://") {
                ""
            } else {
                "; a folder must be below this node's jobs.directory"
            };
            return fail(Code::BackupInvalid, format!("there is no backup at {name}{hint}"));
        };
        match self.ending_at(self.read(0).await?, last).await? {
            Some(info) => Ok(info),
            None => fail(
                Code::BackupInvalid,
                format!("the backup at {name} has not copied all rows yet"),
            ),
        }
    }

    /// Describes the files up to number `last`. Returns `None` if they do not hold all rows.
    async fn ending_at(&self, manifest: Manifest, last: u64) -> Result<Option<BackupInfo>> {
        if last == 0 {
            return Ok(None);
        }
        let end = self.batch(manifest.job, last).await?.end;
        Ok(end.position.resolved().map(|latest| BackupInfo { manifest, latest, end }))
    }

    /// Like [`Self::inspect`], but also checks that no file is missing, which may take minutes. If `until` is
    /// set and precedes the first missing file, the backup ends before that file.
    pub(crate) async fn verify(&self, until: Option<Timestamp>) -> Result<BackupInfo> {
        let info = self.inspect().await?;
        let missing = self.location.first_missing().await?;
        if missing > info.end.batches {
            return Ok(info);
        }
        let problem = match self.ending_at(info.manifest, missing.saturating_sub(1)).await? {
            Some(intact) if until.is_some_and(|until| until <= intact.latest) => return Ok(intact),
            Some(intact) => {
                format!("is missing; without it, the backup ends at timestamp {}", intact.latest)
            }
            None => "is missing".to_owned(),
        };
        Err(self.location.invalid(missing, &problem))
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
