//! Requests that a gateway sends to a Region's leader, local or remote, and their replies.
use crate::changes::{ChangePoll, HistoryRead, HistoryReply, StoreChanges};
use crate::check::{CheckReply, CheckRequest};
use crate::command::{ReadCommand, ReadReply, WriteCommand, WriteReply};
use crate::error::RegionError;
use crate::ids::{LogIndex, RegionId, StoreId, Term, Timestamp};
use crate::key::{Key, KeyRange};
use crate::range_change::Child;
use crate::region::{Peer, Region, RegionEpoch};
use crate::resolved::{ResolvedRequest, ResolvedUpdate};
use crate::txn::deadlock::{DetectReply, DetectRequest};
use crate::txn::session::{SessionRequest, SessionResult};
use crate::txn::{ClientHints, LockInfo, ReadView, TxnCommand, TxnResult};
use serde::{Deserialize, Serialize};

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// Reads at the leader under its lease, falling back to ReadIndex. Linearizable as long as the
    /// machines' monotonic clock rates differ by at most 10%.
    #[default]
    Leader,
    /// Reads at the leader, always using ReadIndex. Linearizable without relying on clocks.
    Linearizable,
    /// Reads at any replica, once it has applied an index from the leader. Linearizable like [`Self::Leader`].
    Follower,
    /// Reads at the nearest replica that has everything committed up to `at`, without asking the leader.
    Stale {
        at: Timestamp,
        /// The caller would also accept this timestamp, or any later one.
        oldest: Timestamp,
    },
}

/// A Region and the epoch that the sender used to route the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionTarget {
    pub region: RegionId,
    pub epoch: RegionEpoch,
}

/// A request to one Region on one Store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionRequest {
    pub store: StoreId,
    pub target: RegionTarget,
    pub body: RegionBody,
}

/// The operation in a [`RegionRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionBody {
    /// Reads from a snapshot.
    Read { command: ReadCommand, consistency: Consistency },
    /// Replicates and applies a write.
    Write(WriteCommand),
    /// Changes the Raft group.
    Admin(AdminCommand),
    /// Describes the replica.
    Status,
    /// Returns the index that a replica must apply before serving a linearizable read. Leader only.
    ReadIndex,
    /// Reads at this replica once it has applied `index` (see [`Consistency::Follower`]). Returns
    /// [`RegionReply::ReadAt`].
    ReadAt {
        command: ReadCommand,
        /// From [`RegionBody::ReadIndex`].
        index: LogIndex,
    },
    /// Puts a quarantined replica back into service.
    Release {
        /// Release it even if a consistency check found that its data differs.
        force: bool,
    },
    /// Executes a transaction command. Returns [`RegionReply::Txn`].
    Txn(Box<TxnCommand>),
    /// Like [`RegionBody::ReadIndex`], for a transactional snapshot read at another replica. The
    /// leader also records the read timestamp, so that no later commit lands below it. Returns
    /// [`RegionReply::ReadIndex`] or [`RegionReply::ReadBlocked`].
    SnapshotReadIndex {
        /// The ranges to be read. A point read is a single-key range.
        ranges: Vec<KeyRange>,
        view: Box<ReadView>,
    },
    /// Calls the deadlock detector at the system Region's leader. Returns [`RegionReply::Detected`].
    Detect(DetectRequest),
    /// Operates on the interactive transactions of the Store's node, ignoring the Region. Returns
    /// [`RegionReply::Session`].
    Session(Box<SessionRequest>),
    /// Lists the locks of transactions that started below `safe_point`, once no in-flight command
    /// can add another. Leader only; rejected if the Store has not yet learned that safe point.
    /// Returns [`RegionReply::Read`].
    LastLocks {
        /// Must lie inside the Region.
        range: KeyRange,
        /// A transaction safe point from PD.
        safe_point: Timestamp,
        /// Maximum number of locks; at least 1.
        limit: u32,
    },
    /// Lists the commands waiting for locks on the Store. Returns [`RegionReply::Session`] with
    /// `Waits`.
    LockWaits,
    /// Makes every leader on the Store report to PD, ignoring the Region. Returns
    /// [`RegionReply::Reporting`].
    ReportAll,
    /// Finds a key that divides the Region's data roughly in half. Leader only. Returns
    /// [`RegionReply::MiddleKey`].
    MiddleKey,
    /// Starts a consistency check or takes part in one. Returns [`RegionReply::Check`].
    Check(CheckRequest),
    /// Like [`RegionBody::LastLocks`], for all Regions that the Store leads, ignoring the Region.
    /// Returns [`RegionReply::StoreLocks`].
    StoreLocks {
        /// A transaction safe point from PD.
        safe_point: Timestamp,
    },
    /// Fetches the Store's resolved timestamps, ignoring the Region. Returns [`RegionReply::Resolved`].
    Resolved(ResolvedRequest),
    /// Reads the Region's history. Leader only. Returns [`RegionReply::History`].
    History(Box<HistoryRead>),
    /// Lists the recent changes on the Store, ignoring the Region. Returns [`RegionReply::StoreChanges`].
    PollChanges(Box<ChangePoll>),
    /// Like [`RegionBody::Txn`]. Needs [`crate::version::Feature::ClientHints`] between nodes.
    HintedTxn(Box<TxnCommand>, ClientHints),
    /// Fetches the [tag](ClientHints::tag) of a request that is waiting for a lock on the Store.
    /// Returns [`RegionReply::WaitTag`]. An older node refuses it, which only costs the tag.
    WaitTag { waiter: Timestamp, key: Key },
    /// Prepares a drop or a bulk write.
    Bulk(Box<crate::bulk::BulkQuery>),
    /// Lists the first locks of transactions that started at or before `max_ts`, from all Regions that
    /// the Store leads. Returns [`RegionReply::StoreLocks`], which clears no range. Needs
    /// [`crate::version::Feature::Problems`].
    OldLocks { max_ts: Timestamp },
    /// Sums up the Store's leaders without waking any, ignoring the Region. Returns [`RegionReply::Census`].
    /// Needs [`crate::version::Feature::StopChecks`].
    Census {
        /// The Stores whose Regions are listed.
        of: Vec<StoreId>,
    },
}

/// A change to a Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminCommand {
    /// Changes membership, using joint consensus if there is more than one change. Replies once the
    /// configuration is no longer joint.
    ChangePeers {
        /// Each peer may appear at most once.
        changes: Vec<PeerChange>,
    },
    /// Transfers leadership to a voter. Replies once the transfer has started.
    TransferLeader { to: Peer },
    /// Makes the leader report to PD now, so that PD can reply with its next command.
    Report,
    /// Splits off `children`. Replies once the split is applied.
    Split { children: Vec<Child> },
    /// Starts to absorb the right neighbour, `source`, and replies once the Region expects it.
    /// During a merge, tells the Region the latest known state of its source instead.
    Merge { source: Box<Region> },
    /// Makes a source give up a merge that is not sealed yet, even one that it has not heard of.
    CancelMerge,
    /// Appends a check entry. Replies with [`RegionReply::CheckApplied`].
    Check,
    /// Makes a follower send a snapshot for its leader. Replies with [`RegionReply::Donor`]. Needs
    /// [`crate::version::Feature::Donors`].
    Donate(Box<crate::donor::DonorOrder>),
    /// Raises the [fence](crate::Merge::Fenced) of a flashback, or lifts it, if the Region still has the
    /// request's epoch. Replies once that is applied. Needs [`crate::version::Feature::Fences`].
    SetFence(Option<Timestamp>),
}

/// One step of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerChange {
    /// Adds a voter or promotes a learner.
    AddVoter(Peer),
    /// Adds a learner or demotes a voter.
    AddLearner(Peer),
    Remove(Peer),
}

/// A replica's report of its own state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The last applied descriptor.
    pub region: Region,
    /// The reporting replica.
    pub peer: Peer,
    /// The leader, as far as this replica knows.
    pub leader: Option<Peer>,
    pub term: Term,
    /// First index still in the log.
    pub first_index: LogIndex,
    /// Last index in the log.
    pub last_index: LogIndex,
    /// Highest index known to be committed.
    pub committed: LogIndex,
    /// Highest index applied to the engine.
    pub applied: LogIndex,
    /// On a leader, the highest index known to be replicated to each peer.
    pub matched: Vec<(Peer, LogIndex)>,
    /// Whether the leader lease was valid at the time of the request.
    pub lease_valid: bool,
}

/// The reply to a [`RegionRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionReply {
    Read(ReadReply),
    Write(WriteReply),
    /// The Region's descriptor after the admin command.
    Admin(Region),
    Status(Box<PeerStatus>),
    ReadIndex(LogIndex),
    /// Reply to [`RegionBody::Release`].
    Released,
    /// Reply to [`RegionBody::ReportAll`].
    Reporting,
    /// Reply to [`RegionBody::ReadAt`].
    ReadAt {
        reply: ReadReply,
        /// The replica's applied index at the time of the read. It may exceed the requested index,
        /// and even the leader's applied index.
        applied: LogIndex,
    },
    /// The result of a [`RegionBody::Txn`] command.
    Txn(Box<TxnResult>),
    /// Reply to [`RegionBody::SnapshotReadIndex`]: a lock that is not yet stored blocks the read.
    ReadBlocked(Box<LockInfo>),
    /// Reply to [`RegionBody::Detect`].
    Detected(DetectReply),
    /// Reply to [`RegionBody::Session`] and [`RegionBody::LockWaits`].
    Session(Box<SessionResult>),
    /// A transactional read was below the safe point or too far ahead of the oracle.
    ReadRefused(Box<crate::txn::TxnError>),
    /// A stored key, or `None` if the Region holds fewer than two keys.
    MiddleKey(Option<Key>),
    /// Reply to [`RegionBody::Check`].
    Check(CheckReply),
    /// The index of an applied check entry, and the Region's members at that index.
    CheckApplied {
        index: LogIndex,
        peers: Vec<Peer>,
    },
    /// Reply to [`RegionBody::StoreLocks`].
    StoreLocks {
        /// Some of the locks below the safe point.
        locks: Vec<LockInfo>,
        /// Ranges that hold no such lock, and never will again.
        clear: crate::txn::gc::Coverage,
    },
    /// Reply to [`RegionBody::Resolved`].
    Resolved(Box<ResolvedUpdate>),
    /// Reply to a stale read: the replica is known to be complete only up to this timestamp.
    Unresolved(Timestamp),
    History(Box<HistoryReply>),
    StoreChanges(Box<StoreChanges>),
    /// Empty if no such request is waiting.
    WaitTag(bytes::Bytes),
    HasRows(bool),
    Pace(crate::bulk::Pace),
    Census(Box<crate::census::Census>),
    Donor(crate::donor::DonorAnswer),
}

/// The result of a [`RegionRequest`].
pub type RegionResult = Result<RegionReply, RegionError>;
