//! What a cluster looks like once it has been left alone for long enough.
use super::checkers::ranges::brief;
use super::checkers::state;
use super::node::SimNode;
use super::world::World;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use troupe_storage::engine::{Cf, KvEngine};
use troupe_storage::raft_log::RaftLog;
use troupe_types::{KeyRange, Merge, PeerRole, Region, RegionId, StoreId};

type Shapes = BTreeMap<RegionId, Region>;

impl World {
    /// Returns whether every key is served by a Region that has enough voters, and data on exactly
    /// its members' Stores.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        self.misplaced(&self.shapes()).is_empty()
    }

    /// Describes why the cluster is not [placed](Self::is_placed), the merges that are under way,
    /// and everything that former replicas have left on the Stores.
    #[must_use]
    pub fn unsettled(&self) -> Vec<String> {
        let shapes = self.shapes();
        let mut found = self.misplaced(&shapes);
        let merging = shapes.values().filter(|shape| shape.merge != Merge::None);
        found.extend(merging.map(|shape| format!("{} is in a merge", brief(shape))));
        if found.is_empty() {
            for id in self.ids() {
                found.extend(self.with_node(id, |node| left_over(node, &shapes)));
            }
        }
        found
    }

    fn misplaced(&self, shapes: &Shapes) -> Vec<String> {
        let mut found = unserved(shapes);
        for shape in shapes.values() {
            let wanted: BTreeSet<StoreId> = shape.peers.iter().map(|peer| peer.store).collect();
            let store_with_data = |id| {
                self.with_node(id, |n| {
                    state::has_data(&*n.disk.engine, shape.id).then_some(n.store)
                })
            };
            let stores: BTreeSet<_> = self.ids().into_iter().filter_map(store_with_data).collect();
            let are_voters = shape.peers.iter().all(|peer| peer.role == PeerRole::Voter);
            if !are_voters || wanted != stores || wanted.len() < self.plan.replicas as usize {
                let (id, peers) = (shape.id, &shape.peers);
                found.push(format!("region {id} has members {peers:?} and data on {stores:?}"));
            }
        }
        found
    }
}

fn unserved(shapes: &Shapes) -> Vec<String> {
    let ends: BTreeMap<_, _> = shapes.values().map(|s| (&s.range.start, &s.range.end)).collect();
    let gap = |space: KeyRange| {
        let mut at = &space.start;
        while let Some(end) = ends.get(at).filter(|_| *at != space.end) {
            at = end;
        }
        (*at != space.end).then(|| format!("no leader serves {at:?}"))
    };
    let spaces = [KeyRange::raw_space(), KeyRange::system(), KeyRange::txn_space()];
    spaces.into_iter().filter_map(gap).collect()
}

fn left_over(node: &SimNode, shapes: &Shapes) -> Vec<String> {
    let (store, engine) = (node.store, &*node.disk.engine);
    let holders = state::holders(engine);
    let running = node.life.iter().flat_map(|life| life.store.router.list());
    let mut found = Vec::new();
    for (what, regions) in [
        ("a row", holders.iter().map(|holder| holder.region).collect()),
        ("a log", node.disk.log.regions()),
        ("an actor", running.map(|(region, _)| region).collect()),
    ] {
        let merged = regions.into_iter().filter(|region| !shapes.contains_key(region));
        found.extend(merged.map(|id| format!("store {store} has {what} of merged region {id}")));
    }
    let held: Vec<KeyRange> = holders.iter().map(|holder| holder.range.data_range()).collect();
    for cf in [Cf::Default, Cf::Lock, Cf::Write] {
        let scanned = engine.snapshot().scan(cf, &KeyRange::default(), false, &mut |key, _| {
            if held.iter().any(|range| cf.rows(range).contains(key)) {
                return ControlFlow::Continue(());
            }
            let key = key.escape_ascii();
            found.push(format!("store {store} has data that no replica holds: {cf:?} {key}"));
            ControlFlow::Break(())
        });
        scanned.expect("in-memory reads succeed");
    }
    found
}
