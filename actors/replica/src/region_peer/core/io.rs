//! Inputs and outputs of a replica's core. See `mod.rs` for an overview.
use super::serde_raft;
use crate::ranges::Neighbours;
use crate::snapshot::{NoSnapshot, Receivers};
use crate::support::Backing;
use raft::eraftpb::Message;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use troupe_storage::raft_log::RegionLogWrite;
use troupe_types::donor::{DonorAnswer, DonorOrder};
use troupe_types::pd::RegionReport;
use troupe_types::raft_message::{DiskRoom, SnapshotManifest};
use troupe_types::request::{AdminCommand, PeerStatus, RegionResult};
use troupe_types::support::PledgeNote;
use troupe_types::{
    LogIndex, Moment, Peer, PeerId, Region, RegionEpoch, StoreId, Term, WriteCommand,
};

/// The result of applying a batch of this replica's entries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ApplyOutcome {
    pub applied: LogIndex,
    pub applied_term: Term,
    /// Membership changes among the entries, in order.
    pub conf_changes: Vec<AppliedConfChange>,
    /// The descriptor after a step of a split or merge, which is always a batch of its own.
    pub range_change: Option<Region>,
    /// The replica cannot apply an entry and has stopped serving.
    pub halted: bool,
}

/// An applied membership change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AppliedConfChange {
    #[serde(with = "serde_raft")]
    pub change: raft::eraftpb::ConfChangeV2,
    /// The Region descriptor after the change.
    pub region: Region,
}

/// An input to the core, and the message type of a RegionPeer. `W` is an opaque handle for replying
/// to a request.
#[derive(Debug, Serialize, Deserialize)]
pub enum Input<W> {
    /// Store → RegionPeer: advance the Raft clock. Best effort; the next tick follows soon.
    PeerTick,
    /// Transport → RegionPeer: a Raft message. Raft retries if it is dropped.
    RaftReceived {
        from: Peer,
        /// The Region epoch as known to the sender.
        epoch: RegionEpoch,
        /// The sender cannot apply an entry.
        is_halted: bool,
        /// Free disk space on the sender's Store.
        room: DiskRoom,
        note: PledgeNote,
        #[serde(with = "serde_raft")]
        message: Box<Message>,
    },
    /// Store → RegionPeer: a snapshot's files have arrived. Raft retries if it is dropped.
    SnapshotReceived {
        from: Peer,
        /// The `MsgSnapshot`.
        #[serde(with = "serde_raft")]
        message: Message,
        manifest: Box<SnapshotManifest>,
        folder: PathBuf,
    },
    /// Gateway → RegionPeer: replicate and apply a write. Not idempotent by itself. A rejected or
    /// expired message has no effect.
    ProposeWrite {
        /// The Region epoch that the sender routed by.
        epoch: RegionEpoch,
        /// If set, the write may be proposed only in this term, because it was derived from the
        /// leader's snapshot in that term.
        term: Option<Term>,
        command: WriteCommand,
        /// Apply sends the reply, unless the peer rejects the write.
        waiter: W,
    },
    /// Gateway → RegionPeer: determine the index for a linearizable read, and reply once it is
    /// applied locally. Idempotent.
    ReadIndexQuery { deadline: Moment, waiter: W },
    /// Gateway → RegionPeer: reply once `index` is applied locally. Idempotent.
    AppliedQuery { index: LogIndex, deadline: Moment, waiter: W },
    /// PD operator or administrator → RegionPeer: change the membership or range, or transfer
    /// leadership. A duplicate is rejected or harmless.
    AdminRequest {
        command: AdminCommand,
        /// If set, the command is rejected unless the Region still has this epoch.
        planned_for: Option<RegionEpoch>,
        /// Gets its reply once a change is applied, or a leader transfer has started.
        waiter: W,
    },
    /// Gateway → RegionPeer: report the replica's status. Idempotent.
    StatusQuery { waiter: W },
    /// LogWriter → RegionPeer: writes up to `number` are durable. In order.
    EntriesPersisted { number: u64 },
    /// Apply → RegionPeer: entries were applied. In order.
    EntriesApplied(ApplyOutcome),
    /// Generation of the requested snapshot has started.
    SnapshotBegun {
        /// Last entry that the snapshot will hold.
        index: LogIndex,
    },
    /// Snapshot generation succeeded or failed.
    SnapshotGenerated(Result<(SnapshotManifest, PathBuf), NoSnapshot>),
    /// Apply → RegionPeer: the accepted snapshot is installed.
    SnapshotInstalled { index: LogIndex, term: Term },
    /// Apply → RegionPeer: the accepted snapshot will never be installed, so the replica restarts.
    SnapshotUnusable,
    /// A snapshot transfer succeeded or failed.
    SnapshotSent {
        to: PeerId,
        /// Index of the snapshot.
        index: LogIndex,
        /// Whether the snapshot arrived.
        ok: bool,
    },
    /// Transport → RegionPeer: messages to a Store could not be delivered. Best effort; repeated by
    /// the sender.
    StoreUnreachable { store: StoreId },
    /// Store → RegionPeer: the log may be truncated up to `durable`. Best effort; repeated by the
    /// sender.
    LogMayBeCut {
        /// Last entry whose effect is durable in the engine.
        durable: LogIndex,
        /// The disk is nearly full: keep no extra entries for replicas that were sent a snapshot.
        is_nearly_full: bool,
    },
    /// Store → RegionPeer: this Region's old entries are pinning disk space, so the next
    /// `LogMayBeCut` keeps only a few. Sent with every purge.
    LogIsLarge,
    /// SplitChecker, PD → RegionPeer: report to PD now, because the Region's size or load has
    /// changed a lot, or PD has a new leader. If it is dropped, the next periodic report follows.
    ReportNow,
    /// Store → RegionPeer: transfer leadership to another voter, because the node is stopping or low
    /// on disk space. Best effort; repeated by the sender.
    StepAside {
        /// Remain leader unless a follower has free disk space.
        require_free_space: bool,
    },
    /// Inbox, Store → RegionPeer: according to another replica or PD, this replica is not a member
    /// as of `epoch`. Best effort; repeated by the sender.
    Expelled {
        /// An epoch older than the replica's own predates its addition and is ignored.
        epoch: RegionEpoch,
    },
    /// Store → RegionPeer: the state of the replicas next to one that takes part in a merge. Best
    /// effort; repeated by the sender.
    NeighboursSeen(Box<Neighbours>),
    /// Store → RegionPeer: a split gave this empty replica its data, so it restarts from disk.
    StateCreated,
    /// Store → RegionPeer: the support between Stores has changed in a way that may concern this
    /// replica. If it is dropped, the replica is awake and sees that with its next tick.
    SupportChanged,
    /// TxnScheduler → RegionPeer: a command was refused because this replica does not lead. Best
    /// effort; the client retries.
    LeaderSought,
    /// Store → RegionPeer: the leader has a place in the wake queue, and stays awake until its
    /// followers have caught up.
    PlaceGranted { until: Moment },
    /// End of a batch.
    Flush,
    /// Gateway → RegionPeer: reply once everything that is known to be committed is applied locally. A
    /// leader also tells its followers, one of which is about to read. Idempotent.
    CommitQuery { deadline: Moment, waiter: W },
    /// The round trips to the Region's far Stores, for a leader that seeks a donor.
    DistancesMeasured(BTreeMap<StoreId, Duration>),
    /// A call to a donor has ended. An error or a timeout counts as `Failed`.
    DonorAnswered { order: DonorOrder, answer: DonorAnswer },
    /// The leader asks this replica to be a donor.
    SnapshotOrdered {
        order: DonorOrder,
        /// The round trip on the direct link to the target, if it is known.
        round_trip: Option<Duration>,
        waiter: W,
    },
}

impl<W> Input<W> {
    /// Returns the waiter, if this input is a request.
    pub fn into_waiter(self) -> Option<W> {
        match self {
            Self::ProposeWrite { waiter, .. }
            | Self::ReadIndexQuery { waiter, .. }
            | Self::AppliedQuery { waiter, .. }
            | Self::CommitQuery { waiter, .. }
            | Self::AdminRequest { waiter, .. }
            | Self::SnapshotOrdered { waiter, .. }
            | Self::StatusQuery { waiter } => Some(waiter),
            Self::PeerTick
            | Self::RaftReceived { .. }
            | Self::SnapshotReceived { .. }
            | Self::EntriesPersisted { .. }
            | Self::EntriesApplied(_)
            | Self::SnapshotBegun { .. }
            | Self::SnapshotGenerated(_)
            | Self::SnapshotInstalled { .. }
            | Self::SnapshotUnusable
            | Self::SnapshotSent { .. }
            | Self::StoreUnreachable { .. }
            | Self::LogMayBeCut { .. }
            | Self::LogIsLarge
            | Self::ReportNow
            | Self::StepAside { .. }
            | Self::Expelled { .. }
            | Self::NeighboursSeen(_)
            | Self::StateCreated
            | Self::SupportChanged
            | Self::LeaderSought
            | Self::PlaceGranted { .. }
            | Self::DistancesMeasured(_)
            | Self::DonorAnswered { .. }
            | Self::Flush => None,
        }
    }
}

/// An entry to apply.
#[derive(Debug)]
pub struct CommittedEntry<W> {
    pub entry: raft::eraftpb::Entry,
    /// One waiter per command, in order. Empty on followers.
    pub waiters: Vec<W>,
}

/// The state that a replica publishes, readable without sending it a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delegate {
    /// The applied Region descriptor.
    pub region: Arc<Region>,
    pub term: Term,
    /// The current leader, if known.
    pub leader: Option<Peer>,
    /// This replica is the leader and has applied an entry from its own term, and its Region is not
    /// frozen. It may serve reads while its lease is valid.
    pub may_serve: bool,
    /// The replica cannot apply an entry and serves no requests.
    pub halted: bool,
}

/// An action for the actor to perform.
#[derive(Debug)]
pub enum Output<W> {
    /// Persist the write, in order, then report `EntriesPersisted { number }`.
    Persist {
        /// Strictly increasing.
        number: u64,
        write: RegionLogWrite,
    },
    /// Send messages, in order.
    Send(Vec<(Peer, Message)>),
    /// Apply the entries in order, then report `EntriesApplied`.
    Apply(Vec<CommittedEntry<W>>),
    /// Replace all data with a snapshot, in order with `Apply`, then report `SnapshotInstalled`.
    InstallSnapshot {
        manifest: SnapshotManifest,
        folder: PathBuf,
    },
    /// Generate a snapshot, reporting `SnapshotBegun` and then `SnapshotGenerated`.
    GenerateSnapshot(Receivers),
    /// Send a snapshot, then report `SnapshotSent`.
    SendSnapshot {
        to: Peer,
        /// The `MsgSnapshot`.
        message: Message,
        manifest: SnapshotManifest,
        folder: PathBuf,
    },
    /// The files of a snapshot are no longer needed.
    DiscardSnapshot(PathBuf),
    Reply(W, RegionResult),
    /// The waiter may now read; at least this index has been applied.
    Permit(W, LogIndex),
    /// Reply to a status query.
    Describe(W, Box<PeerStatus>),
    /// Replace the delegate.
    Publish(Delegate),
    /// The new expiry time of a timed lease; 0 means no lease of either kind.
    Lease(Moment),
    /// The replica has a lease for as long as enough of these pledges are supported.
    Backed(Arc<Backing>),
    /// Send a note about pledges without a Raft message.
    Note(Peer, PledgeNote),
    /// Ask for the expired support of this Store to be withdrawn.
    Withdraw(StoreId),
    /// Discard log entries up to and including this one.
    Compact((LogIndex, Term)),
    /// Report to PD.
    Report(RegionReport),
    /// Notify a replica that it is no longer a member.
    Tombstone(Peer),
    /// This replica was removed from the group.
    Destroy,
    /// An invalid message was dropped; for logging.
    Refuse {
        from: PeerId,
        why: &'static str,
    },
    /// Role changed; for logs and traces.
    Role {
        /// `leader`, `follower`, `candidate` or `pre-candidate`.
        role: &'static str,
        term: Term,
    },
    /// Call this follower, then report `DonorAnswered`.
    AskDonor(Peer, DonorOrder),
}
