//! Transaction ranks, which let nearly every wait skip the cycle search. Pure.
//!
//! Each transaction should rank below the transactions it waits for. Ranks cannot increase all the
//! way round a cycle, so only an edge that does not go up needs a search. If the search finds no
//! cycle, every transaction it reached is raised above the waiter. A wait that ends and restarts,
//! as waits in a long chain do every second, then costs only two rank lookups.
//!
//! Ranks may be evicted or briefly wrong. Any cycle still has some edge that does not go up, and is
//! found when that edge is reported again.
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::{Moment, Timestamp};

/// Maximum number of ranks to keep.
const MAX_RANKS: usize = 100_000;

/// Under contention, heights can double with every wait. All are forgotten before they overflow.
const MAX_HEIGHT: i64 = 1 << 60;

#[derive(Debug)]
struct Rank {
    height: i64,
    last_used: Moment,
}

#[derive(Debug, Default)]
pub(super) struct Ranks(BTreeMap<Timestamp, Rank>);

impl Ranks {
    /// Returns whether `waiter` ranks below `holder`. Missing ranks are assigned so that it does.
    pub(super) fn ranks_below(
        &mut self,
        now: Moment,
        waiter: Timestamp,
        holder: Timestamp,
    ) -> bool {
        if self.0.len() >= MAX_RANKS {
            self.0.clear();
        }
        let (low, high) = match (self.height(waiter), self.height(holder)) {
            (Some(low), Some(high)) => (low, high),
            (Some(low), None) => (low, low + 1),
            (None, Some(high)) => (high - 1, high),
            (None, None) => (0, 1),
        };
        self.0.insert(waiter, Rank { height: low, last_used: now });
        self.0.insert(holder, Rank { height: high, last_used: now });
        low < high
    }

    /// Raises `holder`, and every transaction it transitively waits for, above `waiter`.
    pub(super) fn raise(
        &mut self,
        waiter: Timestamp,
        holder: Timestamp,
        all: &BTreeSet<Timestamp>,
    ) {
        let (Some(low), Some(high)) = (self.height(waiter), self.height(holder)) else { return };
        for txn in all {
            if let Some(rank) = self.0.get_mut(txn) {
                rank.height += low + 1 - high;
                if rank.height > MAX_HEIGHT {
                    return self.0.clear();
                }
            }
        }
    }

    /// Forgets transactions that have not waited, or been waited for, since `then`.
    pub(super) fn forget_before(&mut self, then: Moment) {
        self.0.retain(|_, rank| rank.last_used >= then);
    }

    fn height(&self, txn: Timestamp) -> Option<i64> {
        self.0.get(&txn).map(|rank| rank.height)
    }
}
