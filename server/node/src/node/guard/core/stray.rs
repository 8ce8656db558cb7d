//! The reasons for which a node must not run.
use serde::{Deserialize, Serialize};
use troupe_types::{NodeId, StoreId};

const PAGE: &str = "See docs/operating/accidents.md";

/// What is wrong with a node's data directories, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Stray {
    /// Two directories have run as one Store, and the cluster knows the other.
    #[error(
        "this data directory is a copy of Store {store}, which has since run at {address}. To add a node, \
         start it with an empty directory and --join; to copy a whole cluster, use `troupe clone`. \
         {PAGE}#a-node-was-copied"
    )]
    Copied { store: StoreId, address: String },
    /// The directory lacks votes or entries that other nodes rely on.
    #[error(
        "Store {store} was rolled back: other nodes have seen a later state of its data directory. Put the \
         latest state back, or run `troupe ctl store drain {store}` and start with an empty directory and \
         --join. {PAGE}#a-node-was-rolled-back"
    )]
    RolledBack { store: StoreId },
    /// A node that would be a cluster by itself has the addresses of another cluster's member.
    #[error(
        "the cluster at {caller} expects its node {node} at these addresses, but that node's data is not here. \
         Mount its disk, or run `troupe ctl store drain {store}` and start with an empty directory and \
         --join {caller}. If this directory has served clients, keep it: their writes are nowhere else. To \
         run it as a separate cluster, pass --new-cluster. {PAGE}#a-node-lost-its-disk"
    )]
    Wiped { node: NodeId, store: StoreId, caller: String },
    /// The survivors of a lost majority have gone on under a new cluster id.
    #[error(
        "this node's cluster was recovered without it. If the plan lists it as a survivor, run \
         `troupe recover apply` here; otherwise start with empty directories and --join. \
         {PAGE}#a-majority-is-lost"
    )]
    LeftOut,
    /// The Store was removed or given up while it was away.
    #[error(
        "Store {store} was removed from the cluster, so its replicas are out of date. Start with an empty \
         directory in its place and --join. {PAGE}#a-node-lost-its-disk"
    )]
    Removed { store: StoreId },
}

impl Stray {
    /// Returns whether this is about the directory of Store `id`. The node's others may be intact.
    pub(super) fn concerns(&self, id: StoreId) -> bool {
        match self {
            Self::Copied { store, .. } | Self::RolledBack { store } | Self::Removed { store } => {
                *store == id
            }
            Self::Wiped { .. } | Self::LeftOut => true,
        }
    }
}
