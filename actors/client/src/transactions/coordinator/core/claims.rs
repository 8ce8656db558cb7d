//! Decides who owns each value of a unique index after a transaction (ADR 21, rule 11).
//!
//! A claim is a row whose key stands for a value, and whose value is the key of the document that has it.
//! A transaction writes the claim on each value that it takes or gives up, so any two that disagree conflict.
use super::entries::DocumentChange;
use std::collections::BTreeMap;
use troupe_coprocessor::index::claim_key;
use troupe_types::pd::indexes::{Index, Upkeep};
use troupe_types::txn::{Assertion, Mutation, MutationOp, PessimisticAction, TxnError, TxnRow};
use troupe_types::{Footprint, Key, UnixMillis};

/// What the documents of one transaction do with a value.
#[derive(Default)]
pub struct Transfer {
    /// The name of the index.
    index: String,
    givers: Vec<Key>,
    /// A claim expires with its document, so a new expiry takes the value again.
    takers: Vec<(Key, Option<UnixMillis>)>,
}

/// The values that a transaction takes or gives up, by the key of their claim.
#[derive(Default)]
pub struct Transfers(pub BTreeMap<Key, Transfer>);

impl Transfers {
    /// Returns what `changes` do in those of `indexes` that are unique.
    #[must_use]
    pub fn of(changes: &[DocumentChange], indexes: &[Index]) -> Self {
        let mut transfers = Self::default();
        for index in indexes.iter().filter(|it| it.has_claims()) {
            for change in changes.iter().filter(|it| it.key.starts_with(&index.definition.prefix)) {
                transfers.add(change, index);
            }
        }
        transfers
    }

    fn add(&mut self, change: &DocumentChange, index: &Index) {
        let claim = |row: &TxnRow| Some((claim_key(index, &row.value)?, row.expires_at));
        let [old, new] = [&change.before, &change.after].map(|row| row.as_ref().and_then(claim));
        if old == new {
            return;
        }
        let name = index.definition.plain_name();
        if let Some((claim, _)) = old {
            self.entry(claim, name).givers.push(change.key.clone());
        }
        if let Some((claim, expires_at)) = new
            && index.state.upkeep() == Upkeep::DeleteAndPut
        {
            self.entry(claim, name).takers.push((change.key.clone(), expires_at));
        }
    }

    fn entry(&mut self, claim: Key, index: &str) -> &mut Transfer {
        self.0
            .entry(claim)
            .or_insert_with(|| Transfer { index: index.to_owned(), ..Transfer::default() })
    }

    /// Adds the transfers of other documents in the same transaction.
    pub fn merge(&mut self, other: Self) {
        for (claim, Transfer { index, givers, takers }) in other.0 {
            let transfer = self.entry(claim, &index);
            transfer.givers.extend(givers);
            transfer.takers.extend(takers);
        }
    }

    /// Returns the approximate memory of the transfers and their mutations.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let fixed = (size_of::<Transfer>() + size_of::<Mutation>()) as u64;
        self.0.keys().map(|claim| claim.footprint() + fixed).sum()
    }
}

impl Transfer {
    /// Returns the mutation of `claim`, whose row is `stored` in the snapshot that the documents were read from.
    ///
    /// # Errors
    /// [`TxnError::Duplicate`] if two documents would have the value.
    pub fn mutation(&self, claim: Key, stored: Option<TxnRow>) -> Result<Mutation, TxnError> {
        let stored = stored.map(|row| (row.value, row.expires_at));
        let is_given_up = |(owner, _): &(Key, _)| self.givers.contains(owner);
        // The lock on a document covers its claim, unless that can expire and pass to another.
        let is_covered = stored.as_ref().is_some_and(|it| is_given_up(it) && it.1.is_none());
        let mut owners = stored.iter().filter(|it| !is_given_up(it)).chain(&self.takers);
        let op = match (owners.next(), owners.next()) {
            (Some((owner, _)), Some((key, _))) => {
                let (index, key, owner) = (self.index.clone(), key.clone(), owner.clone());
                return Err(TxnError::Duplicate { index, key, owner });
            }
            // Even a claim that stays as it is must be written, or the builder could give it to a giver.
            (Some((owner, expires_at)), None) => {
                MutationOp::Put { value: owner.clone(), expires_at: *expires_at }
            }
            (None, _) => MutationOp::Delete,
        };
        let pessimistic =
            if is_covered { PessimisticAction::Skip } else { PessimisticAction::CheckConflict };
        Ok(Mutation { key: claim, op, assertion: Assertion::None, pessimistic })
    }
}
