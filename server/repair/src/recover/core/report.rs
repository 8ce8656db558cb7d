//! What a surviving Store holds. A report names keys, but contains no values or secrets.
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use troupe_storage::region_state::StoreIdent;
use troupe_types::access::Digest;
use troupe_types::pd::{NodeInfo, StoreInfo};
use troupe_types::{
    ClusterId, Key, LogIndex, PeerId, Region, StoreId, Term, Timestamp, UnixMillis,
};

/// An entry of a Raft log. The order is that of Raft's elections.
pub type Position = (Term, LogIndex);

/// One Store, as it is after replaying its logs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    pub ident: StoreIdent,
    /// Changes whenever a replica or a log does.
    pub fingerprint: u64,
    pub collected_at: UnixMillis,
    /// It has begun to apply a plan, and cannot start until it finishes one.
    pub is_interrupted: bool,
    /// The ids that the cluster had before earlier recoveries.
    pub former_clusters: BTreeSet<ClusterId>,
    /// The Stores that those recoveries left out.
    pub fenced: BTreeSet<StoreId>,
    pub replicas: Vec<Replica>,
    /// Empty unless the Store has a replica of the system Region.
    pub pd: PdSummary,
    /// The highest term and index in the system Region's log, which may outlive its replica.
    pub system_log: Position,
    pub files: NodeFiles,
}

/// A node's copies of PD's state. They may be newer than any surviving replica of PD.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeFiles {
    pub nodes: Vec<(NodeInfo, Vec<StoreId>)>,
    pub settings: BTreeMap<String, String>,
    pub revoked_keys: BTreeSet<Digest>,
}

/// The rows of PD that a plan depends on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PdSummary {
    pub nodes: Vec<NodeInfo>,
    pub stores: Vec<StoreInfo>,
    pub ids: u64,
    pub tso_ms: u64,
}

/// A replica that has data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Replica {
    pub peer: PeerId,
    pub region: Region,
    pub applied: Position,
    /// The end of its log. If part of that cannot be applied, this is `applied`.
    pub last: Position,
    /// Its log holds no change of range or members that the stopped Store has yet to apply.
    pub is_settled: bool,
    /// It may lack entries that it acknowledged: they cannot be applied, or its disk was rolled back.
    pub is_stuck: bool,
    pub was_quarantined: bool,
    /// The highest timestamp in its locks and commit records.
    pub newest: Timestamp,
    /// Its share of the transactions that hold locks on this Store.
    pub transactions: Vec<Transaction>,
}

/// What is left of a transaction that was committing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    pub start_ts: Timestamp,
    pub primary: Key,
    pub is_async: bool,
    pub is_primary_committed: bool,
    pub locked_keys: u64,
    pub committed_keys: u64,
}
