//! State and interfaces shared within a node: the cluster directory, PD and the local Stores.
use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use troupe_types::access::Access;
use troupe_types::codec::{self, encode};
use troupe_types::moment::Moment;
use troupe_types::pd::{NodeInfo, PdRequest, PdResult};
use troupe_types::raw_value::value_hash;
use troupe_types::request::{RegionRequest, RegionResult, RegionTarget};
use troupe_types::support::{SupportAnswer, SupportRequest};
use troupe_types::txn::session::{SessionRequest, SessionResult};
use troupe_types::version::{ClusterVersion, Feature};
use troupe_types::{
    Key, NodeId, ReadCommand, ReadReply, Region, RegionError, RegionId, StoreId, Term, Timestamp,
};

mod distances;
mod presence;
mod relays;
mod snapshot;

pub use presence::Presence;
pub use snapshot::{Freshness, Lender, LentSnapshot, SnapshotRefusal, SnapshotRequest};

/// The cluster's nodes and their Stores, as last reported by PD or by the nodes themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Directory {
    pub nodes: BTreeMap<NodeId, NodeInfo>,
    pub stores: BTreeMap<StoreId, NodeId>,
    /// All nodes in PD's order, which lists the nodes that run PD first.
    pub order: Vec<NodeId>,
    /// Hash of the other fields; 0 until PD has sent a list.
    pub version: u64,
}

impl Directory {
    /// Builds a directory from PD's node list.
    #[must_use]
    pub fn from_list(list: &[(NodeInfo, Vec<StoreId>)]) -> Self {
        let mut directory = Self::default();
        for (node, stores) in list {
            directory.nodes.insert(node.id, node.clone());
            directory.stores.extend(stores.iter().map(|store| (*store, node.id)));
            directory.order.push(node.id);
        }
        let all = (&directory.nodes, &directory.stores, &directory.order);
        directory.version = value_hash(&encode(&all));
        directory
    }

    /// Converts the directory back to PD's node list.
    #[must_use]
    pub fn to_list(&self) -> Vec<(NodeInfo, Vec<StoreId>)> {
        let mut stores: BTreeMap<NodeId, Vec<StoreId>> = BTreeMap::new();
        self.stores.iter().for_each(|(store, node)| stores.entry(*node).or_default().push(*store));
        let entry = |node: &NodeInfo| (node.clone(), stores.remove(&node.id).unwrap_or_default());
        self.in_order().map(entry).collect()
    }

    /// Returns all nodes, starting with those that run PD.
    pub fn in_order(&self) -> impl Iterator<Item = &NodeInfo> {
        self.order.iter().filter_map(|id| self.nodes.get(id))
    }

    /// Returns the node that runs `store`.
    #[must_use]
    #[inline]
    pub fn node_of(&self, store: StoreId) -> Option<&NodeInfo> {
        self.nodes.get(self.stores.get(&store)?)
    }
}

/// A node's shared copy of the directory and the cluster version. Reads are lock-free.
#[derive(Clone, Debug, Default)]
pub struct SharedDirectory(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    directory: ArcSwap<Directory>,
    cluster_version: AtomicU8,
    present: parking_lot::Mutex<presence::Present>,
    relays: relays::Relays,
    /// The round trip to each far node.
    distances: ArcSwap<BTreeMap<NodeId, Duration>>,
    /// The round trip to each measured node, if any is far.
    round_trips: parking_lot::Mutex<BTreeMap<NodeId, Duration>>,
    /// See [`SharedDirectory::set_detours`].
    detours: std::sync::OnceLock<BTreeMap<String, String>>,
}

impl SharedDirectory {
    /// Returns whether every node is known to support `feature`. Once true, it stays true.
    #[must_use]
    #[inline]
    pub fn allows(&self, feature: Feature) -> bool {
        self.cluster_version().allows(feature)
    }

    /// Returns the highest cluster version that this node has heard of and supports.
    #[must_use]
    #[inline]
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion(self.0.cluster_version.load(Ordering::Relaxed))
    }

    /// Notes that PD has published `version`. An older version has no effect.
    pub fn raise_cluster_version(&self, version: ClusterVersion) {
        self.0.cluster_version.fetch_max(version.min(ClusterVersion::LATEST).0, Ordering::Relaxed);
    }

    /// Returns the current directory.
    #[must_use]
    #[inline]
    pub fn load(&self) -> Arc<Directory> {
        self.0.directory.load_full()
    }

    /// Replaces the directory, unless `list` is empty. Connected nodes keep their addresses.
    pub fn update(&self, list: &[(NodeInfo, Vec<StoreId>)]) {
        let present = self.0.present.lock();
        let directory = Directory::from_list(&present.correct(list));
        if !list.is_empty() && *self.0.directory.load_full() != directory {
            self.0.directory.store(Arc::new(directory));
        }
    }

    /// Adds a node that has connected, or updates its entry, until PD sends its list again. The two
    /// nodes may need each other to elect PD's leader, so they cannot wait for that list.
    pub fn introduce(&self, node: NodeInfo, stores: Vec<StoreId>) {
        let known = self.load();
        let has_address =
            known.nodes.get(&node.id).is_some_and(|it| it.grpc_address == node.grpc_address);
        if has_address && stores.iter().all(|store| known.stores.contains_key(store)) {
            return;
        }
        self.0.directory.rcu(|old| {
            let (mut list, entry) = (old.to_list(), (node.clone(), stores.clone()));
            match list.iter_mut().find(|(other, _)| other.id == node.id) {
                Some(known) => *known = entry,
                None => list.push(entry),
            }
            Directory::from_list(&list)
        });
    }
}

/// Serves PD requests while this node leads PD.
pub trait LocalPd: Send + Sync + 'static {
    /// Serves `request`, or fails with a leader hint.
    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult>;

    /// Returns a timestamp if one is available without sending a message.
    fn take_timestamp(&self) -> Option<Timestamp> {
        None
    }
}

/// Sends requests to the PD leader, wherever it runs.
pub trait PdCaller: Send + Sync + 'static {
    /// Sends `request` to the PD leader, retrying until `deadline`.
    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult>;

    /// Returns the round trip to the PD leader, if that is known and [far](SharedDirectory::distance_to).
    fn distance(&self) -> Option<Duration> {
        None
    }
}

/// Takes as many of `items` as fit in one call to PD. They contain keys, which may be long.
pub fn one_call<T: Serialize>(mut items: impl Iterator<Item = T>) -> Vec<T> {
    const MAX_BYTES: usize = 1 << 20;
    let (mut taken, mut bytes) = (Vec::new(), 0);
    while bytes < MAX_BYTES {
        let Some(item) = items.next() else { break };
        bytes += codec::encoded_bytes(&item);
        taken.push(item);
    }
    taken
}

/// Receives the changes to users and roles that other nodes publish.
pub trait AccessInbox: Send + Sync + 'static {
    /// Replaces this node's copy if `access` is newer.
    fn deliver(&self, access: Arc<Access>);
}

/// Serves Region-scoped requests for the Stores on this node.
pub trait RegionService: Send + Sync + 'static {
    /// Returns whether `store` is on this node.
    fn has_store(&self, store: StoreId) -> bool;

    /// Returns a Store on this node with a replica that holds `key`, and that replica's descriptor.
    fn region_of(&self, _key: &Key) -> Option<(StoreId, Arc<Region>)> {
        None
    }

    /// Returns the Store on this node that has the lease of `region` at `now`, and its term.
    fn leaseholder(&self, _region: RegionId, _now: Moment) -> Option<(StoreId, Term)> {
        None
    }

    /// Returns whether a Store on this node knows `store` to be sick or silent.
    fn is_ailing(&self, _store: StoreId) -> bool {
        false
    }

    /// Returns a timestamp that this node's replicas have resolved unless they lag, or 0 if there is none.
    fn resolved_ts(&self) -> Timestamp {
        Timestamp::ZERO
    }

    /// Returns whether the cluster keeps the history of raw keys.
    fn keeps_raw_history(&self) -> bool {
        false
    }

    /// Counts one more request for each of `keys` towards the load of `region`, if it is led here. They have
    /// been written as part of another request.
    fn count_writes(&self, _region: RegionId, _keys: &mut dyn Iterator<Item = Key>) {}

    /// Serves point reads from one snapshot, if this node has the Region's lease.
    /// A read gets no reply here if it would wait or fail, and the list may end early.
    fn get_at_once(&self, _target: RegionTarget, _gets: &[ReadCommand]) -> Vec<Option<ReadReply>> {
        Vec::new()
    }

    /// Returns a snapshot of a replica on this node, for the caller to read by itself.
    fn lend_snapshot(
        &self,
        _request: SnapshotRequest,
        _deadline: Moment,
    ) -> BoxFuture<'static, Result<LentSnapshot, SnapshotRefusal>> {
        Box::pin(async { Err(RegionError::WrongRecipient.into()) })
    }

    /// Serves `request` as part of the caller's current traces.
    fn serve(&self, request: RegionRequest, deadline: Moment) -> BoxFuture<'static, RegionResult>;
}

/// Serves the interactive transactions that this node owns.
pub trait SessionService: Send + Sync + 'static {
    /// Serves `request`. An error guarantees that the request had no effect.
    fn serve(
        &self,
        request: SessionRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<SessionResult, RegionError>>;
}

/// Receives the answer to a request for support.
pub type SupportReply = tokio::sync::oneshot::Receiver<Option<SupportAnswer>>;

/// Accepts incoming Raft messages for the Stores on this node.
pub trait RaftInbox: Send + Sync + 'static {
    /// Delivers `messages` to the replicas on `to`. A message for an unknown replica may create it.
    fn deliver(
        &self,
        to: StoreId,
        messages: Vec<troupe_types::raft_message::RaftEnvelope>,
        tags: troupe_types::TraceTags,
    );

    /// Delivers a snapshot whose files have been fully received and verified.
    fn deliver_snapshot(&self, to: StoreId, snapshot: crate::OutgoingSnapshot);

    /// Returns a directory for an incoming snapshot, on the same file system as Store `to`.
    fn snapshot_folder(&self, to: StoreId) -> Option<std::path::PathBuf>;

    /// Returns how the snapshot files of this node's `store` are encrypted on its disk.
    fn encryption(&self, _store: StoreId) -> troupe_storage::encryption::Encryption {
        troupe_storage::encryption::Encryption::default()
    }

    /// Passes a request for support to Store `to`, which answers `None` if it gives no support at
    /// all. The channel closes if the Store cannot answer.
    fn answer_support(&self, to: StoreId, request: SupportRequest) -> SupportReply;

    /// Reports that messages could not be delivered to Store `to`.
    fn report_unreachable(&self, to: StoreId);
}

#[cfg(test)]
mod tests;
