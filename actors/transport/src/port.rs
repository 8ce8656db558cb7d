//! A node's interface to the network. It is a trait so the simulator can supply its own.
use futures::future::BoxFuture;
use std::path::PathBuf;
use troupe_runtime::observe::{Query, Report};
use troupe_types::moment::Moment;
use troupe_types::pd::{PdRequest, PdResult};
use troupe_types::raft_message::{RaftEnvelope, SnapshotManifest};
use troupe_types::request::{RegionRequest, RegionResult};
use troupe_types::support::{SupportAnswer, SupportRequest};
use troupe_types::{NodeId, StoreId, TraceTags};

/// A snapshot in transit: the Raft message, the manifest and the directory that holds the files.
#[derive(Clone, Debug)]
pub struct OutgoingSnapshot {
    /// Carries the `MsgSnapshot`; its snapshot data is the encoded manifest.
    pub envelope: RaftEnvelope,
    pub manifest: SnapshotManifest,
    /// The directory containing the files, named `0`, `1`, … in manifest order.
    pub folder: PathBuf,
}

/// A failure to deliver a request or snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// No address is known for the node or Store.
    #[error("the destination's address is unknown")]
    UnknownAddress,
    /// There is no connection, so nothing was sent.
    #[error("no connection: {why}")]
    Unreachable { why: String },
    /// The request was sent, but no response arrived.
    #[error("the connection broke after the request was sent: {why}")]
    Broken { why: String },
    /// The receiver rejected the request.
    #[error("the receiver rejected the request: {why}")]
    Refused { why: String },
}

/// Sends messages and requests to other nodes. Every call completes by its `deadline`.
pub trait Transport: Send + Sync + 'static {
    /// Sends Raft messages to Store `to`, in order but unreliably. Never blocks: if the outbox is
    /// full, messages are dropped and counted. Peers learn of losses through `Unreachable` reports.
    fn send_raft(&self, to: StoreId, messages: Vec<RaftEnvelope>, tags: TraceTags);

    /// Sends a snapshot. Completes when the receiver has all the files and has delivered the Raft
    /// message to its replica.
    fn send_snapshot(
        &self,
        to: StoreId,
        snapshot: OutgoingSnapshot,
    ) -> BoxFuture<'static, Result<(), TransportError>>;

    /// Forwards `request` to the remote node that runs `request.store`.
    ///
    /// A request is delivered at most once, and never after [`TransportError::Unreachable`].
    /// The error shows whether the request was sent. If a write was sent, it is `OutcomeUnknown`.
    fn call_region(
        &self,
        request: RegionRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<RegionResult, TransportError>>;

    /// Sends a request to the PD at another node's gRPC address.
    fn call_pd(
        &self,
        address: &str,
        request: PdRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<PdResult, TransportError>>;

    /// Asks Store `to` for support. Returns `None` if its build knows nothing of support.
    fn ask_support(
        &self,
        to: StoreId,
        request: SupportRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<Option<SupportAnswer>, TransportError>>;

    /// Makes a round trip to `node`, through the node `via` if there is one. All other traffic takes
    /// the path that [`relay_to`](crate::node::SharedDirectory::relay_to) names when it is sent.
    ///
    /// A transport that refuses, as by default, is never asked to use a relay.
    fn probe(
        &self,
        _node: NodeId,
        _via: Option<NodeId>,
        _deadline: Moment,
    ) -> BoxFuture<'static, Result<(), TransportError>> {
        Box::pin(async { Err(TransportError::Refused { why: "there are no relays".to_owned() }) })
    }

    /// Asks `node` about itself.
    fn inspect(
        &self,
        node: NodeId,
        query: Query,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<Report, TransportError>>;
}
