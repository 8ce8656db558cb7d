//! Which nodes are far from this one. The [pathfinder](crate::relay) measures that.
use super::SharedDirectory;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::{NodeId, StoreId};

/// The round trip from which a node is far. The zones of one region are a few milliseconds apart.
const FAR: Duration = Duration::from_millis(10);

impl SharedDirectory {
    /// Returns whether any node is far. If none is, distance needs no further thought.
    #[must_use]
    #[inline]
    pub fn has_far_nodes(&self) -> bool {
        !self.0.distances.load().is_empty()
    }

    /// Returns the round trip to `node` if it is far, and `None` if it is near or not measured yet.
    #[must_use]
    #[inline]
    pub fn distance_to(&self, node: NodeId) -> Option<Duration> {
        self.0.distances.load().get(&node).copied()
    }

    /// Like [`Self::distance_to`], for the node that runs `store`.
    #[must_use]
    pub fn distance_to_store(&self, store: StoreId) -> Option<Duration> {
        self.distance_to(*self.0.directory.load().stores.get(&store)?)
    }

    /// Like [`Self::distance_to`], for the node at a gRPC address.
    #[must_use]
    pub fn distance_to_address(&self, address: &str) -> Option<Duration> {
        self.has_far_nodes().then(|| self.distance_to(self.node_at(address)?))?
    }

    /// Replaces the measurements.
    pub fn set_round_trips(&self, round_trips: impl IntoIterator<Item = (NodeId, Duration)>) {
        let far: BTreeMap<_, _> = round_trips.into_iter().filter(|(_, it)| *it >= FAR).collect();
        if **self.0.distances.load() != far {
            self.0.distances.store(Arc::new(far));
        }
    }
}
