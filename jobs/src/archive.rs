//! A backup: file 0 describes it, and each further file holds one batch.
//!
//! ```text
//! 0000000000.backup     the manifest and the layout
//! 0000000001.backup …   rows, then changes. With parts, file 1 has no rows, and says where each part ends
//! 0-part-N/             the rows of one range, as a backup of its own
//! 0-definitions/        indexes, users and the like; a further file after each change
//! 0-nodes/              markers of the nodes that can write here, which no restore needs
//! ```
//! The folders sort before the files, so that a search for the last file need not list them.
use crate::folder::{Folder, MISPLACED};
use crate::job::{Batch, Checkpoint, Job, Position, Secret};
use crate::location::Location;
use crate::parts::divide::MAX_PARTS;
use crate::{Jobs, Outside, Result, fail, format};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
pub use troupe_types::report::backup::{BackupInfo, Manifest};
use troupe_types::{Code, KeyRange, Timestamp};

/// What a backup has besides its own batches. One of format 1 has nothing else.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub parts: Vec<KeyRange>,
    pub has_definitions: bool,
}

pub(crate) fn part_folder(number: usize) -> String {
    format!("0-part-{number}")
}

/// Returns whether each key is in exactly one of `parts`, and they are in order.
pub(crate) fn covers_all_keys(parts: &[KeyRange]) -> bool {
    parts.first().zip(parts.last()).is_some_and(|(a, z)| a.start.is_empty() && z.end.is_empty())
        && parts.windows(2).all(|it| it[0].start < it[0].end && it[0].end == it[1].start)
}

pub(crate) struct Archive {
    pub location: Location,
    pub key: Option<Secret>,
}

impl Jobs {
    /// Opens the backup that `job` reads or writes.
    pub(crate) fn archive_of(&self, job: &Job) -> Result<Archive> {
        let (name, key) = job.task.backup().expect("invariant: the job uses a backup");
        Archive::open(name, &*self.parts.outside, key)
    }
}

impl Archive {
    pub(crate) fn open(name: &str, outside: &dyn Outside, key: Option<Secret>) -> Result<Self> {
        Ok(Self { location: Location::open(name, outside, "backup")?, key })
    }

    pub(crate) fn definitions(&self) -> Self {
        Self { location: self.location.child("0-definitions"), key: self.key }
    }

    pub(crate) async fn header(&self) -> Result<(Manifest, Layout)> {
        let file = self.location.read(0).await?;
        match format::version(&file) {
            Some(1) => Ok((self.decode(0, file)?, Layout::default())),
            _ => self.decode(0, file),
        }
    }

    /// Returns the keys and the last checkpoint of each part. The backup must have all rows.
    pub(crate) async fn parts(&self) -> Result<Vec<(KeyRange, Checkpoint)>> {
        let (manifest, Layout { parts, .. }) = self.header().await?;
        if parts.is_empty() {
            return Ok(Vec::new());
        }
        if parts.len() as u64 > MAX_PARTS || !covers_all_keys(&parts) {
            return Err(self.location.invalid(0, "is damaged"));
        }
        let (batch, ends): (Batch, Vec<Checkpoint>) = self.read(1).await?;
        if batch.end.job != manifest.job || ends.len() != parts.len() {
            return Err(self.location.invalid(1, "belongs to another backup"));
        }
        Ok(parts.into_iter().zip(ends).collect())
    }

    pub(crate) async fn read<T: DeserializeOwned>(&self, number: u64) -> Result<T> {
        self.decode(number, self.location.read(number).await?)
    }

    fn decode<T: DeserializeOwned>(&self, number: u64, file: Bytes) -> Result<T> {
        format::decode(number, file.into(), self.key.as_ref())
            .map_err(|problem| self.location.invalid(number, problem))
    }

    pub(crate) async fn create(&self, number: u64, content: &impl Serialize) -> Result<bool> {
        self.location.create(number, format::encode(number, content, self.key.as_ref())).await
    }

    /// Makes this the backup of `job`, or checks that it is and has the files up to the checkpoint.
    pub(crate) async fn claim(&self, job: &Job, layout: &Layout) -> Result<()> {
        if job.checkpoint.batches > 0 {
            return self.batch(job.id, job.checkpoint.batches).await.map(drop);
        }
        let manifest = Manifest {
            job: job.id,
            ranges: job.ranges.clone(),
            base: job.base,
            has_inexact_raw: job.has_inexact_raw,
        };
        let file = if *layout == Layout::default() {
            format::encode(0, &manifest, self.key.as_ref())
        } else {
            format::encode_as(2, 0, &(&manifest, layout), self.key.as_ref())
        };
        if self.location.create(0, file).await? || self.header().await?.0 == manifest {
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

    /// Like [`Self::batch`], but also refuses a file from another folder of the same backup.
    pub(crate) async fn own_batch(
        &self,
        manifest: &Manifest,
        folder: Folder,
        number: u64,
    ) -> Result<Batch> {
        let batch = self.batch(manifest.job, number).await?;
        if folder.admits(manifest, &batch) {
            Ok(batch)
        } else {
            Err(self.location.invalid(number, MISPLACED))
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
        match self.ending_at(last).await? {
            Some(info) => Ok(info),
            None => fail(
                Code::BackupInvalid,
                format!("the backup at {name} has not copied all rows yet"),
            ),
        }
    }

    /// Describes the files up to number `last`. Returns `None` if they do not hold all rows.
    async fn ending_at(&self, last: u64) -> Result<Option<BackupInfo>> {
        let (manifest, layout) = self.header().await?;
        if last == 0 {
            return Ok(None);
        }
        let end = self.own_batch(&manifest, Folder::of(&layout), last).await?.end;
        Ok(end.position.resolved().map(|latest| BackupInfo { manifest, latest, end }))
    }

    /// Like [`Self::inspect`], but also checks that no file is missing, which may take minutes. If `until` is
    /// set and precedes the first missing file, the backup ends before that file.
    pub(crate) async fn verify(&self, until: Option<Timestamp>) -> Result<BackupInfo> {
        let info = self.inspect().await?;
        for (number, (_, end)) in self.parts().await?.iter().enumerate() {
            check_files(&self.location.child(&part_folder(number)), end.batches).await?;
        }
        let missing = self.location.first_missing().await?;
        if missing > info.end.batches {
            return Ok(info);
        }
        let problem = match self.ending_at(missing.saturating_sub(1)).await? {
            Some(intact) if until.is_some_and(|until| until <= intact.latest) => return Ok(intact),
            Some(intact) => {
                format!("is missing; without it, the backup ends at timestamp {}", intact.latest)
            }
            None => "is missing".to_owned(),
        };
        Err(self.location.invalid(missing, &problem))
    }

    /// Checks that no file of definitions is missing. Keys can be restored without them.
    pub(crate) async fn check_definitions(&self) -> Result<()> {
        if !self.header().await?.1.has_definitions {
            return Ok(());
        }
        let folder = self.definitions().location;
        check_files(&folder, folder.last().await?.unwrap_or(0)).await
    }

    /// Checks that this backup, which `info` describes, still has all that `job` reads.
    pub(crate) fn check_holds(&self, info: &BackupInfo, job: &Job) -> Result<()> {
        let is_covered = |range: &KeyRange| info.manifest.ranges.iter().any(|it| it.covers(range));
        if info.manifest.base == job.base
            && Some(info.latest) >= job.until
            && job.ranges.iter().all(is_covered)
        {
            return Ok(());
        }
        let name = &self.location.name;
        fail(Code::BackupInvalid, format!("the backup at {name} has been replaced or truncated"))
    }

    /// Returns the number of the first file from `low` on that ends after `position`.
    pub(crate) async fn seek(
        &self,
        info: &BackupInfo,
        folder: Folder,
        mut low: u64,
        position: &Position,
    ) -> Result<u64> {
        let mut high = info.end.batches;
        while low < high {
            let middle = low.midpoint(high);
            match self.own_batch(&info.manifest, folder, middle).await?.end.position > *position {
                true => high = middle,
                false => low = middle + 1,
            }
        }
        Ok(low)
    }
}

async fn check_files(folder: &Location, last: u64) -> Result<()> {
    let missing = folder.first_missing().await?;
    if missing > last { Ok(()) } else { Err(folder.invalid(missing, "is missing")) }
}
