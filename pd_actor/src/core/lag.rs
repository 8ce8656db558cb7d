//! Estimates, from leaders' reports, how much data each lagging replica holds and is missing.
//!
//! If no other Store can take a lagging replica, it must be removed before its replacement is
//! added. These estimates show whether deleting its files frees enough space.
use std::collections::BTreeMap;
use troupe_types::pd::{RegionReport, RegionRoute};
use troupe_types::{PeerId, RegionId, StoreId};

#[derive(Clone, Copy, Debug)]
struct Replica {
    store: StoreId,
    /// Size of the Region when the replica fell behind; 0 if this PD leader did not observe that.
    held: u64,
    /// Bytes by which the Region has grown since.
    lacks: u64,
}

/// The estimates for all lagging replicas.
#[derive(Clone, Debug, Default)]
pub struct ReplicaLag {
    replicas: BTreeMap<(RegionId, PeerId), Replica>,
    /// Total missing bytes per Store.
    lacking: BTreeMap<StoreId, u64>,
}

impl ReplicaLag {
    /// Records a report. `before` is the Region's previous route.
    pub fn note(&mut self, report: &RegionReport, before: Option<&RegionRoute>) {
        let region = report.region.id;
        let known = self.take(region);
        for peer in report.region.peers.iter().filter(|peer| report.pending.contains(&peer.id)) {
            let had_all = |route: &&RegionRoute| {
                route.region.peer(peer.id).is_some() && !route.pending.contains(&peer.id)
            };
            let held = match known.get(&peer.id) {
                Some(replica) => replica.held,
                None => before.filter(had_all).map_or(0, |route| route.approximate_bytes),
            };
            let lacks = report.approximate_bytes.saturating_sub(held);
            self.replicas.insert((region, peer.id), Replica { store: peer.store, held, lacks });
            *self.lacking.entry(peer.store).or_default() += lacks;
        }
    }

    /// Drops the estimates for `region`.
    pub fn forget(&mut self, region: RegionId) {
        self.take(region);
    }

    fn take(&mut self, region: RegionId) -> BTreeMap<PeerId, Replica> {
        let all = (region, PeerId(0))..=(region, PeerId(u64::MAX));
        let known = self.replicas.range(all).map(|((_, peer), replica)| (*peer, *replica));
        let known: BTreeMap<PeerId, Replica> = known.collect();
        for (peer, replica) in &known {
            self.replicas.remove(&(region, *peer));
            if let Some(lacking) = self.lacking.get_mut(&replica.store) {
                *lacking -= replica.lacks;
            }
        }
        known
    }

    /// Returns a lower bound on the bytes the replica holds.
    #[must_use]
    pub fn held(&self, region: RegionId, peer: PeerId) -> u64 {
        self.replicas.get(&(region, peer)).map_or(0, |replica| replica.held)
    }

    /// Returns the total bytes missing from the replicas on `store`.
    #[must_use]
    pub fn lacking(&self, store: StoreId) -> u64 {
        self.lacking.get(&store).copied().unwrap_or_default()
    }
}
