//! A record of the clients' writes in all spaces. Pure.
use super::accounts::{Balances, Transfer};
use super::ledger::Ledger;
use super::options::Space;

/// The write ledgers and the account balances.
#[derive(Debug, Default)]
pub struct Books {
    raw: Ledger,
    kv: Ledger,
    balances: Balances,
}

impl Books {
    /// Returns the ledger for `space`. Panics for the accounts space.
    pub fn values(&mut self, space: Space) -> &mut Ledger {
        match space {
            Space::Raw => &mut self.raw,
            Space::Kv => &mut self.kv,
            Space::Accounts => unreachable!("accounts have balances, not a ledger"),
        }
    }

    /// Records that a transfer is being sent.
    pub fn begin(&mut self, transfer: Transfer) {
        self.balances.begin(transfer);
    }

    /// Records that a transfer was acknowledged.
    pub fn acknowledged(&mut self, transfer: Transfer) {
        self.balances.acknowledged(transfer);
    }

    /// Counts impossible balances; see [`Balances::wrong`].
    #[must_use]
    pub fn wrong_balances(&self, found: &[Option<i64>]) -> u32 {
        self.balances.wrong(found)
    }

    /// Merges in another client's writes.
    pub fn merge(&mut self, other: Self) {
        self.raw.merge(other.raw);
        self.kv.merge(other.kv);
        self.balances.merge(&other.balances);
    }
}
