//! State shared by a Store's readers and committing transactions: the highest read timestamp, and
//! locks that have not reached the engine yet.
//!
//! An async or one-phase commit derives its commit timestamp from this state instead of from PD. It
//! must not commit below a snapshot that has already read the key without seeing the write. Each
//! side writes first and then checks, so at least one of them sees the other:
//!
//! ```text
//!   reader at ts                            prewrite that chooses its commit timestamp
//!   1. max_ts = max(max_ts, ts)             1. publish a lock on each key: blocks from start_ts on
//!   2. check published locks                2. read max_ts
//!   3. take the engine's snapshot           3. execute with it: min_commit_ts > max_ts
//!                                           4. published locks now block from min_commit_ts on
//!                                           5. withdraw them when the changes are in the engine
//! ```
//! If the reader's step 1 precedes the writer's step 2, the commit lands above `ts`. Otherwise the
//! lock was published before the reader's step 2. Then either it blocks the reader, or it shows that
//! the commit will be above `ts`, or it has been withdrawn and the snapshot in step 3 contains the
//! stored lock or the commit. All four accesses are sequentially consistent.
//!
//! A lock with an unknown outcome stays until the replica stops serving its term; see `flights.rs`.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use troupe_types::key::successor;
use troupe_types::txn::{LockInfo, ReadIsolation, ReadView};
use troupe_types::{Key, KeyRange, Timestamp};

/// A Store's `max_ts` and published locks, shared by its readers and transaction commands.
#[derive(Debug, Default)]
pub struct ConcurrencyManager {
    max_ts: Arc<AtomicU64>,
    /// Number of published locks. Lets readers skip the mutex when there are none.
    count: Arc<AtomicUsize>,
    published: Arc<Mutex<Published>>,
    /// The scheduler's shard whose locks this handle publishes, replaces and withdraws.
    shard: usize,
}

/// A key, and the shard whose latch on it guards the lock.
type Place = (Key, usize);

#[derive(Debug, Default)]
struct Published {
    locks: BTreeMap<Place, LockInfo>,
    /// The sorted keys of each ingestion. The lock on the first key stands for them all.
    runs: BTreeMap<Place, Vec<Key>>,
}

impl Published {
    /// Returns the runs that block `view`, each with its lock.
    fn runs_blocking(&self, view: &ReadView) -> impl Iterator<Item = (&[Key], &LockInfo)> {
        let all = self.runs.iter().filter_map(|(at, run)| Some((&run[..], self.locks.get(at)?)));
        all.filter(move |(_, lock)| blocks(lock, view))
    }
}

/// Copies the key, which may be a slice of a large piece.
fn lock_on((key, lock): (&Key, &LockInfo)) -> LockInfo {
    LockInfo { key: Key::copy_from_slice(key), ..lock.clone() }
}

impl ConcurrencyManager {
    /// Returns a handle on the same state, which cannot replace or withdraw the locks of other shards.
    #[must_use]
    pub fn for_shard(&self, shard: usize) -> Self {
        let (max_ts, count) = (self.max_ts.clone(), self.count.clone());
        Self { max_ts, count, published: self.published.clone(), shard }
    }

    fn place(&self, key: &Key) -> Place {
        (key.clone(), self.shard)
    }

    /// Returns the highest timestamp that was read at or fetched from PD for a new leader.
    #[must_use]
    pub fn max_ts(&self) -> Timestamp {
        Timestamp(self.max_ts.load(Ordering::SeqCst))
    }

    /// Ensures that commit timestamps chosen from now on are above `ts`. [`Timestamp::MAX`] is
    /// ignored, because it does not denote a snapshot.
    pub fn raise(&self, ts: Timestamp) {
        if ts != Timestamp::MAX {
            self.max_ts.fetch_max(ts.get(), Ordering::SeqCst);
        }
    }

    /// Raises `max_ts` for a snapshot read (the reader's step 1).
    pub fn note_read(&self, view: &ReadView) {
        match view.isolation {
            ReadIsolation::Snapshot | ReadIsolation::Current => self.raise(view.ts),
            ReadIsolation::ReadCommitted => {}
        }
    }

    /// Publishes `locks`, replacing any published locks on the same keys.
    pub fn publish(&self, locks: impl IntoIterator<Item = LockInfo>) {
        let published = &mut self.published.lock().locks;
        for lock in locks {
            published.insert(self.place(&lock.key), lock);
        }
        self.count.store(published.len(), Ordering::SeqCst);
    }

    /// Publishes `lock` on all of the sorted `keys`, until it is withdrawn from the first.
    pub fn publish_run(&self, lock: LockInfo, keys: Vec<Key>) {
        assert!(keys.first() == Some(&lock.key), "a run starts with the key of its lock");
        self.published.lock().runs.insert(self.place(&lock.key), keys);
        self.publish([lock]);
    }

    /// Atomically replaces the published locks on `keys` with `locks`.
    pub fn replace(&self, keys: &[Key], locks: Vec<LockInfo>) {
        let Published { locks: published, runs } = &mut *self.published.lock();
        for place in keys.iter().map(|key| self.place(key)) {
            runs.remove(&place);
            published.remove(&place);
        }
        published.extend(locks.into_iter().map(|lock| (self.place(&lock.key), lock)));
        self.count.store(published.len(), Ordering::SeqCst);
    }

    /// Withdraws the published locks on `keys`.
    pub fn withdraw(&self, keys: &[Key]) {
        self.replace(keys, Vec::new());
    }

    /// Returns the published lock on `key` if it blocks a read with `view`.
    #[must_use]
    pub fn blocking(&self, key: &Key, view: &ReadView) -> Option<LockInfo> {
        if self.count.load(Ordering::SeqCst) == 0 {
            return None;
        }
        let published = self.published.lock();
        let in_run = published.runs_blocking(view).find(|(run, _)| run.binary_search(key).is_ok());
        let from_key = published.locks.range((key.clone(), 0)..).map(|(_, lock)| lock);
        let own = from_key.take_while(|lock| lock.key == *key).find(|lock| blocks(lock, view));
        own.or(in_run.map(|(_, lock)| lock)).map(|lock| lock_on((key, lock)))
    }

    /// Returns the first published lock in `range` (the last, if `reverse`) that blocks `view`.
    #[must_use]
    pub fn first_blocking(
        &self,
        range: &KeyRange,
        reverse: bool,
        view: &ReadView,
    ) -> Option<LockInfo> {
        if self.count.load(Ordering::SeqCst) == 0 || range.is_empty() {
            return None;
        }
        let end = match range.end.is_empty() {
            true => Bound::Unbounded,
            false => Bound::Excluded((range.end.clone(), 0)),
        };
        let published = self.published.lock();
        let inside = published.locks.range((Bound::Included((range.start.clone(), 0)), end));
        let mut inside = inside.map(|((key, _), lock)| (key, lock));
        let is_in_the_way = |entry: &(&Key, &LockInfo)| blocks(entry.1, view);
        let found = if reverse { inside.rfind(is_in_the_way) } else { inside.find(is_in_the_way) };
        let in_runs = published.runs_blocking(view).filter_map(|(run, lock)| {
            let run = &run[run.partition_point(|key| *key < range.start)..];
            let run = &run[..run.partition_point(|key| range.contains(key))];
            Some((if reverse { run.last() } else { run.first() }?, lock))
        });
        let all = in_runs.chain(found);
        let nearest = if reverse { all.max_by_key(|it| it.0) } else { all.min_by_key(|it| it.0) };
        nearest.map(lock_on)
    }

    /// Returns the keys whose published locks block a read at `ts`. An ingestion counts with its first key.
    #[must_use]
    pub fn keys_blocking(&self, ts: Timestamp) -> Vec<Key> {
        self.ranges_blocking(ts).into_iter().map(|range| range.start).collect()
    }

    /// Returns ranges that cover all keys on which a read at `ts` is blocked.
    #[must_use]
    pub fn ranges_blocking(&self, ts: Timestamp) -> Vec<KeyRange> {
        let Published { locks, runs } = &*self.published.lock();
        let is_blocking = |lock: &LockInfo| lock.start_ts <= ts && lock.min_commit_ts <= ts;
        let range = |(place, lock): (&Place, &LockInfo)| {
            let last = runs.get(place).and_then(|run| run.last());
            KeyRange::new(lock.key.clone(), successor(last.unwrap_or(&lock.key)))
        };
        locks.iter().filter(|(_, lock)| is_blocking(lock)).map(range).collect()
    }

    /// Returns the number of published locks.
    #[must_use]
    pub fn published(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }
}

/// Returns whether `lock` blocks a read with `view`. A read of the latest version waits for every
/// lock, because it has no timestamp to compare a commit with.
#[must_use]
pub fn blocks(lock: &LockInfo, view: &ReadView) -> bool {
    if view.isolation == ReadIsolation::ReadCommitted {
        return false;
    }
    if view.bypass.contains(&lock.start_ts) || view.access.contains(&lock.start_ts) {
        return false;
    }
    view.ts == Timestamp::MAX || (lock.start_ts <= view.ts && lock.min_commit_ts <= view.ts)
}
