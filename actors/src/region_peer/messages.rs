//! Messages handled by a RegionPeer.
use super::core::ApplyOutcome;
use crate::cell::{Delivery, Message, ReplyTo};
use raft::eraftpb::{self, MessageType};
use std::path::PathBuf;
use troupe_types::raft_message::{DiskRoom, SnapshotManifest};
use troupe_types::request::{AdminCommand, RegionResult};
use troupe_types::{
    Generation, LogIndex, Peer, RegionEpoch, RegionError, StoreId, Term, WriteCommand,
};

/// Gateway → RegionPeer: replicate and apply a write. Not idempotent by itself. A rejected or
/// expired message has no effect.
#[derive(Debug)]
pub struct ProposeWrite {
    /// The Region epoch that the sender routed by.
    pub epoch: RegionEpoch,
    /// If set, the write may be proposed only in this term, because it was derived from the
    /// leader's snapshot in that term.
    pub term: Option<Term>,
    pub command: WriteCommand,
    /// Apply sends the reply, unless the peer rejects the write.
    pub reply: ReplyTo<RegionResult>,
}

impl Message for ProposeWrite {
    const NAME: &'static str = "ProposeWrite";
    const DELIVERY: Delivery = Delivery::Ask;

    fn bytes(&self) -> usize {
        self.command.approximate_bytes()
    }

    fn expire(self) {
        self.reply.send(Err(RegionError::DeadlineExceeded));
    }
}

/// Permission to read: the replica has applied at least this index.
pub type ReadPermit = Result<LogIndex, RegionError>;

/// Gateway → RegionPeer: request a permit for a linearizable read. Idempotent.
#[derive(Debug)]
pub struct ReadIndexQuery {
    /// Completed once the read index is applied locally.
    pub reply: ReplyTo<ReadPermit>,
}

impl Message for ReadIndexQuery {
    const NAME: &'static str = "ReadIndexQuery";
    const DELIVERY: Delivery = Delivery::Ask;

    fn expire(self) {
        self.reply.send(Err(RegionError::DeadlineExceeded));
    }
}

/// Gateway → RegionPeer: reply once `index` is applied locally. Idempotent.
#[derive(Debug)]
pub struct AppliedQuery {
    pub index: LogIndex,
    pub reply: ReplyTo<ReadPermit>,
}

impl Message for AppliedQuery {
    const NAME: &'static str = "AppliedQuery";
    const DELIVERY: Delivery = Delivery::Ask;

    fn expire(self) {
        self.reply.send(Err(RegionError::DeadlineExceeded));
    }
}

/// PD operator or administrator → RegionPeer: change the membership or transfer leadership. A
/// duplicate is rejected or harmless.
#[derive(Debug)]
pub struct AdminRequest {
    pub command: AdminCommand,
    /// If set, the command is rejected unless the Region still has this epoch.
    pub planned_for: Option<RegionEpoch>,
    /// Completed once a membership change is applied, or a leader transfer has started.
    pub reply: ReplyTo<RegionResult>,
}

impl Message for AdminRequest {
    const NAME: &'static str = "AdminRequest";
    const DELIVERY: Delivery = Delivery::Ask;

    fn expire(self) {
        self.reply.send(Err(RegionError::DeadlineExceeded));
    }
}

/// Gateway → RegionPeer: report the replica's status. Idempotent.
#[derive(Debug)]
pub struct StatusQuery {
    pub reply: ReplyTo<RegionResult>,
}

impl Message for StatusQuery {
    const NAME: &'static str = "StatusQuery";
    const DELIVERY: Delivery = Delivery::Ask;

    fn expire(self) {
        self.reply.send(Err(RegionError::DeadlineExceeded));
    }
}

/// Transport → RegionPeer: a Raft message. Raft retries if it is dropped.
#[derive(Debug)]
pub struct RaftReceived {
    pub from: Peer,
    /// The Region epoch as known to the sender.
    pub epoch: RegionEpoch,
    /// The sender cannot apply an entry.
    pub is_halted: bool,
    /// Free disk space on the sender's Store.
    pub room: DiskRoom,
    pub message: eraftpb::Message,
}

impl Message for RaftReceived {
    const NAME: &'static str = "RaftReceived";
    const DELIVERY: Delivery = Delivery::Droppable;

    fn bytes(&self) -> usize {
        self.message.entries.iter().map(|entry| entry.data.len() + 64).sum::<usize>() + 64
    }

    fn about(&self) -> &'static str {
        raft_type(&self.message)
    }

    fn detail(&self) -> [u64; 2] {
        [self.message.get_msg_type() as u64, self.message.index]
    }
}

/// Returns a human-readable name for the message's type.
fn raft_type(message: &eraftpb::Message) -> &'static str {
    match message.get_msg_type() {
        MessageType::MsgAppend => "append",
        MessageType::MsgAppendResponse if message.reject => "append refused",
        MessageType::MsgAppendResponse => "append acknowledged",
        MessageType::MsgHeartbeat => "heartbeat",
        MessageType::MsgHeartbeatResponse => "heartbeat answered",
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => "vote request",
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => "vote",
        _ => "other",
    }
}

/// Transport → RegionPeer: a snapshot's files have arrived. Raft retries if it is dropped.
#[derive(Debug)]
pub struct SnapshotReceived {
    pub from: Peer,
    /// The `MsgSnapshot`.
    pub message: eraftpb::Message,
    pub manifest: SnapshotManifest,
    /// The directory that holds the snapshot files.
    pub folder: PathBuf,
}

impl Message for SnapshotReceived {
    const NAME: &'static str = "SnapshotReceived";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// LogWriter → RegionPeer: writes up to `number` are durable. In order.
#[derive(Debug)]
pub struct EntriesPersisted {
    /// The target incarnation; any other drops the message.
    pub generation: Generation,
    pub number: u64,
}

impl Message for EntriesPersisted {
    const NAME: &'static str = "EntriesPersisted";
    const DELIVERY: Delivery = Delivery::Must;

    fn detail(&self) -> [u64; 2] {
        [self.generation.get(), self.number]
    }
}

/// Apply → RegionPeer: entries were applied. In order.
#[derive(Debug)]
pub struct EntriesApplied {
    /// The target incarnation; any other drops the message.
    pub generation: Generation,
    pub outcome: ApplyOutcome,
}

impl Message for EntriesApplied {
    const NAME: &'static str = "EntriesApplied";
    const DELIVERY: Delivery = Delivery::Must;

    fn detail(&self) -> [u64; 2] {
        [self.generation.get(), self.outcome.applied.get()]
    }
}

/// Apply → RegionPeer: the accepted snapshot is installed.
#[derive(Debug)]
pub struct SnapshotInstalled {
    /// The target incarnation; any other drops the message.
    pub generation: Generation,
    pub index: LogIndex,
    pub term: Term,
}

impl Message for SnapshotInstalled {
    const NAME: &'static str = "SnapshotInstalled";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Apply → RegionPeer: the accepted snapshot will never be installed.
#[derive(Debug)]
pub struct SnapshotUnusable {
    /// The target incarnation; any other drops the message.
    pub generation: Generation,
}

impl Message for SnapshotUnusable {
    const NAME: &'static str = "SnapshotUnusable";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Store → RegionPeer: advance the Raft clock. Best effort; the next tick follows soon.
#[derive(Debug)]
pub struct PeerTick;

impl Message for PeerTick {
    const NAME: &'static str = "PeerTick";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// Store → RegionPeer: the log may be truncated up to `durable`. Best effort; repeated by the
/// sender.
#[derive(Debug)]
pub struct LogMayBeCut {
    /// Last entry whose effect is durable in the engine.
    pub durable: LogIndex,
    /// See [`Input::CutLog`](super::core::Input::CutLog).
    pub is_nearly_full: bool,
}

impl Message for LogMayBeCut {
    const NAME: &'static str = "LogMayBeCut";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// Store → RegionPeer: this Region's old entries are pinning disk space. Sent with every purge.
#[derive(Debug)]
pub struct LogIsLarge;

impl Message for LogIsLarge {
    const NAME: &'static str = "LogIsLarge";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// Transport → RegionPeer: messages to a Store could not be delivered. Best effort; repeated by the
/// sender.
#[derive(Debug)]
pub struct StoreUnreachable {
    pub store: StoreId,
}

impl Message for StoreUnreachable {
    const NAME: &'static str = "StoreUnreachable";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// Store → RegionPeer: transfer leadership to another voter, because the node is stopping or low on
/// disk space. Best effort; repeated by the sender.
#[derive(Debug)]
pub struct StepAside {
    /// Remain leader unless a follower has free disk space.
    pub require_free_space: bool,
}

impl Message for StepAside {
    const NAME: &'static str = "StepAside";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// Inbox, Store → RegionPeer: this replica was removed from the Region. Best effort; repeated by the sender.
#[derive(Debug)]
pub struct Expelled {
    /// An epoch in which this replica is not a member, according to another replica or PD.
    pub epoch: RegionEpoch,
}

impl Message for Expelled {
    const NAME: &'static str = "Expelled";
    const DELIVERY: Delivery = Delivery::Droppable;
}
