//! The bank invariant: transfers preserve the total balance in every snapshot.

/// A snapshot of all accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Balances {
    /// Description of the read, for violation messages.
    pub how: String,
    /// Each account's balance, or `None` if the account is missing.
    pub accounts: Vec<Option<i64>>,
}

/// Checks that every snapshot is complete, sums to `total` and has no negative balance.
#[must_use]
pub fn check(snapshots: &[Balances], total: i64) -> Vec<String> {
    let wrong = |snapshot: &Balances| {
        let Balances { how, accounts } = snapshot;
        if accounts.iter().any(Option::is_none) {
            return Some(format!("bank: {how} is missing accounts: {accounts:?}"));
        }
        let sum: i64 = accounts.iter().flatten().sum();
        if sum != total {
            return Some(format!("bank: {how} sums to {sum}, expected {total}: {accounts:?}"));
        }
        let is_below = accounts.iter().flatten().any(|balance| *balance < 0);
        is_below.then(|| format!("bank: {how} has a negative balance: {accounts:?}"))
    };
    snapshots.iter().filter_map(wrong).collect()
}

#[cfg(test)]
mod tests;
