//! Serializable transactions, which validate their reads at commit.
//!
//! The transaction locks the keys it writes, fetches a commit timestamp C from the oracle, and then
//! repeats its reads of committed data at C. If nothing has changed, it commits at exactly C;
//! otherwise it rolls back.
//!
//! This serializes such transactions in order of C: all writes take effect at C, and all reads match
//! what a transaction running alone at C would see. No other commit can change those reads later:
//!
//! * If it was prewritten before the validation, its lock was encountered. Either it had finished
//!   and its outcome was seen, or it was pushed to commit after C.
//! * If it is prewritten after the validation, it gets its timestamp from the oracle after C. A
//!   one-phase or async commit instead lands above the maximum read timestamp, which is at least C.
//!
//! If a reader pushes the validating transaction itself, its commit at C is rejected. It then
//! validates again at a newer C while readers wait.
//!
//! If all keys are in one Region and there were only point reads, locking the keys read achieves the
//! same in one phase: the prewrite fails if any has changed, and otherwise commits in the same step.
//!
//! A read-only transaction is serialized at its snapshot. The exception is a pessimistic transaction
//! that read locked keys at a newer timestamp, which also fetches C and validates all its reads.
//!
//! Under snapshot isolation, only conditions on values with a time to live are validated this way.
use super::Coordinator;
use super::core::read_set::{RangeRead, ReadSet, version};
use super::transaction::Transaction;
use crate::{CallOptions, ScanOptions, ServiceError};
use troupe_types::txn::TxnError;
use troupe_types::txn::error::ConflictReason;
use troupe_types::{Key, Timestamp};

/// Rows per page when validating a range.
const PAGE_ROWS: u32 = 1024;
const PAGE_BYTES: u64 = 4 << 20;

impl Coordinator {
    /// Checks that all reads of `txn` are still valid at `at`.
    ///
    /// # Errors
    /// `WRITE_CONFLICT` with [`ConflictReason::ReadChanged`] if a read is stale, or any read error.
    pub(super) async fn validate(
        &self,
        txn: &Transaction,
        at: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.check_leases(txn, at, options).await?;
        // Prewritten keys need no validation unless a value can expire. The prewrite checked them for
        // conflicts since the start or since they were locked, and a previously read key is locked
        // only if it is unchanged.
        let is_prewritten = txn.buffer.has_writes() && !txn.reads.has_expiring();
        let is_checked = |key: &Key| is_prewritten && txn.buffer.holds(key);
        let unguarded = txn.reads.points().filter(|(key, _)| !is_checked(key));
        let read: Vec<(Key, Timestamp)> = unguarded.map(|(k, v)| (k.clone(), v)).collect();
        let keys: Vec<Key> = read.iter().map(|(key, _)| key.clone()).collect();
        let mut context = self.reader.context(at).bypassing(txn.start_ts);
        context.keys_only = true;
        let rows = self.reader.read_rows(&keys, &context, options).await?;
        let now: Vec<_> =
            keys.into_iter().zip(rows.iter().map(|row| version(row.as_ref()))).collect();
        check(txn, &read, &now)?;
        for read in txn.reads.ranges() {
            self.validate_range(txn, read, at, options).await?;
        }
        Ok(())
    }

    /// Validates a range read, holding only one page in memory at a time.
    async fn validate_range(
        &self,
        txn: &Transaction,
        read: &RangeRead,
        at: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let scan = ScanOptions {
            limit: PAGE_ROWS,
            max_bytes: PAGE_BYTES,
            reverse: false,
            keys_only: true,
        };
        let (mut left, mut rows) = (Some(read.range.clone()), &read.rows[..]);
        let mut context = self.reader.context(at).bypassing(txn.start_ts);
        while let Some(range) = left {
            let page = self.reader.scan_page(range, scan, &mut context, options).await?;
            let now: Vec<_> = page.rows.into_iter().map(|row| (row.key, row.commit_ts)).collect();
            let is_in_page = |(key, _): &(Key, Timestamp)| {
                page.rest.as_ref().is_none_or(|rest| *key < rest.start)
            };
            let (in_page, after) = rows.split_at(rows.partition_point(is_in_page));
            check(txn, in_page, &now)?;
            (left, rows) = (page.rest, after);
        }
        Ok(())
    }
}

fn check(
    txn: &Transaction,
    read: &[(Key, Timestamp)],
    now: &[(Key, Timestamp)],
) -> Result<(), ServiceError> {
    let Some(key) = ReadSet::difference(read, now) else { return Ok(()) };
    let conflict = now.iter().find(|(changed, _)| *changed == key).map(|(_, ts)| *ts);
    let error = TxnError::WriteConflict {
        start_ts: txn.start_ts,
        conflict_start_ts: Timestamp::ZERO,
        conflict_commit_ts: conflict.unwrap_or_default(),
        primary: txn.primary.clone().unwrap_or_else(|| key.clone()),
        key,
        reason: ConflictReason::ReadChanged,
    };
    Err(ServiceError::from(error))
}
