//! Where users want Region boundaries, and the history of splits and merges.
use crate::ids::{RegionId, UnixMillis};
use crate::key::Key;
use crate::key::{COORDINATOR_KEYSPACE, LEASE_ROWS, txn_key};
use crate::range_change::SplitCause;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum number of pinned boundaries.
pub const MAX_PINS: usize = 10_000;
/// Maximum length of a pinned key, without its key space. PD holds all pins in memory.
pub const MAX_PIN_BYTES: usize = 1024;
/// Maximum number of [`KeepTogether`] rules.
pub const MAX_RULES: usize = 256;
/// Maximum length of a rule's prefix, and of its delimiter.
pub const MAX_RULE_BYTES: usize = 256;
/// Number of splits and merges that PD remembers.
pub const MAX_RANGE_EVENTS: usize = 500;
/// Keys in the history and in operator listings are cut to this length.
pub const MAX_EVENT_KEY_BYTES: usize = 128;

/// Keeps automatic splits from separating related keys. A *group* is the set of keys that start with
/// `prefix` and are equal up to and including the next `delimiter`. With prefix `user/` and
/// delimiter `/`, all of `user/42/...` is one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepTogether {
    /// The start of a stored key, including its key space. It identifies the rule.
    pub prefix: Key,
    /// If empty, all keys with the prefix form one group.
    pub delimiter: Bytes,
}

impl KeepTogether {
    /// Returns the start of the widest group that `rules` put `key` in, or else `key` itself.
    ///
    /// The rows of all leases always form a group. The expirer writes one of them to find out whether
    /// keepalives can be written, which holds only if they share a Region.
    pub fn group_start<'a>(rules: impl IntoIterator<Item = &'a Self>, key: &Key) -> Key {
        let leases = txn_key(COORDINATOR_KEYSPACE, LEASE_ROWS);
        let lengths = rules.into_iter().filter_map(|rule| rule.group_len(key));
        let lengths = lengths.chain(key.starts_with(&leases).then_some(leases.len()));
        key.slice(..lengths.min().unwrap_or(key.len()))
    }

    /// Returns the length of the prefix that `key` shares with its group, if it is in one.
    fn group_len(&self, key: &[u8]) -> Option<usize> {
        let rest = key.strip_prefix(&self.prefix[..])?;
        let width = self.delimiter.len();
        let at = match width {
            0 => 0,
            _ => rest.windows(width).position(|window| window == self.delimiter)?,
        };
        Some(self.prefix.len() + at + width)
    }
}

/// A completed split or merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeEvent {
    /// Counts the cluster's events, from 1.
    pub number: u64,
    /// When PD learned of it.
    pub at: UnixMillis,
    /// The parent or the target.
    pub region: RegionId,
    pub kind: RangeEventKind,
}

/// What happened in a [`RangeEvent`]. Keys are stored keys of at most [`MAX_EVENT_KEY_BYTES`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RangeEventKind {
    Split {
        /// Each child and its start key.
        children: Vec<(RegionId, Key)>,
        cause: SplitCause,
    },
    Merge {
        source: RegionId,
        /// The source's start key.
        boundary: Key,
        /// `None` if PD did not order the merge.
        cause: Option<MergeCause>,
    },
}

/// Why two Regions were merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MergeCause {
    /// A user asked for it.
    Requested,
    /// Both were idle, and together they held only this much.
    Small { bytes: u64, keys: u64 },
}
