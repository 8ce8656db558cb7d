//! Takes the first unlocked rows of a range: locks, reads and deletes them in one step. Concurrent
//! workers on the same range get different rows, and none of them waits.
//!
//! A scan of the snapshot's committed keys, ignoring locks, finds candidates. Their Region locks the
//! first candidates that are unlocked and unchanged since the snapshot (`LockFirst`). The locks in the
//! range are examined only if that yields too few rows and some keys were locked. Locks of finished
//! transactions are resolved, which may free their rows; any other lock means the range is not empty.
//!
//! A lock may also hide a row whose commit has been acknowledged, and can become a commit record at
//! any time. Once a scan has skipped such a lock, only a second scan, made after listing the locks,
//! can conclude that the range is empty.
//!
//! If other rows are available, rows locked by dead workers are reclaimed in the background.
use super::core::buffer::Written;
use super::core::fate::is_expired;
use super::locks::{LockFilter, by_txn};
use super::resolve::ReadContext;
use super::steps::{SCAN_BYTES, Transaction};
use super::tell::{CommandOutcome, at_leaders};
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::reads::MAX_CONCURRENT_COMMANDS;
use crate::kv_service::{CallOptions, ScanOptions, ServiceError};
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use troupe_types::command::SMALL_READ;
use troupe_types::txn::command::LockedKey;
use troupe_types::txn::session::{TakeStop, TxnOpResult};
use troupe_types::txn::{LockInfo, LockKind, PessimisticLock, TxnCommand, TxnReply, TxnRow};
use troupe_types::{Footprint, Key, KeyRange, Moment, Timestamp};

/// Extra candidates fetched by the first scan. Each further scan doubles the number of candidates.
const SPARE_KEYS: u32 = 32;
const MAX_KEYS: u32 = 1024;
/// Maximum number of scans per step. Each skips at most a few thousand deleted rows.
const MAX_SCANS: u32 = 256;
/// Locks per page of a search, in addition to the transaction's own.
const PAGE_LOCKS: usize = 256;
/// Maximum number of pages in a background search. A `take` itself waits for only one page.
const MAX_PAGES: usize = 16;
/// Minimum interval between searches for dead workers' rows from the same key, and between status
/// checks of the same worker. The locks of live, long-running workers expire too.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of searches that a node starts per interval.
const MAX_SEARCHES: usize = 64;
/// Maximum number of workers that a node checks per interval.
const MAX_WORKERS: usize = 4096;

/// Rate-limits work per item. Maps each recent item to the time at which it is allowed again.
#[derive(Default)]
pub(super) struct Throttle<T>(Mutex<BTreeMap<T, Moment>>);

impl<T: Clone + Ord> Throttle<T> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<T, Moment>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether work on `what` may start now. Admits up to `most` distinct items per `pause`.
    pub(super) fn begin(&self, what: &T, (most, pause): (usize, Duration), now: Moment) -> bool {
        let mut looked_at = self.lock();
        if looked_at.get(what).is_some_and(|until| *until > now) {
            return false;
        }
        looked_at.retain(|_, until| *until > now);
        let has_room = looked_at.len() < most;
        if has_room {
            looked_at.insert(what.clone(), now.after(pause));
        }
        has_room
    }

    /// Allows `what` again immediately.
    pub(super) fn forget(&self, what: &T) {
        self.lock().remove(what);
    }
}

/// Resume positions of searches for dead workers' rows, keyed by the end of the range. Searches must
/// resume because the locks of a live worker can fill many pages.
#[derive(Default)]
pub(super) struct ResumeKeys(Mutex<BTreeMap<Key, Key>>);

impl ResumeKeys {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Key>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the key at which the next search of `range` starts.
    fn next(&self, range: &KeyRange) -> Key {
        let stop = self.lock().get(&range.end).filter(|stop| range.contains(stop)).cloned();
        stop.unwrap_or_else(|| range.start.clone())
    }

    /// Records that a search of `range` stopped with `rest` remaining.
    fn note(&self, range: &KeyRange, rest: Option<KeyRange>) {
        let mut stops = self.lock();
        stops.remove(&range.end);
        let Some(rest) = rest else { return };
        if stops.len() >= MAX_SEARCHES {
            stops.pop_first();
        }
        stops.insert(range.end.clone(), rest.start);
    }
}

/// Rows taken so far.
#[derive(Default)]
struct Taken {
    rows: Vec<TxnRow>,
    limit: u32,
    /// Remaining byte budget.
    room: u64,
    /// Some rows were skipped because other transactions have locked or changed them.
    has_passed: bool,
    /// A skipped lock may hide a commit.
    has_passed_lock: bool,
    /// The first skipped row whose lock has expired.
    expired: Option<Key>,
    /// See [`TxnOpResult::Taken`].
    next: Option<Key>,
}

impl Taken {
    fn wanted(&self) -> u32 {
        self.limit.saturating_sub(u32::try_from(self.rows.len()).unwrap_or(u32::MAX))
    }

    fn is_full(&self) -> Option<TakeStop> {
        if self.wanted() == 0 {
            return Some(TakeStop::Limit);
        }
        (self.room == 0).then_some(TakeStop::Bytes)
    }
}

impl Inner {
    /// See [`troupe_types::txn::session::TxnOp::Take`].
    pub(super) async fn take(
        self: &Arc<Self>,
        txn: &mut Transaction,
        range: &KeyRange,
        limit: u32,
        o: &CallOptions,
    ) -> Result<TxnOpResult, ServiceError> {
        let o = &at_leaders(o);
        if let Some(primary) = txn.primary.clone() {
            self.lock(txn, vec![primary], txn.lock_wait_ms(), o).await?;
        }
        let room = SCAN_BYTES.min(self.parts.read_bytes).min(txn.take_bytes);
        let mut taken = Taken { limit, room, ..Taken::default() };
        let mut stopped_by = self.take_free(txn, range, &mut taken, o).await?;
        if stopped_by == TakeStop::End && (taken.has_passed || taken.has_passed_lock) {
            let (start_ts, now) = (txn.start_ts, txn.for_update_ts);
            let most = PAGE_LOCKS + txn.locked.len();
            let (is_freed, is_held) = self.free_page(range, (start_ts, now), most, o).await?;
            if is_freed || taken.has_passed_lock {
                (taken.has_passed, taken.has_passed_lock) = (false, false);
                stopped_by = self.take_free(txn, range, &mut taken, o).await?;
            }
            let is_held = is_held || taken.has_passed || taken.has_passed_lock;
            if stopped_by == TakeStop::End && is_held {
                stopped_by = TakeStop::Locked;
            }
        } else if let Some(first) = taken.expired {
            self.free_later(txn, KeyRange::new(first, range.end.clone()));
        }
        txn.take_bytes -= room - taken.room;
        taken.rows.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(TxnOpResult::Taken { rows: taken.rows, stopped_by, next: taken.next })
    }

    /// Takes unlocked rows from the start of `range`.
    async fn take_free(
        self: &Arc<Self>,
        txn: &mut Transaction,
        range: &KeyRange,
        taken: &mut Taken,
        o: &CallOptions,
    ) -> Result<TakeStop, ServiceError> {
        let mut look = self.look(txn.start_ts).past_locks();
        let mut keys = taken.limit.saturating_add(SPARE_KEYS).min(MAX_KEYS);
        let mut left = range.clone();
        for _ in 0..MAX_SCANS {
            self.keep_alive(txn, o).await?;
            let (candidates, rest) = self.candidates(txn, &left, (keys, &mut look), o).await?;
            taken.has_passed_lock |= look.has_passed_lock;
            // If the Region has moved, scan the same part again.
            if candidates.is_empty() || self.lock_first(txn, &candidates, taken, o).await? {
                if let Some(stopped_by) = taken.is_full() {
                    return Ok(stopped_by);
                }
                let Some(rest) = rest else { return Ok(TakeStop::End) };
                left = rest;
                keys = keys.saturating_mul(2).min(MAX_KEYS);
            }
        }
        taken.next = Some(left.start);
        Ok(TakeStop::Bytes)
    }

    /// Returns the first keys of `range` that the transaction has not written, all from one Region,
    /// and the remaining range.
    async fn candidates(
        self: &Arc<Self>,
        txn: &Transaction,
        range: &KeyRange,
        (limit, look): (u32, &mut ReadContext),
        o: &CallOptions,
    ) -> Result<(Vec<Key>, Option<KeyRange>), ServiceError> {
        let scan = ScanOptions { limit, max_bytes: SMALL_READ, reverse: false, keys_only: true };
        let part = self.snapshot_part(range, scan, (look, &mut Causes::default()), o).await?;
        let keys = part.rows.into_iter().map(|row| row.key);
        Ok((keys.filter(|key| txn.buffer.written(key).is_none()).collect(), part.rest))
    }

    /// Takes the first unlocked `keys`. Returns `false` if they are no longer in a single Region.
    async fn lock_first(
        self: &Arc<Self>,
        txn: &mut Transaction,
        keys: &[Key],
        taken: &mut Taken,
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        // If there is no primary yet, the Region may choose any of the keys.
        if let Some(primary) = txn.primary.as_ref().or(keys.iter().max_by_key(|key| key.len())) {
            let count = txn.locked.len() + keys.len().min(taken.wanted() as usize);
            Self::reserve_for_locks(primary, count, o)?;
        }
        if !txn.locked.is_empty() {
            txn.for_update_ts = self.timestamp(o).await?;
        }
        let now = self.parts.env.now();
        let lock = PessimisticLock {
            primary: txn.primary.clone().unwrap_or_default(),
            return_values: true,
            lock_only_if_exists: true,
            ..self.lock_request(txn, keys, Some(txn.start_ts))
        };
        let command = TxnCommand::LockFirst { lock, rows: taken.wanted(), bytes: taken.room };
        // Until the Region replies, any of the keys may be locked.
        let new: Vec<Key> =
            keys.iter().filter(|key| !txn.may_be_locked.contains(*key)).cloned().collect();
        txn.may_be_locked.extend(new.iter().cloned());
        let may_lock_late = std::mem::replace(&mut txn.may_lock_late, true);
        let mut causes = Causes::default();
        let told = self.tell(&keys[0], command, o, &mut causes).await;
        txn.may_lock_late = may_lock_late || causes.may_have_arrived();
        let locked = match told? {
            CommandOutcome::Answer(Ok(TxnReply::Locked(locked))) => locked,
            CommandOutcome::Answer(Ok(other)) => return Err(ServiceError::unexpected(&other)),
            CommandOutcome::Answer(Err(error)) => return Err(ServiceError::of_txn(error, &causes)),
            CommandOutcome::Moved => Vec::new(),
        };
        let is_moved = locked.is_empty();
        for (key, locked) in keys.iter().zip(locked) {
            taken.has_passed |= locked.is_held;
            if locked.has_expired {
                taken.expired.get_or_insert_with(|| key.clone());
            }
            if !locked.skipped {
                txn.take_row(key, locked, taken);
            }
        }
        if txn.primary.as_ref().is_some_and(|primary| keys.contains(primary)) {
            txn.beaten = now;
        }
        if !causes.may_have_arrived() {
            new.iter().filter(|key| !txn.locked.contains_key(*key)).for_each(|key| {
                txn.may_be_locked.remove(key);
            });
        }
        Ok(!is_moved)
    }

    /// Runs [`Inner::free_page`] on several pages in the background, unless it ran recently.
    fn free_later(self: &Arc<Self>, txn: &Transaction, range: KeyRange) {
        if !self.txn.searches.begin(&range.start, (MAX_SEARCHES, PAUSE), self.parts.env.now()) {
            return;
        }
        let (inner, own) = (self.clone(), (txn.start_ts, txn.for_update_ts));
        self.spawn(async move {
            let o = inner.background();
            for _ in 0..MAX_PAGES {
                if let Err(error) = inner.free_page(&range, own, PAGE_LOCKS, &o).await {
                    tracing::debug!(%error, "failed to reclaim rows locked by dead workers");
                    return;
                }
                if inner.txn.stopped_searches.next(&range) == range.start {
                    return;
                }
            }
        });
    }

    /// Resolves locks left in `range` by finished transactions, examining up to `most` locks from
    /// where the last search stopped. Returns whether any were resolved, and whether other locks may
    /// remain. Ignores the locks of the caller, which started at `start_ts`.
    async fn free_page(
        self: &Arc<Self>,
        range: &KeyRange,
        (start_ts, now): (Timestamp, Timestamp),
        most: usize,
        o: &CallOptions,
    ) -> Result<(bool, bool), ServiceError> {
        let limit = u32::try_from(most).unwrap_or(u32::MAX);
        let stops = &self.txn.stopped_searches;
        let part = KeyRange::new(stops.next(range), range.end.clone());
        let is_whole = part.start == range.start;
        let others = LockFilter { max_ts: None, except: Some(start_ts) };
        let (locks, rest) = self.list_locks(part, others, limit, o).await?;
        let (mut is_freed, mut is_held) = (false, !is_whole || rest.is_some());
        stops.note(range, rest);
        for txns in by_txn(locks).chunks(MAX_CONCURRENT_COMMANDS) {
            let freed = txns.iter().map(|locks| self.free_txn(locks, now, o));
            for is_over in try_join_all(freed).await? {
                is_freed |= is_over;
                is_held |= !is_over;
            }
        }
        Ok((is_freed, is_held))
    }

    /// Resolves one group from [`by_txn`] if its transaction has finished. A recently checked worker
    /// is assumed to be alive.
    async fn free_txn(
        self: &Arc<Self>,
        locks: &[LockInfo],
        now: Timestamp,
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let (first, asked) = (&locks[0], &self.txn.asked_workers);
        let may_ask = || asked.begin(&first.start_ts, (MAX_WORKERS, PAUSE), self.parts.env.now());
        // Heartbeats extend only the primary lock, so the row locks of a long job do expire.
        if first.kind == LockKind::Pessimistic && !(is_expired(first, now) && may_ask()) {
            return Ok(false);
        }
        let fate = self.lock_outcome(first, Timestamp::ZERO, o).await?;
        let is_over = self.resolve_txn(locks, fate, o).await?;
        if is_over {
            // It may have more locks than were listed.
            asked.forget(&first.start_ts);
        }
        Ok(is_over)
    }
}

impl Transaction {
    /// Deletes a row that `take` has locked, unless it exceeds the remaining byte budget.
    fn take_row(&mut self, key: &Key, locked: LockedKey, taken: &mut Taken) {
        let for_update_ts = locked.for_update_ts(self.for_update_ts);
        let value = locked.value.unwrap_or_default();
        let (commit_ts, expires_at) = (locked.commit_ts, locked.expires_at);
        if self.locked.insert(key.clone(), for_update_ts).is_none() {
            self.newly_locked.push(key.clone());
        }
        let row = TxnRow { key: key.clone(), value, commit_ts, expires_at };
        let bytes = row.footprint();
        if bytes > taken.room && !taken.rows.is_empty() {
            taken.room = 0;
            // The commit releases its lock.
            self.buffer.guard(key.clone());
            return;
        }
        taken.room = taken.room.saturating_sub(bytes);
        self.bytes_read += bytes;
        if self.is_serializable() {
            self.reads.note_point(key.clone(), Some(&row));
        }
        taken.rows.push(row);
        self.primary.get_or_insert_with(|| key.clone());
        self.buffer.write(key.clone(), Written::Deleted);
    }
}
