//! Raft entry payloads, read commands and their replies.
//!
//! Commands are protocol-independent: the JSON gateway and TiKV's protocol build the same
//! ones. Keys are stored keys (see [`crate::key`]). Applying a command is total and deterministic:
//! every replica must compute the same reply, so the wall-clock time is part of the command.
use crate::codec::slices;
use crate::ids::{Timestamp, UnixMillis};
use crate::ingest::SortedFiles;
use crate::key::{Key, KeyRange};
use crate::range_change::RangeChange;
use crate::raw_value::value_hash;
use crate::region::RegionEpoch;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

mod read;

pub use read::{QueryPage, QueryTask, RawChecksum, RawRow, ReadCommand, ReadReply};

/// Payload of a normal Raft entry. An empty entry (a new leader's no-op) has no payload at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryPayload {
    /// Writes that were proposed together. Each succeeds or fails independently.
    Writes {
        /// The proposer's epoch. Apply rejects all the commands if `version` has changed since.
        epoch: RegionEpoch,
        /// Applied in order.
        commands: Vec<WriteCommand>,
    },
    /// A step of a split or merge. It has no effect unless the Region is still at `epoch`.
    Range { epoch: RegionEpoch, change: RangeChange },
    /// Marks the index at which the replicas compare checksums. It changes nothing.
    Check,
}

/// A change to one raw key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RawChange {
    Put {
        #[serde(deserialize_with = "slices::bytes")]
        value: Bytes,
        expires_at: Option<UnixMillis>,
    },
    Delete,
    /// Changes the expiry time and keeps the value. Valid only in
    /// [`WriteCommand::RawCompareAndSwap`], which reads the current value.
    Touch {
        expires_at: Option<UnixMillis>,
    },
}

impl RawChange {
    /// Returns the length of the new value, or 0 if there is none.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Put { value, .. } => value.len(),
            Self::Delete | Self::Touch { .. } => 0,
        }
    }
}

/// What a compare-and-swap expects to find. An expired value counts as absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RawExpectation {
    Absent,
    Present,
    Equals(Bytes),
    /// A value with this [`value_hash`].
    Hash(u64),
    /// A value with any other hash, or none (`If-None-Match: "etag"`).
    NotHash(u64),
}

impl RawExpectation {
    /// Returns the length of the expected value, or 0 if there is none.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Equals(value) => value.len(),
            Self::Absent | Self::Present | Self::Hash(_) | Self::NotHash(_) => 0,
        }
    }
}

/// Maximum length of a value that a command may copy while sharing a Raft entry with other
/// commands. See [`WriteCommand::copies_large_value`].
pub const SMALL_VALUE: u64 = 64 << 10;

/// Maximum size of a small read, in bytes. Gateways reserve no memory for small reads, and nodes
/// send their replies ahead of larger ones.
pub const SMALL_READ: u64 = 256 << 10;

/// One replicated write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteCommand {
    /// Blind writes, applied atomically.
    RawWrite {
        /// If a key appears more than once, the last change wins.
        #[serde(deserialize_with = "slices::keyed")]
        changes: Vec<(Key, RawChange)>,
    },
    /// Changes one key if its current value matches `expect`.
    RawCompareAndSwap {
        key: Key,
        expect: RawExpectation,
        change: RawChange,
        /// The proposer's clock, used for expiry checks.
        now: UnixMillis,
        /// Maximum length of an existing value to copy: into the new row for [`RawChange::Touch`],
        /// otherwise into the reply. If the value is longer, nothing changes. With 0, the reply
        /// contains only the hash.
        max_copied: u64,
    },
    /// Removes every key in the range.
    RawDeleteRange {
        /// Must lie inside the Region.
        range: KeyRange,
    },
    /// Changes PD's rows if every row in `expect` matches.
    System {
        /// `None` means that the row must be absent.
        expect: Vec<(Key, Option<Bytes>)>,
        /// `None` deletes the row.
        rows: Vec<(Key, Option<Bytes>)>,
    },
    /// The changes produced by a transaction command. Valid only in the term in which the command
    /// ran; the leader rejects them in any other.
    Txn {
        /// Applied atomically and in order.
        changes: Vec<TxnChange>,
        /// See [`crate::txn::TxnCommand::stores_values`].
        stores_values: bool,
    },
    /// A raw write that also records what it replaces, as a change at `ts`.
    Stamped {
        ts: Timestamp,
        #[serde(deserialize_with = "crate::codec::not_nested")]
        command: Box<WriteCommand>,
    },
    /// Removes the range's keys with all their versions, unless a change to one is prewritten. Needs
    /// [`crate::version::Feature::BulkData`].
    DropRange {
        /// Must lie inside the Region.
        range: KeyRange,
    },
    /// The files that a leader built for [`crate::txn::TxnCommand::Ingest`]. Always alone in its entry.
    Ingest(Box<SortedFiles>),
}

/// A column family of transactional rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TxnCf {
    /// Values that are too long for a lock or a commit record.
    Default,
    Lock,
    /// Commit records.
    Write,
}

/// A put or delete of one row in the transactional key space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnChange {
    pub cf: TxnCf,
    /// The [encoded](crate::key::encode_ordered) key, followed by a timestamp except in
    /// [`TxnCf::Lock`].
    #[serde(deserialize_with = "slices::bytes")]
    pub key: Key,
    /// `None` deletes the row.
    #[serde(deserialize_with = "slices::optional")]
    pub value: Option<Bytes>,
    /// Write only if the row exists. Used to mark a commit record without resurrecting it on a
    /// lagging replica that has already garbage-collected it. [`TxnCf::Write`] only.
    pub if_present: bool,
}

impl WriteCommand {
    /// Estimates the command's size in a Raft entry, for limits and batching.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        const OVERHEAD: usize = 16;
        let change = |change: &RawChange| change.value_bytes() + OVERHEAD;
        let row = |(key, value): &(Key, Option<Bytes>)| {
            key.len() + value.as_ref().map_or(0, Bytes::len) + OVERHEAD
        };
        match self {
            Self::RawWrite { changes } => {
                changes.iter().map(|(key, c)| key.len() + change(c)).sum::<usize>() + OVERHEAD
            }
            Self::Ingest(files) => files.bytes() + OVERHEAD,
            Self::RawCompareAndSwap { key, expect, change: c, .. } => {
                key.len() + expect.value_bytes() + change(c) + OVERHEAD
            }
            Self::Stamped { command, .. } => command.approximate_bytes() + OVERHEAD,
            Self::RawDeleteRange { range } | Self::DropRange { range } => {
                range.start.len() + range.end.len() + OVERHEAD
            }
            Self::System { expect, rows } => {
                expect.iter().chain(rows).map(row).sum::<usize>() + OVERHEAD
            }
            Self::Txn { changes, .. } => {
                let one = |c: &TxnChange| c.key.len() + c.value.as_ref().map_or(0, Bytes::len);
                changes.iter().map(|change| one(change) + OVERHEAD).sum::<usize>() + OVERHEAD
            }
        }
    }

    /// Returns whether the command stores client values, which a Store low on space rejects.
    #[must_use]
    pub fn stores_values(&self) -> bool {
        let stores = |change: &RawChange| !matches!(change, RawChange::Delete);
        match self {
            Self::RawWrite { changes } => changes.iter().any(|(_, change)| stores(change)),
            Self::RawCompareAndSwap { change, .. } => stores(change),
            Self::Ingest(_) => true,
            // The history keeps a copy of all that a range held.
            Self::Stamped { command, .. } => {
                command.stores_values() || matches!(**command, Self::RawDeleteRange { .. })
            }
            Self::Txn { stores_values, .. } => *stores_values,
            Self::RawDeleteRange { .. } | Self::DropRange { .. } | Self::System { .. } => false,
        }
    }

    /// Returns whether the command may store or return a value much larger than itself. Such a
    /// command gets its own Raft entry, because an entry is applied as a whole.
    #[must_use]
    pub fn copies_large_value(&self) -> bool {
        let command = if let Self::Stamped { command, .. } = self { command } else { self };
        matches!(command, Self::RawCompareAndSwap { max_copied, .. } if *max_copied > SMALL_VALUE)
    }

    /// Returns whether every key is within `range`.
    #[must_use]
    pub fn is_inside(&self, range: &KeyRange) -> bool {
        match self {
            Self::RawWrite { changes } => changes.iter().all(|(key, _)| range.contains(key)),
            Self::Ingest(files) => range.covers(&files.span),
            Self::RawCompareAndSwap { key, .. } => range.contains(key),
            Self::Stamped { command, .. } => command.is_inside(range),
            Self::RawDeleteRange { range: part } | Self::DropRange { range: part } => {
                range.covers(part)
            }
            Self::System { expect, rows } => {
                expect.iter().chain(rows).all(|(key, _)| range.contains(key))
            }
            Self::Txn { changes, .. } => {
                let range = range.data_range();
                changes.iter().all(|change| range.contains(&change.key))
            }
        }
    }
}

/// The reply to a [`WriteCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteReply {
    Done,
    /// Reply to [`WriteCommand::RawCompareAndSwap`].
    Swapped {
        /// Whether the expectation held and the change was applied.
        succeeded: bool,
        /// The previous value.
        found: Found,
    },
    /// An expectation of [`WriteCommand::System`] did not hold, or [`WriteCommand::DropRange`] met a
    /// lock. Nothing was changed.
    Rejected,
}

/// The value that a compare-and-swap found. An expired value counts as absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    Nothing,
    /// The [`value_hash`], if the value itself was not requested.
    Hash(u64),
    Value(Bytes),
    /// The length of a value that exceeds `max_copied`. Nothing was changed.
    TooLong(u64),
}

impl Found {
    /// Returns the value, if it exists and was requested.
    #[must_use]
    pub fn value(self) -> Option<Bytes> {
        match self {
            Self::Value(value) => Some(value),
            Self::Nothing | Self::Hash(_) | Self::TooLong(_) => None,
        }
    }

    /// Returns the value's hash, if known.
    #[must_use]
    pub fn hash(&self) -> Option<u64> {
        match self {
            Self::Hash(hash) => Some(*hash),
            Self::Value(value) => Some(value_hash(value)),
            Self::Nothing | Self::TooLong(_) => None,
        }
    }
}

#[cfg(test)]
mod tests;
