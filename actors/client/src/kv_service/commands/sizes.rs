//! The limits on keys, values and batches, which hold for every gateway.
use super::KvService;
use crate::{CallOptions, ServiceError};
use troupe_types::access::Level;
use troupe_types::command::RawChange;
use troupe_types::footprint::ITEM_BYTES;
use troupe_types::key::{COORDINATOR_KEYSPACE, PREFIX_LEN, txn_key};
use troupe_types::txn::session::TxnOp;
use troupe_types::{Code, Key};

/// The memory that a key takes on its way through a request, apart from its bytes and its value.
const WORK_BYTES_PER_KEY: u64 = 2 * ITEM_BYTES;
/// A batch up to this size reserves nothing, so that ordinary commits never queue behind large responses.
const ORDINARY_BATCH_KEYS: usize = 4096;

/// The largest user key and value, in bytes, and the largest batch.
#[derive(Clone, Copy, Debug)]
pub struct RowLimits {
    pub key_bytes: usize,
    pub value_bytes: usize,
    /// `limits.batch-keys`. It counts here only if it is above [`Self::BATCH_KEYS`].
    pub batch_keys: usize,
}

impl RowLimits {
    /// Leaves only the limit on a Raft entry.
    pub const NONE: Self =
        Self { key_bytes: usize::MAX, value_bytes: usize::MAX, batch_keys: usize::MAX };
    /// The size of a batch that is always allowed. A batch from one of TiKV's clients may be larger.
    pub const BATCH_KEYS: usize = 32_768;

    pub(super) fn check_batch(self, keys: usize) -> Result<(), ServiceError> {
        let limit = self.batch_keys.max(Self::BATCH_KEYS);
        if keys <= limit {
            return Ok(());
        }
        let detail = format!("the request has more than {limit} keys; send fewer at a time");
        Err(ServiceError::new(Code::TooLarge, detail))
    }

    /// Checks `key` and the length of its value. The rows that Troupe keeps for itself are exempt.
    pub(super) fn check(self, key: &Key, value_bytes: usize) -> Result<(), ServiceError> {
        let key_bytes = key.len().saturating_sub(PREFIX_LEN);
        let (what, actual, limit) = if key_bytes > self.key_bytes {
            ("key", key_bytes, self.key_bytes)
        } else {
            ("value", value_bytes, self.value_bytes)
        };
        if actual <= limit || key.starts_with(&txn_key(COORDINATOR_KEYSPACE, b"")) {
            return Ok(());
        }
        let detail =
            format!("a {what} has {actual} bytes, and the limit is {limit} (limits.{what})");
        Err(ServiceError::new(Code::TooLarge, detail))
    }

    pub(super) fn check_step(self, step: &TxnOp) -> Result<(), ServiceError> {
        match step {
            TxnOp::Put { key, value, .. } | TxnOp::Insert { key, value, .. } => {
                self.check(key, value.len())
            }
            TxnOp::Get { key, .. }
            | TxnOp::Delete { key }
            | TxnOp::Add { key, .. }
            | TxnOp::Patch { key, .. }
            | TxnOp::Touch { key, .. } => self.check(key, 0),
            TxnOp::Lock { keys, .. } => keys.iter().try_for_each(|key| self.check(key, 0)),
            TxnOp::Scan { .. } | TxnOp::Take { .. } => Ok(()),
            TxnOp::Leased { op, .. } => self.check_step(op),
        }
    }
}

impl KvService {
    /// Checks the number of keys, the size of each, and the caller's permission for it.
    ///
    /// # Errors
    /// `TOO_LARGE` or `PREFIX_FORBIDDEN`.
    pub fn admit_keys<'a>(
        &self,
        level: Level,
        keys: impl IntoIterator<Item = &'a Key>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        keys.into_iter().zip(1..).try_for_each(|(key, count)| {
            self.limits.check_batch(count)?;
            self.admit_key(level, key, options)
        })
    }

    fn admit_key(
        &self,
        level: Level,
        key: &Key,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.limits.check(key, 0)?;
        options.caller.check_keys(level, [key])
    }

    /// Like [`Self::admit_keys`], for a client that cannot be told to send fewer. Only memory limits their number.
    pub(super) async fn admit_external_keys<'a>(
        &self,
        level: Level,
        keys: impl IntoIterator<Item = &'a Key>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let admit = |count, key| self.admit_key(level, key, options).map(|()| count + 1);
        let count = keys.into_iter().try_fold(0, admit)?;
        self.reserve_for_keys(count, options).await
    }

    /// Waits for the memory to work on `count` keys. Like large responses, large batches take turns.
    ///
    /// # Errors
    /// `TOO_LARGE` if they need more than a response may have, or `SERVER_BUSY`.
    pub async fn reserve_for_keys(
        &self,
        count: usize,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        if count <= ORDINARY_BATCH_KEYS {
            return Ok(());
        }
        let (bytes, limit) =
            (count as u64 * WORK_BYTES_PER_KEY, self.client.allow_unpaged(options));
        if count > RowLimits::BATCH_KEYS && bytes > limit {
            let detail = format!(
                "the request's {count} keys take over {limit} bytes of memory; send fewer at a time"
            );
            return Err(ServiceError::new(Code::TooLarge, detail));
        }
        let reserved = Box::pin(options.memory.wait_for(bytes, &self.client.env, options.deadline));
        reserved.await.map_err(|full| ServiceError::new(Code::ServerBusy, full))
    }

    /// Like [`KvService::admit_keys`], for one change to a raw key.
    pub(super) fn admit_change(
        &self,
        key: &Key,
        change: &RawChange,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.limits.check(key, change.value_bytes())?;
        options.caller.check_keys(Level::Write, [key])
    }
}
