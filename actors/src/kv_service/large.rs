//! Reserves memory for reads of large values.
//!
//! A request starts with a small read, which reserves nothing and reports the size of any value
//! that does not fit. It therefore reserves only what it needs, and only for Regions that have just
//! replied. Before waiting for a lock or an unresponsive Region, it releases the memory and falls
//! back to a small read, so that it does not block other requests.
use super::api::{CallOptions, Inner, ScanOptions, ServiceError, StoppedBy};
use super::core::Causes;
use super::core::rounds::Quota;
use super::reads::Read;
use crate::memory::PartOfShare;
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

impl Inner {
    /// Waits to reserve memory for `bytes` bytes of values, in addition to the `before` bytes that
    /// the request already holds. After the read, [`keep_memory`] releases the excess.
    ///
    /// # Errors
    /// `SERVER_BUSY` if the memory is not available by the deadline.
    pub(super) async fn reserve_memory(
        &self,
        before: u64,
        bytes: u64,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let bytes = before.saturating_add(with_encoding_overhead(bytes));
        let taken = o.memory.wait_for(bytes, &self.parts.env, o.deadline).await;
        taken.map_err(|full| ServiceError::new(Code::ServerBusy, full, &Causes::default()))
    }

    /// Reads one key. `ask_for` builds the command for a given byte limit. If the value is large,
    /// memory stays reserved for it, in addition to the `before` bytes already held.
    pub(super) async fn read_one(
        &self,
        key: &Key,
        ask_for: impl Fn(u64) -> ReadCommand,
        (before, o): (u64, &CallOptions),
        causes: &mut Causes,
    ) -> Result<Read, ServiceError> {
        let small = Quota { bytes: SMALL_READ, is_large: false };
        let mut quota = small;
        loop {
            match self.read_within(key, &ask_for(quota.bytes), quota, o, causes).await? {
                Read::Reply(ReadReply::TooLong(bytes), _) => {
                    self.reserve_memory(before, bytes, o).await?;
                    quota = Quota { bytes, is_large: true };
                }
                Read::Moved if quota.is_large => {
                    keep_memory(before, 0, o);
                    quota = small;
                }
                read => return Ok(read),
            }
        }
    }

    /// Like [`Inner::read`], but limited by `quota`. A slow large read is reported as `Moved`.
    pub(super) async fn read_within(
        &self,
        anchor: &Key,
        command: &ReadCommand,
        quota: Quota,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Read, ServiceError> {
        let soon =
            self.parts.env.now().after(LARGE_READ_TIMEOUT + Duration::from_micros(quota.bytes));
        if !quota.is_large || o.deadline <= soon {
            return self.read(anchor, command, o, causes).await;
        }
        let brief = CallOptions { deadline: soon, ..o.clone() };
        match self.read(anchor, command, &brief, causes).await {
            Err(_) if self.parts.env.now() >= soon => Ok(Read::Moved),
            read => read,
        }
    }
}

/// Shrinks the reservation to `before` plus the memory for the `bytes` bytes of values actually
/// read. The request holds this much until its response is sent.
pub(super) fn keep_memory(before: u64, bytes: u64, o: &CallOptions) {
    o.memory.hold(before + with_encoding_overhead(bytes));
}

/// The result of scanning one Region.
pub(super) struct ScanPart<R> {
    pub(super) rows: Vec<R>,
    /// The remainder of the whole range.
    pub(super) rest: Option<KeyRange>,
    /// The scan can continue in the same Region without waiting.
    pub(super) has_more: bool,
    /// Size of the next row if it did not fit; otherwise 0.
    pub(super) next_row_bytes: u64,
    /// The lock that blocks the next row.
    pub(super) lock: Option<Box<LockInfo>>,
}

impl<R> ScanPart<R> {
    /// Creates an empty result with all of `range` remaining.
    pub(super) fn unread(range: &KeyRange) -> Self {
        let rest = Some(range.clone());
        Self { rows: Vec::new(), rest, has_more: false, next_row_bytes: 0, lock: None }
    }
}

/// One page of a scan, and the remainder of its range.
pub(super) struct Page<R> {
    pub(super) rows: Vec<R>,
    pub(super) rest: Option<KeyRange>,
    pub(super) stopped_by: StoppedBy,
    pub(super) memory: PartOfShare,
}

/// Progress in filling a page.
#[derive(Clone, Copy)]
struct Filled {
    /// Bytes that the request held before this page.
    before: u64,
    /// Total size of the rows so far.
    bytes: u64,
    has_more: bool,
    next_row_bytes: u64,
}

impl Inner {
    /// Returns the time at which a multi-Region listing stops and returns a partial result. The
    /// other half of the time is left for the current Region and the response.
    pub(super) fn half_time(&self, o: &CallOptions) -> Moment {
        let now = self.parts.env.now();
        now.after(o.deadline.since(now) / 2)
    }

    /// Fills a page with rows from `range`, if given. `read` scans the first Region, in scan order,
    /// of the remaining range.
    pub(super) async fn fill_page<R: Footprint>(
        &self,
        range: Option<KeyRange>,
        scan: ScanOptions,
        o: &CallOptions,
        mut read: impl AsyncFnMut(KeyRange, ScanOptions) -> Result<ScanPart<R>, ServiceError>,
    ) -> Result<Page<R>, ServiceError> {
        let before = o.memory.bytes();
        let mut filled = Filled { before, bytes: 0, has_more: false, next_row_bytes: 0 };
        let (mut rows, mut rest) = (Vec::new(), range);
        let (half_time, mut has_advanced) = (self.half_time(o), false);
        let stopped_by = loop {
            let Some(left) = rest.clone() else { break StoppedBy::End };
            let limit = scan.limit - u32::try_from(rows.len()).unwrap_or(scan.limit);
            if limit == 0 {
                break StoppedBy::Limit;
            }
            if has_advanced && self.parts.env.now() >= half_time {
                break StoppedBy::Time;
            }
            let Some(max_bytes) = self.reserve_for_part(scan.max_bytes, filled, o).await? else {
                break StoppedBy::Bytes;
            };
            // Regions count only keys and values against `max_bytes`.
            let most = u32::try_from(max_bytes / ITEM_BYTES).unwrap_or(u32::MAX).max(1);
            let part =
                read(left, ScanOptions { limit: limit.min(most), max_bytes, ..scan }).await?;
            has_advanced |= part.rest != rest;
            filled.bytes += part.rows.footprint();
            (filled.has_more, filled.next_row_bytes) = (part.has_more, part.next_row_bytes);
            rows.extend(part.rows);
            rest = part.rest;
        };
        // Spare capacity would escape memory accounting.
        rows.shrink_to_fit();
        let needed = before + with_encoding_overhead(filled.bytes);
        if o.memory.bytes() > needed {
            o.memory.hold(needed);
        }
        Ok(Page { rows, rest, stopped_by, memory: o.memory.beyond(before) })
    }

    /// Reserves memory for the next part of a page and returns that part's byte limit (at least 1),
    /// or `None` if the page ends here. `asked` is the limit for the whole page.
    ///
    /// A page grows large only if memory is available and the current Region can continue
    /// immediately. Another Region or a lock could block the request while it holds the memory.
    async fn reserve_for_part(
        &self,
        asked: u64,
        Filled { before, bytes, has_more, next_row_bytes }: Filled,
        o: &CallOptions,
    ) -> Result<Option<u64>, ServiceError> {
        if bytes > 0 && bytes >= asked {
            return Ok(None);
        }
        if next_row_bytes > 0 && bytes == 0 {
            // The page must include this row, or the scan could never get past it.
            self.reserve_memory(before, next_row_bytes, o).await?;
            return Ok(Some(next_row_bytes));
        }
        if next_row_bytes > 0 {
            let fits = o.memory.try_grow(before + with_encoding_overhead(bytes + next_row_bytes));
            return Ok(fits.then_some(next_row_bytes));
        }
        // Once the small read is mostly used up, the next row would often need a request of its own,
        // so fetch the rest of the page instead.
        if asked <= SMALL_READ || bytes < SMALL_READ / 2 {
            o.memory.hold(before);
            return Ok(Some((asked.min(SMALL_READ) - bytes).max(1)));
        }
        let may_grow = has_more && o.memory.try_grow(before + with_encoding_overhead(asked));
        Ok(may_grow.then(|| asked - bytes))
    }
}
