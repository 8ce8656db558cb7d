//! Lists and resolves all locks in a range, for operators and garbage collection.
use super::{LockResolver, TxnOutcome};
use crate::routing::{Causes, RequestOutcome, remaining_range};
use crate::{CallOptions, ResolvedLocks, ServiceError, Walked};
use futures::{StreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::gc::Coverage;
use troupe_types::txn::{LockInfo, LockKind, TxnError};
use troupe_types::{
    Code, Footprint, KeyRange, ReadCommand, ReadReply, RegionEpoch, SYSTEM_REGION, Timestamp,
};

/// Maximum number of locks scanned per batch.
const LOCKS_PER_BATCH: u32 = 256;
/// Size at which a page of locks ends. A thousand locks on short keys fit.
const LOCK_PAGE_BYTES: u64 = 512 << 10;
/// The pauses between garbage collection's attempts to cover the key space by asking the Stores.
/// After the last, it asks each Region instead.
pub(super) const STORE_PAUSES_MS: [u64; 5] = [10, 40, 160, 640, 2560];
/// The time allowed for one attempt, and the limits on its requests and results.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const STORES_AT_ONCE: usize = 64;
const STORE_LOCK_BYTES: u64 = 4 << 20;

/// Selects the locks to list.
#[derive(Clone, Copy)]
pub(crate) struct LockFilter {
    /// Only transactions that started at or before this timestamp.
    pub(crate) max_ts: Option<Timestamp>,
    /// Not the transaction that started at this timestamp.
    pub(crate) except: Option<Timestamp>,
}

/// Groups `locks` by transaction, with pessimistic locks in separate groups.
pub(crate) fn group_by_txn(locks: Vec<LockInfo>) -> Vec<Vec<LockInfo>> {
    let mut group_by_txn: BTreeMap<_, Vec<LockInfo>> = BTreeMap::new();
    for lock in locks {
        let kind = lock.kind == LockKind::Pessimistic;
        group_by_txn.entry((lock.start_ts, kind, lock.primary.clone())).or_default().push(lock);
    }
    group_by_txn.into_values().collect()
}

impl LockResolver {
    /// Returns a page of the locks in `range`, and the remaining range. Locks that `filter.except`
    /// leaves out count towards `limit`, but not towards the size of the page.
    pub(crate) async fn list_locks(
        &self,
        range: KeyRange,
        filter: LockFilter,
        mut limit: u32,
        options: &CallOptions,
    ) -> Result<(Vec<LockInfo>, Option<KeyRange>), ServiceError> {
        let options = &options.at_leaders();
        let max_ts = filter.max_ts.unwrap_or(Timestamp::MAX);
        let mut left = range.intersect(&KeyRange::txn_space());
        let (mut locks, mut bytes, half_time) = (Vec::new(), 0, self.client.half_time(options));
        while let Some(range) = left.clone()
            && limit > 0
            && bytes < LOCK_PAGE_BYTES
        {
            let build = move |range| ReadCommand::ScanLocks { range, max_ts, limit };
            let (reply, part) = self.client.read_first_region(&range, &build, options).await?;
            let ReadReply::Locks { locks: mut more, rest } = reply else {
                return Err(ServiceError::unexpected(&reply));
            };
            limit = limit.saturating_sub(u32::try_from(more.len()).unwrap_or(u32::MAX));
            more.retain(|lock| Some(lock.start_ts) != filter.except);
            bytes += more.footprint();
            locks.extend(more);
            left = remaining_range(&range, &part, rest, false);
            if self.client.now() >= half_time {
                break;
            }
        }
        Ok((locks, left))
    }

    /// Resolves the locks in `range` whose transactions have finished or expired.
    pub(crate) async fn resolve_range(
        self: &Arc<Self>,
        range: KeyRange,
        max_ts: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<ResolvedLocks, ServiceError> {
        let options = &options.at_leaders();
        let mut done = ResolvedLocks::default();
        let filter = LockFilter { max_ts, except: None };
        let mut left = Some(range);
        while let Some(range) = left {
            let (locks, rest) = self.list_locks(range, filter, LOCKS_PER_BATCH, options).await?;
            for locks in group_by_txn(locks) {
                let count = locks.len() as u64;
                let outcome = self.lock_outcome(&locks[0], Timestamp::ZERO, options).await?;
                if self.resolve_txn(&locks, outcome, options).await? {
                    done.resolved += count;
                } else {
                    done.alive += count;
                }
            }
            left = rest;
        }
        Ok(done)
    }

    /// Resolves the transactions that started below `safe_point` and hold locks in the first part of
    /// `range`. They can no longer prewrite, so uncommitted ones are rolled back even if alive.
    pub(crate) async fn resolve_below(
        self: &Arc<Self>,
        range: KeyRange,
        safe_point: Timestamp,
        options: &CallOptions,
    ) -> Result<Walked, ServiceError> {
        let options = &options.at_leaders();
        let mut done = 0;
        let mut pauses = STORE_PAUSES_MS.into_iter().map(Duration::from_millis);
        let half_time = self.client.half_time(options);
        // Asking the Stores settles the whole space, unless a Region lacks a leader or changes it.
        while range == KeyRange::txn_space()
            && self.client.now() < half_time
            && let Some((locks, clear)) = self.store_locks(safe_point, options).await
        {
            if clear.is_complete() {
                return Ok(Walked { done, rest: None });
            }
            if locks.is_empty() {
                let Some(pause) = pauses.next() else { break };
                self.client.env.spawner.sleep(pause).await;
            }
            done += self.resolve_old(locks, options).await?;
        }
        let (locks, rest) = self.last_locks(&range, safe_point, options).await?;
        Ok(Walked { done: done + self.resolve_old(locks, options).await?, rest })
    }

    /// Resolves locks whatever their TTL, and returns their number.
    pub(crate) async fn resolve_old(
        self: &Arc<Self>,
        locks: Vec<LockInfo>,
        options: &CallOptions,
    ) -> Result<u64, ServiceError> {
        let count = locks.len() as u64;
        for locks in group_by_txn(locks) {
            let first = &locks[0];
            let resolved = async {
                let outcome =
                    self.lock_outcome_at(first, Timestamp::ZERO, Timestamp::MAX, options).await?;
                self.resolve_txn(&locks, outcome, options).await
            };
            let is_resolved = match resolved.await {
                // Such locks can never commit, and must not stop garbage collection for everyone.
                Err(error)
                    if matches!(
                        error.txn.as_deref(),
                        Some(TxnError::PrimaryMismatch(_) | TxnError::CommitTsExpired { .. })
                    ) =>
                {
                    tracing::error!(%error, start_ts = %first.start_ts, "rolling back the locks of a client that broke the commit protocol");
                    self.resolve_txn(&locks, TxnOutcome::RolledBack, options).await?
                }
                result => result?,
            };
            if !is_resolved {
                let detail = format!("could not resolve transaction {}", first.start_ts);
                return Err(ServiceError::new(Code::LockWaitTimeout, detail));
            }
        }
        Ok(count)
    }

    /// Asks every Store for old locks, and for the ranges that have none. One that fails to answer
    /// leaves a gap, unless it leads nothing. Returns `None` if none answers.
    async fn store_locks(
        &self,
        safe_point: Timestamp,
        options: &CallOptions,
    ) -> Option<(Vec<LockInfo>, Coverage)> {
        let deadline = options.deadline.min(self.client.now().after(STORE_TIMEOUT));
        let options = &CallOptions { deadline, ..options.clone() };
        let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
        let stores: Vec<_> = self.client.directory.load().stores.keys().copied().collect();
        let ask = |store| {
            let body = RegionBody::StoreLocks { safe_point };
            self.client.send_to_store(RegionRequest { store, target, body }, false, options)
        };
        let mut found: Option<(Vec<LockInfo>, Coverage)> = None;
        let mut replies = stream::iter(stores).map(ask).buffer_unordered(STORES_AT_ONCE);
        while let Some(reply) = replies.next().await {
            let Ok(RegionReply::StoreLocks { locks, clear }) = reply else { continue };
            let (all, sum) = found.get_or_insert_default();
            *sum += clear;
            if all.footprint() < STORE_LOCK_BYTES {
                all.extend(locks);
            }
        }
        found
    }

    async fn last_locks(
        &self,
        range: &KeyRange,
        safe_point: Timestamp,
        options: &CallOptions,
    ) -> Result<(Vec<LockInfo>, Option<KeyRange>), ServiceError> {
        let mut causes = Causes::default();
        loop {
            let route = self.client.route_or_wait(&range.start, options, &mut causes).await?;
            let Some(part) = range.intersect(&route.region.range) else {
                // The route changed between two lookups.
                continue;
            };
            let limit = LOCKS_PER_BATCH;
            let body = RegionBody::LastLocks { range: part.clone(), safe_point, limit };
            match self.client.send_to_leader(&part.start, &body, options, &mut causes).await? {
                RequestOutcome::Reply(RegionReply::Read(ReadReply::Locks { locks, rest }), _) => {
                    return Ok((locks, remaining_range(range, &part, rest, false)));
                }
                RequestOutcome::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                RequestOutcome::Moved => {}
            }
        }
    }
}
