//! Leases: keys that are deleted together.
//!
//! | key in the coordinator's keyspace | meaning |
//! |---|---|
//! | `lease/id/ID` | the record of a live lease. Holds its TTL, which restarts with each version |
//! | `leased/ID/KEY` | a write has bound the key to the lease |
//! | `lease/due/TIME/ID` | check at `TIME` whether the lease has expired |
//! | `lease/ended/TIME/ID` | the lease has ended: delete its keys |
//! | `lease/later/TIME/ID` | retry a failed deletion, or sweep the bindings of a live lease |
//!
//! The last three are lists, which the expirer on the PD leader's node (`crate::lease_expirer`)
//! processes in rounds: `lease_lists` expires leases and `lease_end` deletes keys. The rules are:
//!
//! * **A lease is alive as long as its record exists.** Deleting the record ends the lease. The
//!   expirer deletes it only if it is unchanged, since a keepalive may have arrived after the read.
//! * **A write binds its key only if the lease is alive at the commit timestamp.** Keys are deleted
//!   using a snapshot taken after the lease ended, which either sees the binding or waits for its
//!   lock. No key is left behind.
//! * **A key is bound as long as it has the same version as its binding**, since one commit wrote
//!   both. Other writes can therefore ignore leases. Each deletion is conditional on that version,
//!   so unbound keys are never deleted.
//! * **A lease stays on a list from its grant until its keys are gone.** A row is replaced by its
//!   successors in one transaction, so a crashed expirer always leaves a row to resume from, and
//!   repeating a step is harmless.
//! * **A row is never dated before the oracle's time, and is written within a minute** or not at
//!   all. Each round overlaps the previous one by a few seconds. Once a minute, a scan for late rows
//!   goes back to a time that the oracle issued at least two minutes ago, measured on the node's
//!   clock because the oracle's may jump. Ordinary rounds do not go back that far, to avoid
//!   rescanning deleted rows.
//! * **After an outage, every lease gets its full TTL again, up to 10 minutes.** While PD or the
//!   leases' Region is unavailable, keepalives and rounds both fail, so a failed round counts as an
//!   outage. So does a 3 s gap between checks, caused by a clock jump or a new expirer. A leader
//!   without a quorum accepts no keepalives but serves reads for a few seconds, so every check also
//!   writes while short leases exist. Without the cap, frequent outages would keep the long leases
//!   of dead holders alive forever.
//! * **No lease holds up another.** Each gets about a second per round, and a Region that fails is
//!   skipped for the rest of the round.
//! * **A locked key is deleted as soon as its lock is released.** Candidates competing to replace a
//!   dead leader may keep its key locked constantly. A background transaction therefore waits at the
//!   front of the lock queue. If too many keys are being waited for, the key is instead retried with
//!   backoff.
use super::core::buffer::Written;
use super::lease_end::{FailedRegions, Job};
use super::lease_lists::{LISTED_WITHIN, LeaseList};
use super::steps::Transaction;
use crate::kv_service::api::Inner;
use crate::kv_service::{CallOptions, KvService, ScanOptions, ServiceError};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use troupe_types::command::SMALL_READ;
use troupe_types::key::{COORDINATOR_KEYSPACE, LEASE_BINDINGS, PREFIX_LEN, txn_key};
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{Condition, OneShot, OneShotOutcome, TxnCompare, TxnOp};
use troupe_types::{Code, Key, KeyRange, Moment, Timestamp, codec};

pub(super) const LEASES: &str = "lease/id/";
/// Width of timestamps and times in keys, zero-padded so that they sort numerically.
pub(super) const DIGITS: usize = 20;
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
}

/// The result of deleting an ended lease's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revoked {
    pub deleted: u64,
    /// Whether all keys are gone. If not, the expirer deletes the rest.
    pub is_done: bool,
}

pub(super) fn rows_of(kind: &str) -> KeyRange {
    KeyRange::prefix(&txn_key(COORDINATOR_KEYSPACE, kind.as_bytes()))
}

pub(super) fn lease_key(id: Timestamp) -> Key {
    txn_key(COORDINATOR_KEYSPACE, format!("{LEASES}{:0DIGITS$}", id.get()).as_bytes())
}

pub(super) fn bindings_of(id: Timestamp) -> KeyRange {
    let name = [LEASE_BINDINGS, format!("{:0DIGITS$}/", id.get()).as_bytes()].concat();
    KeyRange::prefix(&txn_key(COORDINATOR_KEYSPACE, &name))
}

pub(super) fn binding(id: Timestamp, key: &Key) -> Key {
    [&bindings_of(id).start[..], &key[..]].concat().into()
}

/// Returns the key of the row that binds the key of `op` to its lease.
pub(super) fn binding_of(op: &TxnOp) -> Option<Key> {
    let TxnOp::Leased { lease, .. } = op else { return None };
    Some(binding(*lease, op.written_key()?))
}

/// Parses the number that starts `behind` bytes after the keyspace prefix of `key`.
pub(super) fn number_at(key: &Key, behind: usize) -> Option<u64> {
    let digits = key.get(PREFIX_LEN + behind..)?.get(..DIGITS)?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

fn is_alive(key: Key) -> TxnCompare {
    TxnCompare { key, condition: Condition::Exists(true) }
}

fn ended(id: Timestamp) -> ServiceError {
    Inner::error(
        Code::LeaseNotFound,
        format!("lease {id} has expired, was revoked or never existed"),
    )
}

impl Transaction {
    /// Binds the key written by `op` to its lease, or unbinds the key if `op` has no lease.
    pub(super) fn bind(&mut self, op: &TxnOp) {
        let Some(key) = op.written_key() else { return };
        // Guard the locked keys, so that the commit also releases locks that the step did not use.
        let locked = [Some(key.clone()), binding_of(op)].into_iter().flatten();
        locked.filter(|row| self.locked.contains_key(row)).for_each(|row| self.buffer.guard(row));
        let has_value = matches!(self.buffer.written(key), Some(Written::Value { .. }));
        let lease = match op {
            TxnOp::Leased { lease, .. } if has_value => Some(*lease),
            _ => None,
        };
        let before = self.buffer.set_lease(key, lease);
        if before == lease {
            return;
        }
        if let Some(before) = before {
            self.buffer.write(binding(before, key), Written::Deleted);
        }
        if let Some(lease) = lease {
            let bound = Written::Value { value: Bytes::new(), expires_at: None };
            self.buffer.write(binding(lease, key), bound);
        }
    }

    /// Returns whether the transaction binds any key to a lease.
    pub(super) fn binds_keys(&self) -> bool {
        self.buffer.leases().next().is_some()
    }
}

impl KvService {
    /// Grants a lease that expires after `ttl_ms` without a keepalive.
    ///
    /// # Errors
    /// The lease may have been granted despite an error, in which case it simply expires.
    pub async fn grant_lease(&self, ttl_ms: u64, o: &CallOptions) -> Result<Lease, ServiceError> {
        let o = &self.0.traced("grant_lease", o);
        self.0.grant(ttl_ms, o).await
    }

    /// Renews a lease for its full time to live.
    ///
    /// # Errors
    /// `LEASE_NOT_FOUND` if the lease has expired or been revoked.
    pub async fn keep_lease(&self, id: Timestamp, o: &CallOptions) -> Result<Lease, ServiceError> {
        let o = &self.0.traced("keep_lease", o);
        self.0.keep(id, o).await
    }

    /// Ends a lease immediately and deletes its keys.
    ///
    /// # Errors
    /// See [`KvService::keep_lease`].
    pub async fn revoke_lease(
        &self,
        id: Timestamp,
        o: &CallOptions,
    ) -> Result<Revoked, ServiceError> {
        let o = &self.0.traced("revoke_lease", o);
        self.0.revoke(id, o).await
    }

    /// Returns the current state of a lease.
    ///
    /// # Errors
    /// See [`KvService::keep_lease`].
    pub async fn lease(&self, id: Timestamp, o: &CallOptions) -> Result<Lease, ServiceError> {
        self.0.find_lease(id, o).await
    }

    /// Returns up to `limit` live leases and the range left to list. Pass `None` for the first page.
    pub async fn leases(
        &self,
        range: Option<KeyRange>,
        limit: u32,
        o: &CallOptions,
    ) -> Result<(Vec<Lease>, Option<KeyRange>), ServiceError> {
        let range = range.unwrap_or_else(|| rows_of(LEASES));
        let scan = ScanOptions { keys_only: false, ..page_of(limit) };
        let page = self.0.txn_scan_page(range, scan, None, o).await?;
        let leases =
            page.rows.iter().map(|row| lease_of(row, page.read_ts)).collect::<Result<_, _>>();
        Ok((leases?, page.rest))
    }

    /// Scans up to `limit` bindings of a lease. Returns the keys that are still bound and the range
    /// left to list. Pass `None` for the first page.
    ///
    /// # Errors
    /// See [`KvService::keep_lease`].
    pub async fn lease_keys(
        &self,
        id: Timestamp,
        (range, limit): (Option<KeyRange>, u32),
        o: &CallOptions,
    ) -> Result<(Vec<Key>, Option<KeyRange>), ServiceError> {
        self.0.find_lease(id, o).await?;
        let range = range.unwrap_or_else(|| bindings_of(id));
        let page = self.0.txn_scan_page(range, page_of(limit), None, o).await?;
        let bindings = split_bindings(id, &page.rows);
        let bound = self.0.still_bound(&bindings, page.read_ts, o).await?;
        Ok((bound.into_iter().map(|(key, _)| key).collect(), page.rest))
    }
}

pub(super) fn page_of(limit: u32) -> ScanOptions {
    ScanOptions { limit, max_bytes: SMALL_READ, reverse: false, keys_only: true }
}

fn lease_of(row: &TxnRow, now: Timestamp) -> Result<Lease, ServiceError> {
    let corrupt = || Inner::error(Code::Corruption, "cannot decode the lease record");
    let id = number_at(&row.key, LEASES.len()).map(Timestamp).ok_or_else(corrupt)?;
    let ttl_ms = ttl_of(row).ok_or_else(corrupt)?;
    let end_ms = row.commit_ts.physical_ms().saturating_add(ttl_ms);
    Ok(Lease { id, ttl_ms, left_ms: end_ms.saturating_sub(now.physical_ms()) })
}

/// Decodes the time to live, in milliseconds, from a lease record.
pub(super) fn ttl_of(row: &TxnRow) -> Option<u64> {
    codec::decode(&row.value).ok()
}

/// Decodes binding rows into keys and the versions at which they were bound.
pub(super) fn split_bindings(id: Timestamp, rows: &[TxnRow]) -> Vec<(Key, Timestamp)> {
    let prefix = bindings_of(id).start.len();
    rows.iter().map(|row| (row.key.slice(prefix..), row.commit_ts)).collect()
}

impl Inner {
    pub(super) async fn change(
        self: &Arc<Self>,
        conditions: Vec<TxnCompare>,
        then: Vec<TxnOp>,
        o: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        self.run_once(OneShot { conditions, then, ..OneShot::default() }, o).await
    }

    async fn find_lease(
        self: &Arc<Self>,
        id: Timestamp,
        o: &CallOptions,
    ) -> Result<Lease, ServiceError> {
        let (rows, now) = self.txn_get_many(vec![lease_key(id)], None, o).await?;
        let row = rows.into_iter().flatten().next().ok_or_else(|| ended(id))?;
        lease_of(&row, now)
    }

    async fn grant(self: &Arc<Self>, ttl_ms: u64, o: &CallOptions) -> Result<Lease, ServiceError> {
        let (asked, o) = (self.parts.env.now(), &self.within(LISTED_WITHIN, o));
        let id = self.timestamp(o).await?;
        // Unlike the puts of later keepalives, an insert is rejected when disk space is low.
        let value = codec::encode(&ttl_ms).into();
        let record = TxnOp::Insert { key: lease_key(id), value, ttl_ms: None };
        let after = |ms| id.physical_ms().saturating_add(ms);
        // Schedule the first check well before expiry, because only later checks also write.
        let sweep = codec::encode(&after(ttl_ms)).into();
        let due = LeaseList::Due.put(after(ttl_ms / 4), id, sweep);
        self.change(Vec::new(), vec![record, due], o).await?;
        Ok(Lease { id, ttl_ms, left_ms: self.left_of(ttl_ms, asked) })
    }

    async fn keep(self: &Arc<Self>, id: Timestamp, o: &CallOptions) -> Result<Lease, ServiceError> {
        let ttl_ms = self.find_lease(id, o).await?.ttl_ms;
        let (asked, key) = (self.parts.env.now(), lease_key(id));
        let value = codec::encode(&ttl_ms).into();
        let record = TxnOp::Put { key: key.clone(), value, ttl_ms: None };
        if !self.change(vec![is_alive(key)], vec![record], o).await?.succeeded {
            return Err(ended(id));
        }
        Ok(Lease { id, ttl_ms, left_ms: self.left_of(ttl_ms, asked) })
    }

    /// Returns a lower bound on the remainder of a TTL that was requested at `asked`.
    fn left_of(&self, ttl_ms: u64, asked: Moment) -> u64 {
        let passed = self.parts.env.now().since(asked).as_millis();
        ttl_ms.saturating_sub(u64::try_from(passed).unwrap_or(u64::MAX))
    }

    async fn revoke(
        self: &Arc<Self>,
        id: Timestamp,
        o: &CallOptions,
    ) -> Result<Revoked, ServiceError> {
        let at_ms = self.timestamp(o).await?.physical_ms() + REVOKE_MS;
        let key = lease_key(id);
        let rest = LeaseList::Later.put(at_ms, id, Bytes::new());
        let end = vec![TxnOp::Delete { key: key.clone() }, rest];
        let soon = self.within(LISTED_WITHIN, o);
        if !self.change(vec![is_alive(key)], end, &soon).await?.succeeded {
            return Err(ended(id));
        }
        let job = Job::Delete { id, waits: true };
        let all = (Key::new(), o.deadline);
        let (done, rest) = self.tend_bindings(job, all, &FailedRegions::default(), o).await;
        Ok(Revoked { is_done: done.is_done && rest.is_none(), ..done })
    }

    /// Rejects a transaction that binds keys to a lease that has ended by `at`.
    pub(super) async fn check_leases(
        self: &Arc<Self>,
        txn: &Transaction,
        at: Timestamp,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        let leases: BTreeSet<Timestamp> = txn.buffer.leases().collect();
        let keys: Vec<Key> = leases.iter().map(|id| lease_key(*id)).collect();
        let rows = self.snapshot_rows(&keys, &self.look(at), o).await?;
        match leases.iter().zip(rows).find(|(_, row)| row.is_none()) {
            Some((id, _)) => Err(ended(*id)),
            None => Ok(()),
        }
    }

    /// Returns the bindings whose keys are still at the version that was bound.
    pub(super) async fn still_bound(
        self: &Arc<Self>,
        bindings: &[(Key, Timestamp)],
        at: Timestamp,
        o: &CallOptions,
    ) -> Result<Vec<(Key, Timestamp)>, ServiceError> {
        let keys: Vec<Key> = bindings.iter().map(|(key, _)| key.clone()).collect();
        let mut look = self.look(at);
        look.keys_only = true;
        let rows = self.snapshot_rows(&keys, &look, o).await?;
        let is_bound = |((_, version), row): &(&(Key, Timestamp), Option<TxnRow>)| {
            row.as_ref().is_some_and(|row| row.commit_ts == *version)
        };
        let bound = bindings.iter().zip(rows).filter(is_bound);
        Ok(bound.map(|(binding, _)| binding.clone()).collect())
    }
}
