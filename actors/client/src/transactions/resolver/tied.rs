//! Finishes the transactions that depend on the rows of a range, before it is dropped.
use super::LockResolver;
use super::range::group_by_txn;
use crate::{CallOptions, ServiceError};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::bulk::BulkQuery;
use troupe_types::request::RegionReply;
use troupe_types::txn::{LockInfo, TxnError};
use troupe_types::{KeyRange, ReadReply, StoreId, Timestamp};

const STORE_TIMEOUT: Duration = Duration::from_secs(2);
const STORES_AT_ONCE: usize = 16;
const LOCK_PAUSE: Duration = Duration::from_millis(50);

impl LockResolver {
    /// Resolves the prewrites up to `max_ts` whose key, primary or secondaries are in `range`, and waits for
    /// those that are alive. A Store that does not answer is skipped, because other replicas have its locks.
    pub(crate) async fn resolve_tied(
        self: &Arc<Self>,
        range: &KeyRange,
        max_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let stores = Vec::from_iter(self.client.directory.load().stores.keys().copied());
        let resolve = |store| self.resolve_tied_on(store, range, max_ts, options);
        stream::iter(stores).map(resolve).buffer_unordered(STORES_AT_ONCE).try_collect().await
    }

    async fn resolve_tied_on(
        self: &Arc<Self>,
        store: StoreId,
        range: &KeyRange,
        max_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let mut left = Some(KeyRange::txn_space());
        while let Some(KeyRange { start: from, .. }) = left {
            let query = BulkQuery::TiedLocks { range: range.clone(), max_ts, from };
            let reply = self.client.ask_store(store, query, STORE_TIMEOUT, options).await;
            let Some(RegionReply::Read(ReadReply::Locks { locks, rest })) = reply else { break };
            for locks in group_by_txn(locks) {
                self.resolve_when_ended(&locks, options).await?;
            }
            left = rest;
        }
        Ok(())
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
