//! Decides where the parts of a job begin and end.
use super::{Files, Share};
use crate::archive::{Archive, BackupInfo};
use crate::folder::Folder;
use crate::job::{Job, Position, Task};
use crate::{Jobs, Result};
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::key::PREFIX_LEN;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{Key, KeyRange};

/// Every node reads the rows of all parts to find a free one.
pub(crate) const MAX_PARTS: u64 = 256;
/// Several, so that a fast node can do more than a slow one.
const PARTS_PER_NODE: u64 = 4;
/// A large job gets more parts, of about this size.
const PART_BYTES: u64 = 256 << 20;
/// What it costs to visit a Region, whose size PD may not know yet.
const MIN_REGION_BYTES: u64 = 1 << 20;
/// A restore prepares no Region for less data.
const MIN_SPLIT_BYTES: u64 = 32 << 20;

/// Divides all keys into at most `count` ranges of similar size, given each Region's start and size.
pub(crate) fn by_size(regions: &[(Key, u64)], count: u64) -> Vec<KeyRange> {
    let target = regions.iter().map(|it| it.1).sum::<u64>().div_ceil(count);
    let (mut ranges, mut start, mut bytes) = (Vec::new(), Key::new(), 0);
    for (key, size) in regions {
        if bytes >= target && *key > start {
            ranges.push(KeyRange::new(std::mem::replace(&mut start, key.clone()), key.clone()));
            bytes = 0;
        }
        bytes += size;
    }
    ranges.push(KeyRange::new(start, Key::new()));
    ranges
}

impl Jobs {
    fn part_count(&self, bytes: u64) -> u64 {
        let nodes = self.service().nodes().len() as u64;
        (nodes * PARTS_PER_NODE).max(bytes / PART_BYTES).clamp(1, MAX_PARTS)
    }

    /// Returns the shares of a backup, or none if its own node should copy all rows.
    pub(crate) async fn divide_cluster(&self, job: &Job) -> Result<Vec<Share>> {
        if self.service().nodes().len() < 2 {
            return Ok(Vec::new());
        }
        let mut regions = Vec::new();
        for range in &job.ranges {
            self.list_regions(range.clone(), &mut regions).await?;
        }
        let ranges = by_size(&regions, self.part_count(regions.iter().map(|it| it.1).sum()));
        let share = |(number, keys)| Share { keys, files: Files::Part(number) };
        Ok(if ranges.len() < 2 {
            Vec::new()
        } else {
            ranges.into_iter().enumerate().map(share).collect()
        })
    }

    async fn list_regions(&self, mut rest: KeyRange, regions: &mut Vec<(Key, u64)>) -> Result<()> {
        loop {
            let request = PdRequest::Regions { range: rest.clone(), limit: 1000 };
            let routes = match self.pd(request).await? {
                PdReply::Routes(routes) => routes,
                other => return Err(ServiceError::unexpected(&other)),
            };
            regions.extend(routes.iter().filter_map(|it| {
                Some((
                    it.region.range.intersect(&rest)?.start,
                    it.approximate_bytes.max(MIN_REGION_BYTES),
                ))
            }));
            match routes.last().map(|it| &it.region.range.end) {
                Some(end) if *end > rest.start && rest.contains(end) => rest.start = end.clone(),
                Some(_) | None => return Ok(()),
            }
        }
    }

    /// Returns the shares of a job that reads `archive`, each with its approximate size.
    pub(crate) async fn divide_backup(
        &self,
        archive: &Archive,
        job: &Job,
    ) -> Result<Vec<(Share, u64)>> {
        let info = archive.verify(job.until).await?;
        archive.check_holds(&info, job)?;
        let parts = archive.parts().await?;
        let mut shares = if parts.is_empty() {
            self.divide_files(archive, &info, job).await?
        } else {
            let parts = parts.into_iter().enumerate();
            parts
                .map(|(i, (keys, end))| (Share { keys, files: Files::Part(i) }, end.bytes))
                .collect()
        };
        shares.retain(|(share, _)| job.ranges.iter().any(|it| it.intersect(&share.keys).is_some()));
        Ok(shares)
    }

    /// Divides a backup that one node has written.
    async fn divide_files(
        &self,
        archive: &Archive,
        info: &BackupInfo,
        job: &Job,
    ) -> Result<Vec<(Share, u64)>> {
        let (Some(low), Some(high)) = (job.ranges.first(), job.ranges.last()) else {
            return Ok(Vec::new());
        };
        let (mut first, mut last) = (1, info.end.batches);
        if job.ranges != info.manifest.ranges || info.latest > job.base {
            first =
                archive.seek(info, Folder::Plain, 1, &Position::Rows(low.start.clone())).await?;
            last =
                archive.seek(info, Folder::Plain, first, &Position::Rows(high.end.clone())).await?;
        }
        let files = (last + 1).saturating_sub(first);
        let bytes = files * (archive.batch(info.manifest.job, last).await?.end.bytes / last.max(1));
        let count = self.part_count(bytes).min(files / 2);
        if count < 2 {
            return Ok(Vec::new());
        }
        let mut starts = vec![(Key::new(), first - 1)];
        for file in (1..count).map(|i| first - 1 + files * i / count) {
            if let Position::Rows(key) = archive.batch(info.manifest.job, file).await?.end.position
                && starts.last().is_some_and(|previous| previous.0 < key)
                // The rows of parts are stored anywhere.
                && self.confining_area(job, &key).is_none()
            {
                starts.push((key, file));
            }
        }
        let ends = starts.iter().skip(1).map(|it| it.0.clone()).chain([Key::new()]);
        let shares = starts.iter().zip(ends).map(|((start, file), end)| {
            (
                Share { keys: KeyRange::new(start.clone(), end), files: Files::After(*file) },
                bytes / count,
            )
        });
        Ok(shares.collect())
    }

    /// Gives the large shares of a restore Regions of their own, so that all Stores take part.
    pub(crate) async fn prepare_regions(&self, job: &Job, shares: &[(Share, u64)]) {
        let Task::Restore { rename, .. } = &job.task else { return };
        let starts = shares.iter().filter(|it| it.1 >= MIN_SPLIT_BYTES).map(|it| &it.0.keys.start);
        let inner = starts
            .filter(|key| key.len() > PREFIX_LEN && job.ranges.iter().any(|it| it.contains(key)));
        let keys =
            Vec::from_iter(inner.map(|key| rename.as_ref().map_or(key.clone(), |it| it.key(key))));
        if !keys.is_empty()
            && let Err(error) = self.service().prepare_ingest(keys, &self.options()).await
        {
            tracing::info!(job = job.name, %error, "cannot split ahead of a restore; Regions will split as they grow");
        }
    }
}
