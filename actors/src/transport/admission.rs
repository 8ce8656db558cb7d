//! Admission control for the gRPC server: checks the sender before allocating for its message.
//!
//! Each request carries the sender's cluster id in a header. Non-members, such as joining nodes, may
//! send only small messages. Connections that have never carried a member's request are limited in
//! number, and the oldest are closed first. With TLS, the headers must also fit the certificate.
use super::clients::{Remote, StrangerLimits};
use super::sender::Sender;
use super::server::ServerParts;
use super::service::NodeService;
use super::tls::Stream;
use super::wire::proto::node_server::NodeServer;
use super::wire::{CLUSTER_HEADER, MAX_MESSAGE_BYTES, SENDER_HEADER};
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::metadata::MetadataMap;
use tonic::transport::server::Connected;
use troupe_types::pd::NodeInfo;
use troupe_types::{StoreId, codec};

/// Maximum size of a message from a non-member.
const MAX_NON_MEMBER_BYTES: usize = 64 << 10;

const NODE_PATHS: &str = "/troupe.node.v1.Node/";
const PD_PATH: &str = "/troupe.node.v1.Node/Pd";
const RAFT_PATH: &str = "/troupe.node.v1.Node/Raft";

impl Connected for Stream {
    type ConnectInfo = Arc<Remote>;

    fn connect_info(&self) -> Arc<Remote> {
        Arc::new(Remote {
            address: self.socket().peer_addr().ok(),
            certificate: self.certificate().cloned(),
            is_admitted: self.is_admitted.clone(),
            ..Remote::default()
        })
    }
}

/// Connections that have not yet carried a member's request, oldest first. Each entry holds a
/// duplicate handle to the socket.
#[derive(Default)]
pub(super) struct UnverifiedConnections(Mutex<VecDeque<(SocketAddr, std::net::TcpStream)>>);

impl UnverifiedConnections {
    /// Adds a new connection. If there are too many, the oldest is shut down.
    ///
    /// # Errors
    /// Fails if the client has disconnected or the process is out of file descriptors.
    pub(super) fn add(&self, socket: &TcpStream, limit: usize) -> std::io::Result<()> {
        let handle = socket.as_fd().try_clone_to_owned()?.into();
        let mut list = self.0.lock();
        list.push_back((socket.peer_addr()?, handle));
        if list.len() > limit
            && let Some((_, oldest)) = list.pop_front()
        {
            // Fails only if the connection is already closed.
            let _ = oldest.shutdown(Shutdown::Both);
        }
        Ok(())
    }

    pub(super) fn remove(&self, address: SocketAddr) -> Option<std::net::TcpStream> {
        let mut list = self.0.lock();
        // An older entry may be that of a closed connection from the same port.
        let position = list.iter().rposition(|(other, _)| *other == address)?;
        list.remove(position).map(|(_, socket)| socket)
    }
}

/// Wraps the node service with separate message size limits for members and non-members.
#[derive(Clone)]
pub(super) struct Admission {
    parts: Arc<ServerParts>,
    limits: StrangerLimits,
    members: NodeServer<NodeService>,
    non_members: NodeServer<NodeService>,
}

impl Admission {
    pub(super) fn new(service: NodeService, limits: StrangerLimits) -> Self {
        let parts = service.parts.clone();
        let members = NodeServer::new(service.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let non_members = NodeServer::new(service).max_decoding_message_size(MAX_NON_MEMBER_BYTES);
        Self { parts, limits, members, non_members }
    }

    fn is_member(&self, request: &http::Request<Body>) -> bool {
        let cluster = request.headers().get(CLUSTER_HEADER);
        let cluster = cluster.and_then(|cluster| cluster.to_str().ok()?.parse().ok());
        cluster.is_some_and(|cluster| self.parts.identity.is_ours(cluster))
    }

    /// Returns the sender of `request`, or why it is refused.
    fn authenticate(
        &self,
        request: &http::Request<Body>,
        remote: &Remote,
    ) -> Result<Sender, String> {
        if self.parts.tls.is_none() {
            return Ok(Sender::Unchecked);
        }
        let certificate = remote.certificate.as_ref().ok_or("the sender has no certificate")?;
        let claim = sender_of(request);
        if claim.is_some() && !self.is_member(request) {
            return Err("the two nodes belong to different clusters".to_owned());
        }
        if claim.is_none() && request.uri().path() != PD_PATH {
            return Err("the sender has not joined the cluster".to_owned());
        }
        Sender::check(certificate, claim, &self.parts.directory.load())
    }
}

/// Returns the sender's own description of its node and Stores.
fn sender_of(request: &http::Request<Body>) -> Option<(NodeInfo, Vec<StoreId>)> {
    request.headers().get(SENDER_HEADER)?;
    let metadata = MetadataMap::from_headers(request.headers().clone());
    codec::decode(&metadata.get_bin(SENDER_HEADER)?.to_bytes().ok()?).ok()
}

impl Service<http::Request<Body>> for Admission {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = <NodeServer<NodeService> as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let remote = request.extensions_mut().remove::<Arc<Remote>>();
        let remote = remote.expect("invariant: tonic adds it to every request");
        // A web page can send HTTP/1 to a local port, so that must never reach the node service.
        if request.version() != http::Version::HTTP_2
            || !request.uri().path().starts_with(NODE_PATHS)
        {
            remote.limits.get_or_init(|| self.limits.clone());
            return match &self.parts.clients {
                Some(clients) => Box::pin(clients.call(request, remote).map(Ok)),
                None => Box::pin(std::future::ready(Ok(Status::unimplemented("").into_http()))),
            };
        }
        let sender = match self.authenticate(&request, &remote) {
            Ok(sender) => sender,
            Err(why) => {
                if let Some((tls, from)) = self.parts.tls.as_ref().zip(remote.address) {
                    tls.log_refusal(from, &why);
                }
                return Box::pin(std::future::ready(
                    Ok(Status::permission_denied(why).into_http()),
                ));
            }
        };
        let is_member = self.is_member(&request) && !matches!(sender, Sender::Joining(_));
        request.extensions_mut().insert(sender);
        if !is_member {
            return self.non_members.call(request);
        }
        if let Some(address) = remote.address {
            self.limits.1.remove(address);
        }
        if request.uri().path() == RAFT_PATH
            && let Some((node, stores)) = sender_of(&request)
        {
            self.parts.directory.introduce(node, stores);
        }
        self.members.call(request)
    }
}
