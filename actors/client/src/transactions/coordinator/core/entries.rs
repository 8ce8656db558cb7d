//! Derives the changes to index entries from a change to a document (ADR 21, rule 2).
use bytes::Bytes;
use troupe_coprocessor::index::entry_keys;
use troupe_types::pd::indexes::{Index, Upkeep};
use troupe_types::txn::{Assertion, Mutation, MutationOp, PessimisticAction, TxnRow};
use troupe_types::{Key, UnixMillis};

/// A document before and after a transaction.
pub struct DocumentChange {
    pub key: Key,
    pub before: Option<TxnRow>,
    pub after: Option<TxnRow>,
}

impl DocumentChange {
    /// Returns the size of both versions.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.before.iter().chain(&self.after).map(|row| row.value.len()).sum()
    }

    /// Returns the mutations that keep `indexes` up to date.
    #[must_use]
    pub fn mutations(&self, indexes: &[Index]) -> Vec<Mutation> {
        let indexes: Vec<_> =
            indexes.iter().filter(|it| self.key.starts_with(&it.definition.prefix)).collect();
        let entries = |row: &Option<TxnRow>| match row {
            Some(row) => entry_keys(&indexes, &self.key, &row.value)
                .into_iter()
                .map(|key| Some((key, row.expires_at)))
                .collect(),
            None => vec![None; indexes.len()],
        };
        let mutations = |before: &Option<TxnRow>, skips_unchanged: bool| {
            let pairs = entries(before).into_iter().zip(entries(&self.after)).zip(&indexes);
            let changed = pairs.filter(|((old, new), _)| old != new || !skips_unchanged);
            Vec::from_iter(changed.flat_map(|((old, new), index)| {
                replace(old, new.filter(|_| index.state.upkeep() == Upkeep::DeleteAndPut))
            }))
        };
        let is_marked = |row: &&TxnRow| {
            troupe_coprocessor::without_byte_order_mark(&row.value).len() < row.value.len()
        };
        let Some(marked) = self.before.as_ref().filter(is_marked) else {
            return mutations(&self.before, true);
        };
        // Older builds give a document with a byte order mark the entry of one that is not JSON.
        let not_json = Some(TxnRow { value: Bytes::new(), ..marked.clone() });
        let mut all = mutations(&self.before, false);
        all.extend(mutations(&not_json, false));
        all.sort_by(|a, b| a.key.cmp(&b.key));
        all.dedup_by(|a, b| a.key == b.key);
        all
    }
}

/// An entry expires with its document.
type Entry = (Key, Option<UnixMillis>);

fn replace(old: Option<Entry>, new: Option<Entry>) -> impl Iterator<Item = Mutation> {
    let outdated = old.filter(|old| new.as_ref().is_none_or(|new| new.0 != old.0));
    let delete = outdated.map(|(key, _)| mutation(key, MutationOp::Delete));
    let put = new.map(|(key, expires_at)| {
        mutation(key, MutationOp::Put { value: Bytes::new(), expires_at })
    });
    delete.into_iter().chain(put)
}

/// A pessimistic transaction's lock on the document also covers its entries, which may well have changed
/// since the transaction began.
fn mutation(key: Key, op: MutationOp) -> Mutation {
    Mutation { key, op, assertion: Assertion::None, pessimistic: PessimisticAction::Skip }
}
