//! Deliberate bugs, used to test that the simulator detects them. Compiled only with the `mutants`
//! feature, which only `tests/tests/mutants.rs` requires.
//!
//! Each injection site checks `planted!(Name)`, which is the constant `false` without the feature.
//! At most one mutant is active at a time, and only on the thread that planted it.
use std::cell::Cell;

/// A deliberate bug that a test can enable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A replica that once considered itself leader serves reads without checking its lease.
    LeaseUnchecked,
    /// The log writer reports a write as durable as soon as it passes the write to its thread.
    AckBeforeSync,
    /// Responses and votes are sent before the state they depend on is durable.
    SendBeforePersist,
    /// A ReadIndex round reuses the context of the previous, completed round.
    ReadContextReused,
    /// A leader serves reads before an entry of its own term is committed and applied.
    NoopSkipped,
    /// Commands routed with a stale Region epoch are applied.
    EpochUnchecked,
    /// A replica forgets its vote on restart.
    VoteForgotten,
    /// A crashed replica restarts while LogWriter and Apply still have work from its previous
    /// incarnation, and mistakes their replies for its own.
    FenceForgotten,
    /// A new leader chooses commit timestamps before accounting for reads under the old leader.
    MaxTsNotSynced,
    /// A prewrite that arrives after its transaction's rollback still locks the key.
    RollbackUnprotected,
    /// A transaction commits at the requested timestamp even though a reader has pushed its
    /// `min_commit_ts` higher.
    CommitBelowMin,
    /// A committed entry decides the outcome of every proposal up to its index, regardless of term.
    FateByIndex,
    /// A leader truncates log entries that a replica receiving a snapshot will need.
    SnapshotsOutrun,
    /// A replica discards its old data before verifying the snapshot files, and a missing file
    /// aborts the node.
    FilesUnchecked,
    /// A pessimistic transaction locks a key even though it has changed since the transaction
    /// read it.
    ReadsForgotten,
    /// A prewrite retried after its transaction committed fails if another one holds the key.
    CommitOverlooked,
    /// A read-only serializable transaction commits regardless of changes since its first read.
    ReadersUnvalidated,
    /// A leader keeps and renews its lease while a split is proposed but not applied.
    LeaseKeptInSplit,
    /// A read does not check that the Region still has the version that it was routed by.
    VersionUnchecked,
    /// A frozen Region serves reads.
    FrozenServes,
    /// A child that is created again after a crash starts with an empty log.
    ChildLogReset,
    /// The commit index of a split or merge step is not persisted.
    ParentCommitVolatile,
    /// A message creates a replica although another Region on the Store holds its start key.
    NewcomerUnderParent,
    /// A snapshot is installed although its range overlaps replicas that it does not displace.
    OverlapUnchecked,
    /// A source is sealed as soon as it is frozen, although some replicas lack entries.
    SealByMajority,
    /// The log of an absorbed Region is deleted before the merge is durable.
    SourceLogForgottenEarly,
    /// A merged replica is removed although the target on its Store has yet to absorb it.
    SourceRemovedEarly,
    /// A sealed source cancels its merge and serves again.
    CancelAfterSeal,
    /// A frozen Region accepts and applies writes.
    WritesBehindFreeze,
    /// A target chooses commit timestamps without accounting for reads at its source.
    MaxTsKeptInMerge,
    /// In-memory locks survive on keys that have left the Region.
    MemoryLocksKept,
}

impl Mutant {
    /// All mutants.
    pub const ALL: [Self; 31] = [
        Self::LeaseUnchecked,
        Self::AckBeforeSync,
        Self::SendBeforePersist,
        Self::ReadContextReused,
        Self::NoopSkipped,
        Self::EpochUnchecked,
        Self::VoteForgotten,
        Self::FenceForgotten,
        Self::MaxTsNotSynced,
        Self::RollbackUnprotected,
        Self::CommitBelowMin,
        Self::FateByIndex,
        Self::SnapshotsOutrun,
        Self::FilesUnchecked,
        Self::ReadsForgotten,
        Self::CommitOverlooked,
        Self::ReadersUnvalidated,
        Self::LeaseKeptInSplit,
        Self::VersionUnchecked,
        Self::FrozenServes,
        Self::ChildLogReset,
        Self::ParentCommitVolatile,
        Self::NewcomerUnderParent,
        Self::OverlapUnchecked,
        Self::SealByMajority,
        Self::SourceLogForgottenEarly,
        Self::SourceRemovedEarly,
        Self::CancelAfterSeal,
        Self::WritesBehindFreeze,
        Self::MaxTsKeptInMerge,
        Self::MemoryLocksKept,
    ];
}

thread_local! {
    static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Sets or clears the active mutant for the current thread.
pub fn plant(mutant: Option<Mutant>) {
    PLANTED.set(mutant);
}

/// Returns whether `mutant` is active on the current thread.
#[must_use]
pub fn is_planted(mutant: Mutant) -> bool {
    PLANTED.get() == Some(mutant)
}
