//! Acquires pessimistic locks and keeps them alive with heartbeats.
use super::core::patience::LockWaitBudget;
use super::core::plan::primary_cost;
use super::resolve::{backoff_delay, or_locked};
use super::session::is_session_key;
use super::steps::{LOCK_TTL_MS, Transaction};
use super::tell::{CommandOutcome, at_leaders};
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::{CallOptions, ServiceError};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::key::is_lease_binding;
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{HeartBeat, LockInfo, PessimisticLock, TxnCommand, TxnError, TxnReply};
use troupe_types::{Code, Key, Moment, Timestamp};

pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(LOCK_TTL_MS / 3);
/// If the copies of the first key would take more than this, a shorter key becomes the primary.
const MAX_PRIMARY_COPIES_BYTES: usize = 256 << 10;

fn is_not_found(error: &ServiceError) -> bool {
    matches!(error.txn.as_deref(), Some(TxnError::TxnNotFound { .. }))
}

/// Returns how many milliseconds a lock request may wait in the Region. Leaves time to report the
/// blocking lock before the deadline.
fn region_wait_ms(patience: &LockWaitBudget, deadline: Moment, now: Moment) -> u64 {
    let millis = |wait: Duration| u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
    let (wanted, left) = (millis(patience.until.since(now)), millis(deadline.since(now)));
    wanted.min(left - left / 8).min(millis(patience.max_request_wait()))
}

impl Inner {
    /// Charges the request for `count` copies of a long primary key. They can make its locks a
    /// hundred times larger than the request itself.
    pub(super) fn reserve_for_locks(
        primary: &Key,
        count: usize,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let bytes = (primary_cost(primary) * count) as u64;
        o.memory.grow(bytes).map_err(|full| Self::error(Code::ServerBusy, full))
    }

    /// Locks `keys`, starting with the primary. Regions are visited one at a time in key order, so
    /// that transactions that acquire all their locks in one call do not deadlock. If the first key is
    /// too long to be the primary, that order is broken and the deadlock detector takes over.
    ///
    /// # Errors
    /// `WRITE_CONFLICT` if a key that the transaction read from its snapshot has changed since.
    pub(crate) async fn lock(
        self: &Arc<Self>,
        txn: &mut Transaction,
        mut keys: Vec<Key>,
        wait_ms: u64,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        keys.sort();
        keys.dedup();
        keys.retain(|key| !txn.locked.contains_key(key));
        let is_cheap = |key: &&Key| primary_cost(key) * keys.len() <= MAX_PRIMARY_COPIES_BYTES;
        let shortest = || keys.iter().min_by_key(|key| key.len());
        let Some(first) = keys.iter().find(is_cheap).or_else(shortest).cloned() else {
            return Ok(());
        };
        let o = &at_leaders(o);
        if !txn.locked.is_empty() || txn.began != self.parts.env.now() {
            txn.for_update_ts = self.timestamp(o).await?;
        }
        let primary = txn.primary.get_or_insert(first).clone();
        Self::reserve_for_locks(&primary, keys.len(), o)?;
        if !txn.locked.contains_key(&primary) && !keys.contains(&primary) {
            keys.push(primary.clone());
        }
        // Lock the primary first, because the other locks point to it.
        keys.sort_by_key(|key| *key != primary);
        let for_update_ts = txn.for_update_ts;
        let until = self.parts.env.now().after(Duration::from_millis(wait_ms));
        let (mut patience, mut causes) =
            (LockWaitBudget::new(until, for_update_ts), Causes::default());
        let mut groups = self.group_keys(&keys, (0..keys.len()).collect(), o, &mut causes).await?;
        groups.make_contiguous().sort_by_key(|group| group[0]);
        while let Some(group) = groups.pop_front() {
            let part = group.iter().map(|i| keys[*i].clone());
            let is_seen = |key: &Key| txn.seen.contains(key) && !planted!(ReadsForgotten);
            let (seen, unseen): (Vec<Key>, Vec<Key>) = part.partition(is_seen);
            let is_locked = self.lock_part(txn, &unseen, (false, &mut patience), o).await?
                && self.lock_part(txn, &seen, (true, &mut patience), o).await?;
            if !is_locked {
                let again = self.group_keys(&keys, group, o, &mut causes).await?;
                again.into_iter().rev().for_each(|group| groups.push_front(group));
            }
        }
        if txn.for_update_ts > for_update_ts {
            // These keys had newer commits when they were locked. Read at a timestamp that includes them.
            txn.for_update_ts = self.timestamp(o).await?;
        }
        Ok(())
    }

    /// Locks keys in one Region. The transaction must have read either all or none of them from its
    /// snapshot. Returns `false` if they are no longer in a single Region.
    async fn lock_part(
        self: &Arc<Self>,
        txn: &mut Transaction,
        part: &[Key],
        (is_seen, patience): (bool, &mut LockWaitBudget),
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        if part.is_empty() {
            return Ok(true);
        }
        // From here on, any of the keys may be locked unless the Region rejects them all.
        let new: Vec<Key> =
            part.iter().filter(|key| !txn.may_be_locked.contains(*key)).cloned().collect();
        txn.may_be_locked.extend(new.iter().cloned());
        txn.newly_locked.extend(part.iter().cloned());
        let mut causes = Causes::default();
        // Set before the request, so that it stays set if this future is dropped.
        let may_lock_late = std::mem::replace(&mut txn.may_lock_late, true);
        let asked = self.ask_for_locks(txn, part, (is_seen, patience), (o, &mut causes)).await;
        txn.may_lock_late = may_lock_late || causes.may_have_arrived();
        if !matches!(asked, Ok(true)) && !causes.may_have_arrived() {
            for key in &new {
                txn.may_be_locked.remove(key);
            }
        }
        asked
    }

    /// Sends the lock request for [`Self::lock_part`], retrying while other locks block it.
    async fn ask_for_locks(
        self: &Arc<Self>,
        txn: &mut Transaction,
        part: &[Key],
        (is_seen, patience): (bool, &mut LockWaitBudget),
        (o, causes): (&CallOptions, &mut Causes),
    ) -> Result<bool, ServiceError> {
        let (mut waits, mut blocking_lock, mut waiting) = (0, None, None);
        txn.release_turn();
        loop {
            self.keep_alive(txn, o).await?;
            let now = self.parts.env.now();
            let wait_ms = region_wait_ms(patience, o.deadline, now);
            let unchanged_since = is_seen.then_some(txn.start_ts);
            let command = self.lock_command(txn, part, unchanged_since, wait_ms);
            let told = self.tell(&part[0], command, o, causes).await;
            let told = told.map_err(|error| match &blocking_lock {
                Some(lock) => or_locked(error, lock),
                None => error,
            });
            let error = match told? {
                CommandOutcome::Answer(Ok(TxnReply::Locked(locked))) => {
                    let taken = locked.iter().map(|one| one.for_update_ts(txn.for_update_ts));
                    txn.locked.extend(part.iter().cloned().zip(taken));
                    if txn.primary.as_ref().is_some_and(|primary| part.contains(primary)) {
                        txn.beaten = now;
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
                        waiting = Some(Self::wait_for_lock(o)?);
                    }
                    if self.must_give_up(txn, &lock, patience, o).await? {
                        return Err(ServiceError::of_txn(TxnError::Locked(lock), causes));
                    }
                    // A Region with a full wait queue replies immediately, so back off here.
                    self.pause(backoff_delay(waits), o.deadline.min(patience.until)).await;
                    waits += 1;
                    blocking_lock = Some(*lock);
                }
                mut other => {
                    if let TxnError::WriteConflict { reason, .. } = &mut other {
                        *reason = ConflictReason::ReadChanged;
                    }
                    return Err(ServiceError::of_txn(other, causes));
                }
            }
        }
    }

    /// Resolves `lock` if its transaction has finished. Returns whether to stop waiting, because time
    /// has run out while the holder is alive or other waiters keep winning.
    async fn must_give_up(
        self: &Arc<Self>,
        txn: &Transaction,
        lock: &LockInfo,
        patience: &mut LockWaitBudget,
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let cleared = self.clear(std::slice::from_ref(lock), o).await;
        let is_alive = cleared.map_err(|error| or_locked(error, lock))?.is_some();
        let now = self.parts.env.now();
        let is_late = patience.note_lock(lock, is_alive, now) || (is_alive && now >= o.deadline);
        Ok(is_late || (is_alive && txn.is_abandoned()))
    }

    fn lock_command(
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
            lock_ttl_ms: txn.ttl_from(self.parts.env.now(), LOCK_TTL_MS),
            wait_ms: None,
            return_values: false,
            check_existence: false,
            lock_only_if_exists: false,
            allow_conflict: false,
            unchanged_since,
            min_commit_ts: txn.for_update_ts.next(),
        }
    }

    /// Sends a heartbeat for the locks of `txn` if one is due.
    ///
    /// # Errors
    /// Carries the Region's error if another request has rolled the transaction back.
    pub(crate) async fn keep_alive(
        &self,
        txn: &mut Transaction,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let now = self.parts.env.now();
        let primary = txn.primary.clone().filter(|primary| txn.locked.contains_key(primary));
        let Some(primary) = primary.filter(|_| now.since(txn.beaten) >= HEARTBEAT_INTERVAL) else {
            return Ok(());
        };
        let ttl_ms = txn.ttl_from(now, LOCK_TTL_MS);
        match self.extend_lock(primary.clone(), txn.start_ts, ttl_ms, o).await {
            Err(error) if is_not_found(&error) && is_session_key(&primary) => {
                self.lock_again(txn, primary, o).await?;
            }
            // The lock existed only on the leader and was lost, so the key may have changed.
            Err(error) if is_not_found(&error) => {
                return Err(ServiceError { code: Code::TxnRolledBack, ..error });
            }
            other => other?,
        }
        txn.beaten = now;
        Ok(())
    }

    /// Reacquires the lock on a session's record after the leader lost its only copy. No other
    /// transaction writes that key, so only a rollback can have happened in between. This would be
    /// unsafe for any other key.
    async fn lock_again(
        &self,
        txn: &Transaction,
        primary: Key,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let keys = std::slice::from_ref(&primary);
        let command = self.lock_command(txn, keys, None, 0);
        match self.send_to_key(&primary, command, o, &mut Causes::default()).await? {
            Ok(_) => Ok(()),
            Err(error) => Err(ServiceError::of_txn(error, &Causes::default())),
        }
    }

    /// Extends the primary lock's TTL to `ttl_ms`, counted from the start of the transaction.
    pub(crate) async fn extend_lock(
        &self,
        primary: Key,
        start_ts: Timestamp,
        ttl_ms: u64,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let readers_wait_until = Timestamp::ZERO;
        self.send_heartbeat(HeartBeat { primary, start_ts, ttl_ms, readers_wait_until }, o).await
    }

    /// Makes readers wait for the transaction until the given timestamp, instead of delaying its commit.
    pub(crate) async fn make_readers_wait(
        &self,
        primary: Key,
        start_ts: Timestamp,
        until: Timestamp,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let beat = HeartBeat { primary, start_ts, ttl_ms: 0, readers_wait_until: until };
        self.send_heartbeat(beat, o).await
    }

    async fn send_heartbeat(&self, beat: HeartBeat, o: &CallOptions) -> Result<(), ServiceError> {
        let key = beat.primary.clone();
        let command = TxnCommand::HeartBeat(beat);
        match self.send_to_key(&key, command, o, &mut Causes::default()).await? {
            Ok(_) => Ok(()),
            Err(error) => Err(ServiceError::of_txn(error, &Causes::default())),
        }
    }
}
