//! Transactions that commit at most once, however often they are sent.
//!
//! A transaction with an idempotency key also inserts a record under that key, as its primary. One
//! idempotency key cannot have two outcomes, because both transactions would write the record. The
//! later transaction sees the earlier one's record, runs into its lock, or fails its prewrite with a
//! write conflict. The record is part of the transaction, so it exists if and only if the
//! transaction committed. A client that retries gets the stored response, even if the original
//! response and the node that sent it were both lost.
//!
//! The record holds the entire response, because taken rows no longer exist anywhere else.
//! `records` says in which rows.
//!
//! A permanent rejection ([`is_permanent`]) is recorded like any other outcome before it is returned. An
//! earlier attempt may still be running, and stops when it finds the record. Otherwise it could
//! commit after the client was told that the request had no effect.
use super::Coordinator;
use super::transaction::Transaction;
use crate::routing::{Causes, Read};
use crate::transactions::resolver::{ReadContext, lock_backoff, resolve_command};
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use std::collections::BTreeSet;
use troupe_types::txn::session::{SessionError, TxnOp, TxnOpResult};
use troupe_types::txn::{TxnError, TxnRow, TxnValue};
use troupe_types::{Code, Key, ReadCommand, ReadReply, Timestamp, UnixMillis};

/// How long a record is kept.
pub(crate) const RECORD_MS: u64 = 24 * 60 * 60 * 1000;
/// A recorded request stops taking rows once they reach this size.
pub(super) const RECORD_TAKE_BYTES: u64 = 3 << 20;
/// Maximum size of a recorded request's plain reads, which are stored for as long as the record.
const RECORD_READ_BYTES: u64 = 256 << 10;

/// A request's outcome: whether its conditions held and what its steps returned, or why it was
/// permanently rejected.
pub(super) type StoredOutcome = Result<(bool, Vec<TxnOpResult>), SessionError>;

/// Returns whether `code` is a permanent rejection caused by the stored data. Other errors may be
/// transient, and the client retries them with the same key.
pub(super) fn is_permanent(code: Code) -> bool {
    matches!(
        code,
        Code::AlreadyExists
            | Code::AssertionFailed
            | Code::CasMismatch
            | Code::KeyNotFound
            | Code::NotAnInteger
            | Code::TooLarge
            | Code::LeaseNotFound
    )
}

impl Coordinator {
    /// Reads the record, or fails if a live transaction is about to write it. Never pushes that
    /// transaction: bypassing its lock would make the record appear absent.
    pub(super) async fn record_row(
        &self,
        key: &Key,
        context: &ReadContext,
        options: &CallOptions,
    ) -> Result<Option<TxnRow>, ServiceError> {
        let mut causes = Causes::default();
        for waits in 0_u32.. {
            let command = ReadCommand::TxnGet {
                keys: vec![key.clone()],
                view: context.view(),
                keys_only: false,
                max_bytes: u64::MAX,
            };
            let lock = match self.client.read(key, &command, options, &mut causes).await? {
                Read::Reply(ReadReply::TxnValues(mut values), _) => match values.pop() {
                    Some(TxnValue::Locked(lock)) => lock,
                    Some(TxnValue::Row(row)) => return Ok(row),
                    None => return Ok(None),
                },
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) => lock,
                Read::Moved => continue,
            };
            let holder = self.resolver.lock_outcome(&lock, Timestamp::ZERO, options).await?;
            if resolve_command(&lock, holder).is_some() {
                self.resolver.resolve_lock(&lock, holder, options).await?;
                self.client.back_off(lock_backoff(waits), options.deadline).await;
            } else {
                let locked = ServiceError::from(TxnError::Locked(lock));
                return Err(still_running(locked));
            }
        }
        Ok(None)
    }
}

/// Converts a lock error caused by an earlier attempt of the request to `IDEMPOTENT_IN_PROGRESS`.
pub(super) fn still_running(error: ServiceError) -> ServiceError {
    let detail = "a request with the same Idempotency-Key is still running".to_owned();
    ServiceError { code: Code::IdempotentInProgress, detail, ..error }
}

/// Checks that the response to a request that may write is small enough to store.
///
/// # Errors
/// `TOO_LARGE` if its steps have read too much.
pub(super) fn check_reads(ops: &[TxnOp], results: &[TxnOpResult]) -> Result<(), ServiceError> {
    // Count the size on disk, not in memory.
    let row_bytes = |row: &TxnRow| (row.key.len() + row.value.len()) as u64;
    let read = |result: &TxnOpResult| match result {
        TxnOpResult::Value(Some(row)) => row.value.len() as u64,
        TxnOpResult::Rows { rows, .. } => rows.iter().map(row_bytes).sum(),
        TxnOpResult::Done | TxnOpResult::Value(None) | TxnOpResult::Taken { .. } => 0,
    };
    // The request writes each patched document anyway, so one copy of it does not count.
    let mut patched = BTreeSet::new();
    let counted = ops.iter().zip(results).filter(|(op, _)| match op.without_lease() {
        TxnOp::Patch { key, keys_only: false, .. } => !patched.insert(key.clone()),
        _ => true,
    });
    let bytes: u64 = counted.map(|(_, result)| read(result)).sum();
    if bytes <= RECORD_READ_BYTES {
        return Ok(());
    }
    let detail = format!(
        "the request reads {bytes} bytes; a write request with an Idempotency-Key may read at most \
         {RECORD_READ_BYTES} because its response is kept for 24 hours; read large rows in a separate request"
    );
    Err(ServiceError::new(Code::TooLarge, detail))
}

pub(super) fn record_expiry(txn: &Transaction) -> UnixMillis {
    UnixMillis(txn.start_ts.physical_ms() + txn.lag_ms + RECORD_MS)
}

/// Adds a coordinator record to the writes of `txn`. The record must not already exist.
pub(super) fn put_record(txn: &mut Transaction, key: Key, value: Bytes) {
    let expires_at = Some(record_expiry(txn));
    if txn.locked.contains_key(&key) {
        txn.buffer.put(key.clone(), value, expires_at);
    } else {
        let inserted = txn.buffer.insert(key.clone(), value, expires_at);
        assert!(inserted.is_ok(), "client steps never write to the coordinator's keyspace");
    }
    // Make the record the primary: it is the key that must not be written twice, and every lock of
    // the transaction then points to it.
    txn.primary.get_or_insert(key);
}
