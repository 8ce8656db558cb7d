//! How the cell delivers and records a RegionPeer's messages, which are the inputs of its core.
use super::core::Input;
use raft::eraftpb::{self, MessageType};
use troupe_runtime::cell::Delivery::{self, Ask, Droppable, Must};
use troupe_runtime::cell::{Message, ReplyTo};
use troupe_types::RegionError;
use troupe_types::request::RegionResult;

/// The reply slot of a request to a replica.
pub type Waiter = ReplyTo<RegionResult>;

/// The message type of a RegionPeer.
pub type PeerMessage = Input<Waiter>;

impl PeerMessage {
    /// Replies with `error` if this message is a request.
    pub fn reject(self, error: RegionError) {
        if let Some(waiter) = self.into_waiter() {
            waiter.send(Err(error));
        }
    }
}

impl Message for PeerMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::ProposeWrite { .. } => ("ProposeWrite", Ask),
            Self::ReadIndexQuery { .. } => ("ReadIndexQuery", Ask),
            Self::AppliedQuery { .. } => ("AppliedQuery", Ask),
            Self::CommitQuery { .. } => ("CommitQuery", Ask),
            Self::AdminRequest { .. } => ("AdminRequest", Ask),
            Self::StatusQuery { .. } => ("StatusQuery", Ask),
            Self::RaftReceived { .. } => ("RaftReceived", Droppable),
            Self::SnapshotReceived { .. } => ("SnapshotReceived", Droppable),
            Self::EntriesPersisted { .. } => ("EntriesPersisted", Must),
            Self::EntriesApplied(_) => ("EntriesApplied", Must),
            Self::SnapshotInstalled { .. } => ("SnapshotInstalled", Must),
            Self::SnapshotUnusable => ("SnapshotUnusable", Must),
            Self::PeerTick => ("PeerTick", Droppable),
            Self::LogMayBeCut { .. } => ("LogMayBeCut", Droppable),
            Self::LogIsLarge => ("LogIsLarge", Droppable),
            Self::ReportNow => ("ReportNow", Droppable),
            Self::StoreUnreachable { .. } => ("StoreUnreachable", Droppable),
            Self::StepAside { .. } => ("StepAside", Droppable),
            Self::Expelled { .. } => ("Expelled", Droppable),
            Self::NeighboursSeen(_) => ("NeighboursSeen", Droppable),
            Self::SupportChanged => ("SupportChanged", Droppable),
            Self::LeaderSought => ("LeaderSought", Droppable),
            Self::PlaceGranted { .. } => ("PlaceGranted", Droppable),
            Self::StateCreated => ("StateCreated", Must),
            Self::SnapshotBegun { .. }
            | Self::SnapshotGenerated(_)
            | Self::SnapshotSent { .. }
            | Self::DistancesMeasured(_)
            | Self::DonorAnswered { .. }
            | Self::SnapshotOrdered { .. }
            | Self::Flush => unreachable!("only the actor itself produces this input"),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::ProposeWrite { command, .. } => command.approximate_bytes(),
            Self::RaftReceived { message, .. } => {
                message.entries.iter().map(|entry| entry.data.len() + 64).sum::<usize>() + 64
            }
            _ => 0,
        }
    }

    fn wakes(&self) -> bool {
        !matches!(self, Self::PeerTick | Self::LogMayBeCut { .. } | Self::StoreUnreachable { .. })
    }

    fn topic(&self) -> u8 {
        self.routine_topic()
    }

    fn about(&self) -> &'static str {
        match self {
            Self::RaftReceived { message, .. } => raft_type(message),
            _ => "",
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::RaftReceived { message, .. } => [message.get_msg_type() as u64, message.index],
            Self::EntriesPersisted { number } => [*number, 0],
            Self::EntriesApplied(outcome) => [outcome.applied.get(), outcome.applied_term.get()],
            _ => [0, 0],
        }
    }

    fn expire(self) {
        self.reject(RegionError::DeadlineExceeded);
    }

    fn discard(self) {
        // Without a reply, the sender would have to call the outcome unknown.
        if matches!(self, Self::ProposeWrite { .. } | Self::AdminRequest { .. }) {
            self.reject(RegionError::StaleCommand);
        }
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
