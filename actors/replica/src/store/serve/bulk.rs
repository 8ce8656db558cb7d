//! Serves drops, and the queries that precede drops and bulk writes.
use super::check_route;
use crate::store::StoreHandle;
use troupe_storage::apply::has_rows;
use troupe_storage::mvcc::locks::scan_locks;
use troupe_types::bulk::BulkQuery;
use troupe_types::request::{RegionReply, RegionResult, RegionTarget};
use troupe_types::txn::{LockInfo, LockKind};
use troupe_types::{KeyRange, Moment, ReadReply, WriteCommand};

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
            BulkQuery::TiedLocks { range, max_ts, from } => {
                // Only a replica that is far behind has older locks.
                let oldest = self.safe_point.gc();
                let work = move || {
                    let keys = KeyRange::new(from, KeyRange::txn_space().end);
                    let mut page = scan_locks(&*engine.snapshot(), &keys, max_ts, u32::MAX)?;
                    if let ReadReply::Locks { locks, .. } = &mut page {
                        locks.retain(|lock| lock.start_ts >= oldest && is_tied(lock, &range));
                    }
                    Ok(RegionReply::Read(page))
                };
                self.run_on(&*self.read_pool, region, 0, deadline, work).await
            }
            BulkQuery::Pace => {
                let work = move || engine.debt_percent();
                let debt = self.run_on(&*self.point_reads, region, 0, deadline, work).await?;
                Ok(RegionReply::Pace(self.governor.lock().ask(self.env.now(), debt)))
            }
        }
    }
}

fn is_tied(lock: &LockInfo, range: &KeyRange) -> bool {
    let mut keys = [&lock.key, &lock.primary].into_iter().chain(&lock.secondaries);
    lock.kind != LockKind::Pessimistic && keys.any(|key| range.contains(key))
}
