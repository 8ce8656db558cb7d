//! Lists locks, versions and lock waits for operators and garbage collection.
use super::api::ResolvedLocks;
use super::core::fate::{TxnOutcome, removal};
use super::tell::{at_leaders, resolve_keys};
use crate::kv_service::api::Inner;
use crate::kv_service::ask::RequestOutcome;
use crate::kv_service::core::Causes;
use crate::kv_service::ranges::left_of;
use crate::kv_service::reads::Read;
use crate::kv_service::{CallOptions, ServiceError};
use std::collections::BTreeMap;
use std::sync::Arc;
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::deadlock::{DeadlockRecord, DetectReply, DetectRequest, LockWait, WaitEdge};
use troupe_types::txn::session::SessionReply;
use troupe_types::txn::{LockInfo, LockKind, MvccHistory};
use troupe_types::{
    Code, Footprint, Key, KeyRange, ReadCommand, ReadReply, RegionEpoch, SYSTEM_REGION, Timestamp,
};

/// Maximum number of locks scanned per batch.
const LOCKS_PER_BATCH: u32 = 256;
/// Size at which a page of locks ends. A thousand locks on short keys fit.
const LOCK_PAGE_BYTES: u64 = 512 << 10;

/// Selects the locks to list.
#[derive(Clone, Copy)]
pub(super) struct LockFilter {
    /// Only transactions that started at or before this timestamp.
    pub(super) max_ts: Option<Timestamp>,
    /// Not the transaction that started at this timestamp.
    pub(super) except: Option<Timestamp>,
}

/// Groups `locks` by transaction, with pessimistic locks in separate groups.
pub(super) fn by_txn(locks: Vec<LockInfo>) -> Vec<Vec<LockInfo>> {
    let mut by_txn: BTreeMap<(Timestamp, bool), Vec<LockInfo>> = BTreeMap::new();
    for lock in locks {
        let kind = lock.kind == LockKind::Pessimistic;
        by_txn.entry((lock.start_ts, kind)).or_default().push(lock);
    }
    by_txn.into_values().collect()
}

impl Inner {
    /// Runs a read on the part of `range` in its first Region. Returns the reply and that part.
    pub(super) async fn ask_first(
        &self,
        range: &KeyRange,
        make: &(dyn Fn(KeyRange) -> ReadCommand + Send + Sync),
        o: &CallOptions,
    ) -> Result<(ReadReply, KeyRange), ServiceError> {
        let mut causes = Causes::default();
        loop {
            let route = self.route_or_wait(&range.start, o, &mut causes).await?;
            let Some(part) = range.intersect(&route.region.range) else {
                // The route changed between two lookups.
                continue;
            };
            match self.read(&part.start, &make(part.clone()), o, &mut causes).await? {
                Read::Reply(reply, _) => return Ok((reply, part)),
                Read::Blocked(lock) => return Err(ServiceError::unexpected(&lock)),
                Read::Moved => {}
            }
        }
    }

    /// Returns a page of the locks in `range`, and the remaining range. Locks that `filter.except`
    /// leaves out count towards `limit`, but not towards the size of the page.
    pub(super) async fn list_locks(
        &self,
        range: KeyRange,
        filter: LockFilter,
        mut limit: u32,
        o: &CallOptions,
    ) -> Result<(Vec<LockInfo>, Option<KeyRange>), ServiceError> {
        let o = &at_leaders(o);
        let max_ts = filter.max_ts.unwrap_or(Timestamp::MAX);
        let mut left = range.intersect(&KeyRange::txn_space());
        let (mut locks, mut bytes, half_time) = (Vec::new(), 0, self.half_time(o));
        while let Some(range) = left.clone()
            && limit > 0
            && bytes < LOCK_PAGE_BYTES
        {
            let make = move |range| ReadCommand::ScanLocks { range, max_ts, limit };
            let (reply, part) = self.ask_first(&range, &make, o).await?;
            let ReadReply::Locks { locks: mut more, rest } = reply else {
                return Err(ServiceError::unexpected(&reply));
            };
            limit = limit.saturating_sub(u32::try_from(more.len()).unwrap_or(u32::MAX));
            more.retain(|lock| Some(lock.start_ts) != filter.except);
            bytes += more.footprint();
            locks.extend(more);
            left = left_of(&range, &part, rest, false);
            if self.parts.env.now() >= half_time {
                break;
            }
        }
        Ok((locks, left))
    }

    pub(super) async fn resolve_range(
        self: &Arc<Self>,
        range: KeyRange,
        max_ts: Option<Timestamp>,
        o: &CallOptions,
    ) -> Result<ResolvedLocks, ServiceError> {
        let o = &at_leaders(o);
        let mut done = ResolvedLocks::default();
        let filter = LockFilter { max_ts, except: None };
        let mut left = Some(range);
        while let Some(range) = left {
            let (locks, rest) = self.list_locks(range, filter, LOCKS_PER_BATCH, o).await?;
            for locks in by_txn(locks) {
                let count = locks.len() as u64;
                let fate = self.lock_outcome(&locks[0], Timestamp::ZERO, o).await?;
                if self.resolve_txn(&locks, fate, o).await? {
                    done.resolved += count;
                } else {
                    done.alive += count;
                }
            }
            left = rest;
        }
        Ok(done)
    }

    /// Resolves one group from [`by_txn`]. Returns `false` if its transaction is still alive.
    pub(super) async fn resolve_txn(
        self: &Arc<Self>,
        locks: &[LockInfo],
        fate: TxnOutcome,
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let first = &locks[0];
        if removal(first, fate).is_none() {
            return Ok(false);
        }
        if first.kind == LockKind::Pessimistic {
            for lock in locks {
                self.remove(lock, fate, o).await?;
            }
            return Ok(true);
        }
        let commit_ts = match fate {
            TxnOutcome::Committed(commit_ts) => commit_ts,
            TxnOutcome::RolledBack
            | TxnOutcome::LocksVoid
            | TxnOutcome::Pushed
            | TxnOutcome::Alive => Timestamp::ZERO,
        };
        let keys: Vec<Key> = locks.iter().map(|lock| lock.key.clone()).collect();
        let make = resolve_keys(first.start_ts, commit_ts);
        self.send_to_regions(&keys, &make, o, |_, answer| {
            answer.map(|_| ()).map_err(|e| ServiceError::of_txn(e, &Causes::default()))
        })
        .await?;
        Ok(true)
    }

    pub(super) async fn history_of_key(
        &self,
        key: Key,
        newest: Timestamp,
        o: &CallOptions,
    ) -> Result<Option<MvccHistory>, ServiceError> {
        let o = &at_leaders(o);
        let (mut causes, before) = (Causes::default(), o.memory.bytes());
        let ask_for = |max_bytes| ReadCommand::History { key: key.clone(), newest, max_bytes };
        loop {
            match self.read_one(&key, ask_for, (before, o), &mut causes).await? {
                Read::Reply(ReadReply::Mvcc(history), _) => return Ok(history.map(|h| *h)),
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) => return Err(ServiceError::unexpected(&lock)),
                Read::Moved => {}
            }
        }
    }

    pub(super) async fn list_deadlocks(
        &self,
        o: &CallOptions,
    ) -> Result<(Vec<WaitEdge>, Vec<DeadlockRecord>), ServiceError> {
        let anchor = KeyRange::system().start;
        let body = RegionBody::Detect(DetectRequest::List);
        match self.ask(&anchor, &body, o, &mut Causes::default()).await? {
            RequestOutcome::Reply(
                RegionReply::Detected(DetectReply::Waits { edges, recent }),
                _,
            ) => Ok((edges, recent)),
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Err(Self::error(
                Code::RegionUnavailable,
                "the Region with the deadlock detector moved; try again",
            )),
        }
    }

    pub(super) async fn list_lock_waits(
        &self,
        o: &CallOptions,
    ) -> Result<Vec<LockWait>, ServiceError> {
        let stores: Vec<_> = self.parts.directory.load().stores.keys().copied().collect();
        let (mut waits, mut answered) = (Vec::new(), false);
        for store in stores {
            let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
            let body = RegionBody::LockWaits;
            let request = RegionRequest { store, target, body };
            // Skip an unresponsive Store: no request keeps waiting there for long.
            let Ok(RegionReply::Session(reply)) = self.dispatch(request, false, o).await else {
                continue;
            };
            if let Ok(SessionReply::Waits(more)) = *reply {
                answered = true;
                waits.extend(more);
            }
        }
        if answered {
            return Ok(waits);
        }
        Err(Self::error(Code::RegionUnavailable, "no Store replied"))
    }
}
