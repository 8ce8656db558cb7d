//! An index that finds the ranges around a key.
use troupe_types::{Key, KeyRange};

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
