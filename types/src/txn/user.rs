//! How the id of an interactive transaction records the user who began it.
//!
//! The id is all that outlives the transaction's node: it also names the commit record. So any node can
//! tell whose transaction it is, without asking and at any time. The nonce has three parts:
//!
//! ```text
//! │ user: 40 bits                          │ mark: 18 bits       │ shard: 6 bits │
//!   hash of Store, start_ts and User::id     the same, for nobody  the actor that runs it
//! ```
//! None of this is secret. Anyone can compute an id with their own user in it, but that id names another
//! transaction, which does not exist. The mark tells these ids from the random ones of releases up to 0.3.0.
use super::session::TxnId;
use crate::{StoreId, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

const SHARD: u64 = (1 << 6) - 1;
const MARK: u64 = ((1 << 24) - 1) & !SHARD;
const USER: u64 = !(MARK | SHARD);

impl TxnId {
    /// The number of shards that an id can name.
    pub const MAX_SHARDS: usize = SHARD as usize + 1;

    /// Returns the id of a transaction that `user` begins. `shard` is below [`Self::MAX_SHARDS`].
    #[must_use]
    pub fn of_user(user: u64, store: StoreId, start_ts: Timestamp, shard: usize) -> Self {
        let id = Self { store, start_ts, nonce: 0 };
        Self { nonce: id.user_bits(user) | id.mark_bits() | (shard as u64 & SHARD), ..id }
    }

    /// Returns whether the id records a user. One in 262,144 random ids seems to.
    #[must_use]
    pub fn records_user(&self) -> bool {
        self.nonce & MARK == self.mark_bits()
    }

    /// Returns whether the user with this [id](crate::access::User::id) began the transaction.
    #[must_use]
    pub fn belongs_to(&self, user: u64) -> bool {
        self.records_user() && self.nonce & USER == self.user_bits(user)
    }

    /// Returns the shard that runs the transaction.
    #[must_use]
    pub fn shard(&self) -> usize {
        (self.nonce & SHARD) as usize
    }

    /// Converts between the id and the form in which releases up to 0.3.0 exchange it with `user`.
    #[must_use]
    pub fn masked_for(self, user: u64) -> Self {
        Self { nonce: self.nonce ^ user, ..self }
    }

    fn mark_bits(&self) -> u64 {
        hash([self.store.get(), self.start_ts.get()]) & MARK
    }

    fn user_bits(&self, user: u64) -> u64 {
        hash([self.store.get(), self.start_ts.get(), user]) & USER
    }
}

fn hash<const N: usize>(numbers: [u64; N]) -> u64 {
    xxh3_64(numbers.map(u64::to_be_bytes).as_flattened())
}

#[cfg(test)]
mod tests;
