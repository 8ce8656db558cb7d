//! A bounded queue of key ranges to [scan](super::find) for garbage. Pure.
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;
use troupe_types::KeyRange;
use troupe_types::key::prefix_end;

const MAX_RANGES: usize = 4096;

/// A set of encoded key ranges, each initially a single key. When there are too many, neighbouring
/// ranges are merged along with the gap between them, so no key is ever lost.
#[derive(Debug, Default)]
pub struct CleanupQueue {
    /// Maps start to exclusive end. Ranges may overlap, since scanning twice is harmless.
    ranges: BTreeMap<Bytes, Bytes>,
}

impl CleanupQueue {
    /// Queues all versions of `key`.
    pub fn add_key(&mut self, key: &[u8]) {
        if !self.covers(key, key) {
            self.insert(Bytes::copy_from_slice(key), prefix_end(key));
        }
    }

    /// Queues `range`, which must be bounded.
    pub fn add(&mut self, range: KeyRange) {
        if !range.is_empty() && !self.covers(&range.start, &range.end) {
            self.insert(range.start, range.end);
        }
    }

    /// Removes and returns the first range.
    pub fn pop_first(&mut self) -> Option<KeyRange> {
        self.ranges.pop_first().map(|(start, end)| KeyRange::new(start, end))
    }

    /// Returns the number of queued ranges.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Returns whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns whether a single queued range contains `start` and extends to `end`.
    fn covers(&self, start: &[u8], end: &[u8]) -> bool {
        let up_to = (Bound::Unbounded, Bound::Included(start));
        let before = self.ranges.range::<[u8], _>(up_to).next_back();
        before.is_some_and(|(_, its_end)| its_end > start && its_end >= end)
    }

    fn insert(&mut self, start: Bytes, end: Bytes) {
        self.ranges.insert(start, end);
        if self.ranges.len() > MAX_RANGES {
            self.join_neighbours();
        }
    }

    fn join_neighbours(&mut self) {
        let mut all = std::mem::take(&mut self.ranges).into_iter();
        while let Some((start, end)) = all.next() {
            let end = all.next().map_or(end.clone(), |(_, next)| next.max(end));
            self.ranges.insert(start, end);
        }
    }
}
