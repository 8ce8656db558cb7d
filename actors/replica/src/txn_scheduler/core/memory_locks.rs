//! Pessimistic locks that a leader holds only in memory. They are lost if the leader or this actor
//! crashes. A prewrite recreates a missing lock if the key has no newer commit, so a lost lock can
//! cause a conflict but never breaks atomicity. Before a leader transfer, split or merge, the locks
//! are replicated and the Region is *closed* to new ones; see `region_peer/actor/hand_over.rs`.
use std::collections::BTreeMap;
use troupe_storage::mvcc::Lock;
use troupe_types::txn::LockInfo;
use troupe_types::{Key, KeyRange, RegionId, Term, Timestamp};

/// Size of a lock in bytes, excluding its keys.
const OVERHEAD: usize = 128;

/// The locks of one Region in one term.
#[derive(Debug, Default)]
struct RegionLocks {
    term: Term,
    locks: BTreeMap<Key, Lock>,
    bytes: usize,
}

/// A Store's in-memory locks, by Region.
#[derive(Debug)]
pub struct MemoryLocks {
    regions: BTreeMap<RegionId, RegionLocks>,
    /// Regions that must replicate all their locks in the given term.
    closed: BTreeMap<RegionId, Term>,
    bytes: usize,
    region_limit: usize,
    store_limit: usize,
}

fn size(key: &Key, lock: &Lock) -> usize {
    key.len() + lock.primary.len() + OVERHEAD
}

impl MemoryLocks {
    /// Creates a table with byte limits per Region and per Store. Locks beyond them are replicated.
    #[must_use]
    pub fn new(region_limit: usize, store_limit: usize) -> Self {
        let (regions, closed) = (BTreeMap::new(), BTreeMap::new());
        Self { regions, closed, bytes: 0, region_limit, store_limit }
    }

    /// Returns whether `region` has capacity for more in-memory locks.
    #[must_use]
    pub fn has_room(&self, region: RegionId) -> bool {
        let held = self.regions.get(&region).map_or(0, |locks| locks.bytes);
        held < self.region_limit && self.bytes < self.store_limit
    }

    /// Forbids new in-memory locks in `region` during `term`.
    pub fn close(&mut self, region: RegionId, term: Term) {
        self.closed.insert(region, term);
    }

    /// Returns the term in which `region` is closed, if any.
    #[must_use]
    pub fn closed(&self, region: RegionId) -> Option<Term> {
        self.closed.get(&region).copied()
    }

    /// Allows new in-memory locks in `region` again.
    pub fn reopen(&mut self, region: RegionId) {
        self.closed.remove(&region);
    }

    /// Drops the locks of `region` that lie outside `range`.
    pub fn keep_inside(&mut self, region: RegionId, range: &KeyRange) {
        let Some(term) = self.regions.get(&region).map(|held| held.term) else { return };
        let left: Vec<Key> =
            self.keys(region).filter(|key| !range.contains(key)).cloned().collect();
        self.forget(region, term, &left);
    }

    /// Returns the locked keys in `region`.
    pub fn keys(&self, region: RegionId) -> impl Iterator<Item = &Key> {
        self.regions.get(&region).into_iter().flat_map(|held| held.locks.keys())
    }

    /// Returns all locks in `region` that are valid in `term`.
    #[must_use]
    pub fn all(&self, region: RegionId, term: Term) -> BTreeMap<Key, Lock> {
        let held = self.regions.get(&region).filter(|held| held.term == term);
        held.map(|held| held.locks.clone()).unwrap_or_default()
    }

    /// Returns the locks on `keys` and the term in which they are valid.
    #[must_use]
    pub fn view<'k>(
        &self,
        region: RegionId,
        keys: impl IntoIterator<Item = &'k Key>,
    ) -> (Term, BTreeMap<Key, Lock>) {
        let Some(held) = self.regions.get(&region).filter(|held| !held.locks.is_empty()) else {
            return (Term(0), BTreeMap::new());
        };
        let of = |key: &Key| held.locks.get(key).map(|lock| (key.clone(), lock.clone()));
        (held.term, keys.into_iter().filter_map(of).collect())
    }

    /// Returns up to `limit` locks in `range` with `start_ts <= max_ts`, by Region and then by key.
    /// `None` selects all Regions.
    #[must_use]
    pub fn in_range(
        &self,
        region: Option<RegionId>,
        range: &KeyRange,
        (max_ts, limit): (Timestamp, usize),
    ) -> Vec<LockInfo> {
        let regions = region.map_or(RegionId(0)..=RegionId(u64::MAX), |id| id..=id);
        let inside = self.regions.range(regions).flat_map(|(_, held)| {
            held.locks.range(range.start.clone()..).take_while(|(key, _)| range.contains(key))
        });
        let wanted = inside.filter(|(_, lock)| lock.start_ts <= max_ts).take(limit);
        wanted.map(|(key, lock)| lock.info(key.clone())).collect()
    }

    /// Adds `locks` acquired in `term`, dropping any from an earlier term. Does nothing if `term` is
    /// stale.
    pub fn remember(&mut self, region: RegionId, term: Term, locks: Vec<(Key, Lock)>) {
        if locks.is_empty() || self.regions.get(&region).is_some_and(|held| held.term > term) {
            return;
        }
        self.enter_term(region, term);
        let held = self.regions.entry(region).or_default();
        held.term = term;
        let before = held.bytes;
        for (key, lock) in locks {
            held.bytes += size(&key, &lock);
            if let Some(old) = held.locks.insert(key.clone(), lock) {
                held.bytes -= size(&key, &old);
            }
        }
        self.bytes = self.bytes - before + held.bytes;
    }

    /// Removes the locks on `keys` if they belong to `term`.
    pub fn forget(&mut self, region: RegionId, term: Term, keys: &[Key]) {
        let Some(held) = self.regions.get_mut(&region).filter(|held| held.term == term) else {
            return;
        };
        for key in keys {
            if let Some(old) = held.locks.remove(key) {
                held.bytes -= size(key, &old);
                self.bytes -= size(key, &old);
            }
        }
    }

    /// Drops the locks from terms before `term`.
    pub fn enter_term(&mut self, region: RegionId, term: Term) {
        if self.regions.get(&region).is_some_and(|held| held.term < term) {
            self.lose(region);
        }
    }

    /// Drops a Region's locks once its replica no longer serves as leader.
    pub fn drop_region(&mut self, region: RegionId) {
        self.closed.remove(&region);
        self.lose(region);
    }

    fn lose(&mut self, region: RegionId) {
        if let Some(held) = self.regions.remove(&region) {
            self.bytes -= held.bytes;
        }
    }

    /// Returns the total size of all locks.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
