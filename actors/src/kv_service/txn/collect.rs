//! The coordinator's part in garbage collection: resolving locks below a safe point and removing
//! expired values.
use super::locks::by_txn;
use super::tell::at_leaders;
use crate::kv_service::api::Inner;
use crate::kv_service::ask::RequestOutcome;
use crate::kv_service::core::Causes;
use crate::kv_service::ranges::left_of;
use crate::kv_service::{CallOptions, ServiceError};
use std::sync::Arc;
use troupe_types::request::{RegionBody, RegionReply};
use troupe_types::txn::LockInfo;
use troupe_types::txn::session::{Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Code, Key, KeyRange, ReadCommand, ReadReply, Timestamp, UnixMillis};

/// Maximum number of locks scanned per step.
const LOCKS_PER_BATCH: u32 = 256;
/// Maximum number of values removed per step.
const VALUES_PER_BATCH: u32 = 128;
/// Maximum number of records examined by one scan for expired values.
pub(crate) const ROWS_PER_SCAN: u32 = 10_000;

/// The result of one step of a walk over the transactional key space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Walked {
    /// Locks resolved, or values removed.
    pub done: u64,
    /// The range left to walk; `None` when done.
    pub rest: Option<KeyRange>,
}

impl Inner {
    /// Resolves the transactions that started below `safe_point` and hold locks in the first part of
    /// `range`. They can no longer prewrite, so uncommitted ones are rolled back even if alive.
    pub(super) async fn resolve_below(
        self: &Arc<Self>,
        range: KeyRange,
        safe_point: Timestamp,
        o: &CallOptions,
    ) -> Result<Walked, ServiceError> {
        let o = &at_leaders(o);
        let (locks, rest) = self.last_locks(&range, safe_point, o).await?;
        let mut done = 0;
        for locks in by_txn(locks) {
            let first = &locks[0];
            let fate = self.lock_outcome_at(first, Timestamp::ZERO, Timestamp::MAX, o).await?;
            if !self.resolve_txn(&locks, fate, o).await? {
                let detail = format!("could not resolve transaction {}", first.start_ts);
                return Err(Self::error(Code::LockWaitTimeout, detail));
            }
            done += locks.len() as u64;
        }
        Ok(Walked { done, rest })
    }

    async fn last_locks(
        &self,
        range: &KeyRange,
        safe_point: Timestamp,
        o: &CallOptions,
    ) -> Result<(Vec<LockInfo>, Option<KeyRange>), ServiceError> {
        let mut causes = Causes::default();
        loop {
            let route = self.route_or_wait(&range.start, o, &mut causes).await?;
            let Some(part) = range.intersect(&route.region.range) else {
                // The route changed between two lookups.
                continue;
            };
            let limit = LOCKS_PER_BATCH;
            let body = RegionBody::LastLocks { range: part.clone(), safe_point, limit };
            match self.ask(&part.start, &body, o, &mut causes).await? {
                RequestOutcome::Reply(RegionReply::Read(ReadReply::Locks { locks, rest }), _) => {
                    return Ok((locks, left_of(range, &part, rest, false)));
                }
                RequestOutcome::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                RequestOutcome::Moved => {}
            }
        }
    }

    /// Removes expired values from the first part of `range`.
    ///
    /// Each key is deleted by a transaction that sees no value in its snapshot. Its read prevents
    /// commits below that snapshot, and its prewrite fails on any commit above it, so a concurrently
    /// written value is never removed.
    pub(super) async fn remove_expired(
        self: &Arc<Self>,
        range: KeyRange,
        o: &CallOptions,
    ) -> Result<Walked, ServiceError> {
        let o = &at_leaders(o);
        let now = UnixMillis(self.timestamp(o).await?.physical_ms());
        let (limit, max_rows) = (VALUES_PER_BATCH, ROWS_PER_SCAN);
        let make = move |range| ReadCommand::ScanExpired { range, now, limit, max_rows };
        let (reply, part) = self.ask_first(&range, &make, o).await?;
        let ReadReply::Expired { keys, rest } = reply else {
            return Err(ServiceError::unexpected(&reply));
        };
        let rest = left_of(&range, &part, rest, false);
        let keys: Vec<Key> = keys.into_iter().map(|(key, _)| key).collect();
        let mut done = 0;
        if self.remove_absent(&keys, o).await? {
            done = keys.len() as u64;
        } else {
            for key in keys {
                done += u64::from(self.remove_absent(&[key], o).await?);
            }
        }
        Ok(Walked { done, rest })
    }

    /// Deletes `keys` if none of them has a value.
    async fn remove_absent(
        self: &Arc<Self>,
        keys: &[Key],
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        if keys.is_empty() {
            return Ok(true);
        }
        let absent =
            |key: &Key| TxnCompare { key: key.clone(), condition: Condition::Exists(false) };
        let request = OneShot {
            conditions: keys.iter().map(absent).collect(),
            then: keys.iter().map(|key| TxnOp::Delete { key: key.clone() }).collect(),
            ..OneShot::default()
        };
        Ok(self.run_once(request, o).await?.succeeded)
    }
}
