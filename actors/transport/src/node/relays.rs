//! Which nodes this one reaches through a relay. The [pathfinder](crate::relay) decides, and the
//! transport obeys.
use super::SharedDirectory;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use troupe_types::NodeId;

#[derive(Debug, Default)]
pub(super) struct Relays {
    chosen: ArcSwap<BTreeMap<NodeId, NodeId>>,
    doubted: Mutex<BTreeSet<NodeId>>,
    borders: Mutex<BTreeSet<BTreeSet<NodeId>>>,
}

impl SharedDirectory {
    /// Returns the relay of each node that has one.
    #[must_use]
    pub fn relays(&self) -> Arc<BTreeMap<NodeId, NodeId>> {
        self.0.relays.chosen.load_full()
    }

    /// Returns the node through which `node` is reached, or `None` if the path is direct.
    #[must_use]
    #[inline]
    pub fn relay_to(&self, node: NodeId) -> Option<NodeId> {
        self.0.relays.chosen.load().get(&node).copied()
    }

    /// Like [`Self::relay_to`], for the node at a gRPC address.
    pub(crate) fn relay_to_address(&self, address: &str) -> Option<NodeId> {
        let relays = self.0.relays.chosen.load();
        let is_there = |node: &NodeId| {
            self.0.directory.load().nodes.get(node).is_some_and(|it| it.grpc_address == address)
        };
        relays.iter().find(|(node, _)| is_there(node)).map(|(_, relay)| *relay)
    }

    pub(crate) fn set_relay(&self, node: NodeId, via: Option<NodeId>) {
        let mut relays = BTreeMap::clone(&self.relays());
        match via {
            Some(relay) => relays.insert(node, relay),
            None => relays.remove(&node),
        };
        self.0.relays.chosen.store(Arc::new(relays));
    }

    /// Asks for a closer look at the link to `node`: it is new, has broken, or may be losing packets.
    pub fn doubt_link(&self, node: NodeId) {
        self.0.relays.doubted.lock().insert(node);
    }

    /// Sets the groups of nodes whose traffic among each other must not be relayed by an outsider.
    pub fn set_borders(&self, borders: BTreeSet<BTreeSet<NodeId>>) {
        *self.0.relays.borders.lock() = borders;
    }

    pub(crate) fn borders_around(&self, node: NodeId) -> Vec<BTreeSet<NodeId>> {
        self.0.relays.borders.lock().iter().filter(|it| it.contains(&node)).cloned().collect()
    }

    pub(crate) fn take_doubted(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut *self.0.relays.doubted.lock())
    }

    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        self.load().nodes.get(&node).map(|it| it.grpc_address.clone())
    }

    pub(crate) fn node_at(&self, address: &str) -> Option<NodeId> {
        self.load().nodes.values().find(|it| it.grpc_address == address).map(|it| it.id)
    }
}
