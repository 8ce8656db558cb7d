//! Admission control for the gRPC server: checks the sender before allocating for its message.
//!
//! Each request carries the sender's cluster id in a header. Non-members, such as joining nodes, may
//! send only small messages. Connections that have never carried a member's request are limited in
//! number, and the oldest are closed first.
use super::server::ServerParts;
use super::service::NodeService;
use super::wire::proto::node_server::NodeServer;
use super::wire::{CLUSTER_HEADER, MAX_MESSAGE_BYTES, SENDER_HEADER};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic::transport::server::TcpConnectInfo;
use troupe_types::pd::NodeInfo;
use troupe_types::{StoreId, codec};

/// Maximum size of a message from a non-member.
const MAX_NON_MEMBER_BYTES: usize = 64 << 10;
/// Maximum number of connections that have not yet carried a member's request.
const MAX_UNVERIFIED: usize = 64;

/// Connections that have not yet carried a member's request, oldest first. Each entry holds a
/// duplicate handle to the socket.
#[derive(Default)]
pub(super) struct UnverifiedConnections(Mutex<VecDeque<(SocketAddr, std::net::TcpStream)>>);

impl UnverifiedConnections {
    /// Adds a new connection. If there are too many, the oldest is shut down.
    ///
    /// # Errors
    /// Fails if the client has disconnected or the process is out of file descriptors.
    pub(super) fn add(&self, socket: &TcpStream) -> std::io::Result<()> {
        let handle = socket.as_fd().try_clone_to_owned()?.into();
        let mut list = self.0.lock();
        list.push_back((socket.peer_addr()?, handle));
        if list.len() > MAX_UNVERIFIED
            && let Some((_, oldest)) = list.pop_front()
        {
            // Fails only if the connection is already closed.
            let _ = oldest.shutdown(Shutdown::Both);
        }
        Ok(())
    }

    fn remove(&self, address: SocketAddr) {
        self.0.lock().retain(|(other, _)| *other != address);
    }
}

/// Wraps the node service with separate message size limits for members and non-members.
#[derive(Clone)]
pub(super) struct Admission {
    parts: Arc<ServerParts>,
    unverified: Arc<UnverifiedConnections>,
    members: NodeServer<NodeService>,
    non_members: NodeServer<NodeService>,
}

impl Admission {
    pub(super) fn new(service: NodeService, unverified: Arc<UnverifiedConnections>) -> Self {
        let parts = service.parts.clone();
        let members = NodeServer::new(service.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let non_members = NodeServer::new(service).max_decoding_message_size(MAX_NON_MEMBER_BYTES);
        Self { parts, unverified, members, non_members }
    }

    fn is_member(&self, request: &http::Request<Body>) -> bool {
        let cluster = request.headers().get(CLUSTER_HEADER);
        let cluster = cluster.and_then(|cluster| cluster.to_str().ok()?.parse().ok());
        cluster.is_some_and(|cluster| self.parts.identity.is_ours(cluster))
    }
}

/// Returns the node that opens a Raft stream, and its Stores.
fn sender_of(request: &http::Request<Body>) -> Option<(NodeInfo, Vec<StoreId>)> {
    request.headers().get(SENDER_HEADER)?;
    let metadata = MetadataMap::from_headers(request.headers().clone());
    codec::decode(&metadata.get_bin(SENDER_HEADER)?.to_bytes().ok()?).ok()
}

impl NamedService for Admission {
    const NAME: &'static str = <NodeServer<NodeService> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for Admission {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = <NodeServer<NodeService> as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if !self.is_member(&request) {
            return self.non_members.call(request);
        }
        let connection = request.extensions().get::<TcpConnectInfo>();
        if let Some(address) = connection.and_then(TcpConnectInfo::remote_addr) {
            self.unverified.remove(address);
        }
        if let Some((node, stores)) = sender_of(&request) {
            self.parts.directory.introduce(node, stores);
        }
        self.members.call(request)
    }
}
