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
use super::Coordinator;
use super::pessimistic::reserve_for_locks;
use super::reclaim::PAGE_LOCKS;
use super::steps::SCAN_BYTES;
use super::transaction::Transaction;
use crate::routing::{Causes, CommandOutcome};
use crate::transactions::resolver::ReadContext;
use crate::{CallOptions, ScanOptions, ServiceError};
use std::sync::Arc;
use troupe_types::command::SMALL_READ;
use troupe_types::txn::command::LockedKey;
use troupe_types::txn::session::{OneShot, OneShotOutcome, TakeStop, TxnOpResult};
use troupe_types::txn::{PessimisticLock, TxnCommand, TxnReply, TxnRow};
use troupe_types::{Footprint, Key, KeyRange};

/// Extra candidates fetched by the first scan. Each further scan doubles the number of candidates.
const SPARE_KEYS: u32 = 32;
const MAX_KEYS: u32 = 1024;
/// Maximum number of scans per step. Each skips a few thousand deleted rows, and any that its Store
/// has met before.
const MAX_SCANS: u32 = 256;

/// Rows taken so far.
#[derive(Default)]
struct Taken {
    rows: Vec<TxnRow>,
    limit: u32,
    /// Remaining byte budget.
    budget: u64,
    /// Some rows were skipped because other transactions have locked or changed them.
    skipped_rows: bool,
    /// A skipped lock may hide a commit.
    skipped_lock: bool,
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
        (self.budget == 0).then_some(TakeStop::Bytes)
    }
}

impl Coordinator {
    /// Runs `request`, but commits only if a step has taken a row.
    pub(crate) async fn run_if_taken(
        self: &Arc<Self>,
        request: OneShot,
        options: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        let has_taken = |results: &[TxnOpResult]| {
            results
                .iter()
                .any(|it| matches!(it, TxnOpResult::Taken { rows, .. } if !rows.is_empty()))
        };
        self.run_one_shot_if(request, has_taken, std::future::pending(), options).await
    }

    /// See [`troupe_types::txn::session::TxnOp::Take`].
    pub(super) async fn take(
        &self,
        txn: &mut Transaction,
        range: &KeyRange,
        limit: u32,
        options: &CallOptions,
    ) -> Result<TxnOpResult, ServiceError> {
        let options = &options.at_leaders();
        if let Some(primary) = txn.primary.clone() {
            self.lock(txn, vec![primary], txn.settings.lock_wait_ms, options).await?;
        }
        let budget = SCAN_BYTES.min(self.client.read_bytes).min(txn.take_bytes);
        let mut taken = Taken { limit, budget, ..Taken::default() };
        let mut stopped_by = self.take_unlocked(txn, range, &mut taken, options).await?;
        if stopped_by == TakeStop::End && (taken.skipped_rows || taken.skipped_lock) {
            let (start_ts, now) = (txn.start_ts, txn.for_update_ts);
            let max_count = PAGE_LOCKS + txn.locked.len();
            let (is_freed, is_held) =
                self.reclaimer.reclaim_page(range, start_ts, now, max_count, options).await?;
            if is_freed || taken.skipped_lock {
                (taken.skipped_rows, taken.skipped_lock) = (false, false);
                stopped_by = self.take_unlocked(txn, range, &mut taken, options).await?;
            }
            let is_held = is_held || taken.skipped_rows || taken.skipped_lock;
            if stopped_by == TakeStop::End && is_held {
                stopped_by = TakeStop::Locked;
            }
        } else if let Some(first) = taken.expired {
            self.reclaimer.reclaim_in_background(txn, KeyRange::new(first, range.end.clone()));
        }
        txn.take_bytes -= budget - taken.budget;
        taken.rows.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(TxnOpResult::Taken { rows: taken.rows, stopped_by, next: taken.next })
    }

    /// Takes unlocked rows from the start of `range`.
    async fn take_unlocked(
        &self,
        txn: &mut Transaction,
        range: &KeyRange,
        taken: &mut Taken,
        options: &CallOptions,
    ) -> Result<TakeStop, ServiceError> {
        let mut context = self.reader.context(txn.start_ts).read_committed();
        let mut keys = taken.limit.saturating_add(SPARE_KEYS).min(MAX_KEYS);
        let mut left = range.clone();
        for _ in 0..MAX_SCANS {
            self.keep_alive(txn, options).await?;
            let (candidates, rest) =
                self.candidates(txn, &left, keys, &mut context, options).await?;
            taken.skipped_lock |= context.skipped_lock;
            // If the Region has moved, scan the same part again.
            if candidates.is_empty() || self.lock_first(txn, &candidates, taken, options).await? {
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
        &self,
        txn: &Transaction,
        range: &KeyRange,
        limit: u32,
        context: &mut ReadContext,
        options: &CallOptions,
    ) -> Result<(Vec<Key>, Option<KeyRange>), ServiceError> {
        let scan = ScanOptions { limit, max_bytes: SMALL_READ, reverse: false, keys_only: true };
        let part =
            self.reader.scan_region(range, scan, context, &mut Causes::default(), options).await?;
        let keys = part.rows.into_iter().map(|row| row.key);
        Ok((keys.filter(|key| !txn.buffer.is_written(key)).collect(), part.rest))
    }

    /// Takes the first unlocked `keys`. Returns `false` if they are no longer in a single Region.
    async fn lock_first(
        &self,
        txn: &mut Transaction,
        keys: &[Key],
        taken: &mut Taken,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        // If there is no primary yet, the Region may choose any of the keys.
        if let Some(primary) = txn.primary.as_ref().or(keys.iter().max_by_key(|key| key.len())) {
            let count = txn.locked.len() + keys.len().min(taken.wanted() as usize);
            reserve_for_locks(primary, count, options)?;
        }
        if !txn.locked.is_empty() {
            txn.for_update_ts = self.oracle.timestamp(options).await?;
        }
        let now = self.client.now();
        let lock = PessimisticLock {
            primary: txn.primary.clone().unwrap_or_default(),
            return_values: true,
            lock_only_if_exists: true,
            ..self.lock_request(txn, keys, Some(txn.start_ts))
        };
        let command = TxnCommand::LockFirst { lock, rows: taken.wanted(), bytes: taken.budget };
        // Until the Region replies, any of the keys may be locked.
        let new = txn.prepare_to_lock(keys)?;
        let may_lock_late = std::mem::replace(&mut txn.may_lock_late, true);
        let mut causes = Causes::default();
        let result = self.client.send_command(&keys[0], command, options, &mut causes).await;
        txn.may_lock_late = may_lock_late || causes.may_have_arrived();
        let locked = match result? {
            CommandOutcome::Answer(Ok(TxnReply::Locked(locked))) => locked,
            CommandOutcome::Answer(Ok(other)) => return Err(ServiceError::unexpected(&other)),
            CommandOutcome::Answer(Err(error)) => {
                return Err(ServiceError::from_txn(error, &causes));
            }
            CommandOutcome::Moved => Vec::new(),
        };
        let is_moved = locked.is_empty();
        for (key, locked) in keys.iter().zip(locked) {
            taken.skipped_rows |= locked.is_held;
            if locked.has_expired {
                taken.expired.get_or_insert_with(|| key.clone());
            }
            if !locked.skipped {
                txn.take_row(key, locked, taken);
            }
        }
        if !is_moved && txn.primary.as_ref().is_some_and(|primary| keys.contains(primary)) {
            txn.last_heartbeat = now;
        }
        if !causes.may_have_arrived() {
            new.iter().filter(|key| !txn.locked.contains_key(*key)).for_each(|key| {
                txn.may_be_locked.remove(key);
            });
        }
        Ok(!is_moved)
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
        if bytes > taken.budget && !taken.rows.is_empty() {
            taken.budget = 0;
            // The commit releases its lock.
            self.buffer.guard(key.clone());
            return;
        }
        taken.budget = taken.budget.saturating_sub(bytes);
        self.bytes_read += bytes;
        if self.is_serializable() {
            self.reads.record_point(key.clone(), Some(&row));
        }
        taken.rows.push(row);
        self.primary.get_or_insert_with(|| key.clone());
        self.buffer.delete(key.clone());
    }
}
