//! The [cluster version](troupe_types::version). It follows from the rows of nodes and Stores, so it is as
//! durable as they are, and a leader of any build keeps it up to date.
use super::rows::State;
use super::serving::refuse;
use troupe_types::Code;
use troupe_types::pd::{NodeInfo, PdError, StoreState};
use troupe_types::version::ClusterVersion;

impl State {
    /// Returns the node of each Store that has not been removed. A node that is down may return, so it counts.
    fn store_owners(&self) -> impl Iterator<Item = &NodeInfo> {
        let stores = self.stores.values().filter(|store| store.state != StoreState::Removed);
        stores.filter_map(|store| self.nodes.get(&store.node))
    }

    /// Returns the lowest version among the nodes that have Stores.
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::of(self.store_owners())
    }

    /// Refuses a node that would lower the cluster version.
    pub fn check_version(&self, node: &NodeInfo) -> Result<(), PdError> {
        let admitted = self.cluster_version().admit(node);
        admitted.or_else(|detail| refuse(Code::BadParameter, detail))
    }
}
