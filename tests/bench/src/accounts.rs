//! Accounts for the transfer workloads, and their expected balances. Pure.
//!
//! Transfers are atomic, so the sum of all balances never changes, whatever their outcome.
use super::data::{Keys, Random};
use std::collections::HashMap;

/// Initial balance of each account; more than a run can transfer.
pub const OPENING_BALANCE: i64 = 1_000_000_000;
/// Exclusive upper bound on the amount of a transfer.
const AMOUNTS: u32 = 100;

/// How the two accounts of a transfer are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pairing {
    /// Any two accounts.
    Any,
    /// Two accounts in the same Region.
    OneRegion,
    /// Two accounts in different Regions.
    TwoRegions,
}

/// A transfer between two accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// Index of the debited account.
    pub from: u32,
    /// Index of the credited account; never equal to `from`.
    pub to: u32,
    /// At least 1.
    pub amount: i64,
}

/// All accounts, grouped by Region.
#[derive(Clone, Debug)]
pub struct Accounts {
    keys: Keys,
    /// Zero-based Region index of each account; empty if unknown.
    regions: Vec<u32>,
    /// The accounts in each Region.
    members: Vec<Vec<u32>>,
}

impl Accounts {
    /// Creates one account per key. `regions` holds each account's Region index, or is empty.
    #[must_use]
    pub fn new(keys: Keys, regions: Vec<u32>) -> Self {
        assert!(regions.is_empty() || regions.len() == keys.count() as usize, "all or none");
        let count = regions.iter().max().map_or(0, |most| *most as usize + 1);
        let mut members = vec![Vec::new(); count];
        for (account, &region) in (0..).zip(&regions) {
            members[region as usize].push(account);
        }
        Self { keys, regions, members }
    }

    /// Returns the account keys, in index order.
    #[must_use]
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Returns whether any two accounts satisfy `pairing`.
    #[must_use]
    pub fn has_pair(&self, pairing: Pairing) -> bool {
        match pairing {
            Pairing::Any => self.keys.count() > 1,
            Pairing::OneRegion => self.members.iter().any(|members| members.len() > 1),
            Pairing::TwoRegions => self.members.iter().filter(|m| !m.is_empty()).count() > 1,
        }
    }

    /// Picks a random transfer. Panics if no two accounts satisfy `pairing`.
    pub fn transfer(&self, pairing: Pairing, random: &mut Random) -> Transfer {
        assert!(self.has_pair(pairing), "no two accounts satisfy the pairing");
        let (from, to) = loop {
            let from = random.below(self.keys.count());
            let to = match pairing {
                Pairing::Any | Pairing::TwoRegions => random.below(self.keys.count()),
                Pairing::OneRegion => {
                    let near = &self.members[self.regions[from as usize] as usize];
                    near[random.below(near.len() as u32) as usize]
                }
            };
            let apart = pairing == Pairing::TwoRegions;
            if to != from && !(apart && self.regions[from as usize] == self.regions[to as usize]) {
                break (from, to);
            }
        };
        Transfer { from, to, amount: 1 + i64::from(random.below(AMOUNTS - 1)) }
    }
}

/// What is known about an account's balance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Known {
    /// Net amount of acknowledged transfers.
    moved: i64,
    /// Sum of unacknowledged debits.
    pending_debits: i64,
    /// Sum of unacknowledged credits.
    pending_credits: i64,
}

/// The expected balances, given the acknowledged and in-doubt transfers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Balances(HashMap<u32, Known>);

impl Balances {
    fn of(&mut self, account: u32) -> &mut Known {
        self.0.entry(account).or_default()
    }

    /// Records that a transfer is being sent.
    pub fn begin(&mut self, transfer: Transfer) {
        self.of(transfer.from).pending_debits += transfer.amount;
        self.of(transfer.to).pending_credits += transfer.amount;
    }

    /// Records that a transfer was acknowledged.
    pub fn acknowledged(&mut self, transfer: Transfer) {
        let Transfer { from, to, amount } = transfer;
        let giver = self.of(from);
        (giver.moved, giver.pending_debits) = (giver.moved - amount, giver.pending_debits - amount);
        let taker = self.of(to);
        (taker.moved, taker.pending_credits) =
            (taker.moved + amount, taker.pending_credits - amount);
    }

    /// Merges in another client's transfers.
    pub fn merge(&mut self, other: &Self) {
        for (account, more) in &other.0 {
            let known = self.of(*account);
            known.moved += more.moved;
            known.pending_debits += more.pending_debits;
            known.pending_credits += more.pending_credits;
        }
    }

    /// Counts the impossible balances in `found`, which must cover every account. Adds one if the
    /// total has changed.
    #[must_use]
    pub fn wrong(&self, found: &[Option<i64>]) -> u32 {
        let fits = |account: &u32, found: &Option<i64>| {
            let known = self.0.get(account).copied().unwrap_or_default();
            let least = OPENING_BALANCE + known.moved - known.pending_debits;
            let most = OPENING_BALANCE + known.moved + known.pending_credits;
            found.is_some_and(|found| (least..=most).contains(&found))
        };
        let unexpected = (0..).zip(found).filter(|(account, found)| !fits(account, found)).count();
        let total: i64 = found.iter().flatten().sum();
        let kept = total == OPENING_BALANCE * found.len() as i64;
        u32::try_from(unexpected).unwrap_or(u32::MAX).saturating_add(u32::from(!kept))
    }
}

#[cfg(test)]
mod tests;
