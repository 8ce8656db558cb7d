//! What one Store has recently computed from its Regions: the results of tasks, or decoded columns.
//!
//! A Region's applied index identifies its data, so a write makes its entries unreachable and nothing
//! has to be invalidated. A cache replaces only the scan: a task still needs a lease, records its
//! timestamp, and is checked against commits in flight and the safe point.
use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use troupe_types::{KeyRange, LogIndex, RegionId, Timestamp};

/// Keeps one large entry from evicting many small ones.
const MAX_ENTRY_BYTES: usize = 1 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 512;

/// A Region and its applied index.
pub type DataVersion = (RegionId, LogIndex);

#[derive(PartialEq, Eq, Hash)]
pub(crate) struct CacheKey {
    pub(crate) version: DataVersion,
    pub(crate) range: KeyRange,
    /// Empty for columns, which all plans share.
    pub(crate) plan: Bytes,
}

pub(crate) struct Entry<T> {
    pub(crate) value: T,
    /// The timestamps at which a scan would give this value.
    pub(crate) valid: Range<Timestamp>,
    pub(crate) bytes: usize,
}

pub(crate) struct Cache<T> {
    max_bytes: usize,
    contents: Mutex<Contents<T>>,
}

struct Contents<T> {
    entries: LruCache<CacheKey, Arc<Entry<T>>>,
    bytes: usize,
}

impl<T> Cache<T> {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            contents: Mutex::new(Contents { entries: LruCache::unbounded(), bytes: 0 }),
        }
    }

    pub(crate) fn get(&self, key: &CacheKey, ts: Timestamp) -> Option<Arc<Entry<T>>> {
        self.contents.lock().entries.get(key).filter(|it| it.valid.contains(&ts)).cloned()
    }

    pub(crate) fn clear(&self) {
        *self.contents.lock() = Contents { entries: LruCache::unbounded(), bytes: 0 };
    }

    pub(crate) fn insert(&self, key: CacheKey, mut entry: Entry<T>) {
        entry.bytes +=
            ENTRY_OVERHEAD_BYTES + key.range.start.len() + key.range.end.len() + key.plan.len();
        if entry.bytes > MAX_ENTRY_BYTES || entry.valid.is_empty() {
            return;
        }
        let Contents { entries, bytes } = &mut *self.contents.lock();
        *bytes += entry.bytes;
        *bytes -= entries.put(key, Arc::new(entry)).map_or(0, |it| it.bytes);
        while *bytes > self.max_bytes
            && let Some((_, oldest)) = entries.pop_lru()
        {
            *bytes -= oldest.bytes;
        }
    }
}
