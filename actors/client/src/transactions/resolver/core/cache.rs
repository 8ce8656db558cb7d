//! Caches transaction outcomes, to avoid one status check per lock.
use std::collections::BTreeMap;
use troupe_types::txn::LockInfo;
use troupe_types::{Key, Timestamp};

/// Maximum number of cached outcomes.
const MAX_OUTCOMES: usize = 4096;

/// Transaction outcomes by start timestamp and primary. A client could use another's start timestamp.
#[derive(Debug, Default)]
pub struct OutcomeCache(BTreeMap<(Timestamp, Key), Timestamp>);

impl OutcomeCache {
    /// Records an outcome; a `commit_ts` of 0 means rolled back. Evicts the oldest transaction when
    /// the cache is full.
    pub fn insert(&mut self, start_ts: Timestamp, primary: &[u8], commit_ts: Timestamp) {
        self.0.insert((start_ts, Key::copy_from_slice(primary)), commit_ts);
        if self.0.len() > MAX_OUTCOMES {
            self.0.pop_first();
        }
    }

    /// Returns the cached commit timestamp, which is 0 for a rollback.
    #[must_use]
    pub fn get(&self, lock: &LockInfo) -> Option<Timestamp> {
        self.0.get(&(lock.start_ts, lock.primary.clone())).copied()
    }
}
