//! Finds what a Store has of ranges that are about to be given up.
use super::Outcome;
use crate::store::{StoreHandle, chores};
use std::collections::BTreeMap;
use troupe_runtime::cell::ReplyTo;
use troupe_storage::StorageError;
use troupe_storage::engine::KvSnapshot;
use troupe_storage::mvcc::locks::scan_locks;
use troupe_types::check::{CheckReply, MAX_IN_DOUBT};
use troupe_types::txn::{LockInfo, LockKind};
use troupe_types::{KeyRange, Moment, RangeSet, ReadReply, RegionError, SYSTEM_REGION, Timestamp};

const LOCKS_PER_SCAN: u32 = 256;

impl StoreHandle {
    /// Every replica with data counts, even one that is asleep, quarantined or out of date.
    pub(super) async fn remains(
        &self,
        ranges: Vec<KeyRange>,
        deadline: Moment,
    ) -> Result<CheckReply, RegionError> {
        let held_by = ranges
            .iter()
            .find_map(|range| self.ranges.lock().overlapping(range).next().map(|it| it.region.id));
        if held_by.is_some() || ranges.iter().all(KeyRange::is_raw) {
            return Ok(CheckReply::Remains { held_by, in_doubt: Vec::new() });
        }
        let (snapshot, lost) = (self.engine.snapshot(), RangeSet::new(ranges));
        let (reply, answer) = ReplyTo::channel();
        self.read_pool.run(Box::new(move || {
            if !reply.is_abandoned() {
                reply.send(Ok(chores::or_fatal(locks_in_doubt(&*snapshot, &lost))));
            }
        }));
        let in_doubt = self.await_reply(answer, deadline, Outcome::NoEffect, SYSTEM_REGION).await?;
        Ok(CheckReply::Remains { held_by, in_doubt })
    }
}

/// Returns a lock of each transaction that may have committed according to the `lost` keys.
fn locks_in_doubt(
    snapshot: &dyn KvSnapshot,
    lost: &RangeSet,
) -> Result<Vec<LockInfo>, StorageError> {
    let is_in_doubt = |lock: &LockInfo| {
        lock.kind != LockKind::Pessimistic
            && lock.secondaries.iter().chain([&lock.primary]).any(|key| lost.contains(key))
    };
    let (mut found, mut left) = (BTreeMap::new(), Some(KeyRange::txn_space()));
    while let Some(range) = left.take().filter(|_| found.len() < MAX_IN_DOUBT) {
        let ReadReply::Locks { locks, rest } =
            scan_locks(snapshot, &range, Timestamp::MAX, LOCKS_PER_SCAN)?
        else {
            unreachable!("a scan for locks returns locks")
        };
        for lock in locks.into_iter().filter(is_in_doubt) {
            found.entry(lock.start_ts).or_insert(LockInfo { secondaries: Vec::new(), ..lock });
        }
        left = rest;
    }
    Ok(found.into_values().take(MAX_IN_DOUBT).collect())
}
