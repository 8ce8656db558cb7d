//! A counter for each Store.
use std::collections::BTreeMap;
use troupe_types::StoreId;

/// Per-Store counters. Zero counts are not stored.
#[derive(Clone, Debug, Default)]
pub struct StoreCounts(BTreeMap<StoreId, usize>);

impl StoreCounts {
    /// Returns the count for `store`.
    #[must_use]
    pub fn get(&self, store: StoreId) -> usize {
        self.0.get(&store).copied().unwrap_or_default()
    }

    /// Increments the count for `store`.
    pub fn add(&mut self, store: StoreId) {
        *self.0.entry(store).or_default() += 1;
    }

    /// Decrements the count for `store`, which must be positive.
    pub fn remove(&mut self, store: StoreId) {
        let count = self.get(store);
        debug_assert!(count > 0, "the count for Store {store} is already zero");
        match count {
            0 | 1 => self.0.remove(&store),
            _ => self.0.insert(store, count - 1),
        };
    }
}
