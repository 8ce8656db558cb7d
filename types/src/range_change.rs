//! Splits and merges: the Raft entries that change a Region's range, and why they happen.
//!
//! A *parent* keeps the leftmost part of its range and splits off *children*. A *target* absorbs its
//! right neighbour, the *source*. A Region therefore keeps its start key for life. The protocol is
//! described in `docs/internals/regions.md`.
use crate::ids::{LogIndex, PeerId, RegionId, Timestamp};
use crate::key::Key;
use crate::region::{Region, RegionEpoch};
use serde::{Deserialize, Serialize};

pub mod growth;

/// Maximum number of children that one split creates.
pub const MAX_SPLIT_KEYS: usize = 64;

/// A Region that a split creates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Child {
    pub id: RegionId,
    pub start: Key,
    /// One id for each of the parent's replicas, in the same order.
    pub peers: Vec<PeerId>,
}

/// One step of a split or merge, or a change of the Region's [fence](Merge::Fenced). Each step raises the Region's version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RangeChange {
    /// Splits off `children`, which are sorted by start key.
    Split { children: Vec<Child> },
    /// Target: keep the range and members unchanged until `source` is sealed or leaves `epoch`.
    Expect { source: RegionId, epoch: RegionEpoch },
    /// Source: stop serving, for the target that expects it at `target_version`.
    Freeze { target: RegionId, target_version: u64 },
    /// Source: never serve again.
    Seal,
    /// Target: take over the keys of a sealed source.
    Absorb { source: Region },
    /// Source: give up the merge, unless sealed.
    Cancel,
    /// Target: stop expecting a source that can no longer be sealed.
    Release,
    /// Raises the fence of the flashback that started at this timestamp.
    Fence(Timestamp),
    /// Lifts the fence.
    Unfence,
}

/// A Region's part in a merge, or the fence that keeps it out of any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Merge {
    #[default]
    None,
    /// A target that waits for its source. It still serves requests.
    Expecting { source: RegionId, epoch: RegionEpoch },
    /// A source that has stopped serving. The merge can still be cancelled.
    Frozen(Handover),
    /// A source that will be absorbed.
    Sealed(Handover),
    /// Only the flashback that started at this timestamp may take locks. Children inherit the fence.
    /// See ADR 42. Needs [`crate::version::Feature::Fences`].
    Fenced(Timestamp),
}

/// The target that a source was frozen for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Handover {
    pub target: RegionId,
    /// The target's version while it expects the source.
    pub target_version: u64,
    /// Index of the source's [`RangeChange::Freeze`] entry. Its data does not change afterwards.
    pub frozen_at: LogIndex,
}

impl Merge {
    /// Returns the handover of a frozen or sealed source.
    #[must_use]
    pub fn handover(self) -> Option<Handover> {
        match self {
            Self::Frozen(handover) | Self::Sealed(handover) => Some(handover),
            Self::None | Self::Expecting { .. } | Self::Fenced(_) => None,
        }
    }

    /// Returns whether the Region is the target or the source of a merge.
    #[must_use]
    pub const fn is_under_way(self) -> bool {
        !matches!(self, Self::None | Self::Fenced(_))
    }

    /// Returns the start timestamp of the flashback that has fenced the Region.
    #[must_use]
    pub const fn fence(self) -> Option<Timestamp> {
        if let Self::Fenced(start_ts) = self { Some(start_ts) } else { None }
    }
}

/// The request rate of a Region, per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionLoad {
    pub reads: u64,
    pub writes: u64,
    /// Bytes read and written.
    pub bytes: u64,
}

/// Why a Region is split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SplitCause {
    /// A user asked for it.
    Requested,
    /// The Region holds `bytes` of data, which exceeds `limit`.
    Size { bytes: u64, limit: u64 },
    /// The Region holds `keys` keys, which exceeds `limit`.
    Keys { keys: u64, limit: u64 },
    /// The Region has been receiving this load for a while.
    Load(RegionLoad),
    /// A placement rule begins or ends inside the Region.
    Rule,
    /// A bulk load is about to fill the Region. Needs [`crate::version::Feature::BulkData`].
    BulkLoad,
    /// A client of TiKV's protocol asked for it. Such clients never remove their split keys, so these
    /// are not pinned. Needs [`crate::version::Feature::BulkData`].
    Client,
}

impl SplitCause {
    /// Returns whether the split must be made at exactly its keys.
    #[must_use]
    pub fn is_manual(self) -> bool {
        matches!(self, Self::Requested | Self::Client)
    }
}
