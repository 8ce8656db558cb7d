//! Sets of bounded key ranges, and an index that finds the ranges around a key.
use troupe_types::{Key, KeyRange};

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
    pub fn contains(&self, key: &Key) -> bool {
        self.ending_after(key).first().is_some_and(|range| range.contains(key))
    }

    /// Returns the smallest range that covers the set from `key` on.
    pub fn hull_from(&self, key: &Key) -> Option<KeyRange> {
        let later = self.ending_after(key);
        Some(KeyRange::new(key.max(&later.first()?.start).clone(), later.last()?.end.clone()))
    }

    /// Returns the keys in both sets. `other` should be the smaller one.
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
    pub fn hulls(&self, count: usize) -> Vec<KeyRange> {
        let (raw, txn) = self.0.split_at(self.0.partition_point(KeyRange::is_raw));
        let groups =
            [raw, txn].into_iter().flat_map(|all| all.chunks(all.len().div_ceil(count).max(1)));
        groups
            .map(|group| KeyRange::new(group[0].start.clone(), group[group.len() - 1].end.clone()))
            .collect()
    }
}

/// An interval tree in a sorted array. The middle of each slice is the root of that slice.
#[derive(Debug, Default)]
pub struct RangeIndex(Vec<Node>);

#[derive(Debug)]
struct Node {
    range: KeyRange,
    id: u64,
    /// The highest end in this node's subtree.
    reach: Key,
}

impl RangeIndex {
    /// Indexes ranges by their ids. They must be sorted.
    pub fn new(ranges: impl Iterator<Item = (KeyRange, u64)>) -> Self {
        let mut nodes: Vec<Node> =
            ranges.map(|(range, id)| Node { range, id, reach: Key::new() }).collect();
        set_reach(&mut nodes);
        Self(nodes)
    }

    /// Returns the ids of the ranges that overlap `range`.
    pub fn overlapping(&self, range: &KeyRange) -> Vec<u64> {
        let mut ids = Vec::new();
        search(&self.0, range, &mut ids);
        ids
    }
}

fn set_reach(nodes: &mut [Node]) -> Option<&Key> {
    let (left, right) = nodes.split_at_mut(nodes.len() / 2);
    let (root, right) = right.split_first_mut()?;
    root.reach = set_reach(left).max(set_reach(right)).max(Some(&root.range.end))?.clone();
    Some(&root.reach)
}

fn search(nodes: &[Node], range: &KeyRange, ids: &mut Vec<u64>) {
    let (left, right) = nodes.split_at(nodes.len() / 2);
    let Some((root, right)) = right.split_first().filter(|(root, _)| root.reach > range.start)
    else {
        return;
    };
    search(left, range, ids);
    if root.range.start < range.end {
        ids.extend((root.range.end > range.start).then_some(root.id));
        search(right, range, ids);
    }
}
