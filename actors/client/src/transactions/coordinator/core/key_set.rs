//! A set of keys that knows its size in bytes.
use std::collections::BTreeSet;
use troupe_types::Key;

/// A set of keys that knows its size in bytes.
#[derive(Clone, Debug, Default)]
pub struct KeySet {
    keys: BTreeSet<Key>,
    bytes: usize,
}

impl KeySet {
    /// Adds `key`, and returns whether it is new.
    pub fn insert(&mut self, key: &Key) -> bool {
        let is_new = self.keys.insert(key.clone());
        self.bytes += if is_new { footprint(key) } else { 0 };
        is_new
    }

    /// Removes `key`, if it is present.
    pub fn remove(&mut self, key: &Key) {
        if self.keys.remove(key) {
            self.bytes -= footprint(key);
        }
    }

    /// Returns the keys in order.
    pub fn iter(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    /// Returns whether the set has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns roughly how much memory the keys take up.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

fn footprint(key: &Key) -> usize {
    key.len() + size_of::<Key>()
}
