//! Detects long forks, where two readers observe two independent writes in opposite orders. For
//! write-once keys, the set seen by any reader must be a subset or superset of every other's.
use std::collections::BTreeSet;

/// The result of reading a whole group of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRead {
    pub group: u32,
    /// The keys that had a value.
    pub written: BTreeSet<u32>,
    /// Description of the reader, for violation messages.
    pub who: String,
}

/// Describes the pairs of reads that form a long fork.
#[must_use]
pub fn check(sights: &[GroupRead]) -> Vec<String> {
    let mut by_size: Vec<&GroupRead> = sights.iter().collect();
    by_size.sort_by_key(|sight| (sight.group, sight.written.len()));
    let disagree = |pair: &&[&GroupRead]| {
        pair[0].group == pair[1].group && !pair[0].written.is_subset(&pair[1].written)
    };
    let words = |pair: &[&GroupRead]| {
        format!(
            "long fork in group {}: {} saw {:?}, {} saw {:?}",
            pair[0].group, pair[0].who, pair[0].written, pair[1].who, pair[1].written
        )
    };
    by_size.windows(2).filter(disagree).map(words).collect()
}

#[cfg(test)]
mod tests;
