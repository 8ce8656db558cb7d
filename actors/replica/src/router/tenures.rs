//! Sums up the Regions that a Store leads, without visiting those that sleep.
use super::RegionView;
use crate::region_peer::core::Delegate;
use crate::support::{Backing, SharedSupport, SupportView};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use troupe_types::support::SupportEpoch;
use troupe_types::txn::gc::Coverage;
use troupe_types::{KeyRange, Moment, RegionId, StoreId};

/// A set of leaders, each in one term and at one version of its Region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tenures {
    pub count: usize,
    pub ranges: Coverage,
    pub raw_ranges: Coverage,
    /// Tells two sets with the same ranges apart.
    fingerprint: u64,
}

impl Tenures {
    pub(super) fn of(delegate: &Delegate) -> Self {
        let (region, mut hasher) = (&delegate.region, DefaultHasher::new());
        (region.id, region.epoch.version, delegate.term).hash(&mut hasher);
        let raw_ranges = Coverage::within(&KeyRange::raw_space(), &region.range);
        Self {
            count: 1,
            ranges: Coverage::of(&region.range),
            raw_ranges,
            fingerprint: hasher.finish(),
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.ranges += other.ranges;
        self.raw_ranges += other.raw_ranges;
        self.fingerprint = self.fingerprint.wrapping_add(other.fingerprint);
    }

    fn remove(&mut self, other: Self) {
        self.count -= other.count;
        self.ranges -= other.ranges;
        self.raw_ranges -= other.raw_ranges;
        self.fingerprint = self.fingerprint.wrapping_sub(other.fingerprint);
    }
}

/// What decides whether a [`Backing`] is upheld: each member's Store, role and pledge.
type Standing = Vec<(StoreId, u8, Option<SupportEpoch>)>;

/// Leaders whose leases begin and end together.
struct Group {
    backing: Arc<Backing>,
    regions: BTreeSet<RegionId>,
    tenures: Tenures,
    /// As of the last check.
    is_upheld: bool,
}

/// A Store's sleeping leaders, whose views do not change until they are removed. There can be as many
/// groups as leaders, so the groups are checked only when the Store's support has changed.
#[derive(Default)]
pub(super) struct SleepingLeaders {
    groups: BTreeMap<Standing, Group>,
    support: Option<SharedSupport>,
    /// The Store's support at the last check, and the time of that check.
    checked: (Arc<SupportView>, Moment),
    /// The sum of the groups that are upheld.
    upheld: Tenures,
    /// The leaders that have fallen asleep, woken, or gained or lost their lease.
    changed: BTreeSet<RegionId>,
}

fn standing(backing: &Backing) -> Standing {
    let members = backing.members.iter();
    let mut standing: Standing =
        members.map(|(peer, pledge)| (peer.store, peer.role as u8, *pledge)).collect();
    standing.sort_unstable();
    standing
}

/// Returns what a leader has published, unless it cannot serve.
fn published(view: &RegionView) -> Option<(Arc<Backing>, Arc<Delegate>)> {
    view.backing().zip(view.delegate().filter(|it| it.may_serve))
}

impl SleepingLeaders {
    /// Adds the leader of `region`, which publishes `view`, as it falls asleep.
    pub fn add(&mut self, region: RegionId, view: &RegionView) {
        self.changed.insert(region);
        let Some((backing, delegate)) = published(view) else { return };
        self.support.clone_from(&view.support);
        let ((support, at), one) = (&self.checked, Tenures::of(&delegate));
        let group = self.groups.entry(standing(&backing)).or_insert_with(|| Group {
            is_upheld: support.upholds(&backing, *at),
            backing,
            regions: BTreeSet::new(),
            tenures: Tenures::default(),
        });
        group.regions.insert(region);
        group.tenures.add(one);
        if group.is_upheld {
            self.upheld.add(one);
        }
    }

    /// Removes it again, before its view changes.
    pub fn remove(&mut self, region: RegionId, view: &RegionView) {
        self.changed.insert(region);
        let Some((backing, delegate)) = published(view) else { return };
        let (standing, one) = (standing(&backing), Tenures::of(&delegate));
        let group = self.groups.get_mut(&standing).expect("invariant: the leader was added");
        group.regions.remove(&region);
        group.tenures.remove(one);
        if group.is_upheld {
            self.upheld.remove(one);
        }
        if group.tenures.count == 0 {
            self.groups.remove(&standing);
        }
    }

    fn check(&mut self, now: Moment) {
        let Some(support) = self.support.as_ref().map(|it| it.load_full()) else { return };
        let (before, at) = std::mem::replace(&mut self.checked, (support.clone(), now));
        if before.grants(at).eq(support.grants(now)) {
            return;
        }
        for group in self.groups.values_mut() {
            let is_upheld = support.upholds(&group.backing, now);
            match (std::mem::replace(&mut group.is_upheld, is_upheld), is_upheld) {
                (false, true) => self.upheld.add(group.tenures),
                (true, false) => self.upheld.remove(group.tenures),
                (false, false) | (true, true) => continue,
            }
            self.changed.extend(&group.regions);
        }
    }

    /// Takes the leaders that have changed since the last call, up to `now`.
    pub fn take_changed(&mut self, now: Moment) -> BTreeSet<RegionId> {
        self.check(now);
        std::mem::take(&mut self.changed)
    }

    /// Returns whether the group of the leader that publishes `view` had a lease at the last check.
    pub fn is_upheld(&self, view: &RegionView) -> bool {
        let group = published(view).and_then(|(backing, _)| self.groups.get(&standing(&backing)));
        group.is_some_and(|group| group.is_upheld)
    }

    /// Sums up the leaders that have a lease at `now`.
    pub fn with_lease(&mut self, now: Moment) -> Tenures {
        self.check(now);
        self.upheld
    }
}
