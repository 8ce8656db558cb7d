//! The ranges that the replicas on one Store hold. Pure.
//!
//! All Regions of a Store share one engine, so a key must never have two holders: one would
//! overwrite or delete the other's data.
use super::MapChange;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use troupe_types::{Key, KeyRange, Merge, Region, RegionId, StoreId};

/// A replica that has data on this Store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The applied descriptor, or that of the snapshot being installed.
    pub region: Arc<Region>,
    /// The keys held during an installation, which include the old ones that are being deleted.
    held: Option<Box<KeyRange>>,
    pub phase: Phase,
}

/// What is happening to a holder's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It has yet to apply what its log called committed when it started. A crash may have undone a
    /// split whose children have already voted, so its data must not be replaced.
    Replaying,
    Settled,
    /// It is being replaced by a snapshot, or removed.
    Replacing,
}

/// The replicas next to a Region on one Store, as far as they have applied their logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Neighbours {
    pub left: Option<Region>,
    pub right: Option<Region>,
    /// PD has confirmed that the Region itself was merged.
    pub is_merged: bool,
}

/// The holders on one Store. Invariant: their keys never overlap.
#[derive(Clone, Debug, Default)]
pub struct RangeMap {
    holders: BTreeMap<RegionId, Holder>,
    by_start: BTreeMap<Key, RegionId>,
    /// The holders that take part in a merge.
    merging: BTreeSet<RegionId>,
    /// The number of holders that have a replica on each Store.
    stores: BTreeMap<StoreId, usize>,
    /// What the Store has yet to be told, oldest first.
    events: Vec<MapChange>,
}

impl Neighbours {
    /// Returns whether the left neighbour is waiting to absorb `region`.
    #[must_use]
    pub fn expect(&self, region: RegionId) -> bool {
        let merge = self.left.as_ref().map(|left| left.merge);
        matches!(merge, Some(Merge::Expecting { source, .. }) if source == region)
    }
}

impl Holder {
    /// Creates a holder of exactly the Region's range.
    #[must_use]
    pub fn new(region: impl Into<Arc<Region>>, phase: Phase) -> Self {
        Self { region: region.into(), held: None, phase }
    }

    /// Creates a holder whose `keys` are being replaced by a snapshot of `region`.
    #[must_use]
    pub fn installing(region: Region, keys: KeyRange) -> Self {
        Self { held: Some(Box::new(keys)), ..Self::new(region, Phase::Replacing) }
    }

    /// Returns the keys that it holds.
    #[must_use]
    pub fn keys(&self) -> &KeyRange {
        self.held.as_deref().unwrap_or(&self.region.range)
    }
}

impl RangeMap {
    /// Adds a holder, or replaces the one of the same Region. Panics on an overlap.
    pub fn insert(&mut self, holder: Holder) {
        let id = holder.region.id;
        self.remove(id);
        let other = self.overlapping(holder.keys()).next();
        assert!(other.is_none() || planted!(OverlapUnchecked), "{holder:?} overlaps {other:?}");
        if holder.region.merge.is_under_way() {
            self.merging.insert(id);
        }
        for peer in &holder.region.peers {
            *self.stores.entry(peer.store).or_default() += 1;
        }
        self.by_start.insert(holder.keys().start.clone(), id);
        self.holders.insert(id, holder);
    }

    /// Frees the keys of `region`.
    pub fn remove(&mut self, region: RegionId) {
        if let Some(holder) = self.holders.remove(&region) {
            self.by_start.remove(&holder.keys().start);
            self.merging.remove(&region);
            for peer in &holder.region.peers {
                self.stores.entry(peer.store).and_modify(|count| *count -= 1);
            }
        }
    }

    /// Returns the Stores that have a replica of any of these Regions, in order.
    pub fn stores(&self) -> impl Iterator<Item = StoreId> {
        self.stores.iter().filter(|(_, count)| **count > 0).map(|(store, _)| *store)
    }

    /// Returns whether `store` is among [`Self::stores`].
    #[must_use]
    pub fn has_store(&self, store: StoreId) -> bool {
        self.stores.get(&store).is_some_and(|count| *count > 0)
    }

    /// Replaces a holder's descriptor and range, keeping its phase.
    pub fn update(&mut self, region: &Region) {
        let phase = self.get(region.id).map_or(Phase::Settled, |holder| holder.phase);
        self.insert(Holder::new(region.clone(), phase));
    }

    /// Sets the phase of `region`, if it holds any keys.
    pub fn set_phase(&mut self, region: RegionId, phase: Phase) {
        if let Some(holder) = self.holders.get_mut(&region) {
            holder.phase = phase;
        }
    }

    /// Records an event for the Store.
    pub fn announce(&mut self, event: MapChange) {
        self.events.push(event);
    }

    /// Takes the events since the last call.
    pub fn take_events(&mut self) -> Vec<MapChange> {
        std::mem::take(&mut self.events)
    }

    /// Returns the holder of `region`, unless it has no data here.
    #[must_use]
    pub fn get(&self, region: RegionId) -> Option<&Holder> {
        self.holders.get(&region)
    }

    /// Returns the map's own copy of `region` if it has an equal one, so that an idle replica keeps
    /// its descriptor in memory only once.
    #[must_use]
    pub fn share(&self, region: Arc<Region>) -> Arc<Region> {
        let own = self.get(region.id).map(|holder| &holder.region);
        own.filter(|own| **own == region).cloned().unwrap_or(region)
    }

    /// Returns the holder of `key`.
    #[must_use]
    pub fn holder_of(&self, key: &Key) -> Option<&Holder> {
        let (_, id) = self.by_start.range::<Key, _>(..=key).next_back()?;
        self.get(*id).filter(|holder| holder.keys().contains(key))
    }

    /// Returns the holders that overlap `range`, in key order.
    pub fn overlapping<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Holder> {
        let later =
            self.by_start.range::<Key, _>((Bound::Excluded(&range.start), Bound::Unbounded));
        let inside = later.take_while(|(start, _)| range.contains(start));
        self.holder_of(&range.start).into_iter().chain(inside.filter_map(|(_, id)| self.get(*id)))
    }

    /// Returns the other replicas that a snapshot of `region` would replace, or the reason to refuse
    /// it. A replica whose start key the Region owns at a higher version was absorbed.
    pub fn displaced_by(&self, region: &Region) -> Result<Vec<RegionId>, &'static str> {
        let mut displaced = Vec::new();
        for holder in self.overlapping(&region.range) {
            if holder.phase == Phase::Replaying {
                return Err("a replica in its range is still replaying its log");
            }
            if holder.region.id == region.id {
                continue;
            }
            // A replica with the same start key may still be needed by its left neighbour.
            let is_absorbed = holder.keys().start > region.range.start
                && holder.region.epoch.version < region.epoch.version;
            if is_absorbed {
                displaced.push(holder.region.id);
            } else if !planted!(OverlapUnchecked) {
                return Err("another replica on this Store holds some of its keys");
            }
        }
        Ok(displaced)
    }

    /// Returns the holders that directly precede and follow `region`.
    #[must_use]
    pub fn neighbours(&self, region: RegionId) -> Neighbours {
        let Some(KeyRange { start, end }) = self.get(region).map(Holder::keys) else {
            return Neighbours::default();
        };
        let before = self.by_start.range::<Key, _>(..start).next_back();
        let left = before.and_then(|(_, id)| self.get(*id)).filter(|left| left.keys().end == start);
        let descriptor = |holder: &Holder| Region::clone(&holder.region);
        let right = self.holder_of(end).filter(|_| !end.is_empty());
        Neighbours { left: left.map(descriptor), right: right.map(descriptor), is_merged: false }
    }

    /// Returns the Regions that take part in a merge, including sources that are merely expected.
    #[must_use]
    pub fn merging(&self) -> BTreeSet<RegionId> {
        let expected = |id: &RegionId| match self.get(*id)?.region.merge {
            Merge::Expecting { source, .. } => Some(source),
            Merge::None | Merge::Frozen(_) | Merge::Sealed(_) | Merge::Fenced(_) => None,
        };
        self.merging.iter().filter_map(expected).chain(self.merging.iter().copied()).collect()
    }

    /// Returns the Regions that follow `region` at the same version, as those of one split do.
    pub fn siblings<'a>(&'a self, region: &'a Region) -> impl Iterator<Item = &'a Region> {
        let next = |before: &&Region| {
            let holder = self.holder_of(&before.range.end)?;
            let is_sibling = holder.keys().start == before.range.end
                && holder.keys().start.first() == region.range.start.first()
                && holder.region.epoch.version == region.epoch.version;
            is_sibling.then_some(&*holder.region)
        };
        std::iter::successors(Some(region), next).skip(1)
    }
}
