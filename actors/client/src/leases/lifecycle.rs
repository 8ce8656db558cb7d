//! Grants, renews, revokes and lists leases.
use super::Leases;
use super::deletion::{BindingJob, FailedRegions};
use super::expiry::{LISTED_WITHIN, LeaseList};
use crate::access::Caller;
use crate::transactions::coordinator::{
    DIGITS, LEASES, bindings_of, lease_key, lease_not_found, lease_owner,
};
use crate::{CallOptions, ScanOptions, ServiceError};
use bytes::Bytes;
use std::sync::Arc;
use troupe_types::access::Level;
use troupe_types::command::SMALL_READ;
use troupe_types::key::{COORDINATOR_KEYSPACE, PREFIX_LEN, txn_key};
use troupe_types::report::service::LeaseReport;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{Condition, OneShot, OneShotOutcome, TxnCompare, TxnOp};
use troupe_types::{Code, Key, KeyRange, Moment, Timestamp, codec};

/// How long a revocation has to delete the keys before the expirer steps in.
const REVOKE_MS: u64 = 10_000;

/// A live lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The timestamp at which the lease was granted.
    pub id: Timestamp,
    /// The time to live that each keepalive restores.
    pub ttl_ms: u64,
    /// The remaining time to live.
    pub left_ms: u64,
    /// The id of the user who was granted it.
    owner: u64,
}

impl From<&Lease> for LeaseReport {
    fn from(&Lease { id, ttl_ms, left_ms, .. }: &Lease) -> Self {
        Self { id, ttl_ms, left_ms }
    }
}

impl Lease {
    pub(crate) fn is_for(&self, caller: &Caller) -> bool {
        caller.owns(self.owner)
    }

    fn owned_by(self, caller: &Caller) -> Result<Self, ServiceError> {
        let refusal = || {
            ServiceError::new(Code::Forbidden, format!("lease {} belongs to another user", self.id))
        };
        self.is_for(caller).then_some(self).ok_or_else(refusal)
    }

    /// Returns the rows that a listing of all leases reads.
    #[must_use]
    pub fn records() -> KeyRange {
        prefix_range(LEASES)
    }

    /// Returns the rows that a listing of the keys of lease `id` reads.
    #[must_use]
    pub fn bindings(id: Timestamp) -> KeyRange {
        bindings_of(id)
    }
}

/// How a check of owners treats a lease that does not exist. Ids can be guessed, so another user may be about to get it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Missing {
    Refused,
    /// For a one-shot transaction, whose retry must get the recorded outcome even if the lease has ended since.
    LeftToCommit,
}

/// The result of deleting an ended lease's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revoked {
    pub deleted: u64,
    /// Whether all keys are gone. If not, the expirer deletes the rest.
    pub is_done: bool,
}

impl Leases {
    pub(crate) async fn grant(
        &self,
        ttl_ms: u64,
        options: &CallOptions,
    ) -> Result<Lease, ServiceError> {
        let requested_at = self.client.now();
        let options = &self.client.with_timeout(LISTED_WITHIN, options);
        let id = self.oracle.timestamp(options).await?;
        // Unlike the puts of later keepalives, an insert is rejected when disk space is low.
        let owner = options.caller.id();
        let value = codec::encode(&(ttl_ms, owner)).into();
        let record = TxnOp::Insert { key: lease_key(id), value, ttl_ms: None };
        let after = |ms| id.physical_ms().saturating_add(ms);
        // Schedule the first check well before expiry, because only later checks also write.
        let sweep = codec::encode(&after(ttl_ms)).into();
        let due = LeaseList::Due.put(after(ttl_ms / 4), id, sweep);
        self.write_if(Vec::new(), vec![record, due], options).await?;
        Ok(Lease { id, ttl_ms, left_ms: self.remaining_ttl(ttl_ms, requested_at), owner })
    }

    pub(crate) async fn renew(
        &self,
        id: Timestamp,
        options: &CallOptions,
    ) -> Result<Lease, ServiceError> {
        let Lease { ttl_ms, owner, .. } = self.get(id, options).await?;
        let (requested_at, key) = (self.client.now(), lease_key(id));
        let value = codec::encode(&(ttl_ms, owner)).into();
        let record = TxnOp::Put { key: key.clone(), value, ttl_ms: None };
        if !self.write_if(vec![is_alive(key)], vec![record], options).await?.succeeded {
            return Err(lease_not_found(id));
        }
        Ok(Lease { id, ttl_ms, left_ms: self.remaining_ttl(ttl_ms, requested_at), owner })
    }

    pub(crate) async fn revoke(
        self: &Arc<Self>,
        id: Timestamp,
        options: &CallOptions,
    ) -> Result<Revoked, ServiceError> {
        let at_ms = self.oracle.timestamp(options).await?.physical_ms() + REVOKE_MS;
        let key = lease_key(id);
        let rest = LeaseList::Later.put(at_ms, id, Bytes::new());
        let end = vec![TxnOp::Delete { key: key.clone() }, rest];
        let soon = self.client.with_timeout(LISTED_WITHIN, options);
        if !self.write_if(vec![is_alive(key)], end, &soon).await?.succeeded {
            return Err(lease_not_found(id));
        }
        let job = BindingJob::Delete { id, waits: true };
        let failed = FailedRegions::default();
        let (done, rest) =
            self.process_bindings(job, Key::new(), options.deadline, &failed, options).await;
        Ok(Revoked { is_done: done.is_done && rest.is_none(), ..done })
    }

    pub(crate) async fn get(
        &self,
        id: Timestamp,
        options: &CallOptions,
    ) -> Result<Lease, ServiceError> {
        let (rows, now) = self.reader.batch_get(vec![lease_key(id)], None, options).await?;
        let row = rows.into_iter().flatten().next().ok_or_else(|| lease_not_found(id))?;
        lease_of(&row, now)?.owned_by(&options.caller)
    }

    /// Refuses another user's lease.
    pub(crate) async fn check_owners(
        &self,
        ids: &[Timestamp],
        missing: Missing,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        if ids.is_empty() || options.caller.is_admin() {
            return Ok(());
        }
        let keys = ids.iter().copied().map(lease_key).collect();
        let read = Box::pin(self.reader.batch_get(keys, None, options)).await;
        let (rows, now) = read.map_err(|error| options.caller.censor(error))?;
        ids.iter().zip(rows).try_for_each(|(id, row)| match (row, missing) {
            (Some(row), _) => lease_of(&row, now)?.owned_by(&options.caller).map(drop),
            (None, Missing::Refused) => Err(lease_not_found(*id)),
            (None, Missing::LeftToCommit) => Ok(()),
        })
    }

    /// Returns a page of the live leases in `range`, and the remaining range.
    pub(crate) async fn list(
        &self,
        range: Option<KeyRange>,
        limit: u32,
        options: &CallOptions,
    ) -> Result<(Vec<Lease>, Option<KeyRange>), ServiceError> {
        let range = range.unwrap_or_else(Lease::records);
        let scan = ScanOptions { keys_only: false, ..key_scan(limit) };
        let page = self.reader.scan(range, scan, None, options).await?;
        let leases =
            page.rows.iter().map(|row| lease_of(row, page.read_ts)).collect::<Result<_, _>>();
        Ok((leases?, page.rest))
    }

    /// Returns the one of `leases` that `key` is bound to.
    pub(crate) async fn find_bound(
        &self,
        key: &Key,
        leases: Vec<Lease>,
        options: &CallOptions,
    ) -> Result<Option<Lease>, ServiceError> {
        if leases.is_empty() {
            return Ok(None);
        }
        let bindings = self.possible_rows(leases.iter().map(|it| it.id), key, options).await?;
        let keys = bindings.iter().map(|(_, row)| row.clone()).chain([key.clone()]).collect();
        let (mut rows, _) = self.reader.batch_get(keys, None, options).await?;
        let Some(current) = rows.pop().flatten() else { return Ok(None) };
        let is_current = |row: &TxnRow| row.commit_ts == current.commit_ts;
        let found =
            bindings.into_iter().zip(rows).find(|(_, row)| row.as_ref().is_some_and(is_current));
        Ok(found.and_then(|((id, _), _)| leases.into_iter().find(|lease| lease.id == id)))
    }

    /// Returns a page of the keys bound to lease `id`, and the remaining range of its bindings.
    pub(crate) async fn list_keys(
        &self,
        id: Timestamp,
        range: Option<KeyRange>,
        limit: u32,
        options: &CallOptions,
    ) -> Result<(Vec<Key>, Option<KeyRange>), ServiceError> {
        self.get(id, options).await?;
        let range = range.unwrap_or_else(|| bindings_of(id));
        let page = self.reader.scan(range, key_scan(limit), None, options).await?;
        let bindings = self.bindings_in(id, (&page.rows, page.read_ts), options).await?;
        // An administrator may have bound other keys. The cursor would reveal one that was left out.
        options.caller.check_keys(Level::Read, bindings.iter().map(|it| &it.key))?;
        let bound = self.still_bound(&bindings, page.read_ts, options).await?;
        Ok((bound.into_iter().map(|it| it.key).collect(), page.rest))
    }

    /// Runs `then` in one transaction if all `conditions` hold.
    pub(super) async fn write_if(
        &self,
        conditions: Vec<TxnCompare>,
        then: Vec<TxnOp>,
        options: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        let request = OneShot { conditions, then, ..OneShot::default() };
        self.coordinator.run_one_shot(request, options).await
    }

    /// Returns a lower bound on the remainder of a TTL that was requested at `requested_at`.
    fn remaining_ttl(&self, ttl_ms: u64, requested_at: Moment) -> u64 {
        let passed = self.client.now().since(requested_at).as_millis();
        ttl_ms.saturating_sub(u64::try_from(passed).unwrap_or(u64::MAX))
    }
}

pub(super) fn prefix_range(kind: &str) -> KeyRange {
    KeyRange::prefix(&txn_key(COORDINATOR_KEYSPACE, kind.as_bytes()))
}

/// Parses the number that starts `offset` bytes after the keyspace prefix of `key`.
pub(super) fn number_at(key: &Key, offset: usize) -> Option<u64> {
    let digits = key.get(PREFIX_LEN + offset..)?.get(..DIGITS)?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

fn is_alive(key: Key) -> TxnCompare {
    TxnCompare { key, condition: Condition::Exists(true) }
}

pub(super) fn key_scan(limit: u32) -> ScanOptions {
    ScanOptions { limit, max_bytes: SMALL_READ, reverse: false, keys_only: true }
}

fn lease_of(row: &TxnRow, now: Timestamp) -> Result<Lease, ServiceError> {
    let corrupt = || ServiceError::new(Code::Corruption, "cannot decode the lease record");
    let id = number_at(&row.key, LEASES.len()).map(Timestamp).ok_or_else(corrupt)?;
    let ttl_ms = ttl_of(row).ok_or_else(corrupt)?;
    let end_ms = row.commit_ts.physical_ms().saturating_add(ttl_ms);
    let owner = lease_owner(row);
    Ok(Lease { id, ttl_ms, left_ms: end_ms.saturating_sub(now.physical_ms()), owner })
}

/// Decodes the time to live, in milliseconds, from a lease record.
pub(super) fn ttl_of(row: &TxnRow) -> Option<u64> {
    codec::decode(&row.value).ok()
}
