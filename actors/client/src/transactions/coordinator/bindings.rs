//! Binds written keys to leases. `kv_service::leases` describes the rows and the rules.
use super::Coordinator;
use super::transaction::Transaction;
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use std::collections::BTreeSet;
use troupe_types::key::{COORDINATOR_KEYSPACE, LEASE_BINDINGS, txn_key};
use troupe_types::pd::homes::Area;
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

/// Returns the row in a strict home's `area` that holds `key`. Lease `id` binds it in the key's place.
pub(crate) fn stand_in(area: Area, id: Timestamp, key: &Key) -> Key {
    let hash = digest(&SHA256, &[&id.get().to_be_bytes()[..], key].concat());
    area.key(&[&b"bound/"[..], hash.as_ref()].concat())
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
    /// Returns the rows that bind `key` to `lease`, with their values.
    fn binding_rows(&self, lease: Timestamp, key: &Key) -> Vec<(Key, Bytes)> {
        match self.homes.as_deref().and_then(|it| it.of(key)).filter(|it| it.is_strict()) {
            None => vec![(binding(lease, key), Bytes::new())],
            Some(home) => {
                let stand_in = stand_in(home.area, lease, key);
                vec![(binding(lease, &stand_in), Bytes::new()), (stand_in, key.clone())]
            }
        }
    }

    /// Returns the keys of the rows that bind the key of `op` to its lease.
    pub(super) fn bindings_of(&self, op: &TxnOp) -> Vec<Key> {
        let (TxnOp::Leased { lease, .. }, Some(key)) = (op, op.written_key()) else {
            return Vec::new();
        };
        self.binding_rows(*lease, key).into_iter().map(|(row, _)| row).collect()
    }

    /// Binds the key written by `op` to its lease, or unbinds the key if `op` has no lease.
    pub(super) fn bind(&mut self, op: &TxnOp) {
        let Some(key) = op.written_key() else { return };
        // Guard the locked keys, so that the commit also releases locks that the step did not use.
        let locked = [key.clone()].into_iter().chain(self.bindings_of(op));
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
        for (row, _) in before.map(|it| self.binding_rows(it, key)).unwrap_or_default() {
            self.buffer.delete(row);
        }
        for (row, value) in lease.map(|it| self.binding_rows(it, key)).unwrap_or_default() {
            self.buffer.put(row, value, None);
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
