//! Reads the bindings of a lease, and finds out which still hold.
use super::Leases;
use crate::transactions::coordinator::{binding, bindings_of, stand_in};
use crate::{CallOptions, ServiceError};
use troupe_types::pd::homes::Area;
use troupe_types::txn::TxnRow;
use troupe_types::{Key, Timestamp};

/// A key that a write has bound to a lease.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Binding {
    pub(super) key: Key,
    /// The version that the key had when it was bound.
    pub(super) version: Timestamp,
    /// The row in the lease's list.
    pub(super) row: Key,
    pub(super) stand_in: Option<Key>,
}

impl Binding {
    /// Returns the rows that make up the binding. They have the same version.
    pub(super) fn rows(&self) -> impl Iterator<Item = Key> {
        [self.row.clone()].into_iter().chain(self.stand_in.clone())
    }
}

impl Leases {
    /// Decodes `rows` from the list of lease `id`, which were read at `at`.
    pub(super) async fn bindings_in(
        &self,
        id: Timestamp,
        (rows, at): (&[TxnRow], Timestamp),
        options: &CallOptions,
    ) -> Result<Vec<Binding>, ServiceError> {
        let prefix = bindings_of(id).start.len();
        let decode = |row: &TxnRow| {
            let key = row.key.slice(prefix..);
            let stand_in = Area::split(&key).map(|_| key.clone());
            Binding { key, version: row.commit_ts, row: row.key.clone(), stand_in }
        };
        let mut bindings = Vec::from_iter(rows.iter().map(decode));
        let stand_ins = Vec::from_iter(bindings.iter().filter_map(|it| it.stand_in.clone()));
        let keys = self.reader.read_rows(&stand_ins, &self.reader.context(at), options).await?;
        // If a stand-in was given up with its Region, the binding names a row that does not exist.
        for (bound, row) in bindings.iter_mut().filter(|it| it.stand_in.is_some()).zip(keys) {
            bound.key = row.map_or(bound.key.clone(), |row| row.value);
        }
        Ok(bindings)
    }

    /// Returns the rows of which one exists if `key` is bound to a lease in `ids`, each with that lease.
    pub(super) async fn possible_rows(
        &self,
        ids: impl Iterator<Item = Timestamp>,
        key: &Key,
        options: &CallOptions,
    ) -> Result<Vec<(Timestamp, Key)>, ServiceError> {
        let homes =
            self.coordinator.homes_at(self.oracle.timestamp(options).await?, options).await?;
        let homes = homes.iter().flat_map(|it| &it.list).filter(|it| it.has_key(key));
        let areas = Vec::from_iter(homes.map(|it| it.area));
        let rows = ids.flat_map(|id| {
            let names = areas.iter().map(move |area| stand_in(*area, id, key)).chain([key.clone()]);
            names.map(move |name| (id, binding(id, &name)))
        });
        Ok(rows.collect())
    }

    /// Returns the bindings whose keys are still at the version that was bound.
    pub(super) async fn still_bound(
        &self,
        bindings: &[Binding],
        at: Timestamp,
        options: &CallOptions,
    ) -> Result<Vec<Binding>, ServiceError> {
        let keys: Vec<Key> = bindings.iter().map(|it| it.key.clone()).collect();
        let mut context = self.reader.context(at);
        context.keys_only = true;
        let rows = self.reader.read_rows(&keys, &context, options).await?;
        let is_bound = |(binding, row): &(&Binding, Option<TxnRow>)| {
            row.as_ref().is_some_and(|row| row.commit_ts == binding.version)
        };
        let bound = bindings.iter().zip(rows).filter(is_bound);
        Ok(bound.map(|(binding, _)| binding.clone()).collect())
    }
}
