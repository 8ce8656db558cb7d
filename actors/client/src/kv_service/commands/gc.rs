//! The steps of garbage collection: resolving locks below a safe point and removing expired values.
use super::KvService;
use crate::routing::remaining_range;
use crate::transactions::coordinator::settings_for_entries;
use crate::{CallOptions, ServiceError, Walked};
use troupe_types::pd::indexes::is_entry;
use troupe_types::txn::session::{Condition, OneShot, TxnCompare, TxnOp, TxnSettings};
use troupe_types::{Code, Key, KeyRange, ReadCommand, ReadReply, Timestamp, UnixMillis};

/// Maximum number of values removed per step.
const VALUES_PER_BATCH: u32 = 128;
/// Maximum number of records examined by one scan for expired values.
pub(crate) const ROWS_PER_SCAN: u32 = 10_000;

impl KvService {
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
        options: &CallOptions,
    ) -> Result<Walked, ServiceError> {
        self.resolver.resolve_below(range, safe_point, options).await
    }

    /// Removes expired values from the first part of `range`.
    ///
    /// # Errors
    /// After an error, the walk can resume from the same position.
    pub async fn txn_remove_expired(
        &self,
        range: KeyRange,
        options: &CallOptions,
    ) -> Result<Walked, ServiceError> {
        let options = &options.at_leaders();
        let now = UnixMillis(self.oracle.timestamp(options).await?.physical_ms());
        let (limit, max_rows) = (VALUES_PER_BATCH, ROWS_PER_SCAN);
        let build = move |range| ReadCommand::ScanExpired { range, now, limit, max_rows };
        let (reply, part) = self.client.read_first_region(&range, &build, options).await?;
        let ReadReply::Expired { keys, rest } = reply else {
            return Err(ServiceError::unexpected(&reply));
        };
        let rest = remaining_range(&range, &part, rest, false);
        let keys: Vec<Key> = keys.into_iter().map(|(key, _)| key).collect();
        let mut done = 0;
        if self.remove_absent(&keys, options).await? {
            done = keys.len() as u64;
        } else {
            for key in keys {
                done += u64::from(self.remove_absent(&[key], options).await?);
            }
        }
        Ok(Walked { done, rest })
    }

    /// Deletes `keys` if none of them has a value.
    async fn remove_absent(
        &self,
        keys: &[Key],
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        if keys.is_empty() {
            return Ok(true);
        }
        let absent =
            |key: &Key| TxnCompare { key: key.clone(), condition: Condition::Exists(false) };
        let has_entries = keys.iter().any(|key| is_entry(key));
        let request = OneShot {
            conditions: keys.iter().map(absent).collect(),
            then: keys.iter().map(|key| TxnOp::Delete { key: key.clone() }).collect(),
            settings: if has_entries { settings_for_entries() } else { TxnSettings::default() },
            ..OneShot::default()
        };
        match self.coordinator.run_one_shot(request, options).await {
            Ok(outcome) => Ok(outcome.succeeded),
            // A writer is replacing one of them.
            Err(error) if has_entries && error.code == Code::LockWaitTimeout => Ok(false),
            Err(error) => Err(error),
        }
    }
}
