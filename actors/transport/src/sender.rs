//! Decides whom a connection may speak for. With TLS, a node is identified by the host that it
//! advertises, which its certificate must name.
use super::tls::Certificate;
use crate::node::Directory;
use std::sync::Arc;
use troupe_types::pd::access::AccessRequest;
use troupe_types::pd::homes::GeoRequest;
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::pd::{NodeInfo, PdRequest};
use troupe_types::{NodeId, StoreId};

/// Says why a removed node is refused.
pub const REVOKED: &str = "the certificate belongs to a node that was removed from the cluster";

/// The sender of a request.
#[derive(Clone, Debug)]
pub(super) enum Sender {
    /// This node does not use TLS, so it cannot check.
    Unchecked,
    /// A node that has no id yet, and may only ask to join.
    Joining(Arc<Certificate>),
    Member {
        node: NodeInfo,
        stores: Vec<StoreId>,
    },
}

impl Sender {
    /// Checks what the holder of `certificate` says about itself. The error says why it is refused.
    pub(super) fn check(
        certificate: &Arc<Certificate>,
        claim: Option<(NodeInfo, Vec<StoreId>)>,
        directory: &Directory,
    ) -> Result<Self, String> {
        if certificate.is_revoked {
            return Err(REVOKED.to_owned());
        }
        if !certificate.is_of_node {
            return Err("the certificate is a client's, not a node's".to_owned());
        }
        let Some((node, stores)) = claim else { return Ok(Self::Joining(certificate.clone())) };
        if !names_node(certificate, &node) {
            return Err(format!("the certificate does not name the addresses of node {}", node.id));
        }
        // The directory may be older than the sender, so an unknown node is accepted. The nodes of a
        // clone start without addresses.
        if let Some(known) = directory.nodes.get(&node.id)
            && !known.grpc_address.is_empty()
            && !certificate.names(&known.grpc_address)
        {
            return Err(wrong_host(node.id, &known.grpc_address));
        }
        let owner = |store: &StoreId| directory.stores.get(store).copied().unwrap_or(node.id);
        if let Some(store) = stores.iter().find(|store| owner(store) != node.id) {
            return Err(format!("Store {store} belongs to node {}", owner(store)));
        }
        Ok(Self::Member { node, stores })
    }

    /// Returns whether it may send messages in the name of `store`.
    pub(super) fn runs(&self, store: StoreId) -> bool {
        match self {
            Self::Unchecked => true,
            Self::Joining(_) => false,
            Self::Member { stores, .. } => stores.contains(&store),
        }
    }

    /// Returns whether it may speak as the node `id`.
    pub(super) fn is(&self, id: NodeId) -> bool {
        match self {
            Self::Unchecked => true,
            Self::Joining(_) => false,
            Self::Member { node, .. } => node.id == id,
        }
    }

    pub(super) fn check_runs(&self, store: StoreId) -> Result<(), tonic::Status> {
        if self.runs(store) {
            return Ok(());
        }
        Err(tonic::Status::permission_denied(format!("the sender does not run Store {store}")))
    }

    /// Returns whether it may send `request`. A member passes on its users' requests, but reports
    /// only on itself.
    pub(super) fn may_ask(&self, request: &PdRequest) -> bool {
        match (self, request) {
            (Self::Unchecked, _) => true,
            (Self::Joining(certificate), PdRequest::Join { node, .. }) => {
                names_node(certificate, node)
            }
            (Self::Joining(_), _) | (_, PdRequest::Join { .. }) => false,
            (Self::Member { node: own, .. }, PdRequest::Register { node, .. }) => node == own,
            (_, PdRequest::StoreHeartbeat { store, .. }) => self.runs(*store),
            (_, PdRequest::RegionHeartbeat { reports }) => {
                reports.iter().all(|report| self.runs(report.leader.store))
            }
            (_, PdRequest::Schedule(request)) => match **request {
                ScheduleRequest::ReportHealth { store, .. }
                | ScheduleRequest::ReportSilent { store, .. } => self.runs(store),
                _ => true,
            },
            (_, PdRequest::Geo(request)) => match **request {
                GeoRequest::ReportRoundTrips { store, .. } => self.runs(store),
                _ => true,
            },
            (Self::Member { node: own, .. }, PdRequest::Access(request)) => match **request {
                AccessRequest::Poll { node, .. } | AccessRequest::Renew { node, .. } => {
                    node == own.id
                }
                _ => true,
            },
            (Self::Member { .. }, _) => true,
        }
    }
}

fn names_node(certificate: &Certificate, node: &NodeInfo) -> bool {
    certificate.names(&node.grpc_address) && certificate.names(&node.http_address)
}

/// Says why a data directory of `node` cannot be used away from `address`.
#[must_use]
pub fn wrong_host(node: NodeId, address: &str) -> String {
    format!(
        "node {node} runs at {address}, and the certificate does not name that host; never start a copy of a \
         data directory, and to move a node, give it a certificate that names both hosts"
    )
}
