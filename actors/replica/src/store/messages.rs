//! The messages that a Store accepts.
use crate::ranges::MapChange;
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_runtime::cell::Delivery::{self, Ask, Droppable, Must};
use troupe_runtime::cell::{Message, ReplyTo};
use troupe_runtime::supervision::Verdict;
use troupe_storage::engine::Collected;
use troupe_transport::OutgoingSnapshot;
use troupe_types::pd::RegionReport;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::RegionResult;
use troupe_types::{LogIndex, PeerId, RegionEpoch, RegionError, RegionId, StoreId};

/// The message type of a Store.
#[derive(Debug)]
pub enum StoreMessage {
    /// Inbox → Store: a message for a Region with no running replica. Raft retries if it is dropped.
    UnroutedRaft(Box<RaftEnvelope>),
    /// Inbox → Store: a snapshot for one of the Store's replicas. Raft retries if it is dropped.
    SnapshotArrived(Box<OutgoingSnapshot>),
    /// RegionPeer → Store: a report to forward to PD. Best effort; repeated by the sender.
    RegionReported(Box<RegionReport>),
    /// SplitChecker or a request → Store: a sleeping leader's report, to forward to PD with the next tick. Best
    /// effort.
    SleeperReported(Box<RegionReport>),
    /// RegionPeer → Store: the replica has left its group, and its data is durably removed.
    PeerDestroyed(RegionId),
    /// Supervisor → Store: a replica is starting and may have to wait for an installation or for its
    /// previous incarnation's writes. It receives no messages until it is running.
    PeerStarting {
        region: RegionId,
        /// The replica and its last known epoch.
        replica: (PeerId, RegionEpoch),
    },
    /// Supervisor → Store: a replica has begun to accept messages.
    PeerStarted(RegionId),
    /// Supervisor → Store: the supervision of a replica ended.
    PeerEnded { region: RegionId, verdict: Verdict },
    /// Administrator → Store: return a quarantined replica to service, and reply when it restarts. A
    /// duplicate is rejected.
    ReleaseReplica { region: RegionId, reply: ReplyTo<RegionResult> },
    /// ConsistencyChecker → Store: stop and quarantine a replica that failed a consistency check, and reply once
    /// that is durable. A duplicate is rejected.
    QuarantineReplica {
        region: RegionId,
        peer: PeerId,
        reason: String,
        reply: ReplyTo<Result<(), RegionError>>,
    },
    /// Node → Store: transfer leaders away, waiting at most `within`, then stop all replicas and
    /// reply.
    StopStore { within: Duration, reply: ReplyTo<()> },
    /// Apply → Store: replicas were created, changed their ranges or were absorbed.
    RangesChanged(Vec<MapChange>),
    /// Support → Store: this Store has stalled or recovered, so replicas may have to wake.
    SupportChanged,
    /// Support → Store: these Stores have lost or regained support, so the replicas of their Regions may
    /// have to wake.
    StandingChanged(BTreeSet<StoreId>),
    /// RegionPeer → Store: the leader has fallen asleep although a follower needs a snapshot, and
    /// joins the wake queue.
    CatchUpPostponed(RegionId),
    /// PD → Store: send the reports of all leaders, because PD has a new leader. Idempotent.
    ReportAll,
    /// Worker → Store: the engine was flushed, unless the disk is full.
    LogsDurable {
        /// Logs may be truncated up to these indexes. `None` if the disk is full.
        indexes: Option<Vec<(RegionId, LogIndex)>>,
        /// Regions that were absorbed before the flush.
        absorbed: BTreeSet<RegionId>,
    },
    /// Worker → Store: the disk's statistics.
    DiskMeasured { space: (u64, u64) },
    /// Worker → Store: Region reports with their sizes filled in.
    RegionsMeasured { reports: Vec<RegionReport> },
    /// Worker → Store: a garbage collection run has finished.
    GarbageCollected(Collected),
    /// Health → Store: the Store is sick, so its leaders should leave. Best effort; repeated by the sender.
    FoundSick,
}

impl Message for StoreMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::UnroutedRaft(_) => ("UnroutedRaft", Droppable),
            Self::SnapshotArrived(_) => ("SnapshotArrived", Droppable),
            Self::RegionReported(_) => ("RegionReported", Droppable),
            Self::SleeperReported(_) => ("SleeperReported", Droppable),
            Self::PeerDestroyed(_) => ("PeerDestroyed", Must),
            Self::PeerStarting { .. } => ("PeerStarting", Must),
            Self::PeerEnded { .. } => ("PeerEnded", Must),
            Self::ReleaseReplica { .. } => ("ReleaseReplica", Ask),
            Self::QuarantineReplica { .. } => ("QuarantineReplica", Must),
            Self::StopStore { .. } => ("StopStore", Must),
            Self::PeerStarted(_) => ("PeerStarted", Must),
            Self::RangesChanged(_) => ("RangesChanged", Must),
            Self::SupportChanged => ("SupportChanged", Must),
            Self::StandingChanged(_) => ("StandingChanged", Must),
            Self::CatchUpPostponed(_) => ("CatchUpPostponed", Must),
            Self::ReportAll => ("ReportAll", Ask),
            Self::LogsDurable { .. } => ("LogsDurable", Must),
            Self::DiskMeasured { .. } => ("Measured", Must),
            Self::RegionsMeasured { .. } => ("Measured", Must),
            Self::GarbageCollected(_) => ("GarbageCollected", Must),
            Self::FoundSick => ("FoundSick", Droppable),
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::GarbageCollected(run) => [run.records, u64::from(run.has_more)],
            _ => [0, 0],
        }
    }

    fn expire(self) {
        if let Self::ReleaseReplica { reply, .. } = self {
            reply.send(Err(RegionError::DeadlineExceeded));
        }
    }
}
