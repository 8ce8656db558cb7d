//! Turns homes into placement rules, and finds the home that a Region belongs to.
use crate::core::rows::State;
use crate::core::rules::DEFAULT_GROUP;
use crate::core::view::View;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use troupe_types::pd::RegionRoute;
use troupe_types::pd::homes::{Area, Home, HomeGoal, REGION_LABEL, Survive, in_regions};
use troupe_types::pd::indexes::{Index, IndexState, rows_of};
use troupe_types::pd::rules::{Constraint, PlacementRule, ReplicaSet, RuleName};
use troupe_types::{Key, KeyRange, PeerRole, StoreId};

/// The fewest that survive a failure.
pub(super) const VOTERS: usize = 3;
/// Above the rules that users have not given a priority, so that a home replaces them.
const PRIORITY: u32 = 100;

/// Returns each range of each home: its data, its records, and the entries of its indexes.
fn ranges(state: &State) -> impl Iterator<Item = (&Home, KeyRange)> {
    state.homes.values().filter(|it| !it.is_removed()).flat_map(|home| {
        let has_rows =
            |it: &&Index| home.has_index(it) && !matches!(it.state, IndexState::Failed(_));
        let ids = state.catalog.indexes.iter().filter(has_rows).map(|it| it.id);
        let indexes = ids.chain(home.dropped_indexes.iter().copied()).map(rows_of);
        let all = home.data().into_iter().chain([home.records()]).chain(indexes);
        all.map(move |range| (home, range))
    })
}

fn voters(HomeGoal { regions, survive, .. }: &HomeGoal) -> Vec<ReplicaSet> {
    let set = |count: usize, regions: &[String]| ReplicaSet {
        role: PeerRole::Voter,
        count: u32::try_from(count).unwrap_or(1),
        constraints: Vec::from_iter((!regions.is_empty()).then(|| in_regions(regions))),
    };
    match (survive, &regions[..]) {
        (Survive::Zone, [_]) => vec![set(VOTERS, regions)],
        (Survive::Region, [_]) => vec![set(1, regions), set(VOTERS - 1, &[])],
        (Survive::Region, [_, _]) => {
            vec![set(1, &regions[..1]), set(1, &regions[1..]), set(VOTERS - 2, &[])]
        }
        _ => vec![set(1, &regions[..1]), set(VOTERS - 1, regions)],
    }
}

/// Returns the rules that the homes stand for. They are not stored.
pub(in crate::core) fn home_rules(state: &State) -> Vec<PlacementRule> {
    let rule = |(Home { area, goal, .. }, range): (&Home, KeyRange)| PlacementRule {
        name: RuleName { group: DEFAULT_GROUP.to_owned(), id: format!("home-{}", area.0) },
        range,
        priority: if goal.is_strict { u32::MAX } else { PRIORITY },
        replicas: voters(goal),
        isolation: (goal.survive == Survive::Region).then(|| REGION_LABEL.to_owned()),
        leaders: vec![in_regions(&goal.regions[..1])],
    };
    ranges(state).map(rule).collect()
}

/// The ranges of all homes, by their ends.
#[derive(Clone, Debug, Default)]
pub(in crate::core) struct HomeRanges(BTreeMap<Key, (Key, Area)>);

impl HomeRanges {
    pub(in crate::core) fn new(state: &State) -> Self {
        Self(ranges(state).map(|(home, range)| (range.end, (range.start, home.area))).collect())
    }

    fn within<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = Area> {
        let later = self.0.range::<Key, _>((Excluded(&range.start), Unbounded));
        let inside = later.take_while(|(_, (start, _))| range.end.is_empty() || *start < range.end);
        inside.map(|(_, (_, area))| *area)
    }
}

impl<'a> View<'a> {
    /// Returns the homes that have keys in `range`. Once a Region has split at their edges, it has one at most.
    pub(in crate::core) fn homes_in(self, range: &KeyRange) -> Vec<&'a Home> {
        self.home_ranges.within(range).filter_map(|area| self.state.homes.get(&area)).collect()
    }

    /// Returns what the Stores must meet that hold `range`, whatever its rule says.
    pub(in crate::core) fn border(self, range: &KeyRange) -> Vec<Constraint> {
        // A Region with other keys too must still be repaired and drained, or it might never split.
        let whole = self.homes_in(range).into_iter().filter(|_| !self.rules.has_boundary_in(range));
        whole.filter(|it| it.is_strict()).map(Home::border).collect()
    }

    /// Returns whether `store` is in the regions of `home`.
    pub(in crate::core) fn is_inside(self, store: StoreId, home: &Home) -> bool {
        let region = self.state.stores.get(&store).and_then(super::region_of);
        region.is_some_and(|region| home.goal.regions.iter().any(|it| it == region))
    }

    /// Returns whether the entries of `index` would be written beyond the border of a strict home.
    pub(in crate::core) fn would_leak(self, index: &Index) -> bool {
        let mut homes = self.state.homes.values();
        let Some(home) = homes.find(|it| it.is_strict() && it.has_index(index)) else {
            return false;
        };
        let rows = rows_of(index.id);
        // A Region that has other keys too is not held by the border.
        let is_safe = |RegionRoute { region, .. }: &RegionRoute| {
            rows.covers(&region.range)
                && region.peers.iter().all(|it| self.is_inside(it.store, home))
        };
        self.routes.by_key(&rows.start).is_none() || !self.routes.within(&rows).all(is_safe)
    }
}
