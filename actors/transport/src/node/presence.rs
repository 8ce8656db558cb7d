//! While a node is connected, the addresses that it gave outrank those in PD's list.
//!
//! After most of PD's nodes have moved, its new leader publishes their old addresses. If the nodes
//! believed that list, they would lose each other before PD could store the new ones.
use super::SharedDirectory;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use troupe_types::pd::NodeInfo;
use troupe_types::{NodeId, StoreId};

/// Keeps a node's addresses in the directory. All connections from one node share it.
pub type Presence = Arc<NodeInfo>;

/// What each node has last said about itself.
#[derive(Debug, Default)]
pub(super) struct Present(BTreeMap<NodeId, Weak<NodeInfo>>);

impl Present {
    fn get(&self, node: NodeId) -> Option<Presence> {
        self.0.get(&node)?.upgrade()
    }

    /// Returns PD's `list` with the addresses of the connected nodes.
    pub(super) fn correct(
        &self,
        list: &[(NodeInfo, Vec<StoreId>)],
    ) -> Vec<(NodeInfo, Vec<StoreId>)> {
        let mut list = list.to_vec();
        for (node, _) in &mut list {
            if let Some(present) = self.get(node.id) {
                node.grpc_address.clone_from(&present.grpc_address);
                node.http_address.clone_from(&present.http_address);
            }
        }
        list
    }
}

impl SharedDirectory {
    /// Introduces `node`, and keeps its addresses until the result is dropped or it gives others.
    #[must_use]
    pub fn meet(&self, node: NodeInfo, stores: Vec<StoreId>) -> Presence {
        let mut present = self.0.present.lock();
        let same = present.get(node.id).filter(|known| **known == node);
        let presence = same.unwrap_or_else(|| Arc::new(node.clone()));
        present.0.insert(node.id, Arc::downgrade(&presence));
        self.introduce(node, stores);
        presence
    }

    /// Returns whether `node` has been connected to this one, and no longer is.
    #[must_use]
    pub fn has_hung_up(&self, node: NodeId) -> bool {
        self.0.present.lock().0.get(&node).is_some_and(|it| it.strong_count() == 0)
    }

    /// Returns the presence of `node`, if it is connected to this one.
    #[must_use]
    pub fn presence(&self, node: NodeId) -> Option<Presence> {
        self.0.present.lock().get(node)
    }
}
