//! Commands over key ranges: scan, checksum, delete-range.
use super::api::{
    CallOptions, Inner, KvService, ScanOptions, ScanPage, ServiceError, WriteOutcome,
};
use super::ask::RequestOutcome;
use super::core::rounds::Quota;
use super::core::{Causes, Reaction, RetryBackoff, Route};
use super::large::{Page, ScanPart};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use troupe_types::command::{RawChecksum, RawRow};
use troupe_types::request::{RegionBody, RegionReply};
use troupe_types::{Key, KeyRange, ReadCommand, ReadReply, RegionId, WriteCommand, WriteReply};

/// Maximum number of Regions that one range command processes concurrently.
const MAX_CONCURRENT_REGIONS: usize = 8;
/// Rows per checksum command. Bounds how long one command keeps a replica busy.
const CHECKSUM_ROWS: u32 = 50_000;

impl KvService {
    /// Returns one page of raw rows from `range`, which may span Regions.
    ///
    /// # Errors
    /// Any failure discards the rows already read, so that a page is never silently truncated.
    pub async fn raw_scan(
        &self,
        range: KeyRange,
        scan: ScanOptions,
        o: &CallOptions,
    ) -> Result<ScanPage, ServiceError> {
        let o = &self.0.traced("raw_scan", o);
        self.0.scan(range, scan, o).await
    }

    /// Deletes every raw key in `range`. Not atomic across Regions: `written` counts the Regions
    /// that succeeded, and `failed` has the first key of each part that failed or may have failed.
    pub async fn raw_delete_range(&self, range: KeyRange, o: &CallOptions) -> WriteOutcome {
        let o = &self.0.traced("raw_delete_range", o);
        self.0.delete_range(range, o).await
    }

    /// Returns the count, size and order-independent checksum of the raw rows in `range`. Regions
    /// are read at different times, so concurrent writes may or may not be included.
    ///
    /// # Errors
    /// The error of the first Region that failed.
    pub async fn raw_checksum(
        &self,
        range: KeyRange,
        o: &CallOptions,
    ) -> Result<RawChecksum, ServiceError> {
        let o = &self.0.traced("raw_checksum", o);
        self.0.checksum(range, o).await
    }
}

/// The result of a range command in one Region.
struct Part {
    region: Option<RegionId>,
    sum: RawChecksum,
    /// The range left unprocessed because the Region changed.
    rest: Option<KeyRange>,
}

impl Part {
    fn moved(rest: KeyRange, sum: RawChecksum) -> Self {
        Self { region: None, sum, rest: Some(rest) }
    }
}

impl Inner {
    async fn scan(
        &self,
        range: KeyRange,
        scan: ScanOptions,
        o: &CallOptions,
    ) -> Result<ScanPage, ServiceError> {
        let range = range.intersect(&KeyRange::raw_space()).filter(|_| scan.limit > 0);
        let mut causes = Causes::default();
        let read = async |left, scan| self.scan_region(&left, scan, o, &mut causes).await;
        let Page { rows, rest, stopped_by, memory } = self.fill_page(range, scan, o, read).await?;
        Ok(ScanPage { rows, rest, stopped_by, memory })
    }

    /// Scans the first Region of `range` in scan order.
    async fn scan_region(
        &self,
        range: &KeyRange,
        scan: ScanOptions,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<ScanPart<RawRow>, ServiceError> {
        let ScanOptions { limit, max_bytes, reverse, keys_only } = scan;
        let (quota, unread) = (Quota::of(max_bytes), ScanPart::unread(range));
        loop {
            let route = self.first_route(range, reverse, o, causes).await?;
            let Some(part) = range.intersect(&route.region.range) else {
                // The route changed between two lookups.
                continue;
            };
            let anchor = part.start.clone();
            let command =
                ReadCommand::RawScan { range: part.clone(), limit, max_bytes, reverse, keys_only };
            match self.read_within(&anchor, &command, quota, o, causes).await?.of_raw()? {
                Some((ReadReply::Rows { rows, rest }, _)) => {
                    let has_more = rest.is_some();
                    let rest = left_of(range, &part, rest, reverse);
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

    pub(super) async fn first_route(
        &self,
        range: &KeyRange,
        reverse: bool,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Arc<Route>, ServiceError> {
        if !reverse {
            return self.route_or_wait(&range.start, o, causes).await;
        }
        let mut pauses = RetryBackoff::default();
        loop {
            if let Ok(route) = self.route_below(&range.end, o.deadline, causes).await {
                return Ok(route);
            }
            if self.parts.env.now() >= o.deadline {
                return Err(self.out_of_time(causes));
            }
            self.pause(pauses.next(&Reaction::RefreshRoute), o.deadline).await;
        }
    }

    async fn delete_range(&self, range: KeyRange, o: &CallOptions) -> WriteOutcome {
        let mut regions = BTreeSet::new();
        let work = |part: KeyRange| -> BoxFuture<'_, Result<Part, ServiceError>> {
            Box::pin(self.delete_part(part, o))
        };
        let failed = self.over_regions(range, o, &work, |part| regions.extend(part.region)).await;
        WriteOutcome { written: regions.len() as u64, failed, served_by: None }
    }

    async fn delete_part(&self, part: KeyRange, o: &CallOptions) -> Result<Part, ServiceError> {
        let body = RegionBody::Write(WriteCommand::RawDeleteRange { range: part.clone() });
        match self.ask(&part.start, &body, o, &mut Causes::default()).await? {
            RequestOutcome::Reply(RegionReply::Write(WriteReply::Done), by) => {
                Ok(Part { region: Some(by.region), sum: RawChecksum::default(), rest: None })
            }
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Ok(Part::moved(part, RawChecksum::default())),
        }
    }

    async fn checksum(
        &self,
        range: KeyRange,
        o: &CallOptions,
    ) -> Result<RawChecksum, ServiceError> {
        let mut total = RawChecksum::default();
        let work = |part: KeyRange| -> BoxFuture<'_, Result<Part, ServiceError>> {
            Box::pin(self.checksum_part(part, o))
        };
        let failed = self.over_regions(range, o, &work, |part| total.merge(&part.sum)).await;
        failed.into_iter().next().map_or(Ok(total), |(_, error)| Err(error))
    }

    async fn checksum_part(&self, part: KeyRange, o: &CallOptions) -> Result<Part, ServiceError> {
        let (mut sum, mut left) = (RawChecksum::default(), part);
        let mut causes = Causes::default();
        loop {
            let command = ReadCommand::RawChecksum { range: left.clone(), limit: CHECKSUM_ROWS };
            match self.read(&left.start, &command, o, &mut causes).await?.of_raw()? {
                Some((ReadReply::Checksum { sum: more, rest }, by)) => {
                    sum.merge(&more);
                    match rest {
                        Some(rest) => left = rest,
                        None => return Ok(Part { region: Some(by.region), sum, rest: None }),
                    }
                }
                Some((other, _)) => return Err(ServiceError::unexpected(&other)),
                None => return Ok(Part::moved(left, sum)),
            }
        }
    }

    /// Runs `work` on each Region's part of `range`, with bounded concurrency, and passes the
    /// results to `take`. A part whose Region has changed is split up again. Returns the first key
    /// of each failed part, in key order. The other parts still run to completion, so that no
    /// deletion outlives the response to the client.
    async fn over_regions<'a>(
        &self,
        range: KeyRange,
        o: &CallOptions,
        work: &(dyn Fn(KeyRange) -> BoxFuture<'a, Result<Part, ServiceError>> + Send + Sync),
        mut take: impl FnMut(&Part) + Send,
    ) -> Vec<(Key, ServiceError)> {
        let mut causes = Causes::default();
        let mut failed = Vec::new();
        let mut uncut = VecDeque::from_iter(range.intersect(&KeyRange::raw_space()));
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < MAX_CONCURRENT_REGIONS
                && let Some(range) = uncut.pop_front()
            {
                let route = match self.parts.env.now() < o.deadline {
                    true => self.route_or_wait(&range.start, o, &mut causes).await,
                    false => Err(self.out_of_time(&causes)),
                };
                let route = match route {
                    Ok(route) => route,
                    Err(error) => {
                        failed.push((range.start, error));
                        continue;
                    }
                };
                let end = &route.region.range.end;
                let reaches_on = !end.is_empty() && *end < range.end;
                let part = if reaches_on {
                    uncut.push_front(KeyRange::new(end.clone(), range.end.clone()));
                    KeyRange::new(range.start, end.clone())
                } else {
                    range
                };
                let start = part.start.clone();
                running.push(work(part).map(|done| (start, done)));
            }
            match running.next().await {
                Some((_, Ok(part))) => {
                    take(&part);
                    uncut.extend(part.rest);
                }
                Some((start, Err(error))) => failed.push((start, error)),
                None => break,
            }
        }
        failed.sort_by(|a, b| a.0.cmp(&b.0));
        failed
    }
}

/// Returns the remainder of `whole` after `part` has been scanned up to `rest`.
pub(super) fn left_of(
    whole: &KeyRange,
    part: &KeyRange,
    rest: Option<KeyRange>,
    reverse: bool,
) -> Option<KeyRange> {
    let left = match (rest, reverse) {
        (Some(rest), false) => KeyRange::new(rest.start, whole.end.clone()),
        (Some(rest), true) => KeyRange::new(whole.start.clone(), rest.end),
        (None, false) => {
            // `part` ends either where `whole` does or at a Region boundary.
            if part.end == whole.end {
                return None;
            }
            KeyRange::new(part.end.clone(), whole.end.clone())
        }
        (None, true) => {
            if part.start == whole.start {
                return None;
            }
            KeyRange::new(whole.start.clone(), part.start.clone())
        }
    };
    (!left.is_empty()).then_some(left)
}
