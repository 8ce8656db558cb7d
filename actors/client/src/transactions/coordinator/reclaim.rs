//! Frees the rows that dead workers left locked, so that a `take` can return them again.
use super::transaction::Transaction;
use crate::routing::{MAX_CONCURRENT_COMMANDS, RegionClient};
use crate::throttle::Throttle;
use crate::transactions::resolver::{LockFilter, LockResolver, group_by_txn, is_expired};
use crate::{CallOptions, ServiceError};
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::txn::{LockInfo, LockKind};
use troupe_types::{Key, KeyRange, Timestamp};

/// Locks per page of a search, in addition to the transaction's own.
pub(super) const PAGE_LOCKS: usize = 256;
/// Maximum number of pages in a background search. A `take` itself waits for only one page.
const MAX_PAGES: usize = 16;
/// Minimum interval between searches for dead workers' rows from the same key, and between status
/// checks of the same worker. The locks of live, long-running workers expire too.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of searches that a node starts per interval.
const MAX_SEARCHES: usize = 64;
/// Maximum number of workers that a node checks per interval.
const MAX_WORKERS: usize = 4096;

/// Resume positions of searches for dead workers' rows, keyed by the end of the range. Searches must
/// resume because the locks of a live worker can fill many pages.
#[derive(Default)]
struct ResumeKeys(Mutex<BTreeMap<Key, Key>>);

impl ResumeKeys {
    /// Returns the key at which the next search of `range` starts.
    fn next(&self, range: &KeyRange) -> Key {
        let stop = self.0.lock().get(&range.end).filter(|stop| range.contains(stop)).cloned();
        stop.unwrap_or_else(|| range.start.clone())
    }

    /// Records that a search of `range` stopped with `rest` remaining.
    fn record(&self, range: &KeyRange, rest: Option<KeyRange>) {
        let mut stops = self.0.lock();
        stops.remove(&range.end);
        let Some(rest) = rest else { return };
        if stops.len() >= MAX_SEARCHES {
            stops.pop_first();
        }
        stops.insert(range.end.clone(), rest.start);
    }
}

/// Searches ranges for the locks of finished transactions, at a bounded rate.
pub(super) struct Reclaimer {
    client: Arc<RegionClient>,
    resolver: Arc<LockResolver>,
    /// The start keys of recent searches.
    searches: Throttle<Key>,
    resume_keys: ResumeKeys,
    /// Workers whose status was recently checked, by transaction start timestamp.
    checked_workers: Throttle<Timestamp>,
}

impl Reclaimer {
    pub(super) fn new(client: &Arc<RegionClient>, resolver: &Arc<LockResolver>) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            resolver: resolver.clone(),
            searches: Throttle::default(),
            resume_keys: ResumeKeys::default(),
            checked_workers: Throttle::default(),
        })
    }

    /// Runs [`Self::reclaim_page`] on several pages in the background, unless it ran recently.
    pub(super) fn reclaim_in_background(self: &Arc<Self>, txn: &Transaction, range: KeyRange) {
        let now = self.client.now();
        if !self.searches.try_start(&range.start, MAX_SEARCHES, SEARCH_INTERVAL, now) {
            return;
        }
        let (this, start_ts, now_ts) = (self.clone(), txn.start_ts, txn.for_update_ts);
        self.client.spawn(async move {
            let options = this.client.background_options();
            for _ in 0..MAX_PAGES {
                if let Err(error) =
                    this.reclaim_page(&range, start_ts, now_ts, PAGE_LOCKS, &options).await
                {
                    tracing::debug!(%error, "failed to reclaim rows locked by dead workers");
                    return;
                }
                if this.resume_keys.next(&range) == range.start {
                    return;
                }
            }
        });
    }

    /// Resolves locks left in `range` by finished transactions, examining up to `max_count` locks from
    /// where the last search stopped. Returns whether any were resolved, and whether other locks may
    /// remain. Ignores the locks of the caller, which started at `start_ts`.
    pub(super) async fn reclaim_page(
        &self,
        range: &KeyRange,
        start_ts: Timestamp,
        now: Timestamp,
        max_count: usize,
        options: &CallOptions,
    ) -> Result<(bool, bool), ServiceError> {
        let limit = u32::try_from(max_count).unwrap_or(u32::MAX);
        let stops = &self.resume_keys;
        let part = KeyRange::new(stops.next(range), range.end.clone());
        let is_whole = part.start == range.start;
        let others = LockFilter { max_ts: None, except: Some(start_ts) };
        let (locks, rest) = self.resolver.list_locks(part, others, limit, options).await?;
        let (mut is_freed, mut is_held) = (false, !is_whole || rest.is_some());
        stops.record(range, rest);
        for txns in group_by_txn(locks).chunks(MAX_CONCURRENT_COMMANDS) {
            let freed = txns.iter().map(|locks| self.reclaim_txn(locks, now, options));
            for is_over in try_join_all(freed).await? {
                is_freed |= is_over;
                is_held |= !is_over;
            }
        }
        Ok((is_freed, is_held))
    }

    /// Resolves one group from [`group_by_txn`] if its transaction has finished. A recently checked worker
    /// is assumed to be alive.
    async fn reclaim_txn(
        &self,
        locks: &[LockInfo],
        now: Timestamp,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let (first, checked) = (&locks[0], &self.checked_workers);
        let may_check =
            || checked.try_start(&first.start_ts, MAX_WORKERS, SEARCH_INTERVAL, self.client.now());
        // Heartbeats extend only the primary lock, so the row locks of a long job do expire.
        if first.kind == LockKind::Pessimistic && !(is_expired(first, now) && may_check()) {
            return Ok(false);
        }
        let outcome = self.resolver.lock_outcome(first, Timestamp::ZERO, options).await?;
        let is_over = self.resolver.resolve_txn(locks, outcome, options).await?;
        if is_over {
            // It may have more locks than were listed.
            checked.forget(&first.start_ts);
        }
        Ok(is_over)
    }
}
