//! Where a job's batches come from. A source keeps its progress if a call fails.
use crate::archive::{Archive, BackupInfo};
use crate::folder::{Folder, MISPLACED};
use crate::job::{Batch, Checkpoint, Destination, Job, Position, Task};
use crate::shrink::Limit;
use crate::{Jobs, Result, fail};
use std::collections::VecDeque;
use troupe_actors::client::kv_service::{ChangePage, ChangeReader};
use troupe_types::changes::{Change, ChangeId};
use troupe_types::key::PREFIX_LEN;
use troupe_types::{Code, Footprint, Key, KeyRange, Moment, Timestamp};

/// A batch ends after about this many bytes. It splits a transaction only if that alone is larger.
const BATCH_BYTES: u64 = 4 << 20;

/// Another cluster applies a batch in one transaction, so its batches are smaller if possible.
const CLUSTER_BATCH_BYTES: u64 = 512 << 10;

pub(crate) type Part = (Vec<Change>, Position);

pub(crate) struct Source {
    jobs: Jobs,
    /// Its checkpoint is the end of the last batch returned.
    job: Job,
    backup: Option<Backup>,
    tail: Option<Tail>,
    limit: Option<Limit>,
    /// What `limit` has cut off the last batch.
    rest: VecDeque<Part>,
}

impl Source {
    /// If `job` is a part, `whole` is its job.
    pub(crate) async fn open(
        jobs: &Jobs,
        job: Job,
        whole: Option<&Job>,
        limit: Option<Limit>,
    ) -> Result<Self> {
        let mut backup = None;
        if job.task.reads_backup() {
            let whole = whole.map(|it| jobs.archive_of(it)).transpose()?;
            backup = Some(Backup::open(jobs.archive_of(&job)?, &job, whole.as_ref()).await?);
        }
        Ok(Self { jobs: jobs.clone(), job, backup, tail: None, limit, rest: VecDeque::new() })
    }

    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        &self.job.checkpoint
    }

    /// Returns when to ask for the next batch.
    pub(crate) fn due_at(&self) -> Moment {
        self.tail
            .as_ref()
            .and_then(|tail| tail.caught_up_at)
            .filter(|_| self.rest.is_empty())
            .map_or(Moment(0), |at| at.after(self.job.interval))
    }

    /// Returns the next batch. The job must not have finished.
    pub(crate) async fn next(&mut self) -> Result<Batch> {
        loop {
            if let Some((changes, position)) = self.rest.pop_front() {
                let batch = Batch::after(&self.job.checkpoint, changes, position);
                self.job.checkpoint = batch.end.clone();
                return Ok(batch);
            }
            let part = self.read().await?;
            self.rest = match self.limit {
                Some(limit) => limit.cut(part, self.job.checkpoint.position.resolved().is_none()),
                None => [part].into(),
            };
        }
    }

    async fn read(&mut self) -> Result<Part> {
        Ok(match (&mut self.backup, &self.job.checkpoint.position) {
            (Some(backup), _) => backup.read(&self.job).await?,
            (None, Position::Rows(from)) => self.rows(from.clone()).await?,
            (None, Position::Changes(from)) => {
                self.tail
                    .get_or_insert_with(|| Tail::new(&self.jobs, &self.job, from))
                    .read(&self.jobs)
                    .await?
            }
        })
    }

    async fn rows(&self, mut from: Key) -> Result<Part> {
        /// Lets a job show and save its progress through many Regions with few rows.
        const MAX_PAGES: usize = 256;
        let max_bytes = batch_bytes(&self.job);
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for _ in 0..MAX_PAGES {
            let Some(range) = remaining(&self.job.ranges, &from) else {
                return Ok((rows, Position::after(self.job.base)));
            };
            if bytes >= max_bytes {
                break;
            }
            let mut page = self.page(&range, max_bytes.min(BATCH_BYTES / 2)).await?;
            // Count the values that a flashback replaces too: a write must read those that are indexed.
            bytes += page.changes.footprint();
            if self.job.task == Task::Flashback {
                page.changes.iter_mut().for_each(|change| change.new = change.old.take());
            }
            rows.extend(page.changes);
            from = page.rest.map_or(range.end, |rest| rest.start);
        }
        Ok((rows, Position::Rows(from)))
    }

    async fn page(&self, range: &KeyRange, max_bytes: u64) -> Result<ChangePage> {
        let (service, options, job) = (self.jobs.service(), self.jobs.options(), &self.job);
        if job.task == Task::Flashback {
            service.diff(range, (job.base, job.id), &options).await
        } else if job.base < job.id {
            service.intact_rows_at(range, job.base, max_bytes, &options).await
        } else {
            // Later drops spare the job's history. One that was under way costs only rows that it was removing.
            service.rows_at(range, job.base, max_bytes, &options).await
        }
    }
}

fn batch_bytes(job: &Job) -> u64 {
    let is_replica = matches!(job.task, Task::Feed { to: Destination::Cluster(_), .. });
    job.bytes_per_second.unwrap_or(u64::MAX).min(if is_replica {
        CLUSTER_BATCH_BYTES
    } else {
        BATCH_BYTES
    })
}

/// Returns the first part of `ranges` from `key` on.
fn remaining(ranges: &[KeyRange], key: &Key) -> Option<KeyRange> {
    ranges.iter().find_map(|range| range.intersect(&KeyRange::new(key.clone(), Key::new())))
}

/// Follows this cluster's changes.
struct Tail {
    reader: ChangeReader,
    batch_bytes: u64,
    /// Read, but not yet returned.
    pending: Vec<Change>,
    upto: Option<(Timestamp, Moment)>,
    /// When the last batch was up to date, if it was.
    caught_up_at: Option<Moment>,
}

impl Tail {
    fn new(jobs: &Jobs, job: &Job, from: &ChangeId) -> Self {
        let ranges = job.ranges.iter().filter(|range| !(range.is_raw() && job.has_inexact_raw));
        let with_old = matches!(job.task, Task::Feed { with_old: true, .. });
        Self {
            reader: jobs.service().changes(ranges.cloned().collect(), from.clone(), with_old),
            batch_bytes: batch_bytes(job),
            pending: Vec::new(),
            upto: None,
            caught_up_at: None,
        }
    }

    fn is_full(&self) -> bool {
        let has_whole_commit =
            self.pending.first().is_some_and(|first| first.id.ts < self.reader.position().ts);
        self.pending.footprint() >= if has_whole_commit { self.batch_bytes } else { BATCH_BYTES }
    }

    async fn read(&mut self, jobs: &Jobs) -> Result<Part> {
        let (upto, asked_at) = match self.upto {
            Some(upto) => upto,
            None => *self.upto.insert((
                jobs.service().timestamp(&jobs.options()).await?,
                jobs.service().env().now(),
            )),
        };
        while self.reader.position().resolved() < upto && !self.is_full() {
            self.pending.extend(self.reader.read(upto, &jobs.options()).await?);
        }
        self.caught_up_at =
            self.upto.take_if(|_| self.reader.position().resolved() >= upto).and(Some(asked_at));
        Ok(whole_commits(&mut self.pending, self.reader.position()))
    }
}

/// Takes the changes of complete commits from `pending`, which ends at `end`. If there are none, takes all.
pub(crate) fn whole_commits(pending: &mut Vec<Change>, end: &ChangeId) -> Part {
    match pending.partition_point(|change| change.id.ts < end.ts) {
        0 => (std::mem::take(pending), Position::Changes(end.clone())),
        count => (pending.drain(..count).collect(), Position::after(end.resolved())),
    }
}

/// Reads the part of a backup that a restore needs.
struct Backup {
    archive: Archive,
    info: BackupInfo,
    folder: Folder,
    /// No earlier file is needed.
    next_file: u64,
}

impl Backup {
    /// If `job` is a part, `whole` is the backup that its job reads.
    async fn open(archive: Archive, job: &Job, whole: Option<&Archive>) -> Result<Self> {
        // Otherwise the files have been listed before. If one is missing now, reading it fails.
        let is_first = job.checkpoint.batches == 0 && whole.is_none();
        let info =
            if is_first { archive.verify(job.until).await } else { archive.inspect().await }?;
        archive.check_holds(&info, job)?;
        let parts = match whole {
            Some(whole) => whole.parts().await?,
            None => Vec::new(),
        };
        let own = parts.iter().find(|(keys, _)| job.ranges.iter().all(|it| keys.covers(it)));
        let folder = match own {
            None => Folder::of(&archive.header().await?.1),
            Some((_, end)) if *end == info.end => Folder::Part(end.batches),
            Some(_) => return Err(archive.location.invalid(info.end.batches, MISPLACED)),
        };
        // Each batch stands for a later file than the one before.
        Ok(Self { archive, info, folder, next_file: job.checkpoint.batches + 1 })
    }

    async fn file(&self, number: u64) -> Result<Batch> {
        self.archive.own_batch(&self.info.manifest, self.folder, number).await
    }

    /// Returns the first file that ends after `from`, and its number. That is usually the next one.
    async fn file_after(&self, from: &Position) -> Result<(u64, Batch)> {
        match self.file(self.next_file).await {
            Ok(batch) if batch.end.position > *from => Ok((self.next_file, batch)),
            Err(error) if error.code != Code::BackupInvalid => Err(error),
            Ok(_) | Err(_) => {
                let number =
                    self.archive.seek(&self.info, self.folder, self.next_file, from).await?;
                Ok((number, self.file(number).await?))
            }
        }
    }

    async fn read(&mut self, job: &Job) -> Result<Part> {
        let until = job.until.unwrap_or(self.info.latest);
        let from = match &job.checkpoint.position {
            Position::Rows(key) => match remaining(&job.ranges, key) {
                Some(rest) => Position::Rows(rest.start),
                // This batch still counts as rows, so it must hold no changes.
                None => return Ok((Vec::new(), Position::after(job.base))),
            },
            changes => changes.clone(),
        };
        if from >= Position::after(until) {
            return Ok((Vec::new(), from));
        }
        let (number, Batch { mut changes, end, .. }) = self.file_after(&from).await?;
        if changes.iter().any(|it| it.id.key.len() < PREFIX_LEN) {
            return fail(Code::BackupInvalid, format!("file {number} holds an invalid key"));
        }
        self.next_file = number + 1;
        changes.retain(|it| {
            it.id.ts <= until && job.ranges.iter().any(|range| range.contains(&it.id.key))
        });
        if let Task::Restore { rename: Some(rename), .. } = &job.task {
            changes.iter_mut().for_each(|change| change.id.key = rename.key(&change.id.key));
            if changes.iter().any(|it| it.id.key.len() == PREFIX_LEN) {
                return fail(
                    Code::BadParameter,
                    "a key equals the prefix, so the new prefix must not be empty",
                );
            }
        }
        Ok((changes, end.position.min(Position::after(until))))
    }
}

#[cfg(test)]
mod tests;
