//! Divides an actor that all Regions share into shards, each an actor on a thread of its own.
//!
//! Regions are assigned to shards and to threads by the same function. With one shard for each thread,
//! a replica and the shards that serve it therefore share a thread.
use crate::env::{Spawner, spread};

/// One of the `count` actors that share a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    pub index: usize,
    pub count: usize,
}

impl Shard {
    /// The shard of an actor that is not divided.
    pub const ONLY: Self = Self { index: 0, count: 1 };

    /// Returns all of `count` shards, in order.
    pub fn all(count: usize) -> impl Iterator<Item = Self> {
        (0..count).map(move |index| Self { index, count })
    }

    /// Returns whether `key`, such as a Region's id, belongs to this shard.
    #[must_use]
    pub fn owns(self, key: u64) -> bool {
        spread(key, self.count) == self.index
    }

    /// Returns the shard's name in the registry: `actor`, followed by the index if there are several.
    #[must_use]
    pub fn name(self, actor: &str) -> String {
        if self.count == 1 { actor.to_owned() } else { format!("{actor}.{}", self.index) }
    }
}

/// Returns the thread for an actor that cannot be divided. It is the main thread only if there is no
/// other, because the Stores and PD run there. Consecutive values of `number` get different threads.
#[must_use]
pub fn thread_beside_main(spawner: &dyn Spawner, number: u64) -> usize {
    let others = (spawner.actor_threads() - 1).max(1);
    usize::try_from(number % others as u64).unwrap_or_default()
}

#[cfg(test)]
mod tests;
