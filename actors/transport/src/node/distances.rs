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

    /// Returns the round trips on the direct links, or none if all nodes are near.
    #[must_use]
    pub fn direct_round_trips(&self) -> Vec<(NodeId, Duration)> {
        let all = self.0.round_trips.lock().clone();
        all.into_iter().filter(|(node, _)| self.relay_to(*node).is_none()).collect()
    }

    /// Makes connections for each advertised address in `detours` go to the address beside it. Only the
    /// first call counts.
    pub fn set_detours(&self, detours: BTreeMap<String, String>) {
        self.0.detours.get_or_init(|| detours);
    }

    pub(crate) fn way_to<'a>(&'a self, address: &'a str) -> &'a str {
        self.0.detours.get().and_then(|it| it.get(address)).map_or(address, String::as_str)
    }

    /// Replaces the measurements.
    pub fn set_round_trips(&self, round_trips: impl IntoIterator<Item = (NodeId, Duration)>) {
        let all = BTreeMap::from_iter(round_trips);
        let far: BTreeMap<_, _> =
            all.iter().filter(|(_, it)| **it >= FAR).map(|(a, b)| (*a, *b)).collect();
        *self.0.round_trips.lock() = if far.is_empty() { BTreeMap::new() } else { all };
        if **self.0.distances.load() != far {
            self.0.distances.store(Arc::new(far));
        }
    }
}
