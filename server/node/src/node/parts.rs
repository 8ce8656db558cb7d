//! What a node is built from: its ports and its options.
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::background::gc::GcOptions;
use troupe_actors::client::kv_service::RowLimits;
use troupe_actors::client::txn_session::SessionOptions;
use troupe_actors::node::SharedDirectory;
use troupe_actors::replica::snapshot::SnapshotOptions;
use troupe_actors::replica::store::{StoreDisks, StoreOptions};
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::Transport;
use troupe_pd_actor::PdOptions;
use troupe_storage::region_state::StoreIdent;
use troupe_types::pd::NodeInfo;

/// Everything that differs between a real node and a simulated one.
pub struct NodeParts {
    pub env: Env,
    pub info: NodeInfo,
    /// One for each Store; at least one.
    pub data: Vec<DataDirectory>,
    pub transport: Arc<dyn Transport>,
    /// The nodes known so far, including this one.
    pub directory: SharedDirectory,
    /// Further gRPC addresses at which to look for PD.
    pub seeds: Vec<String>,
    pub options: NodeOptions,
}

/// An open data directory that belongs to a cluster.
pub struct DataDirectory {
    pub ident: StoreIdent,
    pub disks: StoreDisks,
    pub snapshot_folder: PathBuf,
}

/// The limits and timeouts of a node's components.
pub struct NodeOptions {
    pub store: StoreOptions,
    pub snapshots: SnapshotOptions,
    pub pd: PdOptions,
    pub sessions: SessionOptions,
    pub gc: GcOptions,
    /// How often timestamps are resolved; `None` for never.
    pub resolve_interval: Option<Duration>,
    /// Maximum bytes that one request may read.
    pub read_bytes: u64,
    pub row_limits: RowLimits,
    /// Memory budget shared by all requests.
    pub in_flight_bytes: u64,
    /// Pause between attempts to register with PD.
    pub register_retry: Duration,
    /// Applied to each of the node's Stores.
    pub labels: Vec<(String, String)>,
    pub new_cluster: NewCluster,
}

/// The settings of a new cluster. Only the node that creates the cluster uses them.
pub struct NewCluster {
    pub name: String,
    /// Voters per data Region.
    pub replicas: u32,
    /// Voters in the system Region.
    pub pd_replicas: u32,
    /// Number of Stores required before the data Regions are created.
    pub stores: u32,
    /// Initial Regions per key space.
    pub regions: u32,
    /// Further settings that all nodes must share, by `section.key`.
    pub settings: BTreeMap<String, String>,
}
