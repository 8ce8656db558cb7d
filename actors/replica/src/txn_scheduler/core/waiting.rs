//! Lock waits: wake-ups, timeouts, cancellation and reports to the deadlock detector.
use super::waits::{SeenLock, Waiting};
use super::{CommandId, LockRelease, Output, SchedulerCore, Stage, Task};
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_types::request::{RegionReply, RegionResult};
use troupe_types::txn::deadlock::{WaitChange, WaitEdge};
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{LockInfo, TxnCommand, TxnError};
use troupe_types::{Key, Timestamp};

/// A command may wait only if its size is at most the free wait capacity divided by this.
const WAIT_CAPACITY_DIVISOR: usize = 64;
/// How long after a lock was last seen new commands queue for it without checking that it exists. A
/// lock can be lost silently, so it must be rechecked periodically.
const LOCK_RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a queue waits for a restarted statement to ask for its lock again, as in TiKV.
const HEAD_START: Duration = Duration::from_millis(20);

/// Returns the reply for a blocked command that cannot wait or has timed out.
pub fn locked(lock: Box<LockInfo>) -> RegionResult {
    Ok(RegionReply::Txn(Box::new(Err(TxnError::Locked(lock)))))
}

fn wait_ended<W>(waiting: &Waiting<W>) -> Output<W> {
    Output::Report(WaitChange::Ended { waiter: waiting.start_ts, key: waiting.key.clone() })
}

impl<W> Task<W> {
    /// Returns the error that replaces the locks of a request whose client restarts after a wait.
    pub fn conflict_after_wait(&self) -> Option<TxnError> {
        let wait = self.last_wait.as_ref().filter(|_| self.hints.restarts_after_wait)?;
        Some(TxnError::WriteConflict {
            start_ts: wait.waiter,
            conflict_start_ts: wait.holder,
            conflict_commit_ts: Timestamp::ZERO,
            key: wait.key.clone(),
            primary: self.command.lock_request()?.primary.clone(),
            reason: ConflictReason::PessimisticRetry,
        })
    }
}

impl<W> SchedulerCore<W> {
    /// Returns a lock that already has waiters and would block `task`. Queueing without executing
    /// keeps the many requests for a hot key from occupying the latches that its holder needs.
    pub(super) fn known_blocking_lock(&self, task: &Task<W>) -> Option<SeenLock> {
        task.command.lock_wait()?;
        let start_ts = task.command.start_ts();
        let keys = task.command.keys();
        let mut locks =
            keys.into_iter().filter_map(|key| self.waits.holder(key).and(self.waits.lock(key)));
        let is_in_the_way = |seen: &&SeenLock| {
            start_ts != Some(seen.lock.start_ts) && self.now < seen.at.after(LOCK_RECHECK_INTERVAL)
        };
        locks.find(is_in_the_way).cloned()
    }

    /// Releases the command's latches and queues it on the locked key. If it had been woken for a
    /// different key, wakes that key's next waiter.
    pub(super) fn on_blocked(
        &mut self,
        id: CommandId,
        mut task: Task<W>,
        mut held_by: SeenLock,
        out: &mut Vec<Output<W>>,
    ) {
        let entry = self.leave(id);
        let other_key = entry.woken_on.filter(|key| *key != held_by.lock.key);
        let keeps_claim = other_key.is_some() && self.keeps_claim(&task);
        if let Some(ticket) = entry.claim.filter(|_| !keeps_claim) {
            self.end_claim((entry.region, ticket), out);
        }
        if let Some(key) = other_key {
            self.wake_oldest(&key, out);
        }
        if let Some(error) = self.outdated_route(&task) {
            out.push(Output::Answer(task.waiter, Err(error)));
            return;
        }
        let until = task.start_waiting(self.now);
        if until <= self.now || !self.has_room_to_wait(entry.bytes) {
            out.push(Output::Answer(task.waiter, locked(held_by.lock)));
            return;
        }
        // The list may be long, and can be fetched from the primary if needed.
        held_by.lock.secondaries = Vec::new();
        let start_ts = task.start_ts();
        let (key, holder) = (held_by.lock.key.clone(), held_by.lock.start_ts);
        let edge = WaitEdge { waiter: start_ts, holder, key: key.clone() };
        task.last_wait = Some(Box::new(edge.clone()));
        let ends_lease = task.command.ends_lease();
        let waiting = Waiting { task, start_ts, ends_lease, key, since: self.now, until };
        self.waits.add(id, waiting, held_by);
        out.push(Output::Report(WaitChange::Waiting(edge)));
        self.resend_at.get_or_insert(self.now.after(self.options.resend_interval));
    }

    /// Returns whether one more command, of this size, may wait.
    pub(super) fn has_room_to_wait(&self, bytes: usize) -> bool {
        self.load().waits + self.elsewhere.waits < self.options.waits
            && self.fits_among_waiters(bytes)
    }

    pub(super) fn fits_among_waiters(&self, bytes: usize) -> bool {
        let used = self.load().wait_bytes + self.elsewhere.wait_bytes;
        bytes <= self.options.wait_bytes.saturating_sub(used) / WAIT_CAPACITY_DIVISOR
    }

    /// Retries the first waiter for `key`.
    pub(super) fn wake_oldest(&mut self, key: &Key, out: &mut Vec<Output<W>>) {
        let Some(id) = self.waits.oldest(key) else { return };
        self.try_again(id, out);
    }

    /// Moves the queue for `key` on after a woken command has left the key free.
    pub(super) fn pass_turn(&mut self, key: &Key, may_return: bool, out: &mut Vec<Output<W>>) {
        if may_return
            && let Some(edge) = self.waits.begin_head_start(key, self.now.after(HEAD_START))
        {
            // The former holder may wait for these transactions next, which is no deadlock.
            out.push(Output::Report(WaitChange::Waiting(edge)));
        } else {
            self.wake_oldest(key, out);
        }
    }

    fn try_again(&mut self, id: CommandId, out: &mut Vec<Output<W>>) {
        let Some(waiting) = self.waits.remove(id) else { return };
        out.push(wait_ended(&waiting));
        let claim = self.claim_woken(&waiting.task, out);
        self.enqueue(id, waiting.task, Some(waiting.key));
        self.entries.entry(id).and_modify(|entry| entry.claim = claim);
    }

    /// Makes everything in the key's queue wait for the newly acquired `lock`. Only one of these waits
    /// is reported; deadlocks involving the others are found by the next full report.
    pub(super) fn on_lock_acquired(&mut self, lock: LockInfo, out: &mut Vec<Output<W>>) {
        let changed = self.waits.set_lock(SeenLock { lock: Box::new(lock), at: self.now });
        out.extend(changed.map(|edge| Output::Report(WaitChange::Waiting(edge))));
    }

    /// Ends a wait and replies to the caller.
    pub(super) fn end_wait(
        &mut self,
        id: CommandId,
        answer: RegionResult,
        out: &mut Vec<Output<W>>,
    ) {
        let Some(waiting) = self.waits.remove(id) else { return };
        out.push(wait_ended(&waiting));
        out.push(Output::Answer(waiting.task.waiter, answer));
        // A request for a shared lock may have been waiting only for its turn.
        let next = self.waits.oldest(&waiting.key).and_then(|id| self.waits.get(id));
        if next.is_some_and(|next| matches!(*next.task.command, TxnCommand::SharedLock(_))) {
            self.wake_oldest(&waiting.key, out);
        }
    }

    /// Cancels transaction `start_ts`'s earlier requests for locks it has given up, since nothing would
    /// release those locks. This includes requests that were woken and now wait for latches.
    pub(super) fn end_requests(
        &mut self,
        start_ts: Timestamp,
        given_up: &LockRelease,
        out: &mut Vec<Output<W>>,
    ) {
        let LockRelease { keys, for_update_ts } = given_up;
        if keys.is_empty() {
            return;
        }
        let is_void = |task: &Task<W>| {
            let lock = task.command.lock_request();
            lock.is_some_and(|it| it.start_ts == start_ts && it.for_update_ts <= *for_update_ts)
        };
        let rolled_back = |key: &Key| {
            let error = TxnError::RolledBack { start_ts, key: key.clone() };
            Ok(RegionReply::Txn(Box::new(Err(error))))
        };
        for key in keys {
            for id in self.waits.of_txn(start_ts, key) {
                if self.waits.get(id).is_some_and(|waiting| is_void(&waiting.task)) {
                    self.end_wait(id, rolled_back(key), out);
                }
            }
            let parked = self.claims.parked_of(start_ts, key).filter(|(_, task)| is_void(task));
            for id in parked.map(|(id, _)| id).collect::<Vec<_>>() {
                let task = self.unpark(id, out);
                out.extend(task.map(|task| Output::Answer(task.waiter, rolled_back(key))));
            }
        }
        let void_key = |&(_, id): &(Timestamp, CommandId)| {
            let entry = self.entries.get(&id)?;
            let Stage::Queued(task) = &entry.stage else { return None };
            let was_parked_on = || task.command.keys().into_iter().find(|key| keys.contains(key));
            let key = entry.woken_on.as_ref().or_else(was_parked_on);
            let key = key.filter(|key| is_void(task) && keys.contains(key))?;
            Some((id, key.clone()))
        };
        let woken = self.woken.range((start_ts, 0)..=(start_ts, CommandId::MAX));
        for (id, key) in woken.filter_map(void_key).collect::<Vec<_>>() {
            self.answer_queued(id, rolled_back(&key), out);
        }
    }

    pub(super) fn on_deadlock(&mut self, cycle: &[WaitEdge], out: &mut Vec<Output<W>>) {
        let Some(WaitEdge { waiter, holder, key }) = cycle.first() else { return };
        // The report is stale: the lock has changed hands or has no waiters.
        if self.waits.holder(key) != Some(*holder) {
            return;
        }
        for id in self.waits.of_txn(*waiter, key) {
            let (start_ts, lock_ts, key) = (*waiter, *holder, key.clone());
            let error = TxnError::Deadlock { start_ts, lock_ts, key, cycle: cycle.to_vec() };
            self.end_wait(id, Ok(RegionReply::Txn(Box::new(Err(error)))), out);
        }
    }

    pub(super) fn end_overdue_waits(&mut self, out: &mut Vec<Output<W>>) {
        while let Some(key) = self.waits.pop_head_start(self.now) {
            self.wake_oldest(&key, out);
        }
        while let Some(id) = self.waits.overdue(self.now) {
            let Some(waiting) = self.waits.get(id) else { return };
            let held_by = self.waits.lock(&waiting.key).expect("invariant: a waiter has a queue");
            if held_by.lock.start_ts == waiting.start_ts {
                // A duplicate of this request acquired the lock.
                self.try_again(id, out);
            } else {
                let answer = locked(held_by.lock.clone());
                self.end_wait(id, answer, out);
            }
        }
    }

    /// Re-sends all waits, in case the detector has moved to a new leader. Also rechecks leadership,
    /// which is lost silently when a replica crashes.
    pub(super) fn resend_waits(&mut self, out: &mut Vec<Output<W>>) {
        if self.resend_at.is_none_or(|at| self.now < at) {
            return;
        }
        self.resend_at = None;
        if self.waits.is_empty() {
            return;
        }
        self.resend_at = Some(self.now.after(self.options.resend_interval));
        let mut regions = BTreeSet::new();
        for (waiting, edge) in self.waits.iter() {
            regions.insert(waiting.task.target.region);
            out.push(Output::Report(WaitChange::Waiting(edge)));
        }
        out.push(Output::CheckLeads(regions.into_iter().collect()));
    }
}
