//! The network runtime and the node's identity.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_types::{ClusterId, NodeId};

/// Runs all of a node's gRPC client and server work, on dedicated threads or on the actors' thread.
///
/// HTTP/2 framing costs more than any actor, so with spare cores it gets its own thread and never
/// delays the arbiter. With few cores, the cross-thread wake-ups (four per write) cost more than
/// that saves, so both share a thread. One dedicated thread is enough, since it handles batches.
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
        Ok(Self(Arc::new(Place::Own(Some(runtime)))))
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

/// This node's cluster and node ids, known only once it has joined. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Identity(Arc<Ids>);

#[derive(Debug, Default)]
struct Ids {
    cluster: AtomicU64,
    node: AtomicU64,
}

impl Identity {
    /// Creates the identity of a node that has not joined yet.
    #[must_use]
    pub fn unknown() -> Self {
        Self::default()
    }

    /// Creates an identity with known ids.
    #[must_use]
    pub fn of(cluster: ClusterId, node: NodeId) -> Self {
        let identity = Self::default();
        identity.set(cluster, node);
        identity
    }

    /// Sets both ids after the node has joined.
    pub fn set(&self, cluster: ClusterId, node: NodeId) {
        self.0.node.store(node.get(), Ordering::Release);
        self.0.cluster.store(cluster.get(), Ordering::Release);
    }

    /// Returns the cluster id, or 0 if it is not known yet.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        ClusterId(self.0.cluster.load(Ordering::Acquire))
    }

    /// Returns the node id, or 0 if it is not known yet.
    #[must_use]
    pub fn node(&self) -> NodeId {
        NodeId(self.0.node.load(Ordering::Acquire))
    }

    /// Returns whether `cluster` is this node's cluster. Always false before joining.
    #[must_use]
    pub fn is_ours(&self, cluster: u64) -> bool {
        cluster != 0 && cluster == self.cluster().get()
    }
}
