//! Takes over the rows that a clone has inherited. `troupe clone` cannot change them, because
//! each stopped replica is at a different point in its log.
use super::bootstrap::BootstrapPlan;
use super::rows::ClusterRow;
use super::serving::Serving;
use troupe_types::pd::NodeInfo;

impl Serving {
    /// If the rows belong to another cluster than `plan`, renames it and forgets its nodes' addresses.
    pub(super) fn adopt_if_cloned(&mut self, plan: &BootstrapPlan) {
        let Some(row) = self.state.cluster.clone().filter(|row| row.cluster != plan.cluster) else {
            return;
        };
        for node in self.state.nodes.clone().into_values() {
            let (grpc_address, http_address) = Default::default();
            self.put_node(NodeInfo { grpc_address, http_address, ..node });
        }
        self.put_node(plan.node.clone());
        self.put_cluster(ClusterRow { cluster: plan.cluster, name: plan.name.clone(), ..row });
    }
}
