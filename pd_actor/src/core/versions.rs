//! The [cluster version](troupe_types::version). It follows from the rows of nodes and Stores, so it is as
//! durable as they are, and a leader of any build keeps it up to date.
use super::rows::State;
use super::serving::refuse;
use std::collections::BTreeSet;
use troupe_types::Code;
use troupe_types::pd::{NodeInfo, PdError, StoreState};
use troupe_types::version::{ClusterVersion, Feature};

impl State {
    /// Returns the node of each Store that has not been removed. A node that is down may return, so it counts.
    fn store_owners(&self) -> impl Iterator<Item = &NodeInfo> {
        let stores = self.stores.values().filter(|store| store.state != StoreState::Removed);
        stores.filter_map(|store| self.nodes.get(&store.node))
    }

    /// Returns whether every member supports `feature`.
    #[must_use]
    pub fn allows(&self, feature: Feature) -> bool {
        ClusterVersion::of(self.store_owners()).allows(feature)
    }

    /// Refuses a request that needs `feature`, unless every member supports it.
    pub fn require(&self, feature: Feature) -> Result<(), PdError> {
        let old = self.store_owners().filter(|node| !node.supports().allows(feature));
        let old: BTreeSet<_> = old.map(|node| node.id).collect();
        if old.is_empty() {
            return Ok(());
        }
        let detail = format!(
            "this needs cluster version {}; first upgrade or remove these nodes: {}",
            feature.since(),
            Vec::from_iter(old.iter().map(ToString::to_string)).join(", ")
        );
        refuse(Code::OperatorConflict, detail)
    }

    /// Refuses a node that would lower the cluster version.
    pub fn check_version(&self, node: &NodeInfo) -> Result<(), PdError> {
        let admitted = ClusterVersion::of(self.store_owners()).admit(node);
        admitted.or_else(|detail| refuse(Code::BadParameter, detail))
    }
}
