//! Scans of this node's replica, for a caller that processes each batch on the thread that reads it.
//!
//! ```text
//! caller's thread    open_scan ─┐             ┌─► unblock_local_scan ─┐
//! worker                        └─► advance … ┘ (a lock)              └─► advance … (the end)
//! ```
//! One snapshot serves the scan until it meets a lock. The node resolves the lock, and the scan
//! continues at that key with a new snapshot. The timestamp stays the same, so the earlier rows stay valid.
use super::read::for_client;
use super::{KvService, moved};
use crate::routing::Borrowed;
use crate::transactions::resolver::ReadContext;
use crate::{CallOptions, ServiceError};
use std::collections::BTreeSet;
use troupe_storage::StorageError;
use troupe_storage::failure::malformed_or_fatal;
use troupe_storage::mvcc::ranges::{Obstacle, RangeReader, ScannedRow, Source};
use troupe_storage::region_state::apply_state_in;
use troupe_transport::node::{Freshness, LentSnapshot};
use troupe_types::access::{Level, Need};
use troupe_types::pd::drops::DroppedKeys;
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{LockInfo, ReadView, TxnError};
use troupe_types::{Code, KeyRange, RangeSet, RegionId, Timestamp};

/// A [version](OpenScan::version) has this many bits for the applied index, and the others for its term.
const INDEX_BITS: u32 = 40;

/// A scan whose direction is still open. Its caller may only learn that on the worker.
pub struct OpenScan {
    ranges: Vec<KeyRange>,
    access: Access,
}

/// A scan's snapshot, and what it takes to get another.
struct Access {
    /// The smallest range that covers all of the scan's.
    span: KeyRange,
    context: ReadContext,
    rejects_newer: bool,
    /// The transactions whose locks have stopped the scan.
    met: BTreeSet<Timestamp>,
    /// Missing if there are no ranges, and while a lock is resolved.
    snapshot: Option<(LentSnapshot, Freshness)>,
}

impl OpenScan {
    /// Returns the timestamp of the snapshot, which is never [`Timestamp::MAX`].
    #[must_use]
    pub fn ts(&self) -> Timestamp {
        self.access.context.ts()
    }

    /// Identifies all that this scan could read. Two scans of a Region with the same version return the
    /// same rows, unless the one with the earlier timestamp [is dated](LocalScan::is_dated). Blocks on the disk.
    ///
    /// The version is the last applied entry, which is written together with the rows. Only an ingestion
    /// shows its rows earlier, and the leader has an unwritten lock on them until then. So there is no
    /// version on a follower, nor while such a lock blocks the scan or might be bypassed.
    ///
    /// Each Region counts its own entries. So there is none either if a split or merge has taken the keys
    /// out of `region`, under which the caller would file the version.
    #[must_use]
    pub fn version(&self, region: RegionId) -> Option<u64> {
        let Access { snapshot, context, rejects_newer, .. } = &self.access;
        let (snapshot, Freshness::Leader) = snapshot.as_ref()? else { return None };
        let mut view = context.view();
        // TiDB always bypasses the reader's own transaction, which can only commit later.
        view.bypass.retain(|it| *it != context.ts());
        let is_plain = view == ReadView::at(context.ts()) && !rejects_newer;
        if !is_plain || !snapshot.unwritten_locks.is_empty() || snapshot.lender.region() != region {
            return None;
        }
        let state = apply_state_in(&*snapshot.data, region).ok()??;
        let (index, term) = (state.applied.get(), state.applied_term.get());
        let high_bits = term.checked_mul(1 << INDEX_BITS)?;
        (1..1 << INDEX_BITS).contains(&index).then_some(high_bits | index)
    }

    /// Returns the snapshot itself, for a caller that reads all versions and ignores locks. A scan
    /// without ranges has none.
    #[must_use]
    pub fn into_snapshot(self) -> Option<LentSnapshot> {
        self.access.snapshot.map(|(snapshot, _)| snapshot)
    }

    /// Positions the scan before its first row, or after its last if `reverse` is set.
    #[must_use]
    pub fn start(self, reverse: bool, keys_only: bool) -> LocalScan {
        let reader = RangeReader::new(self.ranges, reverse, keys_only);
        LocalScan {
            access: self.access,
            reader,
            reverse,
            consumed: 0,
            obstacle: None,
            dropped: None,
        }
    }
}

/// A scan in progress, with its current batch of rows.
pub struct LocalScan {
    access: Access,
    reader: RangeReader,
    reverse: bool,
    consumed: usize,
    /// What comes after the batch.
    obstacle: Option<Obstacle>,
    /// The dropped keys on the scan's way. A scan that ends before them is complete.
    dropped: Option<DroppedKeys>,
}

impl LocalScan {
    /// Returns the rows of the batch that have not been consumed.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = ScannedRow<'_>> {
        self.reader.rows(self.consumed)
    }

    /// Removes the first `count` of [`Self::rows`], and returns them.
    pub fn consume(&mut self, count: usize) -> impl Iterator<Item = ScannedRow<'_>> {
        let (first, count) = (self.consumed, count.min(self.rows().len()));
        self.consumed += count;
        self.reader.rows(first).take(count)
    }

    /// Returns the key of the last row that has been consumed from the batch.
    #[must_use]
    pub fn position(&self) -> Option<&[u8]> {
        Some(self.reader.rows(self.consumed.checked_sub(1)?).next()?.key)
    }

    /// Returns the size of the batch's keys and values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.reader.bytes()
    }

    /// Returns whether the scan needs [`KvService::unblock_local_scan`] to continue.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.rows().len() == 0 && self.obstacle.is_some()
    }

    /// Returns whether all rows of all ranges have been consumed.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.rows().len() == 0 && self.reader.is_at_end()
    }

    /// Returns whether no batch follows the current one.
    #[must_use]
    pub fn is_last_batch(&self) -> bool {
        self.reader.is_at_end()
    }

    /// Returns whether a later timestamp might see other rows than those read so far, even if nothing is
    /// written: the scan has met a lock, a newer version or a row that expires, or may have missed one.
    #[must_use]
    pub fn is_dated(&self) -> bool {
        self.reader.is_dated()
    }

    /// Replaces the batch with the next one of up to `max_rows`, and returns the number of versions
    /// that it has visited. Blocks on the disk.
    pub fn advance(&mut self, max_rows: usize) -> Result<u64, ServiceError> {
        let read = self.read(max_rows, false)?;
        read.map_err(|it| ServiceError::new(Code::Corruption, malformed_or_fatal(it).to_string()))
    }

    /// Like [`Self::advance`], for a thread that must not block. After `None`, the scan must be dropped.
    pub fn advance_in_memory(&mut self, max_rows: usize) -> Option<u64> {
        self.read(max_rows, true).ok()?.ok()
    }

    fn read(
        &mut self,
        max_rows: usize,
        stays_in_memory: bool,
    ) -> Result<Result<u64, StorageError>, ServiceError> {
        let Access { snapshot: Some((snapshot, _)), context, rejects_newer, .. } = &self.access
        else {
            return Ok(Ok(0));
        };
        if let Some(DroppedKeys { keys, at }) = snapshot.lender.dropped() {
            let ahead =
                self.reader.left().flat_map(|it| keys.iter().filter_map(|key| key.intersect(it)));
            let known = self.dropped.iter().flat_map(|it| it.keys.iter().cloned());
            self.dropped = Some(DroppedKeys { keys: RangeSet::new(ahead.chain(known)), at: *at });
        }
        let in_memory = stays_in_memory.then(|| snapshot.data.in_memory()).flatten();
        let source = Source {
            snapshot: in_memory.as_deref().unwrap_or(&*snapshot.data),
            view: &context.view(),
            unwritten_locks: &snapshot.unwritten_locks,
            rejects_newer: *rejects_newer,
        };
        let read = self.reader.advance(source, max_rows);
        (self.consumed, self.obstacle) = (0, self.reader.take_obstacle());
        // This comes first, because a value that has been collected looks like corruption.
        snapshot.lender.check()?;
        if let Some(dropped) = self.dropped.as_ref().filter(|it| self.has_reached(&it.keys)) {
            return Err(dropped.refusal(context.ts()).into());
        }
        Ok(read.map(|()| {
            let ends = self.reader.rows(0).next().zip(self.reader.rows(0).next_back());
            let ends = ends.map(|(first, last)| [first.key, last.key]);
            snapshot.lender.record(ends, self.reader.bytes() as u64);
            self.reader.versions()
        }))
    }

    /// Returns whether the batch is complete only if there are no rows in `keys`.
    fn has_reached(&self, keys: &RangeSet) -> bool {
        let last = self.reader.rows(0).next_back().map(|row| row.key);
        keys.iter().any(|range| match last {
            _ if self.reader.is_at_end() => true,
            Some(last) if self.reverse => last < &range.end[..],
            Some(last) => last >= &range.start[..],
            None => false,
        })
    }
}

fn span_of(ranges: &[KeyRange]) -> Option<KeyRange> {
    let start = ranges.iter().map(|it| &it.start).min()?;
    let end = ranges.iter().map(|it| &it.end).max_by_key(|end| (end.is_empty(), *end))?;
    Some(KeyRange::new(start.clone(), end.clone()))
}

fn conflict(obstacle: Obstacle, start_ts: Timestamp) -> ServiceError {
    let (key, conflict_start_ts, conflict_commit_ts) = match obstacle {
        Obstacle::Lock(lock) => (lock.key, lock.start_ts, Timestamp::ZERO),
        Obstacle::Newer { key, start_ts, commit_ts } => (key, start_ts, commit_ts),
    };
    ServiceError::from(TxnError::WriteConflict {
        start_ts,
        conflict_start_ts,
        conflict_commit_ts,
        // The caller may lack permission to see the real one.
        primary: key.clone(),
        key,
        reason: ConflictReason::ReadChanged,
    })
}

impl KvService {
    /// Prepares a scan of transactional `ranges`. With `rejects_newer`, it fails with a write
    /// conflict at the first key that is being written, or has changed since the view's timestamp.
    ///
    /// # Errors
    /// `REGION_NOT_FOUND` unless one replica on this node has all of the ranges.
    pub async fn open_scan(
        &self,
        ranges: Vec<KeyRange>,
        view: &ReadView,
        rejects_newer: bool,
        options: &CallOptions,
    ) -> Result<OpenScan, ServiceError> {
        ranges.iter().try_for_each(|it| options.caller.check(Need::Range(Level::Read, it)))?;
        let options = &self.traced("open_scan", options);
        self.check_issued(view.ts, options).await?;
        let ts = match view.ts {
            Timestamp::MAX => self.timestamp(options).await?,
            ts => ts,
        };
        let mut access = Access {
            span: span_of(&ranges).unwrap_or_default(),
            context: self.external_context(view, ts),
            rejects_newer,
            met: BTreeSet::new(),
            snapshot: None,
        };
        access.context.keys_only = true;
        if !ranges.is_empty() {
            self.take_snapshot(&mut access, options).await?;
        }
        Ok(OpenScan { ranges, access })
    }

    async fn take_snapshot(
        &self,
        access: &mut Access,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        loop {
            let (span, view) = (&access.span, &access.context.view());
            match self.client.borrow_snapshot(span, view, access.rejects_newer, options).await? {
                Borrowed::Snapshot(snapshot, freshness) => {
                    access.snapshot = Some((snapshot, freshness));
                    return Ok(());
                }
                Borrowed::Blocked(lock) => Box::pin(self.get_past(*lock, access, options)).await?,
                Borrowed::Moved => return Err(moved()),
            }
        }
    }

    /// Lets a scan that [is blocked](LocalScan::is_blocked) continue.
    ///
    /// # Errors
    /// The lock, if it still blocks the scan after a short wait, or a write conflict.
    pub async fn unblock_local_scan(
        &self,
        mut scan: LocalScan,
        options: &CallOptions,
    ) -> Result<LocalScan, ServiceError> {
        let (access, options) = (&mut scan.access, &options.at_leaders());
        let lock = match scan.obstacle.take() {
            None => return Ok(scan),
            Some(Obstacle::Lock(lock)) if !access.rejects_newer => lock,
            Some(obstacle) => return Err(conflict(obstacle, access.context.ts())),
        };
        // A replica that lags may show a lock that is long gone.
        if access.snapshot.take().is_some_and(|(_, it)| it != Freshness::Resolved) {
            self.get_past(*lock, access, options).await?;
        }
        self.take_snapshot(access, options).await?;
        Ok(scan)
    }

    /// Resolves `lock`, learns that the scan may bypass it, or waits until it no longer blocks its key.
    async fn get_past(
        &self,
        lock: LockInfo,
        Access { span, context, met, .. }: &mut Access,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let key = [lock.key.clone()];
        context.forget_waits();
        let mut result = self.unblock_scan(lock, span, met, context, options).await;
        if result.is_ok() && context.waits() > 0 {
            result = self.reader.read_rows(&key, context, options).await.map(drop);
        }
        result.map_err(|error| for_client(error, options))
    }
}
