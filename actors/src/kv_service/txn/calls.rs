//! The transactional API for gateways. Each method delegates to a sibling module.
use super::Walked;
use super::api::{ResolvedLocks, TxnScanPage};
use super::locks::LockFilter;
use crate::kv_service::{
    CallOptions, KvService, ScanOptions, ServedBy, ServiceError, WriteOutcome,
};
use troupe_types::txn::deadlock::{DeadlockRecord, LockWait, WaitEdge};
use troupe_types::txn::session::{OneShot, OneShotOutcome, SessionReply, SessionRequest};
use troupe_types::txn::{LockInfo, MvccHistory, TxnRow};
use troupe_types::{Key, KeyRange, Timestamp};

impl KvService {
    /// Returns a timestamp greater than any that the oracle has issued before.
    ///
    /// # Errors
    /// `PD_UNAVAILABLE` if the oracle cannot be reached.
    pub async fn timestamp(&self, o: &CallOptions) -> Result<Timestamp, ServiceError> {
        self.0.timestamp(o).await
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
        o: &CallOptions,
    ) -> Result<(Option<TxnRow>, ServedBy), ServiceError> {
        let o = &self.0.traced("txn_get", o);
        self.0.txn_get_one(key, at, o).await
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
        o: &CallOptions,
    ) -> Result<(Vec<Option<TxnRow>>, Timestamp), ServiceError> {
        let o = &self.0.traced("txn_batch_get", o);
        self.0.txn_get_many(keys, at, o).await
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
        o: &CallOptions,
    ) -> Result<TxnScanPage, ServiceError> {
        let o = &self.0.traced("txn_scan", o);
        self.0.txn_scan_page(range, scan, at, o).await
    }

    /// Runs a one-shot transaction, retrying with a new snapshot on conflicts. Its reads and writes
    /// are charged to `o.memory` until it finishes, even if the caller goes away.
    ///
    /// # Errors
    /// After `TXN_OUTCOME_UNKNOWN`, the transaction may have committed; after any other error it has
    /// not and never will. With an idempotency key, an earlier attempt may still commit unless the
    /// rejection is permanent (`ALREADY_EXISTS`, `ASSERTION_FAILED`, `NOT_AN_INTEGER`, `TOO_LARGE`,
    /// `LEASE_NOT_FOUND`). A permanent rejection is recorded and returned to every attempt.
    pub async fn txn_once(
        &self,
        request: OneShot,
        o: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        let o = &self.0.traced("txn_once", o);
        self.0.run_once(request, o).await
    }

    /// Deletes every row in `range`, in transactions of bounded size. Not atomic: rows written
    /// concurrently may survive. `written` counts the deleted rows. If a transaction fails, deletion
    /// stops and `failed` has the key at which that transaction started.
    pub async fn txn_delete_range(&self, range: KeyRange, o: &CallOptions) -> WriteOutcome {
        let o = &self.0.traced("txn_delete_range", o);
        self.0.delete_rows(range, o).await
    }

    /// Begins an interactive transaction on this node, or sends a request to the node that owns one.
    ///
    /// # Errors
    /// `TXN_EXPIRED` if the transaction has expired.
    pub async fn session(
        &self,
        request: SessionRequest,
        o: &CallOptions,
    ) -> Result<SessionReply, ServiceError> {
        let o = &self.0.traced("session", o);
        self.0.ask_session(request, o).await
    }

    /// Returns up to `limit` locks in `range`, and the range left to list. If `max_ts` is given,
    /// includes only transactions that started at or below it.
    pub async fn txn_locks(
        &self,
        range: KeyRange,
        max_ts: Option<Timestamp>,
        limit: u32,
        o: &CallOptions,
    ) -> Result<(Vec<LockInfo>, Option<KeyRange>), ServiceError> {
        let o = &self.0.traced("txn_locks", o);
        self.0.list_locks(range, LockFilter { max_ts, except: None }, limit, o).await
    }

    /// Commits or rolls back the locks in `range` whose transactions have finished or expired.
    ///
    /// # Errors
    /// Stops at the first error. Locks resolved before it stay resolved.
    pub async fn txn_resolve_locks(
        &self,
        range: KeyRange,
        max_ts: Option<Timestamp>,
        o: &CallOptions,
    ) -> Result<ResolvedLocks, ServiceError> {
        let o = &self.0.traced("txn_resolve_locks", o);
        self.0.resolve_range(range, max_ts, o).await
    }

    /// Resolves the transactions that started below `safe_point` and hold locks in the first part of
    /// `range`. Uncommitted transactions are rolled back even if alive. Once a whole range has been
    /// walked, it holds no such locks and never will again.
    ///
    /// `safe_point` must be a transaction safe point from PD that every Store knows.
    ///
    /// # Errors
    /// After an error, the walk can resume from the same position.
    pub async fn txn_resolve_below(
        &self,
        range: KeyRange,
        safe_point: Timestamp,
        o: &CallOptions,
    ) -> Result<Walked, ServiceError> {
        self.0.resolve_below(range, safe_point, o).await
    }

    /// Removes expired values from the first part of `range`.
    ///
    /// # Errors
    /// After an error, the walk can resume from the same position.
    pub async fn txn_remove_expired(
        &self,
        range: KeyRange,
        o: &CallOptions,
    ) -> Result<Walked, ServiceError> {
        self.0.remove_expired(range, o).await
    }

    /// Returns the lock and versions of `key`, from `newest` downwards, or `None` if it has neither.
    pub async fn txn_history(
        &self,
        key: Key,
        newest: Timestamp,
        o: &CallOptions,
    ) -> Result<Option<MvccHistory>, ServiceError> {
        let o = &self.0.traced("txn_history", o);
        self.0.history_of_key(key, newest, o).await
    }

    /// Returns the wait-for graph and the most recent deadlocks.
    pub async fn deadlocks(
        &self,
        o: &CallOptions,
    ) -> Result<(Vec<WaitEdge>, Vec<DeadlockRecord>), ServiceError> {
        self.0.list_deadlocks(o).await
    }

    /// Returns the commands that are waiting for locks on all reachable Stores.
    ///
    /// # Errors
    /// Fails only if no Store replies.
    pub async fn lock_waits(&self, o: &CallOptions) -> Result<Vec<LockWait>, ServiceError> {
        self.0.list_lock_waits(o).await
    }
}
