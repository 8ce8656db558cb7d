//! Invariants of key ranges, across Stores and over time:
//!
//! * On each Store, at most one replica holds a key, after every engine write.
//! * A Region keeps its start key. Its id and version determine its range and its part in a merge,
//!   and a sealed Region never changes again.
//! * No two Regions own a key at the same version, and no write lowers the version of a key's holder.
//! * At most one leader serves a key, and never at a lower version than an earlier leader did. A frozen
//!   Region serves none.
//! * PD's routes do not overlap.
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::{KeyRange, Merge, Region, RegionId, StoreId};

/// Maximum number of violations to report.
const MAX_REPORTED: usize = 5;

/// A replica that holds keys on a Store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pub region: RegionId,
    pub range: KeyRange,
    /// The applied descriptor, or `None` while the replica installs a snapshot.
    pub shape: Option<Region>,
}

/// A step of a split or merge, as it appears in a replica's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Split,
    Expect,
    Freeze,
    Seal,
    Absorb,
    Cancel,
    Release,
}

impl Step {
    /// Returns the last step on the way from `old` to `new`.
    fn between(old: &Region, new: &Region) -> Option<Self> {
        if old.epoch.version >= new.epoch.version {
            return None;
        }
        if old.range != new.range {
            return Some(if old.range.covers(&new.range) { Self::Split } else { Self::Absorb });
        }
        Some(match (old.merge, new.merge) {
            (_, Merge::Fenced(_)) | (Merge::Fenced(_), Merge::None) => return None,
            (_, Merge::Expecting { .. }) => Self::Expect,
            (_, Merge::Frozen(_)) => Self::Freeze,
            (_, Merge::Sealed(_)) => Self::Seal,
            (Merge::Expecting { .. }, Merge::None) => Self::Release,
            (_, Merge::None) => Self::Cancel,
        })
    }
}

/// The numbers of completed range changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    pub splits: usize,
    pub merges: usize,
    /// Merges that a target gave up.
    pub cancelled: usize,
}

/// Watches which Region owns which keys.
#[derive(Debug, Default)]
pub struct RangeWatch {
    /// Every descriptor that any replica has applied, by Region and version.
    shapes: BTreeMap<(RegionId, u64), Region>,
    /// Descriptors that were served, except those that a later one covers.
    served: Vec<Region>,
    steps: BTreeSet<(Step, RegionId, u64)>,
    wrong: Vec<String>,
}

fn overlap(one: &KeyRange, other: &KeyRange) -> bool {
    let starts_inside = |inner: &KeyRange, outer: &KeyRange| outer.contains(&inner.start);
    starts_inside(one, other) || starts_inside(other, one)
}

/// Describes a Region for logs and violations.
#[must_use]
pub fn brief(region: &Region) -> String {
    let Region { id, range, epoch, merge, .. } = region;
    format!("region {id} {range:?} version {} {merge:?}", epoch.version)
}

impl RangeWatch {
    /// Checks one engine write, given the Store's holders before and after it. Returns the steps
    /// that it applied, with the resulting descriptors.
    pub fn written(
        &mut self,
        store: StoreId,
        before: &[Holder],
        after: &[Holder],
    ) -> Vec<(Step, Region)> {
        let mut steps = Vec::new();
        for holder in after.iter().filter(|holder| !before.contains(holder)) {
            let is_rival = |other: &&Holder| {
                other.region != holder.region && overlap(&other.range, &holder.range)
            };
            if let Some(rival) = after.iter().find(is_rival) {
                let (one, other) = ((holder.region, &holder.range), (rival.region, &rival.range));
                self.tell(format!("store {store} holds keys twice: {one:?} and {other:?}"));
            }
            let Some(new) = &holder.shape else { continue };
            self.learn(new);
            let former = before.iter().filter_map(|holder| holder.shape.as_ref());
            for old in former.filter(|old| overlap(&old.range, &new.range)) {
                if new.epoch.version < old.epoch.version {
                    self.tell(format!("store {store} replaces {} by {}", brief(old), brief(new)));
                }
                if let Some(step) = Step::between(old, new).filter(|_| old.id == new.id) {
                    self.steps.insert((step, new.id, new.epoch.version));
                    steps.push((step, new.clone()));
                }
            }
        }
        steps
    }

    fn learn(&mut self, new: &Region) {
        let contradicts = |known: &&Region| {
            let (version, known_version) = (new.epoch.version, known.epoch.version);
            if known.id != new.id {
                return version == known_version && overlap(&known.range, &new.range);
            }
            let earlier = if version < known_version { new } else { known };
            known.range.start != new.range.start
                || match version == known_version {
                    true => (&known.range, known.merge) != (&new.range, new.merge),
                    false => matches!(earlier.merge, Merge::Sealed(_)),
                }
        };
        if let Some(known) = self.shapes.values().find(contradicts) {
            self.tell(format!("{} contradicts {}", brief(new), brief(known)));
        }
        self.shapes.entry((new.id, new.epoch.version)).or_insert_with(|| new.clone());
    }

    /// Returns whether any Store has sealed `region` for a merge.
    #[must_use]
    pub fn is_sealed(&self, region: RegionId) -> bool {
        let latest = self.shapes.range((region, 0)..=(region, u64::MAX)).next_back();
        latest.is_some_and(|(_, shape)| matches!(shape.merge, Merge::Sealed(_)))
    }

    /// Checks a descriptor whose leader holds a lease right now.
    pub fn leased(&mut self, now: &Region) {
        if now.is_frozen() {
            return self.tell(format!("{} is served although it is frozen", brief(now)));
        }
        let is_same =
            |other: &Region| (other.id, other.epoch.version) == (now.id, now.epoch.version);
        let is_later = |other: &&Region| {
            other.epoch.version >= now.epoch.version
                && !is_same(other)
                && overlap(&other.range, &now.range)
        };
        if let Some(later) = self.served.iter().find(is_later) {
            self.tell(format!("{} is served beside or after {}", brief(now), brief(later)));
        } else if !self.served.iter().any(is_same) {
            self.served.retain(|earlier| !now.range.covers(&earlier.range));
            self.served.push(now.clone());
        }
    }

    /// Checks the Regions of one reply from PD, which lists them in key order.
    pub fn routed(&mut self, routes: &[Region]) {
        for pair in routes.windows(2) {
            if pair[0].range.end.is_empty() || pair[0].range.end > pair[1].range.start {
                self.tell(format!("PD routes to {} and {}", brief(&pair[0]), brief(&pair[1])));
            }
        }
    }

    fn tell(&mut self, what: String) {
        if self.wrong.len() < MAX_REPORTED && !self.wrong.contains(&what) {
            self.wrong.push(what);
        }
    }

    /// Returns the violations found.
    #[must_use]
    pub fn wrong(&self) -> &[String] {
        &self.wrong
    }

    /// Counts the changes that at least one replica has applied.
    #[must_use]
    pub fn changes(&self) -> Changes {
        let count = |wanted| self.steps.iter().filter(|(step, ..)| *step == wanted).count();
        Changes {
            splits: count(Step::Split),
            merges: count(Step::Absorb),
            cancelled: count(Step::Release),
        }
    }
}

#[cfg(test)]
mod tests;
