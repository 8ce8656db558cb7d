//! Reads of many keys, scan pages and large values, within the memory limit.
//!
//! A request starts with a small read, which reserves nothing and reports the size of any value
//! that does not fit. It therefore reserves only what it needs, and only for Regions that have just
//! replied. Before waiting for a lock or an unresponsive Region, it releases the memory and falls
//! back to a small read, so that it does not block other requests.
use super::RegionClient;
use super::core::causes::Causes;
use super::core::rounds::{Group, Quota, Round, Rounds};
use super::read::Read;
use crate::{CallOptions, ScanOptions, ScanPage, ServiceError, StoppedBy};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::time::Duration;
use troupe_types::command::SMALL_READ;
use troupe_types::footprint::ITEM_BYTES;
use troupe_types::txn::LockInfo;
use troupe_types::{Code, Footprint, Key, KeyRange, Moment, ReadCommand, ReadReply};

/// A large read releases its memory after this long, plus one microsecond per byte.
const LARGE_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the memory needed to respond with `bytes` bytes of values: base64 adds a third.
fn with_encoding_overhead(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 3)
}

impl RegionClient {
    /// Waits to reserve memory for `bytes` bytes of values, in addition to the `held` bytes that
    /// the request already holds. After the read, [`keep_memory`] releases the excess.
    ///
    /// # Errors
    /// `SERVER_BUSY` if the memory is not available by the deadline.
    pub(crate) async fn reserve_memory(
        &self,
        held: u64,
        bytes: u64,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let bytes = held.saturating_add(with_encoding_overhead(bytes));
        let reserved = options.memory.wait_for(bytes, &self.env, options.deadline).await;
        reserved.map_err(|full| ServiceError::new(Code::ServerBusy, full))
    }

    /// Reads one key. `build` creates the command for a given byte limit. If the value is large,
    /// memory stays reserved for it, on top of the `held` bytes of the request.
    pub(crate) async fn read_one(
        &self,
        key: &Key,
        build: impl Fn(u64) -> ReadCommand,
        held: u64,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Read, ServiceError> {
        let small = Quota { bytes: SMALL_READ, is_large: false };
        let mut quota = small;
        loop {
            match self.read_within(key, &build(quota.bytes), quota, options, causes).await? {
                Read::Reply(ReadReply::TooLong(bytes), _) => {
                    self.reserve_memory(held, bytes, options).await?;
                    quota = Quota { bytes, is_large: true };
                }
                Read::Moved if quota.is_large => {
                    keep_memory(held, 0, options);
                    quota = small;
                }
                read => return Ok(read),
            }
        }
    }

    /// Like [`Self::read`], but limited by `quota`. A slow large read is reported as `Moved`.
    pub(crate) async fn read_within(
        &self,
        anchor: &Key,
        command: &ReadCommand,
        quota: Quota,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Read, ServiceError> {
        let soon = self.now().after(LARGE_READ_TIMEOUT + Duration::from_micros(quota.bytes));
        if !quota.is_large || options.deadline <= soon {
            return self.read(anchor, command, options, causes).await;
        }
        let shortened = CallOptions { deadline: soon, ..options.clone() };
        match self.read(anchor, command, &shortened, causes).await {
            Err(_) if self.now() >= soon => Ok(Read::Moved),
            read => read,
        }
    }

    /// Returns the rows for `keys`, in request order. `read` fetches a group of keys from one
    /// Region, and [`Rounds`] schedules the groups.
    ///
    /// # Errors
    /// `TOO_LARGE` if the values exceed `max_bytes`.
    pub(crate) async fn read_keys<R, F>(
        &self,
        keys: &[Key],
        max_bytes: u64,
        options: &CallOptions,
        read: impl Fn(Vec<usize>, Quota) -> F,
    ) -> Result<Vec<Option<R>>, ServiceError>
    where
        F: Future<Output = Result<Group<R>, ServiceError>>,
    {
        let (mut causes, held) = (Causes::default(), options.memory.bytes());
        let mut rounds = Rounds::new(keys.len(), max_bytes);
        while let Some((wanted, is_large)) = rounds.next_keys() {
            let groups = self.group_keys(keys, wanted, options, &mut causes).await?;
            let Round { groups, quota, bytes } = rounds.begin(groups, is_large);
            if is_large {
                self.reserve_memory(held, rounds.bytes() + bytes, options).await?;
            }
            let mut replies: FuturesUnordered<F> =
                groups.into_iter().map(|group| read(group, quota)).collect();
            while let Some(group) = replies.next().await {
                if !rounds.record(group?) {
                    return Err(self.read_limit_error(max_bytes));
                }
            }
            if is_large {
                keep_memory(held, rounds.bytes(), options);
            }
        }
        Ok(rounds.into_rows())
    }

    /// Checks `bytes` against the per-request read limit. A request holds all its rows in memory.
    pub(crate) fn check_read_limit(&self, bytes: u64) -> Result<(), ServiceError> {
        if bytes <= self.read_bytes { Ok(()) } else { Err(self.read_limit_error(self.read_bytes)) }
    }

    /// Returns the maximum size of a response that cannot be paged, and lets it wait for that much memory.
    pub(crate) fn allow_unpaged(&self, options: &CallOptions) -> u64 {
        options.memory.allow_unpaged().unwrap_or_default().max(self.read_bytes)
    }

    /// Builds the error for a request that reads more than `max_bytes`.
    pub(crate) fn read_limit_error(&self, max_bytes: u64) -> ServiceError {
        let (limit, setting) = if max_bytes > self.read_bytes {
            (max_bytes, "four times limits.in-flight-bytes, at most 2 GiB")
        } else {
            (self.read_bytes, "limits.read-bytes")
        };
        let detail = format!(
            "the request reads more than {limit} bytes ({setting}); read fewer rows at a time, or use a scan"
        );
        ServiceError::new(Code::TooLarge, detail)
    }
}

/// Shrinks the reservation to `held` plus the memory for the `bytes` bytes of values actually
/// read. The request holds this much until its response is sent.
pub(crate) fn keep_memory(held: u64, bytes: u64, options: &CallOptions) {
    options.memory.hold(held + with_encoding_overhead(bytes));
}

/// The result of scanning one Region.
pub(crate) struct ScanPart<R> {
    pub(crate) rows: Vec<R>,
    /// The remainder of the whole range.
    pub(crate) rest: Option<KeyRange>,
    /// The scan can continue in the same Region without waiting.
    pub(crate) has_more: bool,
    /// Size of the next row if it did not fit; otherwise 0.
    pub(crate) next_row_bytes: u64,
    /// The lock that blocks the next row.
    pub(crate) lock: Option<Box<LockInfo>>,
}

impl<R> ScanPart<R> {
    /// Creates an empty result with all of `range` remaining.
    pub(crate) fn unread(range: &KeyRange) -> Self {
        let rest = Some(range.clone());
        Self { rows: Vec::new(), rest, has_more: false, next_row_bytes: 0, lock: None }
    }
}

/// Progress in filling a page.
#[derive(Clone, Copy)]
struct Filled {
    /// Bytes that the request held before this page.
    held: u64,
    /// Total size of the rows so far.
    bytes: u64,
    has_more: bool,
    next_row_bytes: u64,
}

impl RegionClient {
    /// Returns the time at which a multi-Region listing stops and returns a partial result. The
    /// other half of the time is left for the current Region and the response.
    pub(crate) fn half_time(&self, options: &CallOptions) -> Moment {
        let now = self.now();
        now.after(options.deadline.since(now) / 2)
    }

    /// Fills a page with rows from `range`, if given. `read` scans the first Region, in scan order,
    /// of the remaining range.
    pub(crate) async fn fill_page<R: Footprint>(
        &self,
        range: Option<KeyRange>,
        scan: ScanOptions,
        options: &CallOptions,
        mut read: impl AsyncFnMut(KeyRange, ScanOptions) -> Result<ScanPart<R>, ServiceError>,
    ) -> Result<ScanPage<R>, ServiceError> {
        let held = options.memory.bytes();
        let mut filled = Filled { held, bytes: 0, has_more: false, next_row_bytes: 0 };
        let (mut rows, mut rest) = (Vec::new(), range);
        let (half_time, mut has_advanced) = (self.half_time(options), false);
        let stopped_by = loop {
            let Some(left) = rest.clone() else { break StoppedBy::End };
            let limit = scan.limit - u32::try_from(rows.len()).unwrap_or(scan.limit);
            if limit == 0 {
                break StoppedBy::Limit;
            }
            if has_advanced && self.now() >= half_time {
                break StoppedBy::Time;
            }
            let Some(max_bytes) = self.reserve_for_part(scan.max_bytes, filled, options).await?
            else {
                break StoppedBy::Bytes;
            };
            // Regions count only keys and values against `max_bytes`.
            let max_rows = u32::try_from(max_bytes / ITEM_BYTES).unwrap_or(u32::MAX).max(1);
            let part =
                read(left, ScanOptions { limit: limit.min(max_rows), max_bytes, ..scan }).await?;
            has_advanced |= part.rest != rest;
            filled.bytes += part.rows.footprint();
            (filled.has_more, filled.next_row_bytes) = (part.has_more, part.next_row_bytes);
            rows.extend(part.rows);
            rest = part.rest;
        };
        // Spare capacity would escape memory accounting.
        rows.shrink_to_fit();
        let needed = held + with_encoding_overhead(filled.bytes);
        if options.memory.bytes() > needed {
            options.memory.hold(needed);
        }
        Ok(ScanPage { rows, rest, stopped_by, memory: options.memory.beyond(held) })
    }

    /// Reserves memory for the next part of a page and returns that part's byte limit (at least 1),
    /// or `None` if the page ends here. `max_bytes` is the limit for the whole page.
    ///
    /// A page grows large only if memory is available and the current Region can continue
    /// immediately. Another Region or a lock could block the request while it holds the memory.
    async fn reserve_for_part(
        &self,
        max_bytes: u64,
        Filled { held, bytes, has_more, next_row_bytes }: Filled,
        options: &CallOptions,
    ) -> Result<Option<u64>, ServiceError> {
        if bytes > 0 && bytes >= max_bytes {
            return Ok(None);
        }
        if next_row_bytes > 0 && bytes == 0 {
            // The page must include this row, or the scan could never get past it.
            self.reserve_memory(held, next_row_bytes, options).await?;
            return Ok(Some(next_row_bytes));
        }
        if next_row_bytes > 0 {
            let fits =
                options.memory.try_grow(held + with_encoding_overhead(bytes + next_row_bytes));
            return Ok(fits.then_some(next_row_bytes));
        }
        // Once the small read is mostly used up, the next row would often need a request of its own,
        // so fetch the rest of the page instead.
        if max_bytes <= SMALL_READ || bytes < SMALL_READ / 2 {
            options.memory.hold(held);
            return Ok(Some((max_bytes.min(SMALL_READ) - bytes).max(1)));
        }
        let may_grow =
            has_more && options.memory.try_grow(held + with_encoding_overhead(max_bytes));
        Ok(may_grow.then(|| max_bytes - bytes))
    }
}
