//! Tracks the possible final values of each key, so that a system cannot look fast by losing
//! writes. Pure.
use super::data::Random;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
struct Write {
    key: u32,
    id: u64,
    started: u64,
    /// When the write was acknowledged.
    ended: Option<u64>,
}

/// Identifies a write that is in progress.
pub struct Receipt(usize);

/// A log of writes. Its size depends on the number of writes, not of keys.
///
/// Times are nanoseconds since an arbitrary origin. A write is *superseded* by an acknowledged write
/// that began after it was acknowledged. An unacknowledged write may take effect at any time.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The id of key 0's preloaded value. Key `n` has this id plus `n`.
    preload: Option<u64>,
    writes: Vec<Write>,
}

impl Ledger {
    /// Records that every key has been preloaded, with consecutive ids from `first_id`.
    pub fn preloaded(&mut self, first_id: u64) {
        self.preload = Some(first_id);
    }

    /// Records that write `id` to `key` is being sent.
    pub fn begin(&mut self, key: u32, id: u64, now: u64) -> Receipt {
        self.writes.push(Write { key, id, started: now, ended: None });
        Receipt(self.writes.len() - 1)
    }

    /// Records that a write was acknowledged.
    pub fn acknowledged(&mut self, write: Receipt, now: u64) {
        self.writes[write.0].ended = Some(now);
    }

    /// Merges in another client's writes.
    pub fn merge(&mut self, other: Self) {
        self.writes.extend(other.writes);
    }

    /// Returns the key of a random write, if there has been one since the preload.
    pub fn written_key(&self, random: &mut Random) -> Option<u32> {
        self.writes.get(random.next() as usize % self.writes.len().max(1)).map(|write| write.key)
    }

    /// Returns a function that tells whether the id read from a key's value could be its last write.
    pub fn checker(&self) -> impl Fn(u32, Option<u64>) -> bool {
        let mut by_key = BTreeMap::<u32, Vec<&Write>>::new();
        self.writes.iter().for_each(|write| by_key.entry(write.key).or_default().push(write));
        move |key, found| {
            let writes = by_key.get(&key).into_iter().flatten();
            let latest = writes.clone().filter_map(|it| it.ended.and(Some(it.started))).max();
            let current = writes.filter(|it| it.ended.is_none() || it.ended >= latest);
            let original = self.preload.map(|first| first + u64::from(key));
            (latest.is_none() && found == original)
                || current.map(|it| Some(it.id)).any(|id| id == found)
        }
    }
}

#[cfg(test)]
mod tests;
