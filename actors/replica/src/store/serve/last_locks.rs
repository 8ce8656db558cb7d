//! Finds the locks that garbage collection must resolve before it removes old versions.
//!
//! A command that takes locks is already in flight when it reads the engine, and checks the safe
//! point afterwards. So once this Store knows the safe point, only commands already in flight can
//! leave a lock below it. By the time a replica serves as leader, the commands of earlier leaders, its
//! parent and its sources have been applied here or never will be. Later leaders either know the
//! safe point or no longer trust an older one, because the caller has waited for that. The exception for
//! lanes does not apply to a leader that has not heard from PD since its election.
use super::Outcome;
use crate::store::{StoreHandle, chores};
use troupe_runtime::cell::ReplyTo;
use troupe_storage::StorageError;
use troupe_storage::engine::KvSnapshot;
use troupe_storage::mvcc::locks::scan_locks;
use troupe_types::error::NotReadyReason;
use troupe_types::request::{RegionReply, RegionResult, RegionTarget};
use troupe_types::txn::LockInfo;
use troupe_types::txn::gc::Coverage;
use troupe_types::{KeyRange, Moment, ReadReply, RegionError, RegionId, Timestamp};

/// Maximum number of stored locks in a Store's reply, and of locks in memory.
const STORE_PAGE: u32 = 256;

impl StoreHandle {
    /// Returns a Region's locks below `safe_point`, once no in-flight command can add another.
    pub(super) async fn last_locks(
        &self,
        target: RegionTarget,
        (range, safe_point, limit): (KeyRange, Timestamp, u32),
        deadline: Moment,
    ) -> RegionResult {
        let max_ts = self.stop_locking_below(target.region, safe_point, deadline).await?;
        self.all_locks(target, (range, max_ts, limit), deadline).await
    }

    /// The same for all Regions that this Store leads, with one scan. It is a lease read of them all,
    /// and so proves nothing unless the same leases hold before and after its snapshot.
    pub(super) async fn store_locks(
        &self,
        region: RegionId,
        safe_point: Timestamp,
        deadline: Moment,
    ) -> RegionResult {
        let max_ts = self.stop_locking_below(region, safe_point, deadline).await?;
        let (locks, clear) = self.led_locks(region, max_ts, deadline).await?;
        Ok(RegionReply::StoreLocks { locks, clear })
    }

    /// The same scan for operators. Commands may still add such locks, so it clears no range.
    pub(super) async fn old_locks(
        &self,
        region: RegionId,
        max_ts: Timestamp,
        deadline: Moment,
    ) -> RegionResult {
        let (locks, _) = self.led_locks(region, max_ts, deadline).await?;
        Ok(RegionReply::StoreLocks { locks, clear: Coverage::default() })
    }

    /// Returns the first locks up to `max_ts` in the Regions that this Store leads, or the ranges that
    /// had none.
    async fn led_locks(
        &self,
        region: RegionId,
        max_ts: Timestamp,
        deadline: Moment,
    ) -> Result<(Vec<LockInfo>, Coverage), RegionError> {
        let wanted = (KeyRange::txn_space(), (max_ts, STORE_PAGE as usize));
        let mut locks = self.remembered_locks(None, wanted, deadline).await?;
        let before = self.router.tenures(self.env.now());
        let snapshot = self.engine.snapshot();
        let is_unchanged = self.router.tenures(self.env.now()) == before;
        let (reply, answer) = ReplyTo::channel();
        self.read_pool.run(Box::new(move || {
            let found = first_locks(&*snapshot, max_ts, || !reply.is_abandoned());
            if let Some(locks) = chores::or_fatal(found) {
                reply.send(Ok(locks));
            }
        }));
        locks.extend(self.await_reply(answer, deadline, Outcome::NoEffect, region).await?);
        let is_clear = is_unchanged && locks.is_empty();
        let clear = if is_clear { before.ranges } else { Coverage::default() };
        // A follower's copy of a lock goes away when its leader's does.
        locks.retain(|lock| {
            let holder = self.ranges.lock().holder_of(&lock.key).map(|it| it.region.id);
            let handle = holder.and_then(|region| self.router.get(region));
            handle.is_some_and(|it| it.view.leads(self.env.now()))
        });
        Ok((locks, clear))
    }

    /// Waits until no command can add a lock below `safe_point`. Returns the last timestamp below it.
    async fn stop_locking_below(
        &self,
        region: RegionId,
        safe_point: Timestamp,
        deadline: Moment,
    ) -> Result<Timestamp, RegionError> {
        if self.safe_point.get() < safe_point {
            return Err(RegionError::NotReady { region, why: NotReadyReason::SafePointUnknown });
        }
        let landed = self.scheduler.until_drained(&self.env);
        self.env.within(deadline, landed).await.ok_or(RegionError::DeadlineExceeded)?;
        Ok(Timestamp(safe_point.get().saturating_sub(1)))
    }
}

/// Returns the first stored locks of transactions that started at or before `max_ts`, or `None` once
/// nobody waits for them. Skipping millions of younger locks takes long.
fn first_locks(
    snapshot: &dyn KvSnapshot,
    max_ts: Timestamp,
    is_awaited: impl Fn() -> bool,
) -> Result<Option<Vec<LockInfo>>, StorageError> {
    let mut range = KeyRange::txn_space();
    while is_awaited() {
        match scan_locks(snapshot, &range, max_ts, STORE_PAGE)? {
            ReadReply::Locks { locks, rest: Some(rest) } if locks.is_empty() => range = rest,
            ReadReply::Locks { locks, .. } => return Ok(Some(locks)),
            other => unreachable!("a scan for locks returned {other:?}"),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests;
