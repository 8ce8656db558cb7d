//! Serves drops, and the queries that precede drops and bulk writes.
use super::check_route;
use crate::store::StoreHandle;
use troupe_storage::StorageError;
use troupe_storage::apply::has_rows;
use troupe_storage::mvcc::locks::scan_locks;
use troupe_types::bulk::BulkQuery;
use troupe_types::request::{RegionReply, RegionResult, RegionTarget};
use troupe_types::txn::gc::Coverage;
use troupe_types::txn::{LockInfo, LockKind};
use troupe_types::{Key, KeyRange, Moment, ReadReply, Timestamp, WriteCommand};

impl StoreHandle {
    pub(super) async fn drop_range(
        &self,
        target: RegionTarget,
        range: KeyRange,
        deadline: Moment,
    ) -> RegionResult {
        let handle = self.peer(target)?;
        let result = self.write(target, WriteCommand::DropRange { range }, deadline).await;
        // The survey that the proposal caused may have run before the rows were gone.
        handle.view.meter.count_deleted_range();
        result
    }

    /// None of the queries counts towards the budget for scans, so that a busy Store still answers.
    pub(super) async fn answer_bulk(
        &self,
        target: RegionTarget,
        query: BulkQuery,
        deadline: Moment,
    ) -> RegionResult {
        let (engine, region) = (self.engine.clone(), target.region);
        match query {
            BulkQuery::HasRows(part) => {
                let handle = self.peer(target)?;
                let snapshot = match handle.view.lease_snapshot(&*engine, &*self.env.clock) {
                    Some(snapshot) => snapshot,
                    None => self.confirmed_view(&handle, target, deadline).await?,
                };
                check_route(&handle, target, |range| range.covers(&part))?;
                let work = move || has_rows(&*snapshot, &part).map(RegionReply::HasRows);
                self.run_on(&*self.read_pool, region, 0, deadline, work).await
            }
            BulkQuery::TiedLocks { range, max_ts } => {
                let store = self.clone();
                let work = move || store.tied_locks(&range, max_ts);
                self.run_on(&*self.read_pool, region, 0, deadline, work).await
            }
            BulkQuery::Pace => {
                let work = move || engine.debt_percent();
                let debt = self.run_on(&*self.point_reads, region, 0, deadline, work).await?;
                Ok(RegionReply::Pace(self.governor.lock().ask(self.env.now(), debt)))
            }
        }
    }

    /// A lease read of all Regions that the Store leads. It clears them only if the same leases hold throughout.
    fn tied_locks(&self, range: &KeyRange, max_ts: Timestamp) -> Result<RegionReply, StorageError> {
        let before = self.router.tenures(self.env.now());
        let (snapshot, mut left) = (self.engine.snapshot(), Some(KeyRange::txn_space()));
        let mut is_clear = true;
        while let Some(keys) = left {
            let ReadReply::Locks { mut locks, rest } =
                scan_locks(&*snapshot, &keys, max_ts, u32::MAX)?
            else {
                unreachable!("a scan for locks returns locks")
            };
            locks.retain(|lock| is_tied(lock, range));
            // Followers' locks count too: during a split, a leader's lock may look like one.
            is_clear &= locks.is_empty();
            locks.retain(|lock| !self.follows(&lock.key));
            if !locks.is_empty() {
                return Ok(RegionReply::StoreLocks { locks, clear: Coverage::default() });
            }
            left = rest;
        }
        let is_unchanged = self.router.tenures(self.env.now()) == before;
        let clear = if is_clear && is_unchanged { before.ranges } else { Coverage::default() };
        Ok(RegionReply::StoreLocks { locks: Vec::new(), clear })
    }

    /// Returns whether the replica of `key` is not a leader. It may then lag, and keep a resolved lock for long.
    fn follows(&self, key: &Key) -> bool {
        let holder = self.ranges.lock().holder_of(key).map(|it| it.region.id);
        holder.and_then(|region| self.router.get(region)).is_none_or(|it| !it.is_leader())
    }
}

fn is_tied(lock: &LockInfo, range: &KeyRange) -> bool {
    let mut keys = [&lock.key, &lock.primary].into_iter().chain(&lock.secondaries);
    lock.kind != LockKind::Pessimistic && keys.any(|key| range.contains(key))
}
