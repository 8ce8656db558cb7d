//! Commands of the transactional key space.
use super::KvService;
use crate::kv_service::{
    CallOptions, Query, ScanCost, ScanOptions, ServedBy, ServiceError, TxnScanPage, WriteOutcome,
};
use troupe_coprocessor::{Plan, Row};
use troupe_types::access::{Level, Need};
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{OneShot, OneShotOutcome, TxnOp};
use troupe_types::{Key, KeyRange, Timestamp, UnixMillis};

/// Maximum number of rows that one transaction of a range deletion removes.
const DELETE_ROWS: u32 = 1024;
const DELETE_BYTES: u64 = 1 << 20;

impl KvService {
    /// Returns a timestamp greater than any that the oracle has issued before.
    ///
    /// # Errors
    /// `PD_UNAVAILABLE` if the oracle cannot be reached.
    pub async fn timestamp(&self, options: &CallOptions) -> Result<Timestamp, ServiceError> {
        self.oracle.timestamp(options).await
    }

    /// Estimates the oracle's time, by which values and leases expire. May lag by the latency of a
    /// timestamp request. Uses the local clock until the first timestamp arrives.
    #[must_use]
    pub fn cluster_time(&self) -> UnixMillis {
        self.oracle.cluster_time()
    }

    /// Waits until a node that has just started has checked its clock.
    ///
    /// # Errors
    /// `NOT_READY` if the clock was wrong, or is still unchecked at the deadline.
    pub async fn wait_for_clock(&self, options: &CallOptions) -> Result<(), ServiceError> {
        self.oracle.wait_for_clock(options).await
    }

    /// Returns the row for `key` as of `at`, and the replica that served it. If `at` is `None`,
    /// reads the latest commit, and fetches a timestamp only to decide whether it has expired.
    ///
    /// # Errors
    /// `BAD_PARAMETER` if `at` is in the future, `SNAPSHOT_GONE` if it is too old, and
    /// `LOCK_WAIT_TIMEOUT` if a lock blocked the read until the deadline.
    pub async fn txn_get(
        &self,
        key: Key,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<(Option<TxnRow>, ServedBy), ServiceError> {
        self.admit_keys(Level::Read, [&key], options)?;
        let options = &self.traced("txn_get", options);
        self.reader.get(key, at, options).await.map_err(|error| options.caller.censor(error))
    }

    /// Reads `keys` from one snapshot, by default the current one. Returns the rows in request order,
    /// and the snapshot's timestamp.
    ///
    /// # Errors
    /// See [`KvService::txn_get`].
    pub async fn txn_batch_get(
        &self,
        keys: Vec<Key>,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<(Vec<Option<TxnRow>>, Timestamp), ServiceError> {
        self.admit_keys(Level::Read, &keys, options)?;
        let options = &self.traced("txn_batch_get", options);
        self.remote.batch_get(keys, at, options).await.map_err(|error| options.caller.censor(error))
    }

    /// Returns one page of a snapshot scan, which may span Regions. To continue, pass the page's
    /// `read_ts` as `at`.
    ///
    /// # Errors
    /// See [`KvService::txn_get`]. A page is never silently truncated.
    pub async fn txn_scan(
        &self,
        range: KeyRange,
        scan: ScanOptions,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<TxnScanPage, ServiceError> {
        options.caller.check(Need::Range(Level::Read, &range))?;
        let options = &self.traced("txn_scan", options);
        self.remote
            .scan(range, scan, at, options)
            .await
            .map_err(|error| options.caller.censor(error))
    }

    /// Prepares a query of `range` as of `at`, by default now. [`KvService::query_rows`] runs it.
    ///
    /// # Errors
    /// `PLAN_INVALID`, or an error from the oracle.
    pub async fn query(
        &self,
        range: KeyRange,
        plan: Plan,
        max_cost: ScanCost,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<Query, ServiceError> {
        self.query_page(range, plan, None, max_cost, at, options).await
    }

    /// Like [`KvService::query`], but returns only `page`, if given. All pages need the same `at`.
    ///
    /// # Errors
    /// Also `BAD_CURSOR`.
    pub async fn query_page(
        &self,
        range: KeyRange,
        plan: Plan,
        page: Option<troupe_coprocessor::Page>,
        max_cost: ScanCost,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<Query, ServiceError> {
        options.caller.check(Need::Range(Level::Read, &range))?;
        let options = &self.traced("query", options);
        let ts = self.oracle.read_ts(at, options).await?;
        self.queries
            .prepare(range, plan, page, max_cost, ts, options)
            .await
            .map_err(|error| options.caller.censor(error))
    }

    /// Runs at most one round of `query`, and returns its next rows. There may be none even if it is not done.
    ///
    /// # Errors
    /// `QUERY_FAILED`, `PLAN_TOO_COSTLY`, or as [`KvService::txn_get`]. After `DATA_NOT_READY`, the query
    /// can continue; after any other error it must be dropped.
    pub async fn query_rows(
        &self,
        query: &mut Query,
        options: &CallOptions,
    ) -> Result<Vec<Row>, ServiceError> {
        options.caller.check(Need::Range(Level::Read, query.range()))?;
        let options = &self.traced("query_rows", options);
        self.queries.next_rows(query, options).await.map_err(|error| options.caller.censor(error))
    }

    /// Runs a one-shot transaction, retrying with a new snapshot on conflicts. Its reads and writes
    /// are charged to `options.memory` until it finishes, even if the caller goes away.
    ///
    /// # Errors
    /// After `TXN_OUTCOME_UNKNOWN`, the transaction may have committed; after any other error it has
    /// not and never will. With an idempotency key, an earlier attempt may still commit unless the
    /// rejection is permanent (`ALREADY_EXISTS`, `ASSERTION_FAILED`, `NOT_AN_INTEGER`, `TOO_LARGE`,
    /// `LEASE_NOT_FOUND`, `KEY_NOT_FOUND`, `CAS_MISMATCH`). A permanent rejection is recorded and
    /// returned to every attempt.
    pub async fn txn_once(
        &self,
        mut request: OneShot,
        options: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        let options = &self.traced("txn_once", options);
        self.authorize_one_shot(&mut request, options).await?;
        self.remote
            .run_one_shot(request, options)
            .await
            .map_err(|error| options.caller.censor(error))
    }

    /// Sends the requests that far gateways hand to this node back to them, and returns once none is running.
    pub async fn stop_serving_far_gateways(&self) {
        self.remote.stop_serving().await;
    }

    /// Deletes every row in `range`, in transactions of bounded size. Not atomic: rows written
    /// concurrently may survive. `written` counts the deleted rows. If a transaction fails, deletion
    /// stops and `failed` has the key at which that transaction started.
    pub async fn txn_delete_range(&self, range: KeyRange, options: &CallOptions) -> WriteOutcome {
        if let Err(error) = options.caller.check(Need::Range(Level::Write, &range)) {
            return WriteOutcome::refused(range.start, error);
        }
        let options = &self.traced("txn_delete_range", options);
        let (mut left, mut outcome) = (Some(range), WriteOutcome::default());
        while let Some(range) = left {
            let start = range.start.clone();
            left = match self.delete_page(range, options).await {
                Ok((deleted, rest)) => {
                    outcome.written += deleted;
                    rest
                }
                Err(error) => {
                    outcome.failed.push((start, options.caller.censor(error)));
                    None
                }
            };
        }
        outcome
    }

    /// Deletes the first page of `range` in one transaction. Returns the row count and remaining range.
    async fn delete_page(
        &self,
        range: KeyRange,
        options: &CallOptions,
    ) -> Result<(u64, Option<KeyRange>), ServiceError> {
        // The commit reads indexed documents, so their values count towards the size of a page.
        let is_indexed = self.coordinator.is_indexed(&range);
        let scan = ScanOptions {
            limit: DELETE_ROWS,
            max_bytes: DELETE_BYTES,
            reverse: false,
            keys_only: !is_indexed,
        };
        let page = self.reader.scan(range, scan, None, options).await?;
        let deleted = page.rows.len() as u64;
        if deleted > 0 {
            let then = page.rows.into_iter().map(|row| TxnOp::Delete { key: row.key }).collect();
            // Keys alone bypass the request's memory limit: they are small, and deletion should not stop halfway.
            let memory =
                if is_indexed { options.memory.sibling() } else { self.client.memory.own_share() };
            let options = &CallOptions { memory, ..options.clone() };
            self.coordinator.run_one_shot(OneShot { then, ..OneShot::default() }, options).await?;
        }
        Ok((deleted, page.rest))
    }
}
