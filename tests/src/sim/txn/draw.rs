//! A client's random choices, all drawn from one RNG.
use crate::sim::net::millis;
use std::time::Duration;
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_types::txn::session::{CommitProtocol, TxnIsolation, TxnMode, TxnSettings};

/// A source of choices.
pub(super) struct Draw(Box<dyn Rng>);

impl Draw {
    pub(super) fn new(rng: Box<dyn Rng>) -> Self {
        Self(rng)
    }

    /// Returns a number below `high`.
    pub(super) fn below(&mut self, high: u64) -> u64 {
        self.0.between(0, high)
    }

    /// Returns a duration of `low` to `high` milliseconds.
    pub(super) fn ms(&mut self, low: u64, high: u64) -> Duration {
        millis(self.0.between(low, high))
    }

    /// Returns true with a probability of `chance` per cent.
    pub(super) fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    pub(super) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).unwrap()]
    }

    /// Returns `count` distinct numbers below `high`, in random order.
    pub(super) fn some(&mut self, count: u32, high: u32) -> Vec<u32> {
        let mut rest: Vec<u32> = (0..high).collect();
        let take = |_| rest.swap_remove(usize::try_from(self.below(rest.len() as u64)).unwrap());
        (0..count.min(high)).map(take).collect()
    }

    /// Returns a new source seeded from this one.
    pub(super) fn fork(&mut self) -> Self {
        let seed = self.below(u64::MAX);
        Self::new(SeededRngs::new(seed).rng("fork"))
    }

    /// Returns random transaction settings.
    pub(super) fn settings(&mut self) -> TxnSettings {
        TxnSettings {
            mode: self.one_of(&[TxnMode::Optimistic, TxnMode::Optimistic, TxnMode::Pessimistic]),
            isolation: match self.percent(25) {
                true => TxnIsolation::Serializable,
                false => TxnIsolation::Snapshot,
            },
            commit: self.one_of(&[
                CommitProtocol::Auto,
                CommitProtocol::Async,
                CommitProtocol::TwoPhase,
            ]),
            lock_wait_ms: self.one_of(&[None, Some(0), Some(200), Some(1_500)]),
        }
    }
}
