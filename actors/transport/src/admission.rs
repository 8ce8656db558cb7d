//! Admission control for the gRPC server: checks the sender before allocating for its message.
//!
//! Each request carries the sender's cluster id in a header. Non-members, such as joining nodes, may
//! send only small messages. With TLS, the headers must also fit the certificate.
use super::clients::{ClientApi, Remote};
use super::options::ServerOptions;
use super::sender::Sender;
use super::server::ServerParts;
use super::service::NodeService;
use super::wire::proto::node_server::NodeServer;
use super::wire::{CLUSTER_HEADER, LINEAGE_HEADER, MAX_MESSAGE_BYTES, SENDER_HEADER};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::metadata::MetadataMap;
use troupe_types::pd::NodeInfo;
use troupe_types::{StoreId, codec};

/// Maximum size of a message from a non-member.
const MAX_NON_MEMBER_BYTES: usize = 64 << 10;

const NODE_PATHS: &str = "/troupe.node.v1.Node/";
const GREET_PATH: &str = "/troupe.node.v1.Node/Greet";
const QUESTION_PATH: &str = "/troupe.node.v1.Node/Question";
const PD_PATH: &str = "/troupe.node.v1.Node/Pd";
const RAFT_PATH: &str = "/troupe.node.v1.Node/Raft";

/// Wraps the node service with separate message size limits for members and non-members.
#[derive(Clone)]
pub(super) struct Admission {
    parts: Arc<ServerParts>,
    members: NodeServer<NodeService>,
    non_members: NodeServer<NodeService>,
    /// Gets every request, on a port that is not meant for nodes.
    only_clients: Option<Arc<dyn ClientApi>>,
}

impl Admission {
    pub(super) fn new(service: NodeService) -> Self {
        let parts = service.parts.clone();
        let members = NodeServer::new(service.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let non_members = NodeServer::new(service).max_decoding_message_size(MAX_NON_MEMBER_BYTES);
        Self { parts, members, non_members, only_clients: None }
    }

    pub(super) fn only_for(&self, clients: Arc<dyn ClientApi>) -> Self {
        Self { only_clients: Some(clients), ..self.clone() }
    }

    pub(super) fn options(&self) -> &ServerOptions {
        &self.parts.options
    }

    /// Returns the round trip to the node at the other end of a connection, if that is far.
    pub(super) fn distance_to(&self, remote: &Remote) -> Option<Duration> {
        let directory = &self.parts.directory;
        directory
            .has_far_nodes()
            .then(|| directory.distance_to(remote.presence.lock().as_ref()?.id))?
    }

    /// Passes `request` to the node service, or to the gateway for TiKV's clients.
    pub(super) fn call(
        &self,
        mut request: http::Request<Body>,
        remote: &Arc<Remote>,
    ) -> BoxFuture<'static, http::Response<Body>> {
        if let Some(clients) = &self.only_clients {
            return clients.call(request, remote.clone());
        }
        let refuse = |status: Status| std::future::ready(status.into_http()).boxed();
        // A web page can send HTTP/1 to a local port, so that must never reach the node service.
        if request.version() != http::Version::HTTP_2
            || !request.uri().path().starts_with(NODE_PATHS)
        {
            return match &self.parts.clients {
                Some(clients) => clients.call(request, remote.clone()),
                None => refuse(Status::unimplemented("")),
            };
        }
        let sender = self.authenticate(&request, remote);
        // A node that is refused everything else may still ask why.
        if request.uri().path() == QUESTION_PATH
            && (sender.is_ok() || remote.certificate.as_ref().is_some_and(|it| it.is_of_node))
        {
            if sender.is_ok() && self.is_member(&request) {
                // The doorkeeper takes note of the sender, whatever its verdict.
                let _ = self.admit_member(&request, remote);
            }
            return self.non_members.clone().call(request).map(|Ok(response)| response).boxed();
        }
        let sender = match sender {
            Ok(sender) => sender,
            Err(why) => {
                if let Some((tls, from)) = self.parts.tls.as_ref().zip(remote.address) {
                    tls.log_refusal(from, &why);
                }
                return refuse(Status::permission_denied(why));
            }
        };
        let is_member = self.is_member(&request) && !matches!(sender, Sender::Joining(_));
        request.extensions_mut().insert(sender);
        if is_member && let Err(why) = self.admit_member(&request, remote) {
            *remote.presence.lock() = None;
            return refuse(Status::permission_denied(why));
        }
        let service = if is_member { &self.members } else { &self.non_members };
        service.clone().call(request).map(|Ok(response)| response).boxed()
    }

    /// Asks the doorkeeper about the sender, and remembers its addresses. The error says why it is refused.
    fn admit_member(&self, request: &http::Request<Body>, remote: &Remote) -> Result<(), String> {
        let ServerParts { identity, directory, .. } = &*self.parts;
        if let Some((node, stores)) = sender_of(request) {
            let lineage = binary_header(request, LINEAGE_HEADER).unwrap_or_default();
            identity.admit(&node, &stores, &lineage)?;
            // An older build does not greet.
            if [GREET_PATH, RAFT_PATH].contains(&request.uri().path()) && node.id != identity.node()
            {
                // A node that was downgraded before it recorded the cluster version must not vote or lead.
                directory.cluster_version().admit(&node)?;
                *remote.presence.lock() = Some(directory.meet(node, stores));
            }
        }
        remote.admit_member();
        Ok(())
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
    codec::decode(&binary_header(request, SENDER_HEADER)?).ok()
}

fn binary_header(request: &http::Request<Body>, name: &'static str) -> Option<Bytes> {
    let mut header = http::HeaderMap::new();
    header.insert(name, request.headers().get(name)?.clone());
    MetadataMap::from_headers(header).get_bin(name)?.to_bytes().ok()
}
