//! Response bodies that describe the cluster and its Regions.
use crate::bytes::Enc;
use crate::ranges::{LoadOut, MergeOut, RangeOut};
use crate::reply::Decimal;
use serde::Serialize;
use troupe_types::pd::{ClusterView, NodeInfo, RegionRoute};
use troupe_types::request::PeerStatus;
use troupe_types::version::ClusterVersion;
use troupe_types::{Peer, PeerId, PeerRole, RegionEpoch};
use utoipa::ToSchema;

/// A node.
#[derive(Debug, Serialize, ToSchema)]
pub struct NodeOut {
    pub id: u64,
    /// Address of its HTTP server.
    pub http: String,
    /// Address of its gRPC server.
    pub grpc: String,
    /// Software version.
    pub version: String,
    /// Highest cluster version that its build supports.
    pub supports: u8,
}

impl From<&NodeInfo> for NodeOut {
    fn from(node: &NodeInfo) -> Self {
        Self {
            id: node.id.get(),
            http: node.http_address.clone(),
            grpc: node.grpc_address.clone(),
            version: node.release().to_owned(),
            supports: node.supports().0,
        }
    }
}

/// Node that leads the Placement Driver.
#[derive(Debug, Serialize, ToSchema)]
pub struct PdLeaderOut {
    /// Id of the node.
    pub node: u64,
    /// Address of its HTTP server, if known.
    pub http: Option<String>,
}

/// The cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClusterOut {
    /// Cluster id, as a decimal string.
    #[schema(value_type = String)]
    pub id: Decimal,
    /// Cluster name. Dangerous operations require it as confirmation.
    pub name: String,
    /// Node that leads the Placement Driver.
    pub pd_leader: PdLeaderOut,
    /// Whether the initial Regions have been created.
    pub bootstrapped: bool,
    /// Number of replicas that each Region should have.
    pub replicas: u32,
    /// Whether the cluster keeps the history of raw keys.
    pub raw_history: bool,
    /// Lowest version that the nodes support. New features wait for it, and it never falls.
    pub cluster_version: u8,
    /// Ids of the nodes that must be upgraded or removed for the cluster to reach the version of its newest node.
    pub held_back_by: Vec<u64>,
    /// All nodes that have a Store.
    pub nodes: Vec<NodeOut>,
    /// Number of Stores.
    pub stores: usize,
    /// Number of Regions.
    pub regions: u64,
}

impl ClusterOut {
    /// Builds the response to `GET /v1/cluster`.
    #[must_use]
    pub fn new(view: &ClusterView, raw_history: bool) -> Self {
        let leader = view.nodes.iter().find(|node| node.id == view.pd_leader);
        let http = leader.map(|node| node.http_address.clone());
        let newest = view.nodes.iter().map(NodeInfo::supports).max().unwrap_or_default();
        let older = view.nodes.iter().filter(|node| node.supports() < newest);
        Self {
            cluster_version: ClusterVersion::of(&view.nodes).0,
            held_back_by: older.map(|node| node.id.get()).collect(),
            id: Decimal(view.cluster.get()),
            name: view.name.clone(),
            pd_leader: PdLeaderOut { node: view.pd_leader.get(), http },
            bootstrapped: view.bootstrapped,
            raw_history,
            replicas: view.replicas,
            nodes: view.nodes.iter().map(NodeOut::from).collect(),
            stores: view.stores.len(),
            regions: view.regions,
        }
    }
}

/// A replica.
#[derive(Debug, Serialize, ToSchema)]
pub struct PeerOut {
    pub id: u64,
    /// Id of the Store that holds the replica.
    pub store: u64,
    /// `voter`, `learner`, `incoming_voter` or `demoting_voter`.
    pub role: &'static str,
}

impl From<&Peer> for PeerOut {
    fn from(peer: &Peer) -> Self {
        let role = match peer.role {
            PeerRole::Voter => "voter",
            PeerRole::Learner => "learner",
            PeerRole::IncomingVoter => "incoming_voter",
            PeerRole::DemotingVoter => "demoting_voter",
        };
        Self { id: peer.id.get(), store: peer.store.get(), role }
    }
}

/// Version of a Region's membership and range.
#[derive(Debug, Serialize, ToSchema)]
pub struct EpochOut {
    /// Increases with every membership change.
    pub conf_ver: u64,
    /// Increases with every range change. A decimal string.
    #[schema(value_type = String)]
    pub version: Decimal,
}

impl From<RegionEpoch> for EpochOut {
    fn from(epoch: RegionEpoch) -> Self {
        Self { conf_ver: epoch.conf_ver, version: Decimal(epoch.version) }
    }
}

/// A Region.
#[derive(Debug, Serialize, ToSchema)]
pub struct RegionOut {
    pub id: u64,
    pub range: RangeOut,
    /// Version of its membership and range.
    pub epoch: EpochOut,
    /// Its replicas.
    pub peers: Vec<PeerOut>,
    /// The leader replica, as last reported; null if its Store or the Region's majority is down.
    pub leader: Option<PeerOut>,
    /// Ids of replicas that are down. They are replaced if they stay down and another Store is
    /// available.
    pub down: Vec<u64>,
    /// Ids of replicas in `down` that need a new copy of the data, but whose Stores lack the free
    /// space for it.
    pub without_room: Vec<u64>,
    /// Ids of replicas that lag far behind the leader.
    pub pending: Vec<u64>,
    /// Approximate size of its data in bytes.
    pub approximate_bytes: u64,
    /// Approximate number of keys.
    pub approximate_keys: u64,
    pub load: LoadOut,
    /// Its part in a merge; null if it is not merging.
    pub merge: Option<MergeOut>,
    /// Start timestamp of TiDB's `FLASHBACK CLUSTER`, while that keeps other writers out.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub flashback_ts: Option<Decimal>,
}

impl RegionOut {
    /// Converts `route`, showing its keys in `enc`.
    #[must_use]
    pub fn new(route: &RegionRoute, enc: Enc) -> Self {
        Self {
            id: route.region.id.get(),
            range: RangeOut::new(&route.region.range, enc),
            epoch: route.region.epoch.into(),
            peers: route.region.peers.iter().map(PeerOut::from).collect(),
            leader: route.leader.as_ref().map(PeerOut::from),
            down: ids(&route.down),
            without_room: ids(&route.without_room),
            pending: ids(&route.pending),
            approximate_bytes: route.approximate_bytes,
            approximate_keys: route.approximate_keys,
            load: route.load.into(),
            merge: MergeOut::new(route.region.merge),
            flashback_ts: route.region.merge.fence().map(|ts| Decimal(ts.get())),
        }
    }
}

fn ids(peers: &[PeerId]) -> Vec<u64> {
    peers.iter().map(|peer| peer.get()).collect()
}

/// A page of Regions.
#[derive(Debug, Serialize, ToSchema)]
pub struct RegionsOut {
    /// Regions, in key order or by load.
    pub items: Vec<RegionOut>,
    /// Cursor for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// How much of the leader's log a replica is known to have.
#[derive(Debug, Serialize, ToSchema)]
pub struct MatchedOut {
    /// Id of the replica.
    pub peer: u64,
    /// Id of the Store that holds the replica.
    pub store: u64,
    /// Last log index that the replica is known to have.
    #[schema(value_type = String)]
    pub index: Decimal,
}

/// A replica's self-reported state.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum ReplicaOut {
    /// The replica responded.
    Known {
        /// Id of the Store that holds the replica.
        store: u64,
        /// Current term.
        #[schema(value_type = String)]
        term: Decimal,
        /// First index of its log.
        #[schema(value_type = String)]
        first_index: Decimal,
        /// Last index of its log.
        #[schema(value_type = String)]
        last_index: Decimal,
        /// Last index that it knows to be committed.
        #[schema(value_type = String)]
        committed: Decimal,
        /// Last index that it has applied.
        #[schema(value_type = String)]
        applied: Decimal,
        /// Whether it is the leader and holds a valid lease.
        lease_valid: bool,
        /// Leader only: progress of each replica.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        matched: Vec<MatchedOut>,
    },
    /// The replica did not respond.
    Failed {
        /// Id of the Store that holds the replica.
        store: u64,
        /// What went wrong.
        error: String,
    },
}

impl From<&PeerStatus> for ReplicaOut {
    fn from(status: &PeerStatus) -> Self {
        let matched = status.matched.iter().map(|(peer, index)| MatchedOut {
            peer: peer.id.get(),
            store: peer.store.get(),
            index: Decimal(index.get()),
        });
        Self::Known {
            store: status.peer.store.get(),
            term: Decimal(status.term.get()),
            first_index: Decimal(status.first_index.get()),
            last_index: Decimal(status.last_index.get()),
            committed: Decimal(status.committed.get()),
            applied: Decimal(status.applied.get()),
            lease_valid: status.lease_valid,
            matched: matched.collect(),
        }
    }
}

/// A Region and the state of its replicas.
#[derive(Debug, Serialize, ToSchema)]
pub struct RegionDetail {
    /// The Region.
    #[serde(flatten)]
    pub region: RegionOut,
    /// Current state of each replica.
    pub replicas: Vec<ReplicaOut>,
}

/// A replica that was released from quarantine.
#[derive(Debug, Serialize, ToSchema)]
pub struct ReleasedOut {
    /// Id of the Region.
    pub region: u64,
    /// Id of the Store.
    pub store: u64,
    /// Always true.
    pub released: bool,
}

/// A block of timestamps allocated by the timestamp oracle.
#[derive(Debug, Serialize, ToSchema)]
pub struct TimestampsOut {
    /// The largest timestamp in the block.
    #[schema(value_type = String)]
    pub ts: Decimal,
    /// Number of timestamps. They are consecutive and end at `ts`.
    pub count: u32,
}
