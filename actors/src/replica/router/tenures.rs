//! Sums up the Regions that a Store leads, without visiting those that sleep.
use super::RegionView;
use crate::replica::region_peer::core::Delegate;
use crate::replica::support::{Backing, SharedSupport};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use troupe_types::resolved::LeaseGroup;
use troupe_types::support::SupportEpoch;
use troupe_types::txn::gc::Coverage;
use troupe_types::{Moment, StoreId};

/// A set of leaders, each in one term and at one version of its Region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tenures {
    pub count: usize,
    pub ranges: Coverage,
    /// Tells two sets with the same ranges apart.
    fingerprint: u64,
}

impl Tenures {
    pub(super) fn of(delegate: &Delegate) -> Self {
        let (region, mut hasher) = (&delegate.region, DefaultHasher::new());
        (region.id, region.epoch.version, delegate.term).hash(&mut hasher);
        Self { count: 1, ranges: Coverage::of(&region.range), fingerprint: hasher.finish() }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.ranges += other.ranges;
        self.fingerprint = self.fingerprint.wrapping_add(other.fingerprint);
    }

    fn remove(&mut self, other: Self) {
        self.count -= other.count;
        self.ranges -= other.ranges;
        self.fingerprint = self.fingerprint.wrapping_sub(other.fingerprint);
    }
}

/// What decides whether a [`Backing`] is upheld: each member's Store, role and pledge.
type Standing = Vec<(StoreId, u8, Option<SupportEpoch>)>;

/// Leaders whose leases begin and end together.
struct Group {
    support: SharedSupport,
    backing: Arc<Backing>,
    tenures: Tenures,
}

/// A Store's sleeping leaders, whose views do not change until they are removed.
#[derive(Default)]
pub(super) struct SleepingLeaders(BTreeMap<Standing, Group>);

/// Returns the group of just this leader, unless it cannot serve.
fn group_of(view: &RegionView) -> Option<(Standing, Group)> {
    let (backing, delegate) = (view.backing()?, view.delegate().filter(|it| it.may_serve)?);
    let members = backing.members.iter();
    let mut standing: Standing =
        members.map(|(peer, pledge)| (peer.store, peer.role as u8, *pledge)).collect();
    standing.sort_unstable();
    let group = Group { support: view.support.clone()?, backing, tenures: Tenures::of(&delegate) };
    Some((standing, group))
}

fn name(standing: &Standing) -> LeaseGroup {
    let mut hasher = DefaultHasher::new();
    standing.hash(&mut hasher);
    hasher.finish()
}

impl RegionView {
    /// Returns the replica's group, if it is a sleeping leader.
    #[must_use]
    pub fn lease_group(&self) -> Option<LeaseGroup> {
        self.with_slot(|_| group_of(self))?.map(|(standing, _)| name(&standing))
    }
}

impl SleepingLeaders {
    /// Adds the leader that publishes `view`, as it falls asleep.
    pub fn add(&mut self, view: &RegionView) {
        let Some((standing, one)) = group_of(view) else { return };
        self.0.entry(standing).and_modify(|group| group.tenures.add(one.tenures)).or_insert(one);
    }

    /// Removes it again, before its view changes.
    pub fn remove(&mut self, view: &RegionView) {
        let Some((standing, one)) = group_of(view) else { return };
        let group = self.0.get_mut(&standing).expect("invariant: the leader was added");
        group.tenures.remove(one.tenures);
        if group.tenures.count == 0 {
            self.0.remove(&standing);
        }
    }

    /// Returns the groups that have a lease at `now`.
    pub fn upheld(&self, now: Moment) -> BTreeSet<LeaseGroup> {
        let groups = self.0.iter().filter(|(_, it)| it.support.load().upholds(&it.backing, now));
        groups.map(|(standing, _)| name(standing)).collect()
    }

    /// Sums up the leaders that have a lease at `now`.
    pub fn with_lease(&self, now: Moment) -> Tenures {
        let mut sum = Tenures::default();
        for group in self.0.values().filter(|it| it.support.load().upholds(&it.backing, now)) {
            sum.add(group.tenures);
        }
        sum
    }
}
