//! Finishes the transactions that depend on the rows of a range, before it is dropped.
use super::LockResolver;
use super::range::{STORE_PAUSES_MS, STORE_TIMEOUT, STORES_AT_ONCE, group_by_txn};
use crate::{CallOptions, ServiceError};
use futures::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::bulk::BulkQuery;
use troupe_types::request::RegionReply;
use troupe_types::txn::gc::Coverage;
use troupe_types::txn::{LockInfo, TxnError};
use troupe_types::{KeyRange, Timestamp};

const LOCK_PAUSE: Duration = Duration::from_millis(50);

impl LockResolver {
    /// Resolves the prewrites up to `max_ts` whose key, primary or secondaries are in `range`, and waits for
    /// those that are alive. Returns whether the leaders of all Regions have confirmed that none is left.
    pub(crate) async fn resolve_tied(
        self: &Arc<Self>,
        range: &KeyRange,
        max_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let give_up = self.client.half_time(options);
        let mut pauses = STORE_PAUSES_MS.into_iter().map(Duration::from_millis);
        while self.client.now() < give_up {
            let Some(locks) = self.tied_locks(range, max_ts, options).await else {
                return Ok(true);
            };
            if locks.is_empty() {
                let Some(pause) = pauses.next() else { break };
                self.client.back_off(pause, give_up).await;
            }
            for locks in group_by_txn(locks) {
                self.resolve_when_ended(&locks, options).await?;
            }
        }
        Ok(false)
    }

    /// Returns `None` if there are certainly no such locks. An empty list means that a leader is missing.
    async fn tied_locks(
        &self,
        range: &KeyRange,
        max_ts: Timestamp,
        options: &CallOptions,
    ) -> Option<Vec<LockInfo>> {
        let stores = Vec::from_iter(self.client.directory.load().stores.keys().copied());
        let query = BulkQuery::TiedLocks { range: range.clone(), max_ts };
        let ask = |store| self.client.ask_store(store, query.clone(), STORE_TIMEOUT, options);
        let mut replies = stream::iter(stores).map(ask).buffer_unordered(STORES_AT_ONCE);
        let mut cleared = Coverage::default();
        while let Some(reply) = replies.next().await {
            let Some(RegionReply::StoreLocks { locks, clear }) = reply else { continue };
            cleared += clear;
            if !locks.is_empty() {
                return Some(locks);
            } else if cleared.is_complete() {
                return None;
            }
        }
        Some(Vec::new())
    }

    async fn resolve_when_ended(
        self: &Arc<Self>,
        locks: &[LockInfo],
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let give_up = self.client.half_time(options);
        loop {
            let outcome = self.lock_outcome(&locks[0], Timestamp::ZERO, options).await?;
            if self.resolve_txn(locks, outcome, options).await? {
                return Ok(());
            }
            if self.client.now() >= give_up {
                return Err(TxnError::Locked(locks[0].clone().into()).into());
            }
            self.client.back_off(LOCK_PAUSE, give_up).await;
        }
    }
}
