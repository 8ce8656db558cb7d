//! Acquires pessimistic locks.
use super::Coordinator;
use super::core::lock_wait::LockWaitBudget;
use super::core::plan::primary_cost;
use super::heartbeat::LOCK_TTL_MS;
use super::transaction::Transaction;
use crate::routing::{Causes, CommandOutcome};
use crate::transactions::resolver::{lock_backoff, or_locked};
use crate::{CallOptions, ServiceError};
use troupe_types::key::is_lease_binding;
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{LockInfo, PessimisticLock, TxnCommand, TxnError, TxnReply};
use troupe_types::{Code, Key, Moment, Timestamp, to_millis};

/// If the copies of the first key would take more than this, a shorter key becomes the primary.
const MAX_PRIMARY_COPIES_BYTES: usize = 256 << 10;

impl Coordinator {
    /// Locks `keys`, starting with the primary. Regions are visited one at a time in key order, so
    /// that transactions that acquire all their locks in one call do not deadlock. If the first key is
    /// too long to be the primary, that order is broken and the deadlock detector takes over.
    ///
    /// # Errors
    /// `WRITE_CONFLICT` if a key that the transaction read from its snapshot has changed since.
    pub(crate) async fn lock(
        &self,
        txn: &mut Transaction,
        mut keys: Vec<Key>,
        wait_ms: Option<u64>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        keys.sort();
        keys.dedup();
        keys.retain(|key| !txn.locked.contains_key(key));
        let is_cheap = |key: &&Key| primary_cost(key) * keys.len() <= MAX_PRIMARY_COPIES_BYTES;
        let shortest = || keys.iter().min_by_key(|key| key.len());
        let Some(first) = keys.iter().find(is_cheap).or_else(shortest).cloned() else {
            return Ok(());
        };
        let options = &options.at_leaders();
        if !txn.locked.is_empty() || txn.began != self.client.now() {
            txn.for_update_ts = self.oracle.timestamp(options).await?;
        }
        let primary = txn.primary.get_or_insert(first).clone();
        reserve_for_locks(&primary, keys.len(), options)?;
        if !txn.locked.contains_key(&primary) && !keys.contains(&primary) {
            keys.push(primary.clone());
        }
        // Lock the primary first, because the other locks point to it.
        keys.sort_by_key(|key| *key != primary);
        let for_update_ts = txn.for_update_ts;
        let (mut budget, mut causes) =
            (LockWaitBudget::new(wait_ms, self.client.now(), for_update_ts), Causes::default());
        let mut groups =
            self.client.group_keys(&keys, (0..keys.len()).collect(), options, &mut causes).await?;
        groups.make_contiguous().sort_by_key(|group| group[0]);
        while let Some(mut group) = groups.pop_front() {
            let part = group.iter().map(|i| keys[*i].clone());
            let was_read =
                |key: &Key| txn.snapshot_reads.contains(key) && !planted!(ReadsForgotten);
            let (read, unread): (Vec<Key>, Vec<Key>) = part.partition(was_read);
            let is_locked = self.lock_part(txn, &unread, false, &mut budget, options).await?
                && self.lock_part(txn, &read, true, &mut budget, options).await?;
            if !is_locked {
                group.retain(|i| !txn.locked.contains_key(&keys[*i]));
                groups.extend(self.client.group_keys(&keys, group, options, &mut causes).await?);
                groups.make_contiguous().sort_by_key(|group| group[0]);
            }
        }
        if txn.for_update_ts > for_update_ts {
            // These keys had newer commits when they were locked. Read at a timestamp that includes them.
            txn.for_update_ts = self.oracle.timestamp(options).await?;
        }
        Ok(())
    }

    /// Locks keys in one Region. The transaction must have read either all or none of them from its
    /// snapshot. Returns `false` if they are no longer in a single Region.
    async fn lock_part(
        &self,
        txn: &mut Transaction,
        part: &[Key],
        was_read: bool,
        budget: &mut LockWaitBudget,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        if part.is_empty() {
            return Ok(true);
        }
        // From here on, any of the keys may be locked unless the Region rejects them all.
        let new = txn.prepare_to_lock(part)?;
        txn.newly_locked.extend(part.iter().cloned());
        let mut causes = Causes::default();
        // Set before the request, so that it stays set if this future is dropped.
        let may_lock_late = std::mem::replace(&mut txn.may_lock_late, true);
        let result = self.request_locks(txn, part, was_read, budget, options, &mut causes).await;
        txn.may_lock_late = may_lock_late || causes.may_have_arrived();
        if !matches!(result, Ok(true)) && !causes.may_have_arrived() {
            for key in &new {
                txn.may_be_locked.remove(key);
            }
        }
        result
    }

    /// Sends the lock request for [`Self::lock_part`], retrying while other locks block it.
    async fn request_locks(
        &self,
        txn: &mut Transaction,
        part: &[Key],
        was_read: bool,
        budget: &mut LockWaitBudget,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<bool, ServiceError> {
        let (mut waits, mut blocking_lock, mut waiting) = (0, None, None);
        loop {
            self.keep_alive(txn, options).await?;
            let now = self.client.now();
            let wait_ms = region_wait_ms(budget, options.deadline, now);
            let unchanged_since = was_read.then_some(txn.start_ts);
            let command = self.lock_command(txn, part, unchanged_since, wait_ms);
            let result = self.client.send_command(&part[0], command, options, causes).await;
            let result = result.map_err(|error| match &blocking_lock {
                Some(lock) => or_locked(error, lock),
                None => error,
            });
            let error = match result? {
                CommandOutcome::Answer(Ok(TxnReply::Locked(locked))) => {
                    let taken = locked.iter().map(|one| one.for_update_ts(txn.for_update_ts));
                    txn.locked.extend(part.iter().cloned().zip(taken));
                    if txn.primary.as_ref().is_some_and(|primary| part.contains(primary)) {
                        txn.last_heartbeat = now;
                    }
                    // Releasing the locks requires the timestamps at which they were granted.
                    let latest = locked.iter().map(|key| key.conflict_ts).max();
                    txn.for_update_ts = txn.for_update_ts.max(latest.unwrap_or_default());
                    return Ok(true);
                }
                CommandOutcome::Answer(Ok(other)) => return Err(ServiceError::unexpected(&other)),
                CommandOutcome::Answer(Err(error)) => error,
                CommandOutcome::Moved => return Ok(false),
            };
            match error {
                TxnError::Locked(lock) => {
                    if waiting.is_none() {
                        waiting = Some(options.wait_for_lock()?);
                    }
                    if self.must_give_up(txn, &lock, budget, options).await? {
                        return Err(ServiceError::from_txn(TxnError::Locked(lock), causes));
                    }
                    // A Region with a full wait queue replies immediately, so back off here.
                    let deadline = options.deadline.min(budget.until);
                    self.client.back_off(lock_backoff(waits), deadline).await;
                    waits += 1;
                    blocking_lock = Some(*lock);
                }
                mut other => {
                    if let TxnError::WriteConflict { reason, .. } = &mut other {
                        *reason = ConflictReason::ReadChanged;
                    }
                    return Err(ServiceError::from_txn(other, causes));
                }
            }
        }
    }

    /// Resolves `lock` if its transaction has finished. Returns whether to stop waiting, because time
    /// has run out while the holder is alive or other waiters keep winning.
    async fn must_give_up(
        &self,
        txn: &Transaction,
        lock: &LockInfo,
        budget: &mut LockWaitBudget,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let cleared = self.resolver.unblock_write(std::slice::from_ref(lock), options).await;
        let is_alive = cleared.map_err(|error| or_locked(error, lock))?.is_some();
        let now = self.client.now();
        let is_late =
            budget.record_lock(lock, is_alive, now) || (is_alive && now >= options.deadline);
        Ok(is_late || (is_alive && txn.is_abandoned()))
    }

    pub(super) fn lock_command(
        &self,
        txn: &Transaction,
        part: &[Key],
        unchanged_since: Option<Timestamp>,
        wait_ms: u64,
    ) -> TxnCommand {
        let primary = txn.primary.clone().expect("invariant: primary is set before the first lock");
        TxnCommand::PessimisticLock(PessimisticLock {
            // The previous holder may have committed. Treating that as a conflict would cost the
            // transaction its place, and each commit would send all waiters back into the queue.
            allow_conflict: unchanged_since.is_none() || is_lease_binding(&primary),
            primary,
            wait_ms: (wait_ms > 0).then_some(wait_ms),
            ..self.lock_request(txn, part, unchanged_since)
        })
    }

    /// Builds a lock request that does not wait. The caller sets the primary.
    pub(super) fn lock_request(
        &self,
        txn: &Transaction,
        keys: &[Key],
        unchanged_since: Option<Timestamp>,
    ) -> PessimisticLock {
        PessimisticLock {
            keys: keys.iter().map(|key| (key.clone(), false)).collect(),
            primary: Key::new(),
            start_ts: txn.start_ts,
            for_update_ts: txn.for_update_ts,
            lock_ttl_ms: txn.ttl_from(self.client.now(), LOCK_TTL_MS),
            wait_ms: None,
            return_values: false,
            check_existence: false,
            lock_only_if_exists: false,
            allow_conflict: false,
            unchanged_since,
            min_commit_ts: txn.for_update_ts.next(),
        }
    }
}

/// Charges the request for `count` copies of a long primary key. They can make its locks a
/// hundred times larger than the request itself.
pub(super) fn reserve_for_locks(
    primary: &Key,
    count: usize,
    options: &CallOptions,
) -> Result<(), ServiceError> {
    let bytes = (primary_cost(primary) * count) as u64;
    options.memory.grow(bytes).map_err(|full| ServiceError::new(Code::ServerBusy, full))
}

/// Returns how many milliseconds a lock request may wait in the Region. Leaves time to report the
/// blocking lock before the deadline.
fn region_wait_ms(budget: &LockWaitBudget, deadline: Moment, now: Moment) -> u64 {
    let (wanted, left) = (to_millis(budget.until.since(now)), to_millis(deadline.since(now)));
    wanted.min(left - left / 8).min(to_millis(budget.max_request_wait()))
}
