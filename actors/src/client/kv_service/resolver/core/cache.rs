//! Caches transaction outcomes, to avoid one status check per lock.
use std::collections::BTreeMap;
use troupe_types::Timestamp;

/// Maximum number of cached outcomes.
const MAX_OUTCOMES: usize = 4096;

/// Transaction outcomes by start timestamp. An outcome never changes.
#[derive(Debug, Default)]
pub struct OutcomeCache(BTreeMap<Timestamp, Timestamp>);

impl OutcomeCache {
    /// Records an outcome; a `commit_ts` of 0 means rolled back. Evicts the oldest transaction when
    /// the cache is full.
    pub fn insert(&mut self, start_ts: Timestamp, commit_ts: Timestamp) {
        let known = self.0.insert(start_ts, commit_ts);
        assert!(known.is_none_or(|known| known == commit_ts), "a transaction has only one outcome");
        if self.0.len() > MAX_OUTCOMES {
            self.0.pop_first();
        }
    }

    /// Returns the cached commit timestamp, which is 0 for a rollback.
    #[must_use]
    pub fn get(&self, start_ts: Timestamp) -> Option<Timestamp> {
        self.0.get(&start_ts).copied()
    }
}
