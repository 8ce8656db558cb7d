//! Sets of keys, as bounded ranges.
use crate::{Key, KeyRange};

/// Disjoint ranges in order.
#[derive(Clone, Debug, Default)]
pub struct RangeSet(Vec<KeyRange>);

impl RangeSet {
    /// Returns the union of `ranges`.
    pub fn new(ranges: impl IntoIterator<Item = KeyRange>) -> Self {
        let mut ranges: Vec<KeyRange> = ranges.into_iter().collect();
        ranges.sort();
        ranges.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches && next.end > kept.end {
                kept.end = next.end.clone();
            }
            touches
        });
        Self(ranges)
    }

    /// Returns whether the set has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ranges in order.
    pub fn iter(&self) -> impl Iterator<Item = &KeyRange> {
        self.0.iter()
    }

    fn ending_after(&self, key: &Key) -> &[KeyRange] {
        &self.0[self.0.partition_point(|range| range.end <= *key)..]
    }

    /// Returns whether `key` is in the set.
    #[must_use]
    pub fn contains(&self, key: &Key) -> bool {
        self.ending_after(key).first().is_some_and(|range| range.contains(key))
    }

    /// Returns the smallest range that covers the set from `key` on.
    #[must_use]
    pub fn hull_from(&self, key: &Key) -> Option<KeyRange> {
        let later = self.ending_after(key);
        Some(KeyRange::new(key.max(&later.first()?.start).clone(), later.last()?.end.clone()))
    }

    /// Returns the keys in both sets. `other` should be the smaller one.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Self {
        Self(
            other
                .iter()
                .flat_map(|range| {
                    self.ending_after(&range.start).iter().map_while(|it| it.intersect(range))
                })
                .collect(),
        )
    }

    /// Returns up to `count` ranges in each key space that together cover the set.
    #[must_use]
    pub fn hulls(&self, count: usize) -> Vec<KeyRange> {
        let (raw, txn) = self.0.split_at(self.0.partition_point(KeyRange::is_raw));
        let groups =
            [raw, txn].into_iter().flat_map(|all| all.chunks(all.len().div_ceil(count).max(1)));
        groups
            .map(|group| KeyRange::new(group[0].start.clone(), group[group.len() - 1].end.clone()))
            .collect()
    }
}
