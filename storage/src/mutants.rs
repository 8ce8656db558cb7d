//! Deliberate bugs, used to test that the simulator detects them. They can be planted only with
//! the `mutants` feature, which only tests enable.
//!
//! Each injection site checks `planted!(Name)`, which is the constant `false` without the feature.
//! At most one mutant is active at a time, and only on the thread that planted it.
use std::cell::Cell;

/// A deliberate bug that a test can enable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A replica that once considered itself leader serves reads without checking its lease.
    LeaseUnchecked,
    /// PD's leader issues timestamps without checking its replica's lease.
    PdLeaseUnchecked,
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
    /// A coordinator mistakes a collected commit record for a rollback.
    CollectedMeansRolledBack,
    /// Leases get no grace period after an outage or a jump of the clock.
    NoLeaseGrace,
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
    /// A requester counts support from receiving the answer.
    CountedFromReceipt,
    /// A requester counts the whole length of support.
    NoClockMargin,
    /// Pledges end when support expires, without a withdrawal.
    EpochNotRaised,
    /// Pledges end before their withdrawal is durable.
    WithdrawalNotSynced,
    /// A restarted Store considers its promises expired.
    PromiseForgotten,
    /// A restarted Store assumes that it granted support of its own configured length.
    LengthNotStored,
    /// A leader counts a supporting Store whose replica has not pledged.
    SupportIsEnough,
    /// A pledge is not written to disk.
    PledgeNotSynced,
    /// A pledged replica votes.
    PledgedVotes,
    /// A pledged replica campaigns.
    PledgedCampaigns,
    /// A pledge ends when the replica's term rises.
    PledgeEndsWithTerm,
    /// A vote request releases pledges of the term that it asks for.
    LateVoteRequestFrees,
    /// A release ends a pledge of any term.
    ReleaseWithoutTerm,
    /// A lease needs only the old half of a joint configuration.
    HalfOfJoint,
    /// A lease keeps relying on former members.
    LeaseOutlivesMembers,
    /// A reader does not read the clock again after taking its snapshot.
    ClockReadBefore,
    /// A restarted replica that voted for itself forces an election.
    VotedMeansLed,
    /// A leader that asks for pledges also renews a timed lease.
    BothLeases,
    /// Followers pledge to a leader with a timed lease.
    PledgeUnasked,
    /// A restarted replica without a pledge votes at once.
    NoSilence,
    /// A follower pledges to a leader whose Store it misses.
    PledgeWithoutSupport,
    /// A former leader's vote request releases no pledges.
    CampaignDoesNotFree,
    /// A former leader sends no releases.
    NoRelease,
    /// A pledged follower never reminds its leader.
    NoReminder,
    /// A Store with a stuck disk keeps getting support.
    HungDiskLeads,
    /// A Store that gets no answers keeps getting support.
    DeafLeaderSupported,
    /// Support is withdrawn as soon as it expires.
    WithdrawnEarly,
    /// A sleeping leader does not wake for a follower that lacks entries.
    LaggardForgotten,
    /// Followers wake although only their own Store misses the leader.
    MissedAlone,
    /// All followers of a lost leader campaign at once.
    NoOrder,
    /// Support in a new epoch counts for the old one.
    OldEpochGranted,
    /// A leader counts a pledge from an earlier term.
    PledgeOfOldTerm,
    /// A leader keeps its lease during a transfer.
    TransferKeepsLease,
    /// The lease returns when a transfer is abandoned.
    LeaseReturns,
    /// A leader credits a removed replica's pledge to its replacement on the same Store.
    PledgeByStore,
    /// A leader without a lease rests.
    LapsedLeaderSleeps,
    /// A replica panics when a new leader replaces one of its entries.
    OverwritePanics,
    /// A resolved mark passes a lock that may commit below it.
    MarkIgnoresLocks,
    /// A resolved mark passes a raw write that has its timestamp, but is not applied yet.
    MarkIgnoresRawWrites,
    /// A reader of changes that learns of a split skips the keys that were split off.
    ChildChangesSkipped,
    /// A Store's journal does not notice that a snapshot has brought changes.
    SnapshotIsNoGap,
    /// A raw range deletion counts a Region only after its last page.
    DeletedPagesUncounted,
    /// A run ignores that another run has written its batch differently, and continues from its own checkpoint.
    LoserContinues,
    /// A job counts a batch as copied before it is written.
    CheckpointBeforeWrite,
    /// A job keeps no old versions.
    NoJobBarrier,
    /// A standby applies a batch that it has already had.
    StandbyTakesRepeats,
    /// A sick Store leaves it to PD to move its leaders.
    SickLeaderStays,
    /// A Store judges its delays without those of its peers.
    PeersIgnored,
    /// Nobody tells PD of a silent Store, and leaders hand over to it.
    SilentStoreLeads,
    /// Requests go to a cached leader even if its Store is known to be sick or silent.
    AilingStoreAsked,
    /// A node never routes around a bad link.
    NoRelay,
    /// A peer is trusted as soon as any of its answers arrives.
    NoProbation,
    /// A Store times only the reads that its clients cause.
    NoTestRead,
    /// Followers listen to a leader that a majority has stopped supporting.
    DesertedLeaderHeard,
    /// Voters whose leader has let go wait for an election timeout.
    SuccessorAwaited,
    /// They campaign although the successor's election is under way.
    SuccessorDisturbed,
    /// A gateway runs a transaction itself after the far node's reply was lost.
    WholeRequestRepeated,
    /// A replica without a lease gives its own index to a follower read.
    FollowerIndexWithoutLease,
    /// A new home does not point to the idempotency records from before.
    RecordsNotAdopted,
    /// A point read at a lane's timestamp is served although its key has a later commit.
    NewerCommitOverlooked,
}

thread_local! {
    static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Sets or clears the active mutant for the current thread.
#[cfg(feature = "mutants")]
pub fn plant(mutant: Option<Mutant>) {
    PLANTED.set(mutant);
}

/// Returns whether `mutant` is active on the current thread.
#[inline]
#[must_use]
pub fn is_planted(mutant: Mutant) -> bool {
    cfg!(feature = "mutants") && PLANTED.get() == Some(mutant)
}
