//! Requests to the Placement Driver (PD) and its replies.
//!
//! The PD leader is the node that leads the system Region. Every other node replies with
//! [`PdError::NotLeader`].
use crate::error::Code;
use crate::ids::{ClusterId, NodeId, PeerId, RegionId, StoreId, Term, Timestamp};
use crate::key::{Key, KeyRange};
use crate::range_change::{RegionLoad, SplitCause};
use crate::region::{Peer, Region, RegionEpoch};
use crate::txn::gc::{GcBarrier, GcRound, GcState};
use serde::{Deserialize, Serialize};

pub mod access;
pub mod clock;
pub mod drops;
pub mod homes;
pub mod indexes;
pub mod lanes;
mod ranges;
pub mod rules;
pub mod schedule;
pub mod settings;

pub use ranges::{
    KeepTogether, MAX_EVENT_KEY_BYTES, MAX_PIN_BYTES, MAX_PINS, MAX_RANGE_EVENTS, MAX_RULE_BYTES,
    MAX_RULES, MergeCause, RangeEvent, RangeEventKind,
};

/// A node's identity and addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub id: NodeId,
    /// The gRPC `host:port` advertised to other nodes.
    pub grpc_address: String,
    /// The HTTP `host:port` advertised to clients.
    pub http_address: String,
    /// The release and the supported cluster version; see [`crate::version::build`].
    pub version: String,
}

/// The administrative state of a Store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreState {
    /// Accepts replicas.
    #[default]
    Up,
    /// Being drained; accepts no new replicas.
    Leaving,
    /// Permanently removed. Its id is never reused.
    Removed,
}

/// PD's persistent record of a Store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreInfo {
    pub id: StoreId,
    pub node: NodeId,
    /// A random number written to the data directory on creation. The same id with a different
    /// identity indicates a replaced disk, and is rejected.
    pub identity: u64,
    pub state: StoreState,
    /// Labels for placement, such as `zone`.
    pub labels: Vec<(String, String)>,
    /// Whether the Store has created its initial bootstrap replicas.
    pub bootstrapped: bool,
}

/// Statistics that a Store sends with each heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreStats {
    /// Size of the file system.
    pub capacity_bytes: u64,
    pub available_bytes: u64,
    /// Number of replicas.
    pub regions: u64,
    /// Number of leader replicas.
    pub leaders: u64,
    /// Number of quarantined or halted replicas.
    pub halted: u64,
    /// Writes applied since startup.
    pub writes_total: u64,
    /// Reads served since startup.
    pub reads_total: u64,
}

/// Returns whether a snapshot of `bytes` fits on the disk. Twice the default `storage.reserve` must
/// remain free, regardless of the configured reserve. Returns true if the capacity is unknown (0).
#[must_use]
pub fn snapshot_fits(bytes: u64, (capacity, free): (u64, u64)) -> bool {
    capacity == 0 || free >= bytes.saturating_add(kept_free(capacity))
}

/// Returns the size of the largest snapshot that [fits](snapshot_fits), or 0 if none does.
#[must_use]
pub fn largest_snapshot((capacity, free): (u64, u64)) -> u64 {
    if capacity == 0 { u64::MAX } else { free.saturating_sub(kept_free(capacity)) }
}

fn kept_free(capacity: u64) -> u64 {
    (capacity / 25).clamp(MIN_FREE_BYTES_TO_INSTALL, 1 << 30)
}

/// Free space required to install a snapshot, in bytes.
pub const MIN_FREE_BYTES_TO_INSTALL: u64 = 256 << 20;

/// The PD leader's current view of a Store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreView {
    pub info: StoreInfo,
    /// From the latest heartbeat.
    pub stats: StoreStats,
    /// Time since the Store last reported, or `None` if it has not reported to this PD leader.
    pub silent_ms: Option<u64>,
}

/// The PD leader's current view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    pub cluster: ClusterId,
    pub name: String,
    pub pd_leader: NodeId,
    /// Whether the initial Regions have been created.
    pub bootstrapped: bool,
    /// Target number of replicas per data Region.
    pub replicas: u32,
    pub nodes: Vec<NodeInfo>,
    /// All Stores that are not [`StoreState::Removed`].
    pub stores: Vec<StoreView>,
    /// Number of Regions, including the system Region.
    pub regions: u64,
    /// Number of voters that the system Region needs before a node is ready.
    pub pd_replicas: u32,
}

/// A leader's report on its Region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionReport {
    pub region: Region,
    /// The reporting replica.
    pub leader: Peer,
    pub term: Term,
    /// Replicas that are unresponsive, halted or unable to get a snapshot they need. They should be
    /// replaced if this persists.
    pub down: Vec<PeerId>,
    /// The replicas in `down` whose Stores have no space for the snapshot.
    pub without_room: Vec<PeerId>,
    /// Replicas that need a snapshot or are far behind.
    pub pending: Vec<PeerId>,
    /// Whether the leader lacks the disk space to generate a snapshot that a replica needs.
    pub lacks_room: bool,
    /// Estimated size of the Region's data.
    pub approximate_bytes: u64,
    /// Estimated number of keys.
    pub approximate_keys: u64,
    /// Recent requests at the leader.
    pub load: RegionLoad,
    /// Whether the leader has measured this range. If not, the size may be far too low.
    pub is_surveyed: bool,
}

impl RegionReport {
    /// Creates the report of a healthy Region whose size and load have not been measured.
    #[must_use]
    pub fn new(region: Region, leader: Peer, term: Term) -> Self {
        Self {
            region,
            leader,
            term,
            down: Vec::new(),
            without_room: Vec::new(),
            pending: Vec::new(),
            lacks_room: false,
            approximate_bytes: 0,
            approximate_keys: 0,
            load: RegionLoad::default(),
            is_surveyed: false,
        }
    }
}

/// A Region's descriptor, leader and health, as last reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionRoute {
    pub region: Region,
    pub leader: Option<Peer>,
    /// See [`RegionReport::down`].
    pub down: Vec<PeerId>,
    /// The replicas in `down` whose Stores have no space for the snapshot they need.
    pub without_room: Vec<PeerId>,
    /// Replicas that are lagging.
    pub pending: Vec<PeerId>,
    /// Estimated size of the Region's data.
    pub approximate_bytes: u64,
    /// Estimated number of keys.
    pub approximate_keys: u64,
    /// Recent requests at the leader.
    pub load: RegionLoad,
}

/// A requested change to a Region, which an operator carries out in steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperatorRequest {
    /// Add a learner on `store` and promote it once it has caught up.
    AddPeer { store: StoreId },
    /// Remove the replica on `store`.
    RemovePeer { store: StoreId },
    /// Add a replica on `to`, then remove the one on `from`. If both are the same Store, which only
    /// PD itself requests, the old replica is removed first.
    MovePeer { from: StoreId, to: StoreId },
    /// Transfer leadership to the replica on `store`.
    TransferLeader { store: StoreId },
    /// Split the Region so that each of `keys` starts a new one.
    Split {
        /// Stored keys in ascending order; at most [`crate::range_change::MAX_SPLIT_KEYS`].
        keys: Vec<Key>,
        cause: SplitCause,
    },
    /// Absorb the right neighbour, `source`.
    Merge { source: RegionId },
    /// Add a learner on `store` that stays a learner, or turn the voter there into one.
    AddLearner { store: StoreId },
    /// Leave a joint configuration.
    FinishJoint,
}

impl OperatorRequest {
    /// Returns whether the request adds, removes or changes the role of a replica.
    #[must_use]
    pub fn changes_members(&self) -> bool {
        use OperatorRequest::{AddLearner, AddPeer, MovePeer, RemovePeer};
        matches!(self, AddPeer { .. } | AddLearner { .. } | RemovePeer { .. } | MovePeer { .. })
    }
}

/// The state of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorState {
    Running,
    Succeeded,
    TimedOut,
    /// It was cancelled or replaced, or something else changed the Region.
    Cancelled,
    /// PD stopped following a change that the leader may still carry out.
    Unknown,
}

/// A user-facing description of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorView {
    /// Unique within the cluster.
    pub id: u64,
    pub region: RegionId,
    pub request: OperatorRequest,
    pub state: OperatorState,
    /// Each step's description and whether it is done, in order.
    pub steps: Vec<(String, bool)>,
    /// Time since the operator was created.
    pub age_ms: u64,
    /// Why the operator stopped, if it did not succeed.
    pub reason: Option<String>,
}

/// The next step for a Region's leader, which PD sends in reply to its report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionInstruction {
    Do(crate::request::AdminCommand),
}

/// A Store's id, identity and labels, as registered with PD.
pub type StoreRegistration = (StoreId, u64, Vec<(String, String)>);

/// Maximum number of timestamps that a client gets without a delay. This is 1/256 of a millisecond's worth, so that a
/// client cannot push the oracle ahead of the clock.
pub const MAX_TIMESTAMPS: u32 = 1024;
/// Maximum number of timestamps per request. TiKV's clients need a whole batch of consecutive ones.
pub const MAX_TIMESTAMP_BATCH: u32 = 32 * MAX_TIMESTAMPS;
/// Maximum number of Stores on one node.
pub const MAX_STORES_PER_NODE: usize = 64;

/// A request to PD.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PdRequest {
    /// Adds a new node to the cluster. Returns [`PdReply::Joined`]. A retry with the same
    /// identities gets the same ids.
    Join {
        /// The node's addresses; `id` is 0.
        node: NodeInfo,
        /// The identity of each Store, in data directory order.
        identities: Vec<u64>,
    },
    /// Records a node's addresses and Stores on startup. Returns [`PdReply::Done`].
    Register { node: NodeInfo, stores: Vec<StoreRegistration> },
    /// Allocates `count` unique ids. Returns [`PdReply::Ids`].
    AllocateIds {
        /// From 1 to 10,000.
        count: u32,
    },
    /// Returns [`PdReply::StoreHeartbeat`].
    StoreHeartbeat {
        store: StoreId,
        stats: StoreStats,
        /// Whether the replicas in [`StoreInstructions::create`] are durable.
        bootstrapped: bool,
        /// Replicas that have long been without a leader. PD checks whether they are still members.
        orphans: Vec<Orphan>,
        /// Version of the node's copy of the cluster directory.
        directory: u64,
    },
    /// Returns [`PdReply::RegionHeartbeat`].
    RegionHeartbeat {
        /// Reports from the leaders on one Store.
        reports: Vec<RegionReport>,
    },
    /// Returns [`PdReply::Routes`] with the Region that contains `key`.
    RegionByKey {
        /// A stored key.
        key: Key,
    },
    /// Returns [`PdReply::Routes`] with at most one Region.
    RegionById { region: RegionId },
    /// Returns [`PdReply::Routes`] with the Regions that overlap `range`, in key order.
    Regions {
        range: KeyRange,
        /// Maximum number of Regions, from 1 to 1,000.
        limit: u32,
    },
    /// Returns [`PdReply::Cluster`].
    Cluster,
    /// Returns [`PdReply::Timestamps`].
    Timestamps {
        /// From 1 to [`MAX_TIMESTAMP_BATCH`].
        count: u32,
    },
    /// Returns [`PdReply::Operator`].
    AddOperator { region: RegionId, request: OperatorRequest },
    /// Returns [`PdReply::Operators`], newest first.
    Operators,
    /// Starts moving all replicas off a Store. Returns [`PdReply::Done`].
    DrainStore { store: StoreId },
    /// Cancels a drain, so that the Store accepts replicas again. Returns [`PdReply::Done`].
    UndrainStore { store: StoreId },
    /// Permanently removes a Store that has no replicas. Returns [`PdReply::Done`].
    RemoveStore { store: StoreId },
    /// Returns [`PdReply::Gc`] with the safe points and barriers.
    GcState,
    /// Rejects reads and writes below `target` or the lowest barrier, whichever is lower. The safe
    /// point never moves back. Returns [`PdReply::Gc`].
    AdvanceTxnSafePoint { target: Timestamp },
    /// Allows versions shadowed at `target` to be garbage-collected. The safe point never moves
    /// back, and a target above the transaction safe point is rejected. Returns [`PdReply::Gc`].
    AdvanceGcSafePoint { target: Timestamp },
    /// Retains versions for a service. Rejected if `ts` is below the transaction safe point. Returns
    /// [`PdReply::Gc`].
    SetGcBarrier(GcBarrier),
    /// Removes a service's barrier. Returns [`PdReply::Gc`].
    RemoveGcBarrier { service: String },
    /// Returns [`PdReply::GcRound`] with the garbage collector's progress.
    GcRound,
    /// Reports the progress of the collector on the PD leader's node. Returns [`PdReply::Done`].
    ReportGcRound(GcRound),
    /// Returns [`PdReply::RangeHistory`].
    RangeHistory {
        /// Only the events that involve this Region.
        region: Option<RegionId>,
        /// From 1 to [`MAX_RANGE_EVENTS`].
        limit: u32,
    },
    /// Returns [`PdReply::Pins`] with the pinned boundaries in `range`. A requested split pins its
    /// keys, which keeps automatic merges from removing them.
    Pins {
        range: KeyRange,
        /// From 1 to 1,000.
        limit: u32,
    },
    /// Lets automatic merges remove the boundary at `key`, if it is pinned. Returns
    /// [`PdReply::Done`].
    Unpin {
        /// A stored key.
        key: Key,
    },
    /// Returns [`PdReply::KeepTogether`].
    KeepTogetherRules,
    /// Adds a rule, or replaces the one with the same prefix. Returns [`PdReply::KeepTogether`].
    SetKeepTogether(KeepTogether),
    /// Removes the rule for `prefix`, if there is one. Returns [`PdReply::KeepTogether`].
    RemoveKeepTogether { prefix: Key },
    /// Returns [`PdReply::Operators`] with at most one operator.
    Operator { id: u64 },
    /// Asks which of a Store's replicas have been removed or merged. Unlike a heartbeat's orphans,
    /// all have data, so they can check an [`Expulsion`] and their leaders need not report first.
    /// Returns [`PdReply::StoreHeartbeat`].
    AuditReplicas { replicas: Vec<Orphan> },
    /// Returns [`PdReply::Schedule`].
    Schedule(Box<schedule::ScheduleRequest>),
    /// Gives a page of the leader's routes to a node that may succeed it. Returns [`PdReply::Done`].
    CopyRoutes { regions: Vec<Region> },
    /// Returns [`PdReply::Access`].
    Access(Box<access::AccessRequest>),
    /// Returns [`PdReply::Catalog`], or [`PdReply::CatalogAndHomes`] if there are homes.
    Catalog,
    /// Returns the catalog in the same way, as it is after the change.
    ChangeCatalog(Box<indexes::CatalogChange>),
    /// Returns [`PdReply::Clock`]. Every node answers for itself, whether or not it leads PD.
    Clock,
    /// Returns [`PdReply::Drops`]. Needs [`crate::version::Feature::BulkData`].
    Drops(Box<drops::DropRequest>),
    /// Returns [`PdReply::Geo`]. Needs [`crate::version::Feature::Homes`].
    Geo(Box<homes::GeoRequest>),
}

impl PdRequest {
    /// Returns whether this is a change requested by a user. Nodes resend their own reports anyway.
    #[must_use]
    pub fn is_change(&self) -> bool {
        match self {
            Self::Schedule(request) => request.is_change(),
            Self::Access(request) => request.is_change(),
            Self::Geo(request) => request.is_change(),
            Self::Drops(request) => matches!(**request, drops::DropRequest::Begin { .. }),
            Self::AddOperator { .. }
            | Self::DrainStore { .. }
            | Self::UndrainStore { .. }
            | Self::RemoveStore { .. }
            | Self::AdvanceTxnSafePoint { .. }
            | Self::SetGcBarrier(_)
            | Self::RemoveGcBarrier { .. }
            | Self::Unpin { .. }
            | Self::ChangeCatalog(_)
            | Self::SetKeepTogether(_)
            | Self::RemoveKeepTogether { .. } => true,
            Self::Join { .. }
            | Self::Register { .. }
            | Self::AllocateIds { .. }
            | Self::StoreHeartbeat { .. }
            | Self::AuditReplicas { .. }
            | Self::RegionHeartbeat { .. }
            | Self::CopyRoutes { .. }
            | Self::RegionByKey { .. }
            | Self::RegionById { .. }
            | Self::Regions { .. }
            | Self::Cluster
            | Self::Clock
            | Self::Timestamps { .. }
            | Self::Operators
            | Self::Operator { .. }
            | Self::GcState
            | Self::AdvanceGcSafePoint { .. }
            | Self::GcRound
            | Self::ReportGcRound(_)
            | Self::RangeHistory { .. }
            | Self::Pins { .. }
            | Self::Catalog
            | Self::KeepTogetherRules => false,
        }
    }
}

/// A replica that may have been removed, or merged into another Region, without knowing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orphan {
    pub region: RegionId,
    pub peer: Peer,
    /// The Region's start key.
    pub start: Key,
    /// The Region's version, as far as the replica knows; 0 if it has no range yet.
    pub version: u64,
}

/// A replica that is missing from its Region's descriptor. PD's copy may be stale: a replica whose
/// own descriptor is at least as new was added later and must be kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expulsion {
    pub region: RegionId,
    pub peer: Peer,
    /// The epoch of the descriptor that lacks the replica.
    pub epoch: RegionEpoch,
}

/// Instructions that PD sends in reply to a Store heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreInstructions {
    /// Initial Regions to create. Resent until the Store reports `bootstrapped`.
    pub create: Vec<Region>,
    /// Orphans that are no longer members. Destroy each one only if its own descriptor is older.
    pub destroy: Vec<Expulsion>,
    /// Orphans whose start key belongs to another Region at a higher version, which proves that
    /// they were merged. Also orphans without a range whose merge is in PD's history.
    pub merged: Vec<RegionId>,
    /// All nodes and their Stores. Empty if the node's copy is up to date.
    pub directory: Vec<(NodeInfo, Vec<StoreId>)>,
}

/// The reply to a [`PdRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PdReply {
    Done,
    /// Ids for a new node and its Stores.
    Joined {
        cluster: ClusterId,
        node: NodeId,
        /// In the same order as the identities in the request.
        stores: Vec<StoreId>,
        /// Addresses of all nodes and the Stores they run.
        directory: Vec<(NodeInfo, Vec<StoreId>)>,
    },
    /// `count` consecutive ids, starting at `first`.
    Ids {
        first: u64,
        count: u32,
    },
    StoreHeartbeat(StoreInstructions),
    /// The next operator steps, by Region.
    RegionHeartbeat(Vec<(RegionId, RegionInstruction)>),
    /// Regions and their leaders.
    Routes(Vec<RegionRoute>),
    Cluster(Box<ClusterView>),
    /// `count` timestamps with consecutive logical parts, ending at `last`.
    Timestamps {
        last: Timestamp,
        count: u32,
    },
    /// The newly created operator.
    Operator(OperatorView),
    /// Running and recent operators.
    Operators(Vec<OperatorView>),
    /// Safe points and barriers.
    Gc(GcState),
    /// The latest garbage collection round, if one has started under the current PD leader.
    GcRound(Option<GcRound>),
    /// Completed splits and merges, newest first.
    RangeHistory(Vec<RangeEvent>),
    /// Stored keys in ascending order.
    Pins(Vec<Key>),
    /// All rules, ordered by prefix.
    KeepTogether(Vec<KeepTogether>),
    Schedule(schedule::ScheduleReply),
    Access(access::AccessReply),
    Catalog(indexes::Catalog),
    Clock(clock::ClockReading),
    Drops(drops::DropReply),
    Geo(Box<homes::GeoReply>),
    CatalogAndHomes(Box<(indexes::Catalog, homes::Homes)>),
}

/// An error from PD.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PdError {
    #[error("this node does not lead the Placement Driver")]
    NotLeader {
        /// gRPC address of the leader's node, if known.
        leader: Option<String>,
    },
    /// PD has no quorum, or one of its own writes timed out.
    #[error("the Placement Driver is not available: {why}")]
    Unavailable { why: String },
    #[error("{detail}")]
    Refused {
        code: Code,
        /// A human-readable explanation.
        detail: String,
    },
    /// PD accepted the request but did not reply. It may have taken effect, or may still do so.
    #[error("the Placement Driver received the request but did not reply: {why}")]
    Unknown { why: String },
}

/// The result of a [`PdRequest`].
pub type PdResult = Result<PdReply, PdError>;
