//! Binds written keys to leases. `kv_service::leases` describes the rows and the rules.
use super::Coordinator;
use super::transaction::Transaction;
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use std::collections::BTreeSet;
use troupe_types::key::{COORDINATOR_KEYSPACE, LEASE_BINDINGS, txn_key};
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::TxnOp;
use troupe_types::{Code, Key, KeyRange, Timestamp, codec};

pub(crate) const LEASES: &str = "lease/id/";
/// Width of timestamps and times in keys, zero-padded so that they sort numerically.
pub(crate) const DIGITS: usize = 20;

pub(crate) fn lease_key(id: Timestamp) -> Key {
    txn_key(COORDINATOR_KEYSPACE, format!("{LEASES}{:0DIGITS$}", id.get()).as_bytes())
}

pub(crate) fn bindings_of(id: Timestamp) -> KeyRange {
    let name = [LEASE_BINDINGS, format!("{:0DIGITS$}/", id.get()).as_bytes()].concat();
    KeyRange::prefix(&txn_key(COORDINATOR_KEYSPACE, &name))
}

pub(crate) fn binding(id: Timestamp, key: &Key) -> Key {
    [&bindings_of(id).start[..], &key[..]].concat().into()
}

/// Returns the key of the row that binds the key of `op` to its lease.
pub(super) fn binding_of(op: &TxnOp) -> Option<Key> {
    let TxnOp::Leased { lease, .. } = op else { return None };
    Some(binding(*lease, op.written_key()?))
}

/// Returns the id of the user who was granted the lease in `row`.
pub(crate) fn lease_owner(row: &TxnRow) -> u64 {
    codec::decode::<(u64, u64)>(&row.value).map_or(0, |(_, owner)| owner)
}

pub(crate) fn lease_not_found(id: Timestamp) -> ServiceError {
    ServiceError::new(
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
        let has_value = self.buffer.has_value(key);
        let lease = match op {
            TxnOp::Leased { lease, .. } if has_value => Some(*lease),
            _ => None,
        };
        let before = self.buffer.set_lease(key, lease);
        if before == lease {
            return;
        }
        if let Some(before) = before {
            self.buffer.delete(binding(before, key));
        }
        if let Some(lease) = lease {
            self.buffer.put(binding(lease, key), Bytes::new(), None);
        }
    }

    /// Returns whether the transaction binds any key to a lease.
    pub(super) fn binds_keys(&self) -> bool {
        self.buffer.leases().next().is_some()
    }
}

impl Coordinator {
    /// Rejects a transaction that binds keys to a lease that has ended by `at`, or is another user's.
    pub(super) async fn check_leases(
        &self,
        txn: &Transaction,
        at: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let leases: BTreeSet<Timestamp> = txn.buffer.leases().collect();
        let keys: Vec<Key> = leases.iter().map(|id| lease_key(*id)).collect();
        let rows = self.reader.read_rows(&keys, &self.reader.context(at), options).await?;
        let is_usable = |row: &TxnRow| options.caller.owns(lease_owner(row));
        match leases.iter().zip(rows).find(|(_, row)| !row.as_ref().is_some_and(is_usable)) {
            Some((id, _)) => Err(lease_not_found(*id)),
            None => Ok(()),
        }
    }
}
