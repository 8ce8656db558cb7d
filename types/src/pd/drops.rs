//! PD's record of dropped ranges. A drop leaves no trace in its Regions, so readers of changes ask PD
//! whether they have missed one, and Stores ask which reads to reject.
use crate::key::{COORDINATOR_KEYSPACE, txn_key};
use crate::txn::TxnError;
use crate::{KeyRange, RangeSet, Timestamp};
use serde::{Deserialize, Serialize};

/// Returns the transactional keys that may be dropped: all but the cluster's own.
#[must_use]
pub fn droppable() -> KeyRange {
    KeyRange::new(txn_key(0, b""), txn_key(COORDINATOR_KEYSPACE, b""))
}

/// A range whose history is incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropMark {
    /// A timestamp from before the drop. Stores reject earlier reads of the range.
    pub id: Timestamp,
    pub range: KeyRange,
    /// Rows may vanish until this timestamp. It lies in the future while the drop runs.
    pub until: Timestamp,
}

impl DropMark {
    /// Returns the mark of a range that was lost. Its rows were not deleted, so feeds and backups carry on.
    #[must_use]
    pub fn given_up(range: KeyRange, at: Timestamp) -> Self {
        Self { id: at, range, until: at }
    }

    /// Returns whether the mark is one of [`Self::given_up`].
    #[must_use]
    pub fn is_given_up(&self) -> bool {
        self.until == self.id
    }
}

/// Keys whose rows a read lacks, because they were dropped after its timestamp.
#[derive(Clone, Debug)]
pub struct DroppedKeys {
    pub keys: RangeSet,
    /// The time of the latest of those drops.
    pub at: Timestamp,
}

impl DroppedKeys {
    /// Returns the error for a read of them at `ts`.
    #[must_use]
    pub fn refusal(&self, ts: Timestamp) -> TxnError {
        TxnError::SnapshotGone { ts, safe_point: self.at }
    }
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
    /// Lists the marks that overlap `within`. Needs [`crate::version::Feature::DropTimes`].
    Marks { within: KeyRange },
}

/// The reply to a [`DropRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DropReply {
    Recorded,
    /// Nothing was recorded, because another drop covers the range.
    Running,
    /// Nothing was recorded, and the rows must be deleted one by one: a secondary index would keep their
    /// entries, or a barrier needs their history.
    Indexed,
    /// They may be wider than what was dropped.
    Ranges(Vec<KeyRange>),
    /// Likewise.
    Marks(Vec<DropMark>),
}
