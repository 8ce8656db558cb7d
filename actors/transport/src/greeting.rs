//! What two nodes tell each other when a connection opens.
//!
//! ```text
//! caller ── Greet; its headers say who calls, as on every request ──► admission: check, remember
//!        ◄─ Greeting: who answers, and where it believes PD's nodes are ── check, remember
//! ```
//! Both sides thus learn each other's addresses, and the caller notices if a name or an old address
//! has led it to another node. An older build does not know the call, and is used unchecked.
use super::link::actor::LinkParts;
use super::sender::Sender;
use super::server::ServerParts;
use super::tls::Certificate;
use super::wire::proto;
use crate::node::Directory;
use bytes::Bytes;
use std::sync::Arc;
use troupe_types::pd::NodeInfo;
use troupe_types::{StoreId, codec};

/// PD runs on at most seven nodes. The rest is for a list that is out of date.
const MAX_CONTACTS: usize = 16;

/// Decides whether a process is the node that it claims to be, and not a copy or an earlier state of it.
pub trait Doorkeeper: Send + Sync + 'static {
    /// Returns what this node presents with each request and greeting.
    fn lineage(&self) -> Bytes;

    /// Checks a node before its request is served or its address believed. An older build presents
    /// an empty `lineage`.
    ///
    /// # Errors
    /// Says why the node is refused.
    fn admit(&self, node: &NodeInfo, stores: &[StoreId], lineage: &[u8]) -> Result<(), String>;

    /// Answers another node's doorkeeper, which may belong to any cluster or to none.
    fn answer(&self, question: &[u8]) -> Bytes;
}

/// The member that has answered a greeting.
#[derive(Clone, Debug)]
pub struct Greeted {
    pub node: NodeInfo,
    /// The [`contacts`] in its directory. They are hearsay, until a node answers there.
    pub contacts: Vec<String>,
}

/// Returns the gRPC addresses at which to look for PD's nodes.
#[must_use]
pub fn contacts(directory: &Directory) -> Vec<String> {
    let addresses = directory.in_order().map(|node| &node.grpc_address);
    addresses.filter(|address| !address.is_empty()).take(MAX_CONTACTS).cloned().collect()
}

/// Returns this node's greeting.
pub(super) fn own(parts: &ServerParts) -> proto::Greeting {
    proto::Greeting {
        sender: parts.identity.description(),
        lineage: parts.identity.lineage(),
        contacts: contacts(&parts.directory.load()),
    }
}

/// Checks the node that has answered as strictly as one that calls, and remembers its addresses.
///
/// Returns `None` if its certificate does not prove who it is. It is still worth asking: this node
/// may have missed a move, and only PD can tell it so.
pub(super) fn accept(
    parts: &LinkParts,
    greeting: proto::Greeting,
    certificate: Option<&Arc<Certificate>>,
) -> Result<Option<Greeted>, String> {
    let proto::Greeting { sender, lineage, mut contacts } = greeting;
    let (node, stores): (NodeInfo, Vec<StoreId>) =
        codec::decode(&sender).map_err(|error| format!("its greeting is malformed: {error}"))?;
    let claim = Some((node.clone(), stores.clone()));
    if parts.tls.is_some()
        && certificate.is_none_or(|it| Sender::check(it, claim, &parts.directory.load()).is_err())
    {
        return Ok(None);
    }
    parts.identity.admit(&node, &stores, &lineage)?;
    if node.id != parts.identity.node() {
        drop(parts.directory.meet(node.clone(), stores));
    }
    contacts.truncate(MAX_CONTACTS);
    Ok(Some(Greeted { node, contacts }))
}
