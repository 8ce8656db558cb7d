//! Stores the homes, and keeps count of their Regions that are not in place.
use super::home_rules::VOTERS;
use super::region_of;
use crate::core::boundaries::is_data_key;
use crate::core::rows::{home_key, put};
use crate::core::serving::{Serving, refuse};
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::key::{COORDINATOR_KEYSPACE, PREFIX_LEN, TXN_PREFIX, keyspace_of};
use troupe_types::pd::homes::{
    Area, Home, HomeGoal, HomeState, HomeStatus, Homes, MAX_HOME_PREFIX_BYTES, MAX_HOME_REGIONS,
    MAX_HOMES, REGION_LABEL, Survive,
};
use troupe_types::pd::indexes::{Index, IndexState};
use troupe_types::pd::{PdError, PdReply, StoreInfo, StoreState};
use troupe_types::{Code, Key, Moment, RegionId};

/// The Regions that do not meet the goal of a home, and whether they are beyond its border.
pub(in crate::core) type Strays = BTreeMap<RegionId, Vec<(Area, bool)>>;

/// Each keeps a Region in the home. The oldest is given up even if its old versions have not been collected yet.
const MAX_DROPPED_INDEXES: usize = 64;

fn bad<T>(detail: impl Into<String>) -> Result<T, PdError> {
    refuse(Code::BadParameter, detail)
}

fn shown(prefix: &Key) -> String {
    format!("`{}`", prefix[PREFIX_LEN..].escape_ascii())
}

/// Returns whether the entries of `index` would mix the data of a strict `home` with other data.
fn straddles(index: &Index, home: &Home) -> bool {
    home.is_strict()
        && !matches!(index.state, IndexState::Failed(_))
        && home.touches(&index.documents())
        && !home.has_index(index)
}

impl Serving {
    pub(super) fn on_set_home(&mut self, prefix: Key, goal: HomeGoal) -> Result<(), PdError> {
        let is_users = keyspace_of(&prefix).is_some_and(|it| it < COORDINATOR_KEYSPACE);
        if !(is_data_key(&prefix) && prefix[0] == TXN_PREFIX && is_users) {
            return bad("the prefix does not belong to a user's keyspace");
        }
        if prefix.len() > PREFIX_LEN + MAX_HOME_PREFIX_BYTES {
            let detail = format!("a home's prefix may have {MAX_HOME_PREFIX_BYTES} bytes");
            return refuse(Code::TooLarge, detail);
        }
        let overlaps = |it: &&Home| it.has_key(&prefix) || it.prefix.starts_with(&prefix);
        let known = self.state.homes.values().filter(|it| !it.is_removed()).find(overlaps);
        let home = match known {
            Some(home) if home.prefix != prefix => {
                let other = shown(&home.prefix);
                return bad(format!("the prefix overlaps the home {other}; remove that first"));
            }
            Some(home) if home.goal == goal => return Ok(()),
            Some(home) => Home { goal, ..home.clone() },
            None if self.state.homes.len() >= MAX_HOMES => {
                let detail = format!(
                    "there can be at most {MAX_HOMES} homes, including those removed in the last day"
                );
                return refuse(Code::TooLarge, detail);
            }
            None => Home {
                area: Area::SHARED,
                prefix,
                goal,
                state: HomeState::Announced,
                dropped_indexes: Vec::new(),
            },
        };
        self.check_goal(&home.goal)?;
        if let Some(index) = self.state.catalog.indexes.iter().find(|it| straddles(it, &home)) {
            return bad(format!(
                "index {} also covers keys outside of this home, so its entries cannot stay there; drop it, \
                 wait until it is gone, and create one for each home",
                index.definition.plain_name()
            ));
        }
        let area = if home.area == Area::SHARED { Area(self.take_ids(1)) } else { home.area };
        self.put_home(Home { area, ..home });
        self.resolve_rules();
        Ok(())
    }

    /// Refuses a goal that today's nodes cannot meet. Nothing would move, and nobody might notice.
    fn check_goal(
        &self,
        HomeGoal { regions, survive, is_strict, .. }: &HomeGoal,
    ) -> Result<(), PdError> {
        let named = BTreeSet::from_iter(regions.iter().map(String::as_str));
        if !(1..=MAX_HOME_REGIONS).contains(&regions.len()) || named.len() < regions.len() {
            return bad(format!("a home needs 1 to {MAX_HOME_REGIONS} different regions"));
        }
        let up = || self.state.stores.values().filter(|it| it.state == StoreState::Up);
        let all = BTreeSet::from_iter(up().filter_map(region_of));
        if let Some(unknown) = named.difference(&all).next() {
            let known = Vec::from_iter(all.iter().copied()).join(", ");
            let known = if known.is_empty() { "none" } else { &known };
            return bad(format!(
                "no node has the label {REGION_LABEL}={unknown:.64}; the regions are: {known}"
            ));
        }
        let inside = up().filter(|it| region_of(it).is_some_and(|region| named.contains(region)));
        // A node without a zone is one by itself.
        let zone = |it: &'_ StoreInfo| match it.labels.iter().find(|(name, _)| name == "zone") {
            Some((_, zone)) => Ok((region_of(it).map(str::to_owned), zone.clone())),
            None => Err(it.node),
        };
        let zones = BTreeSet::from_iter(inside.map(zone)).len();
        let has_level = self.options.schedule.location_labels.iter().any(|it| it == REGION_LABEL);
        match survive {
            Survive::Zone if zones < VOTERS => bad(format!(
                "to survive a zone, a home needs nodes in {VOTERS} zones of its regions, but they are in {zones}; \
                 add nodes, or let it survive a region"
            )),
            Survive::Region if *is_strict && named.len() < VOTERS => bad(format!(
                "a strict home survives a region only if it names {VOTERS} regions that may hold its data"
            )),
            Survive::Region if all.len() < VOTERS => bad(format!(
                "to survive a region, the cluster needs nodes in {VOTERS} regions, but they are in {}",
                all.len()
            )),
            Survive::Region if !has_level => bad(format!(
                "to survive a region, schedule.location-labels must include {REGION_LABEL}"
            )),
            Survive::Zone | Survive::Region => Ok(()),
        }
    }

    pub(super) fn on_remove_home(&mut self, prefix: &Key) {
        let found = self.state.homes.values().find(|it| !it.is_removed() && it.prefix == *prefix);
        if let Some(home) = found.cloned() {
            self.put_home(Home { state: HomeState::Leaving, ..home });
            self.resolve_rules();
        }
    }

    pub(super) fn on_advance_home(
        &mut self,
        area: Area,
        from: &HomeState,
        to: Option<HomeState>,
    ) -> Result<(), PdError> {
        let Some(home) = self.state.homes.get(&area).filter(|it| it.state == *from).cloned() else {
            return refuse(Code::WriteConflict, "the state of the home has changed");
        };
        match to {
            Some(state) => self.put_home(Home { state, ..home }),
            None => {
                self.state.homes.remove(&area);
                self.writer.stage((home_key(area), None));
            }
        }
        Ok(())
    }

    fn put_home(&mut self, home: Home) {
        self.writer.stage(put(home_key(home.area), &home));
        self.state.homes.insert(home.area, home);
    }

    /// Keeps the range of an `index` that is gone inside its strict home.
    pub(in crate::core) fn on_index_gone(&mut self, index: &Index) {
        let home = self.state.homes.values().find(|it| it.is_strict() && it.has_index(index));
        if let Some(mut home) = home.cloned() {
            home.dropped_indexes.push(index.id);
            home.dropped_indexes
                .drain(..home.dropped_indexes.len().saturating_sub(MAX_DROPPED_INDEXES));
            self.put_home(home);
        }
    }

    /// Returns the state in which a new index begins, or refuses it if a strict home could not keep it.
    pub(in crate::core) fn first_state_of(&self, index: &Index) -> Result<IndexState, PdError> {
        let mut homes = self.state.homes.values();
        if homes.clone().any(|home| straddles(index, home)) {
            return bad(
                "the prefix covers a strict home and other keys, whose entries cannot share an index; \
                 create one for each home",
            );
        }
        let has_border = homes.any(|it| it.is_strict() && it.has_index(index));
        Ok(if has_border { IndexState::Placing } else { IndexState::DeleteOnly })
    }

    /// Returns the catalog, with the homes if there are any. Only upgraded clusters can have some.
    pub(in crate::core) fn catalog_reply(&self) -> PdReply {
        let catalog = self.state.catalog.clone();
        if self.state.homes.is_empty() {
            return PdReply::Catalog(catalog);
        }
        let mut homes =
            Homes { list: self.state.homes.values().cloned().collect(), ..Homes::default() };
        let named = homes.strict().chain(homes.local()).flat_map(|it| it.goal.regions.clone());
        homes.nodes = named.map(|region| (region, BTreeSet::new())).collect();
        for store in self.present_stores() {
            if let Some(nodes) = region_of(store).and_then(|it| homes.nodes.get_mut(it)) {
                nodes.insert(store.node);
            }
        }
        PdReply::CatalogAndHomes(Box::new((catalog, homes)))
    }

    /// Notes whether `region` meets the goals of its homes.
    pub(in crate::core) fn note_stray(&mut self, region: RegionId, now: Moment) {
        let (view, Some(route)) = (self.view(now), self.routes.get(region)) else { return };
        let stray = |home: &Home| {
            let mut stores = route.region.peers.iter().map(|peer| peer.store);
            let is_outside = home.is_strict() && !stores.all(|store| view.is_inside(store, home));
            let is_met = route.leader.is_some_and(|it| !view.breaks_rule(&route.region, it.store));
            (is_outside || !is_met).then_some((home.area, is_outside))
        };
        let mut found =
            Vec::from_iter(view.homes_in(&route.region.range).into_iter().filter_map(stray));
        found.sort_unstable();
        found.dedup();
        if found.is_empty() {
            self.strays.remove(&region);
        } else {
            self.strays.insert(region, found);
        }
    }

    pub(super) fn home_statuses(&mut self, now: Moment) -> Vec<HomeStatus> {
        self.strays.retain(|region, _| self.routes.get(*region).is_some());
        let is_checked =
            !self.is_hurrying() && !self.is_gathering(now) && !self.misses_regions(now);
        let live = self.state.homes.values().filter(|it| !it.is_removed());
        let new = |home: &Home| {
            (home.area, HomeStatus { home: home.clone(), misplaced: 0, outside: 0, is_checked })
        };
        let mut statuses: BTreeMap<Area, HomeStatus> = live.map(new).collect();
        for (area, is_outside) in self.strays.values().flatten() {
            if let Some(status) = statuses.get_mut(area) {
                status.misplaced += 1;
                status.outside += u64::from(*is_outside && status.home.is_strict());
            }
        }
        let mut statuses = Vec::from_iter(statuses.into_values());
        statuses.sort_by(|a, b| a.home.prefix.cmp(&b.home.prefix));
        statuses
    }
}
