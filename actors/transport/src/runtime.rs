//! The network runtime and the node's identity.
use super::greeting::Doorkeeper;
use super::wire::{CLUSTER_HEADER, LINEAGE_HEADER, SENDER_HEADER};
use bytes::Bytes;
use std::fmt;
use std::sync::{Arc, OnceLock};
use tonic::metadata::BinaryMetadataValue;
use troupe_runtime::real_env::keep_blocking_thread;
use troupe_types::pd::NodeInfo;
use troupe_types::{ClusterId, NodeId, StoreId, codec};

/// Runs all of a node's gRPC client and server work, on dedicated threads or on the actors' thread.
///
/// HTTP/2 framing costs more than any actor, so with spare cores it gets its own thread and never
/// delays the arbiter. With few cores, the cross-thread wake-ups (four per write) cost more than
/// that saves, so both share a thread. A connection uses one thread at a time.
#[derive(Clone)]
pub struct NetRuntime(Arc<Place>);

enum Place {
    Own(Option<tokio::runtime::Runtime>),
    Shared(tokio::runtime::Handle),
}

impl NetRuntime {
    /// Starts `threads` threads. With 0, uses the caller's actix or tokio runtime instead.
    ///
    /// # Errors
    /// Fails if the OS cannot create a thread.
    pub fn start(threads: usize) -> std::io::Result<Self> {
        if threads == 0 {
            return Ok(Self(Arc::new(Place::Shared(tokio::runtime::Handle::current()))));
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .max_blocking_threads(8)
            .thread_name("net")
            .enable_all()
            .build()?;
        runtime.spawn(keep_blocking_thread());
        Ok(Self(Arc::new(Place::Own(Some(runtime)))))
    }

    /// Returns the number of threads that run its tasks.
    pub(super) fn threads(&self) -> usize {
        self.handle().metrics().num_workers()
    }

    /// Returns a handle for spawning tasks.
    #[must_use]
    pub fn handle(&self) -> tokio::runtime::Handle {
        match &*self.0 {
            Place::Own(runtime) => {
                runtime.as_ref().expect("invariant: only drop takes the runtime").handle().clone()
            }
            Place::Shared(handle) => handle.clone(),
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // Dropping a runtime blocks on its threads, which panics inside another runtime.
        if let Self::Own(runtime) = self
            && let Some(runtime) = runtime.take()
        {
            runtime.shutdown_background();
        }
    }
}

/// This node's ids and addresses, known only once it has joined. Cheap to clone.
#[derive(Clone, Default)]
pub struct Identity {
    ids: Arc<OnceLock<Ids>>,
    doorkeeper: Arc<OnceLock<Arc<dyn Doorkeeper>>>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identity").field(&self.ids).finish()
    }
}

#[derive(Debug)]
struct Ids {
    cluster: ClusterId,
    node: NodeId,
    /// The value of [`SENDER_HEADER`].
    sender: BinaryMetadataValue,
}

impl Identity {
    /// Creates the identity of a node that has not joined yet.
    #[must_use]
    pub fn unknown() -> Self {
        Self::default()
    }

    /// Sets the identity after the node has joined. Later calls have no effect.
    pub fn set(&self, cluster: ClusterId, node: &NodeInfo, stores: &[StoreId]) {
        let sender = BinaryMetadataValue::from_bytes(&codec::encode(&(node, stores)));
        let _ = self.ids.set(Ids { cluster, node: node.id, sender });
    }

    /// Returns the cluster id, or 0 if it is not known yet.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.ids.get().map_or(ClusterId(0), |ids| ids.cluster)
    }

    /// Returns the node id, or 0 if it is not known yet.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.ids.get().map_or(NodeId(0), |ids| ids.node)
    }

    /// Makes `doorkeeper` check other nodes. Until then, all are admitted. Later calls have no effect.
    pub fn set_doorkeeper(&self, doorkeeper: Arc<dyn Doorkeeper>) {
        let _ = self.doorkeeper.set(doorkeeper);
    }

    pub(super) fn doorkeeper(&self) -> Option<&Arc<dyn Doorkeeper>> {
        self.doorkeeper.get()
    }

    pub(super) fn lineage(&self) -> Bytes {
        self.doorkeeper().map(|it| it.lineage()).unwrap_or_default()
    }

    pub(super) fn admit(
        &self,
        node: &NodeInfo,
        stores: &[StoreId],
        lineage: &[u8],
    ) -> Result<(), String> {
        self.doorkeeper().map_or(Ok(()), |it| it.admit(node, stores, lineage))
    }

    /// Returns this node's encoded entry in the directory.
    pub(super) fn description(&self) -> Bytes {
        self.ids.get().and_then(|ids| ids.sender.to_bytes().ok()).unwrap_or_default()
    }

    /// Wraps `message` in a request whose headers say who sends it.
    pub(super) fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(ids) = self.ids.get() {
            request.metadata_mut().insert(CLUSTER_HEADER, ids.cluster.get().into());
            request.metadata_mut().insert_bin(SENDER_HEADER, ids.sender.clone());
            let lineage = BinaryMetadataValue::from_bytes(&self.lineage());
            request.metadata_mut().insert_bin(LINEAGE_HEADER, lineage);
        }
        request
    }

    /// Returns whether `cluster` is this node's cluster. Always false before joining.
    #[must_use]
    pub fn is_ours(&self, cluster: u64) -> bool {
        cluster != 0 && cluster == self.cluster().get()
    }
}
