//! Commands over ranges of raw keys: scan, checksum, delete-range.
use super::KvService;
use crate::routing::{Causes, Quota, RequestOutcome, ScanPart, remaining_range};
use crate::{CallOptions, ScanOptions, ScanPage, ServiceError, WriteOutcome};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::{BTreeSet, VecDeque};
use troupe_types::access::{Level, Need};
use troupe_types::command::SMALL_READ;
use troupe_types::command::{RawChecksum, RawRow};
use troupe_types::request::{RegionBody, RegionReply};
use troupe_types::{Key, KeyRange, ReadCommand, ReadReply, RegionId, WriteCommand, WriteReply};

/// Maximum number of Regions that one range command processes concurrently.
const MAX_CONCURRENT_REGIONS: usize = 8;
/// Rows per checksum command. Bounds how long one command keeps a replica busy.
const CHECKSUM_ROWS: u32 = 50_000;

/// The result of a range command in one Region.
#[derive(Default)]
pub(super) struct RangePart {
    pub(super) region: Option<RegionId>,
    pub(super) sum: RawChecksum,
    /// The range left unprocessed because the Region changed or a page ended.
    pub(super) rest: Option<KeyRange>,
}

impl RangePart {
    fn moved(rest: KeyRange, sum: RawChecksum) -> Self {
        Self { region: None, sum, rest: Some(rest) }
    }
}

impl KvService {
    /// Returns one page of raw rows from `range`, which may span Regions.
    ///
    /// # Errors
    /// Any failure discards the rows already read, so that a page is never silently truncated.
    pub async fn raw_scan(
        &self,
        range: KeyRange,
        scan: ScanOptions,
        options: &CallOptions,
    ) -> Result<ScanPage, ServiceError> {
        options.caller.check(Need::Range(Level::Read, &range))?;
        let options = &self.traced("raw_scan", options);
        let range = range.intersect(&KeyRange::raw_space()).filter(|_| scan.limit > 0);
        let mut causes = Causes::default();
        let read = async |left, scan| self.scan_raw_region(&left, scan, options, &mut causes).await;
        self.client.fill_page(range, scan, options, read).await
    }

    /// Deletes every raw key in `range`. Not atomic across Regions: `written` counts the Regions
    /// that deleted at least a page, and `failed` has the first key of each part that failed or may have.
    pub async fn raw_delete_range(&self, range: KeyRange, options: &CallOptions) -> WriteOutcome {
        if let Err(error) = options.caller.check(Need::Range(Level::Write, &range)) {
            return WriteOutcome::refused(range.start, error);
        }
        let options = &self.traced("raw_delete_range", options);
        let mut regions = BTreeSet::new();
        let work = |part: KeyRange| -> BoxFuture<'_, Result<RangePart, ServiceError>> {
            Box::pin(self.delete_part(part, options))
        };
        let range = range.intersect(&KeyRange::raw_space());
        let failed =
            self.for_each_region(range, options, &work, |part| regions.extend(part.region)).await;
        WriteOutcome { written: regions.len() as u64, failed, served_by: None }
    }

    /// Returns the count, size and order-independent checksum of the raw rows in `range`. Regions
    /// are read at different times, so concurrent writes may or may not be included.
    ///
    /// # Errors
    /// The error of the first Region that failed.
    pub async fn raw_checksum(
        &self,
        range: KeyRange,
        options: &CallOptions,
    ) -> Result<RawChecksum, ServiceError> {
        options.caller.check(Need::Range(Level::Read, &range))?;
        let options = &self.traced("raw_checksum", options);
        let mut total = RawChecksum::default();
        let work = |part: KeyRange| -> BoxFuture<'_, Result<RangePart, ServiceError>> {
            Box::pin(self.checksum_part(part, options))
        };
        let range = range.intersect(&KeyRange::raw_space());
        let failed =
            self.for_each_region(range, options, &work, |part| total.merge(&part.sum)).await;
        failed.into_iter().next().map_or(Ok(total), |(_, error)| Err(error))
    }

    /// Scans the first Region of `range` in scan order.
    async fn scan_raw_region(
        &self,
        range: &KeyRange,
        scan: ScanOptions,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<ScanPart<RawRow>, ServiceError> {
        let ScanOptions { limit, max_bytes, reverse, keys_only } = scan;
        let (quota, unread) = (Quota::of(max_bytes), ScanPart::unread(range));
        loop {
            let route = self.client.first_route(range, reverse, options, causes).await?;
            let Some(part) = range.intersect(&route.region.range) else {
                // The route changed between two lookups.
                continue;
            };
            let anchor = part.start.clone();
            let command =
                ReadCommand::RawScan { range: part.clone(), limit, max_bytes, reverse, keys_only };
            let read = self.client.read_within(&anchor, &command, quota, options, causes).await?;
            match read.into_raw()? {
                Some((ReadReply::Rows { rows, rest }, _)) => {
                    let has_more = rest.is_some();
                    let rest = remaining_range(range, &part, rest, reverse);
                    return Ok(ScanPart { rows, rest, has_more, ..unread });
                }
                Some((ReadReply::TooLong(next_row_bytes), _)) => {
                    return Ok(ScanPart { next_row_bytes, ..unread });
                }
                Some((other, _)) => return Err(ServiceError::unexpected(&other)),
                None if quota.is_large => return Ok(unread),
                None => {}
            }
        }
    }

    async fn after_first_page(
        &self,
        range: &KeyRange,
        options: &CallOptions,
    ) -> Result<Option<KeyRange>, ServiceError> {
        let (options, causes) = (&options.at_leaders(), &mut Causes::default());
        let page =
            ScanOptions { limit: 2048, max_bytes: SMALL_READ, reverse: false, keys_only: false };
        let first = self.scan_raw_region(range, page, options, causes).await?;
        if first.next_row_bytes == 0 {
            return Ok(first.rest);
        }
        Ok(self
            .scan_raw_region(
                range,
                ScanOptions { limit: 1, keys_only: true, ..page },
                options,
                causes,
            )
            .await?
            .rest)
    }

    async fn delete_part(
        &self,
        part: KeyRange,
        options: &CallOptions,
    ) -> Result<RangePart, ServiceError> {
        // The history keeps a copy of each value, so one entry may delete only a page.
        let rest = if self.keeps_raw_history() {
            self.after_first_page(&part, options).await?
        } else {
            None
        };
        let range = KeyRange::new(
            part.start.clone(),
            rest.as_ref().map_or(&part.end, |rest| &rest.start).clone(),
        );
        let body = RegionBody::Write(WriteCommand::RawDeleteRange { range });
        let causes = &mut Causes::default();
        match self.client.send_to_leader(&part.start, &body, options, causes).await? {
            RequestOutcome::Reply(RegionReply::Write(WriteReply::Done), served_by) => {
                let is_counted = rest.is_none() || !planted!(DeletedPagesUncounted);
                let region = is_counted.then_some(served_by.region);
                Ok(RangePart { region, sum: RawChecksum::default(), rest })
            }
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Ok(RangePart::moved(part, RawChecksum::default())),
        }
    }

    async fn checksum_part(
        &self,
        part: KeyRange,
        options: &CallOptions,
    ) -> Result<RangePart, ServiceError> {
        let (mut sum, mut left) = (RawChecksum::default(), part);
        let mut causes = Causes::default();
        loop {
            let command = ReadCommand::RawChecksum { range: left.clone(), limit: CHECKSUM_ROWS };
            match self.client.read(&left.start, &command, options, &mut causes).await?.into_raw()? {
                Some((ReadReply::Checksum { sum: more, rest }, served_by)) => {
                    sum.merge(&more);
                    match rest {
                        Some(rest) => left = rest,
                        None => {
                            return Ok(RangePart {
                                region: Some(served_by.region),
                                sum,
                                rest: None,
                            });
                        }
                    }
                }
                Some((other, _)) => return Err(ServiceError::unexpected(&other)),
                None => return Ok(RangePart::moved(left, sum)),
            }
        }
    }

    /// Runs `work` on each Region's part of `range`, with bounded concurrency, and passes the
    /// results to `collect`. A part whose Region has changed is split up again. Returns the first key
    /// of each failed part, in key order. The other parts still run to completion, so that no
    /// deletion outlives the response to the client.
    pub(super) async fn for_each_region<'a>(
        &self,
        range: Option<KeyRange>,
        options: &CallOptions,
        work: &(dyn Fn(KeyRange) -> BoxFuture<'a, Result<RangePart, ServiceError>> + Send + Sync),
        mut collect: impl FnMut(&RangePart) + Send,
    ) -> Vec<(Key, ServiceError)> {
        let mut causes = Causes::default();
        let mut failed = Vec::new();
        let mut pending = VecDeque::from_iter(range);
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < MAX_CONCURRENT_REGIONS
                && let Some(range) = pending.pop_front()
            {
                let route = match self.client.now() < options.deadline {
                    true => self.client.route_or_wait(&range.start, options, &mut causes).await,
                    false => Err(ServiceError::timed_out(&causes)),
                };
                let route = match route {
                    Ok(route) => route,
                    Err(error) => {
                        failed.push((range.start, error));
                        continue;
                    }
                };
                let end = &route.region.range.end;
                let crosses_region = !end.is_empty() && *end < range.end;
                let part = if crosses_region {
                    pending.push_front(KeyRange::new(end.clone(), range.end.clone()));
                    KeyRange::new(range.start, end.clone())
                } else {
                    range
                };
                let start = part.start.clone();
                running.push(work(part).map(|done| (start, done)));
            }
            match running.next().await {
                Some((_, Ok(part))) => {
                    collect(&part);
                    pending.extend(part.rest);
                }
                Some((start, Err(error))) => failed.push((start, error)),
                None => break,
            }
        }
        failed.sort_by(|a, b| a.0.cmp(&b.0));
        failed
    }
}
