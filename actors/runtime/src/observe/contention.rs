//! The keys on which requests have waited and conflicted most in the last few seconds.
//!
//! Each period has a table of fixed size. A new key replaces the one with the lowest score and inherits
//! that score, so a key with a large share of the contention is always listed (Metwally, Agrawal and
//! El Abbadi: "Efficient Computation of Frequent and Top-k Elements in Data Streams", 2005).
use super::waits::{KEY_BYTES, kept_key};
use crate::trace::micros;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::{Key, Moment, StoreId, Timestamp};

/// Number of keys in each period's table.
pub const KEYS_KEPT: usize = 64;
const PERIOD_US: u64 = 5_000_000;
/// A conflict ranks like a wait of this length.
const CONFLICT_US: u64 = 5_000;

/// The contention on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContendedKey {
    /// Cut after [`KEY_BYTES`].
    pub key: Key,
    pub store: StoreId,
    /// The sum of all waits for its locks and turns.
    pub waited_us: u64,
    /// Number of commands that a lock or a newer commit has turned away.
    pub conflicts: u64,
    /// The transaction that was last in the way.
    pub holder: Timestamp,
}

impl ContendedKey {
    /// Returns the figure by which keys are ranked.
    #[must_use]
    pub const fn score(&self) -> u64 {
        self.waited_us + self.conflicts * CONFLICT_US
    }
}

/// A node's contended keys during the last `window_us`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contention {
    pub window_us: u64,
    pub keys: Vec<ContendedKey>,
}

/// Each key's figures, with the score that it has inherited.
type Table = BTreeMap<Key, (u64, ContendedKey)>;

#[derive(Default)]
struct Periods {
    number: u64,
    previous: Table,
    current: Table,
}

impl Periods {
    fn advance(&mut self, now: Moment) {
        let number = micros(now.since(Moment(0))) / PERIOD_US;
        for _ in self.number..number.min(self.number + 2) {
            self.previous = std::mem::take(&mut self.current);
        }
        self.number = self.number.max(number);
    }
}

/// Collects the contention on a node's Stores. Requests that meet none never touch it.
#[derive(Default)]
pub struct ContentionLog(Mutex<Periods>);

impl ContentionLog {
    /// Notes that `holder` was in a command's way on `key`. Without `waited`, it has turned the command away.
    pub fn add(
        &self,
        (store, now): (StoreId, Moment),
        key: &[u8],
        holder: Timestamp,
        waited: Option<Duration>,
    ) {
        let (mut periods, key) = (self.0.lock(), &key[..key.len().min(KEY_BYTES)]);
        periods.advance(now);
        let table = &mut periods.current;
        if !table.contains_key(key) {
            let lowest = table.iter().map(|(key, (base, it))| (base + it.score(), key)).min();
            let evicted = lowest.filter(|_| table.len() >= KEYS_KEPT);
            let (base, evicted) = evicted.map(|(score, key)| (score, key.clone())).unzip();
            table.retain(|key, _| Some(key) != evicted.as_ref());
            let new =
                ContendedKey { key: kept_key(key), store, waited_us: 0, conflicts: 0, holder };
            table.insert(new.key.clone(), (base.unwrap_or_default(), new));
        }
        if let Some((_, figures)) = table.get_mut(key) {
            (figures.store, figures.holder) = (store, holder);
            figures.waited_us += waited.map_or(0, micros);
            figures.conflicts += u64::from(waited.is_none());
        }
    }

    /// Returns the figures of this period and the previous one, in key order.
    #[must_use]
    pub fn report(&self, now: Moment) -> Contention {
        let mut periods = self.0.lock();
        periods.advance(now);
        let mut all = periods.current.clone();
        for (key, (_, earlier)) in &periods.previous {
            let none = || (0, ContendedKey { waited_us: 0, conflicts: 0, ..earlier.clone() });
            let (_, figures) = all.entry(key.clone()).or_insert_with(none);
            figures.waited_us += earlier.waited_us;
            figures.conflicts += earlier.conflicts;
        }
        let window_us = PERIOD_US + micros(now.since(Moment(0))) % PERIOD_US;
        Contention { window_us, keys: all.into_values().map(|(_, figures)| figures).collect() }
    }
}

#[cfg(test)]
mod tests;
