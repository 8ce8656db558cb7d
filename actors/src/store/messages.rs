//! Messages handled by a Store.
use super::core::Unrouted;
use crate::cell::{Delivery, Message, ReplyTo};
use crate::supervision::Verdict;
use crate::transport::OutgoingSnapshot;
use std::time::Duration;
use troupe_storage::engine::Collected;
use troupe_types::pd::RegionReport;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::RegionResult;
use troupe_types::{Generation, LogIndex, PeerId, RegionEpoch, RegionError, RegionId};

/// Inbox → Store: a message for a Region with no running replica. Raft retries if it is dropped.
#[derive(Debug)]
pub struct UnroutedRaft {
    pub envelope: RaftEnvelope,
}

impl Message for UnroutedRaft {
    const NAME: &'static str = "UnroutedRaft";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// Inbox → Store: a snapshot for one of the Store's replicas. Raft retries if it is dropped.
#[derive(Debug)]
pub struct SnapshotArrived {
    pub snapshot: OutgoingSnapshot,
}

impl Message for SnapshotArrived {
    const NAME: &'static str = "SnapshotArrived";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// RegionPeer → Store: a report to forward to PD. Best effort; repeated by the sender.
#[derive(Debug)]
pub struct RegionReported {
    pub report: RegionReport,
}

impl Message for RegionReported {
    const NAME: &'static str = "RegionReported";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// RegionPeer → Store: the replica has left its group, and its data is durably removed.
#[derive(Debug)]
pub struct PeerDestroyed {
    pub region: RegionId,
    pub generation: Generation,
}

impl Message for PeerDestroyed {
    const NAME: &'static str = "PeerDestroyed";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Supervisor → Store: a replica is starting and may have to wait for an installation or for its
/// previous incarnation's writes. It receives no messages until it is running.
#[derive(Debug)]
pub struct PeerStarting {
    pub region: RegionId,
    /// The replica and its last known epoch.
    pub replica: (PeerId, RegionEpoch),
}

impl Message for PeerStarting {
    const NAME: &'static str = "PeerStarting";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Supervisor → Store: the supervision of a replica ended.
#[derive(Debug)]
pub struct PeerEnded {
    pub region: RegionId,
    pub verdict: Verdict,
}

impl Message for PeerEnded {
    const NAME: &'static str = "PeerEnded";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Administrator → Store: return a quarantined replica to service. A duplicate is rejected.
#[derive(Debug)]
pub struct ReleaseReplica {
    pub region: RegionId,
    /// Completed when the replica restarts.
    pub reply: ReplyTo<RegionResult>,
}

impl Message for ReleaseReplica {
    const NAME: &'static str = "ReleaseReplica";
    const DELIVERY: Delivery = Delivery::Ask;

    fn expire(self) {
        self.reply.send(Err(RegionError::DeadlineExceeded));
    }
}

/// Node → Store: transfer leaders away, waiting at most `within`, then stop all replicas.
#[derive(Debug)]
pub struct StopStore {
    /// Time limit for the leader transfers.
    pub within: Duration,
    /// Completed once all replicas have stopped.
    pub reply: ReplyTo<()>,
}

impl Message for StopStore {
    const NAME: &'static str = "StopStore";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Worker → Store: the decision on a message for a replica that is not running here. If the replica
/// is to be created, its state row has been written.
pub(super) struct BirthDecided {
    pub(super) region: RegionId,
    pub(super) decision: Unrouted,
}

impl Message for BirthDecided {
    const NAME: &'static str = "BirthDecided";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Worker → Store: the initial replicas have been created.
pub(super) struct Bootstrapped {
    pub(super) created: Vec<RegionId>,
}

impl Message for Bootstrapped {
    const NAME: &'static str = "Bootstrapped";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Worker → Store: logs may be truncated up to these indexes.
pub(super) struct LogsDurable {
    pub(super) indexes: Vec<(RegionId, LogIndex)>,
}

impl Message for LogsDurable {
    const NAME: &'static str = "LogsDurable";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Worker → Store: disk statistics, or Region reports with their sizes filled in.
pub(super) struct Measured {
    pub(super) space: (u64, u64),
    pub(super) reports: Vec<RegionReport>,
}

impl Message for Measured {
    const NAME: &'static str = "Measured";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Worker → Store: a garbage collection run has finished.
pub(super) struct GarbageCollected {
    pub(super) collected: Collected,
}

impl Message for GarbageCollected {
    const NAME: &'static str = "GarbageCollected";
    const DELIVERY: Delivery = Delivery::Must;

    fn detail(&self) -> [u64; 2] {
        [self.collected.records, u64::from(self.collected.has_more)]
    }
}
