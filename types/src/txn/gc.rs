//! Safe points, below which old versions may be garbage-collected.
//!
//! There are two, so that reads never race with collection. The *transaction safe point* advances
//! first, and reads and writes below it are rejected. Once every Store knows it and no locks remain
//! below it, the *GC safe point* follows, and versions shadowed at that point are removed.
use crate::ids::{Timestamp, UnixMillis};
use crate::key::KeyRange;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

/// A fingerprint of any number of key ranges that shows whether they leave a gap.
///
/// Each range adds a hash of its end and subtracts a hash of its start, so the boundary between two
/// neighbours cancels out. A sum can therefore equal the fingerprint of a single range only if some
/// of its ranges lead, one after the other, from that range's start to its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage(u128);

impl Coverage {
    /// Returns the fingerprint of the part of `range` that lies in the transactional space.
    #[must_use]
    pub fn of(range: &KeyRange) -> Self {
        Self::within(&KeyRange::txn_space(), range)
    }

    /// Returns the fingerprint of the part of `range` that lies in `space`.
    #[must_use]
    pub fn within(space: &KeyRange, range: &KeyRange) -> Self {
        let Some(part) = range.intersect(space) else { return Self::default() };
        Self(xxh3_128(&part.end).wrapping_sub(xxh3_128(&part.start)))
    }

    /// Returns whether the ranges cover the transactional space.
    #[must_use]
    pub fn is_complete(self) -> bool {
        self == Self::of(&KeyRange::txn_space())
    }
}

impl std::ops::AddAssign for Coverage {
    fn add_assign(&mut self, other: Self) {
        self.0 = self.0.wrapping_add(other.0);
    }
}

impl std::ops::SubAssign for Coverage {
    fn sub_assign(&mut self, other: Self) {
        self.0 = self.0.wrapping_sub(other.0);
    }
}

/// Holds back garbage collection for a service: reads at or above `ts` stay valid until it expires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcBarrier {
    /// Each service has at most one barrier.
    pub service: String,
    pub ts: Timestamp,
    /// By PD's clock. `None` means that the barrier lasts until it is removed.
    pub expires_at: Option<UnixMillis>,
}

const KEYSPACE_PREFIX: &str = "keyspace-";

impl GcBarrier {
    /// Starts the name of each barrier of a backup, feed or flashback.
    pub const JOB_PREFIX: &str = "job.";
    /// The name of the barrier that stands for a client's own collector, such as TiDB's.
    pub const DRIVER: &str = "gc_worker";

    /// Returns what starts the name of each barrier that a client has set for `keyspace`.
    #[must_use]
    pub fn prefix_for(keyspace: u32) -> String {
        format!("{KEYSPACE_PREFIX}{keyspace}.")
    }

    /// Returns whether the barrier holds every client's collector and every drop, as an operator's does.
    /// All others hold the cluster's collector, and what else their owner needs.
    #[must_use]
    pub fn holds_everything(&self) -> bool {
        let scope = self.service.strip_prefix(KEYSPACE_PREFIX).and_then(|it| it.split_once('.'));
        scope.is_none_or(|(keyspace, _)| keyspace.parse::<u32>().is_err())
            && self.service != Self::DRIVER
            && !self.service.starts_with(Self::JOB_PREFIX)
    }
}

/// The safe points and barriers stored in PD.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcState {
    /// Reads and prewrites below this timestamp are rejected.
    pub txn_safe_point: Timestamp,
    /// Versions shadowed at this timestamp may be removed. Never above `txn_safe_point`.
    pub gc_safe_point: Timestamp,
    /// One per service.
    pub barriers: Vec<GcBarrier>,
}

/// The garbage collector's current phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GcPhase {
    /// Between rounds.
    #[default]
    Idle,
    /// Advancing the transaction safe point.
    Moving,
    /// Waiting until no Store can still be relying on an older safe point.
    Waiting,
    /// Resolving the locks of transactions that started below the safe point.
    Resolving,
    /// Advancing the GC safe point.
    Releasing,
    /// Removing expired values.
    Sweeping,
}

impl GcPhase {
    /// Returns the phase's stable name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Moving => "moving",
            Self::Waiting => "waiting",
            Self::Resolving => "resolving",
            Self::Releasing => "releasing",
            Self::Sweeping => "sweeping",
        }
    }
}

/// The collector's latest round, as reported to PD on the same node. Not persisted: a new PD leader
/// has none until its own collector starts one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcRound {
    /// Counts from 1 each time the collector starts.
    pub number: u64,
    pub phase: GcPhase,
    /// This round's safe point, or 0 if it is not known yet.
    pub safe_point: Timestamp,
    /// Locks resolved in this round.
    pub locks_resolved: u64,
    /// Expired values removed in this round.
    pub values_removed: u64,
    pub began_at: UnixMillis,
    /// When a round last completed.
    pub finished_at: Option<UnixMillis>,
    /// The error from the last failed round. Cleared when a round completes.
    pub last_error: Option<String>,
}

#[cfg(test)]
mod tests;
