//! PD's record of dropped ranges. A drop leaves no trace in its Regions, so readers of changes ask PD
//! whether they have missed one.
use crate::key::{COORDINATOR_KEYSPACE, txn_key};
use crate::{KeyRange, Timestamp};
use serde::{Deserialize, Serialize};

/// Returns the transactional keys that may be dropped: all but the cluster's own.
#[must_use]
pub fn droppable() -> KeyRange {
    KeyRange::new(txn_key(0, b""), txn_key(COORDINATOR_KEYSPACE, b""))
}

/// A range whose history is incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropMark {
    /// A timestamp from before the drop.
    pub id: Timestamp,
    pub range: KeyRange,
    /// Rows may vanish until this timestamp. It lies in the future while the drop runs.
    pub until: Timestamp,
}

/// Every request may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DropRequest {
    /// Must be [recorded](DropReply::Recorded) before any row is removed.
    Begin {
        mark: DropMark,
        /// Whether to give way to a running drop that covers the range.
        yields: bool,
    },
    /// Corrects the mark's `until`, once no more rows can vanish.
    End(DropMark),
    /// Lists the parts of `within` whose rows may have vanished after `ts`.
    After { ts: Timestamp, within: KeyRange },
}

/// The reply to a [`DropRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DropReply {
    Recorded,
    /// Nothing was recorded, because another drop covers the range.
    Running,
    /// Nothing was recorded, because a secondary index would keep the entries of dropped rows.
    Indexed,
    /// They may be wider than what was dropped.
    Ranges(Vec<KeyRange>),
}
